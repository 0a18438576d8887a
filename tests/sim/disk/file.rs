//! An open file of the simulated disk.
//!
//! Invariant: a server never repeats a sync that has failed, because the second one would succeed without the data.

use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use storage::MemDisk;
use storage::disk::{DiskFile, Wait};
use storage::mem::{Call, MemFile, block_on};

use super::{Calls, FileChange, FileKind, OTHER_LATENCY, SYNC_LATENCY, SimDisk};
use crate::files::Segment;

/// A file of a [`SimDisk`].
pub struct SimFile {
    disk: SimDisk,
    file: Rc<MemFile>,
    /// The name under which it was opened.
    path: PathBuf,
    kind: FileKind,
    has_failed_sync: Cell<bool>,
}

impl SimFile {
    /// Wraps a file of the in-memory disk.
    pub(super) fn new(disk: SimDisk, file: MemFile, path: &Path) -> SimFile {
        SimFile {
            disk,
            file: Rc::new(file),
            path: path.to_owned(),
            kind: FileKind::of(path),
            has_failed_sync: Cell::new(false),
        }
    }

    /// Runs an operation that ends with a sync, and records its result.
    async fn observe_sync(&self, operation: impl Future<Output = io::Result<()>>) -> io::Result<()> {
        assert!(
            !self.has_failed_sync.get(),
            "durability: {} is synced again after a failure",
            self.path.display()
        );
        let result = operation.await;
        match &result {
            Ok(()) => self.disk.order.borrow_mut().on_synced(&self.path),
            Err(error) if error.kind() == io::ErrorKind::Other => {
                self.has_failed_sync.set(true);
                self.disk.order.borrow_mut().on_failed_sync(&self.path);
            }
            // A write that finds no space may be repeated.
            Err(_) => {}
        }
        result
    }

    /// Writes `buffer` in one operation. The data reaches the file at the start or at the end of that operation.
    async fn submit_write(&self, buffer: Vec<u8>, len: usize, offset: u64, durability: Durability) -> io::Result<()> {
        self.disk.order.borrow_mut().on_write(&self.path, self.kind);
        let writes_header = offset == 0 && Segment::open(&buffer).is_some();
        if writes_header {
            self.disk.order.borrow().check_next_segment(&self.path);
            self.disk.note_change(FileChange::NextSegment);
            if self.disk.failing.get() == Some(Calls::FirstSyncs) {
                self.disk.set_failing(Some(Calls::Syncs(FileKind::Segment)));
            }
        }

        let file = Rc::clone(&self.file);
        let effect = self.disk.with_injected_failure(Call::Write, self.kind, move |_| {
            block_on(file.write(buffer, len, offset))
        });
        let write_result = Rc::new(Cell::new(Ok(())));
        let result_slot = Rc::clone(&write_result);
        let mem = self.disk.mem.clone();
        let write = move || result_slot.set(effect(&mem));

        // Only a write to a segment can take effect late, and so outlive its process.
        let mut segment_write: Option<Box<dyn FnOnce()>> = None;
        if self.kind == FileKind::Segment && !self.disk.draw_takes_effect_early() {
            segment_write = Some(Box::new(write));
        } else {
            write();
        }

        let file = Rc::clone(&self.file);
        let sync = self
            .disk
            .with_injected_failure(Call::Sync, self.kind, move |_| block_on(file.sync()));
        let complete = move |mem: &MemDisk| {
            // The write has run by now. If it has failed, the sync is skipped.
            write_result.replace(Ok(()))?;
            match durability {
                Durability::Buffered => Ok(()),
                Durability::Synced => sync(mem),
            }
        };
        let latency = match durability {
            Durability::Buffered => OTHER_LATENCY,
            Durability::Synced => SYNC_LATENCY,
        };
        self.disk.submit(latency, segment_write, complete).await
    }
}

/// Whether a write ends with a sync.
#[derive(Clone, Copy)]
enum Durability {
    Buffered,
    Synced,
}

impl DiskFile for SimFile {
    type Buffer = Vec<u8>;

    fn buffer(&self, len: usize) -> Vec<u8> {
        self.file.buffer(len)
    }

    async fn write(&self, buffer: Vec<u8>, len: usize, offset: u64) -> io::Result<()> {
        self.submit_write(buffer, len, offset, Durability::Buffered).await
    }

    async fn write_durable(&self, buffer: Vec<u8>, len: usize, offset: u64, _wait: Wait) -> io::Result<()> {
        let write = self.submit_write(buffer, len, offset, Durability::Synced);
        self.observe_sync(write).await
    }

    async fn write_overlapping(&self, buffer: Vec<u8>, len: usize, offset: u64) -> io::Result<()> {
        self.write_durable(buffer, len, offset, Wait::Async).await
    }

    fn can_overlap(&self) -> bool {
        false
    }

    async fn allocate(&self, len: u64) -> io::Result<()> {
        let file = Rc::clone(&self.file);
        let allocate = move |_: &MemDisk| block_on(file.allocate(len));
        let effect = self.disk.with_injected_failure(Call::Allocate, self.kind, allocate);
        self.disk.at_any_time(effect).await
    }

    async fn sync(&self) -> io::Result<()> {
        let file = Rc::clone(&self.file);
        let effect = self
            .disk
            .with_injected_failure(Call::Sync, self.kind, move |_| block_on(file.sync()));
        self.observe_sync(self.disk.at_end(SYNC_LATENCY, effect)).await
    }

    async fn close(self) -> io::Result<()> {
        Ok(())
    }
}

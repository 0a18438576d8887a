//! An open file of the simulated disk.
//!
//! An overlapping write makes only itself durable. The death of its process may cancel it, while a later one lands.
//!
//! Invariant: a server never repeats a sync that has failed, because the second one would succeed without the data.

use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use storage::MemDisk;
use storage::disk::{DiskFile, Wait};
use storage::mem::{Call, MemFile, block_on};

use super::log_writes::{LogWrite, check_no_stale_batch, is_append};
use super::{Calls, FileChange, FileKind, OTHER_LATENCY, SYNC_LATENCY, SimDisk};
use crate::files::Segment;

/// The percentage of the overlapping writes that have not landed yet which the death of their process cancels.
const CANCELLED_PERCENT: usize = 50;

/// A file of a [`SimDisk`].
pub struct SimFile {
    disk: SimDisk,
    file: Rc<MemFile>,
    /// The name under which it was opened.
    path: PathBuf,
    kind: FileKind,
    has_failed_sync: Cell<bool>,
    /// Whether it is a segment, and a batch has been added since it was opened.
    has_appended: Cell<bool>,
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
            has_appended: Cell::new(false),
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

    /// Checks and records the start of a write.
    fn observe_write(&self, blocks: &[u8], offset: u64) {
        self.disk.order.borrow_mut().on_write(&self.path, self.kind);
        let writes_header = offset == 0 && Segment::open(blocks).is_some();
        if writes_header {
            self.disk.order.borrow().check_next_segment(&self.path);
            self.disk.note_change(FileChange::NextSegment);
            if self.disk.failing.get() == Some(Calls::FirstSyncs) {
                self.disk.set_failing(Some(Calls::Syncs(FileKind::Segment)));
            }
        }
    }

    /// Checks and records the start of a write, if it is a durable one to a segment.
    fn observe_log_write(&self, blocks: &[u8], offset: u64, durability: Durability) -> Option<LogWrite> {
        if self.kind != FileKind::Segment || durability == Durability::Buffered {
            return None;
        }
        if !self.has_appended.get() && is_append(&self.disk.mem, &self.path, blocks, offset) {
            self.has_appended.set(true);
            check_no_stale_batch(&self.disk.mem, &self.path, offset);
        }

        let write = LogWrite {
            path: self.path.clone(),
            blocks: offset..offset + blocks.len() as u64,
            may_overlap: durability == Durability::Overlapping,
            bytes: Rc::from(blocks),
        };
        self.disk.log_writes.borrow_mut().on_started(write.clone());
        Some(write)
    }

    /// Draws when the data of a write reaches the file.
    fn draw_landing(&self, durability: Durability) -> Landing {
        // Only a write to a segment can take effect late, and so outlive its process.
        if self.kind != FileKind::Segment || self.disk.draw_takes_effect_early() {
            return Landing::Early;
        }
        let may_be_cancelled = durability == Durability::Overlapping;
        if may_be_cancelled && self.disk.queue.borrow_mut().random.chance(CANCELLED_PERCENT) {
            Landing::LateUnlessKilled
        } else {
            Landing::Late
        }
    }

    /// Writes `buffer` in one operation. The data reaches the file at the start or at the end of that operation.
    async fn submit_write(&self, buffer: Vec<u8>, len: usize, offset: u64, durability: Durability) -> io::Result<()> {
        self.observe_write(&buffer[..len], offset);
        let log_write = self.observe_log_write(&buffer[..len], offset, durability);

        let file = Rc::clone(&self.file);
        let effect = self.disk.with_injected_failure(Call::Write, self.kind, move |_| {
            block_on(file.write(buffer, len, offset))
        });
        let write_result = Rc::new(Cell::new(Ok(())));
        let result_slot = Rc::clone(&write_result);
        let mem = self.disk.mem.clone();
        let write = move || result_slot.set(effect(&mem));

        let mut segment_write: Option<Box<dyn FnOnce()>> = None;
        let mut cancellable_write = None;
        match self.draw_landing(durability) {
            Landing::Early => write(),
            Landing::Late => segment_write = Some(Box::new(write)),
            Landing::LateUnlessKilled => cancellable_write = Some(write),
        }

        let file = Rc::clone(&self.file);
        let sync = move |_: &MemDisk| match durability {
            Durability::Overlapping => file.sync_write(offset),
            Durability::Buffered | Durability::Synced => block_on(file.sync()),
        };
        let sync = self.disk.with_injected_failure(Call::Sync, self.kind, sync);
        let log_writes = Rc::clone(&self.disk.log_writes);
        let complete = move |mem: &MemDisk| {
            if let Some(write) = cancellable_write {
                write();
            }
            if let Some(log_write) = &log_write {
                log_writes.borrow_mut().on_ended(log_write);
            }
            // The write has run by now. If it has failed, the sync is skipped.
            write_result.replace(Ok(()))?;
            match durability {
                Durability::Buffered => Ok(()),
                Durability::Synced | Durability::Overlapping => sync(mem),
            }
        };
        let latency = match durability {
            Durability::Buffered => OTHER_LATENCY,
            Durability::Synced | Durability::Overlapping => SYNC_LATENCY,
        };
        self.disk.submit(latency, segment_write, complete).await
    }
}

/// What a write makes durable.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Durability {
    /// Nothing.
    Buffered,
    /// The whole file.
    Synced,
    /// Only its own bytes.
    Overlapping,
}

/// When the data of a write reaches its file.
#[derive(Clone, Copy)]
enum Landing {
    /// At the start of the operation.
    Early,
    /// At the end of the operation, even if its process has died.
    Late,
    /// At the end of the operation. Until then it waits in a queue that dies with its process.
    LateUnlessKilled,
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
        let write = self.submit_write(buffer, len, offset, Durability::Overlapping);
        self.observe_sync(write).await
    }

    fn can_overlap(&self) -> bool {
        true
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

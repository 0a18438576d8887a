//! Simulates a copy-on-write file system such as btrfs or ZFS, where overwriting needs free space.

use std::future::poll_fn;
use std::io;
use std::task::{Poll, Waker};

use super::{FileId, MemDisk};
use crate::disk::FreeSpace;

impl MemDisk {
    /// Makes every further write need free space, even an overwrite. An overwrite returns the space immediately,
    /// because it frees the old blocks.
    pub fn copy_on_write(&self) {
        self.inner.borrow_mut().is_copy_on_write = true;
    }

    pub(super) fn free_space(&self) -> Option<FreeSpace> {
        let inner = self.inner.borrow();
        let bytes = inner.free.filter(|_| inner.is_copy_on_write)?;
        Some(FreeSpace { bytes, is_copied: true })
    }

    /// Fails if an overwrite has no free space for its copy.
    pub(super) fn check_copy_space(&self, file: FileId, offset: u64, len: usize) -> io::Result<()> {
        let inner = self.inner.borrow();
        let is_over = offset < inner.files[file].len() as u64;
        let has_room = inner.free.is_none_or(|free| free >= len as u64);
        if inner.is_copy_on_write && is_over && !has_room { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    /// Waits until a write of this length has free space for its copy.
    pub(super) async fn wait_for_copy_space(&self, file: FileId, offset: u64, len: usize) {
        poll_fn(|context| {
            if self.check_copy_space(file, offset, len).is_ok() {
                return Poll::Ready(());
            }
            self.inner.borrow_mut().waiting.push(context.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Wakes the waiting writes, because space may have been freed.
    pub(super) fn wake_writers(&self) {
        let waiting = std::mem::take(&mut self.inner.borrow_mut().waiting);
        waiting.into_iter().for_each(Waker::wake);
    }
}

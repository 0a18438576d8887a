//! Simulates a volume of a limited size, and a copy-on-write file system such as btrfs or ZFS, where overwriting needs
//! free space.

use std::future::poll_fn;
use std::io;
use std::task::Poll;

use super::{FileId, Inner, MemDisk};
use crate::disk::FreeSpace;

impl Inner {
    /// Returns the bytes by which the files may still grow in total, or `None` if there is no capacity limit.
    pub(super) fn unused_capacity(&self) -> Option<u64> {
        let capacity = self.capacity?;
        let used: usize = self.names.values().map(|file| self.files[*file].len()).sum();
        Some(capacity.saturating_sub(used as u64))
    }
}

impl MemDisk {
    /// Limits the total length of the files. The disk that a crash returns has no limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.inner.borrow_mut().capacity = bytes;
    }

    /// Returns the limit from [`set_capacity`](MemDisk::set_capacity).
    pub fn capacity(&self) -> Option<u64> {
        self.inner.borrow().capacity
    }

    /// Makes every further write need free space, even an overwrite. An overwrite returns the space immediately,
    /// because it frees the old blocks.
    pub fn copy_on_write(&self) {
        self.inner.borrow_mut().is_copy_on_write = true;
    }

    /// Returns the lower of the free bytes and the unused capacity. Only a disk with a capacity or with copy-on-write
    /// reports its free space.
    pub(super) fn free_space(&self) -> Option<FreeSpace> {
        let inner = self.inner.borrow();
        if inner.capacity.is_none() && !inner.is_copy_on_write {
            return None;
        }
        let bytes = match (inner.free, inner.unused_capacity()) {
            (Some(free), Some(unused)) => free.min(unused),
            (free, unused) => free.or(unused)?,
        };
        Some(FreeSpace {
            bytes,
            total_bytes: inner.capacity.unwrap_or(u64::MAX),
            is_copy_on_write: inner.is_copy_on_write,
        })
    }

    /// Fails if an overwrite has no free space for its copy.
    pub(super) fn check_copy_space(&self, file: FileId, offset: u64, len: usize) -> io::Result<()> {
        let inner = self.inner.borrow();
        let is_overwrite = offset < inner.files[file].len() as u64;
        let has_room = inner.free.is_none_or(|free| free >= len as u64);
        if inner.is_copy_on_write && is_overwrite && !has_room {
            Err(io::ErrorKind::StorageFull.into())
        } else {
            Ok(())
        }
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
        for waker in waiting {
            waker.wake();
        }
    }
}

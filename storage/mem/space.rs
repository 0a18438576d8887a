//! Simulates a volume of a limited size, a quota, and a copy-on-write file system such as btrfs or ZFS, where
//! overwriting needs free space.

use std::future::poll_fn;
use std::io;
use std::task::Poll;

use super::{FileId, Inner, MemDisk};
use crate::disk::FreeSpace;

/// Under a quota, the disk reports this much more space than the files may take.
const BEYOND_QUOTA_BYTES: u64 = 1 << 30;

/// A limit that the reported free space does not reflect. The kinds differ in what a program can find out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quota {
    /// Its existence can be looked up, as on btrfs.
    Listed,
    /// Only a failed allocation reveals it, as with a user's quota on ext4.
    Unlisted,
    /// What it leaves cannot be measured either, as on NFS.
    Unmeasurable,
}

impl Inner {
    /// Returns the error for a file that would exceed the capacity.
    fn capacity_error(&self) -> io::ErrorKind {
        match self.quota {
            Some(_) => io::ErrorKind::QuotaExceeded,
            None => io::ErrorKind::StorageFull,
        }
    }

    /// Returns the bytes by which the files may still grow in total, or `None` if there is no capacity limit.
    fn unused_capacity(&self) -> Option<u64> {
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

    /// Makes the [capacity](MemDisk::set_capacity) a quota on a large volume.
    pub fn set_quota(&self, quota: Option<Quota>) {
        self.inner.borrow_mut().quota = quota;
    }

    /// Returns the value from [`set_quota`](MemDisk::set_quota).
    pub fn quota(&self) -> Option<Quota> {
        self.inner.borrow().quota
    }

    /// Returns how many of `wanted_bytes` could be allocated, unless that cannot be measured.
    pub(super) fn measure(&self, wanted_bytes: u64) -> Option<u64> {
        let inner = self.inner.borrow();
        if inner.quota == Some(Quota::Unmeasurable) {
            return None;
        }
        let limits = [inner.free, inner.unused_capacity()];
        Some(limits.into_iter().flatten().fold(wanted_bytes, u64::min))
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
        let excess_bytes = inner.quota.map_or(0, |_| BEYOND_QUOTA_BYTES);
        let unused = inner.unused_capacity().map(|unused| unused + excess_bytes);
        let bytes = match (inner.free, unused) {
            (Some(free), Some(unused)) => free.min(unused),
            (free, unused) => free.or(unused)?,
        };
        Some(FreeSpace {
            bytes,
            total_bytes: inner.capacity.map_or(u64::MAX, |capacity| capacity + excess_bytes),
            is_copy_on_write: inner.is_copy_on_write,
        })
    }

    /// Extends a file, if there is enough free space.
    pub(super) fn grow(&self, file: FileId, len: u64) -> io::Result<()> {
        let inner = &mut *self.inner.borrow_mut();
        let added_len = len.saturating_sub(inner.files[file].len() as u64);
        if added_len > 0 && inner.unused_capacity().is_some_and(|unused| unused < added_len) {
            return Err(inner.capacity_error().into());
        }
        if let Some(free) = &mut inner.free {
            *free = free.checked_sub(added_len).ok_or(io::ErrorKind::StorageFull)?;
        }
        let len = usize::try_from(len).expect("a test's file fits into memory");
        if added_len > 0 {
            inner.files[file].resize(len, 0);
        }
        Ok(())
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

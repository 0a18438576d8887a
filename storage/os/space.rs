//! Free space on the real disk: how much there is, which files are overwritten in place, and how a write waits for
//! space.
//!
//! A copy-on-write file system needs new blocks for every write, even to allocated and filled blocks. btrfs overwrites
//! files in place if they are marked, which `overwrite_in_place` does while they are empty. After a file system
//! snapshot, however, the first write to each block is copied again.
//!
//! Invariant: only a write is retried, never a sync. A write that ran out of space has stored nothing, or part of the
//! same bytes. The sync after the last attempt covers those bytes, and reports any failed write-back.

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{
    AtFlags, CWD, IFlags, StatFs, StatxAttributes, StatxFlags, ioctl_getflags, ioctl_setflags, statfs, statx,
};

use crate::disk::FreeSpace;

/// The statfs(2) magic numbers of copy-on-write file systems.
const COPY_ON_WRITE_MAGICS: [u64; 3] = [BTRFS, ZFS, BCACHEFS];
const BTRFS: u64 = 0x9123_683e;
const ZFS: u64 = 0x2fc1_2fc1;
const BCACHEFS: u64 = 0xca45_1a4e;
/// ext2 and ext3 have the same number.
const EXT4: u64 = 0xef53;
const XFS: u64 = 0x5846_5342;

/// The delay before retrying a write that ran out of space.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Tracks whether writes on a disk are waiting for free space.
#[derive(Debug, Default)]
pub(super) struct SpaceTracker {
    /// The number of writes that are waiting for space.
    waiting: Cell<usize>,
    /// Whether a write to allocated blocks has ever run out of space, which means that they are shared with a snapshot
    /// or a clone.
    is_copy_on_write: Cell<bool>,
}

impl SpaceTracker {
    /// Returns the free space of a file system. While a write is waiting for space, it is zero, whatever the file
    /// system reports.
    pub(crate) fn free(&self, statistics: &StatFs) -> Option<FreeSpace> {
        // ramfs is unlimited, and reports zero blocks.
        if statistics.f_blocks == 0 {
            return None;
        }
        let is_copy_on_write = self.is_copy_on_write.get() || copies_on_write(statistics);
        // The counts are in units of `f_frsize`. `f_bsize` is the preferred size of a write, 1 MiB on virtiofs.
        let block_len = u64::try_from(statistics.f_frsize).unwrap_or(0);
        let bytes = if self.waiting.get() > 0 {
            0
        } else {
            statistics.f_bavail.saturating_mul(block_len)
        };
        Some(FreeSpace {
            bytes,
            total_bytes: statistics.f_blocks.saturating_mul(block_len),
            is_copy_on_write,
        })
    }

    /// Sleeps before a write to `path` is retried. On the first wait of a write, logs an error and stores a guard in
    /// `waiting`.
    pub(crate) async fn wait<'r>(&'r self, waiting: &mut Option<Waiting<'r>>, path: &Path, error: &io::Error) {
        if waiting.is_none() {
            tracing::error!(
                "cannot overwrite {}, because the copy-on-write file system has no free space: {error}. The \
                 write is not acknowledged; free some space, and writes resume automatically",
                path.display()
            );
            self.waiting.set(self.waiting.get() + 1);
            self.is_copy_on_write.set(true);
            *waiting = Some(Waiting { tracker: self });
        }
        runtime::sleep(RETRY_DELAY).await;
    }
}

/// Counts a write as waiting for space until it is dropped.
pub(super) struct Waiting<'r> {
    tracker: &'r SpaceTracker,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.tracker.waiting.set(self.tracker.waiting.get() - 1);
    }
}

/// Returns whether `path`, which need not exist yet, is on a copy-on-write file system.
pub(super) fn is_copy_on_write(path: &Path) -> bool {
    let Some(dir) = path.parent() else { return false };
    statfs(dir).is_ok_and(|statistics| copies_on_write(&statistics))
}

/// Returns whether `dir`, which need not exist yet, is on ext4, where files never share blocks. XFS does not qualify,
/// because it can share the blocks of a file with its copies.
pub(super) fn never_shares_blocks(dir: &Path) -> bool {
    nearest_existing(dir).is_some_and(|(_, statistics)| magic(&statistics) == EXT4)
}

/// Returns whether direct writes below `dir`, which need not exist yet, run in parallel and each report their own errors.
///
/// That is known of ext4 and XFS. An encrypted directory silently uses the page cache, where a failed write-back is
/// reported to only one of the writers, and not necessarily to the one whose data is lost.
pub(super) fn has_independent_direct_writes(dir: &Path) -> bool {
    let Some((dir, statistics)) = nearest_existing(dir) else {
        return false;
    };
    let status = statx(CWD, &dir, AtFlags::empty(), StatxFlags::empty());
    let is_encrypted = status.is_ok_and(|status| status.stx_attributes.contains(StatxAttributes::ENCRYPTED));
    [EXT4, XFS].contains(&magic(&statistics)) && !is_encrypted
}

/// Returns `dir` or its nearest ancestor that exists, with the statistics of its file system.
fn nearest_existing(dir: &Path) -> Option<(PathBuf, StatFs)> {
    // The prefix gives a relative path an ancestor that exists.
    let dir = Path::new(".").join(dir);
    dir.ancestors()
        .find_map(|dir| Some((dir.to_owned(), statfs(dir).ok()?)))
}

/// Returns whether `path` is on btrfs.
pub(super) fn is_btrfs(path: &Path) -> bool {
    statfs(path).is_ok_and(|statistics| magic(&statistics) == BTRFS)
}

fn copies_on_write(statistics: &StatFs) -> bool {
    COPY_ON_WRITE_MAGICS.contains(&magic(statistics))
}

fn magic(statistics: &StatFs) -> u64 {
    // The magic number has 32 bits, and is sign-extended on some platforms.
    statistics.f_type as u64 & 0xffff_ffff
}

/// On btrfs, disables copy-on-write for a file, which must be empty. If that fails, writes to the file need free space.
pub(super) fn overwrite_in_place(path: &Path) {
    if !is_btrfs(path) {
        return;
    }
    let marked = File::open(path).and_then(|file| {
        // Compressed blocks cannot be overwritten in place, so the two flags exclude each other.
        let flags = ioctl_getflags(&file)? - IFlags::COMPRESSED;
        Ok(ioctl_setflags(&file, flags | IFlags::NOCOW)?)
    });
    if let Err(error) = marked {
        tracing::debug!(path = %path.display(), %error, "blocks will be copied on write");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: with the sizes that virtiofs reports, the volume seemed 256 times as large as it was.
    #[test]
    fn blocks_are_counted_in_fragments() {
        let mut statistics = statfs("/").unwrap();
        statistics.f_bsize = 1 << 20;
        statistics.f_frsize = 4096;
        statistics.f_blocks = 1000;
        statistics.f_bavail = 10;

        let free = SpaceTracker::default().free(&statistics).unwrap();
        assert_eq!(free.bytes, 10 * 4096);
        assert_eq!(free.total_bytes, 1000 * 4096);
    }
}

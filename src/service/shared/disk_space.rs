//! Connects the log role with the task that frees disk space, which runs on the replica's executor.
//!
//! These requests have channels of their own, because the log does not read its mailbox while an entry waits for space.

use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Mutex, PoisonError};

use runtime::request_channel::RequestChannel;
use status::refusal::WriteRefusal;

/// The requests between the log and the task that frees space, and the thresholds that they share.
#[derive(Debug, Default)]
pub struct DiskSpace {
    /// The log asks to use this many bytes for a new segment. The task that frees space replies whether the log may do
    /// so.
    pub segments: RequestChannel<u64, bool>,
    /// Asks the log to remove segments at once. The requester must keep the member from switching to another generation
    /// of its data directory meanwhile, because the zxids come from the current generation's snapshots.
    pub purges: RequestChannel<PurgeRequest, UrgentPurge>,
    /// The threshold above which free space is ample. If more than this remains free, the log takes space without
    /// waiting for the reply in `segments`.
    ample_bytes: AtomicU64,
    /// The free space that the log needs in addition to its segments.
    log_floor_bytes: AtomicU64,
    /// Whether the log has run out of space since the task that frees space last looked.
    has_log_failed: AtomicBool,
    /// Whether the log must limit the gaps between its batches, because they stay on the disk for long.
    are_gaps_rationed: AtomicBool,
    obstacle: Mutex<Option<WriteRefusal>>,
    free_bytes: Mutex<FreeBytes>,
    /// `None` if the free space is unknown or unlimited.
    spare_bytes: Mutex<Option<u64>>,
}

/// The free space at the last check. A value is `None` if it is unknown or unlimited.
#[derive(Clone, Copy, Debug, Default)]
pub struct FreeBytes {
    /// On the volume of the log.
    pub log: Option<u64>,
    /// On the volume of the snapshots, which may be the same.
    pub snapshots: Option<u64>,
}

/// A request in [`DiskSpace::purges`].
#[derive(Clone, Copy, Debug)]
pub struct PurgeRequest {
    /// The zxid below which the log is purged, or 0 to purge nothing.
    pub purge_before: u64,
    /// The zxid of the snapshot that would be the oldest if all unnecessary ones were removed, or 0 if there is none.
    pub needed_snapshot: u64,
    /// The zxid that a new snapshot would have, or 0 if the newest one already has it.
    pub next_snapshot: u64,
}

/// The result of a request in [`DiskSpace::purges`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UrgentPurge {
    /// Whether any segment was removed.
    pub has_freed: bool,
    /// The size of the remaining segments that only the unnecessary snapshots need.
    pub removable_bytes: u64,
    /// Whether more than those segments could be purged.
    pub rest: RestOfLog,
}

/// What keeps the log that remains when all unnecessary snapshots are gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestOfLog {
    /// A running backup needs segments that no snapshot does.
    HeldByBackup,
    /// A new snapshot would make segments unnecessary.
    Replaceable,
    /// Even a new snapshot would need every segment.
    Needed,
}

impl DiskSpace {
    /// Returns whether the log must limit the gaps between its batches.
    pub fn are_gaps_rationed(&self) -> bool {
        self.are_gaps_rationed.load(Relaxed)
    }

    /// Sets whether the log must limit the gaps between its batches.
    pub fn set_gaps_rationed(&self, are_rationed: bool) {
        self.are_gaps_rationed.store(are_rationed, Relaxed);
    }

    /// Returns whether the log may take space without waiting, if `left_bytes` then remain free.
    pub fn is_ample(&self, left_bytes: u64) -> bool {
        // A cleared flag must be seen together with the bound that was raised before.
        !self.has_log_failed.load(Acquire) && left_bytes > self.ample_bytes.load(Relaxed)
    }

    /// Records that the log has run out of space, whatever the file system reports.
    pub fn report_log_failure(&self) {
        self.has_log_failed.store(true, Relaxed);
    }

    /// Returns whether the log has run out of space since the last call. If so, no space counts as ample until the next
    /// [`set_ample_bytes`](DiskSpace::set_ample_bytes).
    pub fn take_log_failure(&self) -> bool {
        let has_failed = self.has_log_failed.load(Relaxed);
        if has_failed {
            self.set_ample_bytes(u64::MAX);
            self.has_log_failed.store(false, Release);
        }
        has_failed
    }

    /// Sets the bound of [`is_ample`](DiskSpace::is_ample).
    pub fn set_ample_bytes(&self, bytes: u64) {
        self.ample_bytes.store(bytes, Relaxed);
    }

    /// Returns the free space that the log needs in addition to its segments.
    pub fn log_floor_bytes(&self) -> u64 {
        self.log_floor_bytes.load(Relaxed)
    }

    /// Sets [`log_floor_bytes`](DiskSpace::log_floor_bytes).
    pub fn set_log_floor_bytes(&self, bytes: u64) {
        self.log_floor_bytes.store(bytes, Relaxed);
    }

    /// Returns the free space at the last check.
    pub fn free_bytes(&self) -> FreeBytes {
        *self.free_bytes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets [`free_bytes`](DiskSpace::free_bytes).
    pub fn set_free_bytes(&self, free_bytes: FreeBytes) {
        *self.free_bytes.lock().unwrap_or_else(PoisonError::into_inner) = free_bytes;
    }

    /// Returns the space in the data directory that neither the log nor the next snapshot needed at the last check.
    pub fn spare_bytes(&self) -> u64 {
        let spare_bytes = self.spare_bytes.lock().unwrap_or_else(PoisonError::into_inner);
        spare_bytes.unwrap_or(u64::MAX)
    }

    /// Sets [`spare_bytes`](DiskSpace::spare_bytes).
    pub fn set_spare_bytes(&self, bytes: u64) {
        *self.spare_bytes.lock().unwrap_or_else(PoisonError::into_inner) = Some(bytes);
    }

    /// Returns why the server cannot free enough disk space, or `None` if it has enough.
    pub fn obstacle(&self) -> Option<WriteRefusal> {
        *self.obstacle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the [`obstacle`](DiskSpace::obstacle), and returns the previous one.
    pub fn replace_obstacle(&self, obstacle: Option<WriteRefusal>) -> Option<WriteRefusal> {
        let mut current = self.obstacle.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut *current, obstacle)
    }
}

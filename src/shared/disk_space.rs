//! Connects the log role with the task that frees disk space, which runs on the replica's executor.
//!
//! These requests have channels of their own, because the log does not read its mailbox while an entry waits for space.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, PoisonError};

use runtime::request_channel::RequestChannel;
use status::refusal::WriteRefusal;

/// The requests between the log and the task that frees space, and the thresholds that they share.
#[derive(Debug, Default)]
pub struct DiskSpace {
    /// The log asks to use this many bytes for a new segment. The task that frees space replies whether the log may do
    /// so.
    pub segments: RequestChannel<u64, bool>,
    /// Asks the log to remove its segments below this zxid at once. The requester must keep the member from switching
    /// to another generation of its data directory meanwhile, because the zxid comes from the current generation's
    /// snapshots.
    pub purges: RequestChannel<u64, UrgentPurge>,
    /// The threshold above which free space is ample. If more than this remains free, the log takes space without
    /// waiting for the reply in `segments`.
    ample_bytes: AtomicU64,
    /// The free space that the log needs in addition to its segments.
    log_floor_bytes: AtomicU64,
    obstacle: Mutex<Option<WriteRefusal>>,
}

/// The result of a request in [`DiskSpace::purges`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UrgentPurge {
    /// Whether any segment was removed.
    pub has_freed: bool,
    /// Whether a running backup still needs the oldest segment.
    pub is_held: bool,
    /// The last zxid of the oldest segment, unless that is the active one.
    pub oldest_end: Option<u64>,
}

impl DiskSpace {
    /// Returns whether the log may take space without waiting, if `left_bytes` then remain free.
    pub fn is_ample(&self, left_bytes: u64) -> bool {
        left_bytes > self.ample_bytes.load(Relaxed)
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

//! What the scrubber shares with other roles: its metrics, its requests for snapshots, and the damaged snapshots that
//! the replica must set aside.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use ids::Zxid;
use metrics::families::gauge;
use metrics::{Counter, Metrics};
use runtime::request_channel::RequestChannel;
use storage::disk::{Disk, Metadata};

/// The scrubber's shared state.
#[derive(Debug, Default)]
pub struct Scrubbing {
    /// The bytes read since startup.
    bytes: AtomicU64,
    /// The passes completed since startup.
    passes: AtomicU64,
    /// The damaged files found since startup.
    damaged_files: AtomicU64,
    /// When the last pass ended, in seconds since 1970. 0 means that no pass has ended since startup.
    last_pass_s: AtomicI64,
    /// Whether a pass is in progress.
    is_running: AtomicBool,
    /// Requests a new snapshot at this zxid or later, and returns its path. The reply is `None` if the tree has not
    /// reached the zxid. There is no reply if the snapshot was not written. The file guard uses this channel too.
    pub snapshots: RequestChannel<Zxid, Option<PathBuf>>,
    damaged_snapshots: Mutex<Vec<SnapshotFile>>,
}

impl Scrubbing {
    /// Returns whether a pass is in progress.
    pub fn is_running(&self) -> bool {
        self.is_running.load(Ordering::Relaxed)
    }

    /// Publishes that a pass has begun or ended.
    pub fn set_running(&self, is_running: bool) {
        self.is_running.store(is_running, Ordering::Relaxed);
    }

    /// Counts a pass that has verified every file, and ended at `now_s` seconds since 1970.
    pub fn count_pass(&self, now_s: i64) {
        self.last_pass_s.store(now_s, Ordering::Relaxed);
        self.passes.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts the bytes of one read.
    pub fn count_bytes(&self, len: u64) {
        self.bytes.fetch_add(len, Ordering::Relaxed);
    }

    /// Counts a file that was found damaged.
    pub fn count_damaged_file(&self) {
        self.damaged_files.fetch_add(1, Ordering::Relaxed);
    }

    /// Adds the scrubber's counters to `metrics`.
    pub(crate) fn count_into(&self, metrics: &mut Metrics) {
        metrics.count(Counter::ScrubBytes, self.bytes.load(Ordering::Relaxed));
        metrics.count(Counter::ScrubPasses, self.passes.load(Ordering::Relaxed));
        metrics.count(Counter::ScrubDamagedFiles, self.damaged_files.load(Ordering::Relaxed));
    }

    /// Writes the scrubber's gauge as a line of `mntr`.
    pub fn write_gauges(&self, out: &mut String) {
        let last_pass_s = self.last_pass_s.load(Ordering::Relaxed);
        gauge(out, "scrub_last_pass_time_seconds", last_pass_s);
    }

    /// Returns the damaged snapshots that have not been set aside yet.
    pub fn damaged_snapshots(&self) -> MutexGuard<'_, Vec<SnapshotFile>> {
        self.damaged_snapshots.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Identifies one snapshot file by its path and its metadata. The path alone is not enough, because a later snapshot at
/// the same zxid is a different file with the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotFile {
    /// The file's path.
    pub path: PathBuf,
    metadata: Metadata,
}

impl SnapshotFile {
    /// Identifies the file at `path`.
    pub async fn at(disk: &impl Disk, path: PathBuf) -> io::Result<SnapshotFile> {
        Ok(SnapshotFile {
            metadata: disk.metadata_async(&path).await?,
            path,
        })
    }

    /// Returns whether the path still refers to this file, which has been neither removed nor replaced.
    pub async fn is_in_place(&self, disk: &impl Disk) -> bool {
        disk.metadata_async(&self.path)
            .await
            .is_ok_and(|metadata| metadata == self.metadata)
    }
}

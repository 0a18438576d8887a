//! Writes and purges snapshots while the server is serving.
//!
//! A snapshot is the tree at one zxid. It is encoded in slices between requests. The copy-on-write traversal is in
//! `tree::snapshot`, and the file format in `storage::snapshot`.
//!
//! Invariant: a failed snapshot loses no data. The log keeps the transactions that it would have covered, and the
//! snapshot is retried later.

pub(crate) mod spool;
pub(crate) mod traversal;

use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use codec::snapshot::Encoder;
use data_dir::snapshot::{SLICE_NODES, encode, metadata, register};
use futures_lite::future;
use ids::Zxid;
use output::cause::with_cause;
use runtime::notify::Notify;
use runtime::work;
use shared::file_guard::FileGuard;
use storage::{Disk, SnapshotError, SnapshotWriter, Snapshots};
use tree::snapshot::SnapshotHead;
use tree::tree::Tree;

use super::log_port::LogPort;
use crate::mailbox::messages::ToLog;
use spool::Spooler;

/// The writer pauses for `PAUSE` after this many bytes, which limits it to 25 MB/s on any disk.
///
/// The limit protects the latency of the log: snapshots bypass the page cache, and every log sync waits until the disk
/// has flushed its own cache, including the snapshot's bytes. A znode with more data than this causes only one pause,
/// so znodes of 1 MB are written at up to 100 MB/s.
const PAUSE_AFTER_BYTES: usize = 256 * 1024;
const PAUSE: Duration = Duration::from_millis(10);

/// The most by which the log's growth since the start of a snapshot may exceed the bytes of that snapshot written so
/// far. Beyond it, the writer *catches up*: it does not pause, and its slices are [`CATCH_UP_FACTOR`] times as large.
/// Otherwise a restart would spend far longer on the log than on the snapshot.
const LOG_LEAD_MAX_BYTES: u64 = 64 << 20;
const CATCH_UP_FACTOR: usize = 8;
/// The writer also catches up while the earlier states of changed znodes, which the tree keeps for the snapshot, take
/// more than this.
const BACKLOG_MAX_BYTES: usize = 4 << 20;

/// The delay before retrying a failed snapshot. The disk may be full, so an immediate retry would not help.
pub(crate) const RETRY_DELAY: Duration = Duration::from_secs(30);

/// The minimal sleep between slices, which lets other tasks run and the ring be polled.
const YIELD_TIME: Duration = Duration::from_micros(1);

/// The size of an encoded node without its path and data: the path's length (4), the data's length (4), the ACL key
/// (8) and the stat (60).
const NODE_LEN: u64 = 4 + 4 + 8 + 60;
/// The size of an encoded session: its id (8) and its timeout (4).
const SESSION_LEN: u64 = 8 + 4;

/// Estimates the size of a snapshot of `tree`, in bytes.
pub(crate) fn len_estimate(tree: &Tree) -> u64 {
    let records = tree.node_count() as u64 * NODE_LEN + tree.sessions().len() as u64 * SESSION_LEN;
    tree.stored_bytes() + tree.acl_bytes() + records
}

/// Why a snapshot was not written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteError {
    /// The file could not be written.
    #[error(transparent)]
    File(#[from] SnapshotError),
    /// The znodes do not have the tree's digest.
    #[error("a znode has been corrupted in memory")]
    CorruptTree,
}

/// How the writing of a snapshot has ended, if not with an error.
pub(crate) enum Outcome {
    /// The file is durable.
    Complete(SnapshotHead),
    /// The file was discarded. The reason may no longer hold by now.
    Abandoned(Interruption),
}

/// Why snapshot work must stop.
#[derive(Clone, Copy)]
pub(crate) enum Interruption {
    /// A learner needs the tree for a transfer.
    Transfer,
    /// The tree or its files are about to be replaced.
    Replacement,
}

/// Decides when a snapshot is due, and coordinates writing and purging with other users of the tree and its files.
///
/// Code that is about to replace the tree or its files suspends snapshots, and waits until the current work has
/// stopped.
pub struct SnapshotControl {
    /// The snapshot directory. It changes when a new generation is adopted.
    dir: RefCell<PathBuf>,
    log: Rc<LogPort>,
    /// How much the log has grown since the last snapshot began.
    log_growth: Cell<LogGrowth>,
    /// The growth at which the next snapshot is due, or `None` unless the writer is waiting for that growth.
    thresholds: Cell<Option<LogGrowth>>,
    due: Notify,
    /// Whether the gaps between the log's batches count as its growth.
    counts_gaps: Cell<bool>,
    /// Whether snapshot work is forbidden, because the tree or its files are being replaced.
    is_suspended: Cell<bool>,
    /// Whether the tree is reserved for sending a snapshot to a learner.
    is_lent: Cell<bool>,
    /// Whether a [`SnapshotGuard`] exists.
    is_busy: Cell<bool>,
    /// The last zxid of this server's log that survives a power cut. The tree can be ahead of it, because it has whatever
    /// a quorum has committed, and with `forceSync=no`.
    durable: Cell<Option<Zxid>>,
    /// Wakes a snapshot that waits for the log, when the log advances or the snapshot is abandoned.
    wake_writer: Notify,
    /// Notified when a suspension or a reservation ends.
    resumed: Notify,
    /// Whether old snapshots are being removed because space is short. A snapshot may be written meanwhile.
    is_trimming: Cell<bool>,
    pub(crate) space: SpaceNeeds,
    pub(super) spooler: Spooler,
}

/// Whether a snapshot must wait until the log is durable up to its zxid.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LogWait {
    /// The log is durable that far, or the snapshot is being abandoned.
    Needless,
    /// The snapshot is ahead of the log. After a crash, recovery would conclude that the log had lost its end.
    Required,
    /// The snapshot is ahead of the log, but the file guard has stopped the log's syncs until the snapshot exists.
    /// Completing it loses nothing, because recovery would fail without it too.
    Waived,
}

/// An amount of log.
#[derive(Clone, Copy, Default)]
struct LogGrowth {
    txns: u64,
    bytes: u64,
}

/// The state that the snapshot writer shares with the task that frees disk space.
#[derive(Default)]
pub(crate) struct SpaceNeeds {
    /// Whether space is short, so that a snapshot is written at full speed.
    pub is_short: Cell<bool>,
    /// The space that the log can take without displacing the next snapshot, if it is limited.
    pub log_bytes_max: Cell<Option<u64>>,
    /// Whether a snapshot is wanted to free space, and has not begun.
    pub is_wanted: Cell<bool>,
    /// The length of the snapshot in progress so far.
    pub written_bytes: Cell<u64>,
    /// Whether the snapshot in progress waits for the log to become durable. The log must then not wait for the
    /// snapshot to free space, because each would wait for the other.
    pub awaits_log: Cell<bool>,
    /// When the last attempt failed to write its file, if it did.
    pub failed_at: Cell<Option<Instant>>,
    /// Whether an attempt has run out of space since the task that frees space last looked.
    pub has_run_out: Cell<bool>,
    /// The length of a leader's snapshot that this member has received but could not store. It is 0 if there is none,
    /// and is reset when the member serves again.
    pub incoming_bytes: Cell<u64>,
    /// Ends the delay after a failed snapshot early.
    retry: Notify,
    /// Whether the writer waits until old files have made room for its next snapshot.
    is_check_due: Cell<bool>,
    check_due: Notify,
    checked: Notify,
}

impl SpaceNeeds {
    /// Waits until old files have been removed to make room for the next snapshot.
    pub(crate) async fn check(&self) {
        self.is_check_due.set(true);
        self.check_due.notify();
        while self.is_check_due.get() {
            self.checked.wait().await;
        }
    }

    /// Waits until the writer calls [`check`](SpaceNeeds::check).
    pub(crate) async fn until_check_is_due(&self) {
        self.check_due.wait().await;
    }

    /// Whether the writer waits in [`check`](SpaceNeeds::check).
    pub(crate) fn is_check_due(&self) -> bool {
        self.is_check_due.get()
    }

    /// Lets the writer continue, because no more space can or need be freed.
    pub(crate) fn end_check(&self) {
        self.is_check_due.set(false);
        self.checked.notify();
    }
}

/// Marks the removal of old snapshots as in progress until dropped.
pub(crate) struct TrimGuard<'c> {
    control: &'c SnapshotControl,
}

/// Marks snapshot work as in progress until dropped.
pub struct SnapshotGuard<'c> {
    control: &'c SnapshotControl,
}

impl SnapshotControl {
    /// Creates the state for the snapshots in `dir`. Purges are reported to `log`.
    pub(super) fn new(dir: PathBuf, log: Rc<LogPort>) -> SnapshotControl {
        SnapshotControl {
            dir: RefCell::new(dir),
            log,
            log_growth: Cell::default(),
            thresholds: Cell::default(),
            due: Notify::default(),
            counts_gaps: Cell::new(true),
            is_suspended: Cell::default(),
            is_lent: Cell::default(),
            is_busy: Cell::default(),
            durable: Cell::default(),
            wake_writer: Notify::default(),
            resumed: Notify::default(),
            is_trimming: Cell::default(),
            space: SpaceNeeds::default(),
            spooler: Spooler::default(),
        }
    }

    /// Counts transactions and log bytes towards the next snapshot.
    #[inline]
    pub(crate) fn count(&self, txns: u64, bytes: u64) {
        let before = self.log_growth.get();
        let txns = before.txns + txns;
        let bytes = before.bytes + bytes;
        self.log_growth.set(LogGrowth { txns, bytes });
        self.request_if_due();
    }

    /// Counts bytes that the log has left unused towards the next snapshot, unless gaps are ignored.
    pub(crate) fn count_gaps(&self, bytes: u64) {
        if self.counts_gaps.get() {
            self.count(0, bytes);
        }
    }

    /// Sets whether gaps bring the next snapshot forward.
    pub(crate) fn set_counts_gaps(&self, counts_gaps: bool) {
        self.counts_gaps.set(counts_gaps);
    }

    /// Makes a snapshot due if the log's growth has reached either threshold.
    #[inline]
    fn request_if_due(&self) {
        let growth = self.log_growth.get();
        if let Some(due_at) = self.thresholds.get()
            && (growth.txns >= due_at.txns || growth.bytes >= due_at.bytes)
        {
            self.request();
        }
    }

    /// Makes a snapshot due now.
    pub(crate) fn request(&self) {
        self.thresholds.set(None);
        self.due.notify();
    }

    /// Makes a snapshot due now, however little log there is, and even if the last one has failed.
    pub(crate) fn request_for_space(&self) {
        let was_wanted = self.space.is_wanted.replace(true);
        if !was_wanted {
            self.request();
            self.space.retry.notify();
        }
    }

    /// Waits for [`RETRY_DELAY`], or until a snapshot is wanted to free space.
    pub(crate) async fn wait_before_retry(&self) {
        // Discard a notification from before this wait.
        self.space.retry.take();
        if !self.space.is_wanted.get() {
            future::or(runtime::sleep(RETRY_DELAY), self.space.retry.wait()).await;
        }
    }

    /// Waits for this many transactions or log bytes since the last snapshot began, or for a request.
    pub(crate) async fn wait_until_due(&self, txns: u64, bytes: u64) {
        self.thresholds.set(Some(LogGrowth { txns, bytes }));
        self.request_if_due();
        self.due.wait().await;
    }

    /// Whether a snapshot is being written or spooled, or old ones are being purged.
    pub fn is_writing(&self) -> bool {
        self.is_busy.get() || self.is_trimming.get() || self.spooler.is_busy()
    }

    /// Returns a guard for removing old snapshots, or `None` if the files are about to be replaced.
    pub(crate) fn begin_trim(&self) -> Option<TrimGuard<'_>> {
        if self.is_suspended.get() {
            return None;
        }
        let was_trimming = self.is_trimming.replace(true);
        assert!(!was_trimming, "one task frees space");
        Some(TrimGuard { control: self })
    }

    /// Asks the snapshot in progress to stop, and suspends writing and purging until [`allow`](SnapshotControl::allow).
    pub fn abandon(&self) {
        self.is_suspended.set(true);
        self.wake_writer.notify();
    }

    /// Records that this server's log is durable up to `upto`.
    pub(crate) fn set_durable(&self, upto: Zxid) {
        self.durable.set(Some(upto));
        self.wake_writer.notify();
    }

    /// Makes a snapshot that waits for the log check again whether it has to.
    pub(crate) fn wake_writer(&self) {
        self.wake_writer.notify();
    }

    /// Returns whether a snapshot at `zxid` must still wait for this server's log.
    pub(super) fn is_ahead_of_log(&self, zxid: Zxid) -> bool {
        self.durable.get().is_some_and(|durable| durable < zxid)
    }

    /// Resumes snapshots after [`abandon`](SnapshotControl::abandon), in `dir` if a new generation was adopted.
    pub fn allow(&self, dir: Option<PathBuf>) {
        if let Some(dir) = dir {
            self.dir.replace(dir);
        }
        self.is_suspended.set(false);
        self.resumed.notify();
    }

    /// Reserves the tree for sending a snapshot to a learner. Returns `false` while local snapshot work is still in
    /// progress.
    ///
    /// A tree supports one traversal at a time, and a learner has priority. The snapshot in progress is asked to stop,
    /// and none starts until [`reclaim_tree`](SnapshotControl::reclaim_tree).
    pub(crate) fn lend_tree(&self) -> bool {
        self.is_lent.set(true);
        self.wake_writer.notify();
        !self.is_busy.get()
    }

    /// Releases the reservation made by [`lend_tree`](SnapshotControl::lend_tree), if there is one.
    pub(crate) fn reclaim_tree(&self) {
        let was_lent = self.is_lent.replace(false);
        if was_lent {
            self.resumed.notify();
        }
    }

    /// Returns the directory of the current generation's snapshots.
    pub(crate) fn dir(&self) -> PathBuf {
        self.dir.borrow().clone()
    }

    /// Whether the tree is reserved for a learner.
    pub fn is_lent(&self) -> bool {
        self.is_lent.get()
    }

    /// Waits until snapshot work is allowed, and returns a guard for it. Only one task may call this.
    pub async fn begin(&self) -> SnapshotGuard<'_> {
        while self.is_suspended.get() || self.is_lent.get() {
            self.resumed.wait().await;
        }
        let was_busy = self.is_busy.replace(true);
        assert!(!was_busy, "one task works on snapshots");
        SnapshotGuard { control: self }
    }
}

impl TrimGuard<'_> {
    /// Returns the snapshot directory, which does not change while this guard exists.
    pub(crate) fn dir(&self) -> PathBuf {
        self.control.dir.borrow().clone()
    }

    /// Whether a snapshot is being written, or the purge after it is running.
    pub(crate) fn is_snapshot_in_progress(&self) -> bool {
        self.control.is_busy.get()
    }
}

impl Drop for TrimGuard<'_> {
    fn drop(&mut self) {
        self.control.is_trimming.set(false);
    }
}

impl SnapshotGuard<'_> {
    /// Returns the snapshot directory, which does not change while this guard exists.
    pub(crate) fn dir(&self) -> PathBuf {
        self.control.dir.borrow().clone()
    }

    /// Waits until the log allows a snapshot at `zxid` to be completed, or the work must stop.
    async fn wait_for_log(&self, zxid: Zxid, file_guard: &FileGuard) {
        if self.log_wait(zxid, file_guard) != LogWait::Needless {
            self.control.log.post(ToLog::RequireSync);
            self.control.log.dispatch();
        }
        while self.log_wait(zxid, file_guard) == LogWait::Required {
            self.control.space.awaits_log.set(true);
            self.control.wake_writer.wait().await;
        }
        self.control.space.awaits_log.set(false);
    }

    /// Decides whether a snapshot at `zxid` must wait for the log.
    fn log_wait(&self, zxid: Zxid, file_guard: &FileGuard) -> LogWait {
        let is_abandoned = self.interruption().is_some();
        if is_abandoned || !self.control.is_ahead_of_log(zxid) {
            LogWait::Needless
        } else if file_guard.handshake.awaits_snapshot() {
            LogWait::Waived
        } else {
            LogWait::Required
        }
    }

    /// Whether the writer, which has written `written_bytes`, must work at full speed.
    fn must_hurry(&self, tree: &Tree, written_bytes: u64) -> bool {
        let is_log_far_ahead = self.control.log_growth.get().bytes > written_bytes + LOG_LEAD_MAX_BYTES;
        is_log_far_ahead || tree.snapshot_backlog_bytes() > BACKLOG_MAX_BYTES || self.control.space.is_short.get()
    }

    /// Returns why the work must stop, if it must.
    fn interruption(&self) -> Option<Interruption> {
        if self.control.is_lent.get() {
            Some(Interruption::Transfer)
        } else {
            self.control.is_suspended.get().then_some(Interruption::Replacement)
        }
    }
}

impl Drop for SnapshotGuard<'_> {
    fn drop(&mut self) {
        self.control.is_busy.set(false);
    }
}

/// Writes a snapshot of the current state of `tree`, yielding to other tasks as it goes.
///
/// # Errors
/// See [`WriteError`]. The tree's snapshot is cancelled.
pub(crate) async fn write<D: Disk>(
    disk: D,
    tree: &Rc<RefCell<Tree>>,
    dir: &Path,
    guard: &SnapshotGuard<'_>,
    file_guard: &FileGuard,
) -> Result<Outcome, WriteError> {
    guard.control.log_growth.set(LogGrowth::default());
    guard.control.thresholds.set(None);
    let space = &guard.control.space;
    space.is_wanted.set(false);

    let head = tree.borrow_mut().begin_snapshot();
    file_guard.handshake.begin_snapshot();
    let result = write_body(disk, tree, dir, &head, guard, file_guard).await;
    file_guard.handshake.end_snapshot();
    space.written_bytes.set(0);
    space.failed_at.set(result.is_err().then(runtime::now));
    if let Err(WriteError::File(SnapshotError::NoSpace { .. })) = result {
        space.has_run_out.set(true);
    }

    if !matches!(result, Ok(Outcome::Complete(_))) {
        tree.borrow_mut().cancel_snapshot();
    }
    result
}

/// Writes the file of the tree's running snapshot. An incomplete file is discarded.
async fn write_body<D: Disk>(
    disk: D,
    tree: &Rc<RefCell<Tree>>,
    dir: &Path,
    head: &SnapshotHead,
    guard: &SnapshotGuard<'_>,
    file_guard: &FileGuard,
) -> Result<Outcome, WriteError> {
    let mut writer = SnapshotWriter::create(disk.clone(), dir, head.zxid.to_u64()).await?;
    let result = write_items(&disk, &mut writer, tree, head, guard, file_guard).await;
    match result {
        Ok(Outcome::Complete(_)) => {
            let metadata = register(file_guard, dir, head.zxid.to_u64(), &metadata(head));
            writer.finish(&metadata).await?;
        }
        Ok(Outcome::Abandoned(_)) | Err(_) => writer.abandon().await,
    }
    result
}

/// Encodes the tree into `writer` in slices, and then waits until the log is durable up to the snapshot's zxid.
async fn write_items<D: Disk>(
    disk: &D,
    writer: &mut SnapshotWriter<D>,
    tree: &Rc<RefCell<Tree>>,
    head: &SnapshotHead,
    guard: &SnapshotGuard<'_>,
    file_guard: &FileGuard,
) -> Result<Outcome, WriteError> {
    let mut encoder = Encoder::new(head.sessions);
    let mut bytes_since_pause = 0;
    let mut written = 0;
    loop {
        if let Some(interruption) = guard.interruption() {
            return Ok(Outcome::Abandoned(interruption));
        }

        let must_hurry = guard.must_hurry(&tree.borrow(), written) || file_guard.handshake.awaits_snapshot();
        let factor = if must_hurry { CATCH_UP_FACTOR } else { 1 };
        let nodes = work::slice_len(SLICE_NODES) * factor;
        let progress = tree
            .borrow_mut()
            .snapshot_step(nodes, |item| encode(item, &mut encoder));
        if progress.is_corrupt {
            return Err(WriteError::CorruptTree);
        }
        if progress.done {
            break;
        }
        writer.write(encoder.bytes()).await?;

        bytes_since_pause += encoder.bytes().len();
        written += encoder.bytes().len() as u64;
        guard.control.space.written_bytes.set(written);
        encoder.clear();
        if bytes_since_pause >= PAUSE_AFTER_BYTES && !must_hurry {
            bytes_since_pause = 0;
            disk.rest(PAUSE).await;
        } else {
            disk.rest(YIELD_TIME).await;
        }
    }

    encoder.end();
    writer.write(encoder.bytes()).await?;
    guard.wait_for_log(head.zxid, file_guard).await;
    Ok(match guard.interruption() {
        Some(interruption) => Outcome::Abandoned(interruption),
        None => Outcome::Complete(*head),
    })
}

/// Removes all but the newest `kept` snapshots in `dir`, and tells the log to purge what only they needed.
pub(crate) async fn purge<D: Disk>(disk: D, dir: &Path, kept: usize, guard: &SnapshotGuard<'_>) {
    // List the directory each time, because the log role may have removed snapshots or switched to another directory.
    let purged = match Snapshots::open(disk, dir).await {
        Ok(mut snapshots) => snapshots.purge(kept).await.map_err(|error| with_cause(&error)),
        Err(error) => Err(with_cause(&error)),
    };
    match purged {
        Ok(Some(oldest)) => {
            guard.control.log.post(ToLog::PurgeBefore(oldest));
            guard.control.log.dispatch();
        }
        Ok(None) => {}
        Err(error) => tracing::warn!("cannot purge snapshots: {error}"),
    }
}

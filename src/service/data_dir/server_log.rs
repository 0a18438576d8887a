//! The server's log, with one record per transaction in ZooKeeper's format, keyed by zxid, and the locks that serialize
//! conflicting operations on it.

mod overlap;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use futures_lite::future;
use ids::Zxid;
use output::cause::with_cause;
use runtime::mutex::{Mutex, MutexGuard};
use runtime::notify::Notify;
use shared::LogRoom;
use shared::disk_space::{PurgeRequest, RestOfLog, UrgentPurge};
use storage::pacer::AppendTotals;
use storage::record::SegmentId;
use storage::{AppendError, Disk, Log, OsDisk, PrepareError, SyncError, Wait, Written};

use overlap::GapAllowance;
pub use overlap::{GapNeed, OverlapTotals};

/// The log, with counters of appended and synced entries. When the server adopts another state, the underlying log is
/// replaced by that state's log.
///
/// Its mutexes must be locked in the order of the fields.
pub struct ServerLog<D: Disk = OsDisk> {
    log: RefCell<Rc<Log<D>>>,
    /// Entries for which the log had no space yet, in order. The queue is bounded because the replica stops sending
    /// while it is not empty: it holds one entry that is longer than a segment, and the entries that the replica had
    /// already sent after that one.
    queued: RefCell<VecDeque<(Zxid, Box<[u8]>)>>,
    appended: Cell<AppendTotals>,
    synced: Cell<Synced>,
    gaps: GapAllowance,
    /// Whether the last attempt to create a segment failed.
    is_disk_full: Cell<bool>,
    /// The highest zxid below which a purge was requested since the last purge, or 0 if no purge is requested.
    purge_wanted: Cell<u64>,
    /// The target zxid of the last purge, if that purge stopped early because a backup still needs the log. Otherwise
    /// 0. `set_holds` requests this purge again.
    purge_deferred: Cell<u64>,
    holds: RefCell<BackupHolds>,
    is_purging: Cell<bool>,
    /// Notified when there is something to sync.
    pub work: Notify,
    /// Notified when the task that prepares segments must stop working on its current log.
    cancel_prepare: Notify,
    /// Held during every sync, while a window is open, and while the log is replaced or truncated.
    pub syncing: Mutex,
    /// Held during a purge.
    pub purging: Mutex,
    /// Gives a task the next turn at `preparing`: the task holds this mutex while it waits for that one. The mutexes
    /// are not fair. Without this one, a cancelled preparation could lock `preparing` again first, and the task that
    /// cancelled it would wait until a whole segment is filled.
    next_to_prepare: Mutex,
    /// Held while a segment is prepared.
    preparing: Mutex,
}

/// Whether a purge respects [`BackupHolds::idle`].
#[derive(Clone, Copy)]
enum IdleHolds {
    Kept,
    Ignored,
}

/// The parts of the log that backups still need. Each position is a *hold*, which keeps a purge from removing the log
/// after it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BackupHolds {
    /// For each backup that is running, the last transaction that it has.
    pub running: Vec<Zxid>,
    /// For each backup that may run again, the last transaction that it has. These are ignored while space is short.
    pub idle: Vec<Zxid>,
    /// How much log may be kept only because a backup needs it.
    pub bytes_max: u64,
}

/// How much of the log is durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Synced {
    /// The highest durable zxid after the last sync.
    pub upto: Zxid,
    /// The highest zxid that also survives a power cut. Only `forceSync=no` makes it differ from `upto`.
    pub stable: Zxid,
    /// The entries and bytes made durable since startup.
    pub taken: AppendTotals,
    /// What overlapping writes have cost since startup.
    pub overlap: OverlapTotals,
}

impl<D: Disk> ServerLog<D> {
    /// Wraps an open log.
    pub fn new(log: Log<D>) -> ServerLog<D> {
        ServerLog {
            gaps: GapAllowance::new(log.options().segment_len),
            log: RefCell::new(Rc::new(log)),
            queued: RefCell::default(),
            appended: Cell::default(),
            synced: Cell::default(),
            is_disk_full: Cell::new(false),
            purge_wanted: Cell::new(0),
            purge_deferred: Cell::new(0),
            holds: RefCell::default(),
            is_purging: Cell::new(false),
            work: Notify::default(),
            cancel_prepare: Notify::default(),
            syncing: Mutex::default(),
            purging: Mutex::default(),
            next_to_prepare: Mutex::default(),
            preparing: Mutex::default(),
        }
    }

    /// Appends an entry in memory.
    ///
    /// # Errors
    /// The entry was not appended.
    pub fn append(&self, zxid: Zxid, entry: &[u8]) -> Result<(), AppendError> {
        let log = self.log.borrow();
        log.append(zxid.to_u64(), entry)?;
        // If a quorum could forget a change of the members, the old and the new members could each elect a leader.
        if codec::txn::is_reconfig(entry) {
            log.require_sync();
        }

        let AppendTotals { entries, bytes } = self.appended.get();
        self.appended.set(AppendTotals {
            entries: entries + 1,
            bytes: bytes + entry.len() as u64,
        });
        self.work.notify();
        Ok(())
    }

    /// Appends an entry for which [`room`](ServerLog::room) returned `Free`. If the entry is too long for the reserved
    /// space, it is queued here until the log can take it.
    pub fn append_or_queue(&self, zxid: Zxid, entry: &[u8]) {
        let mut queued = self.queued.borrow_mut();
        if queued.is_empty() {
            let Err(error) = self.append(zxid, entry) else { return };
            assert!(
                error != AppendError::TooLong,
                "{zxid} was prepared although it exceeds the maximum record length"
            );
        }
        queued.push_back((zxid, entry.into()));
    }

    /// Appends as many queued entries as the log has space for.
    pub fn append_queued(&self) {
        let mut queued = self.queued.borrow_mut();
        while let Some((zxid, entry)) = queued.front() {
            let Ok(()) = self.append(*zxid, entry) else { break };
            queued.pop_front();
        }
    }

    /// Makes the sync task sync all appended entries, even with `forceSync=no`.
    pub fn require_sync(&self) {
        let log = self.log.borrow();
        log.require_sync();
        if log.is_sync_due() {
            self.work.notify();
        }
    }

    /// Returns the totals of appended entries.
    pub fn taken(&self) -> AppendTotals {
        self.appended.get()
    }

    /// Returns how much is durable.
    pub fn synced(&self) -> Synced {
        self.synced.get()
    }

    /// Returns whether the log can accept the next write, whatever its length.
    pub fn room(&self) -> LogRoom {
        let log = self.log.borrow();
        let has_room = self.queued.borrow().is_empty() && log.has_room();
        if has_room {
            LogRoom::Free
        } else if self.is_disk_full.get() || log.is_low_on_space() {
            LogRoom::Out
        } else {
            LogRoom::Soon
        }
    }

    /// Records whether the next segment currently cannot be created.
    pub fn set_disk_full(&self, is_full: bool) {
        self.is_disk_full.set(is_full);
    }

    /// Waits for any other sync, then makes all pending entries durable. See [`Log::sync`].
    ///
    /// # Errors
    /// The log is permanently closed. The process must exit.
    pub async fn sync(&self) -> Result<Synced, SyncError> {
        let guard = self.syncing.lock().await;
        self.sync_locked(&guard).await
    }

    /// Like [`sync`](ServerLog::sync), for the sync task, which is not woken. See [`Log::flush`].
    ///
    /// # Errors
    /// As `sync`.
    pub async fn flush(&self, wait: Wait) -> Result<(), SyncError> {
        let _guard = self.syncing.lock().await;
        let log = self.log();
        let appended = self.appended.get();
        log.flush(wait).await?;
        self.note_synced(&log, appended);
        Ok(())
    }

    /// Like [`sync`](ServerLog::sync), for a caller that already holds [`syncing`](ServerLog::syncing).
    ///
    /// # Errors
    /// As `sync`.
    pub(crate) async fn sync_locked(&self, _guard: &MutexGuard<'_>) -> Result<Synced, SyncError> {
        let before = self.synced.get();
        let log = self.log();
        let appended = self.appended.get();
        log.sync_by(Wait::Async).await?;
        self.note_synced(&log, appended);
        self.wake_if_synced_since(before);
        Ok(self.synced.get())
    }

    /// Wakes the sync task, which must report the entries that another task has made durable.
    fn wake_if_synced_since(&self, before: Synced) {
        if self.synced.get().taken != before.taken || before.stable < before.upto {
            self.work.notify();
        }
    }

    /// Records a completed sync. `before` holds the totals from when it started.
    ///
    /// A sync that crosses into another segment also writes the entries that arrived in the meantime. If nothing is
    /// pending, those must be counted now, because no later sync would report them.
    fn note_synced(&self, log: &Log<D>, before: AppendTotals) {
        let taken = if log.pending() == 0 {
            self.appended.get()
        } else {
            before
        };
        self.synced.set(Synced {
            upto: Zxid::from_u64(log.durable_seq()),
            stable: Zxid::from_u64(log.stable_seq()),
            taken,
            ..self.synced.get()
        });
    }

    /// Records a batch that a window of the log has written. `taken` holds the totals from when that batch was started.
    pub fn note_written<T>(&self, written: &Written<T>, taken: AppendTotals, _guard: &MutexGuard<'_>) {
        let before = self.synced.get();
        self.gaps.on_written(taken.since(before.taken).bytes, written.gap_bytes);
        self.synced.set(Synced {
            upto: Zxid::from_u64(written.durable_seq),
            stable: Zxid::from_u64(written.durable_seq),
            taken,
            overlap: before.overlap.with(written),
        });
    }

    /// Returns whether gaps are still a small enough part of the log: at most two thirds, plus one segment.
    pub fn has_gap_allowance(&self, need: GapNeed) -> bool {
        self.gaps.remains(need)
    }

    /// Writes an empty batch that proves that the last batch was durable. See [`Log::mark`].
    ///
    /// # Errors
    /// As [`sync`](ServerLog::sync).
    pub async fn mark(&self) -> Result<(), SyncError> {
        let _guard = self.syncing.lock().await;
        let log = self.log();
        let appended = self.appended.get();
        let synced_before = self.synced.get();
        log.mark().await?;
        self.note_synced(&log, appended);
        // Entries may have arrived while this call waited for the lock.
        self.wake_if_synced_since(synced_before);
        Ok(())
    }

    /// Continues the log in the next segment if `id` is the active one, and syncs. See [`Log::close_segment`].
    ///
    /// # Errors
    /// As [`sync`](ServerLog::sync).
    pub async fn close_segment(&self, id: SegmentId) -> Result<(), SyncError> {
        let guard = self.syncing.lock().await;
        self.log().close_segment(id);
        self.sync_locked(&guard).await?;
        Ok(())
    }

    /// Returns the underlying log. It may be replaced at any await point.
    pub fn log(&self) -> Rc<Log<D>> {
        Rc::clone(&self.log.borrow())
    }

    /// Waits until the next segment is needed, and prepares it. Returns `None` if the log was replaced or preparation
    /// was stopped in the meantime. The caller should then call it again.
    pub async fn prepare_next(&self) -> Option<Result<(), PrepareError>> {
        self.until_next_wanted().await?;
        let no_interruption = || ();
        let _guard = self.lock_preparing(no_interruption).await;
        // Discard any pending cancellation. It was meant for an earlier preparation or for another log.
        self.cancel_prepare.take();
        let log = self.log();
        future::or(async { Some(log.prepare_next().await) }, self.until_cancelled()).await
    }

    /// Waits until the next segment is needed. Returns `None` like [`prepare_next`](ServerLog::prepare_next).
    pub async fn until_next_wanted(&self) -> Option<()> {
        let log = self.log();
        let wanted = async {
            log.next_wanted().await;
            Some(())
        };
        future::or(wanted, self.until_cancelled()).await
    }

    async fn until_cancelled<T>(&self) -> Option<T> {
        self.cancel_prepare.wait().await;
        None
    }

    /// Cancels the preparation of a segment, and blocks further ones while the guard is held.
    pub(crate) async fn stop_preparing(&self) -> MutexGuard<'_> {
        self.lock_preparing(|| self.cancel_prepare.notify()).await
    }

    /// Finishes the preparation of a segment quickly, and blocks further ones while the guard is held.
    pub(crate) async fn finish_preparing(&self) -> MutexGuard<'_> {
        self.lock_preparing(|| self.log().hurry()).await
    }

    /// Locks `preparing` before any task that asks later. `interrupt` makes the current holder finish soon.
    async fn lock_preparing(&self, interrupt: impl FnOnce()) -> MutexGuard<'_> {
        let _next = self.next_to_prepare.lock().await;
        interrupt();
        self.preparing.lock().await
    }

    /// Replaces the underlying log, which must have no pending entries, and returns it. Requested purges applied to the
    /// old log, and are cancelled.
    pub fn switch(&self, log: Rc<Log<D>>, _guard: &MutexGuard<'_>) -> Rc<Log<D>> {
        assert_eq!(
            self.log.borrow().pending(),
            0,
            "a log must be synced before it is replaced"
        );
        self.cancel_purges();
        self.is_disk_full.set(false);
        let previous = self.log.replace(log);
        self.cancel_prepare.notify();
        self.work.notify();
        previous
    }

    /// Records that a snapshot covers everything up to `oldest`, so that the next [`purge`](ServerLog::purge) may
    /// remove older segments.
    pub fn request_purge(&self, oldest: u64) {
        self.purge_wanted.set(self.purge_wanted.get().max(oldest));
    }

    /// Cancels requested purges, because the snapshot that they relied on is gone or belongs to another log.
    pub(crate) fn cancel_purges(&self) {
        self.purge_wanted.set(0);
        self.purge_deferred.set(0);
    }

    /// Replaces the holds. The next [`purge`](ServerLog::purge) removes what only the previous ones needed.
    pub fn set_holds(&self, holds: BackupHolds) {
        self.holds.replace(holds);
        self.request_purge(self.purge_deferred.take());
    }

    /// Lowers the target of a purge to the oldest hold that needs at most [`BackupHolds::bytes_max`] of log. A backup
    /// that is further behind needs a new snapshot in any case, so nothing is kept for it.
    fn limit_purge(&self, log: &Log<D>, wanted: u64, idle: IdleHolds) -> u64 {
        let holds = self.holds.borrow();
        let idle = match idle {
            IdleHolds::Kept => holds.idle.as_slice(),
            IdleHolds::Ignored => &[],
        };

        let mut limit = wanted;
        for position in holds.running.iter().chain(idle) {
            let position = position.to_u64();
            if !(log.oldest()..wanted).contains(&position) {
                continue;
            }
            let kept_segments = log.segments_before(wanted) - log.segments_before(position);
            let kept_bytes = kept_segments as u64 * log.options().segment_len;
            if kept_bytes <= holds.bytes_max {
                limit = limit.min(position);
            }
        }
        limit
    }

    /// Removes segments because space is short, unless a running backup needs them. Also returns what else could go.
    pub async fn purge_urgently(&self, request: PurgeRequest) -> UrgentPurge {
        let _guard = self.purging.lock().await;
        let log = self.log();
        let limit = |wanted| self.limit_purge(&log, wanted, IdleHolds::Ignored);
        let has_freed = self.purge_before(&log, limit(request.purge_before)).await > 0;

        let unneeded = log.segments_before(request.needed_snapshot);
        let removable = log.segments_before(limit(request.needed_snapshot));
        let rest = if removable < unneeded {
            RestOfLog::HeldByBackup
        } else if unneeded < log.segments_before(request.next_snapshot) {
            RestOfLog::Replaceable
        } else {
            RestOfLog::Needed
        };
        UrgentPurge {
            has_freed,
            removable_bytes: removable as u64 * log.options().segment_len,
            rest,
        }
    }

    /// Removes the segments below `oldest`, logs the result, and returns their number.
    async fn purge_before(&self, log: &Log<D>, oldest: u64) -> usize {
        let readable_after = log.oldest();
        let segments = match log.purge_before(oldest).await {
            Ok(segments) => segments,
            Err(error) => {
                tracing::warn!("cannot purge the log: {}", with_cause(&error));
                0
            }
        };

        if segments > 0 {
            tracing::info!(segments, below = %Zxid::from_u64(oldest), "log purged");
        }
        let holds = self.holds.borrow();
        let is_lost = |position: &&Zxid| (readable_after..log.oldest()).contains(&position.to_u64());
        if let Some(position) = holds.running.iter().chain(&holds.idle).find(is_lost) {
            tracing::warn!(
                %position,
                "the log that a backup has not fetched was purged, so the backup continues with a new snapshot; back \
                 up more often, raise ringkeeper.backup.retainLogMb, or enlarge the volume"
            );
        }
        segments
    }

    /// Removes the segments that [`request_purge`](ServerLog::request_purge) has released. If a purge is already
    /// running, this returns immediately, and the running purge handles the request.
    pub async fn purge(&self) {
        if self.is_purging.get() {
            return;
        }
        self.is_purging.set(true);

        loop {
            let _guard = self.purging.lock().await;
            let wanted = self.purge_wanted.take();
            if wanted == 0 {
                break;
            }
            let log = self.log();
            let allowed = self.limit_purge(&log, wanted, IdleHolds::Kept);
            self.purge_deferred.set(if allowed < wanted { wanted } else { 0 });
            self.purge_before(&log, allowed).await;
        }
        self.is_purging.set(false);
    }
}

#[cfg(test)]
mod tests;

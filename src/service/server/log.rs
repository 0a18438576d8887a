//! The log role: tasks that sync the log, prepare segments ahead of use, and take entries and commands from the
//! replica's mailbox.
//!
//! Appending an entry wakes the sync task through `ServerLog::work`. After the sync, that task reports
//! `FromLog::Durable`. Syncs use group commit: entries that arrive during one sync collect in the log's buffer, and the
//! next sync writes them all. The next sync starts before the results of the previous one are applied, so that disk and
//! CPU work in parallel. On a slow disk, a batch does not wait for the previous one (`overlap`).
//!
//! With `forceSync=no`, the sync task only flushes a batch to the kernel, and reports it in the same way.
//!
//! Invariants:
//!
//! - A failed sync is never retried. Nothing more is acknowledged, and the server stops and reports the reason.
//! - Every entry that arrives is eventually appended, in order, or the server exits without acknowledging it.
//! - Entries are reported as durable before any result that depends on their durability.

pub(crate) mod backup_retention;
pub(crate) mod backup_source;
pub(crate) mod backup_start;
mod commands;
pub(crate) mod file_watch;
mod overlap;
pub(crate) mod scrub;
mod space;
pub(crate) mod wait;

use std::cell::{Cell, RefCell};
use std::error::Error;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use data_dir::member_store::MemberStore;
use data_dir::server_log::{ServerLog, Synced};
use ids::Zxid;
use output::cause::with_cause;
use process::signals::Stop;
use runtime::notify::Notify;
use shared::{LogRoom, Shared};
use storage::pacer::{Pacer, StoredBatch};
use storage::{AppendError, Disk, OsDisk, SyncError, Wait};

use crate::mailbox::messages::{FromLog, ToLog};
use crate::mailbox::{Inlet, Outlet};
use wait::WaitRule;

/// How long the log must be idle before `Log::mark` confirms its last batch by writing an empty one. Without the mark,
/// later damage to that batch would look like a write that a crash interrupted.
const IDLE_BEFORE_MARK: Duration = Duration::from_secs(1);

/// A busy server records the end of its log after this many times [`IDLE_BEFORE_MARK`]. Each record takes two syncs.
const BUSY_ROUNDS_PER_RECORD: u64 = 10;

/// Delay between attempts to create a segment on a full disk, and between checks of the free space.
const NO_SPACE_PAUSE: Duration = Duration::from_secs(1);

/// Delay between attempts to append an entry for which the log has no space. The replica stops sending immediately, so
/// this only affects entries that were already in flight.
const APPEND_RETRY_DELAY: Duration = Duration::from_millis(5);

/// The state shared by the log role's tasks.
pub(crate) struct LogTasks<D: Disk = OsDisk> {
    /// The log.
    pub log: Rc<ServerLog<D>>,
    /// Executes the disk operations that only ensemble members need, on the log and the epochs.
    pub store: Rc<MemberStore<D>>,
    /// The sync progress that has already been reported to the replica.
    pub reported: Rc<Cell<Synced>>,
    /// The mailbox for reports to the replica.
    pub reports: Rc<Outlet<FromLog>>,
    /// Where other executors read whether the log has space.
    pub shared: Arc<Shared>,
    /// Set when the disk has failed, to stop the server.
    pub stop: Stop,
    /// A sync that takes longer than this is logged.
    pub sync_warning: Duration,
    /// Decides whether a sync blocks the thread or only the task.
    pub wait: Rc<RefCell<WaitRule>>,
    /// The number of client requests received on this executor.
    pub requests: Rc<Cell<u64>>,
}

impl<D: Disk> Clone for LogTasks<D> {
    fn clone(&self) -> LogTasks<D> {
        LogTasks {
            log: Rc::clone(&self.log),
            store: Rc::clone(&self.store),
            reported: Rc::clone(&self.reported),
            reports: Rc::clone(&self.reports),
            shared: Arc::clone(&self.shared),
            stop: self.stop.clone(),
            sync_warning: self.sync_warning,
            wait: Rc::clone(&self.wait),
            requests: Rc::clone(&self.requests),
        }
    }
}

impl<D: Disk> LogTasks<D>
where
    D::Map: Send,
{
    /// Starts the log's background tasks, which are needed on whichever executor it runs.
    pub(crate) fn spawn(&self, pacer: Pacer) {
        self.store.files().share_snapshots(Arc::clone(&self.shared.file_guard));
        self.publish_room();
        runtime::spawn(self.clone().sync(pacer)).detach();
        runtime::spawn(self.clone().mark_when_idle()).detach();
        self.spawn_space_tasks();
        runtime::spawn(file_watch::watch(Rc::clone(&self.store), Arc::clone(&self.shared))).detach();
    }

    /// Syncs whenever entries are pending, until the disk fails.
    async fn sync(self, mut pacer: Pacer) {
        loop {
            if self.log.log().pending() == 0 && !self.log.log().is_sync_due() {
                // A command or `mark` may have synced entries that are not reported yet.
                self.report_synced(Duration::ZERO, Wait::Async);
                self.log.work.wait().await;
                continue;
            }

            self.store.files().wait_for_restoration().await;
            let synced = if overlap::prepare(&self, &pacer) {
                overlap::write(&self, &mut pacer).await
            } else {
                self.sync_alone(&mut pacer).await
            };
            if let Err(error) = synced {
                return self.stop_on_error(&error);
            }
        }
    }

    /// Writes the pending entries while nothing else is in flight, and reports them.
    async fn sync_alone(&self, pacer: &mut Pacer) -> Result<(), SyncError> {
        let started = runtime::now();
        self.shared.polling.on_write(started);
        self.note_commits();
        let batch = self.log.taken().since(self.log.synced().taken);
        let non_writes = self.requests.get().saturating_sub(self.log.taken().entries);
        let wait = self.wait.borrow_mut().choose(batch, non_writes, started);
        self.log.flush(wait).await?;

        let took = runtime::since(started);
        pacer.on_stored(StoredBatch::lone(batch, started), started + took);
        self.on_synced(took, wait);
        if wait == Wait::Async && self.log.log().needs_free_space() {
            self.log.log().check_free_space_async().await;
            self.publish_room();
        }
        Ok(())
    }

    /// Passes the replica's commit point to the log, which stores it with its next batch.
    fn note_commits(&self) {
        self.log.log().set_committed(self.shared.commit_point.take().to_u64());
    }

    /// Reports a batch that the sync task has made durable.
    fn on_synced(&self, took: Duration, wait: Wait) {
        self.wait.borrow_mut().on_synced(took);
        self.shared.polling.on_synced(took);
        self.report_synced(took, wait);
        self.warn_if_slow(took);
    }

    fn warn_if_slow(&self, took: Duration) {
        if took > self.sync_warning {
            tracing::warn!(
                ?took,
                "slow fsync of the log, which delays every write (see fsync.warningthresholdms)"
            );
        }
    }

    /// Reports the entries that became durable since the last report, whichever task synced them, and the room that they
    /// have left.
    fn report_synced(&self, took: Duration, wait: Wait) {
        self.publish_room();
        let synced = self.log.synced();
        let before = self.reported.replace(synced);
        let batch = synced.taken.entries - before.taken.entries;
        if batch > 0 {
            self.report(FromLog::Durable {
                upto: synced.upto,
                stable: synced.stable,
                synced_bytes: synced.taken.bytes,
                overlap: synced.overlap.since(before.overlap),
                took,
                batch,
                wait,
            });
        } else if before.stable < before.upto && synced.stable > before.stable {
            self.report(FromLog::Stable(synced.stable));
        }
    }

    /// Confirms the last batch with an empty one once the log has been idle for [`IDLE_BEFORE_MARK`]. The server then
    /// records the end of its log, and also does so periodically while it is busy.
    async fn mark_when_idle(self) {
        let mut before = self.log.taken();
        for round in 1_u64.. {
            runtime::sleep(IDLE_BEFORE_MARK).await;
            self.store.files().wait_for_restoration().await;
            let taken = self.log.taken();
            let is_idle = taken == before;
            before = taken;
            self.note_commits();
            if is_idle && let Err(error) = self.log.mark().await {
                return self.stop_on_error(&error);
            }
            let records_end = is_idle || round.is_multiple_of(BUSY_ROUNDS_PER_RECORD);
            if records_end && let Err(error) = self.store.record_durable_end().await {
                return self.stop_on_error(&error);
            }
        }
    }

    /// Reports a failure of the disk to the replica, and stops the server.
    fn stop_on_error(&self, error: &(dyn Error + 'static)) {
        self.report(FromLog::Failed);
        self.stop.abort(format!(
            "{}; no more writes are acknowledged, because the state of the disk is unknown",
            with_cause(error)
        ));
    }

    fn report(&self, report: FromLog) {
        self.reports.post(report);
        self.reports.dispatch();
    }

    /// Publishes whether the log can accept writes. Only a standalone server's replica on the same executor does not
    /// need this, because it asks the log directly.
    fn publish_room(&self) {
        self.log.append_queued();
        if self.shared.log_pressure.set_room(self.log.room()) {
            self.report(FromLog::Room);
        }
    }

    /// Processes entries and commands from the replica's mailbox, and notifies `ended` after the last one. Returns if
    /// the disk fails.
    pub(crate) async fn take_entries(self, inlet: Inlet<ToLog>, ended: Rc<Notify>) {
        while let Some(messages) = inlet.receive().await {
            for message in messages {
                match message {
                    ToLog::Entry { zxid, bytes } => self.append(zxid, &bytes).await,
                    ToLog::Entries(entries) => {
                        for (zxid, entry) in entries.iter() {
                            self.append(zxid, entry).await;
                        }
                    }
                    ToLog::PurgeBefore(oldest) => {
                        self.log.request_purge(oldest);
                        let log = Rc::clone(&self.log);
                        runtime::spawn(async move { log.purge().await }).detach();
                    }
                    ToLog::RequireSync => self.log.require_sync(),
                    ToLog::End => {
                        self.note_commits();
                        ended.notify();
                    }
                    command => {
                        if let Err(error) = self.execute(command).await {
                            return self.stop_on_error(&error);
                        }
                    }
                }
            }
            self.publish_room();
        }
    }

    /// Appends an entry, waiting until the log has space for it.
    async fn append(&self, zxid: Zxid, entry: &[u8]) {
        while let Err(error) = self.log.append(zxid, entry) {
            assert!(error != AppendError::TooLong, "the replica has checked the length");
            let room = match self.log.room() {
                LogRoom::Out => LogRoom::Out,
                _ => LogRoom::Soon,
            };
            self.shared.log_pressure.set_room(room);
            runtime::sleep(APPEND_RETRY_DELAY).await;
        }
    }
}

#[cfg(test)]
mod tests;

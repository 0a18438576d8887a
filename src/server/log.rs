//! The log role: the tasks that sync it, that make segments ahead of use, and that take entries and orders (`orders`) from
//! the replica's mailbox.
//!
//! Flow       entry appended -> `work` -> sync -> `FromLog::Durable`.
//! Invariant  a failed sync is never retried: nothing more is acknowledged, and the server stops and says why. An entry
//!            that has arrived is appended sooner or later, in order, or the server ends without acknowledging it. What is
//!            durable is reported before whatever was done because it is.
//!
//! Group commit: while one sync is in flight everything that arrives gathers in the log's buffer; the next sync takes it
//! all. The next one begins before the results of the last are applied, so that disk and CPU work at once.

pub mod member_store;
mod orders;
pub mod recovery;
pub mod server_log;
pub mod wait;

use std::cell::{Cell, RefCell};
use std::error::Error;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use glommio::timer::sleep;
use ids::Zxid;
use output::cause::with_cause;
use storage::{AppendError, Disk, OsDisk, Wait};

use crate::executor::shared::{Room, Shared};
use crate::mailbox::messages::{FromLog, ToLog};
use crate::mailbox::{Inlet, Outlet};
use crate::process::signals::{Reason, Stop};
use crate::task::notify::Notify;
use member_store::Keeper;
use server_log::{ServerLog, Synced, Taken};
use wait::WaitRule;

/// How long the log is quiet before it is marked as proven; see `Log::mark`.
const QUIET: Duration = Duration::from_secs(1);

/// Pause between attempts to make a segment when the disk is full, and between looks at what others leave of it.
const NO_SPACE_PAUSE: Duration = Duration::from_secs(1);

/// Pause between attempts to append an entry for which there is no room. The replica stops sending at once, so this is
/// only for what was under way.
const NO_ROOM_PAUSE: Duration = Duration::from_millis(5);

/// What runs the tasks, and lets time pass for them.
pub trait Runtime: Clone + 'static {
    /// Starts a task that nobody waits for.
    fn spawn(&self, task: impl Future<Output = ()> + 'static);

    /// Lets time pass.
    fn sleep(&self, time: Duration) -> impl Future<Output = ()>;
}

/// The executor of this thread.
#[derive(Clone, Copy, Debug, Default)]
pub struct Glommio;

impl Runtime for Glommio {
    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        glommio::spawn_local(task).detach();
    }

    async fn sleep(&self, time: Duration) {
        sleep(time).await;
    }
}

/// What the log's tasks share.
pub struct Pipeline<D: Disk = OsDisk, R = Glommio> {
    /// The log.
    pub log: Rc<ServerLog<D>>,
    /// Who does with it, and with the epochs, what a member is asked for.
    pub keeper: Rc<Keeper<D>>,
    /// What they run on.
    pub runtime: R,
    /// What of the log's syncs was reported.
    pub reported: Rc<Cell<Synced>>,
    /// Whom the disk's word concerns.
    pub reports: Rc<Outlet<FromLog>>,
    /// Where others see whether there is room.
    pub shared: Arc<Shared>,
    /// Set when the disk failed.
    pub stop: Stop,
    /// A sync that takes longer is logged.
    pub sync_warning: Duration,
    /// Who waits for syncs.
    pub wait: Rc<RefCell<WaitRule>>,
    /// Requests of clients on this executor.
    pub requests: Rc<Cell<u64>>,
}

impl<D: Disk, R: Clone> Clone for Pipeline<D, R> {
    fn clone(&self) -> Pipeline<D, R> {
        Pipeline {
            log: Rc::clone(&self.log),
            keeper: Rc::clone(&self.keeper),
            runtime: self.runtime.clone(),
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

impl<D: Disk + 'static, R: Runtime> Pipeline<D, R>
where
    D::Map: Send,
{
    /// Starts the tasks that the log needs wherever it is.
    pub fn spawn(&self) {
        self.look_for_room();
        self.runtime.spawn(self.clone().sync());
        self.runtime.spawn(self.clone().mark_when_quiet());
        self.runtime.spawn(self.clone().prepare_segments());
        if self.log.log().look_at_disk() {
            self.runtime.spawn(self.clone().watch_disk());
        }
    }

    /// Others fill the disk, too, and empty it again: looks how much they have left.
    async fn watch_disk(self) {
        let mut is_short = false;
        loop {
            self.log.log().look_at_disk();
            self.look_for_room();
            let was_short = std::mem::replace(&mut is_short, self.log.log().is_short());
            if is_short && !was_short {
                tracing::error!(
                    "the log's disk is nearly full: writes are refused, reads go on; free some room, writing goes on by itself"
                );
            } else if was_short && !is_short {
                tracing::info!("the log's disk has room again; writes are taken");
            }
            self.runtime.sleep(NO_SPACE_PAUSE).await;
        }
    }

    /// Syncs whenever something waits, until the disk fails.
    async fn sync(self) {
        loop {
            if self.log.log().pending() == 0 {
                // An order, or the proof of the last batch, may have had it synced.
                self.report_synced(Duration::ZERO, Wait::Async);
                self.log.work.wait().await;
                continue;
            }
            let started = Instant::now();
            let wait = self.choose_wait(started);
            if let Err(error) = self.log.sync_by(wait).await {
                return self.failed(&error);
            }
            let took = started.elapsed();
            self.wait.borrow_mut().on_synced(took);
            self.look_for_room();
            self.report_synced(took, wait);
            if took > self.sync_warning {
                tracing::warn!(?took, "the log's sync was slow; every write waits for it (fsync.warningthresholdms)");
            }
        }
    }

    fn choose_wait(&self, now: Instant) -> Wait {
        let (taken, synced) = (self.log.taken(), self.log.synced().taken);
        let batch = Taken { entries: taken.entries - synced.entries, bytes: taken.bytes - synced.bytes };
        let others = self.requests.get().saturating_sub(taken.entries);
        self.wait.borrow_mut().choose(batch, others, now)
    }

    /// Tells what syncs have made durable since the last time, whoever they were for.
    fn report_synced(&self, took: Duration, wait: Wait) {
        let synced = self.log.synced();
        let before = self.reported.replace(synced);
        let batch = synced.taken.entries - before.taken.entries;
        if batch > 0 {
            self.report(FromLog::Durable { upto: synced.upto, synced_bytes: synced.taken.bytes, took, batch, wait });
        }
    }

    /// Proves the last batch when nothing has come for a while.
    async fn mark_when_quiet(self) {
        let mut before = self.log.taken();
        loop {
            self.runtime.sleep(QUIET).await;
            let taken = self.log.taken();
            if std::mem::replace(&mut before, taken) == taken
                && let Err(error) = self.log.mark().await
            {
                return self.failed(&error);
            }
        }
    }

    fn failed(&self, error: &(dyn Error + 'static)) {
        self.report(FromLog::Failed);
        self.stop.set(Reason::Fatal(format!(
            "{}; nothing more is acknowledged, because what the disk holds is unknown",
            with_cause(error)
        )));
    }

    fn report(&self, report: FromLog) {
        self.reports.post(report);
        self.reports.dispatch();
    }

    /// Tells a far replica what the log does with writes; a near one sees for itself.
    fn look_for_room(&self) {
        self.log.take_waiting();
        if self.shared.set_log_room(self.log.room()) {
            self.report(FromLog::Room);
        }
    }

    /// Takes entries and orders from the replica's mailbox, and rings `ended` behind the last. Ends when the disk fails.
    pub async fn take_entries(self, inlet: Inlet<ToLog>, ended: Rc<Notify>) {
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
                        self.log.want_purge(oldest);
                        let log = Rc::clone(&self.log);
                        self.runtime.spawn(async move { log.purge().await });
                    }
                    ToLog::End => ended.ring(),
                    order => {
                        if let Err(error) = self.carry_out(order).await {
                            return self.failed(&error);
                        }
                    }
                }
            }
            self.look_for_room();
        }
    }

    /// Appends, as soon as there is room.
    async fn append(&self, zxid: Zxid, entry: &[u8]) {
        while let Err(error) = self.log.append(zxid, entry) {
            assert!(error != AppendError::TooLong, "the replica has looked at the length");
            self.shared.set_log_room(if self.log.room() == Room::Out { Room::Out } else { Room::Soon });
            self.runtime.sleep(NO_ROOM_PAUSE).await;
        }
    }

    /// Makes the next segment ahead of use; when the disk is full, waits for room and says so once.
    async fn prepare_segments(self) {
        let mut is_full = false;
        loop {
            let Some(made) = self.log.prepare_next().await else { continue };
            match made {
                Ok(()) if is_full => {
                    is_full = false;
                    tracing::info!("the log's disk has room again; writes are taken");
                }
                Ok(()) => {}
                Err(error) => {
                    if !std::mem::replace(&mut is_full, true) {
                        tracing::error!(
                            "{}; writes are refused when the present segment is full, reads go on",
                            with_cause(&error)
                        );
                    }
                }
            }
            self.log.set_disk_full(is_full);
            self.look_for_room();
            // Whoever waits for this segment may have come after the last look.
            self.report(FromLog::Room);
            if is_full {
                self.runtime.sleep(NO_SPACE_PAUSE).await;
            }
        }
    }
}

#[cfg(test)]
mod tests;

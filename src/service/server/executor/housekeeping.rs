//! Background tasks on the replica's executor.
//!
//! They expire sessions, delete expired containers and TTL nodes, write snapshots, purge old files, and save
//! configuration changes. `space_keeper.rs` frees disk space, and `limits.rs` keeps the limits current.

use std::cell::{Cell, RefCell};
use std::marker::PhantomData;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use config::{Config, LogOverlap, Purge};
use data_dir::host::Host;
use data_dir::member_list;
use data_dir::recovery::data_paths::DataPaths;
use futures_channel::oneshot;
use futures_lite::future;
use metrics::Summary;
use output::cause::with_cause;
use process::reload::Reloads;
use process::signals::{Stop, StopReason};
use runtime::clock::{self, Now};
use runtime::request_channel::RequestChannel;
use runtime::sleep;
use shared::Shared;
use shared::purge_pause::PurgePause;
use storage::Disk as _;
use tree::reaper::ReaperSweep;
use tree::tree::Tree;
use zab::config::EnsembleConfig;

use super::ExecutorContext;
use super::limits::LimitTracker;
use super::listed_ports::ListedPorts;
use super::space_keeper::SpaceKeeper;
use super::turn::Roles;
use crate::log::scrub::retention::{has_foreign_snapshots, is_purge_safe, set_aside_damaged};
use crate::replica::member::Member;
use crate::replica::snapshots::{self, Interruption, Outcome, RETRY_DELAY, SnapshotControl, WriteError, spool};

/// With purging on, a snapshot is due at the latest when the log has grown by 1/8 of its volume. This leaves room for
/// the log that the retained snapshots need.
const VOLUME_DIVISOR: u64 = 8;

/// A snapshot is not due until the log has grown by the snapshot's estimated size divided by this, or by up to twice
/// that. All members have the same tree and the same log, so without the random part they would write their snapshots
/// together, and a quorum could not hide any.
///
/// On average the server writes two snapshot bytes per log byte, however small `snapCount` is. At startup, replaying
/// that much log takes about as long as loading the snapshot.
const SNAPSHOT_BYTES_PER_LOG_BYTE_MAX: u64 = 3;

/// The delay before a failed snapshot is retried while some data exists only in memory. It is shorter than the default
/// shutdown timeout, so that a stopping server tries again.
const URGENT_RETRY_DELAY: Duration = Duration::from_secs(2);

/// The number of containers and TTL nodes checked before yielding to other tasks.
const SWEEP_NODES: usize = 256;

/// How often a standalone replica shows the frontends that it runs. A member does so with its timers.
const STANDALONE_TICK: Duration = Duration::from_millis(250);

const MICROS_PER_MINUTE: u64 = 60_000_000;

/// How an attempt to write a snapshot has ended.
enum SnapshotAttempt {
    /// It was written, or its tree is being replaced.
    Finished,
    /// A learner needs the tree for a transfer.
    Interrupted,
    /// The file could not be written, or the tree is corrupt.
    Failed,
}

/// The shared state of the background tasks.
pub(crate) struct Housekeeping<H> {
    /// The current configuration.
    config: RefCell<Arc<Config>>,
    /// Gives access to the replica, which closes sessions and deletes nodes through transactions.
    roles: Rc<Roles>,
    /// The replica's tree.
    tree: Rc<RefCell<Tree>>,
    /// Controls whether snapshots may be written or purged.
    snapshot_control: Rc<SnapshotControl>,
    /// The number of transactions replayed at startup. They count towards the next snapshot.
    recovered_records: u64,
    /// Requests that wait for the next snapshot to begin and complete.
    snapshot_requests: RefCell<Vec<oneshot::Sender<Option<PathBuf>>>>,
    /// Whether the last attempt wrote a snapshot. The newest snapshot is then known to be intact.
    has_written: Rc<Cell<bool>>,
    /// Holds the scrubber's requests and findings.
    shared: Arc<Shared>,
    /// Set by a backup that fetches old files.
    purge_pause: PurgePause,
    stop: Stop,
    host: PhantomData<H>,
}

impl<H: Host> Housekeeping<H> {
    /// Spawns the background tasks for the replica in `roles`. They end with the executor.
    pub(crate) fn start(roles: &Rc<Roles>, context: &ExecutorContext, recovered_records: u64) {
        let replica = roles.replica();
        let housekeeping = Rc::new(Self {
            config: RefCell::new(Arc::new(context.config.clone())),
            roles: Rc::clone(roles),
            tree: Rc::clone(replica.tree()),
            snapshot_control: Rc::clone(replica.snapshots()),
            recovered_records,
            snapshot_requests: RefCell::default(),
            has_written: Rc::default(),
            shared: Arc::clone(&context.shared),
            purge_pause: context.backups.purge_pause.clone(),
            stop: context.stop.clone(),
            host: PhantomData,
        });
        drop(replica);
        housekeeping.apply_gap_policy();

        if !context.has_peers {
            runtime::spawn(count_ticks(Arc::clone(&context.shared))).detach();
        }
        runtime::spawn(Rc::clone(&housekeeping).expire_sessions()).detach();
        runtime::spawn(Rc::clone(&housekeeping).reap_expired_nodes()).detach();
        runtime::spawn(Rc::clone(&housekeeping).apply_member_lists(context.reloads.clone())).detach();
        runtime::spawn(Rc::clone(&housekeeping).serve_snapshot_requests(context.backups.snapshots.clone())).detach();
        runtime::spawn(Rc::clone(&housekeeping).serve_scrubber()).detach();
        runtime::spawn(Rc::clone(&housekeeping).receive_reloads(context.reloads.clone())).detach();
        runtime::spawn(Rc::clone(&housekeeping).spool_snapshots()).detach();
        LimitTracker::<H>::start(context);
        SpaceKeeper::<H>::start(&roles.replica(), context, Rc::clone(&housekeeping.has_written));
        runtime::spawn(housekeeping.take_snapshots()).detach();
    }

    /// Expires sessions at every multiple of the tick on the monotonic clock, which is where the expiry buckets end.
    async fn expire_sessions(self: Rc<Self>) {
        let tick = i64::from(self.config().ensemble.tick_time_ms);
        loop {
            let now = clock::monotonic().to_i64();
            sleep(Duration::from_millis((tick - now % tick).unsigned_abs())).await;
            let now = Now::read();
            self.roles.with_replica(now, |replica| replica.expire(now));
        }
    }

    /// Gives this member the client ports of each new member list, and saves the list to the configuration files, for
    /// the next start. If saving fails, or the member restarts before it has saved, the next start uses the list that
    /// is stored with the data.
    ///
    /// A server that has not been added to the ensemble yet saves nothing, because it could not start with a list that
    /// does not include it.
    async fn apply_member_lists(self: Rc<Self>, reloads: Reloads) {
        let changed = match self.roles.replica().member() {
            Some(member) => Rc::clone(&member.config_changed),
            None => return,
        };
        let Some(membership) = self.config().membership.clone() else {
            return;
        };

        let mut ports = ListedPorts::new(&membership, reloads.clone());
        let mut has_joined = membership.version != 0;
        loop {
            changed.wait().await;
            let Some(text) = self.roles.replica().member().map(Member::config_to_save) else {
                return;
            };

            let list = EnsembleConfig::parse(&text).expect("it was written from a configuration");
            ports.follow(&list, &self.config()).await;
            has_joined |= list.member(membership.my_id).is_some();
            let config = reloads.latest().unwrap_or_else(|| self.config());
            let Some(file) = config.local.file.as_ref().filter(|_| has_joined) else {
                continue;
            };

            match member_list::save::<H>(&config, &membership, file, list).await {
                Ok(list) => tracing::info!(list = %list.display(), "saved the new member list"),
                Err(error) => {
                    tracing::error!(
                        file = %file.display(),
                        "cannot save the new member list: {error}; the list in the data applies at the next start"
                    );
                }
            }
        }
    }

    /// Deletes empty containers and expired TTL nodes, spaced out so that clients are not delayed.
    async fn reap_expired_nodes(self: Rc<Self>) {
        let config = self.config();
        let settings = &config.ensemble.containers;
        let interval = Duration::from_millis(settings.check_interval_ms.into());
        let spacing = Duration::from_micros(MICROS_PER_MINUTE / u64::from(settings.max_per_minute.max(1)));
        let never_used_ms = settings
            .never_used_interval_ms
            .map_or(0, |ms| i64::try_from(ms).unwrap_or(i64::MAX));
        let mut last_started = runtime::now();
        loop {
            // As in ZooKeeper, the time that a pass takes is part of the interval.
            sleep(interval.saturating_sub(runtime::since(last_started))).await;
            last_started = runtime::now();

            let mut due = Vec::new();
            let mut sweep = ReaperSweep::new(Now::read().wall.to_i64(), never_used_ms);
            while sweep.step(&self.tree.borrow(), SWEEP_NODES, &mut due) {
                runtime::yield_now().await;
            }

            for path in due {
                let now = Now::read();
                self.roles
                    .with_replica(now, |replica| replica.delete_container(&path, &sweep, now));
                sleep(spacing).await;
            }
        }
    }

    /// Writes a snapshot after a number of transactions or log bytes, randomised each time as in ZooKeeper.
    ///
    /// Unlike ZooKeeper, which rewrites the whole tree after `snapCount` transactions however small they are, this also
    /// waits until the log is large enough to justify a snapshot. Apart from startup, purging runs only after a
    /// snapshot, because nothing else makes files obsolete.
    async fn take_snapshots(self: Rc<Self>) {
        self.purge().await;
        let mut purged_at = runtime::now();
        self.snapshot_control.count(self.recovered_records, 0);
        // The size of the replayed log is unknown, so the transaction count alone can trigger the first snapshot.
        let mut skips_size_check = self.recovered_records > 0;
        loop {
            self.wait_until_snapshot_due(skips_size_check).await;
            skips_size_check = false;
            self.take_snapshot().await;

            if let Purge::Interval(interval) = self.config().local.storage.retention.purge
                && runtime::since(purged_at) < interval
            {
                continue;
            }
            if self.purge_pause.try_end(runtime::now()) {
                self.purge().await;
                purged_at = runtime::now();
            } else {
                tracing::info!(
                    "purging is postponed, because `backup --since` is fetching old files or has just done so"
                );
            }
        }
    }

    /// Waits until enough has been logged, or a snapshot is requested. Unless `skips_size_check` is set or there is a
    /// request, it also waits until the log is large in relation to the tree.
    async fn wait_until_snapshot_due(&self, skips_size_check: bool) {
        let config = self.config();
        let bytes = log_bytes_between_snapshots::<H>(&config)
            .await
            .map_or(u64::MAX, randomise);
        let txns = randomise(config.local.storage.snap_count.into());
        self.snapshot_control.wait_until_due(txns, bytes).await;

        let is_wanted = !self.snapshot_requests.borrow().is_empty() || self.snapshot_control.space.is_wanted.get();
        if !skips_size_check && !is_wanted {
            let bytes_min = snapshots::len_estimate(&self.tree.borrow()) / SNAPSHOT_BYTES_PER_LOG_BYTE_MAX;
            self.snapshot_control
                .wait_until_due(u64::MAX, randomise(2 * bytes_min))
                .await;
        }
    }

    fn config(&self) -> Arc<Config> {
        Arc::clone(&self.config.borrow())
    }

    /// Receives reloaded settings. The leader priority takes effect at once, and the others from the next snapshot.
    async fn receive_reloads(self: Rc<Self>, reloads: Reloads) {
        let mut seen = 0;
        loop {
            let config = reloads.next(&mut seen).await;
            self.roles.replica().set_leader_priority(config.local.leader_priority);
            self.config.replace(config);
            self.apply_gap_policy();
        }
    }

    /// Limits the gaps of a log that is purged only at intervals. Earlier snapshots would free none of them, and would
    /// shorten the history that a purge keeps.
    fn apply_gap_policy(&self) {
        let config = self.config();
        let storage = &config.local.storage;
        let is_purged_at_once = storage.retention.purge == Purge::EverySnapshot;
        let are_rationed = !is_purged_at_once && storage.overlap == LogOverlap::Auto;
        self.shared.disk_space.set_gaps_rationed(are_rationed);
        self.snapshot_control.set_counts_gaps(!are_rationed);
    }

    /// Moves the rest of a snapshot to disk if its learner is too slow.
    async fn spool_snapshots(self: Rc<Self>) {
        spool::run(H::disk(), &self.tree, &self.snapshot_control).await;
    }

    /// Triggers a snapshot for each request on the channel.
    async fn serve_snapshot_requests(self: Rc<Self>, channel: RequestChannel<(), Option<PathBuf>>) {
        loop {
            self.request_snapshot(channel.next().await.reply);
        }
    }

    /// Triggers the snapshots with which the scrubber replaces damaged files. Each request names the zxid that the
    /// snapshot must cover. The request is refused if the tree has not reached that zxid, and the scrubber then tries
    /// again. This can happen on a member, whose tree may be behind its log until a leader commits the rest.
    async fn serve_scrubber(self: Rc<Self>) {
        loop {
            let request = self.shared.scrubbing.snapshots.next().await;
            if self.tree.borrow().last_zxid() >= request.body {
                self.request_snapshot(request.reply);
            } else {
                // The requester may be gone.
                drop(request.reply.send(None));
            }
            // A snapshot in progress may be waiting for a log that the file guard has stopped.
            self.snapshot_control.wake_writer();
        }
    }

    fn request_snapshot(&self, reply: oneshot::Sender<Option<PathBuf>>) {
        self.snapshot_requests.borrow_mut().push(reply);
        self.snapshot_control.request();
    }

    /// Attempts a snapshot until none is needed any more.
    async fn take_snapshot(&self) {
        loop {
            match self.attempt_snapshot().await {
                SnapshotAttempt::Finished => return,
                // The next attempt begins when the transfer has ended.
                SnapshotAttempt::Interrupted => {}
                SnapshotAttempt::Failed => {
                    future::or(self.snapshot_control.wait_before_retry(), self.wait_for_urgent_retry()).await;
                }
            }
        }
    }

    /// Waits for [`URGENT_RETRY_DELAY`], and then until the file guard needs a snapshot.
    async fn wait_for_urgent_retry(&self) {
        loop {
            sleep(URGENT_RETRY_DELAY).await;
            if self.shared.file_guard.handshake.awaits_snapshot() {
                return;
            }
        }
    }

    async fn attempt_snapshot(&self) -> SnapshotAttempt {
        self.snapshot_control.space.check().await;
        let guard = self.snapshot_control.begin().await;
        // If the snapshot fails, these senders are dropped, and the requesters see their channels close.
        let snapshot_requests = self.snapshot_requests.take();
        self.has_written.set(false);
        let started = runtime::now();

        let dir = guard.dir();
        let file_guard = &self.shared.file_guard;
        let head = match snapshots::write(H::disk(), &self.tree, &dir, &guard, file_guard).await {
            Ok(Outcome::Complete(head)) => head,
            Ok(Outcome::Abandoned(Interruption::Transfer)) => {
                tracing::info!("abandoned a snapshot to send one to a learner; retrying after that");
                return SnapshotAttempt::Interrupted;
            }
            Ok(Outcome::Abandoned(Interruption::Replacement)) => {
                tracing::info!("abandoned a snapshot because the tree is about to be replaced");
                return SnapshotAttempt::Finished;
            }
            Err(WriteError::CorruptTree) => {
                self.discard_corrupt_tree();
                return SnapshotAttempt::Failed;
            }
            Err(error) => {
                let (situation, delay) = if file_guard.handshake.awaits_snapshot() {
                    ("do not stop the server, because a restart needs it", URGENT_RETRY_DELAY)
                } else {
                    ("the log still has all transactions", RETRY_DELAY)
                };
                tracing::error!(
                    "cannot write a snapshot: {}; {situation}, retrying in {delay:?}",
                    with_cause(&error)
                );
                return SnapshotAttempt::Failed;
            }
        };

        let took = runtime::since(started);
        tracing::info!(zxid = %head.zxid, znodes = head.nodes, ?took, "snapshot written");
        let path = dir.join(storage::snapshot::name(head.zxid.to_u64()));
        self.on_snapshot_written(path, took, snapshot_requests).await;
        SnapshotAttempt::Finished
    }

    /// Records a new snapshot, sets the damaged ones aside, and sends its path to the requesters.
    async fn on_snapshot_written(
        &self,
        path: PathBuf,
        took: Duration,
        requests: Vec<oneshot::Sender<Option<PathBuf>>>,
    ) {
        let took_ms = took.as_millis() as u64;
        self.roles.replica().metrics.record(Summary::Snapshot, took_ms);
        self.has_written.set(true);
        set_aside_damaged(&H::disk(), &self.shared.scrubbing).await;

        for reply in requests {
            // The requester may have timed out.
            drop(reply.send(Some(path.clone())));
        }
    }

    /// Makes a member reload its tree from disk, and stops a standalone server, which reloads it at its next start.
    fn discard_corrupt_tree(&self) {
        let mut replica = self.roles.replica();
        if replica.member().is_some() {
            return replica.reload_corrupt_tree(Now::read());
        }
        self.stop.set(StopReason::Fatal(format!(
            "{}. Start the server again, so that it loads its data from disk, and test this host's memory",
            WriteError::CorruptTree
        )));
    }

    /// Removes old snapshots and the log segments that only they need.
    async fn purge(&self) {
        let config = self.config();
        let retention = &config.local.storage.retention;
        if retention.purge == Purge::Never {
            return;
        }
        let guard = self.snapshot_control.begin().await;
        let dir = guard.dir();
        if has_foreign_snapshots(&H::disk(), &dir, &self.shared.file_guard).await {
            return;
        }
        let kept = retention.snapshots as usize;
        if self.has_written.get() || is_purge_safe(&H::disk(), &dir, kept).await {
            snapshots::purge(H::disk(), &dir, kept, &guard).await;
        } else {
            tracing::warn!("nothing is purged until the next snapshot, because the newest {kept} cannot be read");
        }
    }
}

/// Counts the ticks of a standalone replica, by which the frontends notice that it hangs.
async fn count_ticks(shared: Arc<Shared>) {
    loop {
        shared.observations.count_replica_tick();
        sleep(STANDALONE_TICK).await;
    }
}

/// Returns the maximum number of log bytes between two snapshots, if there is a limit.
async fn log_bytes_between_snapshots<H: Host>(config: &Config) -> Option<u64> {
    let storage = &config.local.storage;
    let configured = storage.snap_size_limit_kib.map(|kib| kib.saturating_mul(1024));
    if storage.retention.purge == Purge::Never {
        return configured;
    }
    let Some(volume) = H::disk().free_async(&DataPaths::new(config).log_base).await else {
        return configured;
    };
    let by_volume = volume.total_bytes / VOLUME_DIVISOR;
    Some(configured.map_or(by_volume, |configured| configured.min(by_volume)))
}

/// Returns a random number between `max / 2` and `max`, so that members do not all write snapshots at the same time.
fn randomise(max: u64) -> u64 {
    let half = (max / 2).max(1);
    half + random::bits() % half
}

//! Housekeeping: what happens by the clock or by count beside the requests, where the replica lives. Sessions expire, containers and TTL nodes
//! are reaped, snapshots are written, the past is purged.

use std::cell::RefCell;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use config::{Config, Purge};
use futures_channel::oneshot;
use glommio::timer::sleep;
use output::cause::with_cause;
use runtime::blocking::ThreadPool;
use storage::OsDisk;
use tree::reaper::Sweep;
use tree::tree::Tree;

use super::log_port::LogPort;
use super::member::Member;
use super::snapshots::{self, SnapshotControl};
use crate::executor::turn::Roles;
use crate::metrics::Summary;
use crate::process::reload::Reloads;
use crate::serve::settings::ServeSettings;
use crate::task::clock::{self, Now};
use crate::task::request_channel::Desk;

/// Pause after a snapshot that failed: the disk may be full, and trying again at once would not empty it.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(30);

/// A snapshot is due at the earliest when the log has grown by this part of what it will take: so a server writes at most
/// two bytes of snapshots for each byte of log, however small `snapCount` is, and replays at a start what takes about as long
/// as the snapshot before it.
const SNAPSHOT_BYTES_PER_LOG_BYTE: u64 = 2;

/// Containers and TTL nodes looked at before other tasks get their turn.
const SWEEP_NODES: usize = 256;

/// What the tasks need.
pub struct Housekeeping {
    /// How often, and how much.
    config: RefCell<Arc<Config>>,
    /// Who ends sessions and removes nodes, as transactions.
    roles: Rc<Roles>,
    /// What snapshots are of.
    tree: Rc<RefCell<Tree>>,
    /// What snapshots make superfluous.
    log: Rc<LogPort>,
    /// Where they are: elsewhere when another state was adopted.
    snapshot_dir: Rc<RefCell<PathBuf>>,
    /// Whether they may be touched.
    snapshot_control: Rc<SnapshotControl>,
    /// Transactions that were replayed at start: they count towards the next snapshot.
    recovered_records: u64,
    /// Who waits for a snapshot that begins from now on.
    wanted: RefCell<Vec<oneshot::Sender<Option<PathBuf>>>>,
}

impl Housekeeping {
    /// Starts the tasks around the replica of these roles. They end with the executor.
    pub fn start(
        roles: &Rc<Roles>,
        settings: Rc<ServeSettings>,
        recovered_records: u64,
        desk: Desk<(), Option<PathBuf>>,
        reloads: Reloads,
    ) {
        let replica = roles.replica();
        let this = Rc::new(Housekeeping {
            config: RefCell::new(Arc::new(settings.config.clone())),
            roles: Rc::clone(roles),
            tree: Rc::clone(&replica.tree),
            log: Rc::clone(&replica.log),
            snapshot_dir: Rc::clone(&replica.snapshot_dir),
            snapshot_control: Rc::clone(&replica.snapshot_control),
            recovered_records,
            wanted: RefCell::default(),
        });
        drop(replica);
        glommio::spawn_local(Rc::clone(&this).expire_sessions()).detach();
        glommio::spawn_local(Rc::clone(&this).reap()).detach();
        glommio::spawn_local(Rc::clone(&this).keep_members()).detach();
        glommio::spawn_local(Rc::clone(&this).lend_snapshots(desk)).detach();
        glommio::spawn_local(Rc::clone(&this).hear_reloads(reloads)).detach();
        glommio::spawn_local(this.take_snapshots()).detach();
    }

    /// Wakes at every multiple of the tick on the monotonic clock, as sessions' buckets end there.
    async fn expire_sessions(self: Rc<Self>) {
        let tick = i64::from(self.config().ensemble.tick_time_ms);
        loop {
            let now = clock::monotonic().to_i64();
            sleep(Duration::from_millis((tick - now % tick).unsigned_abs())).await;
            let now = Now::read();
            self.roles.order(now, |replica| replica.expire(now));
        }
    }

    /// Writes changed members down where the next start reads them. Until then it would begin with those before, and learn
    /// the change from the others.
    async fn keep_members(self: Rc<Self>) {
        let Some(file) = self.config().local.file.clone() else { return };
        let changed = Rc::clone(&self.roles.replica().members_changed);
        let pool = ThreadPool::serial("members");
        loop {
            changed.wait().await;
            let Some((text, names_client)) = self.roles.replica().member().map(Member::written_members) else { return };
            let path = file.clone();
            let written = pool.run(move || config::rewrite(&path, &text, names_client)).await;
            match written.unwrap_or_else(|error| Err(std::io::Error::other(error))) {
                Ok(list) => tracing::info!(list = %list.display(), "the members were written down"),
                Err(error) => {
                    tracing::error!(file = %file.display(), "the members could not be written down: {error}");
                }
            }
        }
    }

    /// Containers that have emptied and TTL nodes that are due, spread so that clients do not notice.
    async fn reap(self: Rc<Self>) {
        let config = self.config();
        let settings = &config.ensemble.containers;
        let interval = Duration::from_millis(settings.check_interval_ms.into());
        let spacing = Duration::from_micros(60_000_000 / u64::from(settings.max_per_minute.max(1)));
        let never_used_ms = settings.never_used_interval_ms.map_or(0, |ms| i64::try_from(ms).unwrap_or(i64::MAX));
        loop {
            sleep(interval).await;
            let mut due = Vec::new();
            let mut sweep = Sweep::new(Now::read().wall.to_i64(), never_used_ms);
            while sweep.step(&self.tree.borrow(), SWEEP_NODES, &mut due) {
                clock::let_others_go().await;
            }
            for path in due {
                let now = Now::read();
                self.roles.order(now, |replica| replica.delete_container(&path, now));
                sleep(spacing).await;
            }
        }
    }

    /// After so many transactions or bytes of log, drawn anew each time as ZooKeeper does, and not before the log is worth it:
    /// ZooKeeper writes the whole tree again after `snapCount` transactions, however small they were. What only older
    /// snapshots need goes behind one: nothing else makes anything superfluous.
    async fn take_snapshots(self: Rc<Self>) {
        self.purge().await;
        let mut purged = Instant::now();
        let due = Rc::clone(&self.roles.replica().snapshot_due);
        self.roles.replica().count_towards_snapshot(self.recovered_records, 0);
        // How long what was replayed is, is not known: with enough transactions it counts as worth a snapshot.
        let mut is_worth_it = self.recovered_records > 0;
        loop {
            let config = self.config();
            let storage = &config.local.storage;
            let bytes = storage.snap_size_limit_kib.map_or(u64::MAX, |kib| draw(kib.saturating_mul(1024)));
            self.roles.replica().set_snapshot_at(draw(storage.snap_count.into()), bytes);
            due.wait().await;
            if !is_worth_it && self.wanted.borrow().is_empty() {
                let least = snapshots::len_estimate(&self.tree.borrow()) / SNAPSHOT_BYTES_PER_LOG_BYTE;
                self.roles.replica().set_snapshot_at(u64::MAX, least);
                due.wait().await;
            }
            is_worth_it = false;
            while !self.take_snapshot().await {
                sleep(SNAPSHOT_RETRY).await;
            }
            let hours = if let Purge::Hours(hours) = self.config().local.storage.retention.purge { hours } else { 0 };
            if purged.elapsed() >= Duration::from_secs(3600 * u64::from(hours)) {
                self.purge().await;
                purged = Instant::now();
            }
        }
    }

    fn config(&self) -> Arc<Config> {
        Arc::clone(&self.config.borrow())
    }

    /// Takes over settings that change: each counts from the next snapshot on.
    async fn hear_reloads(self: Rc<Self>, reloads: Reloads) {
        let mut seen = 0;
        loop {
            let config = reloads.next(&mut seen).await;
            self.config.replace(config);
        }
    }

    /// Has a snapshot written for whoever asks.
    async fn lend_snapshots(self: Rc<Self>, desk: Desk<(), Option<PathBuf>>) {
        let due = Rc::clone(&self.roles.replica().snapshot_due);
        loop {
            let question = desk.next().await;
            self.wanted.borrow_mut().push(question.answer);
            due.ring();
        }
    }

    async fn take_snapshot(&self) -> bool {
        let work = self.snapshot_control.begin().await;
        // Without an answer they hear that there is none.
        let wanted = self.wanted.take();
        let started = Instant::now();
        self.roles.replica().snapshot_begins();
        let dir = self.snapshot_dir.borrow().clone();
        let head = match snapshots::write(OsDisk::new(), &self.tree, &dir, &work).await {
            Ok(Some(head)) => head,
            Ok(None) if self.snapshot_control.is_lent() => {
                tracing::info!("a snapshot was abandoned for a learner's; the next attempt is in {SNAPSHOT_RETRY:?}");
                return false;
            }
            Ok(None) => {
                tracing::info!("a snapshot was abandoned: the tree is about to be replaced");
                return true;
            }
            Err(error) => {
                tracing::error!(
                    "no snapshot: {}; the log keeps everything, the next attempt is in {SNAPSHOT_RETRY:?}",
                    with_cause(&error)
                );
                return false;
            }
        };
        let took = started.elapsed();
        tracing::info!(zxid = %head.zxid, znodes = head.nodes, ?took, "snapshot written");
        let mut replica = self.roles.replica();
        replica.metrics.note(Summary::Snapshot, took.as_millis() as u64);
        let path = dir.join(storage::snapshot::name(head.zxid.to_u64()));
        // Who asked may have given up.
        wanted.into_iter().for_each(|answer| drop(answer.send(Some(path.clone()))));
        true
    }

    /// Removes old snapshots and the log that only they need.
    async fn purge(&self) {
        let config = self.config();
        let retention = &config.local.storage.retention;
        if retention.purge == Purge::Never {
            return;
        }
        let _work = self.snapshot_control.begin().await;
        let dir = self.snapshot_dir.borrow().clone();
        snapshots::purge(OsDisk::new(), &dir, retention.snapshots as usize, &self.log).await;
    }
}

/// A number between half of `most` and `most`, so that the members of an ensemble do not write snapshots at once.
fn draw(most: u64) -> u64 {
    let half = (most / 2).max(1);
    half + random::bits() % half
}

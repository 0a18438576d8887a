//! This server's copy of the history: the tree, the transactions on their way to it, the log and the snapshots.
//!
//! Invariant: the outstanding transactions are those after `announced` up to `prepared`, in zxid order. Only committed
//! ones are announced: durable here on a standalone server, or on a quorum in an ensemble.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use ids::Zxid;
use process::memory;
use runtime::notify::Notify;
use runtime::work;
use shared::{LogRoom, Shared};
use tree::effects::Effects;
use tree::prep::PrepSettings;
use tree::tree::Tree;

use super::ReplicaParts;
use super::log_backlog::LogBacklog;
use super::log_port::LogPort;
use super::snapshots::SnapshotControl;
use super::space_wait::SpaceWait;
use crate::mailbox::messages::{Committed, ToLog};

/// The capacity to which the empty queue of outstanding transactions shrinks, for example after catching up. It is a
/// few times the default `globalOutstandingLimit`.
pub(crate) const OUTSTANDING_KEPT_MAX: usize = 4096;

/// The replica's data. The fields that come from [`ReplicaParts`] are described there.
pub(crate) struct Database {
    tree: Rc<RefCell<Tree>>,
    /// The buffer for the effects of applying a transaction to `tree`. It is `None` if the replica does not apply
    /// transactions itself, because the frontend on this executor does.
    effects: Option<Effects>,
    settings: PrepSettings,
    shared: Arc<Shared>,
    log: Rc<LogPort>,
    snapshots: Rc<SnapshotControl>,
    /// Messages for the log that wait until no snapshot is being written.
    deferred: VecDeque<ToLog>,
    /// The transactions that are prepared or received, but not yet announced.
    outstanding: VecDeque<Committed>,
    /// The last transaction that has reached each stage.
    prepared: Zxid,
    durable: Zxid,
    committed: Zxid,
    announced: Zxid,
    log_backlog: LogBacklog,
    is_accepting: bool,
    /// Set while no write can commit through this member for lack of disk space.
    space_wait: Option<SpaceWait>,
    /// Whether the tree is empty until [`replace_tree`](Database::replace_tree).
    is_tree_discarded: bool,
    backlog: Rc<Notify>,
}

impl Database {
    /// Creates the database with the recovered tree, all of whose transactions count as announced.
    pub(crate) fn new(parts: &ReplicaParts) -> Database {
        let last = parts.tree.borrow().last_zxid();
        let log_backlog = match parts.member {
            Some(_) => LogBacklog::of_member(parts.behind_bytes),
            None => LogBacklog::standalone(parts.behind_bytes),
        };
        Database {
            tree: Rc::clone(&parts.tree),
            effects: parts.applies.then(Effects::without_changes),
            settings: parts.settings.clone(),
            shared: Arc::clone(&parts.shared),
            log: Rc::clone(&parts.log),
            snapshots: Rc::new(SnapshotControl::new(parts.snapshot_dir.clone(), Rc::clone(&parts.log))),
            deferred: VecDeque::new(),
            outstanding: VecDeque::new(),
            prepared: last,
            durable: last,
            committed: last,
            announced: last,
            log_backlog,
            is_accepting: true,
            space_wait: None,
            is_tree_discarded: false,
            backlog: Rc::default(),
        }
    }

    /// Returns the tree, which a frontend on this executor shares.
    pub(crate) fn tree(&self) -> &Rc<RefCell<Tree>> {
        &self.tree
    }

    /// Returns the settings with which writes are checked.
    pub(crate) fn settings(&self) -> &PrepSettings {
        &self.settings
    }

    /// Returns the limit on the tree's memory that writes must keep.
    pub(crate) fn data_limit_bytes(&self) -> Option<u64> {
        self.shared.data_limit.for_next_write(&self.tree.borrow())
    }

    /// Returns the last transaction that a follower of this server may have committed early, or 0.
    #[inline]
    pub(crate) fn reported(&self) -> Zxid {
        self.shared.durable_report.zxid()
    }

    /// Returns the most ephemerals that a session may have.
    pub(crate) fn ephemerals_max(&self) -> u64 {
        self.shared.client_limits.ephemerals_max()
    }

    /// Returns the interface to the log role.
    pub(crate) fn log(&self) -> &LogPort {
        &self.log
    }

    /// Returns the flags and counters that all executors share.
    pub(crate) fn shared(&self) -> &Shared {
        &self.shared
    }

    /// Returns the state that is shared with the task that writes snapshots.
    pub(crate) fn snapshots(&self) -> &Rc<SnapshotControl> {
        &self.snapshots
    }

    /// Returns the notification that the replica has work that no event will trigger.
    pub(crate) fn backlog(&self) -> &Rc<Notify> {
        &self.backlog
    }

    /// Returns the transactions that are not announced yet, oldest first.
    pub(crate) fn outstanding(&self) -> &VecDeque<Committed> {
        &self.outstanding
    }

    /// Returns the last zxid that was prepared here or received from the leader.
    pub(crate) fn prepared(&self) -> Zxid {
        self.prepared
    }

    /// Returns the last zxid that may be announced.
    pub(crate) fn committed(&self) -> Zxid {
        self.committed
    }

    /// Returns the last zxid that was announced to the frontends.
    pub(crate) fn announced(&self) -> Zxid {
        self.announced
    }

    /// Returns the total size of the entries given to the log since startup.
    pub(crate) fn logged_bytes(&self) -> u64 {
        self.log_backlog.logged_bytes()
    }

    /// Describes how far each stage has come, for the thread dump.
    pub(crate) fn progress(&self) -> String {
        let Database {
            prepared,
            durable,
            committed,
            announced,
            ..
        } = self;
        format!("prepared up to {prepared}, durable {durable}, committed {committed}, announced {announced}")
    }

    /// Whether shutdown has not begun.
    pub(crate) fn is_accepting(&self) -> bool {
        self.is_accepting
    }

    /// Refuses all further writes, because the server is stopping.
    pub(crate) fn stop_accepting(&mut self) {
        self.is_accepting = false;
    }

    /// Returns the current wait for disk space, if there is one.
    pub(super) fn space_wait(&self) -> Option<SpaceWait> {
        self.space_wait
    }

    /// Begins or ends a wait for disk space.
    pub(super) fn set_space_wait(&mut self, wait: Option<SpaceWait>) {
        self.space_wait = wait;
    }

    /// Returns what happens to the next write. Those that the server issues itself, such as the close of an expired
    /// session, are postponed until this is `Free`.
    ///
    /// A log on another executor may have become full since it last reported. A write is then ordered anyway, and waits
    /// at the log.
    #[inline]
    pub(crate) fn room(&self) -> LogRoom {
        match self.log.room() {
            LogRoom::Out => LogRoom::Out,
            _ if self.space_wait.is_some() => LogRoom::Out,
            _ if !self.is_accepting => LogRoom::Closed,
            LogRoom::Soon if self.may_lag() => LogRoom::Free,
            room => room,
        }
    }

    /// Whether the mailbox to the log may take no more entries.
    pub(crate) fn is_mailbox_full(&self) -> bool {
        self.log.is_full() && !self.may_lag()
    }

    /// Whether too many bytes wait for a sync. The bound is a quarter of the log's own, so that requests already
    /// received always fit. It does not apply while the other members commit without this log.
    pub(crate) fn is_behind(&self) -> bool {
        self.log_backlog.is_behind() && !(self.committed > self.durable && self.may_lag())
    }

    /// Whether a member's next entries may wait in memory until its log takes them. A frozen disk then delays no write
    /// that the other members can commit.
    pub(crate) fn may_lag(&self) -> bool {
        self.log_backlog.may_grow() && !self.snapshots.space.is_short.get() && !self.is_log_backlog_too_large()
    }

    /// Whether the unsynced entries take more than half of the disk space left for the log. A learner then stops
    /// reading proposals. A snapshot can free space only once the log has every transaction that is in the tree, so the
    /// backlog must remain small enough to fit on the disk.
    pub(crate) fn is_log_backlog_too_large(&self) -> bool {
        if !self.log_backlog.is_behind() {
            return false;
        }
        let unsynced_bytes = self.log_backlog.unsynced_bytes();
        let bytes_max = self.snapshots.space.log_bytes_max.get();
        bytes_max.is_some_and(|bytes_max| unsynced_bytes > bytes_max / 2)
    }

    /// Makes a leader's first transaction follow `start`.
    pub(crate) fn begin_epoch(&mut self, start: Zxid) {
        assert!(self.outstanding.is_empty(), "a leader begins with everything applied");
        self.prepared = start;
    }

    /// Queues a transaction until it commits, and charges the work of preparing or decoding it.
    #[inline]
    pub(crate) fn push(&mut self, committed: Committed) {
        work::charge(committed.work_units());
        self.prepared = committed.txn.zxid;
        self.outstanding.push_back(committed);
    }

    /// Makes the outstanding transactions answer no request, until they are matched like a learner's.
    pub(crate) fn forget_requests(&mut self) {
        for waiting in &mut self.outstanding {
            waiting.reply_to = None;
        }
    }

    /// Counts an entry that was given to the log.
    pub(crate) fn on_logged(&mut self, entry_len: usize) {
        self.log_backlog.on_logged(entry_len);
        self.snapshots.count(1, entry_len as u64);
    }

    /// Records that the log has synced the entries up to `upto`, which have a total size of `synced_bytes`.
    pub(crate) fn on_synced(&mut self, upto: Zxid, synced_bytes: u64) {
        self.log_backlog.on_synced(synced_bytes);
        self.durable = self.durable.max(upto);
    }

    /// Commits what a standalone server has on disk.
    pub(crate) fn commit_durable(&mut self, upto: Zxid) {
        assert!(
            upto <= self.prepared,
            "the disk confirmed {upto}, but only {} was prepared",
            self.prepared
        );
        self.durable = self.durable.max(upto);
        self.commit(upto);
    }

    /// Allows the transactions up to `upto` to be announced.
    pub(crate) fn commit(&mut self, upto: Zxid) {
        self.committed = self.committed.max(upto);
    }

    /// Whether a transaction is committed but not yet announced.
    #[inline]
    pub(crate) fn has_committed(&self) -> bool {
        let next = self.outstanding.front();
        next.is_some_and(|next| next.txn.zxid <= self.committed)
    }

    /// Iterates over the transactions that are committed but not yet announced.
    pub(crate) fn committed_txns(&self) -> impl Iterator<Item = &Committed> + Clone {
        self.outstanding.range(..self.committed_len())
    }

    /// Returns the zxid of the last transaction that is committed but not yet announced.
    pub(crate) fn last_committed_outstanding(&self) -> Option<Zxid> {
        let last = self.committed_len().checked_sub(1)?;
        Some(self.outstanding[last].txn.zxid)
    }

    fn committed_len(&self) -> usize {
        self.outstanding.partition_point(|next| next.txn.zxid <= self.committed)
    }

    /// Takes the next transaction to announce. It is checked in place and returned without an `Option`, because each
    /// move of a transaction copies it.
    ///
    /// # Panics
    /// Unless [`has_committed`](Database::has_committed) returns true.
    #[inline]
    pub(crate) fn pop_committed(&mut self) -> Committed {
        let zxid = self.outstanding[0].txn.zxid;
        assert!(zxid <= self.committed, "only committed transactions are announced");
        assert!(zxid > self.announced, "transactions are announced in order, once");
        self.announced = zxid;
        self.outstanding.pop_front().expect("it was just read")
    }

    /// Releases the memory of a long queue of outstanding transactions, once it is empty.
    pub(crate) fn shrink_if_empty(&mut self) {
        if self.outstanding.is_empty() {
            self.outstanding.shrink_to(OUTSTANDING_KEPT_MAX);
        }
    }

    /// Applies a transaction and returns true, unless a frontend shares the tree.
    #[inline]
    pub(crate) fn apply(&mut self, committed: &Committed) -> bool {
        let Some(effects) = &mut self.effects else { return false };
        work::charge(committed.work_units());
        self.tree
            .borrow_mut()
            .apply_hashed(&committed.txn, committed.hashes, effects);
        effects.clear();
        true
    }

    /// Sets `/zookeeper/config`, unless a frontend shares the tree.
    pub(crate) fn set_config(&self, version: Zxid, text: &str, time_ms: i64) {
        if self.effects.is_some() {
            self.tree.borrow_mut().set_config(text, version, time_ms);
        }
    }

    /// Stops announcing transactions after `last`, and tells the log to remove the later entries. Returns true if the
    /// tree already contains some of those entries, in which case the log role also loads an earlier tree from disk.
    pub(crate) fn begin_truncation(&mut self, last: Zxid) -> bool {
        if last < self.committed {
            self.committed = last.max(self.announced);
        }
        let reload = self.tree.borrow().last_zxid() > last;
        let command = ToLog::Truncate { last, reload };
        if reload {
            self.replace_on_disk(command);
        } else {
            self.log.post(command);
        }
        reload
    }

    /// Drops the outstanding transactions that the log no longer has. `kept` is its last one.
    pub(crate) fn on_truncated(&mut self, kept: Zxid) {
        // The leader may send the same zxids again, and a snapshot must then wait for them again.
        self.snapshots.set_durable(kept);
        assert!(
            self.tree.borrow().last_zxid() <= kept,
            "a tree that is past the truncation point is reloaded"
        );
        self.outstanding.retain(|waiting| waiting.txn.zxid <= kept);
        self.prepared = kept;
        self.durable = kept;
    }

    /// Frees the tree, unless a frontend shares it, because another one is about to be built.
    pub(crate) fn discard_tree(&mut self) {
        self.is_tree_discarded = true;
        self.outstanding.clear();
        if self.effects.is_some() {
            memory::discard_contents(&mut self.tree.borrow_mut());
        }
    }

    /// Whether the tree is empty, because its replacement has not arrived yet.
    pub(crate) fn is_tree_discarded(&self) -> bool {
        self.is_tree_discarded
    }

    /// Resumes snapshots, in `dir` if a new generation was adopted, unless there is no tree to write.
    pub(crate) fn allow_snapshots(&self, dir: Option<PathBuf>) {
        assert!(
            dir.is_none() || !self.is_tree_discarded,
            "a state is adopted after its tree has been received"
        );
        if !self.is_tree_discarded {
            self.snapshots.allow(dir);
        }
    }

    /// Continues from another state, which is durable.
    pub(crate) fn replace_tree(&mut self, tree: Tree) {
        let zxid = tree.last_zxid();
        self.is_tree_discarded = false;
        self.outstanding.clear();
        self.snapshots.set_durable(zxid);
        self.prepared = zxid;
        self.durable = zxid;
        self.committed = zxid;
        self.announced = zxid;
        memory::discard(self.tree.replace(tree));
    }

    /// Posts a command that replaces the state on disk. Any snapshot being written is abandoned first.
    pub(crate) fn replace_on_disk(&mut self, command: ToLog) {
        self.snapshots.abandon();
        self.post_after_snapshot(command);
    }

    /// Posts a command after the deferred ones. It is deferred too while a snapshot is being written.
    pub(crate) fn post_after_snapshot(&mut self, command: ToLog) {
        self.deferred.push_back(command);
        self.post_deferred();
    }

    /// Posts the deferred commands, unless a snapshot is still being written.
    pub(crate) fn post_deferred(&mut self) {
        if !self.snapshots.is_writing() {
            for command in self.deferred.drain(..) {
                self.log.post(command);
            }
        }
    }

    /// Whether the log keeps up with the pieces of a leader's snapshot.
    pub(crate) fn accepts_snapshot_bytes(&self) -> bool {
        self.deferred.is_empty() && !self.log.is_full()
    }

    /// Asserts this type's invariant. Only the simulator calls this.
    pub(crate) fn check(&self) {
        assert!(
            self.tree.borrow().last_zxid() <= self.announced,
            "only announced transactions are applied"
        );
        assert!(
            self.announced <= self.committed,
            "only committed transactions are announced"
        );
        if let Some(first) = self.outstanding.front() {
            assert!(first.txn.zxid > self.announced);
        }
        if let Some(last) = self.outstanding.back() {
            assert!(last.txn.zxid <= self.prepared);
        }
    }
}

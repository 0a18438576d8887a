//! Announces committed transactions to every frontend, in order, and applies backpressure when the log falls
//! behind.
//!
//! Invariant: an announced transaction reaches the replica's tree before the next write is prepared. Either the replica
//! applies it immediately, or the frontend on the same executor applies it in the same turn.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ids::Zxid;
use metrics::{Counter, Latency, Summary};
use process::memory;
use runtime::clock::Now;
use runtime::work;
use storage::Wait;
use tree::tree::Tree;
use tree::txn::TxnOp;

use super::Replica;
use super::syncs::CompletedSync;
use crate::link::messages::ToLink;
use crate::mailbox::Outlet;
use crate::mailbox::messages::{Committed, FromLog, StageTimes, ToFrontend, ToLog};
use crate::monitor;

/// The most transactions in one message to the frontends. It is also the limit for a turn, unless the backlog is large.
const ANNOUNCE_TURN_MAX: usize = 128;

/// The capacity to which the empty queue of outstanding transactions shrinks, for example after catching up. It is a
/// few times the default `globalOutstandingLimit`.
const OUTSTANDING_KEPT_MAX: usize = 4096;

/// The inputs to a transaction's latency metrics. Transactions that were prepared in one turn usually share them.
#[derive(Clone, Copy, PartialEq, Eq)]
struct CommitTiming {
    prepared: Instant,
    sync: CompletedSync,
    /// The transaction's time, in ms since 1970.
    txn_time_ms: i64,
    /// Whether a client of this server waits for it.
    has_local_client: bool,
}

impl Replica {
    /// Handles a message from the log role.
    pub fn on_log(&mut self, report: FromLog, now: Now) {
        match &report {
            FromLog::Durable { upto, synced_bytes, took, batch, wait } => {
                assert!(*synced_bytes <= self.logged_bytes, "more bytes are durable than were written");
                self.synced_bytes = *synced_bytes;
                self.metrics.record(Summary::Fsync, took.as_millis() as u64);
                self.metrics.record(Summary::SyncBatch, *batch);
                self.metrics.record(Summary::SyncQueue, batch.saturating_sub(1));
                self.metrics.count(Counter::SyncQueued, *batch);
                let way = if *wait == Wait::Blocking { Counter::SyncsBlocking } else { Counter::SyncsAsync };
                self.metrics.count(way, 1);
                self.syncs.note(*upto, CompletedSync { at: now.instant, took: *took });
                if self.member.is_none() {
                    assert!(
                        *upto <= self.prepared,
                        "the disk confirmed {upto}, but only {} was prepared",
                        self.prepared
                    );
                    self.durable = self.durable.max(*upto);
                    self.committed = self.durable;
                }
            }
            FromLog::Failed => self.metrics.count(Counter::UnrecoverableErrors, 1),
            _ => {}
        }
        if self.member.is_some() {
            self.on_log_as_member(report, now);
        }
    }

    /// Continues with the work that earlier turns have left over, and announces committed transactions. It does at most
    /// one slice of each kind of work. Returns whether there is more.
    pub fn announce(&mut self, now: Now) -> bool {
        self.resume_input(now);
        self.close_expired(now);
        self.announce_committed(now)
    }

    /// Like [`announce`](Replica::announce), but closes no expired sessions. Closing a slice of them after every tick and every
    /// message from another member would delay acknowledgements and heartbeats.
    pub(crate) fn announce_without_expiry(&mut self, now: Now) -> bool {
        self.resume_input(now);
        self.announce_committed(now)
    }

    /// Handles one slice of the packets and one of the requests that had to wait.
    fn resume_input(&mut self, now: Now) {
        self.resume_deferred(now);
        if self.can_resume_held() {
            self.handle_held(now);
            if self.held.is_empty() {
                self.resume_learners(now);
            }
        }
    }

    /// Announces one slice of the committed transactions. Returns whether work of any kind is left.
    fn announce_committed(&mut self, now: Now) -> bool {
        self.update_backpressure();
        self.announce_slice(now);
        self.has_committed() || self.can_resume_held() || self.can_close_expired() || self.has_deferred()
    }

    /// Whether a committed transaction has not been announced yet.
    fn has_committed(&self) -> bool {
        self.outstanding.front().is_some_and(|first| first.txn.zxid <= self.committed)
    }

    fn announce_slice(&mut self, now: Now) {
        self.prefetch_due();
        // A learner that is catching up must apply transactions as fast as it receives them.
        let count_max = if self.outstanding.len() > OUTSTANDING_KEPT_MAX { usize::MAX } else { ANNOUNCE_TURN_MAX };
        let (mut count, mut units) = (0_usize, 0);
        // Consecutive transactions with the same timing, which are recorded together.
        let mut run: Option<(CommitTiming, u64)> = None;
        while count < count_max && !work::fills_slice(units) && self.has_committed() {
            units += self.outstanding[0].work_units();
            let timing = self.announce_first(now);
            if let Some((timing, len)) = run.take_if(|(previous, _)| *previous != timing) {
                self.time_commits(timing, len, now);
            }
            run.get_or_insert((timing, 0)).1 += 1;
            // Answer syncs before announcing the next transaction, which may be a later request of the same client.
            self.complete_due_syncs();
            if !self.attaching.is_empty() {
                self.complete_due_attaches();
            }
            count += 1;
            if count.is_multiple_of(ANNOUNCE_TURN_MAX) {
                self.post_gathered();
            }
        }
        if let Some((timing, len)) = run {
            self.time_commits(timing, len, now);
        }
        self.post_gathered();
        if self.outstanding.is_empty() {
            self.outstanding.shrink_to(OUTSTANDING_KEPT_MAX);
        }
        if self.member.is_some() {
            let whose = if self.leads() { Counter::Commits } else { Counter::LearnerCommits };
            self.metrics.count(whose, count as u64);
            self.metrics.count(Counter::CommitsApplied, count as u64);
            self.open_if_applied();
        }
    }

    /// Prefetches the nodes of the transactions about to be announced, since they are applied to this tree in the same
    /// turn.
    fn prefetch_due(&self) {
        let due = self.outstanding.iter().take(ANNOUNCE_TURN_MAX).take_while(|next| next.txn.zxid <= self.committed);
        self.tree.borrow().prefetch_txns(due.map(|next| (&next.txn, &next.hashes)));
    }

    fn announce_first(&mut self, now: Now) -> CommitTiming {
        let mut committed = self.outstanding.pop_front().expect("the caller checked that there is one");
        self.match_forwarded_request(&mut committed);
        let txn = &committed.txn;
        assert!(txn.zxid > self.announced, "transactions are announced in order, once");
        self.announced = txn.zxid;
        monitor::notify(|monitor| monitor.on_announced(txn));
        // A quorum may have committed it before our own disk has it.
        let sync = self.syncs.of(txn.zxid).unwrap_or(CompletedSync { at: now.instant, took: Duration::ZERO });
        committed.stages = StageTimes { synced: sync.at, committed: now.instant, ..committed.stages };
        let (prepared, has_local_client) = (committed.stages.prepared, committed.reply_to.is_some());
        let timing = CommitTiming { prepared, sync, txn_time_ms: txn.time, has_local_client };
        if let TxnOp::CloseSession { .. } = txn.op {
            self.forget_session(txn.session, now);
        }
        if self.applies {
            work::charge(committed.work_units());
            self.tree.borrow_mut().apply_hashed(txn, committed.hashes, &mut self.effects);
            self.effects.clear();
            self.metrics.count(Counter::ChangesRemoved, self.prep.applied(txn.zxid));
        }
        self.gathered.get_mut().push(committed);
        timing
    }

    /// Posts the gathered transactions to every frontend.
    pub(super) fn post_gathered(&self) {
        let gathered = &mut *self.gathered.borrow_mut();
        if !gathered.is_empty() {
            let batch: Arc<[Committed]> = gathered.drain(..).collect();
            self.frontends.iter().for_each(|frontend| frontend.post(ToFrontend::Committed(Arc::clone(&batch))));
        }
    }

    /// Records the latencies of `count` committed transactions.
    fn time_commits(&mut self, timing: CommitTiming, count: u64, now: Now) {
        let CommitTiming { prepared, sync, txn_time_ms, has_local_client } = timing;
        let (is_serving, leads) = (self.is_serving(), self.leads());
        let on_disk = sync.at.saturating_duration_since(prepared);
        self.metrics.time_many(Latency::StageSync, on_disk, count);
        self.metrics.time_many(Latency::StageQuorum, now.instant.saturating_duration_since(sync.at), count);
        // The other latencies are reported in whole milliseconds.
        let mut time = |latency, ms| self.metrics.time_many(latency, Duration::from_millis(ms), count);
        time(Latency::LogWait, on_disk.saturating_sub(sync.took).as_millis() as u64);
        // The remaining latencies do not cover transactions that are received while catching up.
        if !is_serving {
            return;
        }
        let ms_since = |then: Instant| now.instant.saturating_duration_since(then).as_millis() as u64;
        let (here_ms, made_ms) = (ms_since(prepared), (now.wall.to_i64() - txn_time_ms).max(0).unsigned_abs());
        time(Latency::Propagation, made_ms);
        if has_local_client {
            time(Latency::WriteCommit, here_ms);
        }
        if self.member.is_none() {
            return;
        }
        time(Latency::AckCreation, made_ms.saturating_sub(ms_since(sync.at)));
        match leads {
            true => time(Latency::QuorumAck, here_ms),
            false => time(Latency::ProposalArrival, made_ms.saturating_sub(here_ms)),
        }
    }

    /// Replaces the tree of the replica and of every frontend.
    pub(super) fn distribute_tree(&mut self, tree: Tree) {
        monitor::notify(|monitor| monitor.on_tree_replaced(&tree));
        let far = self.frontends.iter().filter(|frontend| !frontend.is_near()).count();
        if far == 0 {
            memory::discard(self.tree.replace(tree));
        } else {
            let tree = Arc::new(tree);
            memory::discard(self.tree.replace(Tree::clone(&tree)));
            for frontend in self.frontends.iter().filter(|frontend| !frontend.is_near()) {
                frontend.post(ToFrontend::Replace(Arc::clone(&tree)));
            }
        }
        for frontend in self.frontends.iter().filter(|frontend| frontend.is_near()) {
            frontend.post(ToFrontend::Replaced);
        }
    }

    /// Called when the frontend on this executor has applied all announced transactions.
    pub fn on_applied(&mut self, upto: Zxid) {
        assert_eq!(upto, self.announced, "what is announced is applied in the same turn");
        self.metrics.count(Counter::ChangesRemoved, self.prep.applied(upto));
        self.open_if_applied();
    }

    /// Sends the messages posted in this turn.
    pub fn dispatch(&mut self, now: Now) {
        self.end_member_turn(now);
        self.log.dispatch();
        if !self.force_sync && self.member.is_none() && self.durable < self.prepared {
            // With `forceSync=no`, a transaction in memory is treated as durable. Any crash can lose it.
            self.durable = self.prepared;
            self.committed = self.durable;
            self.unsynced_work.notify();
        }
        self.update_backpressure();
        self.frontends.iter().for_each(|frontend| frontend.dispatch());
    }

    /// Whether the log or a mailbox is so far behind that requests from frontends must wait.
    pub fn is_congested(&self) -> bool {
        let is_link_full = self.member.as_ref().is_some_and(|member| member.link().is_full());
        self.is_behind() || self.log.is_full() || is_link_full || self.frontends.iter().any(Outlet::is_full)
    }

    /// Whether the log must catch up before more is read from clients.
    fn is_behind(&self) -> bool {
        self.logged_bytes - self.synced_bytes > self.behind_bytes || !self.held.is_empty()
    }

    /// Publishes whether the log is behind, and notifies the frontends when it has caught up.
    fn update_backpressure(&self) {
        let is_behind = self.is_behind();
        if self.shared.log_is_behind() != is_behind {
            self.shared.set_log_is_behind(is_behind);
            if !is_behind {
                self.frontends.iter().for_each(|frontend| frontend.post(ToFrontend::LogCaughtUp));
            }
        }
    }

    /// Whether all posted messages have been sent.
    pub fn is_drained(&self) -> bool {
        self.log.is_drained()
            && self.frontends.iter().all(Outlet::is_drained)
            && self.member.as_ref().is_none_or(|member| member.link().is_drained())
    }

    /// Sends `End` to every frontend, the link and the log, after all other messages.
    pub fn end(&mut self, now: Now) {
        self.frontends.iter().for_each(|frontend| frontend.post(ToFrontend::End));
        self.member.iter().for_each(|member| member.link().post(ToLink::End));
        self.dispatch(now);
        self.log.post(ToLog::End);
        self.log.dispatch();
    }
}

//! The inputs of an active leader: proposals, syncs, the state of the disks, and requests to hand over.

use bytes::Bytes;
use ids::{Millis, Sid, Zxid};

use super::handler::LearnerHandler;
use super::priority::Priority;
use super::successor::{StepAside, Successors};
use super::{Leader, Phase};
use crate::config::EnsembleConfig;
use crate::history::History;
use crate::learner::is_observer;
use crate::message::LinkId;
use crate::outbox::{Action, Outbox};

/// Proposals and syncs.
impl Leader {
    /// Appends a proposal. `flush` sends it.
    ///
    /// # Panics
    /// If the leader is not active, or `zxid` is not a later zxid of its epoch.
    pub fn propose(&mut self, history: &mut History, zxid: Zxid, entry: Bytes, now: Millis, out: &mut Outbox) {
        let Phase::Active(broadcast) = &mut self.phase else {
            panic!("only an active leader proposes");
        };
        assert_eq!(zxid.epoch(), self.term.epoch, "a leader proposes in its epoch");

        // An idle disk or learner gets the whole timeout for this proposal.
        if history.durable() == history.last() {
            broadcast.disk.restart_timer(now);
        }
        for handler in self.learners.iter_mut() {
            handler.restart_ack_timer_if_idle(now);
        }

        self.term.electorate.on_logged(&entry);
        history.append(zxid, entry.clone());
        out.push(Action::Append { zxid, entry });
    }

    /// Sends each learner its pending proposals, commits, reports and confirmation round. Call this at the end of a
    /// turn.
    pub fn flush(&mut self, history: &History, out: &mut Outbox) {
        match &mut self.phase {
            Phase::Starting(_) => self.learners.flush(&self.term.initial_offer(history), out),
            Phase::Active(broadcast) => broadcast.flush(&self.term, &mut self.learners, history, out),
        }
    }

    /// Called when more of the local log is durable.
    pub fn on_durable(&mut self, history: &mut History, now: Millis, out: &mut Outbox) {
        if let Phase::Active(broadcast) = &mut self.phase {
            broadcast.disk.restart_timer(now);
        }
        self.commit(history, now, out);
    }

    /// Commits the proposals that a quorum has on disk, if the leader is active.
    pub(super) fn commit(&mut self, history: &mut History, now: Millis, out: &mut Outbox) {
        if let Phase::Active(broadcast) = &mut self.phase {
            broadcast.commit(&mut self.term, &mut self.learners, history, now, out);
        }
    }

    /// Handles a serving learner's SYNC. It completes once a quorum has confirmed this leader and all current proposals
    /// are committed. If the SYNC needs a confirmation round, the next `flush` sends the PINGs of that round.
    pub fn on_sync(&mut self, history: &History, link: LinkId, out: &mut Outbox) {
        if let Phase::Active(broadcast) = &mut self.phase {
            let last = history.last();
            broadcast
                .rounds
                .on_sync(&self.term, &mut self.learners, link, last, out);
        }
    }

    /// Handles a sync of this member's own client. Returns the id of the confirmation round that the sync waits for, or
    /// `None` if the leader is not active. The next `flush` sends the PINGs of that round.
    pub fn on_own_sync(&mut self, history: &History, out: &mut Outbox) -> Option<u64> {
        let Phase::Active(broadcast) = &mut self.phase else {
            return None;
        };
        let last = history.last();
        Some(broadcast.rounds.on_own_sync(&self.term, &mut self.learners, last, out))
    }

    /// Returns whether the serving followers, plus this leader if it votes there, are a quorum of `config`.
    pub fn has_quorum_of(&self, config: &EnsembleConfig) -> bool {
        let follows = |handler: &LearnerHandler| handler.is_serving() && !handler.is_observer;
        // Skip a member that connected as a voter but has since become an observer. It may be partitioned, and will
        // then reconnect as an observer, so a change that needs its vote would wait forever.
        let is_counted = |sid| !is_observer(self.electorate(), sid) && self.learners.with_id(sid).is_some_and(follows);
        config
            .verifier()
            .is_quorum(|sid| sid == self.term.me || is_counted(sid))
    }
}

/// Disks that have stalled or lack space. This member reports the priority `own`.
impl Leader {
    /// Records that writes wait for the local disk. The leader resigns if that lasts, and its followers are faster.
    pub(crate) fn on_writes_waiting(&mut self, history: &History, now: Millis) {
        if let Phase::Active(broadcast) = &mut self.phase {
            let committed = broadcast.committed();
            let limits = &self.term.limits;
            let fault = broadcast.disk.on_writes_waiting(history, committed, limits, now);
            self.resigned = fault.or(self.resigned);
        }
    }

    /// Returns whether nothing can commit until a member has space again.
    pub(crate) fn quorum_lacks_space(&self, own: Priority) -> bool {
        self.is_active() && self.learners.quorum_lacks_space(&self.term, own)
    }

    /// Restarts the timeouts that wait for the disks without space.
    pub(crate) fn wait_for_space(&mut self, own: Priority, now: Millis) {
        if let Phase::Active(broadcast) = &mut self.phase
            && own == Priority::NO_SPACE
        {
            broadcast.disk.restart_timer(now);
        }
        self.learners.wait_for_space(now);
    }

    /// Disconnects the learners that serve stale data for lack of space, unless the quorum lacks space too. Their
    /// clients could then not resume their sessions elsewhere.
    pub(crate) fn drop_full_learners(&mut self, own: Priority, now: Millis, out: &mut Outbox) {
        if !self.quorum_lacks_space(own) {
            self.learners.drop_full(now, out);
        }
    }
}

/// Successors. This member reports the priority `own`.
impl Leader {
    /// Records the priority that the learner on `link` has reported.
    pub(crate) fn on_priority(&mut self, link: LinkId, priority: Priority) {
        if let Some(handler) = self.learners.get_mut(link) {
            handler.priority = priority;
        }
    }

    /// Records the result of probing the quorum port of the learner on `link`.
    pub(crate) fn on_probed(&mut self, link: LinkId, unreached_by: Option<Sid>) {
        if let Some(handler) = self.learners.get_mut(link) {
            handler.unreached_by = unreached_by;
        }
    }

    /// Returns the best voter whose priority is above `own`. `wait_ms` returns for how long a voter must have kept up
    /// to qualify.
    pub(crate) fn better_leader(&self, own: Priority, wait_ms: impl Fn(Sid) -> i64, now: Millis) -> Option<Sid> {
        self.successors().by_priority(own, wait_ms, now)
    }

    /// Returns how this leader can give up leadership if it is unfit, or `None` if it stays.
    pub(crate) fn plan_step_aside(&self, own: Priority, now: Millis) -> Option<StepAside> {
        if !self.is_staying() {
            return None;
        }
        self.successors().plan_step_aside(own, now)
    }

    /// Returns whether the other voters could elect a leader and commit without this member.
    pub(crate) fn is_replaceable(&self, now: Millis) -> bool {
        self.successors().can_replace_leader(now)
    }

    /// Starts a handover. `leaves` is set if this member is about to stop. The term ends soon, even if the handover
    /// fails.
    pub fn hand_over(&mut self, leaves: bool, now: Millis, out: &mut Outbox) {
        if let Phase::Active(broadcast) = &mut self.phase {
            broadcast.hand_over(leaves, &self.term, &mut self.learners, now, out);
        } else {
            self.resigned = Some("a handover was requested before a quorum had joined");
        }
    }

    /// Starts a handover to `successor`. If `successor` cannot lead, or if the Ringkeeper members with space are not a
    /// quorum, the term continues. Returns whether it has started.
    pub fn hand_over_to(&mut self, successor: Sid, own: Priority, now: Millis, out: &mut Outbox) -> bool {
        let can_start = self.is_staying() && self.successors().can_take_over(successor, own);
        if can_start && let Phase::Active(broadcast) = &mut self.phase {
            let leaves = own == Priority::NO_SPACE;
            let handover = broadcast.hand_over(leaves, &self.term, &mut self.learners, now, out);
            handover.preferred = Some(successor);
        }
        can_start
    }

    /// Returns the successor once it is known. Call this after every input.
    pub fn successor(&mut self, history: &History, now: Millis, out: &mut Outbox) -> Option<Sid> {
        let Phase::Active(broadcast) = &mut self.phase else {
            return None;
        };
        let result = broadcast.poll_handover(&self.term, &mut self.learners, history, now, out)?;
        if let Err(reason) = result {
            self.resigned = Some(reason);
        }
        result.ok()
    }

    fn successors(&self) -> Successors<'_> {
        Successors::new(&self.term, &self.learners)
    }
}

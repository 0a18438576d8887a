//! The phase of an active leader: commits proposals, including the joint quorum needed during a reconfiguration.
//!
//! A configuration entry is committed once a quorum of the old members and a quorum of the new members have it, and all
//! earlier entries are committed. The leader then sends COMMITANDACTIVATE or INFORMANDACTIVATE. Later entries need only
//! a quorum of the new members.
//!
//! Invariant: no later entry is committed before the configuration entry. A learner that was already sent NEWLEADER
//! receives the change in commit order, or is disconnected and learns it from the next NEWLEADER.
//!
//! `change` computes the new configuration. A leader that is no longer a voter hands over (`handover`).

use alloc::vec::Vec;
use core::cmp::Reverse;

use ids::{Millis, Sid, Zxid};
use probe::Probe;

use super::Resignation;
use super::early_commit::DurableReports;
use super::handover::HandOver;
use super::learners::Learners;
use super::quorum_check::{QuorumCheck, check_heartbeats};
use super::rounds::Rounds;
use super::stalled_disk::DiskProgress;
use super::successor::Successors;
use super::term::Term;
use crate::history::History;
use crate::message::LinkId;
use crate::outbox::{Action, CloseReason, Outbox};
use crate::quorum::QuorumVerifier;

/// The state that only an active leader has.
#[derive(Debug)]
pub(super) struct Broadcast {
    /// The last proposal that a quorum is known to have on disk.
    committed: Zxid,
    reports: DurableReports,
    handover: Option<HandOver>,
    pub(super) rounds: Rounds,
    pub(super) disk: DiskProgress,
    pub(super) quorum: QuorumCheck,
}

/// The last proposal that a member has on disk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct DurableMark {
    zxid: Zxid,
    sid: Sid,
}

impl Broadcast {
    /// Starts after a quorum has the initial history, which ends at `committed`.
    pub(super) fn new(term: &Term, committed: Zxid, now: Millis) -> Broadcast {
        Broadcast {
            committed,
            reports: DurableReports::default(),
            handover: None,
            rounds: Rounds::default(),
            disk: DiskProgress::new(now),
            quorum: QuorumCheck::new(term, now),
        }
    }

    /// Returns the last committed proposal.
    pub(super) fn committed(&self) -> Zxid {
        self.committed
    }

    /// Sends each learner its pending proposals, commits, reports and confirmation round.
    pub(super) fn flush(&mut self, term: &Term, learners: &mut Learners, history: &History, out: &mut Outbox) {
        let offer = term.offer(history, self.committed);
        learners.flush(&offer, out);
        self.reports.send(learners, &offer, out);
        self.rounds.send(learners, out);
    }

    /// Commits the proposals that a quorum has on disk.
    pub(super) fn commit(
        &mut self,
        term: &mut Term,
        learners: &mut Learners,
        history: &mut History,
        now: Millis,
        out: &mut Outbox,
    ) {
        let marks = durable_marks(term.me, learners, history);
        loop {
            let held = held_by_quorum(&marks, term.electorate.committed().verifier());
            let proposed = match term.electorate.proposed() {
                Some(proposed) if proposed.version() <= held.to_u64() => proposed,
                _ => return self.advance(term, learners, history, held, out),
            };

            // A quorum of the old members has the reconfig. That commits the entries before it, but the reconfig itself
            // also needs a quorum of the new members.
            let change = Zxid::from_u64(proposed.version());
            let has_new_quorum = held_by_quorum(&marks, proposed.verifier()) >= change;
            if change.counter() > 1 {
                let before_change = Zxid::from_u64(change.to_u64() - 1);
                self.advance(term, learners, history, before_change, out);
            }
            if !has_new_quorum {
                Probe::ReconfigWaitsForNewQuorum.reach();
                return;
            }

            let designated = self.activate_change(term, learners, history, change, out);
            if designated != term.me {
                Probe::ReconfigReplacesLeader.reach();
                self.hand_over_and_leave(term, learners, now, out).designated = Some(designated);
            }
        }
    }

    /// Commits what the learner on `link`, which has just sent ACKEPOCH, may have committed early on another link.
    pub(super) fn commit_reported(
        &mut self,
        term: &Term,
        learners: &mut Learners,
        history: &mut History,
        link: LinkId,
        out: &mut Outbox,
    ) {
        let offer = term.offer(history, self.committed);
        if let Some(upto) = self.reports.on_return(learners.on(link), &offer) {
            Probe::ReturningFollowerCommits.reach();
            self.advance(term, learners, history, upto, out);
        }
    }

    /// Commits and delivers the proposals up to `upto`.
    fn advance(&mut self, term: &Term, learners: &mut Learners, history: &mut History, upto: Zxid, out: &mut Outbox) {
        assert!(upto <= history.last(), "only proposed zxids are acknowledged");
        if upto <= self.committed {
            return;
        }

        self.committed = upto;
        self.rounds.confirm_before(upto, learners, out);
        // Send the commits before `history.commit` can evict their entries from the cache. A Java learner needs one
        // COMMIT per entry, and the zxids for those are read from the cache.
        self.flush(term, learners, history, out);
        history.commit(upto);
        out.push(Action::Deliver { upto });
    }

    /// Commits and activates the configuration at `at`, and notifies all learners. Returns who leads under it.
    fn activate_change(
        &mut self,
        term: &mut Term,
        learners: &mut Learners,
        history: &mut History,
        at: Zxid,
        out: &mut Outbox,
    ) -> Sid {
        self.rounds.confirm_before(at, learners, out);
        self.flush(term, learners, history, out);

        let designated = Successors::new(term, learners).designate(at);
        let mut missed = Vec::new();
        for handler in learners.iter_mut() {
            // Ringkeeper learners are told that this leader stays, even if another one is designated. They change
            // leaders in the handover that follows, which lets them keep their client connections.
            let designated = if handler.is_ringkeeper { term.me } else { designated };
            // The other learners will receive the configuration in NEWLEADER.
            if handler.stage().has_sent_new_leader() && !handler.feed.send_activation(history, at, designated, out) {
                missed.push(handler.link);
            }
        }
        for link in missed {
            Probe::LearnerMissesReconfig.reach();
            learners.close(link, CloseReason::MissedChange, out);
        }

        term.electorate.activate(at);
        self.committed = at;
        history.commit(at);
        out.push(Action::Deliver { upto: at });
        // From now on, answers from a quorum of the new members are enough.
        self.rounds.confirm_answered(term, learners, out);
        designated
    }
}

/// The end of the term.
impl Broadcast {
    /// Checks the disk and the quorum. Starts a handover if the history that this leader adopted has removed it from
    /// the voters.
    pub(super) fn on_tick(
        &mut self,
        term: &Term,
        learners: &mut Learners,
        history: &History,
        now: Millis,
        out: &mut Outbox,
    ) -> Option<Resignation> {
        let stalled_disk = self.disk.check(history, &term.limits, now);
        let fault = check_heartbeats(term, learners, now).or(stalled_disk);
        if !self.quorum.is_due(now) {
            return fault;
        }

        if !term.electorate.committed().voters().contains(&term.me) {
            self.hand_over_and_leave(term, learners, now, out);
        }
        self.quorum.check_in_sync(term, learners, now).or(fault)
    }

    /// Returns the handover in progress.
    pub(super) fn handover(&self) -> Option<&HandOver> {
        self.handover.as_ref()
    }

    /// Returns the handover, and starts it if none is in progress.
    pub(super) fn hand_over(
        &mut self,
        leaves: bool,
        term: &Term,
        learners: &mut Learners,
        now: Millis,
        out: &mut Outbox,
    ) -> &mut HandOver {
        self.handover
            .get_or_insert_with(|| HandOver::begin(leaves, term, learners, now, out))
    }

    fn hand_over_and_leave(
        &mut self,
        term: &Term,
        learners: &mut Learners,
        now: Millis,
        out: &mut Outbox,
    ) -> &mut HandOver {
        self.hand_over(true, term, learners, now, out)
    }

    /// Returns the result of the handover in progress, once it is known.
    pub(super) fn poll_handover(
        &mut self,
        term: &Term,
        learners: &mut Learners,
        history: &History,
        now: Millis,
        out: &mut Outbox,
    ) -> Option<Result<Sid, Resignation>> {
        let handover = self.handover?;
        let is_late = handover.is_late(now);
        if self.committed < history.last() {
            Probe::HandoverTimesOut.reach_if(is_late);
            return is_late.then_some(Err("the leadership handover timed out"));
        }
        // After the deadline, the handover goes ahead even if syncs are unconfirmed, as they may be on a slow link.
        // This member then repeats the syncs of its own clients under the successor.
        if !is_late && (self.rounds.is_waiting() || handover.awaits_learners(term, learners, self.committed)) {
            return None;
        }

        self.flush(term, learners, history, out);
        let successor = handover.choose_successor(term, learners, self.committed);
        Probe::HandoverFindsNoSuccessor.reach_if(successor.is_none());
        Some(successor.ok_or("too few Ringkeeper members are in sync for a handover"))
    }
}

/// Returns the marks of the leader `me` and of the followers that have acknowledged NEWLEADER, in descending order.
fn durable_marks(me: Sid, learners: &Learners, history: &History) -> Vec<DurableMark> {
    let mut marks: Vec<DurableMark> = learners
        .iter()
        .filter(|handler| handler.stage().has_acked_new_leader() && !handler.is_observer)
        .map(|handler| DurableMark {
            zxid: handler.feed.acked(),
            sid: handler.sid,
        })
        .collect();
    marks.push(DurableMark {
        zxid: history.durable(),
        sid: me,
    });
    marks.sort_unstable_by_key(|mark| Reverse(*mark));
    marks
}

/// Returns the last zxid that a quorum has. `marks` is in descending order, so a mark's zxid is held by its own member
/// and by the members of all earlier marks.
fn held_by_quorum(marks: &[DurableMark], verifier: &QuorumVerifier) -> Zxid {
    for (index, mark) in marks.iter().enumerate() {
        let holders = &marks[..=index];
        let is_holder = |sid| holders.iter().any(|holder| holder.sid == sid);
        if verifier.is_quorum(is_holder) {
            return mark.zxid;
        }
    }
    Zxid::ZERO
}

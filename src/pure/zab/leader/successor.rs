//! Chooses who leads next: after a reconfiguration, by priority, or instead of a leader that is unfit to lead.
//!
//! Invariant: every choice of a successor uses [`Rank`]. The reasons for a handover differ only in their candidates.

use ids::{Millis, Sid, Zxid};

use super::handler::LearnerHandler;
use super::learners::Learners;
use super::priority::Priority;
use super::term::Term;
use crate::config::EnsembleConfig;
use crate::sync::SyncKind;

/// How well a learner is suited to lead next. A greater rank is better, and the fields are compared in their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Rank {
    /// Only a Ringkeeper member can take over without disconnecting clients.
    is_ringkeeper: bool,
    is_reached: bool,
    is_preferred: bool,
    /// It is below every configured one if the learner is unfit to lead.
    priority: Priority,
    acked: Zxid,
    sid: Sid,
}

/// How an unfit leader gives up leadership.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StepAside {
    /// It hands over to this voter.
    HandOver(Sid),
    /// It resigns, because the next quorum needs ZooKeeper members, which only follow the winner of an election.
    Resign,
}

impl LearnerHandler {
    /// Returns the learner's rank among the successors. `preferred` is the one for which a handover was started.
    pub fn rank(&self, preferred: Option<Sid>) -> Rank {
        Rank {
            is_ringkeeper: self.is_ringkeeper,
            is_reached: self.unreached_by.is_none(),
            is_preferred: Some(self.sid) == preferred,
            priority: self.priority,
            acked: self.feed.acked(),
            sid: self.sid,
        }
    }

    /// Returns whether the learner would follow a successor, and acknowledge its proposals.
    pub fn can_follow_successor(&self) -> bool {
        self.supports_handover() && !self.is_observer && !self.lacks_space()
    }

    /// Returns whether the learner can take part in a handover.
    pub(super) fn supports_handover(&self) -> bool {
        self.is_serving() && self.is_ringkeeper
    }
}

/// A leader's learners, seen as its possible successors.
pub(super) struct Successors<'a> {
    term: &'a Term,
    learners: &'a Learners,
}

impl<'a> Successors<'a> {
    /// Borrows what the choice of a successor depends on.
    pub(super) fn new(term: &'a Term, learners: &'a Learners) -> Successors<'a> {
        Successors { term, learners }
    }

    /// Returns the learners that can take over through a handover: voters with weight that could follow a successor
    /// themselves, and whose quorum port no voter has failed to reach.
    pub(super) fn candidates(&self) -> impl Iterator<Item = &'a LearnerHandler> {
        self.learners.iter().filter(|handler| {
            let may_lead = self.term.electorate.may_lead(handler.sid);
            may_lead && handler.can_follow_successor() && handler.unreached_by.is_none()
        })
    }

    /// Returns whether `successor` is a candidate that a quorum would follow. The leader reports `own`.
    pub(super) fn can_take_over(&self, successor: Sid, own: Priority) -> bool {
        let is_candidate = self.candidates().any(|handler| handler.sid == successor);
        is_candidate && self.is_next_quorum(own, LearnerHandler::can_follow_successor)
    }

    /// Returns the best candidate whose priority is above `own`, and that has kept up for its `wait_ms`.
    ///
    /// Returns `None` during a reconfiguration, and while a handover would disconnect the clients of a ZooKeeper member
    /// or abort a snapshot transfer.
    pub(super) fn by_priority(&self, own: Priority, wait_ms: impl Fn(Sid) -> i64, now: Millis) -> Option<Sid> {
        let has_java = self.learners.iter().any(|handler| !handler.is_ringkeeper);
        let sends_snapshot = self.learners.syncs_in_progress(SyncKind::Snap) > 0;
        if self.term.electorate.proposed().is_some() || has_java || sends_snapshot {
            return None;
        }

        let has_kept_up = |handler: &LearnerHandler| match handler.steady_since() {
            Some(since) => now >= since.plus(wait_ms(handler.sid)),
            None => false,
        };
        let higher = self.candidates().filter(|handler| handler.priority > own);
        best(higher.filter(|handler| has_kept_up(handler)))
    }

    /// Returns how an unfit leader, which reports `own`, can give up leadership. `None` means that it stays, because
    /// the others would do no better, or a reconfiguration is in progress.
    pub(super) fn plan_step_aside(&self, own: Priority, now: Millis) -> Option<StepAside> {
        if self.term.electorate.proposed().is_some() {
            return None;
        }

        let is_responsive = |handler: &LearnerHandler| handler.heartbeat.is_responsive(now);
        // Lag is no obstacle if this leader lacks space, because it may have stopped reading acknowledgements.
        let is_fitter = |handler: &LearnerHandler| {
            let is_in_step = own == Priority::NO_SPACE || handler.keeps_up(now);
            handler.priority > own && is_responsive(handler) && is_in_step
        };
        if self.is_next_quorum(own, |handler| handler.can_follow_successor() && is_responsive(handler)) {
            return best(self.candidates().filter(|handler| is_fitter(handler))).map(StepAside::HandOver);
        }

        let can_elect = |sid| self.follower(sid).is_some_and(is_fitter);
        let verifier = self.term.electorate.committed().verifier();
        verifier.is_quorum(can_elect).then_some(StepAside::Resign)
    }

    /// Returns whether the other voters could elect a leader and commit without this one.
    pub(super) fn can_replace_leader(&self, now: Millis) -> bool {
        let is_healthy = |handler: &LearnerHandler| handler.heartbeat.is_responsive(now) && !handler.lacks_space();
        let counts = |sid| self.follower(sid).is_some_and(is_healthy);
        self.term.electorate.is_quorum(counts)
    }

    /// Chooses the leader under the configuration that is proposed at `at`: this leader if possible, or else the best
    /// of the voters that have acknowledged the change.
    pub(super) fn designate(&self, at: Zxid) -> Sid {
        let Term { me, electorate, .. } = self.term;
        let proposed = electorate.proposed().expect("a configuration is proposed");
        let own_addresses = |config: &EnsembleConfig| config.member(*me).map(|member| member.addresses.clone());
        if proposed.voters().contains(me) && own_addresses(proposed) == own_addresses(electorate.committed()) {
            return *me;
        }

        let can_lead = |handler: &&LearnerHandler| {
            let votes = !handler.is_observer && proposed.voters().contains(&handler.sid);
            votes && handler.feed.acked() >= at && proposed.verifier().weight(handler.sid) > 0
        };
        best(self.learners.iter().filter(can_lead)).unwrap_or(*me)
    }

    /// Returns whether the learners that `can_follow` selects are a quorum for a successor. The leader, which reports
    /// `own`, is part of that quorum unless it lacks space.
    fn is_next_quorum(&self, own: Priority, can_follow: impl Fn(&LearnerHandler) -> bool) -> bool {
        let follows = |sid: Sid| match self.learners.with_id(sid) {
            Some(handler) => can_follow(handler),
            None => sid == self.term.me && own != Priority::NO_SPACE,
        };
        self.term.electorate.committed().verifier().is_quorum(follows)
    }

    fn follower(&self, sid: Sid) -> Option<&LearnerHandler> {
        self.learners.with_id(sid).filter(|handler| !handler.is_observer)
    }
}

/// Returns the candidate with the highest rank.
fn best<'a>(candidates: impl Iterator<Item = &'a LearnerHandler>) -> Option<Sid> {
    let handler = candidates.max_by_key(|handler| handler.rank(None))?;
    Some(handler.sid)
}

//! Chooses who leads next: the ranking of successors, and what a leader does that is unfit to lead.
//!
//! Invariant: every choice of a successor uses [`Rank`]. The reasons for a handover differ only in their candidates.

use ids::{Millis, Sid, Zxid};

use super::{Leader, LearnerHandler, Priority};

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
            acked: self.acked,
            sid: self.sid,
        }
    }

    /// Returns whether the learner would follow a successor, and acknowledge its proposals.
    pub fn can_follow_successor(&self) -> bool {
        self.supports_handover() && !self.is_observer && self.priority != Priority::NO_SPACE
    }
}

impl Leader {
    /// Returns how this leader can give up leadership, if it is unfit and reports `own`. `None` means that it stays,
    /// because the others would do no better.
    pub(crate) fn plan_step_aside(&self, own: Priority, now: Millis) -> Option<StepAside> {
        if !self.is_active() || self.handing_over.is_some() || self.electorate.proposed().is_some() {
            return None;
        }

        // Lag is no obstacle if this leader lacks space, because it may have stopped reading acknowledgements.
        let is_fitter = |handler: &LearnerHandler| {
            let is_in_step = own == Priority::NO_SPACE || handler.keeps_up(now);
            handler.priority > own && handler.is_responsive(now) && is_in_step
        };
        let can_follow = |handler: &LearnerHandler| handler.can_follow_successor() && handler.is_responsive(now);
        if self.is_next_quorum(own, can_follow) {
            let candidates = self.handlers.values();
            let successor = best(candidates.filter(|handler| self.can_succeed(handler) && is_fitter(handler)))?;
            return Some(StepAside::HandOver(successor.sid));
        }

        let can_elect = |sid| {
            self.handler_of(sid)
                .is_some_and(|handler| !handler.is_observer && is_fitter(handler))
        };
        let verifier = self.electorate.committed().verifier();
        verifier.is_quorum(can_elect).then_some(StepAside::Resign)
    }

    /// Returns whether the learners that `can_follow` selects are a quorum for a successor. This member, which reports
    /// `own`, is part of that quorum unless it lacks space.
    pub(super) fn is_next_quorum(&self, own: Priority, can_follow: impl Fn(&LearnerHandler) -> bool) -> bool {
        let follows = |sid: Sid| match self.handler_of(sid) {
            Some(handler) => can_follow(handler),
            None => sid == self.me && own != Priority::NO_SPACE,
        };
        self.electorate.committed().verifier().is_quorum(follows)
    }

    /// Returns whether a learner can take over through a handover: it must be a voter with weight that could follow
    /// a successor itself, and no voter may have failed to reach its quorum port.
    pub(super) fn can_succeed(&self, handler: &LearnerHandler) -> bool {
        let verifier = self.electorate.committed().verifier();
        let has_weight = verifier.is_voter(handler.sid) && verifier.weight(handler.sid) > 0;
        has_weight && handler.can_follow_successor() && handler.unreached_by.is_none()
    }
}

/// Returns the candidate with the highest rank.
pub(super) fn best<'a>(candidates: impl Iterator<Item = &'a LearnerHandler>) -> Option<&'a LearnerHandler> {
    candidates.max_by_key(|handler| handler.rank(None))
}

//! Decides what a leader does about members that lack disk space.
//!
//! A member without space acknowledges nothing and cannot join a leader. If the others are a quorum, the leader
//! disconnects it early, so that its clients move. Otherwise no election could succeed, so the leader waits for space,
//! and its quorum keeps serving reads.

use alloc::vec::Vec;

use ids::{Millis, Sid};

use super::{Leader, LearnerHandler, Priority};
use crate::outbox::{CloseReason, Outbox};

/// How long a learner without space may lack a committed transaction, in ms. Its log checks for space once per second.
const STALENESS_MAX_MS: i64 = 1_200;

impl Leader {
    /// Returns whether nothing can commit until a member has space again. This member reports `own`.
    pub(crate) fn quorum_lacks_space(&self, own: Priority) -> bool {
        let is_any_full = own == Priority::NO_SPACE || self.handlers.values().any(LearnerHandler::lacks_space);
        if !is_any_full || !self.is_active() {
            return false;
        }

        let priority_if_serving = |sid: Sid| match self.handler_of(sid) {
            Some(handler) => (handler.is_serving && !handler.is_observer).then_some(handler.priority),
            None => (sid == self.me).then_some(own),
        };
        let serves = |sid| priority_if_serving(sid).is_some();
        let has_space = |sid| priority_if_serving(sid).is_some_and(|priority| priority != Priority::NO_SPACE);
        self.electorate.is_quorum(serves) && !self.electorate.is_quorum(has_space)
    }

    /// Restarts the timeouts that wait for the disks without space. A learner that is silent, or that lacks committed
    /// transactions and is not needed, still times out.
    pub(crate) fn wait_for_space(&mut self, own: Priority, now: Millis) {
        if own == Priority::NO_SPACE {
            self.disk_progress_at = now;
        }
        for handler in self.handlers.values_mut().filter(|handler| handler.lacks_space()) {
            handler.progress_at = now;
            handler.round_waiting_since = None;
        }
    }

    /// Disconnects the learners that serve stale data for lack of space, unless the quorum lacks space too. Their
    /// clients could then not resume their sessions elsewhere.
    pub(crate) fn drop_full_learners(&mut self, own: Priority, now: Millis, out: &mut Outbox) {
        if self.quorum_lacks_space(own) {
            return;
        }
        let full = self.handlers().filter(|(_, handler)| handler.lacks_space());
        let lags = full.map(|(link, handler)| (link, handler.commit_lag.duration_ms(now)));
        let stale: Vec<_> = lags.filter(|(_, for_ms)| *for_ms > STALENESS_MAX_MS).collect();
        for (link, for_ms) in stale {
            self.close(link, CloseReason::Behind { for_ms }, out);
        }
    }

    /// Returns whether the other voters could elect a leader and commit without this member.
    pub(crate) fn is_replaceable(&self, now: Millis) -> bool {
        let can_vote = |handler: &LearnerHandler| !handler.is_observer && handler.is_responsive(now);
        let is_healthy = |handler: &LearnerHandler| can_vote(handler) && !handler.lacks_space();
        let counts = |sid| self.handler_of(sid).is_some_and(is_healthy);
        self.electorate.is_quorum(counts)
    }
}

impl LearnerHandler {
    fn lacks_space(&self) -> bool {
        self.priority == Priority::NO_SPACE
    }
}

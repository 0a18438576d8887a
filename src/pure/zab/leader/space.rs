//! Decides what a leader does about members that lack disk space.
//!
//! A member without space acknowledges nothing and cannot join a leader. If the others are a quorum, the leader
//! disconnects it early, so that its clients move. Otherwise no election could succeed, so the leader waits for space,
//! and its quorum keeps serving reads.

use ids::{Millis, Sid};

use super::handler::LearnerHandler;
use super::learners::Learners;
use super::priority::Priority;
use super::term::Term;
use crate::outbox::Outbox;

/// How long a learner without space may lack a committed transaction, in ms. Its log checks for space once per second.
const STALENESS_MAX_MS: i64 = 1_200;

impl Learners {
    /// Returns whether an active leader, which reports `own`, can commit nothing until a member has space again.
    pub(super) fn quorum_lacks_space(&self, term: &Term, own: Priority) -> bool {
        let is_any_full = own == Priority::NO_SPACE || self.iter().any(LearnerHandler::lacks_space);
        if !is_any_full {
            return false;
        }

        let priority_if_serving = |sid: Sid| match self.with_id(sid) {
            Some(handler) => (handler.is_serving() && !handler.is_observer).then_some(handler.priority),
            None => (sid == term.me).then_some(own),
        };
        let serves = |sid| priority_if_serving(sid).is_some();
        let has_space = |sid| priority_if_serving(sid).is_some_and(|priority| priority != Priority::NO_SPACE);
        term.electorate.is_quorum(serves) && !term.electorate.is_quorum(has_space)
    }

    /// Restarts the timeouts that wait for the learners without space. A learner that is silent, or that lacks committed
    /// transactions and is not needed, still times out.
    pub(super) fn wait_for_space(&mut self, now: Millis) {
        for handler in self.iter_mut().filter(|handler| handler.lacks_space()) {
            handler.restart_answer_timers(now);
        }
    }

    /// Disconnects the learners that serve stale data for lack of space.
    pub(super) fn drop_full(&mut self, now: Millis, out: &mut Outbox) {
        let check = |handler: &mut LearnerHandler| {
            let reason = handler.check_staleness(STALENESS_MAX_MS, now);
            reason.filter(|_| handler.lacks_space())
        };
        self.close_if(check, out);
    }
}

//! Leader priority: which members should lead. It only chooses the successor in a handover, and never affects a vote.

use ids::{Millis, Sid};

use super::{Leader, LearnerHandler};
use crate::message::LinkId;
use crate::sync::SyncKind;

/// How long a member may lack a proposal before it is lagging, in ms.
pub const LAGGING_AFTER_MS: i64 = 500;

/// A member's `ringkeeper.leaderPriority`. The member with the highest one should lead.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Priority(i32);

impl Priority {
    /// The priority of a learner that has not reported one.
    pub const DEFAULT: Priority = Priority(1);
    /// What a draining member reports. It is below every configured priority.
    pub const DRAINING: Priority = Priority(-1);

    /// Returns the priority with this number. Every negative number means draining.
    pub fn new(number: i32) -> Priority {
        Priority(number).max(Priority::DRAINING)
    }

    /// Returns the number.
    pub const fn to_i32(self) -> i32 {
        self.0
    }
}

impl Leader {
    /// Records the priority that the learner on `link` has reported.
    pub(crate) fn on_priority(&mut self, link: LinkId, priority: Priority) {
        if let Some(handler) = self.handlers.get_mut(&link) {
            handler.priority = priority;
        }
    }

    /// Returns the best voter whose priority is above `own`. `wait_ms` returns for how long a voter must have kept up
    /// to qualify.
    ///
    /// Returns `None` during a reconfiguration, and while a handover would disconnect the clients of a ZooKeeper member
    /// or abort a snapshot transfer.
    pub(crate) fn better_leader(&self, own: Priority, wait_ms: impl Fn(Sid) -> i64, now: Millis) -> Option<Sid> {
        let would_be_disrupted = |handler: &LearnerHandler| {
            let receives_snapshot = handler.sync_kind == Some(SyncKind::Snap) && !handler.has_acked_new_leader;
            !handler.is_ringkeeper || receives_snapshot
        };
        if self.electorate.proposed().is_some() || self.handlers.values().any(would_be_disrupted) {
            return None;
        }

        let has_kept_up = |handler: &LearnerHandler| match handler.steady_since {
            Some(since) => now >= since.plus(wait_ms(handler.sid)),
            None => false,
        };
        let best = self
            .handlers
            .values()
            .filter(|handler| handler.priority > own && self.can_succeed(handler) && has_kept_up(handler))
            .max_by_key(|handler| (handler.priority, handler.sid))?;
        Some(best.sid)
    }

    /// Records which learners keep up. Without writes a frozen learner has no lag, so silence is checked too.
    pub(super) fn sample_steadiness(&mut self, now: Millis) {
        for handler in self.handlers.values_mut() {
            let is_silent = handler
                .unanswered_since
                .is_some_and(|since| now > since.plus(LAGGING_AFTER_MS));
            let keeps_up = handler.answers_pings && !is_silent && handler.behind_ms(now) <= LAGGING_AFTER_MS;
            if keeps_up && handler.priority != Priority::DRAINING {
                handler.steady_since.get_or_insert(now);
            } else {
                handler.steady_since = None;
            }
        }
    }
}

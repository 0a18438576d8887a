//! Leader priority: which members should lead. It only chooses the successor in a handover, and never affects a vote.

use ids::{Millis, Sid};

use super::successor::best;
use super::{Leader, LearnerHandler};
use crate::message::LinkId;
use crate::sync::SyncKind;

/// How long a member may lack a proposal before it is lagging, in ms.
pub const LAGGING_AFTER_MS: i64 = 500;

/// A member's `ringkeeper.leaderPriority`, or a negative number while the member is unfit to lead. The member with
/// the highest one should lead.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Priority(i32);

impl Priority {
    /// The priority of a learner that has not reported one.
    pub const DEFAULT: Priority = Priority(1);
    /// What a draining member reports. It is below every configured priority.
    pub const DRAINING: Priority = Priority(-1);
    /// What a member reports while it lacks disk space. Such a member cannot be part of a quorum either. Releases up to
    /// 0.3.0 take it for [`DRAINING`](Priority::DRAINING).
    pub const NO_SPACE: Priority = Priority(-2);

    /// Returns the priority with this number. A negative number without a meaning of its own means draining.
    pub fn new(number: i32) -> Priority {
        match Priority(number) {
            Priority::NO_SPACE => Priority::NO_SPACE,
            priority => priority.max(Priority::DRAINING),
        }
    }

    /// Returns whether a member that reports this priority is fit to lead.
    pub(crate) fn is_fit(self) -> bool {
        self > Priority::DRAINING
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
        let candidates = self
            .handlers
            .values()
            .filter(|handler| handler.priority > own && self.can_succeed(handler) && has_kept_up(handler));
        best(candidates).map(|handler| handler.sid)
    }

    /// Records which learners are fit and keep up.
    pub(super) fn sample_steadiness(&mut self, now: Millis) {
        for handler in self.handlers.values_mut() {
            if handler.keeps_up(now) && handler.priority.is_fit() {
                handler.steady_since.get_or_insert(now);
            } else {
                handler.steady_since = None;
            }
        }
    }
}

impl LearnerHandler {
    /// Returns whether the learner was fit and kept up at the last tick.
    pub fn is_steady(&self) -> bool {
        self.steady_since.is_some()
    }

    /// Returns whether the learner has no lag. Without writes a frozen learner has none, so silence is checked too.
    pub(super) fn keeps_up(&self, now: Millis) -> bool {
        self.is_responsive(now) && self.behind_ms(now) <= LAGGING_AFTER_MS
    }

    /// Returns whether the learner has finished joining, and answers pings in time.
    pub(super) fn is_responsive(&self, now: Millis) -> bool {
        let is_silent = self
            .unanswered_since
            .is_some_and(|since| now > since.plus(LAGGING_AFTER_MS));
        self.answers_pings && !is_silent
    }
}

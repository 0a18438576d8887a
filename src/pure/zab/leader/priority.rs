//! Leader priority: which members should lead. It only chooses the successor in a handover, and never affects a vote.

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

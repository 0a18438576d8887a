//! Decides when a leader steps aside because it is unfit to lead: it drains, lacks disk space, or its log is blocked.
//!
//! Invariant: a member that stays unfit pauses for longer after each attempt. A successor that keeps failing therefore
//! cannot cause constant elections.

use core::mem::take;

use ids::Millis;

use crate::leader::Priority;

/// The pause after the first attempt to step aside, in ms. It doubles with each further attempt.
const PAUSE_MIN_MS: i64 = 1_000;
/// The longest such pause, in ms.
const PAUSE_MAX_MS: i64 = 30_000;

/// Whether this member is fit to lead, and what it has done about it.
#[derive(Debug)]
pub(super) struct Fitness {
    /// The priority that this member reports.
    priority: Priority,
    /// Since when it has reported that priority.
    since: Millis,
    /// The last attempt to step aside since this member was fit.
    attempt: Option<Attempt>,
    /// Whether such an attempt is ending the current term.
    is_stepping_aside: bool,
    /// Since when the log has taken no entries in this term as the leader, although the disk has space.
    log_blocked_since: Option<Millis>,
}

#[derive(Clone, Copy, Debug)]
struct Attempt {
    at: Millis,
    /// The pause that follows it.
    pause_ms: i64,
}

impl Fitness {
    /// Creates the state of a member that is fit.
    pub(crate) fn new() -> Fitness {
        Fitness {
            priority: Priority::DEFAULT,
            since: Millis::new(0),
            attempt: None,
            is_stepping_aside: false,
            log_blocked_since: None,
        }
    }

    /// Returns the priority that this member reports.
    pub(crate) fn priority(&self) -> Priority {
        self.priority
    }

    /// Records the end of a term as the leader. Returns whether this member has stepped aside.
    pub(crate) fn on_term_ended(&mut self) -> bool {
        self.log_blocked_since = None;
        take(&mut self.is_stepping_aside)
    }

    /// Records that the log is blocked, and returns for how long it has been, in ms.
    pub(crate) fn on_log_blocked(&mut self, now: Millis) -> i64 {
        let since = *self.log_blocked_since.get_or_insert(now);
        now.to_i64() - since.to_i64()
    }

    /// Records that the log is not blocked.
    pub(crate) fn on_log_unblocked(&mut self) {
        self.log_blocked_since = None;
    }

    /// Records the priority that this member reports.
    pub(crate) fn on_priority(&mut self, priority: Priority, now: Millis) {
        if priority != self.priority {
            self.priority = priority;
            self.since = now;
        }
        if priority.is_fit() {
            self.attempt = None;
        }
    }

    /// Returns whether this member has been unfit for `grace_ms`, and the pause after its last attempt is over.
    pub(crate) fn is_due(&self, grace_ms: i64, now: Millis) -> bool {
        let has_paused = self.attempt.is_none_or(|last| now >= last.at.plus(last.pause_ms));
        !self.priority.is_fit() && now >= self.since.plus(grace_ms) && has_paused
    }

    /// Returns whether this member has lacked disk space for `grace_ms`.
    pub(crate) fn has_lacked_space(&self, grace_ms: i64, now: Millis) -> bool {
        self.priority == Priority::NO_SPACE && now >= self.since.plus(grace_ms)
    }

    /// Records an attempt to step aside.
    pub(crate) fn on_attempt(&mut self, now: Millis) {
        let pause_ms = match self.attempt {
            Some(last) => PAUSE_MAX_MS.min(2 * last.pause_ms),
            None => PAUSE_MIN_MS,
        };
        self.attempt = Some(Attempt { at: now, pause_ms });
        self.is_stepping_aside = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_between_attempts_doubles_up_to_30_s() {
        let mut fitness = Fitness::new();
        fitness.priority = Priority::DRAINING;
        let mut now = Millis::new(0);
        for seconds in [1, 2, 4, 8, 16, 30, 30] {
            assert!(fitness.is_due(0, now));
            fitness.on_attempt(now);
            now = now.plus(seconds * 1000);
            assert!(!fitness.is_due(0, now.plus(-1)));
        }
    }
}

//! Ends the term of an active leader that has lost its quorum.

use ids::Millis;
use probe::Probe;

use super::Resignation;
use super::handler::LearnerHandler;
use super::learners::Learners;
use super::term::Term;

/// The timers of an active leader's checks of its followers.
#[derive(Debug)]
pub(super) struct QuorumCheck {
    active_since: Millis,
    /// When `check_in_sync` is due.
    due_at: Millis,
}

impl QuorumCheck {
    /// Starts when the leader becomes active.
    pub(super) fn new(term: &Term, now: Millis) -> QuorumCheck {
        QuorumCheck {
            active_since: now,
            due_at: now.plus(term.limits.tick_ms),
        }
    }

    /// Returns whether it is time for `check_in_sync`. Joining takes time, so that check runs only once per `tickTime`.
    pub(super) fn is_due(&self, now: Millis) -> bool {
        now >= self.due_at
    }

    /// Resigns if too few followers are in sync. Unlike `check_heartbeats`, this also detects followers that never
    /// finish joining.
    pub(super) fn check_in_sync(&mut self, term: &Term, learners: &Learners, now: Millis) -> Option<Resignation> {
        self.due_at = now.plus(term.limits.tick_ms);
        let is_in_sync = |handler: &LearnerHandler| {
            handler.stage().has_acked_new_leader() && handler.heartbeat.is_recent(&term.limits, now)
        };
        (!learners.has_quorum(term, is_in_sync)).then_some("too few followers are in sync for a quorum")
    }

    /// Resigns if too few followers are connected. A leader that was paused and finds its links closed has been
    /// replaced, and must not tell clients that their sessions are alive.
    ///
    /// The check is skipped early in a term, when learners are still connecting and the previous leader may disconnect
    /// again.
    pub(super) fn check_connected(&self, term: &Term, learners: &Learners, now: Millis) -> Option<Resignation> {
        let is_settled = now.ms_since(self.active_since) > term.limits.suspect_ms;
        (is_settled && !learners.has_quorum(term, |_| true)).then_some("too few followers are connected for a quorum")
    }
}

/// Resigns as soon as so many followers may have abandoned this leader that the others are not a quorum. Another leader
/// may exist soon, so clients must not be left waiting here.
pub(super) fn check_heartbeats(term: &Term, learners: &Learners, now: Millis) -> Option<Resignation> {
    let is_lost = |handler: &LearnerHandler| handler.lost_at(&term.limits).is_some_and(|at| now >= at);
    let has_lost_quorum = learners.iter().any(is_lost) && !learners.has_quorum(term, |handler| !is_lost(handler));
    Probe::LeaderLosesHeartbeatQuorum.reach_if(has_lost_quorum);
    has_lost_quorum.then_some("too few followers answer heartbeats for a quorum")
}

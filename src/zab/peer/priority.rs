//! Automatic handovers to a voter with a higher leader priority.
//!
//! Invariant: the wait before such a handover outlasts the term and doubles each time for that voter, so a preferred member
//! that keeps failing cannot cause constant elections.

use alloc::collections::BTreeMap;

use ids::{Millis, Sid};
use probe::Probe;

use super::{Peer, PeerMode};
use crate::leader::Priority;
use crate::message::LinkId;
use crate::outbox::Outbox;

const WAIT_MAX_MS: i64 = 600_000;
/// After this long without an automatic handover, the wait has its first value again.
const RESET_AFTER_MS: i64 = 3_600_000;
/// How long a member waives its priority after it has failed to take over. Stale DNS answers usually expire sooner.
const WAIVED_MS: i64 = 60_000;

/// This member's recent automatic handovers.
#[derive(Debug, Default)]
pub(super) struct HandoverBackoff {
    /// For each successor, the time of the last one and the wait that preceded it.
    last: BTreeMap<Sid, (Millis, i64)>,
    /// When this member was named as the successor, unless it has led since.
    pub named_at: Option<Millis>,
}

impl HandoverBackoff {
    fn wait_ms(&self, successor: Sid, first_ms: i64, now: Millis) -> i64 {
        let recent = self
            .last
            .get(&successor)
            .filter(|(at, _)| now < at.plus(RESET_AFTER_MS));
        recent.map_or(first_ms, |(_, wait_ms)| wait_ms.saturating_mul(2).min(WAIT_MAX_MS))
    }
}

impl Peer {
    /// Returns the priority to report to the leader. It is at most the default after a handover to this member has failed:
    /// that it can follow does not show that the others can reach it.
    pub fn priority_to_report(&self, configured: Priority, now: Millis) -> Priority {
        let has_failed = self
            .handover_backoff
            .named_at
            .is_some_and(|at| now < at.plus(WAIVED_MS));
        if has_failed {
            configured.min(Priority::DEFAULT)
        } else {
            configured
        }
    }

    /// Records the priority that the learner on `link` has reported.
    pub fn on_priority(&mut self, link: LinkId, priority: Priority) {
        if let PeerMode::Leading(leader) = &mut self.mode {
            leader.on_priority(link, priority);
        }
    }

    /// Records which voter, if any, could not connect to the quorum port of the learner on `link`.
    pub fn on_probed(&mut self, link: LinkId, unreached_by: Option<Sid>) {
        if let PeerMode::Leading(leader) = &mut self.mode {
            leader.on_probed(link, unreached_by);
        }
    }

    /// Returns the best voter above the priority `own` that has kept up for long enough, if this member leads.
    pub fn better_leader(&self, own: Priority, now: Millis) -> Option<Sid> {
        let PeerMode::Leading(leader) = &self.mode else {
            return None;
        };
        let wait_ms = |sid| self.handover_backoff.wait_ms(sid, self.limits.priority_wait_ms, now);
        leader.better_leader(own, wait_ms, now)
    }

    /// Starts a handover to the [`better_leader`](Peer::better_leader), if there is one, and returns it.
    pub fn hand_over_by_priority(&mut self, own: Priority, now: Millis, out: &mut Outbox) -> Option<Sid> {
        let successor = self.better_leader(own, now)?;
        let PeerMode::Leading(leader) = &mut self.mode else {
            return None;
        };
        if !leader.hand_over_to(&[successor], now, out) {
            return None;
        }
        Probe::HandoverByPriority.reach();
        let waited_ms = self
            .handover_backoff
            .wait_ms(successor, self.limits.priority_wait_ms, now);
        self.handover_backoff.last.insert(successor, (now, waited_ms));
        self.after_input(now, out);
        Some(successor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_doubles_up_to_ten_minutes_and_is_reset_after_an_hour() {
        let mut backoff = HandoverBackoff::default();
        let mut now = Millis::new(0);
        for seconds in [10, 20, 40, 80, 160, 320, 600, 600] {
            let wait_ms = backoff.wait_ms(Sid::new(1), 10_000, now);
            assert_eq!(wait_ms, seconds * 1000);
            backoff.last.insert(Sid::new(1), (now, wait_ms));
            now = now.plus(3_599_999);
        }
        assert_eq!(backoff.wait_ms(Sid::new(1), 10_000, now.plus(1)), 10_000);
    }
}

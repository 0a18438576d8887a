//! Limits how long a learner waits for its leader's first packet. Connection attempts get no answer if DNS has a stale
//! address, or if the leader can send its votes but receives nothing.
//!
//! The timeout doubles whenever a leader is tried again, so that a slow handshake, or a host's second address, still succeeds.
//! Another leader does not double it, because several unreachable winners must be tried before the first ends its yield.
//!
//! It does not apply to a leader that is known to run ZooKeeper. That leader is silent until it has a quorum, and would
//! wait for `initLimit` after its voters had left.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use ids::{Millis, Sid};
use probe::Probe;

use super::support::CONNECT_TIMEOUT_FACTOR;
use super::{Peer, PeerMode};
use crate::outbox::{Outbox, ZabEvent};
use crate::settings::ZabLimits;

/// The timer for the leader's first packet.
#[derive(Debug, Default)]
pub(super) struct FirstContact {
    deadline: Option<Millis>,
    /// The leaders for which it has expired since this member last served.
    unreached: BTreeSet<Sid>,
    /// How often it has expired for one of those again.
    repeats: u32,
}

impl FirstContact {
    /// Starts the timer for a term whose first connection attempt is at `dial_at`.
    pub fn start(&mut self, limits: &ZabLimits, leader: Sid, dial_at: Millis) {
        let doublings = self.repeats.saturating_add(self.unreached.contains(&leader).into());
        // `connect_ms` equals `init_ms` unless an operator has chosen it.
        let max_ms = if limits.connect_ms == limits.init_ms {
            limits.init_ms / 2
        } else {
            limits.connect_ms
        };
        let timeout_ms = limits
            .suspect_ms
            .saturating_mul(CONNECT_TIMEOUT_FACTOR << doublings.min(32));
        self.deadline = Some(dial_at.plus(timeout_ms.min(max_ms)));
    }

    pub fn cancel(&mut self) {
        self.deadline = None;
    }

    fn on_expired(&mut self, leader: Sid) {
        if !self.unreached.insert(leader) {
            self.repeats = self.repeats.saturating_add(1);
        }
    }
}

impl Peer {
    /// Ends the term if the leader has not sent a packet in time.
    pub(super) fn leave_unreached_leader(&mut self, now: Millis, out: &mut Outbox) {
        if self.leader().is_some() {
            self.first_contact = FirstContact::default();
        }
        if let PeerMode::Learning(learner) = &self.mode
            && self.first_contact.deadline.is_some_and(|deadline| now >= deadline)
        {
            Probe::LearnerLeavesUnreachedLeader.reach();
            let leader = learner.leader();
            self.first_contact.on_expired(leader);
            self.election.on_suspect(leader, now, &mut Vec::new());
            let reason = "the leader's quorum port does not answer; check its address in DNS, and any firewall";
            self.abandon_term(ZabEvent::LeftLeader { leader, reason }, now, out);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the timeout for `leader` in seconds, and lets it expire.
    fn time_out(timer: &mut FirstContact, connect_ms: i64, leader: u64) -> i64 {
        timer.start(
            &ZabLimits {
                connect_ms,
                ..ZabLimits::default()
            },
            Sid::new(leader),
            Millis::new(0),
        );
        timer.on_expired(Sid::new(leader));
        timer.deadline.unwrap().to_i64() / 1000
    }

    #[test]
    fn only_a_leader_that_is_tried_again_doubles_the_timeout() {
        let mut timer = FirstContact::default();
        assert_eq!(
            [5, 4, 3, 5, 2].map(|leader| time_out(&mut timer, 20_000, leader)),
            [2, 2, 2, 4, 4]
        );
    }

    #[test]
    fn the_timeout_doubles_up_to_half_of_init_limit_or_the_configured_limit() {
        for (connect_ms, expected_s) in [(20_000, [2, 4, 8, 10, 10, 10]), (60_000, [2, 4, 8, 16, 32, 60])] {
            let mut timer = FirstContact::default();
            assert_eq!(
                [1; 6].map(|leader| time_out(&mut timer, connect_ms, leader)),
                expected_s
            );
            timer.repeats = u32::MAX;
            assert_eq!(time_out(&mut timer, connect_ms, 1), expected_s[5]);
        }
    }
}

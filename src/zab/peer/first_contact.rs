//! Limits how long a learner waits for its leader's first packet. Connection attempts get no answer if DNS has a stale
//! address, or if the leader can send its votes but receives nothing.
//!
//! The timeout doubles until this member serves, so that a slow handshake, or a host's second address, still succeeds.
//!
//! It does not apply to a leader that is known to run ZooKeeper. That leader is silent until it has a quorum, and would
//! wait for `initLimit` after its voters had left.

use alloc::vec::Vec;

use ids::Millis;

use super::support::CONNECT_TIMEOUT_FACTOR;
use super::{Peer, PeerMode};
use crate::outbox::{Outbox, ZabEvent};
use crate::settings::ZabLimits;

/// The timer for the leader's first packet.
#[derive(Debug, Default)]
pub(super) struct FirstContact {
    deadline: Option<Millis>,
    /// How often it has expired since this member last served.
    timeouts: u32,
}

impl FirstContact {
    /// Starts the timer for a term whose first connection attempt is at `dial_at`.
    pub fn start(&mut self, limits: &ZabLimits, dial_at: Millis) {
        // `connect_ms` equals `init_ms` unless an operator has chosen it.
        let max_ms = if limits.connect_ms == limits.init_ms { limits.init_ms / 2 } else { limits.connect_ms };
        let timeout_ms = limits.suspect_ms.saturating_mul(CONNECT_TIMEOUT_FACTOR << self.timeouts.min(32));
        self.deadline = Some(dial_at.plus(timeout_ms.min(max_ms)));
    }

    pub fn cancel(&mut self) {
        self.deadline = None;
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
            let leader = learner.leader();
            self.first_contact.timeouts = self.first_contact.timeouts.saturating_add(1);
            self.election.on_suspect(leader, now, &mut Vec::new());
            let reason = "the leader's quorum port does not answer; check its address in DNS, and any firewall";
            self.abandon_term(ZabEvent::LeftLeader { leader, reason }, now, out);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_doubles_up_to_half_of_init_limit_or_the_configured_limit() {
        for (connect_ms, expected_s) in [(20_000, [2, 4, 8, 10, 10]), (60_000, [2, 4, 8, 16, 60])] {
            let deadline = |timeouts| {
                let mut timer = FirstContact { deadline: None, timeouts };
                timer.start(&ZabLimits { connect_ms, ..ZabLimits::default() }, Millis::new(0));
                timer.deadline.unwrap().to_i64() / 1000
            };
            assert_eq!([0, 1, 2, 3, u32::MAX].map(deadline), expected_s);
        }
    }
}

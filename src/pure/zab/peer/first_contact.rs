//! Limits how long a learner waits for its leader's first packet. Connection attempts get no answer if DNS has a stale
//! address, or if the leader can send its votes but receives nothing.
//!
//! The timeout doubles whenever a leader is tried again, so that a slow handshake, or a host's second address, still
//! succeeds. Trying a different leader does not double the timeout: several unreachable winners may have to be tried
//! while the first of them still yields.
//!
//! The timeout does not apply to a leader that is known to run ZooKeeper. That leader is silent until it has a quorum,
//! and would wait for `initLimit` after its voters had left.

use alloc::collections::BTreeSet;

use ids::Sid;

use crate::settings::{CONNECT_TIMEOUT_FACTOR, ZabLimits};

/// The bound on the doublings, which keeps the factor from overflowing.
const DOUBLINGS_MAX: u32 = 32;

/// The leaders that have not answered in time since this member last served.
#[derive(Debug, Default)]
pub(super) struct FirstContact {
    /// The leaders whose first packet has not arrived in time.
    unreached: BTreeSet<Sid>,
    /// The number of timeouts of leaders that were already in `unreached`. Each of them doubles the timeout.
    repeats: u32,
}

impl FirstContact {
    /// Returns how long to wait for the first packet of `leader`, from the first connection attempt on.
    pub(crate) fn timeout_ms(&self, limits: &ZabLimits, leader: Sid) -> i64 {
        let doublings = if self.unreached.contains(&leader) {
            self.repeats.saturating_add(1)
        } else {
            self.repeats
        };
        let factor = CONNECT_TIMEOUT_FACTOR << doublings.min(DOUBLINGS_MAX);
        let timeout_ms = limits.suspect_timeouts_ms(factor);

        // The upper bound is the operator's connect limit, or half of `initLimit` if there is none.
        let has_default_connect_limit = limits.connect_ms == limits.init_ms;
        let max_ms = if has_default_connect_limit {
            limits.init_ms / 2
        } else {
            limits.connect_ms
        };
        timeout_ms.min(max_ms)
    }

    /// Records that the first packet of `leader` has not arrived in time.
    pub(crate) fn on_expired(&mut self, leader: Sid) {
        let is_first_time = self.unreached.insert(leader);
        if !is_first_time {
            self.repeats = self.repeats.saturating_add(1);
        }
    }

    /// Returns to the shortest timeout for every leader.
    pub(crate) fn reset(&mut self) {
        *self = FirstContact::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The default of `connect_ms`, which equals `init_ms`.
    const DEFAULT_CONNECT_MS: i64 = 20_000;

    /// Returns the timeout for `leader` in seconds, and lets it expire.
    fn time_out(timer: &mut FirstContact, connect_ms: i64, leader: u64) -> i64 {
        let limits = ZabLimits {
            connect_ms,
            ..ZabLimits::default()
        };
        let timeout_ms = timer.timeout_ms(&limits, Sid::new(leader));
        timer.on_expired(Sid::new(leader));
        timeout_ms / 1000
    }

    #[test]
    fn only_a_leader_that_is_tried_again_doubles_the_timeout() {
        let mut timer = FirstContact::default();
        for (leader, expected_s) in [(5, 2), (4, 2), (3, 2), (5, 4), (2, 4)] {
            assert_eq!(
                time_out(&mut timer, DEFAULT_CONNECT_MS, leader),
                expected_s,
                "leader {leader}"
            );
        }
    }

    #[test]
    fn the_timeout_doubles_up_to_half_of_init_limit_or_the_configured_limit() {
        let leader = 1;
        for (connect_ms, timeouts_s) in [
            (DEFAULT_CONNECT_MS, [2, 4, 8, 10, 10, 10]),
            (60_000, [2, 4, 8, 16, 32, 60]),
        ] {
            let mut timer = FirstContact::default();
            for expected_s in timeouts_s {
                assert_eq!(time_out(&mut timer, connect_ms, leader), expected_s);
            }

            let [.., longest_s] = timeouts_s;
            timer.repeats = u32::MAX;
            assert_eq!(time_out(&mut timer, connect_ms, leader), longest_s);
        }
    }
}

//! Backoff for a learner that fetches its leader's state again and again, for example because its disk is full.
//!
//! Each transfer costs the leader a traversal of its tree, and keeps the leader from writing its own snapshot.
//!
//! Invariant: a connection is delayed only after two failures with the same leader, so a member that can catch up with
//! another leader never waits. A waiting member receives no pings and cannot notice the leader's death, so it joins any
//! election that another voter starts.

use ids::{Millis, Sid};

/// The pause after the second failure. It doubles with each further one.
const PAUSE_FIRST_MS: i64 = 1_000;
/// The longest pause, which is also how long a member may need to notice that the cause is gone.
const PAUSE_MAX_MS: i64 = 30_000;
/// If a failure comes at least this long after the end of the last pause, the earlier failures are forgotten.
const FORGET_AFTER_MS: i64 = 600_000;

/// The recent failures to get a usable state from one leader.
#[derive(Debug, Default)]
pub(super) struct FetchBackoff {
    leader: Option<Sid>,
    pause_ms: i64,
    not_before: Millis,
    /// When the current term began, if it began with a pause.
    waits_since: Option<Millis>,
}

impl FetchBackoff {
    /// Records that a snapshot from `leader` could not be adopted, or that another is needed because the trees differ.
    pub(crate) fn on_failure(&mut self, leader: Sid, now: Millis) {
        let is_repeated = self.leader == Some(leader) && now < self.not_before.plus(FORGET_AFTER_MS);
        let pause_ms = if is_repeated {
            (self.pause_ms * 2).clamp(PAUSE_FIRST_MS, PAUSE_MAX_MS)
        } else {
            0
        };
        *self = FetchBackoff {
            leader: Some(leader),
            pause_ms,
            not_before: now.plus(pause_ms),
            waits_since: None,
        };
    }

    /// Called when a term under `leader` begins. Returns how long to wait before connecting.
    pub(crate) fn begin_term(&mut self, leader: Sid, now: Millis) -> i64 {
        let must_wait = self.leader == Some(leader) && now < self.not_before;
        if !must_wait {
            self.waits_since = None;
            return 0;
        }
        self.waits_since = Some(now);
        self.not_before.to_i64() - now.to_i64()
    }

    /// Returns whether this term's pause is still running, and began at least `at_least_ms` ago.
    pub(crate) fn has_waited(&self, at_least_ms: i64, now: Millis) -> bool {
        now < self.not_before && self.waits_since.is_some_and(|since| now >= since.plus(at_least_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_a_limit_and_apply_to_one_leader() {
        let leader = Sid::new(1);
        let other = Sid::new(2);
        let mut backoff = FetchBackoff::default();
        let mut now = Millis::new(0);

        for expected_ms in [0, 1_000, 2_000, 4_000, 8_000, 16_000, 30_000, 30_000] {
            backoff.on_failure(leader, now);
            assert_eq!(backoff.begin_term(leader, now), expected_ms);
            assert_eq!(backoff.begin_term(other, now), 0);
            now = now.plus(expected_ms);
        }

        now = now.plus(FORGET_AFTER_MS);
        backoff.on_failure(leader, now);
        assert_eq!(backoff.begin_term(leader, now), 0);
    }
}

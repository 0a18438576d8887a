//! Backoff for a learner that fetches its leader's state again and again, for example because its disk is full.
//!
//! Each transfer costs the leader a traversal of its tree, and keeps it from writing its own snapshot.
//!
//! Invariant: a connection is delayed only after two failures with the same leader, so a member that can catch up with
//! another leader never waits.

use ids::{Millis, Sid};

/// The pause after the second failure. It doubles with each further one.
const PAUSE_FIRST_MS: i64 = 1_000;
/// The longest pause, which is also how long a member may need to notice that the cause is gone.
const PAUSE_MAX_MS: i64 = 30_000;
/// A failure that comes this long after the end of the last pause counts as the first.
const FORGET_AFTER_MS: i64 = 600_000;

/// The recent failures to get a usable state from one leader.
#[derive(Debug, Default)]
pub(super) struct FetchBackoff {
    leader: Option<Sid>,
    pause_ms: i64,
    not_before: Millis,
}

impl FetchBackoff {
    /// Records that a state from `leader` could not be adopted, or that it must be fetched because the trees differ.
    pub fn on_failure(&mut self, leader: Sid, now: Millis) {
        let is_repeated = self.leader == Some(leader) && now < self.not_before.plus(FORGET_AFTER_MS);
        let pause_ms = if is_repeated { (self.pause_ms * 2).clamp(PAUSE_FIRST_MS, PAUSE_MAX_MS) } else { 0 };
        *self = FetchBackoff { leader: Some(leader), pause_ms, not_before: now.plus(pause_ms) };
    }

    /// Returns how long to wait before connecting to `leader`.
    pub fn remaining_ms(&self, leader: Sid, now: Millis) -> i64 {
        if self.leader == Some(leader) { (self.not_before.to_i64() - now.to_i64()).max(0) } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_a_limit_and_apply_to_one_leader() {
        let (leader, other) = (Sid::new(1), Sid::new(2));
        let (mut backoff, mut now) = (FetchBackoff::default(), Millis::new(0));
        for expected_ms in [0, 1_000, 2_000, 4_000, 8_000, 16_000, 30_000, 30_000] {
            backoff.on_failure(leader, now);
            assert_eq!((backoff.remaining_ms(leader, now), backoff.remaining_ms(other, now)), (expected_ms, 0));
            now = now.plus(expected_ms);
        }
        now = now.plus(FORGET_AFTER_MS);
        backoff.on_failure(leader, now);
        assert_eq!(backoff.remaining_ms(leader, now), 0);
    }
}

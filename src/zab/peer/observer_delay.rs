//! Random delays for observers, so that hundreds of them do not reconnect at once after losing their leader.
//!
//! An observer waits up to `observer_election_ms` before asking which member leads, and up to `observer_reconnect_ms`
//! before connecting. Voters never wait, and no member waits after a handover.
//!
//! The generator is seeded from the random id that the member was given at startup.

use ids::{Millis, Sid};

use super::Peer;
use crate::origin::EnsembleId;

/// The current delay, and the generator for later ones.
#[derive(Debug)]
pub(super) struct ObserverDelay {
    seed: u64,
    until: Option<Millis>,
}

impl ObserverDelay {
    pub fn new(me: Sid, by_chance: EnsembleId) -> ObserverDelay {
        ObserverDelay {
            seed: by_chance.to_u64() ^ me.to_u64().rotate_left(32),
            until: None,
        }
    }

    /// Returns whether the delay before the election is still running.
    pub fn is_running(&mut self, now: Millis) -> bool {
        self.until = self.until.filter(|until| now < *until);
        self.until.is_some()
    }

    /// Returns a random delay below `max_ms`, or 0 if that is 0. The generator is SplitMix64.
    fn draw(&mut self, max_ms: i64) -> i64 {
        self.seed = self.seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.seed ^ (self.seed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        // Drop one bit, so that the value is not negative.
        let bits = ((mixed ^ (mixed >> 31)) >> 1).cast_signed();
        bits.checked_rem(max_ms).unwrap_or(0)
    }
}

impl Peer {
    /// Starts an observer's delay before the election, after it lost its leader.
    pub(super) fn delay_election(&mut self, now: Millis) {
        if self.is_observer() && self.successor.is_none() {
            self.delay.until = Some(now.plus(self.delay.draw(self.limits.observer_election_ms)));
        }
    }

    /// Returns how long to wait before connecting to an elected leader, in ms.
    pub(super) fn connect_delay_ms(&mut self) -> i64 {
        if self.is_observer() {
            self.delay.draw(self.limits.observer_reconnect_ms)
        } else {
            0
        }
    }
}

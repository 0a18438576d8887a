//! Random delays for observers, so that hundreds of them do not reconnect at once after losing their leader.
//!
//! An observer waits up to `observer_election_ms` before asking which member leads, and up to `observer_reconnect_ms`
//! before connecting. Voters never wait, and no member waits after a handover.
//!
//! The generator is seeded from the random id that the member was given at startup.

use ids::Sid;

use crate::origin::EnsembleId;

/// The generator of an observer's delays.
#[derive(Debug)]
pub(super) struct ObserverDelay {
    state: u64,
}

impl ObserverDelay {
    /// Seeds the generator, so that members differ even if they were given the same `random_id`.
    pub(crate) fn new(me: Sid, random_id: EnsembleId) -> ObserverDelay {
        ObserverDelay {
            state: random_id.to_u64() ^ me.to_u64().rotate_left(32),
        }
    }

    /// Returns a random delay below `max_ms`, or 0 if that is 0.
    pub(crate) fn draw(&mut self, max_ms: i64) -> i64 {
        // Drop one bit, so that the value is not negative.
        let random = (self.next_u64() >> 1).cast_signed();
        random.checked_rem(max_ms).unwrap_or(0)
    }

    /// Returns the next output of SplitMix64.
    fn next_u64(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.state ^ (self.state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}

//! Bounds the memory in the buffers of one thread's clients.
//!
//! A large frame first waits for the others to pass, so that a short burst of them disconnects no client.
//!
//! Near the bound, the clients that hold the most are disconnected, whichever client caused the excess. A few slow
//! clients therefore cannot keep the others out. Small amounts are not counted, so ordinary requests cost nothing here.
//!
//! Invariant: an evicted client's memory counts until its task has freed it. While the total is above the bound, such a
//! task is about to run, and the others receive nothing.

use std::collections::BTreeSet;

use ids::Millis;

use crate::core::SessionKey;

/// Memory is counted in whole multiples of this many bytes.
const UNIT_BYTES: usize = 16 * 1024;
/// The part of the limit that clients may hold. The rest is for free blocks, in the buffer pool and in the allocator.
const HELD_EIGHTHS_MAX: usize = 7;
/// The part from which clients are evicted. It is lower, so that the other clients seldom have to wait for that.
const EVICTION_EIGHTHS: usize = 6;
/// The part above which large frames wait. It is low because a request is copied for the member, and for a move.
const ADMISSION_EIGHTHS: usize = 2;
/// Frames and clients with this many bytes are large. A client whose frame waits holds less of it.
pub const LARGE_BYTES: usize = 256 * 1024;
/// The longest wait of a client. After that, the memory is taken to belong to slow clients, which eviction removes.
const WAIT_MAX_MS: i64 = 2_000;
/// After this long without a large frame, a client waits again.
const BURST_GAP_MS: i64 = 5_000;

/// The clients that hold memory.
#[derive(Default)]
pub struct Memory {
    /// The clients that have not been evicted.
    holders: BTreeSet<(usize, SessionKey)>,
    total_bytes: usize,
    /// The part of the total that evicted clients hold.
    evicted_bytes: usize,
    /// The part of the total that large clients hold.
    large_bytes: usize,
}

/// Decides when one client may receive a large frame.
#[derive(Default)]
pub struct Admission {
    /// The first and the last of the recent attempts, none of which has found room.
    crowded: Option<(Millis, Millis)>,
}

impl Admission {
    pub fn admits(&mut self, has_room: bool, now: Millis) -> bool {
        let since = self
            .crowded
            .filter(|(_, last)| now < last.plus(BURST_GAP_MS))
            .map_or(now, |(first, _)| first);
        self.crowded = (!has_room).then_some((since, now));
        has_room || now >= since.plus(WAIT_MAX_MS)
    }
}

/// Returns the part of `bytes` that is counted.
pub fn counted(bytes: usize) -> usize {
    bytes - bytes % UNIT_BYTES
}

fn large(bytes: usize) -> usize {
    if bytes >= LARGE_BYTES { bytes } else { 0 }
}

impl Memory {
    /// Records that a client's counted memory has changed.
    pub fn update(&mut self, key: SessionKey, before_bytes: usize, after_bytes: usize) {
        self.large_bytes = self.large_bytes - large(before_bytes) + large(after_bytes);
        self.total_bytes -= before_bytes;
        if !self.holders.remove(&(before_bytes, key)) {
            self.evicted_bytes -= before_bytes;
        }
        if after_bytes > 0 {
            self.holders.insert((after_bytes, key));
            self.total_bytes += after_bytes;
        }
    }

    /// If the clients that remain are near the limit, evicts the one that holds the most, and returns it.
    pub fn evict(&mut self, limit_bytes: usize) -> Option<SessionKey> {
        if self.total_bytes - self.evicted_bytes <= limit_bytes / 8 * EVICTION_EIGHTHS {
            return None;
        }
        let (bytes, key) = self.holders.pop_last()?;
        self.evicted_bytes += bytes;
        Some(key)
    }

    /// Returns whether the others leave room for a large frame of a client that holds `own_bytes`.
    pub fn has_room(&self, own_bytes: usize, limit_bytes: usize) -> bool {
        self.large_bytes - large(own_bytes) < limit_bytes / 8 * ADMISSION_EIGHTHS
    }

    /// Returns whether clients must wait until evicted ones have freed their memory.
    pub fn is_exhausted(&self, limit_bytes: usize) -> bool {
        self.evicted_bytes > 0 && self.total_bytes > limit_bytes / 8 * HELD_EIGHTHS_MAX
    }

    pub fn total_bytes(&self) -> usize {
        self.total_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: all frames of a burst were received at once, and healthy clients were evicted.
    #[test]
    fn a_large_frame_waits_only_for_other_large_clients() {
        let mut memory = Memory::default();
        let limit = 16 * LARGE_BYTES;
        let frame = 4 * LARGE_BYTES;
        for key in 1..10 {
            memory.update(SessionKey(key), 0, LARGE_BYTES / 2);
        }
        memory.update(SessionKey(0), 0, frame);
        assert_eq!([0, frame].map(|own| memory.has_room(own, limit)), [false, true]);
        memory.update(SessionKey(0), frame, 0);
        assert!(memory.has_room(0, limit));
    }

    #[test]
    fn a_client_waits_only_once_for_memory_that_stays_in_use() {
        let mut admission = Admission::default();
        let attempts = [
            (false, 0),
            (false, 1_999),
            (false, 2_000),
            (false, 2_001),
            (true, 2_002),
            (false, 2_003),
        ];
        let admitted = attempts.map(|(has_room, ms)| admission.admits(has_room, Millis::new(ms)));
        assert_eq!(admitted, [false, false, true, true, true, false]);
        assert!(!admission.admits(false, Millis::new(10_000)), "this is another burst");
    }

    #[test]
    fn the_memory_of_an_evicted_client_counts_until_it_is_freed() {
        let mut memory = Memory::default();
        let large = SessionKey(0);
        let small = SessionKey(1);
        memory.update(large, 0, 60);
        memory.update(small, 0, 5);
        assert_eq!(
            (memory.evict(80), memory.evict(80), memory.is_exhausted(80)),
            (Some(large), None, false)
        );
        memory.update(small, 5, 30);
        assert_eq!((memory.evict(80), memory.is_exhausted(80)), (None, true));
        memory.update(large, 60, 0);
        assert_eq!((memory.total_bytes(), memory.is_exhausted(80)), (30, false));
    }
}

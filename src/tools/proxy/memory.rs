//! Bounds the memory in the buffers of one thread's clients.
//!
//! A client with a large frame first waits while other large clients hold much memory. A short burst of large frames is
//! thus spread out over time, and disconnects no client.
//!
//! Near the bound, the clients that hold the most are disconnected, whichever client caused the excess. A few slow
//! clients therefore cannot keep the others out. Small amounts are not counted, so ordinary requests cost nothing here.
//!
//! Invariant: an evicted client's memory counts until its task has freed it. If the total exceeds the bound, an evicted
//! client's task is about to run, and the other clients receive no data until it has.

use std::collections::BTreeSet;

use ids::Millis;

use crate::core::SessionKey;

/// Memory is counted in whole multiples of this many bytes.
const UNIT_BYTES: usize = 16 * 1024;
/// The eighths of the limit that clients may hold. The rest is for free blocks in the buffer pool and the allocator.
const HELD_EIGHTHS_MAX: usize = 7;
/// The eighths of the limit from which clients are evicted. Starting early means that the others seldom have to wait.
const EVICTION_EIGHTHS: usize = 6;
/// A large frame waits while other large clients hold at least this many eighths of the limit. The value is low because
/// a request is also copied twice: into the member's connection, and to repeat it after a move.
const ADMISSION_EIGHTHS: usize = 2;
/// A frame of at least this many bytes is large, and so is a client that holds this much. While a large frame waits,
/// its client has received less than this much of it.
pub(crate) const LARGE_BYTES: usize = 256 * 1024;
/// The longest time for which a large frame waits. Memory that is still in use after that probably belongs to slow
/// clients, which eviction removes.
const WAIT_MAX_MS: i64 = 2_000;
/// The gap that separates two bursts of large frames. Once a client has waited for [`WAIT_MAX_MS`], its further frames
/// pass at once while memory stays scarce. After this long without an attempt, its next large frame has to wait again.
const BURST_GAP_MS: i64 = 5_000;

/// The clients that hold memory.
#[derive(Default)]
pub(crate) struct Memory {
    /// The bytes and the key of each client that has not been evicted, so that the largest sorts last.
    holders: BTreeSet<(usize, SessionKey)>,
    total_bytes: usize,
    /// The part of the total that evicted clients hold.
    evicted_bytes: usize,
    /// The part of the total that large clients hold.
    large_bytes: usize,
}

/// Decides when one client may receive a large frame.
#[derive(Default)]
pub(crate) struct LargeFrameGate {
    /// The client's current series of attempts that have found no room. `None` if the last attempt found room, or there
    /// was none.
    wait: Option<Wait>,
}

/// A series of attempts that have found no room.
#[derive(Clone, Copy)]
struct Wait {
    since: Millis,
    last_attempt: Millis,
}

impl LargeFrameGate {
    /// Records an attempt, and returns whether the frame may be received: if there is room, or it has waited long
    /// enough.
    pub(crate) fn try_admit(&mut self, has_room: bool, now: Millis) -> bool {
        if has_room {
            self.wait = None;
            return true;
        }

        let since = match self.wait {
            Some(wait) if now < wait.last_attempt.plus(BURST_GAP_MS) => wait.since,
            _ => now,
        };
        self.wait = Some(Wait {
            since,
            last_attempt: now,
        });
        now >= since.plus(WAIT_MAX_MS)
    }
}

/// Returns the part of `bytes` that is counted.
pub(crate) fn counted(bytes: usize) -> usize {
    bytes - bytes % UNIT_BYTES
}

/// Returns what a client with `bytes` adds to the memory of large clients.
fn large_part(bytes: usize) -> usize {
    if bytes >= LARGE_BYTES { bytes } else { 0 }
}

impl Memory {
    /// Records that a client's counted memory has changed.
    pub(crate) fn update(&mut self, key: SessionKey, before_bytes: usize, after_bytes: usize) {
        self.large_bytes = self.large_bytes - large_part(before_bytes) + large_part(after_bytes);
        self.total_bytes -= before_bytes;
        let was_evicted = !self.holders.remove(&(before_bytes, key));
        if was_evicted {
            self.evicted_bytes -= before_bytes;
        }
        if after_bytes > 0 {
            self.holders.insert((after_bytes, key));
            self.total_bytes += after_bytes;
        }
    }

    /// If the clients that remain are near the limit, evicts the one that holds the most, and returns it.
    pub(crate) fn evict(&mut self, limit_bytes: usize) -> Option<SessionKey> {
        if self.total_bytes - self.evicted_bytes <= limit_bytes / 8 * EVICTION_EIGHTHS {
            return None;
        }
        let (bytes, key) = self.holders.pop_last()?;
        self.evicted_bytes += bytes;
        Some(key)
    }

    /// Returns whether the others leave room for a large frame of a client that holds `own_bytes`.
    pub(crate) fn has_room(&self, own_bytes: usize, limit_bytes: usize) -> bool {
        self.large_bytes - large_part(own_bytes) < limit_bytes / 8 * ADMISSION_EIGHTHS
    }

    /// Returns whether a client that has read `ahead_bytes` ahead may read more: until that is as much as is still free.
    /// Reading ahead therefore evicts no client, and leaves room for the next.
    pub(crate) fn has_room_to_read_ahead(&self, ahead_bytes: usize, limit_bytes: usize) -> bool {
        self.total_bytes + ahead_bytes < limit_bytes / 8 * EVICTION_EIGHTHS
    }

    /// Returns whether clients must wait until evicted ones have freed their memory.
    pub(crate) fn is_exhausted(&self, limit_bytes: usize) -> bool {
        self.evicted_bytes > 0 && self.total_bytes > limit_bytes / 8 * HELD_EIGHTHS_MAX
    }

    /// Returns the counted memory of all clients, including the evicted ones that have not freed theirs.
    pub(crate) fn total_bytes(&self) -> usize {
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
        assert!(!memory.has_room(0, limit));
        assert!(memory.has_room(frame, limit), "its own memory does not count");

        memory.update(SessionKey(0), frame, 0);
        assert!(memory.has_room(0, limit));
    }

    #[test]
    fn a_client_waits_only_once_for_memory_that_stays_in_use() {
        let mut gate = LargeFrameGate::default();
        let admits_with_room = |gate: &mut LargeFrameGate, ms| gate.try_admit(true, Millis::new(ms));
        let admits_without_room = |gate: &mut LargeFrameGate, ms| gate.try_admit(false, Millis::new(ms));
        assert!(!admits_without_room(&mut gate, 0));
        assert!(!admits_without_room(&mut gate, WAIT_MAX_MS - 1));
        assert!(admits_without_room(&mut gate, WAIT_MAX_MS));
        assert!(admits_without_room(&mut gate, WAIT_MAX_MS + 1));

        // An attempt that finds room ends the wait.
        assert!(admits_with_room(&mut gate, WAIT_MAX_MS + 2));
        assert!(!admits_without_room(&mut gate, WAIT_MAX_MS + 3));
        assert!(
            !admits_without_room(&mut gate, 2 * BURST_GAP_MS),
            "this is another burst"
        );
    }

    #[test]
    fn the_memory_of_an_evicted_client_counts_until_it_is_freed() {
        let mut memory = Memory::default();
        let large = SessionKey(0);
        let small = SessionKey(1);
        // With this limit, clients are evicted above 60 bytes, and must wait for evicted ones above 70.
        let limit = 80;
        memory.update(large, 0, 60);
        memory.update(small, 0, 5);
        assert_eq!(memory.evict(limit), Some(large));
        assert_eq!(memory.evict(limit), None);
        assert!(!memory.is_exhausted(limit));

        memory.update(small, 5, 30);
        assert_eq!(memory.evict(limit), None);
        assert!(memory.is_exhausted(limit));

        memory.update(large, 60, 0);
        assert_eq!(memory.total_bytes(), 30);
        assert!(!memory.is_exhausted(limit));
    }
}

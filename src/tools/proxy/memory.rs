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
use net::conn::may_read_ahead;

use crate::core::SessionKey;

/// Memory is counted in whole multiples of this many bytes.
const UNIT_BYTES: usize = 16 * 1024;
/// The eighths of the limit that clients may hold. The rest is for free blocks in the buffer pool and the allocator.
const HELD_EIGHTHS_MAX: usize = 7;
/// The eighths of the limit from which clients are evicted. Starting early means that the others seldom have to wait.
const EVICTION_EIGHTHS: usize = 6;
/// A large frame waits while other large clients hold at least this many eighths of the limit. The value is low because
/// a request is also copied twice: into the member's connection, and to repeat it after a move. The reply for which it
/// has waited may still be unsent then.
const ADMISSION_EIGHTHS: usize = 1;
/// A frame of at least this many bytes is large, and so is a client that holds this much besides what waits.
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

/// The counted memory of one client.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Held {
    bytes: usize,
    /// What the client adds to the memory of large clients.
    large_bytes: usize,
}

impl Held {
    /// Counts a client's `passing_bytes`, which become free by themselves, and its `waiting_bytes`, which stay until a
    /// frame is admitted. Only the former make a client large, or waiting clients would keep each other waiting.
    pub(crate) fn new(passing_bytes: usize, waiting_bytes: usize) -> Held {
        let counted = |bytes| bytes - bytes % UNIT_BYTES;
        let is_large = passing_bytes >= LARGE_BYTES;
        Held {
            bytes: counted(passing_bytes + waiting_bytes),
            large_bytes: if is_large { counted(passing_bytes) } else { 0 },
        }
    }
}

impl Memory {
    /// Records that a client's counted memory has changed.
    pub(crate) fn update(&mut self, key: SessionKey, before: Held, after: Held) {
        self.large_bytes = self.large_bytes - before.large_bytes + after.large_bytes;
        self.total_bytes -= before.bytes;
        let was_evicted = !self.holders.remove(&(before.bytes, key));
        if was_evicted {
            self.evicted_bytes -= before.bytes;
        }
        if after.bytes > 0 {
            self.holders.insert((after.bytes, key));
            self.total_bytes += after.bytes;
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

    /// Returns whether the others leave room for a large frame of a client that holds `own`.
    pub(crate) fn has_room(&self, own: Held, limit_bytes: usize) -> bool {
        self.large_bytes - own.large_bytes < limit_bytes / 8 * ADMISSION_EIGHTHS
    }

    /// Returns whether a client that has read `ahead_bytes` ahead may read more, without causing an eviction.
    pub(crate) fn has_room_to_read_ahead(&self, ahead_bytes: usize, limit_bytes: usize) -> bool {
        let free_bytes = (limit_bytes / 8 * EVICTION_EIGHTHS).saturating_sub(self.total_bytes);
        may_read_ahead(ahead_bytes, free_bytes)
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

    fn held(bytes: usize) -> Held {
        Held::new(bytes, 0)
    }

    /// Regression: all frames of a burst were received at once, and healthy clients were evicted.
    #[test]
    fn a_large_frame_waits_only_for_other_large_clients() {
        let mut memory = Memory::default();
        let limit = 16 * LARGE_BYTES;
        let frame = 4 * LARGE_BYTES;
        for key in 1..10 {
            memory.update(SessionKey(key), held(0), held(LARGE_BYTES / 2));
        }
        memory.update(SessionKey(0), held(0), held(frame));
        assert!(!memory.has_room(held(0), limit));
        assert!(memory.has_room(held(frame), limit), "its own memory does not count");

        memory.update(SessionKey(0), held(frame), held(0));
        assert!(memory.has_room(held(0), limit));
    }

    /// Regression: the buffers of clients that waited in both directions made them large, so none was admitted.
    #[test]
    fn waiting_clients_do_not_keep_each_other_waiting() {
        let mut memory = Memory::default();
        for key in 0..8 {
            memory.update(SessionKey(key), held(0), Held::new(0, LARGE_BYTES));
        }
        assert!(memory.has_room(held(0), 16 * LARGE_BYTES));
        assert_eq!(memory.total_bytes(), 8 * LARGE_BYTES);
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
        // With this limit, clients are evicted above 60 units, and must wait for evicted ones above 70.
        let limit = 80 * UNIT_BYTES;
        memory.update(large, held(0), held(60 * UNIT_BYTES));
        memory.update(small, held(0), held(5 * UNIT_BYTES));
        assert_eq!(memory.evict(limit), Some(large));
        assert_eq!(memory.evict(limit), None);
        assert!(!memory.is_exhausted(limit));

        memory.update(small, held(5 * UNIT_BYTES), held(30 * UNIT_BYTES));
        assert_eq!(memory.evict(limit), None);
        assert!(memory.is_exhausted(limit));

        memory.update(large, held(60 * UNIT_BYTES), held(0));
        assert_eq!(memory.total_bytes(), 30 * UNIT_BYTES);
        assert!(!memory.is_exhausted(limit));
    }
}

//! Bounds the memory in the buffers of one thread's clients.
//!
//! Near the bound, the clients that hold the most are disconnected, whichever client caused the excess. A few slow
//! clients therefore cannot keep the others out. Small amounts are not counted, so ordinary requests cost nothing here.
//!
//! Invariant: an evicted client's memory counts until its task has freed it. While the total is above the bound, such a
//! task is about to run, and the others receive nothing.

use std::collections::BTreeSet;

use crate::core::SessionKey;

/// Memory is counted in whole multiples of this many bytes.
const UNIT_BYTES: usize = 16 * 1024;
/// The part of the limit that clients may hold. The rest is for free blocks, in the buffer pool and in the allocator.
const HELD_EIGHTHS_MAX: usize = 7;
/// The part from which clients are evicted. It is lower, so that the other clients seldom have to wait for that.
const EVICTION_EIGHTHS: usize = 6;

/// The clients that hold memory.
#[derive(Default)]
pub struct Memory {
    /// The clients that have not been evicted.
    holders: BTreeSet<(usize, SessionKey)>,
    total_bytes: usize,
    /// The part of the total that evicted clients hold.
    evicted_bytes: usize,
}

/// Returns the part of `bytes` that is counted.
pub fn counted(bytes: usize) -> usize {
    bytes - bytes % UNIT_BYTES
}

impl Memory {
    /// Records that a client's counted memory has changed.
    pub fn update(&mut self, key: SessionKey, before_bytes: usize, after_bytes: usize) {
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

    #[test]
    fn the_memory_of_an_evicted_client_counts_until_it_is_freed() {
        let (mut memory, large, small) = (Memory::default(), SessionKey(0), SessionKey(1));
        memory.update(large, 0, 60);
        memory.update(small, 0, 5);
        assert_eq!((memory.evict(80), memory.evict(80), memory.is_exhausted(80)), (Some(large), None, false));
        memory.update(small, 5, 30);
        assert_eq!((memory.evict(80), memory.is_exhausted(80)), (None, true));
        memory.update(large, 60, 0);
        assert_eq!((memory.total_bytes(), memory.is_exhausted(80)), (30, false));
    }
}

//! Stores records in chunks of slots, under ids that never change. It holds nodes, ACL lists and watches.
//!
//! A chunk's memory is freed with its last value, and compaction packs a chunk that has lost many. After an operator has
//! deleted leaked nodes, their memory can therefore hold other data.
//!
//! Invariant: growing an arena copies no values. The id of a new value depends only on earlier inserts and removals,
//! never on compaction, so all clones of a tree assign the same ids.

mod chunk;
mod offsets;

use alloc::vec::Vec;
use core::ops::{Index, IndexMut};

use crate::compaction::region::Region;
use chunk::Chunk;
use offsets::{CHUNK_LEN, Offsets};

/// Slots of `T`. A free one that has memory holds the default value.
#[derive(Clone, Debug)]
pub(crate) struct Arena<T> {
    /// The slots of each chunk. Lookups read nothing else.
    chunks: Vec<Chunk<T>>,
    usage: Vec<ChunkUsage>,
    /// The indexes of the chunks that are not full. The next value goes into the last of them.
    non_full: Vec<usize>,
    /// All ids that were ever assigned are below this.
    bound: u32,
    count: u32,
}

/// Which slots of a chunk have a value.
#[derive(Clone, Copy, Debug, Default)]
struct ChunkUsage {
    used: Offsets,
    /// Whether the chunk has been full since it was last freed.
    was_full: bool,
}

impl<T: Default> Arena<T> {
    /// Creates an arena without allocating.
    pub(crate) fn new() -> Arena<T> {
        Arena {
            chunks: Vec::new(),
            usage: Vec::new(),
            non_full: Vec::new(),
            bound: 0,
            count: 0,
        }
    }

    /// Returns the number of values.
    pub(crate) fn len(&self) -> u32 {
        self.count
    }

    /// Returns one more than the greatest id ever assigned.
    pub(crate) fn id_bound(&self) -> u32 {
        self.bound
    }

    /// Stores a value in a free slot, and returns its id.
    pub(crate) fn insert(&mut self, value: T) -> u32 {
        let chunk = self.chunk_with_room();
        let usage = &mut self.usage[chunk];
        let offset = usage.used.insert_lowest();
        if usage.used.is_full() {
            usage.was_full = true;
            self.non_full.pop();
        }

        let id = u32::try_from(chunk * CHUNK_LEN + offset).unwrap_or(u32::MAX);
        assert!(id < u32::MAX, "the ids are exhausted");
        *self.slot_mut(id) = value;

        self.bound = self.bound.max(id + 1);
        self.count += 1;
        id
    }

    /// Frees a value's slot, and returns the value.
    pub(crate) fn remove(&mut self, id: u32) -> T {
        assert!(self.contains(id), "slot {id} is in use");
        let value = core::mem::take(self.slot_mut(id));

        let (chunk, offset) = position(id);
        let usage = &mut self.usage[chunk];
        if usage.used.is_full() {
            self.non_full.push(chunk);
        }
        usage.used.remove(offset);

        // Free an empty chunk only if all of its slots were used. Otherwise a single value that is created and deleted
        // repeatedly would allocate the chunk each time.
        if usage.used.len() == 0 && usage.was_full {
            self.chunks[chunk] = Chunk::Unallocated;
            usage.was_full = false;
        }
        self.count -= 1;
        value
    }

    /// Returns the value, or `None` for a free slot.
    #[inline]
    pub(crate) fn get(&self, id: u32) -> Option<&T> {
        let (chunk, offset) = position(id);
        self.contains(id).then(|| self.chunks[chunk].slot(offset))?
    }

    /// Returns the value for a change, or `None` for a free slot.
    pub(crate) fn get_mut(&mut self, id: u32) -> Option<&mut T> {
        self.contains(id).then(|| self.slot_mut(id))
    }

    /// Packs a chunk if it is sparse, and moves it out of `region`. Returns the number of bytes copied, or `None` if
    /// there are not that many chunks.
    pub(crate) fn compact_chunk(&mut self, chunk: usize, region: Region) -> Option<usize> {
        let used = &self.usage.get(chunk)?.used;
        let chunk = &mut self.chunks[chunk];
        if !chunk.is_sparse(used) && !chunk.is_in(region) {
            return Some(0);
        }
        chunk.rebuild(used);
        Some(used.len() * size_of::<T>())
    }

    /// Packs all sparse chunks at once.
    pub(crate) fn pack(&mut self) {
        for (chunk, usage) in self.chunks.iter_mut().zip(&self.usage) {
            if chunk.is_sparse(&usage.used) {
                chunk.rebuild(&usage.used);
            }
        }
    }

    /// Returns the number of slots that have memory.
    #[cfg(test)]
    pub(crate) fn capacity(&self) -> usize {
        self.chunks.iter().map(Chunk::capacity).sum()
    }

    #[inline]
    fn contains(&self, id: u32) -> bool {
        let (chunk, offset) = position(id);
        self.usage.get(chunk).is_some_and(|usage| usage.used.contains(offset))
    }

    /// Returns a chunk that has a free slot, and memory for all of its slots.
    fn chunk_with_room(&mut self) -> usize {
        if self.non_full.is_empty() {
            self.non_full.push(self.chunks.len());
            self.chunks.push(Chunk::Unallocated);
            self.usage.push(ChunkUsage::default());
        }
        let chunk = self.non_full[self.non_full.len() - 1];
        self.chunks[chunk].make_whole();
        chunk
    }

    #[inline]
    fn slot_mut(&mut self, id: u32) -> &mut T {
        #[cfg(test)]
        crate::tests::effort::visit();
        let (chunk, offset) = position(id);
        self.chunks[chunk].slot_mut(offset).expect("a value's slot has memory")
    }
}

impl<T: Default> Index<u32> for Arena<T> {
    type Output = T;

    #[inline]
    fn index(&self, id: u32) -> &T {
        #[cfg(test)]
        crate::tests::effort::visit();
        debug_assert!(self.contains(id), "slot {id} is in use");
        let (chunk, offset) = position(id);
        self.chunks[chunk].slot(offset).expect("a value's slot has memory")
    }
}

impl<T: Default> IndexMut<u32> for Arena<T> {
    #[inline]
    fn index_mut(&mut self, id: u32) -> &mut T {
        debug_assert!(self.contains(id), "slot {id} is in use");
        self.slot_mut(id)
    }
}

/// Returns the chunk of an id, and its offset there.
#[inline]
fn position(id: u32) -> (usize, usize) {
    (id as usize / CHUNK_LEN, id as usize % CHUNK_LEN)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// Inserts values that equal their id.
    fn fill(arena: &mut Arena<u32>, count: usize) -> Vec<u32> {
        let mut insert = || {
            let id = arena.insert(0);
            arena[id] = id;
            id
        };
        (0..count).map(|_| insert()).collect()
    }

    fn compact(arena: &mut Arena<u32>) {
        for region in Region::all() {
            let mut chunk = 0;
            while arena.compact_chunk(chunk, region).is_some() {
                chunk += 1;
            }
        }
    }

    #[test]
    fn freed_slots_are_used_again() {
        let mut arena = Arena::new();
        let ids = fill(&mut arena, CHUNK_LEN + 2);
        arena.remove(ids[5]);
        arena.remove(ids[7]);
        assert!(arena.get(ids[5]).is_none());
        assert!(arena.get(u32::MAX).is_none());
        let reused = fill(&mut arena, 3);
        let never_used = arena.id_bound() - 1;
        assert_eq!(reused, [ids[5], ids[7], never_used]);
        assert_eq!(arena.len() as usize, CHUNK_LEN + 3);
    }

    /// Regression: after many leaked values were deleted, their slots stayed allocated, in addition to the data that
    /// later filled the memory limit.
    #[test]
    fn empty_chunks_are_freed_and_their_ids_are_used_again() {
        let mut arena = Arena::new();
        let ids = fill(&mut arena, 4 * CHUNK_LEN);
        for &id in &ids[1..] {
            arena.remove(id);
        }
        assert_eq!(arena.capacity(), CHUNK_LEN);
        assert!(arena.get(ids[3 * CHUNK_LEN]).is_none());

        let mut again = fill(&mut arena, ids.len() - 1);
        again.sort_unstable();
        assert_eq!(again, ids[1..]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn compaction_frees_unused_slots_and_changes_no_id(
            phases in vec((0..3 * CHUNK_LEN, 0..=100_u64, any::<u64>()), 1..6),
        ) {
            let mut plain = Arena::new();
            let mut compacted = Arena::new();
            for (inserts, removed_percent, seed) in phases {
                prop_assert_eq!(fill(&mut compacted, inserts), fill(&mut plain, inserts));
                for id in 0..plain.id_bound() {
                    let is_chosen = crate::hash::number(seed ^ u64::from(id)) % 100 < removed_percent;
                    if is_chosen && plain.get(id).is_some() {
                        prop_assert_eq!(compacted.remove(id), plain.remove(id));
                    }
                }

                compact(&mut compacted);
                prop_assert!(compacted.capacity() * 7 <= compacted.len() as usize * 8);
                for id in 0..plain.id_bound() {
                    prop_assert_eq!(compacted.get(id), plain.get(id));
                }
            }
        }
    }
}

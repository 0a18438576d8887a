//! A chunked arena for small records, and a sharded hash table of arena indexes.
//!
//! Growing the arena copies no records, and a chunk that was full is freed with its last record. Sharding keeps each
//! rehash short.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::{Index, IndexMut};

use hashbrown::HashTable;

/// The number of slots in a chunk.
const CHUNK_LEN: usize = 1024;

/// Indexed slots of `T`. A freed slot holds the default value until it is reused.
#[derive(Debug)]
pub(crate) struct Arena<T> {
    chunks: Vec<Chunk<T>>,
    /// The indexes of the chunks that are not full. The next value goes into the last of them.
    non_full: Vec<usize>,
}

#[derive(Debug, Default)]
struct Chunk<T> {
    slots: Vec<T>,
    /// The offsets of the freed slots.
    free: Vec<u16>,
}

impl<T> Chunk<T> {
    /// Stores a value in a freed slot, or else in a new one. Returns its offset. The chunk must not be full.
    fn insert(&mut self, value: T) -> usize {
        if let Some(offset) = self.free.pop() {
            let offset = usize::from(offset);
            self.slots[offset] = value;
            return offset;
        }

        let offset = self.slots.len();
        self.slots.reserve_exact(CHUNK_LEN - offset);
        self.slots.push(value);
        offset
    }

    fn is_full(&self) -> bool {
        self.slots.len() == CHUNK_LEN && self.free.is_empty()
    }
}

impl<T: Default> Arena<T> {
    /// Creates an arena without allocating.
    pub(crate) fn new() -> Arena<T> {
        Arena {
            chunks: Vec::new(),
            non_full: Vec::new(),
        }
    }

    /// Stores a value in a free slot, and returns the slot's index.
    pub(crate) fn insert(&mut self, value: T) -> u32 {
        if self.non_full.is_empty() {
            self.non_full.push(self.chunks.len());
            self.chunks.push(Chunk::default());
        }

        let chunk_index = self.non_full[self.non_full.len() - 1];
        let chunk = &mut self.chunks[chunk_index];
        let offset = chunk.insert(value);
        if chunk.is_full() {
            self.non_full.pop();
        }
        u32::try_from(chunk_index * CHUNK_LEN + offset).expect("the slot index fits in u32")
    }

    /// Frees a slot, and returns its value.
    pub(crate) fn remove(&mut self, slot: u32) -> T {
        let chunk_index = slot as usize / CHUNK_LEN;
        let offset = slot as usize % CHUNK_LEN;
        let chunk = &mut self.chunks[chunk_index];
        if chunk.is_full() {
            self.non_full.push(chunk_index);
        }

        let value = core::mem::take(&mut chunk.slots[offset]);
        chunk.free.push(offset as u16);
        if chunk.free.len() == CHUNK_LEN {
            *chunk = Chunk::default();
        }
        value
    }

    /// Returns an exclusive upper bound of the slot indexes that are in use.
    pub(crate) fn bound(&self) -> u32 {
        let Some(last) = self.chunks.last() else {
            return 0;
        };
        let bound = (self.chunks.len() - 1) * CHUNK_LEN + last.slots.len();
        u32::try_from(bound).expect("the slot index fits in u32")
    }

    /// Returns the value in a slot, which may be freed, or `None` if the slot is not allocated.
    pub(crate) fn get(&self, slot: u32) -> Option<&T> {
        self.chunks
            .get(slot as usize / CHUNK_LEN)?
            .slots
            .get(slot as usize % CHUNK_LEN)
    }
}

impl<T> Index<u32> for Arena<T> {
    type Output = T;

    fn index(&self, slot: u32) -> &T {
        &self.chunks[slot as usize / CHUNK_LEN].slots[slot as usize % CHUNK_LEN]
    }
}

impl<T> IndexMut<u32> for Arena<T> {
    fn index_mut(&mut self, slot: u32) -> &mut T {
        &mut self.chunks[slot as usize / CHUNK_LEN].slots[slot as usize % CHUNK_LEN]
    }
}

/// The number of hash bits that select the shard, and the position of the lowest of them.
const SHARD_BITS: u32 = 8;
const SHARD_SHIFT: u32 = 40;

/// A sharded hash table of slot indexes.
#[derive(Debug)]
pub(crate) struct ShardedTable {
    tables: Box<[HashTable<u32>]>,
}

impl ShardedTable {
    /// Creates a table whose shards are all empty.
    pub(crate) fn new() -> ShardedTable {
        ShardedTable {
            tables: (0..1 << SHARD_BITS).map(|_| HashTable::new()).collect(),
        }
    }

    /// Returns the slot with this hash for which `is_match` holds.
    pub(crate) fn find(&self, hash: u64, is_match: impl Fn(u32) -> bool) -> Option<u32> {
        self.tables[shard_of(hash)].find(hash, |&slot| is_match(slot)).copied()
    }

    /// Adds a slot that is not in the table. `hash_of` returns the hash of any slot, for growing a shard.
    pub(crate) fn insert(&mut self, hash: u64, slot: u32, hash_of: impl Fn(u32) -> u64) {
        self.tables[shard_of(hash)].insert_unique(hash, slot, |&other| hash_of(other));
    }

    /// Removes a slot, which must be in the table under `hash`.
    pub(crate) fn remove(&mut self, hash: u64, slot: u32) {
        let entry = self.tables[shard_of(hash)].find_entry(hash, |&other| other == slot);
        entry.expect("the removed slot is in the table").remove();
    }
}

/// Returns the shard for a hash. It uses the middle bits, because each shard's table uses the low bits to choose a
/// bucket, and the top 7 as the entry's tag.
fn shard_of(hash: u64) -> usize {
    (hash >> SHARD_SHIFT) as usize & ((1 << SHARD_BITS) - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_chunks_are_freed_and_their_slots_are_used_again() {
        let mut arena = Arena::new();
        let slots: Vec<u32> = (0..3 * CHUNK_LEN).map(|value| arena.insert(value)).collect();
        let all_but_last = &slots[..slots.len() - 1];
        for &slot in all_but_last {
            assert_eq!(arena.remove(slot), slot as usize);
        }

        let capacity: usize = arena.chunks.iter().map(|chunk| chunk.slots.capacity()).sum();
        assert_eq!(capacity, CHUNK_LEN, "only the last chunk is still allocated");
        assert_eq!(arena.get(0), None);
        assert_eq!(arena.bound() as usize, 3 * CHUNK_LEN);

        let mut again: Vec<u32> = (1..3 * CHUNK_LEN).map(|value| arena.insert(value)).collect();
        again.sort_unstable();
        assert_eq!(again, all_but_last);
    }
}

//! A chunked arena for small records, and a sharded hash table of arena indexes.
//!
//! Growing the arena copies no records, and a chunk that was full is freed with its last record. Sharding keeps each rehash short.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::{Index, IndexMut};

use hashbrown::HashTable;

const CHUNK: usize = 1024;

/// Indexed slots of `T`. A freed slot holds the default value until it is reused.
#[derive(Debug)]
pub(crate) struct Arena<T> {
    chunks: Vec<Chunk<T>>,
    /// The chunks that are not full. The last one takes the next value.
    open: Vec<usize>,
}

#[derive(Debug, Default)]
struct Chunk<T> {
    slots: Vec<T>,
    /// The offsets of the freed slots.
    free: Vec<u16>,
}

impl<T> Chunk<T> {
    fn is_full(&self) -> bool {
        self.slots.len() == CHUNK && self.free.is_empty()
    }
}

impl<T: Default> Arena<T> {
    pub(crate) fn new() -> Arena<T> {
        Arena {
            chunks: Vec::new(),
            open: Vec::new(),
        }
    }

    pub(crate) fn insert(&mut self, value: T) -> u32 {
        if self.open.is_empty() {
            self.open.push(self.chunks.len());
            self.chunks.push(Chunk::default());
        }
        let number = self.open[self.open.len() - 1];
        let chunk = &mut self.chunks[number];
        let offset = chunk.free.pop().map_or(chunk.slots.len(), usize::from);
        if offset < chunk.slots.len() {
            chunk.slots[offset] = value;
        } else {
            chunk.slots.reserve_exact(CHUNK - offset);
            chunk.slots.push(value);
        }
        if chunk.is_full() {
            self.open.pop();
        }
        u32::try_from(number * CHUNK + offset).expect("the slot index fits in u32")
    }

    pub(crate) fn remove(&mut self, at: u32) -> T {
        let number = at as usize / CHUNK;
        let offset = at as usize % CHUNK;
        let chunk = &mut self.chunks[number];
        if chunk.is_full() {
            self.open.push(number);
        }
        let value = core::mem::take(&mut chunk.slots[offset]);
        chunk.free.push(offset as u16);
        if chunk.free.len() == CHUNK {
            *chunk = Chunk::default();
        }
        value
    }

    /// Returns a number above the index of every value.
    pub(crate) fn bound(&self) -> u32 {
        let bound = self
            .chunks
            .last()
            .map_or(0, |last| (self.chunks.len() - 1) * CHUNK + last.slots.len());
        u32::try_from(bound).expect("the slot index fits in u32")
    }

    /// Returns the value in a slot, which may be freed, or `None` if the slot is not allocated.
    pub(crate) fn get(&self, at: u32) -> Option<&T> {
        self.chunks.get(at as usize / CHUNK)?.slots.get(at as usize % CHUNK)
    }
}

impl<T> Index<u32> for Arena<T> {
    type Output = T;

    fn index(&self, at: u32) -> &T {
        &self.chunks[at as usize / CHUNK].slots[at as usize % CHUNK]
    }
}

impl<T> IndexMut<u32> for Arena<T> {
    fn index_mut(&mut self, at: u32) -> &mut T {
        &mut self.chunks[at as usize / CHUNK].slots[at as usize % CHUNK]
    }
}

const SHARD_BITS: u32 = 8;

/// A sharded hash table of slot indexes.
#[derive(Debug)]
pub(crate) struct ShardedTable {
    tables: Box<[HashTable<u32>]>,
}

impl ShardedTable {
    pub(crate) fn new() -> ShardedTable {
        ShardedTable {
            tables: (0..1 << SHARD_BITS).map(|_| HashTable::new()).collect(),
        }
    }

    pub(crate) fn find(&self, hash: u64, is_it: impl Fn(u32) -> bool) -> Option<u32> {
        self.tables[shard_of(hash)].find(hash, |&at| is_it(at)).copied()
    }

    pub(crate) fn insert(&mut self, hash: u64, at: u32, hash_of: impl Fn(u32) -> u64) {
        self.tables[shard_of(hash)].insert_unique(hash, at, |&other| hash_of(other));
    }

    pub(crate) fn remove(&mut self, hash: u64, at: u32) {
        let entry = self.tables[shard_of(hash)].find_entry(hash, |&other| other == at);
        entry.expect("the removed slot is in the table").remove();
    }
}

/// Picks the shard from the middle bits, because the tables use the low bits for the bucket and the top 7 for the tag.
fn shard_of(hash: u64) -> usize {
    (hash >> 40) as usize & ((1 << SHARD_BITS) - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_chunks_are_freed_and_their_slots_are_used_again() {
        let mut arena = Arena::new();
        let slots: Vec<u32> = (0..3 * CHUNK).map(|value| arena.insert(value)).collect();
        for &at in &slots[..3 * CHUNK - 1] {
            assert_eq!(arena.remove(at), at as usize);
        }
        assert_eq!(
            arena.chunks.iter().map(|chunk| chunk.slots.capacity()).sum::<usize>(),
            CHUNK
        );
        assert_eq!((arena.get(0), arena.bound() as usize), (None, 3 * CHUNK));
        let mut again: Vec<u32> = (1..3 * CHUNK).map(|value| arena.insert(value)).collect();
        again.sort_unstable();
        assert_eq!(again, slots[..3 * CHUNK - 1]);
    }
}

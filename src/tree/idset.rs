//! A chunked bitset of node ids. It never rehashes, so inserts cannot stall, and it allocates only the chunks in use.
//!
//! Invariant: `len` is the number of set bits.

use alloc::boxed::Box;
use alloc::vec::Vec;

const WORDS: usize = 64;
const CHUNK_BITS: usize = WORDS * 64;

/// A set of `u32` ids.
#[derive(Clone, Default, Debug)]
pub(crate) struct IdSet {
    chunks: Vec<Option<Box<[u64; WORDS]>>>,
    len: usize,
}

impl IdSet {
    /// Adds `id`. Returns false if it was already present.
    pub(crate) fn insert(&mut self, id: u32) -> bool {
        let (chunk, word, bit) = bit_position(id);
        if chunk >= self.chunks.len() {
            self.chunks.resize_with(chunk + 1, || None);
        }
        let words = self.chunks[chunk].get_or_insert_with(|| Box::new([0; WORDS]));
        let is_new = words[word] & bit == 0;
        if is_new {
            words[word] |= bit;
            self.len += 1;
        }
        is_new
    }

    /// Removes `id`. Returns false if it was absent.
    pub(crate) fn remove(&mut self, id: u32) -> bool {
        let (chunk, word, bit) = bit_position(id);
        let Some(Some(words)) = self.chunks.get_mut(chunk) else {
            return false;
        };
        let was_present = words[word] & bit != 0;
        if was_present {
            words[word] &= !bit;
            self.len -= 1;
        }
        was_present
    }

    /// Returns whether the set contains `id`.
    pub(crate) fn contains(&self, id: u32) -> bool {
        let (chunk, word, bit) = bit_position(id);
        matches!(self.chunks.get(chunk), Some(Some(words)) if words[word] & bit != 0)
    }

    /// Returns the number of ids.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns the ids in ascending order, from `first` on.
    pub(crate) fn iter_from(&self, first: u32) -> impl Iterator<Item = u32> {
        core::iter::successors(self.next_from(first), |id| self.next_from(id + 1))
    }

    /// Returns the smallest id that is at least `from`.
    pub(crate) fn next_from(&self, from: u32) -> Option<u32> {
        let (first_chunk, first_word, first_bit) = bit_position(from);
        for chunk in first_chunk..self.chunks.len() {
            let Some(words) = &self.chunks[chunk] else {
                continue;
            };
            let start = if chunk == first_chunk { first_word } else { 0 };
            for (word, &value) in words.iter().enumerate().skip(start) {
                let at_start = chunk == first_chunk && word == first_word;
                let value = if at_start { value & !(first_bit - 1) } else { value };
                if value != 0 {
                    let id = chunk * CHUNK_BITS + word * 64 + value.trailing_zeros() as usize;
                    return Some(u32::try_from(id).expect("only u32 ids were inserted"));
                }
            }
        }
        None
    }
}

/// Returns the index of an id's chunk, the index of its word in that chunk, and the mask of its bit.
fn bit_position(id: u32) -> (usize, usize, u64) {
    let id = id as usize;
    (id / CHUNK_BITS, id % CHUNK_BITS / 64, 1 << (id % 64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_returned_in_order() {
        let mut set = IdSet::default();
        for id in [70_000, 3, 64, 0, 4096, 3] {
            set.insert(id);
        }
        assert_eq!(set.len(), 5);
        assert!(set.remove(64));
        assert!(!set.remove(64));
        assert!(!set.contains(64));
        assert!(set.contains(4096));

        let mut seen = Vec::new();
        let mut from = 0;
        while let Some(id) = set.next_from(from) {
            seen.push(id);
            from = id + 1;
        }
        assert_eq!(seen, [0, 3, 4096, 70_000]);
    }
}

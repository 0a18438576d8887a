//! A chunked bitset of node ids. It never rehashes, so inserts cannot stall, and it allocates only the chunks in use.
//!
//! Invariant: `len` is the number of set bits.

use alloc::boxed::Box;
use alloc::vec::Vec;

const WORD_BITS: usize = u64::BITS as usize;
const WORDS_PER_CHUNK: usize = 64;
const CHUNK_BITS: usize = WORDS_PER_CHUNK * WORD_BITS;

/// A set of `u32` ids.
#[derive(Clone, Default, Debug)]
pub(crate) struct IdSet {
    chunks: Vec<Option<Box<[u64; WORDS_PER_CHUNK]>>>,
    len: usize,
}

impl IdSet {
    /// Adds `id`. Returns false if it was already present.
    pub(crate) fn insert(&mut self, id: u32) -> bool {
        let BitPosition { chunk, word, bit } = bit_position(id);
        if chunk >= self.chunks.len() {
            self.chunks.resize_with(chunk + 1, || None);
        }
        let words = self.chunks[chunk].get_or_insert_with(|| Box::new([0; WORDS_PER_CHUNK]));
        let is_new = words[word] & bit == 0;
        if is_new {
            words[word] |= bit;
            self.len += 1;
        }
        is_new
    }

    /// Removes `id`. Returns false if it was absent.
    pub(crate) fn remove(&mut self, id: u32) -> bool {
        let BitPosition { chunk, word, bit } = bit_position(id);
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
        let BitPosition { chunk, word, bit } = bit_position(id);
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
        let first = bit_position(from);
        for chunk in first.chunk..self.chunks.len() {
            let Some(words) = &self.chunks[chunk] else {
                continue;
            };
            let start = if chunk == first.chunk { first.word } else { 0 };
            for (word, &value) in words.iter().enumerate().skip(start) {
                // In the first word, ignore the ids below `from`.
                let is_first_word = chunk == first.chunk && word == first.word;
                let ignored_bits = if is_first_word { first.bit - 1 } else { 0 };
                let bits = value & !ignored_bits;
                if bits != 0 {
                    let id = chunk * CHUNK_BITS + word * WORD_BITS + bits.trailing_zeros() as usize;
                    return Some(u32::try_from(id).expect("only u32 ids were inserted"));
                }
            }
        }
        None
    }
}

/// Where an id is stored.
struct BitPosition {
    chunk: usize,
    /// The index of the word within the chunk.
    word: usize,
    /// The mask of the bit within the word.
    bit: u64,
}

fn bit_position(id: u32) -> BitPosition {
    let id = id as usize;
    BitPosition {
        chunk: id / CHUNK_BITS,
        word: id % CHUNK_BITS / WORD_BITS,
        bit: 1 << (id % WORD_BITS),
    }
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

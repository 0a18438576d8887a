//! A set of the slots in one chunk of an arena.
//!
//! Invariant: `len` is the number of set bits.

/// The number of slots in a chunk.
pub(super) const CHUNK_LEN: usize = 1024;

const WORD_BITS: usize = u64::BITS as usize;

/// A set of offsets below [`CHUNK_LEN`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Offsets {
    words: [u64; CHUNK_LEN / WORD_BITS],
    len: usize,
}

impl Offsets {
    /// Returns the number of offsets.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Returns whether the set has every offset.
    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.len == CHUNK_LEN
    }

    /// Returns whether the set has `offset`.
    pub(super) fn contains(&self, offset: usize) -> bool {
        self.words[offset / WORD_BITS] & bit(offset) != 0
    }

    /// Adds the lowest offset that is missing, and returns it. The set must not be full.
    #[inline]
    pub(super) fn insert_lowest(&mut self) -> usize {
        let word = self.words.iter().position(|&word| word != u64::MAX);
        let word = word.expect("the set is not full");
        let offset = word * WORD_BITS + self.words[word].trailing_ones() as usize;
        self.words[word] |= bit(offset);
        self.len += 1;
        offset
    }

    /// Removes `offset`, which must be in the set.
    #[inline]
    pub(super) fn remove(&mut self, offset: usize) {
        self.words[offset / WORD_BITS] &= !bit(offset);
        self.len -= 1;
    }

    /// Returns the number of lower offsets, if the set has `offset`.
    #[cold]
    pub(super) fn rank(&self, offset: usize) -> Option<usize> {
        if !self.contains(offset) {
            return None;
        }
        let word = offset / WORD_BITS;
        let in_earlier_words: u32 = self.words[..word].iter().map(|word| word.count_ones()).sum();
        let in_word = (self.words[word] & (bit(offset) - 1)).count_ones();
        Some((in_earlier_words + in_word) as usize)
    }
}

fn bit(offset: usize) -> u64 {
    1 << (offset % WORD_BITS)
}

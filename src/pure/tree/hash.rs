//! A seeded 64-bit hash for paths, and a mixer for integers.
//!
//! Without the seed, a client cannot choose colliding paths. Nothing that is written or replayed depends on the seed,
//! because no iteration follows hash order.
//!
//! The hash is not cryptographic. It uses folded multiplication, which is fast enough for a lookup of tens of
//! nanoseconds.

use alloc::vec::Vec;
use core::hash::{BuildHasher, Hasher};

use crate::path_cursor::DEEP_PATH_LEN;

/// Two odd constants with evenly mixed bits.
const MIX_1: u64 = 0x9e37_79b9_7f4a_7c15;
const MIX_2: u64 = 0xd6e8_feb8_6659_fd93;

/// Multiplies to 128 bits and XORs the halves, so that every input bit affects every output bit.
fn fold(a: u64, b: u64) -> u64 {
    let product = u128::from(a) * u128::from(b);
    (product as u64) ^ ((product >> 64) as u64)
}

/// Bytes consumed per round.
const BLOCK_LEN: usize = 16;

/// Returns the hash of a byte string under `seed`.
pub(crate) fn bytes(seed: u64, input: &[u8]) -> u64 {
    #[cfg(test)]
    crate::tests::effort::hash(input.len());
    let mut state = seed ^ MIX_1;
    let mut blocks = input.chunks_exact(BLOCK_LEN);
    for block in &mut blocks {
        state = mix_block(seed, state, block);
    }
    finish(seed, state, blocks.remainder(), input.len())
}

fn mix_block(seed: u64, state: u64, block: &[u8]) -> u64 {
    let (low, high) = block.split_at(8);
    fold(word(low) ^ state, word(high) ^ seed ^ MIX_2)
}

/// Completes the hash of `len` bytes. `rest` is the final partial block.
fn finish(seed: u64, state: u64, rest: &[u8], len: usize) -> u64 {
    let (low, high) = if rest.len() > 8 {
        rest.split_at(8)
    } else {
        (rest, &rest[..0])
    };
    let state = fold(word(low) ^ state, word(high) ^ seed ^ MIX_2);
    fold(state ^ len as u64, MIX_1)
}

/// Computes [`bytes`] for any prefix of a path. A long path is scanned once instead of once per prefix.
#[derive(Debug)]
pub(crate) struct PrefixHashes<'i> {
    seed: u64,
    input: &'i [u8],
    /// The hash state before each block. Empty for short inputs.
    states: Vec<u64>,
}

impl<'i> PrefixHashes<'i> {
    /// Prepares the hashes of the prefixes of `input`. Allocates only if it is long.
    pub(crate) fn new(seed: u64, input: &'i [u8]) -> PrefixHashes<'i> {
        let mut states = Vec::new();
        if input.len() >= DEEP_PATH_LEN {
            #[cfg(test)]
            crate::tests::effort::hash(input.len());
            states.reserve_exact(input.len() / BLOCK_LEN + 1);
            states.push(seed ^ MIX_1);
            for (at, block) in input.chunks_exact(BLOCK_LEN).enumerate() {
                states.push(mix_block(seed, states[at], block));
            }
        }
        PrefixHashes { seed, input, states }
    }

    /// Returns the hash of the first `len` bytes.
    pub(crate) fn hash(&self, len: usize) -> u64 {
        match self.states.get(len / BLOCK_LEN) {
            Some(&state) => {
                let whole_blocks_len = len / BLOCK_LEN * BLOCK_LEN;
                finish(self.seed, state, &self.input[whole_blocks_len..len], len)
            }
            None => bytes(self.seed, &self.input[..len]),
        }
    }
}

/// Reads up to eight bytes as a little-endian number.
fn word(input: &[u8]) -> u64 {
    if let Ok(whole) = <[u8; 8]>::try_from(input) {
        return u64::from_le_bytes(whole);
    }
    input.iter().rev().fold(0, |word, &byte| (word << 8) | u64::from(byte))
}

/// Returns the hash of one number.
pub(crate) fn number(value: u64) -> u64 {
    fold(value ^ MIX_1, MIX_2)
}

/// A hasher for maps keyed by server-assigned numbers (session and node ids), which clients cannot choose.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct NumberHash;

/// The hasher that [`NumberHash`] builds.
#[derive(Default)]
pub(crate) struct NumberHasher {
    state: u64,
}

impl BuildHasher for NumberHash {
    type Hasher = NumberHasher;

    fn build_hasher(&self) -> NumberHasher {
        NumberHasher::default()
    }
}

impl Hasher for NumberHasher {
    fn finish(&self) -> u64 {
        self.state
    }

    fn write(&mut self, input: &[u8]) {
        self.state = bytes(self.state, input);
    }

    fn write_u32(&mut self, value: u32) {
        self.state = number(self.state ^ u64::from(value));
    }

    fn write_u64(&mut self, value: u64) {
        self.state = number(self.state ^ value);
    }

    fn write_i64(&mut self, value: i64) {
        self.write_u64(value as u64);
    }
}

/// A map keyed by a server-assigned number.
pub(crate) type NumberMap<K, V> = hashbrown::HashMap<K, V, NumberHash>;
/// A set of server-assigned numbers.
pub(crate) type NumberSet<K> = hashbrown::HashSet<K, NumberHash>;

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;
    use std::format;

    #[test]
    fn similar_paths_spread_over_all_bits() {
        let hashes: Vec<u64> = (0..100_000)
            .map(|i| bytes(42, format!("/bench/node-{i:010}").as_bytes()))
            .collect();
        let low: HashSet<u32> = hashes.iter().map(|hash| *hash as u32).collect();
        let high: HashSet<u32> = hashes.iter().map(|hash| (*hash >> 32) as u32).collect();
        // Among 100,000 random 32-bit values, about one collision is expected. Allow for nine.
        let distinct_min = 99_991;
        assert!(low.len() >= distinct_min, "{}", low.len());
        assert!(high.len() >= distinct_min, "{}", high.len());
    }

    #[test]
    fn prefix_hashes_equal_direct_hashes() {
        for len in [0, 15, DEEP_PATH_LEN, DEEP_PATH_LEN + 7] {
            let input: Vec<u8> = (0..len).map(|at| at as u8).collect();
            let prefixes = PrefixHashes::new(42, &input);
            assert!(
                (0..=len).all(|end| prefixes.hash(end) == bytes(42, &input[..end])),
                "{len}"
            );
        }
    }

    #[test]
    fn length_and_seed_matter() {
        assert_ne!(bytes(1, b"/a"), bytes(1, b"/a\0"));
        assert_ne!(bytes(1, b"/a"), bytes(2, b"/a"));
        assert_eq!(bytes(1, b""), bytes(1, b""));
    }
}

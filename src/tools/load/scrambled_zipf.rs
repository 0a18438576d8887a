//! The key distribution that YCSB calls `zipfian`.
//!
//! It is not a Zipf distribution over the keys. YCSB draws one of ten billion ranks, and hashes that rank to a key. The
//! most popular key therefore gets 3.8 % of the requests and its share of the long tail, however many keys there are.
//! The rank comes from the approximation in Gray et al., "Quickly Generating Billion-Record Synthetic Databases"
//! (SIGMOD 1994), as in YCSB.

use crate::workload::ZIPF_EXPONENT;

const RANKS: f64 = 1e10;
/// The sum of the weights 1/n^0.99 of all ranks.
const TOTAL_WEIGHT: f64 = 26.469_028_201_783_02;

/// The constants of the 64-bit FNV-1a hash.
const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x100_0000_01b3;

/// Maps uniform random numbers to keys.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScrambledZipf {
    keys: u32,
    /// The probability of the first two ranks together.
    head_share: f64,
    /// The paper's η, which fits the curve of the other ranks between rank 2 and the last.
    slope: f64,
}

impl ScrambledZipf {
    /// Creates the distribution over one or more keys.
    pub(crate) fn new(keys: u32) -> ScrambledZipf {
        let head_share = (1.0 + 2_f64.powf(-ZIPF_EXPONENT)) / TOTAL_WEIGHT;
        let curve_start = (2.0 / RANKS).powf(1.0 - ZIPF_EXPONENT);
        ScrambledZipf {
            keys,
            head_share,
            slope: (1.0 - curve_start) / (1.0 - head_share),
        }
    }

    /// Returns the key for a number from 0 to 1.
    pub(crate) fn key(&self, uniform: f64) -> u32 {
        (scramble(self.rank(uniform)) % u64::from(self.keys)) as u32
    }

    fn rank(&self, uniform: f64) -> u64 {
        if uniform < 1.0 / TOTAL_WEIGHT {
            0
        } else if uniform < self.head_share {
            1
        } else {
            let curve = 1.0 - self.slope * (1.0 - uniform);
            (RANKS * curve.powf(1.0 / (1.0 - ZIPF_EXPONENT))) as u64
        }
    }
}

/// Hashes a rank. YCSB reads the hash as a signed number, and takes its absolute value.
fn scramble(rank: u64) -> u64 {
    let mut hash = FNV_OFFSET;
    for byte in rank.to_le_bytes() {
        hash = (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME);
    }
    hash.cast_signed().unsigned_abs()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// YCSB names its records with the same hash, and the first is `user6284781860667377211`.
    #[test]
    fn the_hash_is_that_of_ycsb() {
        assert_eq!(scramble(0), 6_284_781_860_667_377_211);
    }
}

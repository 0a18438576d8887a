//! A seeded random number generator. Its output is the same on every platform and never changes, so reported seeds can
//! be replayed.

use std::f64::consts::TAU;
use std::time::Duration;

/// SplitMix64 (Steele, Lea, Flood 2014). It has one word of state and works with any seed.
#[derive(Clone, Debug)]
pub struct Random {
    state: u64,
}

impl Random {
    /// Creates a generator. The same seed always gives the same numbers.
    pub fn new(seed: u64) -> Self {
        Self { state: seed }
    }

    /// Returns the next 64 bits.
    pub fn bits(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a number in `0..bound`. The modulo bias (< 2^-32 for small bounds) does not matter here.
    pub fn below(&mut self, bound: usize) -> usize {
        assert!(bound > 0, "the bound must be positive");
        usize::try_from(self.bits() % bound as u64).expect("less than a usize")
    }

    /// Returns true with a probability of `percent` percent.
    pub fn chance(&mut self, percent: usize) -> bool {
        self.below(100) < percent
    }

    /// Returns a number in `0.0..1.0`.
    pub fn fraction(&mut self) -> f64 {
        (self.bits() >> 11) as f64 / (1_u64 << 53) as f64
    }

    /// Returns a number from the standard normal distribution (Box and Muller).
    pub fn normal(&mut self) -> f64 {
        let radius = (-2.0 * (1.0 - self.fraction()).ln()).sqrt();
        radius * (TAU * self.fraction()).cos()
    }

    /// Returns the time until the next of some independent events, of which there are this many in a second.
    pub fn interval(&mut self, per_second: f64) -> Duration {
        Duration::from_secs_f64((1.0 - self.fraction()).ln().abs() / per_second)
    }

    /// Picks an element uniformly.
    pub fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.below(from.len())]
    }

    /// Picks a value from pairs of a weight and a value, with probability proportional to its weight.
    pub fn pick_weighted<T: Copy>(&mut self, choices: &[(u32, T)]) -> T {
        let weights: Vec<u32> = choices.iter().map(|(weight, _)| *weight).collect();
        let (_, value) = choices[self.weighted(&weights)];
        value
    }

    /// Returns an index into `weights`, with probability proportional to its weight.
    pub fn weighted(&mut self, weights: &[u32]) -> usize {
        let total: u32 = weights.iter().sum();
        let mut point = self.below(total as usize) as u32;
        for (index, weight) in weights.iter().enumerate() {
            if point < *weight {
                return index;
            }
            point -= weight;
        }
        unreachable!("the point is less than the sum of the weights")
    }
}

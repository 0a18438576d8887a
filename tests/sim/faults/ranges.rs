//! Draws times, counts and factors from ranges.
//!
//! Invariant: each method takes exactly one number from the generator. A change to how a method maps that number into
//! its range changes every fingerprint.

use std::ops::{Range, RangeInclusive};

use support::random::Random;

use crate::schedule::{MILLI, Micros};

/// Uniform draws from ranges, which must not be empty.
pub(crate) trait RandomRanges {
    /// Draws a time or a duration in `range`.
    fn micros_in(&mut self, range: Range<Micros>) -> Micros;

    /// Draws a duration in `1..=max`. It is never zero, so a fault that lasts this long ends after it begins.
    fn micros_up_to(&mut self, max: Micros) -> Micros;

    /// Draws a number of milliseconds in `range_ms`, and returns that duration in microseconds.
    fn whole_millis_in(&mut self, range_ms: Range<u64>) -> Micros;

    /// Draws a count or a size in `range`.
    fn number_in(&mut self, range: RangeInclusive<usize>) -> usize;

    /// Draws the start of `range` or one of its doublings. For example, `4..=32` gives 4, 8, 16 or 32.
    fn doubling_in(&mut self, range: RangeInclusive<u64>) -> u64;

    /// Returns true in `permille` of 1,000 cases.
    fn chance_permille(&mut self, permille: usize) -> bool;
}

impl RandomRanges for Random {
    fn micros_in(&mut self, range: Range<Micros>) -> Micros {
        let width = range.end - range.start;
        range.start + self.bits() % width
    }

    fn micros_up_to(&mut self, max: Micros) -> Micros {
        1 + self.micros_in(0..max)
    }

    fn whole_millis_in(&mut self, range_ms: Range<u64>) -> Micros {
        let width_ms = range_ms.end - range_ms.start;
        let millis = range_ms.start + self.bits() % width_ms;
        millis * MILLI
    }

    fn number_in(&mut self, range: RangeInclusive<usize>) -> usize {
        let (min, max) = range.into_inner();
        min + self.below(max + 1 - min)
    }

    fn doubling_in(&mut self, range: RangeInclusive<u64>) -> u64 {
        let (min, max) = range.into_inner();
        let doublings_max = (max / min).ilog2() as usize;
        min << self.number_in(0..=doublings_max)
    }

    fn chance_permille(&mut self, permille: usize) -> bool {
        self.below(1000) < permille
    }
}

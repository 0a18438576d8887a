//! Searches for the highest rate that meets a latency target. It performs no I/O.

use std::ops::RangeInclusive;

/// The search ends when the failing rate is within this factor of the passing rate.
const TOLERANCE_FACTOR: f64 = 1.05;
/// The lowest and highest rates that are tried, per second.
const RATES: RangeInclusive<f64> = 1.0..=1e7;

/// A search that doubles or halves the rate until it has a passing and a failing one, and then bisects between them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RateSearch {
    /// The rate to try next.
    candidate: f64,
    /// The highest rate that has met the target.
    passing: Option<f64>,
    /// The lowest rate that has missed it.
    failing: Option<f64>,
}

impl RateSearch {
    /// Starts the search at `rate`.
    pub(crate) fn from(rate: f64) -> RateSearch {
        RateSearch {
            candidate: rate,
            passing: None,
            failing: None,
        }
    }

    /// Returns the next rate to try, or `None` if the search has finished.
    pub(crate) fn rate(&self) -> Option<f64> {
        if let (Some(passing), Some(failing)) = (self.passing, self.failing)
            && failing <= passing * TOLERANCE_FACTOR
        {
            return None;
        }
        RATES.contains(&self.candidate).then_some(self.candidate)
    }

    /// Records whether the last rate met the target.
    pub(crate) fn on_tried(&mut self, meets_target: bool) {
        if meets_target {
            self.passing = Some(self.candidate);
        } else {
            self.failing = Some(self.candidate);
        }
        self.candidate = match (self.passing, self.failing) {
            (Some(passing), Some(failing)) => f64::midpoint(passing, failing),
            (Some(passing), None) => passing * 2.0,
            (None, _) => self.candidate / 2.0,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_ends_just_below_the_true_limit() {
        for (first, limit) in [(1_000.0, 12_345.0), (50_000.0, 700.0), (10.0, 10.0), (100.0, 0.0)] {
            let mut search = RateSearch::from(first);
            let mut tries = 0;
            while let Some(rate) = search.rate() {
                search.on_tried(rate <= limit);
                tries += 1;
            }
            let found = search.passing.unwrap_or(0.0);
            assert!(found <= limit, "{found} exceeds {limit}");
            assert!(limit <= found * TOLERANCE_FACTOR, "{found} is far below {limit}");
            // Each try doubles or halves the rate, or halves the interval, so a few are enough for any limit.
            let tries_max = 16;
            assert!(tries <= tries_max, "{tries} tries for {limit}");
        }
    }
}

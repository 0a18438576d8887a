//! Searches for the highest rate that meets a latency target. It performs no I/O.

/// The search ends when the failing rate is within this factor of the passing rate.
const CLOSE_ENOUGH: f64 = 1.05;
/// The lowest and highest rates that are tried, per second.
const RATES: (f64, f64) = (1.0, 1e7);

/// A search that doubles or halves the rate until it has a passing and a failing one, and then bisects between them.
#[derive(Clone, Copy, Debug)]
pub struct RateSearch {
    trying: f64,
    holds: Option<f64>,
    fails: Option<f64>,
}

impl RateSearch {
    /// Starts the search at `rate`.
    pub fn from(rate: f64) -> RateSearch {
        RateSearch {
            trying: rate,
            holds: None,
            fails: None,
        }
    }

    /// Returns the next rate to try, or `None` if the search has finished.
    pub fn rate(&self) -> Option<f64> {
        let is_close = self
            .holds
            .zip(self.fails)
            .is_some_and(|(holds, fails)| fails <= holds * CLOSE_ENOUGH);
        (!is_close && (RATES.0..=RATES.1).contains(&self.trying)).then_some(self.trying)
    }

    /// Records whether the last rate met the target.
    pub fn on_tried(&mut self, holds: bool) {
        *(if holds { &mut self.holds } else { &mut self.fails }) = Some(self.trying);
        self.trying = match (self.holds, self.fails) {
            (Some(holds), Some(fails)) => f64::midpoint(holds, fails),
            (Some(holds), None) => holds * 2.0,
            (None, _) => self.trying / 2.0,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_ends_just_below_the_true_limit() {
        for (first, truth) in [(1_000.0, 12_345.0), (50_000.0, 700.0), (10.0, 10.0), (100.0, 0.0)] {
            let mut search = RateSearch::from(first);
            let mut tries = 0;
            while let Some(rate) = search.rate() {
                search.on_tried(rate <= truth);
                tries += 1;
            }
            let found = search.holds.unwrap_or(0.0);
            assert!(
                found <= truth && truth <= found * CLOSE_ENOUGH && tries <= 16,
                "{found} of {truth} in {tries}"
            );
        }
    }
}

//! The times in which a thread's sessions had no success. Those of several threads can be combined.

use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The number of gaps that are kept. An outage is among the longest.
const KEPT_MAX: usize = 256;

/// The longest times without a success, relative to the start of the measurement.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Gaps {
    kept: Vec<Range<Duration>>,
    /// The time of the last success.
    last: Duration,
    /// A gap of at most this length is not among the longest.
    floor: Duration,
}

impl Gaps {
    /// Ends the current gap, because an operation has succeeded or the measurement is over.
    pub(crate) fn end(&mut self, at: Duration) {
        let gap = std::mem::replace(&mut self.last, at)..at;
        if len(&gap) > self.floor {
            self.kept.push(gap);
        }
        if self.kept.len() == 2 * KEPT_MAX {
            self.keep_longest();
        }
    }

    /// Keeps only the times in which `other` had no success either.
    pub(crate) fn intersect(&mut self, other: &Gaps) {
        for own in std::mem::take(&mut self.kept) {
            let others = other.kept.iter().take(2 * KEPT_MAX);
            let common = others.map(|gap| own.start.max(gap.start)..own.end.min(gap.end));
            self.kept.extend(common.filter(|gap| !gap.is_empty()));
            if self.kept.len() >= 2 * KEPT_MAX {
                self.keep_longest();
            }
        }
    }

    /// Returns the length of the longest gap.
    pub(crate) fn longest(&self) -> Duration {
        self.kept.iter().map(len).max().unwrap_or_default()
    }

    fn keep_longest(&mut self) {
        self.kept.sort_unstable_by_key(|gap| std::cmp::Reverse(len(gap)));
        self.kept.truncate(KEPT_MAX);
        self.floor = self.kept.last().map_or(Duration::ZERO, len);
    }
}

fn len(gap: &Range<Duration>) -> Duration {
    gap.end.saturating_sub(gap.start)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the gaps of a thread that has a success in every millisecond of 10 s, except in `outages`.
    fn gaps(outages: &[Range<u64>]) -> Gaps {
        let mut gaps = Gaps::default();
        for ms in (0..10_000).filter(|ms| !outages.iter().any(|outage| outage.contains(ms))) {
            gaps.end(Duration::from_millis(ms));
        }
        gaps
    }

    #[test]
    fn only_a_time_in_which_no_thread_had_a_success_is_a_gap_of_all() {
        let mut all = gaps(&[1_001..3_000, 5_001..5_500]);
        assert_eq!(all.longest(), Duration::from_secs(2));
        all.intersect(&gaps(&[5_201..6_000, 7_001..9_000]));
        assert_eq!(all.longest(), Duration::from_millis(300));
    }
}

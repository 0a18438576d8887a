//! Percentiles over the last ten minutes, as ZooKeeper's Prometheus provider reports them. With a window, an alert on
//! the median detects a disk that becomes slow after a year of uptime, and also its recovery.
//!
//! [`Window::recent`] subtracts an earlier reading from the cumulative histograms. At most [`READINGS_MAX`] readings
//! are kept. If scrapes are infrequent, the window extends back to the previous scrape.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use crate::Metrics;

/// The time that the percentiles cover.
const SPAN: Duration = Duration::from_secs(600);
/// Minimum time between two stored readings.
const STEP: Duration = Duration::from_secs(300);
const READINGS_MAX: usize = 3;

/// Earlier readings, oldest first.
#[derive(Debug, Default)]
pub struct Window(VecDeque<(Instant, Metrics)>);

impl Window {
    /// Creates an empty window.
    pub const fn new() -> Window {
        Window(VecDeque::new())
    }

    /// Returns a copy of `all` whose percentiles cover only the last minutes.
    pub fn recent(&mut self, all: &Metrics, now: Instant) -> Metrics {
        let age = |kept: &(Instant, Metrics)| now.saturating_duration_since(kept.0);
        // The baseline is the newest reading that is at least `SPAN` old.
        while self.0.get(1).is_some_and(|next| age(next) >= SPAN) {
            self.0.pop_front();
        }
        let recent = match self.0.front() {
            Some(oldest @ (_, baseline)) if age(oldest) >= SPAN => all.subtract(baseline),
            _ => all.clone(),
        };

        if self.0.back().is_none_or(|last| age(last) >= STEP) {
            if self.0.len() == READINGS_MAX {
                self.0.pop_front();
            }
            self.0.push_back((now, all.clone()));
        }
        recent
    }
}

impl Metrics {
    /// Subtracts the histograms of `before`. After a reset, all values count as new.
    fn subtract(&self, before: &Metrics) -> Metrics {
        let mut recent = self.clone();
        for (mine, theirs) in recent.summaries.iter_mut().zip(&before.summaries) {
            subtract(&mut mine.histogram, &theirs.histogram);
        }
        for (mine, theirs) in recent.latencies.iter_mut().zip(&before.latencies) {
            subtract(&mut mine.histogram, &theirs.histogram);
        }
        for (learner, mine) in &mut recent.learners {
            if let Some(theirs) = before.learners.get(learner) {
                subtract(&mut mine.txns.histogram, &theirs.txns.histogram);
                subtract(&mut mine.ms.histogram, &theirs.ms.histogram);
            }
        }
        recent
    }
}

/// Removes the values of `before` from `histogram`, unless that lacks some of them.
fn subtract(histogram: &mut Histogram<u64>, before: &Histogram<u64>) {
    let mut difference = histogram.clone();
    if difference.subtract(before).is_ok() {
        *histogram = difference;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Summary, SummaryStats};

    #[test]
    fn old_values_are_excluded_from_percentiles() {
        let mut window = Window::new();
        let mut metrics = Metrics::new();
        let start = Instant::now();
        let at = |minutes: u64| start + Duration::from_secs(60 * minutes);
        let sync = |metrics: &Metrics| -> SummaryStats { metrics.summaries[Summary::Fsync as usize].stats() };

        for _ in 0..100 {
            metrics.record(Summary::Fsync, 2);
        }
        for minute in 0..10 {
            assert_eq!(sync(&window.recent(&metrics, at(minute))).quantile(0.5), 2, "{minute}");
        }

        let quiet = sync(&window.recent(&metrics, at(10)));
        assert_eq!(quiet.recent, 0);
        assert_eq!(quiet.count, 100);
        assert_eq!(quiet.sum, 200);

        for _ in 0..3 {
            metrics.record(Summary::Fsync, 40);
        }
        let slow = sync(&window.recent(&metrics, at(12)));
        assert_eq!(slow.recent, 3, "{slow:?}");
        assert!(slow.quantile(0.5) >= 40, "{slow:?}");
        assert_eq!(window.0.len(), READINGS_MAX);

        // Simulate a reset of the metrics.
        let mut fresh = Metrics::new();
        fresh.record(Summary::Fsync, 7);
        assert_eq!(sync(&window.recent(&fresh, at(13))).recent, 1);
    }
}

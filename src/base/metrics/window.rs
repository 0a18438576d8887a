//! Percentiles over the last ten minutes, as ZooKeeper's Prometheus provider reports them. With a window, an alert on
//! the median detects a disk that becomes slow after a year of uptime, and also its recovery.
//!
//! [`Window::recent`] subtracts an earlier reading from the cumulative histograms. At most `READINGS_MAX` readings
//! are kept. If scrapes are infrequent, the window extends back to the previous scrape.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use crate::Metrics;
use crate::stats::subtract;

/// The time that the percentiles cover.
const SPAN: Duration = Duration::from_secs(600);
/// Minimum time between two stored readings.
const STEP: Duration = Duration::from_secs(300);
const READINGS_MAX: usize = 3;

/// Earlier readings, oldest first.
#[derive(Debug, Default)]
pub struct Window {
    readings: VecDeque<Reading>,
}

/// The cumulative metrics at one time.
#[derive(Debug)]
struct Reading {
    at: Instant,
    metrics: Metrics,
}

impl Window {
    /// Creates an empty window.
    pub const fn new() -> Window {
        Window {
            readings: VecDeque::new(),
        }
    }

    /// Returns a copy of `all` whose percentiles cover only the last minutes.
    pub fn recent(&mut self, all: &Metrics, now: Instant) -> Metrics {
        let age = |reading: &Reading| now.saturating_duration_since(reading.at);
        // The baseline is the newest reading that is at least `SPAN` old.
        while self.readings.get(1).is_some_and(|next| age(next) >= SPAN) {
            self.readings.pop_front();
        }
        let recent = match self.readings.front() {
            Some(oldest) if age(oldest) >= SPAN => all.subtract(&oldest.metrics),
            _ => all.clone(),
        };

        if self.readings.back().is_none_or(|last| age(last) >= STEP) {
            if self.readings.len() == READINGS_MAX {
                self.readings.pop_front();
            }
            self.readings.push_back(Reading {
                at: now,
                metrics: all.clone(),
            });
        }
        recent
    }
}

impl Metrics {
    /// Subtracts the histograms of `before`. After a reset, all values count as new.
    fn subtract(&self, before: &Metrics) -> Metrics {
        let mut recent = self.clone();
        for (ours, theirs) in recent.summaries.iter_mut().zip(&before.summaries) {
            ours.subtract(theirs);
        }
        for (ours, theirs) in recent.latencies.iter_mut().zip(&before.latencies) {
            subtract(&mut ours.histogram, &theirs.histogram);
        }
        for (learner, ours) in &mut recent.learners {
            if let Some(theirs) = before.learners.get(learner) {
                ours.txns.subtract(&theirs.txns);
                ours.ms.subtract(&theirs.ms);
            }
        }
        recent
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
        let fsync_stats = |metrics: &Metrics| -> SummaryStats { metrics.summaries[Summary::Fsync as usize].stats() };

        for _ in 0..100 {
            metrics.record(Summary::Fsync, 2);
        }
        for minute in 0..10 {
            assert_eq!(
                fsync_stats(&window.recent(&metrics, at(minute))).quantile(0.5),
                2,
                "{minute}"
            );
        }

        let quiet = fsync_stats(&window.recent(&metrics, at(10)));
        assert_eq!(quiet.recent, 0);
        assert_eq!(quiet.count, 100);
        assert_eq!(quiet.sum, 200);

        for _ in 0..3 {
            metrics.record(Summary::Fsync, 40);
        }
        let slow = fsync_stats(&window.recent(&metrics, at(12)));
        assert_eq!(slow.recent, 3, "{slow:?}");
        assert!(slow.quantile(0.5) >= 40, "{slow:?}");
        assert_eq!(window.readings.len(), READINGS_MAX);

        // Simulate a reset of the metrics.
        let mut after_reset = Metrics::new();
        after_reset.record(Summary::Fsync, 7);
        assert_eq!(fsync_stats(&window.recent(&after_reset, at(13))).recent, 1);
    }
}

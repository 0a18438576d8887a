//! Percentiles of the last ten minutes, as Prometheus's provider of ZooKeeper's shows them: an alert on the median shall hear of a disk that
//! gets slow after a year, and of its recovery.
//!
//! Flow       each answer with all numbers -> [`Window::recent`] -> what is kept of earlier answers is taken off.
//! Bound      [`KEPT_MAX`] answers are kept. Who asks rarely gets what came since the last time.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use super::Metrics;

const SPAN: Duration = Duration::from_secs(600);
/// Between two that are kept.
const STEP: Duration = Duration::from_secs(300);
const KEPT_MAX: usize = 3;

/// Earlier answers, oldest first.
#[derive(Debug, Default)]
pub struct Window(VecDeque<(Instant, Metrics)>);

impl Window {
    /// None yet.
    pub const fn new() -> Window {
        Window(VecDeque::new())
    }

    /// The same numbers with the percentiles of the last minutes alone.
    pub fn recent(&mut self, all: &Metrics, now: Instant) -> Metrics {
        let age = |kept: &(Instant, Metrics)| now.saturating_duration_since(kept.0);
        // The newest of those that are old enough is what counts.
        while self.0.get(1).is_some_and(|next| age(next) >= SPAN) {
            self.0.pop_front();
        }
        let recent = match self.0.front() {
            Some((_, before)) if age(&self.0[0]) >= SPAN => all.less(before),
            _ => all.clone(),
        };
        if self.0.back().is_none_or(|last| age(last) >= STEP) {
            if self.0.len() == KEPT_MAX {
                self.0.pop_front();
            }
            self.0.push_back((now, all.clone()));
        }
        recent
    }
}

impl Metrics {
    /// Without what the histograms of `before` hold. After a reset everything is new.
    fn less(&self, before: &Metrics) -> Metrics {
        let take = |histogram: &mut Histogram<u64>, before: &Histogram<u64>| {
            let mut left = histogram.clone();
            if left.subtract(before).is_ok() {
                *histogram = left;
            }
        };
        let mut recent = self.clone();
        for (mine, theirs) in recent.summaries.iter_mut().zip(&before.summaries) {
            take(&mut mine.histogram, &theirs.histogram);
        }
        for (mine, theirs) in recent.latencies.iter_mut().zip(&before.latencies) {
            take(&mut mine.histogram, &theirs.histogram);
        }
        for (learner, mine) in &mut recent.learners {
            let theirs = before.learners.get(learner).into_iter().flatten();
            mine.iter_mut().zip(theirs).for_each(|(mine, theirs)| take(&mut mine.histogram, &theirs.histogram));
        }
        recent
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::{Figures, Summary};

    #[test]
    fn what_is_old_does_not_count() {
        let (mut window, mut metrics, start) = (Window::new(), Metrics::new(), Instant::now());
        let at = |minutes: u64| start + Duration::from_secs(60 * minutes);
        let sync = |metrics: &Metrics| -> Figures { metrics.summaries[Summary::Fsync as usize].figures() };
        (0..100).for_each(|_| metrics.note(Summary::Fsync, 2));
        for minute in 0..10 {
            assert_eq!(sync(&window.recent(&metrics, at(minute))).quantile(0.5), 2, "{minute}");
        }
        let quiet = sync(&window.recent(&metrics, at(10)));
        assert_eq!((quiet.recent, quiet.count, quiet.sum), (0, 100, 200));
        (0..3).for_each(|_| metrics.note(Summary::Fsync, 40));
        let slow = sync(&window.recent(&metrics, at(12)));
        assert!(slow.recent == 3 && slow.quantile(0.5) >= 40, "{slow:?}");
        assert_eq!(window.0.len(), KEPT_MAX);
        // Somebody has reset them.
        let mut fresh = Metrics::new();
        fresh.note(Summary::Fsync, 7);
        assert_eq!(sync(&window.recent(&fresh, at(13))).recent, 1);
    }
}

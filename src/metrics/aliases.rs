//! Old names of renamed methods and variants, which must keep compiling. New code uses the current names.

use ids::Sid;

use crate::{Counter, LatencyHistogram, Metrics, Summary, SummaryStats, ValueHistogram};

#[doc(hidden)]
impl Metrics {
    pub fn note(&mut self, summary: Summary, value: u64) {
        self.record(summary, value);
    }

    pub fn behind(&mut self, learner: Sid, txns: u64, ms: u64) {
        self.record_learner_lag(learner, txns, ms);
    }

    pub fn counted(&self, counter: Counter) -> u64 {
        self.counter_value(counter)
    }

    pub fn noted_since(&self, before: &Metrics, summary: Summary) -> u64 {
        self.sum_since(before, summary)
    }
}

#[doc(hidden)]
impl ValueHistogram {
    pub fn figures(&self) -> SummaryStats {
        self.stats()
    }
}

#[doc(hidden)]
impl LatencyHistogram {
    pub fn figures(&self) -> SummaryStats {
        self.stats()
    }
}

//! The values of this server that the web page charts, computed from two consecutive polls.
//!
//! Invariant: a value that is unknown is `None`, never 0.

use metrics::{Counter, Latency, Metrics, Summary};
use status::roles::{FrontendStatus, Mode};
use status::status_report::StatusReport;

use super::figures::round_to_tenth;

/// Two consecutive polls and the time between them.
pub(crate) struct PollInterval<'r> {
    pub report: &'r StatusReport,
    /// The metrics of the previous poll.
    pub before: &'r Metrics,
    pub seconds: f64,
    /// Whether an earlier poll found the server serving.
    pub has_served: bool,
}

type Column = fn(&PollInterval<'_>) -> Option<f64>;

/// The columns of a row, after its number, time and duration in ms. Latencies are in us and rates are per second.
pub(crate) const COLUMNS: [(&str, Column); 35] = [
    ("leader", |poll| poll.leader()),
    ("epoch", |poll| poll.epoch()),
    ("serves", |poll| flag(serves(poll.report))),
    ("has_served", |poll| flag(poll.has_served)),
    ("unserved_ms", |poll| poll.unserved_ms()),
    ("reads", |poll| poll.request_rate(Latency::Read)),
    ("writes", |poll| poll.request_rate(Latency::Update)),
    ("commits", |poll| poll.request_rate(Latency::StageSync)),
    ("read_p50", |poll| poll.p50(Latency::Read)),
    ("read_p99", |poll| poll.p99(Latency::Read)),
    ("write_p50", |poll| poll.p50(Latency::Update)),
    ("write_p99", |poll| poll.p99(Latency::Update)),
    ("decode_p50", |poll| poll.p50(Latency::StageDecode)),
    ("decode_p99", |poll| poll.p99(Latency::StageDecode)),
    ("prepare_p50", |poll| poll.p50(Latency::StagePrepare)),
    ("prepare_p99", |poll| poll.p99(Latency::StagePrepare)),
    ("sync_p50", |poll| poll.p50(Latency::StageSync)),
    ("sync_p99", |poll| poll.p99(Latency::StageSync)),
    ("quorum_p50", |poll| poll.p50(Latency::StageQuorum)),
    ("quorum_p99", |poll| poll.p99(Latency::StageQuorum)),
    ("apply_p50", |poll| poll.p50(Latency::StageApply)),
    ("apply_p99", |poll| poll.p99(Latency::StageApply)),
    ("flush_p50", |poll| poll.p50(Latency::StageFlush)),
    ("flush_p99", |poll| poll.p99(Latency::StageFlush)),
    ("received_bytes", |poll| poll.counter_rate(Counter::BytesReceived)),
    ("sent_bytes", |poll| poll.counter_rate(Counter::ResponseBytes)),
    ("connections", |poll| poll.sum(|frontend| frontend.connections)),
    ("sessions", |poll| poll.sessions()),
    ("outstanding", |poll| poll.sum(|frontend| frontend.in_process)),
    ("watches", |poll| poll.sum(|frontend| frontend.watch_count)),
    ("not_read", |poll| poll.sum(|frontend| frontend.not_read)),
    ("nodes", |poll| Some(poll.report.summary.node_count as f64)),
    ("data_bytes", |poll| Some(poll.report.data_bytes as f64)),
    ("lag_ms", |poll| poll.largest_lag_ms()),
    ("role_ms", |poll| Some(poll.report.uptime_ms as f64)),
];

/// Returns whether the server is standalone or has a leader.
pub(crate) fn serves(report: &StatusReport) -> bool {
    !matches!(report.mode, Mode::Idle | Mode::ReadOnly)
}

fn flag(is_set: bool) -> Option<f64> {
    Some(if is_set { 1.0 } else { 0.0 })
}

impl PollInterval<'_> {
    fn leader(&self) -> Option<f64> {
        let leader = self.report.replica.ensemble.as_ref()?.leader?;
        Some(leader.to_u64() as f64)
    }

    fn epoch(&self) -> Option<f64> {
        let ensemble = self.report.replica.ensemble.as_ref()?;
        Some(f64::from(ensemble.epoch))
    }

    fn unserved_ms(&self) -> Option<f64> {
        Some(self.report.metrics.sum_since(self.before, Summary::Unavailable) as f64)
    }

    fn sessions(&self) -> Option<f64> {
        Some((self.report.sessions + self.report.replica.local_sessions) as f64)
    }

    /// Returns the lag of the slowest member, which only a leader knows.
    fn largest_lag_ms(&self) -> Option<f64> {
        if self.report.mode != Mode::Leader {
            return None;
        }
        let ensemble = self.report.replica.ensemble.as_ref()?;
        let lag_ms = ensemble.members.iter().map(|member| member.lag_ms).max()?;
        Some(lag_ms as f64)
    }

    fn counter_rate(&self, counter: Counter) -> Option<f64> {
        self.rate(self.report.metrics.counted_since(self.before, counter))
    }

    /// Returns how many durations of `latency` were recorded per second.
    fn request_rate(&self, latency: Latency) -> Option<f64> {
        let interval = self.report.metrics.timed_since(self.before, latency);
        self.rate(interval.map_or(0, |interval| interval.count))
    }

    fn rate(&self, count: u64) -> Option<f64> {
        Some(round_to_tenth(count as f64 / self.seconds))
    }

    fn p50(&self, latency: Latency) -> Option<f64> {
        let interval = self.report.metrics.timed_since(self.before, latency)?;
        Some(interval.p50_us as f64)
    }

    fn p99(&self, latency: Latency) -> Option<f64> {
        let interval = self.report.metrics.timed_since(self.before, latency)?;
        Some(interval.p99_us as f64)
    }

    /// Adds up a gauge over all frontends.
    fn sum(&self, gauge: impl Fn(&FrontendStatus) -> usize) -> Option<f64> {
        let sum: usize = self.report.frontends.iter().map(gauge).sum();
        Some(sum as f64)
    }
}

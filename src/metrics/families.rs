//! All metrics by name: ZooKeeper's and Ringkeeper's own. Several ZooKeeper names may map to one value here.
//!
//! Metrics of JVM threads, Netty and ZooKeeper components that have no equivalent here are omitted. Reporting 0 would
//! wrongly suggest that all is well.

use std::fmt::Write as _;

use crate::Metrics;
use crate::names::{Counter, Latency, Summary};
use crate::stats::{LatencyHistogram, SummaryStats, decimal_text};

/// A named metric.
#[derive(Debug)]
pub struct Family<'m> {
    /// The name, without the prefixes that `mntr` adds.
    pub name: &'static str,
    /// The learner or namespace, for a metric that has one value for each.
    pub key: Option<String>,
    /// The metric's value.
    pub value: Value<'m>,
}

/// The value of a metric.
#[derive(Debug)]
pub enum Value<'m> {
    /// A counter.
    Count(u64),
    /// A summary: average, minimum and maximum.
    Summary(SummaryStats),
    /// A summary with percentiles.
    Latency(SummaryStats),
    /// The latency of a Ringkeeper pipeline stage, in us.
    Stage(SummaryStats, &'m LatencyHistogram),
}

/// ZooKeeper latencies that are aliases of a single latency here: the name, the source, and whether it has percentiles.
/// Reported in ms.
pub(super) const LATENCY_ALIASES: [(&str, Latency, bool); 11] = [
    ("commit_propagation_latency", Latency::Propagation, true),
    ("prep_process_time", Latency::StagePrepare, false),
    ("proposal_process_time", Latency::StagePrepare, false),
    ("sync_process_time", Latency::StagePrepare, false),
    ("sync_processor_queue_and_flush_time_ms", Latency::StageSync, true),
    ("commit_process_time", Latency::StageApply, false),
    ("write_final_proc_time_ms", Latency::StageApply, true),
    ("local_write_committed_time_ms", Latency::StageApply, true),
    ("server_write_committed_time_ms", Latency::StageApply, true),
    ("read_final_proc_time_ms", Latency::StageDecode, true),
    ("read_commitproc_time_ms", Latency::Read, true),
];

/// Returns all metrics, sorted by name. `metrics` must be the result of a merge; otherwise the latest values are
/// missing.
pub fn families(metrics: &Metrics) -> Vec<Family<'_>> {
    let plain = |name, value| Family { name, key: None, value };
    let counts = Counter::NAMES
        .iter()
        .zip(&metrics.counters)
        .map(|(name, count)| plain(*name, Value::Count(*count)));
    let mut all: Vec<Family<'_>> = counts.collect();
    let summaries: Vec<SummaryStats> = metrics.summaries.iter().map(super::ValueHistogram::stats).collect();
    all.extend(
        Summary::NAMES
            .iter()
            .zip(&summaries)
            .map(|(name, figures)| plain(*name, Value::Summary(*figures))),
    );
    let latencies: Vec<SummaryStats> = metrics.latencies.iter().map(LatencyHistogram::stats).collect();
    for ((name, figures), times) in Latency::NAMES.iter().zip(&latencies).zip(&metrics.latencies) {
        let is_ours = name.ends_with("_us");
        all.push(plain(
            *name,
            if is_ours {
                Value::Stage(*figures, times)
            } else {
                Value::Latency(*figures)
            },
        ));
    }
    for (name, same, has_percentiles) in LATENCY_ALIASES {
        let figures = latencies[same as usize];
        let figures = if Latency::NAMES[same as usize].ends_with("_us") {
            figures.in_ms()
        } else {
            figures
        };
        all.push(plain(
            name,
            if has_percentiles {
                Value::Latency(figures)
            } else {
                Value::Summary(figures)
            },
        ));
    }
    // A batch waits for the whole sync, so its queue flush time equals the fsync time.
    let sync = summaries[Summary::Fsync as usize];
    all.push(plain("sync_processor_queue_flush_time_ms", Value::Latency(sync)));
    for (learner, [txns, ms]) in &metrics.learners {
        let of = |name, value| Family {
            name,
            key: Some(learner.to_u64().to_string()),
            value,
        };
        all.push(of("learner_handler_qp_size", Value::Summary(txns.stats())));
        all.push(of("learner_handler_qp_time_ms", Value::Latency(ms.stats())));
    }
    for (namespace, count) in &metrics.over_quota {
        let key = Some(namespace.to_string());
        all.push(Family {
            name: "quota_exceeded_error_per_namespace",
            key,
            value: Value::Count(*count),
        });
    }
    for (name, key, figures) in metrics.namespaces.summaries() {
        all.push(Family {
            name,
            key: Some(key),
            value: Value::Summary(figures),
        });
    }
    all.sort_by_key(|family| family.name);
    all
}

/// Writes every counter, summary and latency as `mntr` lines. `metrics` must be the result of a merge.
pub fn write_mntr(metrics: &Metrics, out: &mut String) {
    write(families(metrics), out);
}

/// Writes only the stage latencies.
pub fn write_stages(metrics: &Metrics, out: &mut String) {
    write(
        families(metrics)
            .into_iter()
            .filter(|family| matches!(family.value, Value::Stage(..))),
        out,
    );
}

fn write<'m>(families: impl IntoIterator<Item = Family<'m>>, out: &mut String) {
    for Family { name, key, value } in families {
        let name = key.map_or_else(|| name.to_owned(), |key| format!("{key}_{name}"));
        match value {
            Value::Count(count) => line(out, "", &name, count),
            Value::Summary(figures) => summary_lines(out, &name, &figures),
            Value::Latency(figures) | Value::Stage(figures, _) => {
                summary_lines(out, &name, &figures);
                for (label, quantile) in [("p50_", 0.5), ("p95_", 0.95), ("p99_", 0.99), ("p999_", 0.999)] {
                    line(out, label, &name, figures.quantile(quantile));
                }
            }
        }
    }
}

fn summary_lines(out: &mut String, name: &str, figures: &SummaryStats) {
    let average = if figures.count == 0 {
        0.0
    } else {
        figures.sum as f64 / figures.count as f64
    };
    line(out, "avg_", name, decimal_text(average));
    line(out, "min_", name, figures.min);
    line(out, "max_", name, figures.max);
    line(out, "cnt_", name, figures.count);
    line(out, "sum_", name, figures.sum);
}

/// Writes one `mntr` line: `zk_<label><name><tab><value>`.
pub fn line(out: &mut String, label: &str, name: &str, value: impl std::fmt::Display) {
    // Writing into a String cannot fail.
    let _ = writeln!(out, "zk_{label}{name}\t{value}");
}

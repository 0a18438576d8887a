//! All `mntr` metrics in the form of ZooKeeper's Prometheus provider: groups of samples with a name, a type and labels.
//!
//! ```text
//! znode_count  gauge     5
//! fsynctime    summary   fsynctime{quantile="0.5"} 2, fsynctime_count 203, fsynctime_sum 410
//! ```
//!
//! Ringkeeper's stage latencies are histograms in seconds.

use std::collections::HashMap;
use std::fmt::{self, Write as _};
use std::sync::{Mutex, PoisonError};

use metrics::families::{Value, families};
use metrics::window::Window;
use metrics::{LatencyHistogram, Metrics, SummaryStats};
use output::prometheus::{self, labels};
use tls::expiry::{self, Certificate};

use crate::host::process;

/// Quota metrics have a namespace, which is a name prefix in `mntr` and a label here.
const BY_KEY: &str = "_per_namespace";
const QUOTAS: [&str; 4] = [
    "quota_count_limit",
    "quota_bytes_limit",
    "quota_count_usage",
    "quota_bytes_usage",
];

/// Has one sample for each certificate. `mntr` leaves it out, because agents cannot parse a subject in a name.
const CERTIFICATE_EXPIRY: &str = "ringkeeper_certificate_expiry_seconds";

/// Upper bounds of a stage's histogram, us.
const BOUNDS_US: [u64; 16] = [
    50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 200_000, 500_000, 1_000_000, 5_000_000,
    10_000_000,
];

/// The samples of one metric.
#[derive(Clone, PartialEq, Debug)]
pub struct Group {
    /// The metric name, without a suffix.
    pub name: String,
    /// The Prometheus metric type.
    pub kind: &'static str,
    /// The metric's samples.
    pub samples: Vec<Sample>,
}

/// One sample of a metric.
#[derive(Clone, PartialEq, Debug)]
pub struct Sample {
    /// Appended to the group's name.
    pub suffix: &'static str,
    /// The label names and values.
    pub labels: Vec<(&'static str, String)>,
    /// The sample's value.
    pub value: f64,
}

/// Formats a value as the Go and Java clients do: with a decimal point, or as NaN.
pub struct Decimal(pub f64);

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Apart from NaN, this is Rust's debug format.
        if self.0.is_nan() {
            f.write_str("NaN")
        } else {
            write!(f, "{:?}", self.0)
        }
    }
}

/// Earlier readings, for percentiles over the last minutes.
static WINDOW: Mutex<Window> = Mutex::new(Window::new());

/// Builds the groups from `mntr`'s gauge lines, in their order, and from merged metrics.
pub fn groups(gauges: &str, metrics: &Metrics) -> Vec<Group> {
    let recent = WINDOW
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .recent(metrics, runtime::now());
    let (mut all, mut places): (Vec<Group>, HashMap<String, usize>) = Default::default();
    let mut add = |name: &str, kind, samples: Vec<Sample>| {
        let place = places.len();
        let place = *places.entry(name.to_owned()).or_insert(place);
        if place == all.len() {
            all.push(Group {
                name: name.to_owned(),
                kind,
                samples: Vec::new(),
            });
        }
        all[place].samples.extend(samples);
    };
    for (name, value) in gauges
        .lines()
        .filter_map(|line| line.strip_prefix("zk_")?.split_once('\t'))
    {
        // Skip text values.
        let Ok(value) = value.parse() else { continue };
        let (name, key) = split(name);
        add(&name, "gauge", vec![one(key, value)]);
    }
    for (name, kind, value) in process() {
        add(name, kind, vec![one(None, value)]);
    }
    for (
        Certificate {
            port,
            store,
            subject,
            serial,
        },
        seconds,
    ) in expiry::seconds_left()
    {
        let labels = vec![
            ("port", port.into()),
            ("store", store.into()),
            ("subject", subject),
            ("serial", serial),
        ];
        add(
            CERTIFICATE_EXPIRY,
            "gauge",
            vec![Sample {
                suffix: "",
                labels,
                value: seconds as f64,
            }],
        );
    }
    for (family, recent) in families(metrics).into_iter().zip(families(&recent)) {
        let key = family.key;
        match family.value {
            Value::Count(count) => add(family.name, "counter", vec![one(key, count as f64)]),
            Value::Summary(_) | Value::Latency(_) => {
                let (Value::Summary(figures) | Value::Latency(figures)) = recent.value else {
                    continue;
                };
                let is_latency = matches!(family.value, Value::Latency(_));
                let quantiles: &[f64] = if is_latency { &[0.5, 0.9, 0.99] } else { &[0.5] };
                add(family.name, "summary", summary(key.as_ref(), &figures, quantiles));
            }
            Value::Stage(figures, times) => {
                let stage = family.name.trim_end_matches("_us");
                add(
                    &format!("ringkeeper_{stage}_seconds"),
                    "histogram",
                    histogram(&figures, times),
                );
            }
        }
    }
    all
}

fn one(key: Option<String>, value: f64) -> Sample {
    Sample {
        suffix: "",
        labels: key.into_iter().map(|key| ("key", key)).collect(),
        value,
    }
}

fn summary(key: Option<&String>, figures: &SummaryStats, quantiles: &[f64]) -> Vec<Sample> {
    let labels: Vec<_> = key.into_iter().map(|key| ("key", key.clone())).collect();
    let quantile = |quantile: &f64| {
        let value = if figures.recent == 0 {
            f64::NAN
        } else {
            figures.quantile(*quantile) as f64
        };
        Sample {
            suffix: "",
            labels: [&labels[..], &[("quantile", quantile.to_string())]].concat(),
            value,
        }
    };
    let rest = |suffix, value: u64| Sample {
        suffix,
        labels: labels.clone(),
        value: value as f64,
    };
    let mut samples: Vec<Sample> = quantiles.iter().map(quantile).collect();
    samples.extend([rest("_count", figures.count), rest("_sum", figures.sum)]);
    samples
}

fn histogram(figures: &SummaryStats, times: &LatencyHistogram) -> Vec<Sample> {
    let bucket = |bound: String, count: u64| Sample {
        suffix: "_bucket",
        labels: vec![("le", bound)],
        value: count as f64,
    };
    let mut samples: Vec<Sample> = BOUNDS_US
        .iter()
        .map(|bound_us| bucket(Decimal(*bound_us as f64 / 1e6).to_string(), times.up_to(*bound_us)))
        .collect();
    samples.push(bucket("+Inf".to_owned(), figures.count));
    samples.push(Sample {
        suffix: "_count",
        labels: Vec::new(),
        value: figures.count as f64,
    });
    samples.push(Sample {
        suffix: "_sum",
        labels: Vec::new(),
        value: figures.sum as f64 / 1e6,
    });
    samples
}

/// Splits a gauge's name into the metric name and its namespace, if it has one.
fn split(name: &str) -> (String, Option<String>) {
    let found = QUOTAS.iter().find_map(|quota| {
        let key = name.strip_suffix(BY_KEY)?.strip_suffix(quota)?.strip_suffix('_')?;
        Some((format!("{quota}{BY_KEY}"), Some(key.to_owned())))
    });
    found.unwrap_or_else(|| (name.to_owned(), None))
}

/// Formats all metrics for Prometheus.
pub fn prometheus_text(gauges: &str, metrics: &Metrics) -> String {
    let mut out = String::new();
    let line = |sample: &Sample| {
        (
            format!("{}{}", sample.suffix, labels(&sample.labels, ",")),
            Decimal(sample.value),
        )
    };
    for Group { name, kind, samples } in groups(gauges, metrics) {
        prometheus::write(&mut out, &name, &name, kind, samples.iter().map(line));
    }
    out
}

/// Writes the `mntr` lines for the Prometheus provider, which replace the usual metric lines. The stage latencies are
/// left out, because they keep their usual format.
pub fn write_mntr(gauges: &str, metrics: &Metrics, out: &mut String) {
    for Group { name, kind, samples } in groups(gauges, metrics) {
        for sample in samples
            .iter()
            .filter(|_| kind != "histogram" && name != CERTIFICATE_EXPIRY)
        {
            // Writing into a String cannot fail.
            let _ = writeln!(
                out,
                "zk_{name}{}{}\t{}",
                sample.suffix,
                labels(&sample.labels, ""),
                Decimal(sample.value)
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metrics::Summary;

    #[test]
    fn a_namespace_is_a_label() {
        let found = split("a\"_b_quota_bytes_usage_per_namespace");
        assert_eq!(
            found,
            ("quota_bytes_usage_per_namespace".to_owned(), Some("a\"_b".to_owned()))
        );
        assert_eq!(labels(&one(found.1, 1.0).labels, ","), "{key=\"a\\\"_b\",}");
        assert_eq!(split("znode_count"), ("znode_count".to_owned(), None));
    }

    /// The expected output is that of ZooKeeper with the Prometheus provider.
    #[test]
    fn mntr_shows_samples_as_decimals() {
        let mut metrics = Metrics::new();
        let mut out = String::new();
        metrics.record(Summary::Fsync, 2);
        write_mntr(
            "zk_version\t3.9.5-a, built on a day\nzk_znode_count\t5\n",
            &metrics,
            &mut out,
        );
        for line in [
            "zk_znode_count\t5.0",
            "zk_fsynctime{quantile=\"0.5\"}\t2.0",
            "zk_fsynctime_count\t1.0",
            "zk_snapshottime{quantile=\"0.5\"}\tNaN",
            "zk_commit_count\t0.0",
        ] {
            assert!(out.lines().any(|found| found == line), "{line} is missing in\n{out}");
        }
        assert!(!out.contains("version") && !out.contains("seconds_bucket"), "{out}");
    }
}

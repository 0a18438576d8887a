//! Benchmark results as plain data, from which the table, the JSON file and the HTML page are made.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hdrhistogram::Histogram;
use output::terminal::escape_field;
use serde::{Deserialize, Serialize};

use crate::count::{Disconnects, Tally};
use crate::fault::FaultResult;
use crate::host::Host;
use crate::outcome::{MissedRate, MixResult, SessionHealth};
use crate::percentile::{has_enough_samples, mark};
use crate::workload::Operation;

/// The quantiles that are reported.
pub const QUANTILES: [(&str, f64); 6] = [
    ("p50", 0.5),
    ("p90", 0.9),
    ("p99", 0.99),
    ("p99.9", 0.999),
    ("p99.99", 0.9999),
    ("max", 1.0),
];
/// The number of points on a percentile curve for each halving of the distance to 100 %.
const POINTS_PER_HALVING: u32 = 3;

/// The shortest partial second that is reported in the timeline.
const INTERVAL_MIN: Duration = Duration::from_millis(500);

/// The results of a whole run.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Report {
    /// The command line.
    pub command: String,
    /// The generator's host.
    pub host: Host,
    /// One measurement for each mix.
    pub measurements: Vec<Measurement>,
}

/// The results of one mix.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Measurement {
    /// The mix of operations.
    pub mix: String,
    /// The pacing of the requests.
    pub pace: String,
    /// The requested and the reached rate, if the measurement has fallen short. Result files may lack this field.
    #[serde(default)]
    pub missed_rate: Option<MissedRate>,
    /// The time from the start of the measurement to the last reply.
    pub elapsed_s: f64,
    /// The results of each operation, by name.
    pub operations: BTreeMap<String, OperationStats>,
    /// The same for each server, by its address. Result files may lack this field.
    #[serde(default)]
    pub members: BTreeMap<String, BTreeMap<String, OperationStats>>,
    /// The timeline, with one entry per second.
    pub seconds: Vec<TimelinePoint>,
    /// The load on the generator itself.
    pub generator: GeneratorStats,
    /// Faults and their effects. `None` if no fault was injected and no connection was lost.
    pub trouble: Option<Outages>,
}

/// The results for one kind of operation.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct OperationStats {
    /// The number of replies, including errors.
    pub answers: u64,
    /// Replies per second.
    pub per_second: f64,
    /// The number of replies with an error code.
    pub refused: u64,
    /// The number of operations whose connection was lost before the reply.
    pub lost: u64,
    /// Latencies, by quantile name.
    pub latency_ns: BTreeMap<String, u64>,
    /// The names of the quantiles that rest on too few samples. Result files may lack this field.
    #[serde(default)]
    pub too_few_samples: Vec<String>,
    /// The percentile curve, as pairs of quantile and latency.
    pub curve_ns: Vec<(f64, u64)>,
}

impl OperationStats {
    /// Summarizes a tally that was recorded over `elapsed`.
    fn of(tally: &Tally, elapsed: Duration) -> OperationStats {
        let curve = tally.latencies.iter_quantiles(POINTS_PER_HALVING);
        let curve_ns = curve.map(|point| (point.quantile_iterated_to(), point.value_iterated_to()));
        let answers = tally.latencies.len();
        let rough = QUANTILES
            .iter()
            .filter(|(_, quantile)| !has_enough_samples(*quantile, answers));
        OperationStats {
            answers,
            per_second: per_second(answers, elapsed),
            refused: tally.refused,
            lost: tally.lost,
            latency_ns: quantiles(&tally.latencies),
            too_few_samples: rough.map(|(name, _)| (*name).to_owned()).collect(),
            curve_ns: curve_ns.collect(),
        }
    }

    /// Returns the latency at the named quantile, or 0 if the results lack it.
    fn quantile_ns(&self, quantile: &str) -> u64 {
        self.latency_ns.get(quantile).copied().unwrap_or_default()
    }

    /// Formats the latency at one of [`QUANTILES`] in ms, with a mark if it rests on too few samples.
    pub(crate) fn format_ms(&self, name: &str, quantile: f64) -> String {
        format!("{}{:.3}", mark(quantile, self.answers), millis(self.quantile_ns(name)))
    }

    /// Returns the latency at the named quantile in µs.
    #[expect(clippy::cast_precision_loss, reason = "times stay far below 2^52")]
    pub(crate) fn quantile_us(&self, quantile: &str) -> f64 {
        self.quantile_ns(quantile) as f64 / 1e3
    }
}

/// One second of the timeline, for all operations together.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct TimelinePoint {
    /// The end of this second, relative to the start of the measurement.
    pub until_s: f64,
    /// Replies per second.
    pub per_second: f64,
    /// The number of operations that failed or were lost.
    pub errors: u64,
    /// The median latency.
    pub p50_ns: u64,
    /// The 99th percentile latency.
    pub p99_ns: u64,
}

/// The load on the generator, which shows whether it limited the results.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct GeneratorStats {
    /// The number of threads of all generators. Result files may lack this field, which then reads as 0.
    #[serde(default)]
    pub threads: u32,
    /// The busiest thread's share of one CPU.
    pub cpu_share: f64,
    /// How late requests were sent, by quantile name.
    pub lag_ns: BTreeMap<String, u64>,
    /// A warning if the generator may have limited the results.
    pub doubt: Option<String>,
}

/// The injected faults and the outages during a measurement.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Outages {
    /// The fault commands that were run.
    pub steps: Vec<FaultResult>,
    /// The longest time in which no session had a success.
    pub gap_s: f64,
    /// The outages of each active session.
    pub sessions: Vec<SessionOutages>,
    /// When connections were lost. Result files may lack this field.
    #[serde(default)]
    pub disconnects: Vec<Disconnects>,
}

/// The outages of one session.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct SessionOutages {
    /// The session's longest time without a success.
    pub gap_s: f64,
    /// How many times the session lost its connection.
    pub losses: u32,
    /// How many times the session had expired when it reconnected.
    pub expiries: u32,
}

fn quantiles(times: &Histogram<u64>) -> BTreeMap<String, u64> {
    QUANTILES
        .iter()
        .map(|(name, quantile)| ((*name).to_owned(), times.value_at_quantile(*quantile)))
        .collect()
}

#[expect(clippy::cast_precision_loss, reason = "counts stay far below 2^52")]
fn per_second(count: u64, time: Duration) -> f64 {
    if time.is_zero() {
        0.0
    } else {
        count as f64 / time.as_secs_f64()
    }
}

fn ns(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// Returns one point per second. A short final interval would give a misleading rate, so it is dropped unless it is
/// the only one.
fn timeline(outcome: &MixResult) -> Vec<TimelinePoint> {
    let mut points = Vec::new();
    for second in &outcome.count.seconds {
        if points.is_empty() || second.len >= INTERVAL_MIN {
            points.push(TimelinePoint {
                until_s: second.until.as_secs_f64(),
                per_second: per_second(second.answers, second.len),
                errors: second.errors,
                p50_ns: ns(second.p50),
                p99_ns: ns(second.p99),
            });
        }
    }
    points
}

impl From<&MixResult> for Measurement {
    fn from(outcome: &MixResult) -> Measurement {
        let elapsed = outcome.elapsed();
        let mut operations = BTreeMap::new();
        for operation in Operation::ALL {
            let tally = outcome.of(operation);
            if !tally.is_empty() {
                operations.insert(operation.name().to_owned(), OperationStats::of(tally, elapsed));
            }
        }
        let mut members: BTreeMap<String, BTreeMap<_, _>> = BTreeMap::new();
        for ((server, operation), tally) in &outcome.count.members {
            let member = members.entry(server.to_string()).or_default();
            member.insert(operation.name().to_owned(), OperationStats::of(tally, elapsed));
        }

        Measurement {
            mix: outcome.mix.to_string(),
            pace: outcome.pace.to_string(),
            missed_rate: outcome.missed_rate(),
            elapsed_s: elapsed.as_secs_f64(),
            operations,
            members,
            seconds: timeline(outcome),
            generator: GeneratorStats {
                threads: outcome.threads,
                cpu_share: outcome.generator_share,
                lag_ns: quantiles(&outcome.count.lag),
                doubt: outcome.generator_warning(),
            },
            trouble: Outages::of(outcome),
        }
    }
}

impl Outages {
    fn of(outcome: &MixResult) -> Option<Outages> {
        let disconnects = outcome.count.disconnects.clone();
        let was_lost = !disconnects.is_empty() || outcome.sessions.iter().any(|health| health.losses > 0);
        if !was_lost && outcome.steps.is_empty() {
            return None;
        }

        let session = |health: &SessionHealth| SessionOutages {
            gap_s: health.gap.longest.as_secs_f64(),
            losses: health.losses,
            expiries: health.expiries,
        };
        Some(Outages {
            steps: outcome.steps.clone(),
            gap_s: outcome.count.longest_gap().as_secs_f64(),
            sessions: outcome.sessions.iter().map(session).collect(),
            disconnects,
        })
    }

    /// Returns the median and the maximum of the sessions' longest times without a success, in seconds.
    pub(crate) fn session_gaps(&self) -> (f64, f64) {
        let mut gaps: Vec<f64> = self.sessions.iter().map(|session| session.gap_s).collect();
        gaps.sort_by(f64::total_cmp);
        let median = gaps.get(gaps.len() / 2).copied().unwrap_or_default();
        let longest = gaps.last().copied().unwrap_or_default();
        (median, longest)
    }

    /// Returns the numbers of lost connections and of expired sessions.
    pub fn losses(&self) -> (u32, u32) {
        let total = |count: fn(&SessionOutages) -> u32| self.sessions.iter().map(count).fold(0, u32::saturating_add);
        let reconnects = total(|session| session.losses);
        let expiries = total(|session| session.expiries);
        // A session counts a loss only when it reconnects, so `disconnects` may have more. Result files may lack that
        // field, so the larger count is used.
        let group_sizes = self.disconnects.iter().map(|group| group.count);
        let disconnects = group_sizes.fold(0, u32::saturating_add);
        (reconnects.max(disconnects), expiries)
    }
}

/// Converts ns to ms.
#[expect(clippy::cast_precision_loss, reason = "times stay far below 2^52")]
pub fn millis(ns: u64) -> f64 {
    ns as f64 / 1e6
}

impl Report {
    /// Returns a sentence for each measurement that has missed its rate.
    pub fn missed_rates(&self) -> Vec<String> {
        let describe = |measurement: &Measurement| {
            let MissedRate { requested, reached } = measurement.missed_rate?;
            let mix = escape_field(&measurement.mix);
            Some(format!(
                "the rate was missed: {mix} reached {reached:.0}/s instead of {requested:.0}/s"
            ))
        };
        self.measurements.iter().filter_map(describe).collect()
    }

    /// Returns the report as JSON, with the [missed rates](Report::missed_rates) as its first field.
    ///
    /// # Panics
    /// Never, because all keys are strings.
    pub fn to_json(&self) -> String {
        #[derive(Serialize)]
        struct Json<'r> {
            missed_rates: Vec<String>,
            #[serde(flatten)]
            report: &'r Report,
        }

        let json = Json {
            missed_rates: self.missed_rates(),
            report: self,
        };
        serde_json::to_string(&json).expect("a report has only string keys")
    }
}

impl Measurement {
    /// Returns the results of each operation at each server. There are none if one server has had all requests.
    pub(crate) fn member_rows(&self) -> Vec<(&str, &str, &OperationStats)> {
        let mut rows = Vec::new();
        if self.members.len() > 1 {
            for (server, operations) in &self.members {
                rows.extend(
                    operations
                        .iter()
                        .map(|(name, stats)| (server.as_str(), name.as_str(), stats)),
                );
            }
        }
        rows
    }
}

/// A side-by-side comparison of named runs.
pub struct Comparison<'r>(pub &'r [(&'r str, &'r Report)]);

impl<'r> Comparison<'r> {
    /// Returns the mixes that occur in any run.
    pub fn mixes(&self) -> Vec<&'r str> {
        let measurements = self.0.iter().flat_map(|(_, run)| &run.measurements);
        unique(measurements.map(|measurement| measurement.mix.as_str()))
    }

    /// Returns the measurements of one mix, each with the name of its run.
    pub fn of(&self, mix: &str) -> Vec<(&'r str, &'r Measurement)> {
        let mut found = Vec::new();
        for (name, run) in self.0 {
            for measurement in &run.measurements {
                if measurement.mix == mix {
                    found.push((*name, measurement));
                }
            }
        }
        found
    }
}

/// Removes duplicates and keeps the order.
pub fn unique<T: Ord + Copy>(all: impl Iterator<Item = T>) -> Vec<T> {
    let mut seen = BTreeSet::new();
    all.filter(|item| seen.insert(*item)).collect()
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::outcome::tests::outcome;
    use crate::workload::Pace;

    const EXPIRED: bool = true;

    // The generator's load in these tests, which is too low for a warning.
    const CPU_SHARE: f64 = 0.5;
    const LAG_US: u64 = 20;

    /// Returns the report of a run with a single set operation.
    pub(in super::super) fn report(latency_us: u64) -> Report {
        let host = Host {
            cpu: "a <CPU>".to_owned(),
            cpus: 2,
            kernel: "6".to_owned(),
            load_average: "0".to_owned(),
            round_trip_us: [1.0, 2.0],
            sync_us: Some([9.0, 98.0]),
            rest_us: 0,
        };
        let measurement = Measurement::from(&outcome(CPU_SHARE, latency_us, LAG_US));
        Report {
            command: "bench".to_owned(),
            host,
            measurements: vec![measurement],
        }
    }

    #[test]
    fn the_table_lists_only_the_operations_that_ran() {
        let text = report(2_000).to_string();
        assert!(
            text.contains("\nset          1          0        0      0   ~2.0"),
            "{text}"
        );
        assert!(!text.contains("get") && !text.contains("without a success"), "{text}");
    }

    #[test]
    fn latencies_are_shown_as_multiples_of_the_baseline() {
        let mut report = report(2_000);
        // The baseline of a write is 10 µs at p50 and 100 µs at p99.
        assert!(report.to_string().contains("  ~200.1   ~20.0\n"), "{report}");
        report.host.sync_us = None;
        assert!(!report.to_string().contains("200.1"), "{report}");
    }

    /// A result file may come from anywhere.
    #[test]
    fn no_text_of_a_report_adds_a_line_or_an_escape_sequence() {
        let json = serde_json::to_string(&report(2_000)).unwrap();
        let forged = json.replace("set", r"\n\u001b").replace("<CPU>", r"\n\u001b");
        let [plain, forged] = [json, forged].map(|json| serde_json::from_str::<Report>(&json).unwrap());

        let text = Comparison(&[("\n", &forged)]).to_string();
        let line_count = Comparison(&[("a", &plain)]).to_string().lines().count();
        assert_eq!(text.lines().count(), line_count, "{text}");
        assert!(!text.contains('\x1b'), "{text}");
    }

    #[test]
    fn a_report_round_trips_through_json() {
        let report = report(2_000);
        let text = report.to_json();
        assert_eq!(serde_json::from_str::<Report>(&text).unwrap(), report);
    }

    #[test]
    fn latencies_are_reported_in_ns() {
        let report = report(2_000);
        let set = &report.measurements[0].operations["set"];
        // The histogram stores 2 ms with a precision of 0.1 %.
        assert!((1_998_000..=2_002_000).contains(&set.latency_ns["p50"]), "{set:?}");
    }

    /// Returns the report of 1,000 sets in 2 s, of which `rate` per second were requested.
    pub(in super::super) fn thousand_sets(rate: f64) -> Report {
        let mut outcome = outcome(CPU_SHARE, 2_000, LAG_US);
        let latencies = &mut outcome.count.tallies[Operation::Set as usize].latencies;
        latencies.record_n(2_000_000, 999).unwrap();
        outcome.pace = Pace::Even(rate);
        Report {
            measurements: vec![Measurement::from(&outcome)],
            ..report(2_000)
        }
    }

    #[test]
    fn a_missed_rate_comes_first_even_if_its_mix_does_not() {
        let mut report = thousand_sets(500.0);
        assert!(report.to_string().starts_with("set, 500/s"), "{report}");
        assert!(report.to_json().starts_with(r#"{"missed_rates":[],"#));

        report.measurements.extend(thousand_sets(800.0).measurements);
        let missed = "the rate was missed: set reached 500/s instead of 800/s";
        assert!(
            report.to_string().starts_with(&format!("WARNING: {missed}\n")),
            "{report}"
        );
        assert!(
            report
                .to_json()
                .starts_with(&format!(r#"{{"missed_rates":["{missed}"],"#))
        );

        let saved: Report = serde_json::from_str(&report.to_json()).unwrap();
        let text = Comparison(&[("one", &saved)]).to_string();
        assert!(text.starts_with(&format!("WARNING in one: {missed}\n")), "{text}");
    }

    #[test]
    fn percentiles_from_too_few_samples_are_marked() {
        let report = thousand_sets(500.0);
        assert_eq!(
            report.measurements[0].operations["set"].too_few_samples,
            ["p99.9", "p99.99"]
        );
        let text = report.to_string();
        assert!(
            text.contains("2.001    2.001    2.001   ~2.001   ~2.001    2.001"),
            "{text}"
        );
    }

    #[test]
    fn outages_are_reported() {
        let mut outcome = outcome(CPU_SHARE, 2_000, LAG_US);
        outcome.sessions = vec![outcome.sessions[0].on_reconnect(EXPIRED)];
        let report = Report {
            measurements: vec![Measurement::from(&outcome)],
            ..report(2_000)
        };

        let text = report.to_string();
        assert!(text.contains("1 connections lost, 1 sessions expired"), "{text}");
        assert!(text.contains("1.998 s for the worst session"), "{text}");
    }
}

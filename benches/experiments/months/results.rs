//! The table, the chart and the verdict of `months`.
//!
//! Only Ringkeeper must be back near its start. Every variant must have got most of its load, or the run proves nothing.

use std::fmt::{self, Display};
use std::time::Duration;

use load::chart::Chart;

use super::pacer::Tally;
use super::sample::Sample;
use super::variant::Variant;
use crate::report::mebibytes;

/// The chart's file name.
pub const CHART_FILE: &str = "months.svg";

/// The share of each kind of step that must succeed. The others fail in an election, or are still due at the end.
const DONE_PERCENT_MIN: usize = 80;

/// A row of the table.
struct Quantity {
    name: &'static str,
    value: fn(&Sample) -> f64,
    /// Returns the largest value at the end that is near a value at the start.
    end_max: fn(f64) -> f64,
}

const QUANTITIES: [Quantity; 5] = [
    Quantity {
        name: "Anonymous memory, MiB",
        value: |sample| mebibytes(sample.memory_bytes),
        // The goal for memory after any history, compared with a new server that has the same tree.
        end_max: |start| 1.3 * start + 32.0,
    },
    Quantity {
        name: "Descriptors",
        value: |sample| sample.descriptors as f64,
        // Election connections are opened on demand.
        end_max: |start| start + 4.0,
    },
    Quantity {
        name: "Threads",
        value: |sample| sample.threads as f64,
        // Some helper threads start at their first use.
        end_max: |start| start + 4.0,
    },
    Quantity {
        name: "Metric series",
        value: |sample| sample.series as f64,
        // Some metrics appear with their first value.
        end_max: |start| 1.1 * start,
    },
    Quantity {
        name: "Data files",
        value: |sample| sample.files as f64,
        // A new member lacks three snapshots, two more segments of their log, four spare segments and one marker.
        end_max: |start| start + 10.0,
    },
];

/// The measurements of one variant.
#[derive(Debug)]
pub(crate) struct History {
    /// What the members ran.
    pub variant: Variant,
    /// The sample before the first client connected.
    pub start: Sample,
    /// The samples in between, each with its time since the start.
    pub samples: Vec<(Duration, Sample)>,
    /// The sample after the members had settled.
    pub end: Sample,
    /// The load that the members got.
    pub tallies: Vec<Tally>,
}

/// The measurements of all variants. They are displayed as a table.
#[derive(Debug)]
pub struct Results {
    histories: Vec<History>,
}

impl Results {
    /// Combines the variants, in the order of their columns.
    pub(super) fn new(histories: Vec<History>) -> Self {
        Self { histories }
    }

    /// Returns why the run must fail, or nothing.
    pub fn failures(&self) -> Vec<String> {
        let mut failures = Vec::new();
        for history in &self.histories {
            failures.extend(history.missing_load());
            if history.variant.binary().is_some() {
                failures.extend(history.creep());
            }
        }
        failures
    }

    /// Returns the chart of memory over time.
    pub fn chart(&self) -> String {
        let mut lines = Vec::new();
        for History { variant, samples, .. } in &self.histories {
            let point = |(time, sample): &(Duration, Sample)| (time.as_secs_f64(), mebibytes(sample.memory_bytes));
            lines.push((variant.name(), samples.iter().map(point).collect()));
        }
        let chart = Chart {
            title: "Anonymous resident memory of the largest member",
            lines,
            from: Some(0.0),
            x_label: &|seconds| format!("{seconds:.0} s"),
            y_label: &|mib| format!("{mib:.0} MiB"),
        };
        chart.svg()
    }

    /// Returns the names of all variants' tallies, each once.
    fn tally_names(&self) -> Vec<&'static str> {
        let mut names = Vec::new();
        for tally in self.histories.iter().flat_map(|history| &history.tallies) {
            if !names.contains(&tally.name) {
                names.push(tally.name);
            }
        }
        names
    }
}

impl Display for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "| Start / peak / end |")?;
        for history in &self.histories {
            write!(f, " {} |", history.variant.name())?;
        }
        write!(f, "\n|---|{}", "---|".repeat(self.histories.len()))?;

        for Quantity { name, value, .. } in QUANTITIES {
            write!(f, "\n| {name} |")?;
            for history in &self.histories {
                let [start, peak, end] = [history.start, history.peak(), history.end].map(|sample| value(&sample));
                write!(f, " {start:.0} / {peak:.0} / {end:.0} |")?;
            }
        }
        for name in self.tally_names() {
            write!(f, "\n| {name} |")?;
            for history in &self.histories {
                match history.tallies.iter().find(|tally| tally.name == name) {
                    Some(tally) => write!(f, " {} of {} |", tally.done, tally.planned)?,
                    None => write!(f, " - |")?,
                }
            }
        }
        writeln!(f)
    }
}

impl History {
    fn peak(&self) -> Sample {
        let samples = self.samples.iter().map(|(_, sample)| *sample);
        samples.fold(self.start.max(self.end), Sample::max)
    }

    /// Describes each quantity that is not back near its start.
    fn creep(&self) -> Vec<String> {
        let variant = self.variant.name();
        let mut found = Vec::new();
        for Quantity { name, value, end_max } in QUANTITIES {
            let start = value(&self.start);
            let end = value(&self.end);
            let bound = end_max(start);
            if end > bound {
                found.push(format!(
                    "{variant}: {name}: {end:.0} at the end is not near {start:.0} at the start; the bound is {bound:.0}"
                ));
            }
        }
        found
    }

    /// Describes each kind of step that has succeeded too seldom.
    fn missing_load(&self) -> Vec<String> {
        let variant = self.variant.name();
        let mut found = Vec::new();
        for tally in &self.tallies {
            let Tally {
                name, planned, done, ..
            } = tally;
            if done * 100 < planned * DONE_PERCENT_MIN {
                let reason = tally.last_error.as_deref().unwrap_or("the host was too slow");
                found.push(format!(
                    "{variant}: {name}: only {done} of {planned} succeeded: {reason}"
                ));
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    const START: Sample = Sample {
        memory_bytes: 10 << 20,
        descriptors: 30,
        threads: 8,
        series: 500,
        files: 5,
    };

    fn results(variant: Variant, end: Sample, tallies: Vec<Tally>) -> Results {
        let peak = Sample {
            memory_bytes: 90 << 20,
            ..START
        };
        let history = History {
            variant,
            start: START,
            samples: vec![(Duration::ZERO, START), (Duration::from_secs(2), peak)],
            end,
            tallies,
        };
        Results::new(vec![history])
    }

    #[test]
    fn only_ringkeeper_must_return_to_its_start() {
        let end = Sample {
            descriptors: 35,
            threads: 12,
            ..START
        };
        assert_eq!(
            results(Variant::Single(PathBuf::new()), end, Vec::new()).failures(),
            ["One executor: Descriptors: 35 at the end is not near 30 at the start; the bound is 34"]
        );
        assert!(results(Variant::ZooKeeper, end, Vec::new()).failures().is_empty());
    }

    #[test]
    fn a_run_without_its_load_fails() {
        let mut tally = Tally::new("Backups", 2);
        tally.add(Ok(()));
        tally.add(Err(std::io::Error::other("refused")));
        assert_eq!(
            results(Variant::ZooKeeper, START, vec![tally]).failures(),
            ["ZooKeeper 3.9.5: Backups: only 1 of 2 succeeded: refused"]
        );
    }

    #[test]
    fn the_table_has_the_peak_between_start_and_end() {
        let table = results(Variant::ZooKeeper, START, Vec::new()).to_string();
        assert!(table.contains("| Anonymous memory, MiB | 10 / 90 / 10 |"), "{table}");
    }
}

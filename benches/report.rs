//! Result tables: one row per metric, one column per program, and the ratio of Ringkeeper to each other program.
//!
//! Only the median, minimum and maximum over the rounds are reported. No mean hides an outlier, and no best round is
//! picked. A tail latency is printed with the steal time, and leaves out the rounds that the hypervisor has disturbed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};

use load::chart::{Chart, decade};
use load::report::Measurement;

use crate::server::Program;

/// Above this steal time, the tail latencies of a round are mostly the hypervisor's.
const STEAL_MAX_PERCENT: f64 = 1.0;

/// Returns the rounds with little steal time. If there is none, returns all, and their steal time shows that.
pub fn undisturbed<T: Copy>(rounds: impl Iterator<Item = T> + Clone, steal_percent: impl Fn(T) -> f64) -> Vec<T> {
    let kept: Vec<T> = rounds
        .clone()
        .filter(|round| steal_percent(*round) <= STEAL_MAX_PERCENT)
        .collect();
    if kept.is_empty() { rounds.collect() } else { kept }
}

/// Describes the steal times of the rounds that count, out of `rounds`.
pub fn steal_note(kept: &[f64], rounds: usize) -> String {
    let count = if kept.len() < rounds {
        format!(" in {} of {rounds}", kept.len())
    } else {
        String::new()
    };
    format!("[steal {:.1} %{count}]", Spread::of(kept).median)
}

/// One round's value. A tail latency also has the round's steal time.
type Round = (f64, Option<f64>);

/// The results of one experiment.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The row names, in the order in which they were first added.
    rows: Vec<String>,
    programs: Vec<&'static str>,
    values: BTreeMap<(String, &'static str), Vec<Round>>,
    /// The measurement of every load in every round, with its program's name.
    measurements: Vec<(&'static str, Measurement)>,
    /// For each curve name, the sizes that have a value.
    curves: BTreeMap<String, BTreeSet<usize>>,
}

impl Report {
    /// Adds one round's value, with the steal time if it is a tail latency.
    pub fn add(&mut self, program: &Program, row: &str, value: f64, steal_percent: Option<f64>) {
        eprintln!("  {:15} {row}: {}", program.name(), Rounded(value));
        if !self.rows.iter().any(|known| known == row) {
            self.rows.push(row.to_owned());
        }
        if !self.programs.contains(&program.name()) {
            self.programs.push(program.name());
        }
        self.values
            .entry((row.to_owned(), program.name()))
            .or_default()
            .push((value, steal_percent));
    }

    /// Adds one round's value for a curve at `size`.
    pub fn add_point(&mut self, program: &Program, curve: &str, size: usize, value: f64) {
        self.add(program, &row_of(curve, size), value, None);
        self.curves.entry(curve.to_owned()).or_default().insert(size);
    }

    /// Returns each curve's name with an SVG chart of its medians. Both scales are logarithmic.
    pub fn charts(&self) -> Vec<(&str, String)> {
        let line = |curve: &str, sizes: &BTreeSet<usize>, program| {
            let median = |size: &usize| Some((log(*size), self.cell(&row_of(curve, *size), program)?.0.median.log10()));
            sizes.iter().filter_map(median).collect()
        };
        let chart = |(curve, sizes): (&String, &BTreeSet<usize>)| {
            let lines = self
                .programs
                .iter()
                .map(|program| (*program, line(curve, sizes, program)))
                .collect();
            Chart {
                title: curve,
                lines,
                from: None,
                x_label: &decade,
                y_label: &decade,
            }
            .svg()
        };
        self.curves.iter().map(|one| (one.0.as_str(), chart(one))).collect()
    }

    /// Adds one round's measurement of a load, for the HTML page.
    pub fn add_measurement(&mut self, program: &Program, measurement: Measurement) {
        self.measurements.push((program.name(), measurement));
    }

    /// Returns the median round of each load of a program, ranked by the p99 of the load's first operation.
    pub fn middle_rounds(&self, program: &str) -> Vec<Measurement> {
        let mut rounds: BTreeMap<&str, Vec<&Measurement>> = BTreeMap::new();
        for (_, measurement) in self.measurements.iter().filter(|(name, _)| *name == program) {
            rounds.entry(&measurement.mix).or_default().push(measurement);
        }
        let p99 = |one: &&Measurement| one.operations.values().next().map(|figures| figures.latency_ns["p99"]);
        let middle = |mut rounds: Vec<&Measurement>| {
            rounds.sort_by_key(p99);
            rounds[rounds.len() / 2].clone()
        };
        rounds.into_values().map(middle).collect()
    }

    /// Returns the spread of the rounds that count, and its text.
    fn cell(&self, row: &str, program: &'static str) -> Option<(Spread, String)> {
        let rounds = self.values.get(&(row.to_owned(), program))?;
        let (values, steals): (Vec<_>, Vec<_>) = undisturbed(rounds.iter().copied(), |(_, steal)| steal.unwrap_or(0.0))
            .into_iter()
            .unzip();
        let spread = Spread::of(&values);
        let steals = steals.into_iter().collect::<Option<Vec<_>>>();
        Some((
            spread,
            steals.map_or(spread.to_string(), |steals| {
                format!("{spread} {}", steal_note(&steals, rounds.len()))
            }),
        ))
    }
}

impl Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some((ours, others)) = self.programs.split_first() else {
            return Ok(());
        };
        write!(f, "| median (min..max) | {ours} |")?;
        others.iter().try_for_each(|other| write!(f, " {other} | ratio |"))?;
        write!(f, "\n|---|---|{}", "---|---|".repeat(others.len()))?;
        for row in &self.rows {
            let ours = self.cell(row, ours);
            let text = |cell: &Option<(Spread, String)>| cell.clone().map_or("-".to_owned(), |(_, text)| text);
            write!(f, "\n| {row} | {} |", text(&ours))?;
            for other in others {
                let theirs = self.cell(row, other);
                let ratio = ours
                    .as_ref()
                    .zip(theirs.as_ref())
                    .map(|((ours, _), (theirs, _))| ours.median / theirs.median);
                let ratio = ratio
                    .filter(|ratio| ratio.is_finite())
                    .map(|ratio| format!("{ratio:.2}"));
                write!(f, " {} | {} |", text(&theirs), ratio.unwrap_or("-".to_owned()))?;
            }
        }
        writeln!(f)
    }
}

fn row_of(curve: &str, size: usize) -> String {
    format!("{curve}, {}", with_separators(&size.to_string()))
}

#[expect(clippy::cast_precision_loss, reason = "sizes are small")]
fn log(size: usize) -> f64 {
    (size as f64).log10()
}

/// Converts bytes to MiB.
#[expect(clippy::cast_precision_loss, reason = "memory stays below 2^52 bytes")]
pub fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

/// The median, minimum and maximum of some values.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Spread {
    /// The middle value, or the mean of the middle two for an even count.
    pub median: f64,
    /// The smallest value.
    pub min: f64,
    /// The largest value.
    pub max: f64,
}

impl Spread {
    /// Computes the spread of one or more values.
    pub fn of(values: &[f64]) -> Self {
        let mut sorted = values.to_vec();
        sorted.sort_by(f64::total_cmp);
        let count = sorted.len();
        let middle = sorted.len() / 2;
        assert!(count > 0, "a spread needs at least one value");
        let median = if count % 2 == 1 {
            sorted[middle]
        } else {
            f64::midpoint(sorted[middle - 1], sorted[middle])
        };
        Self {
            median,
            min: sorted[0],
            max: sorted[count - 1],
        }
    }
}

impl Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} ({}..{})",
            Rounded(self.median),
            Rounded(self.min),
            Rounded(self.max)
        )
    }
}

/// A number that is displayed with three or four significant digits.
pub(crate) struct Rounded(pub(crate) f64);

impl Display for Rounded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = match self.0.abs() {
            large if large >= 1000.0 => return write!(f, "{}", with_separators(&format!("{large:.0}"))),
            large if large >= 100.0 => 0,
            middle if middle >= 10.0 => 1,
            _ => 2,
        };
        write!(f, "{:.digits$}", self.0)
    }
}

pub(crate) fn with_separators(digits: &str) -> String {
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spreads_and_numbers_are_computed_and_formatted() {
        let spread = Spread::of(&[3.0, 1.0, 2.0, 10.0]);
        assert_eq!(
            spread,
            Spread {
                median: 2.5,
                min: 1.0,
                max: 10.0
            }
        );
        assert_eq!(spread.to_string(), "2.50 (1.00..10.0)");
        assert_eq!(Rounded(1_234_567.2).to_string(), "1,234,567");
    }

    #[test]
    fn disturbed_rounds_count_only_if_there_is_no_other() {
        let mut report = Report::default();
        report.add(&Program::Floor, "p99", 9.0, Some(4.0));
        assert!(
            report.to_string().contains("| 9.00 (9.00..9.00) [steal 4.0 %] |"),
            "{report}"
        );
        report.add(&Program::Floor, "p99", 1.0, Some(0.5));
        assert!(
            report
                .to_string()
                .contains("| 1.00 (1.00..1.00) [steal 0.5 % in 1 of 2] |"),
            "{report}"
        );
    }
}

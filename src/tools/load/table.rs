//! Formats results as text for a terminal. Missed rates come first, because they change the meaning of the latencies.

use std::fmt;

use output::terminal::escape_field;

use crate::fault::FaultResult;
use crate::host::{Floor, Host};
use crate::percentile::{MARK, legend, mark};
use crate::report::{Comparison, Measurement, OperationStats, Outages, QUANTILES, Report, millis, unique};

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for missed in self.missed_rates() {
            writeln!(f, "WARNING: {missed}\n")?;
        }
        for measurement in &self.measurements {
            measurement.write(f, &self.host)?;
            writeln!(f, "\n")?;
        }
        writeln!(f, "{}", legend())?;
        writeln!(f, "{}", self.host)?;
        write!(
            f,
            "x p50 and x p99 are multiples of this baseline: the round trip for reads, and round trip plus sync for \
             writes"
        )
    }
}

impl fmt::Display for Comparison<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, run) in self.0 {
            for missed in run.missed_rates() {
                writeln!(f, "WARNING in {}: {missed}\n", escape_field(name))?;
            }
        }
        for mix in self.mixes() {
            writeln!(f, "{}, latency in ms:", escape_field(mix))?;
            write_table(f, &self.rows(mix))?;
            writeln!(f)?;
        }
        writeln!(f, "{}", legend())?;
        for (name, run) in self.0 {
            writeln!(f, "{}: {}", escape_field(name), run.host)?;
        }
        Ok(())
    }
}

impl fmt::Display for Outages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for FaultResult { at_s, command, problem } in &self.steps {
            write!(f, "at {at_s:.3} s: {}", escape_field(command))?;
            if let Some(problem) = problem {
                write!(f, ": {}", escape_field(problem))?;
            }
            writeln!(f)?;
        }
        let (median, longest) = self.session_gaps();
        let (losses, expiries) = self.losses();
        write!(
            f,
            "longest time without a success: {:.3} s overall, {median:.3} s for the median session, \
                 {longest:.3} s for the worst session; {losses} connections lost, {expiries} sessions expired",
            self.gap_s
        )
    }
}

impl Measurement {
    fn write(&self, f: &mut fmt::Formatter<'_>, host: &Host) -> fmt::Result {
        writeln!(
            f,
            "{}, {}, latency in ms:",
            escape_field(&self.mix),
            escape_field(&self.pace)
        )?;
        let mut rows = Vec::new();
        for (name, stats) in &self.operations {
            rows.push(Row {
                name: name.clone(),
                stats,
                floor_us: host.floor_us(name),
            });
        }
        for (server, operation, stats) in self.member_rows() {
            rows.push(Row {
                name: format!("{server} {operation}"),
                stats,
                floor_us: host.floor_us(operation),
            });
        }
        write_table(f, &rows)?;
        write!(f, "generator: {:.0} % of a CPU", self.generator.cpu_share * 100.0)?;
        if self.generator.threads > 1 {
            write!(f, " on the busiest of {} threads", self.generator.threads)?;
        }
        if let Some(lag @ 1..) = self.generator.lag_ns.get("p99") {
            let answers = self.operations.values().map(|stats| stats.answers);
            let sign = mark(0.99, answers.fold(0, u64::saturating_add));
            write!(f, ", requests sent {sign}{:.3} ms late at p99", millis(*lag))?;
        }
        if let Some(outages) = &self.trouble {
            write!(f, "\n{outages}")?;
        }
        Ok(())
    }
}

impl<'r> Comparison<'r> {
    /// Returns the table of one mix: for each operation, one row per run.
    fn rows(&self, mix: &str) -> Vec<Row<'r>> {
        let runs = self.of(mix);
        let operations = unique(runs.iter().flat_map(|(_, measurement)| measurement.operations.keys()));
        let mut rows = Vec::new();
        for operation in operations {
            for &(name, measurement) in &runs {
                if let Some(stats) = measurement.operations.get(operation) {
                    rows.push(Row {
                        name: format!("{operation} {name}"),
                        stats,
                        floor_us: self.floor_us(name, operation),
                    });
                }
            }
        }
        rows
    }

    /// Returns the baseline of `operation` on the host of the named run.
    fn floor_us(&self, run_name: &str, operation: &str) -> Option<Floor> {
        let (_, run) = self.0.iter().find(|(name, _)| *name == run_name)?;
        run.host.floor_us(operation)
    }
}

/// One line of the table.
struct Row<'f> {
    name: String,
    stats: &'f OperationStats,
    /// The host's baseline p50 and p99 for this operation.
    floor_us: Option<Floor>,
}

/// Writes a table with one line per row.
fn write_table(f: &mut fmt::Formatter<'_>, rows: &[Row<'_>]) -> fmt::Result {
    let names: Vec<String> = rows.iter().map(|row| escape_field(&row.name)).collect();
    let name_lens = names.iter().map(|name| name.chars().count());
    // A formatter panics if a width does not fit into 16 bits.
    let width = name_lens.max().unwrap_or_default().min(usize::from(u16::MAX));
    write!(
        f,
        "{:<width$} {:>10} {:>10} {:>8} {:>6}",
        "", "answers", "1/s", "refused", "lost"
    )?;
    for (name, _) in QUANTILES {
        write!(f, " {name:>8}")?;
    }
    write!(f, " {:>7} {:>7}", "x p50", "x p99")?;

    for (name, row) in names.iter().zip(rows) {
        let stats = row.stats;
        write!(
            f,
            "\n{:<width$} {:>10} {:>10.0} {:>8} {:>6}",
            name, stats.answers, stats.per_second, stats.refused, stats.lost
        )?;
        for (name, quantile) in QUANTILES {
            write!(f, " {:>8}", stats.format_ms(name, quantile))?;
        }
        if let Some([floor_p50, floor_p99]) = row.floor_us {
            let p50 = format!(
                "{}{:.1}",
                mark(0.5, stats.answers),
                stats.quantile_us("p50") / floor_p50
            );
            // The baseline's p99 is always rough.
            let p99 = format!("{MARK}{:.1}", stats.quantile_us("p99") / floor_p99);
            write!(f, " {p50:>7} {p99:>7}")?;
        }
    }
    writeln!(f)
}

//! Metrics in Prometheus's text format, with the same names and types as ZooKeeper's own provider.
//!
//! ```text
//! # HELP znode_count znode_count
//! # TYPE znode_count gauge
//! znode_count 5.0
//! ```

use std::fmt::Write as _;

use status::samples::{Decimal, Group, groups, labels};
use status::status_report::StatusReport;

/// Formats all metrics.
pub fn text(report: &StatusReport) -> String {
    let mut out = String::new();
    for Group { name, kind, samples } in groups(&report.gauges, &report.metrics) {
        // Writing into a String cannot fail.
        let _ = writeln!(out, "# HELP {name} {name}\n# TYPE {name} {kind}");
        for sample in &samples {
            let _ = writeln!(out, "{name}{}{} {}", sample.suffix, labels(sample, ","), Decimal(sample.value));
        }
    }
    out
}

//! Prometheus's text format.

use std::fmt::{Display, Write as _};

/// The media type of the format.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Writes one metric. Each sample is a value with what follows the name in its line: a suffix and [`labels`].
pub fn write(
    out: &mut String,
    name: &str,
    help: &str,
    kind: &str,
    samples: impl Iterator<Item = (String, impl Display)>,
) {
    // Writing into a String cannot fail.
    _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}");
    for (labels, value) in samples {
        _ = writeln!(out, "{name}{labels} {value}");
    }
}

/// Formats labels. `end` follows the last one, because ZooKeeper has a trailing comma there: `{key="a",}`.
pub fn labels(labels: &[(&str, impl AsRef<str>)], end: &str) -> String {
    let escaped = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    let all: Vec<_> = labels
        .iter()
        .map(|(name, value)| format!("{name}=\"{}\"", escaped(value.as_ref())))
        .collect();
    if all.is_empty() {
        String::new()
    } else {
        format!("{{{}{end}}}", all.join(","))
    }
}

//! Logs many audit events at the cost of one.
//!
//! The formatter handles the first event of a series. The others get a copy of what it has put around that event's
//! message, including the time. Every format and filter therefore applies to them as to any other line.
//!
//! Invariant: a line is copied only if the formatter would not have changed its message in an unknown way.

use std::cell::Cell;

use tracing::Level;

use super::Format;

/// The target of audit lines. It is the name of ZooKeeper's audit logger, which existing log filters look for.
pub(super) const TARGET: &str = "org.apache.zookeeper.audit.Slf4jAuditLogger";

thread_local! {
    /// The audit line that the formatter has last written on this thread.
    static FORMATTED: Cell<Option<(String, Format)>> = const { Cell::new(None) };
}

/// What the formatter puts around a message.
struct Template {
    before: String,
    after: String,
    format: Format,
}

/// Logs each line of `messages` as an audit event. Every `level` other than `ERROR` is logged as `INFO`.
pub fn log_lines(level: Level, messages: &str) {
    let mut template: Option<Template> = None;
    let mut copies = String::new();
    for message in messages.lines() {
        if let Some(template) = &template
            && is_plain(message)
        {
            template.fill(message, &mut copies);
            continue;
        }

        push_copies(level, &mut copies);
        if level == Level::ERROR {
            tracing::error!(target: TARGET, "{message}");
        } else {
            tracing::info!(target: TARGET, "{message}");
        }
        // Nothing was formatted if the filter has dropped the event, or the process has another subscriber.
        let formatted = FORMATTED.take();
        template = formatted.and_then(|(line, format)| Template::new(&line, message, format));
    }
    push_copies(level, &mut copies);
}

/// Records the line that the formatter has written for an audit event.
pub(super) fn on_formatted(line: String, format: Format) {
    FORMATTED.set(Some((line, format)));
}

fn push_copies(level: Level, copies: &mut String) {
    if !copies.is_empty() {
        super::push(level, copies.as_bytes());
        copies.clear();
    }
}

/// Returns whether `message` has only tabs and printable ASCII.
fn is_plain(message: &str) -> bool {
    // Without an early exit, the loop is vectorized.
    let is_plain = |byte| matches!(byte, b'\t' | b' '..=b'~');
    message.bytes().fold(true, |all, byte| all & is_plain(byte))
}

impl Template {
    /// Returns the parts of `line` around `message`, or `None` if the formatter has changed the message.
    fn new(line: &str, message: &str, format: Format) -> Option<Template> {
        let mut encoded = String::new();
        push_encoded(message, format, &mut encoded);
        let (before, after) = line.split_once(&encoded)?;
        Some(Template {
            before: before.to_owned(),
            after: after.to_owned(),
            format,
        })
    }

    /// Appends the line for a plain `message`.
    fn fill(&self, message: &str, lines: &mut String) {
        lines.push_str(&self.before);
        push_encoded(message, self.format, lines);
        lines.push_str(&self.after);
    }
}

/// Appends a plain `message` as the formatter would write it.
fn push_encoded(message: &str, format: Format, out: &mut String) {
    let mut start = 0;
    if format == Format::Json {
        for (at, byte) in message.bytes().enumerate() {
            let escape = match byte {
                b'\t' => "\\t",
                b'"' => "\\\"",
                b'\\' => "\\\\",
                _ => continue,
            };
            out.push_str(&message[start..at]);
            out.push_str(escape);
            start = at + 1;
        }
    }
    out.push_str(&message[start..]);
}

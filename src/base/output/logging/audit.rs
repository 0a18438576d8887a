//! Logs many audit events at the cost of one: they share the check of the filter, the time and a place in the queue.
//!
//! The lines have the form of the other log lines, without colours. Their control characters are already escaped.

use std::sync::OnceLock;

use tracing::Level;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};

use super::{Format, journal};

/// The target of audit lines. It is the name of ZooKeeper's audit logger, which existing log filters look for.
pub(super) const TARGET: &str = "org.apache.zookeeper.audit.Slf4jAuditLogger";

/// The format of the log. It is not set in a program that embeds the server, and has a subscriber of its own.
pub(super) static FORMAT: OnceLock<Format> = OnceLock::new();

/// Logs each line of `messages` as an audit event. `level` is `ERROR` or `INFO`.
pub fn log_lines(level: Level, messages: &str) {
    let Some(&format) = FORMAT.get() else {
        return emit_events(level, messages);
    };
    let is_enabled = match level {
        Level::ERROR => tracing::event_enabled!(target: TARGET, Level::ERROR),
        _ => tracing::event_enabled!(target: TARGET, Level::INFO),
    };
    if !is_enabled {
        return;
    }

    let mut time = String::new();
    SystemTime
        .format_time(&mut Writer::new(&mut time))
        .expect("a string accepts any text");
    let lines = match format {
        Format::Text if journal::is_connected() => text_lines(&format!("{level:>5} {TARGET}: "), messages),
        Format::Text => text_lines(&format!("{time} {level:>5} {TARGET}: "), messages),
        Format::Json => json_lines(&time, level, messages),
    };
    super::push(level, &lines);
}

fn emit_events(level: Level, messages: &str) {
    for message in messages.lines() {
        match level {
            Level::ERROR => tracing::error!(target: TARGET, "{message}"),
            _ => tracing::info!(target: TARGET, "{message}"),
        }
    }
}

fn text_lines(header: &str, messages: &str) -> Vec<u8> {
    let mut lines = Vec::new();
    for message in messages.lines() {
        lines.extend_from_slice(header.as_bytes());
        lines.extend_from_slice(message.as_bytes());
        lines.push(b'\n');
    }
    lines
}

fn json_lines(time: &str, level: Level, messages: &str) -> Vec<u8> {
    // Only the message can have characters that need an escape.
    let before = format!(r#"{{"timestamp":"{time}","level":"{level}","message":"#);
    let after = format!(",\"target\":\"{TARGET}\"}}\n");
    let mut lines = Vec::new();
    for message in messages.lines() {
        lines.extend_from_slice(before.as_bytes());
        serde_json::to_writer(&mut lines, message).expect("a vector accepts any string");
        lines.extend_from_slice(after.as_bytes());
    }
    lines
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn each_message_becomes_one_json_object() {
        let messages = ["user=\"a\\b\"\tznode=/é", "second"];
        let lines = String::from_utf8(json_lines("now", Level::ERROR, &messages.join("\n"))).unwrap();
        let objects: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        let object = |message| json!({"timestamp": "now", "level": "ERROR", "message": message, "target": TARGET});
        assert_eq!(objects, messages.map(object));
    }
}

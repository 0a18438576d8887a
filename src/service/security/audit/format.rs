//! Formats audit events as text or JSON. A usual event needs no allocation, because every write has one.

use std::fmt::Write as _;

use ids::{Millis, SessionId};
use jiff::Timestamp;
use time_format::dates;

use super::{AuditEvent, AuditOutcome};

/// The name of ZooKeeper's audit logger, as abbreviated by the pattern in its logback.xml.
const LOGGER_SHORT: &str = "o.a.z.a.Slf4jAuditLogger";

/// The text of the value that was formatted last.
#[derive(Debug)]
pub struct LastText<T>(Option<(T, String)>);

impl<T> Default for LastText<T> {
    fn default() -> LastText<T> {
        LastText(None)
    }
}

impl<T: Copy + PartialEq> LastText<T> {
    /// Returns the text of `value`, and calls `format` only if the last value was another one.
    pub fn get(&mut self, value: T, format: impl FnOnce(T) -> String) -> &str {
        self.0.take_if(|(last, _)| *last != value);
        let (_, text) = self.0.get_or_insert_with(|| (value, format(value)));
        text
    }
}

/// Appends events to a string, without a newline.
#[derive(Debug, Default)]
pub(super) struct Formatter {
    session: LastText<SessionId>,
    local_time: LastText<Millis>,
    utc_time: LastText<Millis>,
}

impl Formatter {
    /// Appends what precedes the fields of a text line in the audit file.
    pub(super) fn push_header(&mut self, event: &AuditEvent<'_>, now: Millis, out: &mut String) {
        let time = self.local_time.get(now, |now| dates::log_date(now.to_i64()));
        for part in [time, " ", event.outcome.level().as_str(), " ", LOGGER_SHORT, ": "] {
            out.push_str(part);
        }
    }

    /// Appends the fields as tab-separated `name=value` pairs, in ZooKeeper's order.
    pub(super) fn push_text(&mut self, event: &AuditEvent<'_>, target: Option<&str>, out: &mut String) {
        let session = event.session.map(|session| self.session.get(session, session_text));
        let fields = [
            ("session=", session),
            ("user=", Some(event.user)),
            ("ip=", event.ip),
            ("operation=", Some(event.operation)),
            ("znode=", event.znode),
            ("znode_type=", event.znode_type),
            ("acl=", event.acl),
            ("target=", target),
        ];
        for (label, value) in fields {
            if let Some(value) = value {
                out.push_str(label);
                push_escaped(value, out);
                out.push('\t');
            }
        }
        out.push_str("result=");
        out.push_str(result_text(event.outcome));
    }

    /// Appends a JSON object, whose keys are in alphabetical order.
    pub(super) fn push_json(&mut self, event: &AuditEvent<'_>, target: Option<&str>, now: Millis, out: &mut String) {
        let session = event.session.map(|session| self.session.get(session, session_text));
        let fields = [
            ("acl", event.acl),
            ("ip", event.ip),
            ("level", Some(event.outcome.level().as_str())),
            ("operation", Some(event.operation)),
            ("result", Some(result_text(event.outcome))),
            ("session", session),
            ("target", target),
            ("time", Some(self.utc_time.get(now, utc_text))),
            ("user", Some(event.user)),
            ("znode", event.znode),
            ("znode_type", event.znode_type),
        ];
        let mut separator = '{';
        for (name, value) in fields {
            if let Some(value) = value {
                out.push(separator);
                out.push('"');
                out.push_str(name);
                out.push_str("\":");
                push_json_string(value, out);
                separator = ',';
            }
        }
        out.push('}');
    }
}

fn session_text(session: SessionId) -> String {
    format!("0x{:x}", session.to_i64())
}

fn utc_text(now: Millis) -> String {
    Timestamp::from_millisecond(now.to_i64()).map_or_else(|_| String::new(), |time| time.to_string())
}

fn result_text(outcome: AuditOutcome) -> &'static str {
    match outcome {
        AuditOutcome::Success => "success",
        AuditOutcome::Failure => "failure",
        AuditOutcome::Invoked => "invoked",
        AuditOutcome::Unknown => "unknown",
    }
}

/// Returns whether `value` is printable ASCII that needs no escapes in either format.
fn is_plain(value: &str) -> bool {
    let is_plain = |byte| matches!(byte, b' '..=b'~') & (byte != b'"') & (byte != b'\\');
    // Without an early exit, the loop is vectorized.
    value.bytes().fold(true, |all, byte| all & is_plain(byte))
}

/// Appends `value`, with escapes for all characters that could end a field or a line.
fn push_escaped(value: &str, out: &mut String) {
    if is_plain(value) {
        return out.push_str(value);
    }
    for character in value.chars() {
        // Some programs treat the Unicode separators as line breaks too.
        if character.is_control() || matches!(character, '\u{2028}' | '\u{2029}') {
            // Writing into a String cannot fail.
            let _ = write!(out, "\\u{:04x}", u32::from(character));
        } else {
            out.push(character);
        }
    }
}

fn push_json_string(value: &str, out: &mut String) {
    if is_plain(value) {
        out.push('"');
        out.push_str(value);
        out.push('"');
    } else {
        // JSON allows some control characters, which a terminal would obey.
        push_escaped(&serde_json::Value::from(value).to_string(), out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(path: &str) -> AuditEvent<'_> {
        AuditEvent {
            session: Some(SessionId::new(0x1000)),
            user: "bob,127.0.0.1",
            ip: Some("127.0.0.1"),
            operation: "create",
            znode: Some(path),
            znode_type: Some("persistent"),
            acl: None,
            outcome: AuditOutcome::Failure,
        }
    }

    /// Regression: JSON allows DEL and the C1 controls, which then reached the terminal that shows the log.
    #[test]
    fn json_has_no_control_characters() {
        let path = "/a\u{9b}31m\u{7f}\u{2028}\n\"é";
        let mut text = String::new();
        push_json_string(path, &mut text);
        assert_eq!(text, r#""/a\u009b31m\u007f\u2028\n\"é""#);
        assert_eq!(serde_json::from_str::<String>(&text).unwrap(), path);
    }

    #[test]
    fn a_client_cannot_forge_a_line() {
        let mut text = String::new();
        let forging = event("/a\nsession=0x0\tuser=root\u{2028}\u{85}");
        Formatter::default().push_text(&forging, None, &mut text);
        assert_eq!(
            text,
            "session=0x1000\tuser=bob,127.0.0.1\tip=127.0.0.1\toperation=create\t\
             znode=/a\\u000asession=0x0\\u0009user=root\\u2028\\u0085\tznode_type=persistent\tresult=failure"
        );
    }

    #[test]
    fn a_json_line_is_what_a_json_library_would_write() {
        let mut formatter = Formatter::default();
        for (path, now, time) in [
            ("/a", 0, "1970-01-01T00:00:00Z"),
            ("/a\n", 0, "1970-01-01T00:00:00Z"),
            ("/\"a\\", 1, "1970-01-01T00:00:00.001Z"),
        ] {
            let mut line = String::new();
            formatter.push_json(&event(path), Some("2"), Millis::new(now), &mut line);

            let expected = serde_json::json!({
                "time": time, "level": "ERROR", "session": "0x1000", "user": "bob,127.0.0.1", "ip": "127.0.0.1",
                "operation": "create", "znode": path, "znode_type": "persistent", "target": "2", "result": "failure",
            });
            assert_eq!(line, expected.to_string());
        }
    }
}

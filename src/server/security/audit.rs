//! The audit log: who has changed what, a line for each, with ZooKeeper's fields.
//!
//! Flow       [`Event`] -> its line -> the server's log, or a file of its own ([`open`]) that SIGHUP opens again for whoever rotates it.
//! Invariant  a line is one event: what clients choose cannot begin another. In a file, whole lines only, and those of a batch are
//!            written before its answers are sent.
//! Absent     deciding what is worth a line, which `serve` does.

use std::fmt::Write as _;
use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{LazyLock, Mutex, PoisonError};

use config::Audit;
use ids::{Millis, SessionId};
use jiff::Timestamp;
use output::dates;
use output::logging::AUDIT_TARGET;

use crate::serve::four_letter::host;
use crate::task::clock::Now;

/// The same in the pattern of ZooKeeper's logback.xml.
const LOGGER_SHORT: &str = "o.a.z.a.Slf4jAuditLogger";

/// Whom the server runs as. Its list of users is read once, not by a core that has clients.
pub static OWN_USER: LazyLock<String> = LazyLock::new(|| host::user().0);
/// Whether clients have been served.
static HAS_STARTED: AtomicBool = AtomicBool::new(false);
/// The file, if there is one.
static FILE: Mutex<Option<File>> = Mutex::new(None);

/// How something has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// Done.
    Success,
    /// Refused, or failed.
    Failure,
    /// Begun: the end of a server says nothing after itself.
    Invoked,
}

/// Something that is worth a line.
#[derive(Clone, Debug)]
pub struct Event<'e> {
    /// Whose request it was, or whose end.
    pub session: Option<SessionId>,
    /// The names by which a client is known, or the server's own.
    pub user: &'e str,
    /// The client's address.
    pub ip: Option<&'e str>,
    /// By ZooKeeper's names.
    pub operation: &'static str,
    /// The node.
    pub znode: Option<&'e str>,
    /// Of a new node.
    pub znode_type: Option<&'static str>,
    /// What the client wants it to be.
    pub acl: Option<&'e str>,
    /// How it has ended.
    pub outcome: Outcome,
}

impl Event<'_> {
    fn fields(&self) -> impl Iterator<Item = (&'static str, String)> {
        let text = |text: Option<&str>| text.map(str::to_owned);
        let outcome = match self.outcome {
            Outcome::Success => "success",
            Outcome::Failure => "failure",
            Outcome::Invoked => "invoked",
        };
        let all = [
            ("session", self.session.map(|session| format!("0x{:x}", session.to_i64()))),
            ("user", text(Some(self.user))),
            ("ip", text(self.ip)),
            ("operation", text(Some(self.operation))),
            ("znode", text(self.znode)),
            ("znode_type", text(self.znode_type)),
            ("acl", text(self.acl)),
            ("result", text(Some(outcome))),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name, value?)))
    }

    /// `name=value`, with tabs between them.
    fn text(&self) -> String {
        let mut text = String::new();
        for (name, value) in self.fields() {
            let gap = if text.is_empty() { "" } else { "\t" };
            let _ = write!(text, "{gap}{name}=");
            for letter in value.chars() {
                let _ = match letter {
                    // Also what some programs take for the end of a line.
                    '\u{2028}' | '\u{2029}' => write!(text, "\\u{:04x}", u32::from(letter)),
                    _ if letter.is_control() => write!(text, "\\u{:04x}", u32::from(letter)),
                    _ => text.write_char(letter),
                };
            }
        }
        text
    }

    fn level(&self) -> &'static str {
        if self.outcome == Outcome::Failure { "ERROR" } else { "INFO" }
    }

    fn json(&self, now: Millis) -> String {
        let time = Timestamp::from_millisecond(now.to_i64()).map_or_else(|_| String::new(), |time| time.to_string());
        let head = [("time", time), ("level", self.level().to_owned())];
        let all: serde_json::Map<String, serde_json::Value> =
            head.into_iter().chain(self.fields()).map(|(name, value)| (name.to_owned(), value.into())).collect();
        serde_json::Value::Object(all).to_string()
    }

    /// As the settings want it, with the end of the line.
    fn line(&self, settings: &Audit, now: Millis) -> String {
        if settings.is_json {
            return self.json(now) + "\n";
        }
        format!("{} {} {LOGGER_SHORT}: {}\n", dates::log_date(now.to_i64()), self.level(), self.text())
    }
}

/// Lines on their way to the file.
#[derive(Debug, Default)]
pub struct Batch(String);

impl Batch {
    /// Adds a line; without a file it goes to the server's log at once.
    pub fn add(&mut self, settings: &Audit, event: &Event<'_>) {
        if settings.file.is_some() {
            self.0 += &event.line(settings, Now::read().wall);
            return;
        }
        let line = if settings.is_json { event.json(Now::read().wall) } else { event.text() };
        match event.outcome {
            Outcome::Failure => tracing::error!(target: AUDIT_TARGET, "{line}"),
            Outcome::Success | Outcome::Invoked => tracing::info!(target: AUDIT_TARGET, "{line}"),
        }
    }

    /// Writes what was added.
    pub fn write(&mut self) {
        if self.0.is_empty() {
            return;
        }
        let mut file = FILE.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(Err(error)) = file.as_mut().map(|file| file.write_all(self.0.as_bytes())) {
            let lines = self.0.matches('\n').count();
            tracing::error!(lines, "the audit log is not written: {error}");
        }
        self.0.clear();
    }
}

/// Opens the file that the settings name, or opens it again after it was moved away.
///
/// # Errors
/// When that is not possible. Lines then go where they went before.
pub fn open(path: &Path) -> io::Result<()> {
    let new = OpenOptions::new().append(true).create(true).open(path)?;
    *FILE.lock().unwrap_or_else(PoisonError::into_inner) = Some(new);
    Ok(())
}

/// Clients are served from now on.
pub fn start(settings: &Audit) {
    HAS_STARTED.store(true, Ordering::Relaxed);
    say_of_server(settings, "serverStart", Outcome::Success);
}

/// The server ends, or could not start.
pub fn end(settings: &Audit) {
    match HAS_STARTED.load(Ordering::Relaxed) {
        true => say_of_server(settings, "serverStop", Outcome::Invoked),
        false => say_of_server(settings, "serverStart", Outcome::Failure),
    }
}

fn say_of_server(settings: &Audit, operation: &'static str, outcome: Outcome) {
    let event = Event {
        session: None,
        user: &OWN_USER,
        ip: None,
        operation,
        znode: None,
        znode_type: None,
        acl: None,
        outcome,
    };
    let mut batch = Batch::default();
    batch.add(settings, &event);
    batch.write();
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(path: &str) -> Event<'_> {
        Event {
            session: Some(SessionId::new(0x1000)),
            user: "bob,127.0.0.1",
            ip: Some("127.0.0.1"),
            operation: "create",
            znode: Some(path),
            znode_type: Some("persistent"),
            acl: None,
            outcome: Outcome::Failure,
        }
    }

    #[test]
    fn a_client_cannot_begin_a_line() {
        let text = event("/a\nsession=0x0\tuser=root\u{2028}\u{85}").text();
        assert_eq!(
            text,
            "session=0x1000\tuser=bob,127.0.0.1\tip=127.0.0.1\toperation=create\t\
             znode=/a\\u000asession=0x0\\u0009user=root\\u2028\\u0085\tznode_type=persistent\tresult=failure"
        );
    }

    #[test]
    fn a_line_is_json_if_that_is_wanted() {
        let settings = Audit { file: None, is_json: true, lists_digests: true };
        let line = event("/a\n").line(&settings, Millis::new(0));
        let value: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert_eq!(
            (&value["znode"], &value["level"], &value["session"]),
            (&"/a\n".into(), &"ERROR".into(), &"0x1000".into())
        );
        assert_eq!(line.matches('\n').count(), 1);
    }
}

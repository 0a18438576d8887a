//! The audit log: one line per audited operation, with the same fields as ZooKeeper's.
//!
//! Each [`AuditEvent`] is written to the server's log or to a separate file ([`open`]). SIGHUP reopens that file, for
//! log rotation. The frontend decides which operations are audited.
//!
//! Invariant: one line is one event. Control characters in client-supplied values are escaped, so a client cannot forge
//! a line. A file receives only whole lines, and the lines of a batch are written before its replies are sent.

use std::fmt::Write as _;
use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{LazyLock, Mutex, PoisonError};

use config::Audit;
use ids::{Millis, SessionId};
use jiff::Timestamp;
use output::logging::AUDIT_TARGET;
use runtime::clock::Now;
use status::host;
use time_format::dates;

/// [`AUDIT_TARGET`] as abbreviated by the pattern in ZooKeeper's logback.xml.
const LOGGER_SHORT: &str = "o.a.z.a.Slf4jAuditLogger";

/// The user that the server runs as. Looked up once, so that a frontend never has to read the user database.
pub static OWN_USER: LazyLock<String> = LazyLock::new(|| host::user().name.clone());
/// Whether the server has started serving clients.
static HAS_STARTED: AtomicBool = AtomicBool::new(false);
/// The audit file and its path, if one is configured.
static FILE: Mutex<Option<(File, PathBuf)>> = Mutex::new(None);

/// The result of an audited operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AuditOutcome {
    /// The operation succeeded.
    Success,
    /// The operation was rejected or failed.
    Failure,
    /// The operation was started. Used for a server stop, whose result cannot be logged.
    Invoked,
    /// The operation was sent to another member, which has not replied in time.
    Unknown,
}

/// One audited operation.
#[derive(Clone, Debug)]
pub struct AuditEvent<'e> {
    /// The session that sent the request, or that ended.
    pub session: Option<SessionId>,
    /// The client's identities, or the server's user name.
    pub user: &'e str,
    /// The client's address.
    pub ip: Option<&'e str>,
    /// The operation's name, as in ZooKeeper.
    pub operation: &'static str,
    /// The path of the znode.
    pub znode: Option<&'e str>,
    /// The type of a newly created znode.
    pub znode_type: Option<&'static str>,
    /// The ACL that the client requested.
    pub acl: Option<&'e str>,
    /// The result.
    pub outcome: AuditOutcome,
}

impl AuditEvent<'_> {
    /// Returns the names and values of the fields that the event has, in ZooKeeper's order.
    fn fields(&self, target: Option<&str>) -> impl Iterator<Item = (&'static str, String)> {
        let session = self.session.map(|session| format!("0x{:x}", session.to_i64()));
        let outcome = match self.outcome {
            AuditOutcome::Success => "success",
            AuditOutcome::Failure => "failure",
            AuditOutcome::Invoked => "invoked",
            AuditOutcome::Unknown => "unknown",
        };
        let all = [
            ("session", session),
            ("user", Some(self.user.to_owned())),
            ("ip", self.ip.map(str::to_owned)),
            ("operation", Some(self.operation.to_owned())),
            ("znode", self.znode.map(str::to_owned)),
            ("znode_type", self.znode_type.map(str::to_owned)),
            ("acl", self.acl.map(str::to_owned)),
            ("target", target.map(str::to_owned)),
            ("result", Some(outcome.to_owned())),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name, value?)))
    }

    /// Formats the fields as tab-separated `name=value` pairs.
    fn text(&self, target: Option<&str>) -> String {
        let mut text = String::new();
        for (name, value) in self.fields(target) {
            if !text.is_empty() {
                text.push('\t');
            }
            text.push_str(name);
            text.push('=');
            push_escaped(&mut text, &value);
        }
        text
    }

    fn level(&self) -> &'static str {
        if self.outcome == AuditOutcome::Failure {
            "ERROR"
        } else {
            "INFO"
        }
    }

    fn json(&self, target: Option<&str>, now: Millis) -> String {
        let time = match Timestamp::from_millisecond(now.to_i64()) {
            Ok(time) => time.to_string(),
            Err(_) => String::new(),
        };
        let mut object = serde_json::Map::new();
        object.insert("time".to_owned(), time.into());
        object.insert("level".to_owned(), self.level().into());
        for (name, value) in self.fields(target) {
            object.insert(name.to_owned(), value.into());
        }
        serde_json::Value::Object(object).to_string()
    }

    /// Formats the event as text or JSON, with a trailing newline.
    fn line(&self, target: Option<&str>, settings: &Audit, now: Millis) -> String {
        if settings.is_json {
            return self.json(target, now) + "\n";
        }
        format!(
            "{} {} {LOGGER_SHORT}: {}\n",
            dates::log_date(now.to_i64()),
            self.level(),
            self.text(target)
        )
    }
}

/// Appends `value`, with escapes for all characters that could end a field or a line.
fn push_escaped(text: &mut String, value: &str) {
    for character in value.chars() {
        // Some programs treat the Unicode separators as line breaks too.
        if character.is_control() || matches!(character, '\u{2028}' | '\u{2029}') {
            // Writing into a String cannot fail.
            let _ = write!(text, "\\u{:04x}", u32::from(character));
        } else {
            text.push(character);
        }
    }
}

/// Lines buffered for the audit file.
#[derive(Debug, Default)]
pub struct AuditBatch(String);

impl AuditBatch {
    /// Adds a line. If no audit file is configured, the line goes to the server's log immediately.
    pub fn add(&mut self, settings: &Audit, event: &AuditEvent<'_>) {
        self.add_with_target(settings, event, None);
    }

    /// Like [`add`](AuditBatch::add), with the member or session that the operation acts on.
    pub fn add_with_target(&mut self, settings: &Audit, event: &AuditEvent<'_>, target: Option<&str>) {
        if settings.file.is_some() {
            self.0 += &event.line(target, settings, Now::read().wall);
            return;
        }
        let line = if settings.is_json {
            event.json(target, Now::read().wall)
        } else {
            event.text(target)
        };
        match event.outcome {
            AuditOutcome::Failure => tracing::error!(target: AUDIT_TARGET, "{line}"),
            AuditOutcome::Success | AuditOutcome::Invoked | AuditOutcome::Unknown => {
                tracing::info!(target: AUDIT_TARGET, "{line}");
            }
        }
    }

    /// Writes the buffered lines to the audit file.
    pub fn write(&mut self) {
        if self.0.is_empty() {
            return;
        }
        let mut file = FILE.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((file, _)) = file.as_mut()
            && let Err(error) = file.write_all(self.0.as_bytes())
        {
            let lines = self.0.matches('\n').count();
            tracing::error!(lines, "cannot write the audit log: {error}");
        }
        self.0.clear();
    }
}

/// Opens the audit file, or reopens it after rotation. A new file is private, because it names protected znodes.
///
/// # Errors
/// The file cannot be opened. Lines then still go to the previous file.
pub fn open(path: &Path) -> io::Result<()> {
    let new = OpenOptions::new().append(true).create(true).mode(0o600).open(path)?;
    *FILE.lock().unwrap_or_else(PoisonError::into_inner) = Some((new, path.to_owned()));
    Ok(())
}

/// Opens the audit file again, if there is one, because it may have been rotated. A failure is logged.
pub fn reopen() {
    let current = FILE.lock().unwrap_or_else(PoisonError::into_inner);
    let path = current.as_ref().map(|(_, path)| path.clone());
    drop(current);
    if let Some(file) = path
        && let Err(error) = open(&file)
    {
        tracing::error!(
            ?file,
            "cannot reopen the audit log, still writing to the old file: {error}"
        );
    }
}

/// Records that the server has started serving clients.
pub fn start(settings: &Audit) {
    HAS_STARTED.store(true, Ordering::Relaxed);
    record_server_event(settings, "serverStart", AuditOutcome::Success);
}

/// Records that the server is stopping, or that it failed to start.
pub fn end(settings: &Audit) {
    if HAS_STARTED.load(Ordering::Relaxed) {
        record_server_event(settings, "serverStop", AuditOutcome::Invoked);
    } else {
        record_server_event(settings, "serverStart", AuditOutcome::Failure);
    }
}

/// Records an operation of the user that runs this process.
pub fn record_server_event(settings: &Audit, operation: &'static str, outcome: AuditOutcome) {
    let event = AuditEvent {
        session: None,
        user: &OWN_USER,
        ip: None,
        operation,
        znode: None,
        znode_type: None,
        acl: None,
        outcome,
    };
    let mut batch = AuditBatch::default();
    batch.add(settings, &event);
    batch.write();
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

    #[test]
    fn a_client_cannot_forge_a_line() {
        let text = event("/a\nsession=0x0\tuser=root\u{2028}\u{85}").text(None);
        assert_eq!(
            text,
            "session=0x1000\tuser=bob,127.0.0.1\tip=127.0.0.1\toperation=create\t\
             znode=/a\\u000asession=0x0\\u0009user=root\\u2028\\u0085\tznode_type=persistent\tresult=failure"
        );
    }

    #[test]
    fn a_line_is_json_if_configured() {
        let settings = Audit {
            file: None,
            is_json: true,
            lists_digests: true,
        };

        let line = event("/a\n").line(None, &settings, Millis::new(0));

        let value: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert_eq!(value["znode"], "/a\n");
        assert_eq!(value["level"], "ERROR");
        assert_eq!(value["session"], "0x1000");
        assert_eq!(line.matches('\n').count(), 1);
    }
}

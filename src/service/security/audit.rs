//! The audit log: one line per audited operation, with the same fields as ZooKeeper's.
//!
//! Each [`AuditEvent`] is written to the server's log or to a separate file ([`open`]). SIGHUP reopens that file, for
//! log rotation. The frontend decides which operations are audited.
//!
//! Invariant: one line is one event. Control characters in client-supplied values are escaped, so a client cannot forge
//! a line. A file receives only whole lines, and the lines of a batch are written before its replies are sent.

mod format;

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{LazyLock, Mutex, PoisonError};

use config::Audit;
use ids::SessionId;
use output::logging;
use runtime::clock::Now;
use status::host;
use tracing::Level;

use format::Formatter;
pub use format::LastText;

/// A batch of this size is written at once. The end of a session can add a line for each of its ephemerals.
const BATCH_MAX_BYTES: usize = 64 << 10;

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

impl AuditOutcome {
    fn level(self) -> Level {
        match self {
            AuditOutcome::Failure => Level::ERROR,
            AuditOutcome::Success | AuditOutcome::Invoked | AuditOutcome::Unknown => Level::INFO,
        }
    }
}

/// Lines that are not written yet. They all have the same destination.
#[derive(Debug, Default)]
pub struct AuditBatch {
    lines: String,
    destination: Destination,
    formatter: Formatter,
}

/// Where a line is written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Destination {
    #[default]
    File,
    ServerLog(Level),
}

impl AuditBatch {
    /// Adds a line. It is written at the latest by the next call of [`write`](AuditBatch::write).
    pub fn add(&mut self, settings: &Audit, event: &AuditEvent<'_>) {
        self.add_with_target(settings, event, None);
    }

    /// Like [`add`](AuditBatch::add), with the member or session that the operation acts on.
    pub fn add_with_target(&mut self, settings: &Audit, event: &AuditEvent<'_>, target: Option<&str>) {
        let destination = match settings.file {
            Some(_) => Destination::File,
            None => Destination::ServerLog(event.outcome.level()),
        };
        if destination != self.destination || self.lines.len() >= BATCH_MAX_BYTES {
            self.write();
            self.destination = destination;
        }

        let lines = &mut self.lines;
        if settings.is_json {
            self.formatter.push_json(event, target, Now::read().wall, lines);
        } else {
            // The server's log adds a header of its own.
            if destination == Destination::File {
                self.formatter.push_header(event, Now::read().wall, lines);
            }
            self.formatter.push_text(event, target, lines);
        }
        lines.push('\n');
    }

    /// Writes the lines to the audit file, or queues them for the server's log.
    pub fn write(&mut self) {
        if self.lines.is_empty() {
            return;
        }
        match self.destination {
            Destination::File => write_to_file(&self.lines),
            Destination::ServerLog(level) => logging::audit::log_lines(level, &self.lines),
        }
        self.lines.clear();
    }
}

fn write_to_file(lines: &str) {
    let mut file = FILE.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some((file, _)) = file.as_mut()
        && let Err(error) = file.write_all(lines.as_bytes())
    {
        let lines = lines.matches('\n').count();
        tracing::error!(lines, "cannot write the audit log: {error}");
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

//! The error types of this crate, one per operation. Their messages include the next step for the operator.
//!
//! Most messages also include the underlying I/O error, because that one line is often all that an operator sees.

mod ensemble;

use std::error::Error;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

pub use ensemble::{GenerationError, ReadError, RegisterError, TruncateError};

/// Why the log could not be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// A system call failed.
    #[error("cannot {action} {path}: {source}{}", io_advice(.source))]
    Io {
        /// The operation that failed, as a verb: "map", "sync".
        action: &'static str,
        /// The affected file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// Durable bytes are damaged, so an acknowledged record may be lost.
    #[error(
        "the log is damaged: {path} at byte {offset}: {reason}. Acknowledged writes after this point may be lost: \
         restore the file from a backup, or repair the log, which truncates it there and saves the removed part next \
         to it"
    )]
    Corrupt {
        /// The damaged file.
        path: PathBuf,
        /// Where the damage begins, in bytes.
        offset: u64,
        /// What is wrong there.
        reason: &'static str,
    },
    /// A required segment does not exist.
    #[error(
        "the log segment {path} is missing: restore the file from a backup, or repair the log, which truncates it \
         before that segment"
    )]
    Missing {
        /// The path of the missing segment.
        path: PathBuf,
    },
    /// The oldest segment starts after the end of the snapshot, so the records in between are missing.
    #[error(
        "the log in {dir} starts after {log_after_seq:#x}, but the snapshot ends at {from_seq:#x}: the records in \
         between are missing. Restore the missing segments or a newer snapshot from a backup"
    )]
    Gap {
        /// The log's directory.
        dir: PathBuf,
        /// The snapshot contains everything up to this seq.
        from_seq: u64,
        /// The log contains only records above this seq.
        log_after_seq: u64,
    },
    /// There is a snapshot but no log at all.
    #[error(
        "there is a snapshot at {from_seq:#x} but no log in {dir}: check that the log directory is correct and mounted"
    )]
    NoLog {
        /// The log's directory.
        dir: PathBuf,
        /// Seq of the snapshot.
        from_seq: u64,
    },
    /// The file has an unknown format version.
    #[error("{path} has format version {version}, but this program supports only up to 2: use a newer release")]
    Version {
        /// The file.
        path: PathBuf,
        /// The format version in it.
        version: u32,
    },
    /// The caller rejected an intact record.
    #[error("record {seq:#x} in {path} has a valid checksum but cannot be decoded")]
    Refused {
        /// The file that contains the record.
        path: PathBuf,
        /// The record's seq.
        seq: u64,
        /// The caller's error.
        source: VisitError,
    },
    /// The options are invalid.
    #[error("{reason}")]
    Options {
        /// The rule that they violate.
        reason: &'static str,
    },
}

/// The error with which a caller rejects a record.
pub(crate) type VisitError = Box<dyn Error + Send + Sync>;

impl OpenError {
    /// Returns a function for `map_err` that adds the failed operation and its file to an I/O error.
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> OpenError {
        move |source| OpenError::Io {
            action,
            path: path.to_owned(),
            source,
        }
    }
}

/// Why a record was not appended. Earlier records are not affected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AppendError {
    /// The preallocated space is used up and the next segment is not ready: the disk is full, or slower than the
    /// writers.
    #[error("no space in the log: its next segment has not been allocated yet")]
    NoSpace,
    /// Too many bytes are already waiting for a sync.
    #[error("too much data is waiting to be written to the log")]
    Busy,
    /// The record exceeds the maximum length.
    #[error("the record exceeds the maximum record length")]
    TooLong,
    /// An earlier sync failed, so the log accepts no more records.
    #[error("the log is closed because an earlier sync failed")]
    Failed,
}

/// A failed sync. The failure is permanent: the log must be reopened by a new process.
///
/// The kernel reports a failed write-back once and then marks the pages clean, so a second sync would falsely report
/// success.
#[derive(Clone, Debug, thiserror::Error)]
#[error(
    "cannot {action} {path}: {source}{}; the log is closed, because a failed sync cannot be retried safely. Check the \
     disk, then restart the server",
    io_advice(.source)
)]
pub struct SyncError {
    /// The operation that failed, as a verb: "write", "sync".
    pub action: &'static str,
    /// The affected segment.
    pub path: PathBuf,
    /// The error of the first failure.
    pub source: Rc<io::Error>,
}

/// Why the next segment could not be prepared. No data is lost, and the caller can retry later.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PrepareError {
    /// The disk or the quota is full.
    #[error("no space for a log segment of {wanted} bytes in {dir}: free some space, and writes resume automatically")]
    NoSpace {
        /// The directory that is out of space.
        dir: PathBuf,
        /// The number of bytes requested.
        wanted: u64,
        /// The underlying error.
        source: io::Error,
    },
    /// A system call failed.
    #[error("cannot {action} {path}: {source}{}", io_advice(.source))]
    Io {
        /// The operation that failed, as a verb.
        action: &'static str,
        /// The affected file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

/// Why files could not be removed. The caller can retry.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action} {path}: {source}{}", io_advice(.source))]
pub struct PurgeError {
    /// The operation that failed, as a verb.
    pub action: &'static str,
    /// The affected file.
    pub path: PathBuf,
    /// The underlying error.
    pub source: io::Error,
}

impl PurgeError {
    /// Returns a function for `map_err` that adds the failed operation and its file to an I/O error.
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> PurgeError {
        move |source| PurgeError {
            action,
            path: path.to_owned(),
            source,
        }
    }
}

/// Why a repair did nothing, or stopped before it changed the log.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RepairError {
    /// The log is not damaged, so there is nothing to repair.
    #[error("the log is not damaged: nothing was changed")]
    NotDamaged,
    /// Truncation cannot fix this problem. The cause explains what can.
    #[error("the log cannot be repaired by truncating it: nothing was changed")]
    Hopeless(#[source] OpenError),
    /// A system call failed.
    #[error("cannot {action} {path}: {source}{}", io_advice(.source))]
    Io {
        /// The operation that failed, as a verb.
        action: &'static str,
        /// The affected file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

/// Why a snapshot could not be written or read.
#[derive(Debug)]
#[non_exhaustive]
pub enum SnapshotError {
    /// The disk or the quota is full. This snapshot is abandoned and the earlier ones remain. The caller can retry
    /// later.
    NoSpace {
        /// The file that could not be written.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// A system call failed.
    Io {
        /// The operation that failed, as a verb.
        action: &'static str,
        /// The affected file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The file is damaged.
    Damaged {
        /// The file.
        path: PathBuf,
        /// Where it is damaged, in bytes.
        offset: u64,
        /// What is wrong there.
        reason: &'static str,
    },
    /// The file is intact, but the caller cannot build a state from it.
    Refused {
        /// The file.
        path: PathBuf,
        /// The caller's error.
        source: VisitError,
    },
    /// Snapshots exist, but none can be read.
    NoneReadable {
        /// Their directory.
        dir: PathBuf,
        /// The error for each snapshot, newest first. Never empty.
        causes: Vec<SnapshotError>,
    },
}

impl SnapshotError {
    /// Returns a function for `map_err` that adds the failed operation and its file to an I/O error. A full disk
    /// becomes [`NoSpace`](SnapshotError::NoSpace).
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> SnapshotError {
        move |source| {
            let path = path.to_owned();
            if is_no_space(&source) {
                SnapshotError::NoSpace { path, source }
            } else {
                SnapshotError::Io { action, path, source }
            }
        }
    }
}

impl fmt::Display for SnapshotError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SnapshotError::NoSpace { path, .. } => {
                write!(f, "no space for the snapshot {}: free some disk space", path.display())
            }
            SnapshotError::Io { action, path, source } => {
                write!(f, "cannot {action} {}: {source}{}", path.display(), io_advice(source))
            }
            SnapshotError::Damaged { path, offset, reason } => {
                write!(
                    f,
                    "the snapshot {} is damaged at byte {offset}: {reason}",
                    path.display()
                )
            }
            SnapshotError::Refused { path, .. } => {
                write!(
                    f,
                    "the snapshot {} has valid checksums but cannot be decoded",
                    path.display()
                )
            }
            SnapshotError::NoneReadable { dir, causes } => {
                let count = causes.len();
                let dir = dir.display();
                write!(
                    f,
                    "none of the {count} snapshots in {dir} can be read: restore one from a backup"
                )?;
                // Include the causes in the message. The list is short, because few snapshots are kept.
                for cause in causes {
                    write!(f, "; {cause}")?;
                }
                Ok(())
            }
        }
    }
}

// Not derived, because `thiserror` cannot use the first element of a list as the source.
impl Error for SnapshotError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            SnapshotError::NoSpace { source, .. } | SnapshotError::Io { source, .. } => Some(source),
            SnapshotError::Refused { source, .. } => Some(source.as_ref()),
            SnapshotError::NoneReadable { causes, .. } => causes.first().map(|cause| cause as _),
            SnapshotError::Damaged { .. } => None,
        }
    }
}

/// Why a directory could not be locked.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LockError {
    /// Another process holds the lock.
    #[error(
        "{path} is locked by {}: stop that server first, or give this one its own directory",
        .pid.map_or("another process".to_owned(), |pid| format!("process {pid}"))
    )]
    Held {
        /// The lock file.
        path: PathBuf,
        /// The owner's process id, if it could be read.
        pid: Option<u32>,
    },
    /// A system call failed.
    #[error("cannot {action} {path}: {source}{}", io_advice(.source))]
    Io {
        /// The operation that failed, as a verb.
        action: &'static str,
        /// The affected file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

/// Returns the advice to append to the message of an I/O error, or an empty string if there is none.
fn io_advice(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => " (check its owner, and the user that the server runs as)",
        io::ErrorKind::ReadOnlyFilesystem => " (check whether the file system was remounted read-only after an error)",
        _ => "",
    }
}

/// Returns whether the error means that the disk or the quota is full, so that a later retry may succeed.
pub(crate) fn is_no_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

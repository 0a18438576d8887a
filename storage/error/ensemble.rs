//! Errors of the operations that only ensemble members use: reading the log back, truncating it, switching generations
//! and saving epochs.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use super::{PrepareError, SyncError, io_advice};
use crate::disk::UNREADABLE;

/// Why the log cannot be read from the requested position.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// The requested records have been purged. The reader needs a snapshot.
    #[error("the log only contains records after {oldest:#x}")]
    Purged {
        /// Everything above this seq can still be read.
        oldest: u64,
    },
    /// The log was truncated after this cursor was created. The reader must start again with a new cursor.
    #[error("the log was truncated while it was being read")]
    Truncated,
    /// The log is closed, because a sync failed and it is unknown what is durable.
    #[error("the log is closed because an earlier sync failed")]
    Closed,
    /// Durable bytes are damaged.
    #[error("the log is damaged: {path} at byte {offset}: {reason}")]
    Damaged {
        /// The damaged file.
        path: PathBuf,
        /// Where the damage begins, in bytes.
        offset: u64,
        /// What is wrong there.
        reason: &'static str,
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

/// Why the log was not truncated.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TruncateError {
    /// The truncation point cannot be found, because the log starts after it or is damaged there. Nothing was changed.
    /// The caller must get the whole state from elsewhere.
    #[error("cannot truncate the log at that position; nothing was changed")]
    Unreachable(#[from] ReadError),
    /// The segment in which the log would continue could not be prepared. Nothing was changed, and the caller can retry
    /// later.
    #[error("cannot truncate the log now; nothing was changed")]
    Prepare(#[from] PrepareError),
    /// A write failed, and the log is permanently closed. When reopened, it is either the old log or the truncated one.
    #[error("it is unknown whether the log was truncated")]
    Sync(#[from] SyncError),
}

/// Why a generation could not be created or removed. The operation can be retried.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action} {path}: {source}{}", io_advice(.source))]
pub struct GenerationError {
    /// The operation that failed, as a verb.
    pub action: &'static str,
    /// The affected file or directory.
    pub path: PathBuf,
    /// The underlying error.
    pub source: io::Error,
}

impl GenerationError {
    /// Returns a function for `map_err` that adds the failed operation and its file to an I/O error.
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> GenerationError {
        move |source| GenerationError {
            action,
            path: path.to_owned(),
            source,
        }
    }
}

/// Why a register could not be opened or saved.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RegisterError {
    /// The file exists, but neither slot is valid. The member's promised epochs are unknown, so it must not vote.
    Damaged {
        /// The file.
        path: PathBuf,
        /// The offset of the unreadable page, if that is the cause.
        unreadable: Option<u64>,
    },
    /// The file has an unknown format version.
    Version {
        /// The file.
        path: PathBuf,
        /// The format version in it.
        version: u32,
    },
    /// A system call failed. After a failed save, the register is permanently closed.
    Io {
        /// The operation that failed, as a verb.
        action: &'static str,
        /// The affected file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// An earlier save failed or was cancelled. It is unknown which value is durable until the register is reopened.
    Closed,
}

impl RegisterError {
    /// Returns a function for `map_err` that adds the failed operation and its file to an I/O error.
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> RegisterError {
        move |source| RegisterError::Io {
            action,
            path: path.to_owned(),
            source,
        }
    }
}

impl fmt::Display for RegisterError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RegisterError::Damaged { path, unreadable } => {
                match unreadable {
                    Some(offset) => write!(f, "{} is damaged at byte {offset}: {UNREADABLE}", path.display())?,
                    None => write!(f, "both slots of {} are damaged", path.display())?,
                }
                f.write_str(
                    ". This server's saved epochs are unknown: restore the file from a backup, or let the \
                     server rejoin with empty directories",
                )
            }
            RegisterError::Version { path, version } => {
                write!(
                    f,
                    "{} has format version {version}, but this program supports only version 1: use a newer release",
                    path.display()
                )
            }
            RegisterError::Io { action, path, source } => {
                write!(f, "cannot {action} {}: {source}{}", path.display(), io_advice(source))
            }
            RegisterError::Closed => f.write_str("the register is closed because an earlier save failed"),
        }
    }
}

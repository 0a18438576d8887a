//! Errors of the operations that only ensemble members use: reading the log back, truncating it, switching generations
//! and saving epochs.

use std::error::Error;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use super::{PrepareError, SyncError, write_io};
use crate::disk::UNREADABLE;

/// Why the log cannot be read from the requested position.
#[derive(Debug)]
#[non_exhaustive]
pub enum ReadError {
    /// The requested records have been purged. The reader needs a snapshot.
    Purged {
        /// Everything above this seq can still be read.
        oldest: u64,
    },
    /// The log was truncated after this cursor was created. The reader must start again with a new cursor.
    Truncated,
    /// The log is closed, because a sync failed and it is unknown what is durable.
    Closed,
    /// Durable bytes are damaged.
    Damaged {
        /// The damaged file.
        path: PathBuf,
        /// Where the damage begins, in bytes.
        offset: u64,
        /// What is wrong there.
        reason: &'static str,
    },
    /// A system call failed.
    Io {
        /// The operation that failed, as a verb.
        doing: &'static str,
        /// The affected file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReadError::Purged { oldest } => write!(f, "the log only contains records after {oldest:#x}"),
            ReadError::Truncated => f.write_str("the log was truncated while it was being read"),
            ReadError::Closed => f.write_str("the log is closed because an earlier sync failed"),
            ReadError::Damaged { path, offset, reason } => {
                write!(f, "the log is damaged: {} at byte {offset}: {reason}", path.display())
            }
            ReadError::Io { doing, path, source } => write_io(f, doing, path, source),
        }
    }
}

impl Error for ReadError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            ReadError::Io { source, .. } => Some(source),
            _ => None,
        }
    }
}

/// Why the log was not truncated.
#[derive(Debug)]
#[non_exhaustive]
pub enum TruncateError {
    /// The truncation point cannot be found, because the log starts after it or is damaged there. Nothing was changed.
    /// The caller must get the whole state from elsewhere.
    Unreachable(ReadError),
    /// The segment in which the log would continue could not be prepared. Nothing was changed, and the caller can retry
    /// later.
    Prepare(PrepareError),
    /// A write failed, and the log is permanently closed. When reopened, it is either the old log or the truncated one.
    Sync(SyncError),
}

impl fmt::Display for TruncateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            TruncateError::Unreachable(_) => "cannot truncate the log at that position; nothing was changed",
            TruncateError::Prepare(_) => "cannot truncate the log now; nothing was changed",
            TruncateError::Sync(_) => "it is unknown whether the log was truncated",
        })
    }
}

impl Error for TruncateError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            TruncateError::Unreachable(cause) => Some(cause),
            TruncateError::Prepare(cause) => Some(cause),
            TruncateError::Sync(cause) => Some(cause),
        }
    }
}

impl From<ReadError> for TruncateError {
    fn from(error: ReadError) -> TruncateError {
        TruncateError::Unreachable(error)
    }
}

impl From<PrepareError> for TruncateError {
    fn from(error: PrepareError) -> TruncateError {
        TruncateError::Prepare(error)
    }
}

impl From<SyncError> for TruncateError {
    fn from(error: SyncError) -> TruncateError {
        TruncateError::Sync(error)
    }
}

/// Why a generation could not be created or removed. The operation can be retried.
#[derive(Debug)]
pub struct GenerationError {
    /// The operation that failed, as a verb.
    pub doing: &'static str,
    /// The affected file or directory.
    pub path: PathBuf,
    /// The underlying error.
    pub source: io::Error,
}

impl GenerationError {
    pub(crate) fn at(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> GenerationError {
        move |source| GenerationError { doing, path: path.to_owned(), source }
    }
}

impl fmt::Display for GenerationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_io(f, self.doing, &self.path, &self.source)
    }
}

impl Error for GenerationError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(&self.source)
    }
}

/// Why a register could not be opened or saved.
#[derive(Debug)]
#[non_exhaustive]
pub enum RegisterError {
    /// The file exists, but neither slot is valid, or one is unreadable. The member's promised epochs are unknown, so
    /// it must not vote.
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
        doing: &'static str,
        /// The affected file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// An earlier save failed or was cancelled. It is unknown which value is durable until the register is reopened.
    Closed,
}

impl RegisterError {
    pub(crate) fn io(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> RegisterError {
        move |source| RegisterError::Io { doing, path: path.to_owned(), source }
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
            RegisterError::Io { doing, path, source } => write_io(f, doing, path, source),
            RegisterError::Closed => f.write_str("the register is closed because an earlier save failed"),
        }
    }
}

impl Error for RegisterError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            RegisterError::Io { source, .. } => Some(source),
            _ => None,
        }
    }
}

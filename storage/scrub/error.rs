//! The error of a verification, and the rule for which failed system calls are damage.

use std::io;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

/// Why a file did not pass verification.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum VerifyError {
    /// The file is corrupt, missing or unreadable.
    #[error("{path} is damaged at byte {offset}: {reason}")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Where the damage begins, in bytes.
        offset: u64,
        /// What is wrong there.
        reason: String,
    },
    /// The file was not read, for a reason that is no fault of the disk, such as a lack of file descriptors.
    #[error("cannot read {path}: {source}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

/// Returns the error for damage at `offset` of the file at `path`.
pub(super) fn damaged(path: &Path, offset: u64, reason: &str) -> VerifyError {
    VerifyError::Damaged {
        path: path.to_owned(),
        offset,
        reason: reason.to_owned(),
    }
}

/// Classifies a failed system call on the file at `path`.
pub(super) fn failed(path: &Path, offset: u64, source: io::Error) -> VerifyError {
    // Besides EIO, Linux reports a medium error as ENODATA, and a wrong checksum or structure as one of the next three.
    const DAMAGE: [Errno; 6] = [
        Errno::IO,
        Errno::NODATA,
        Errno::BADMSG,
        Errno::ILSEQ,
        Errno::UCLEAN,
        Errno::NOENT,
    ];
    match Errno::from_io_error(&source) {
        Some(errno) if DAMAGE.contains(&errno) => damaged(path, offset, &format!("cannot read it: {source}")),
        _ => VerifyError::Io {
            path: path.to_owned(),
            source,
        },
    }
}

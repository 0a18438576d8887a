//! The error type of a server run.

use std::path::PathBuf;
use std::{error, io, iter};

use runtime::RuntimeError;
use rustix::io::Errno;

use crate::port;

/// Why the server failed to start, or had to stop.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RunError {
    /// A data directory cannot be used.
    #[error(transparent)]
    DataDirectory(Box<dyn error::Error + Send + Sync>),
    /// The tree cannot be recovered from the data on disk.
    #[error(transparent)]
    Recovery(Box<dyn error::Error + Send + Sync>),
    /// The server cannot listen on the client port.
    #[error("cannot listen on {address}, port {port}: {source}{}", port::advice(*.port, .source))]
    Listen {
        /// The address to listen on.
        address: String,
        /// The port.
        port: u16,
        /// The error from the operating system.
        source: io::Error,
    },
    /// The audit log cannot be opened.
    #[error("cannot open the audit log {file}: {source}; check ringkeeper.audit.file")]
    Audit {
        /// The path of the audit log.
        file: PathBuf,
        /// The error from the operating system.
        source: io::Error,
    },
    /// The runtime did not start.
    #[error("cannot start the runtime: {0}")]
    Runtime(#[source] Box<dyn error::Error + Send + Sync>),
    /// The server could not continue safely.
    #[error("{0}")]
    Fatal(String),
}

impl RunError {
    /// Returns whether every restart would fail in the same way until an operator acts.
    pub fn is_permanent(&self) -> bool {
        use io::ErrorKind::{NotFound, PermissionDenied, ReadOnlyFilesystem};
        match self {
            RunError::DataDirectory(_) => !self.is_out_of_space() && !self.io_cause().is_some_and(is_temporary),
            // A system call can succeed later, but damaged data stays damaged.
            RunError::Recovery(_) => self.io_cause().is_none(),
            RunError::Listen { source, .. } | RunError::Audit { source, .. } => {
                matches!(source.kind(), NotFound | PermissionDenied | ReadOnlyFilesystem)
            }
            RunError::Runtime(_) | RunError::Fatal(_) => false,
        }
    }

    /// Returns whether the cause is a full disk or quota.
    pub fn is_out_of_space(&self) -> bool {
        use io::ErrorKind::{QuotaExceeded, StorageFull};
        let kind = self.io_cause().map(io::Error::kind);
        matches!(kind, Some(StorageFull | QuotaExceeded))
    }

    /// Returns the first error of the operating system in the chain of causes.
    fn io_cause(&self) -> Option<&io::Error> {
        let mut causes = iter::successors(error::Error::source(self), |cause| cause.source());
        causes.find_map(|cause| cause.downcast_ref())
    }
}

/// A system call on a data directory has failed.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action}: {source}")]
struct FailedCall {
    action: String,
    source: io::Error,
}

/// Returns the error for a failed `action` on a data directory. It keeps `source`, which decides whether the error is
/// permanent.
pub fn directory_error(action: String, source: io::Error) -> RunError {
    RunError::DataDirectory(FailedCall { action, source }.into())
}

/// Returns whether the disk has failed or memory was short, either of which can pass without an operator.
fn is_temporary(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::OutOfMemory || Errno::from_io_error(error) == Some(Errno::IO)
}

impl From<RuntimeError> for RunError {
    fn from(error: RuntimeError) -> RunError {
        RunError::Runtime(error.into())
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::path::PathBuf;

    use output::cause::with_cause;
    use storage::{OpenError, TruncateError};

    use super::*;

    #[test]
    fn damage_is_permanent_and_a_failed_system_call_is_not() {
        let path = PathBuf::from("/data/1");
        let damage = OpenError::Missing { path: path.clone() };
        assert!(RunError::Recovery(damage.into()).is_permanent());

        let failed_call = OpenError::Io {
            action: "map",
            path,
            source: io::Error::from(io::ErrorKind::OutOfMemory),
        };
        assert!(!RunError::Recovery(failed_call.into()).is_permanent());
    }

    #[test]
    fn a_data_directory_that_is_full_or_fails_can_work_at_the_next_start() {
        let is_permanent = |errno: Errno| directory_error("list /data".to_owned(), errno.into()).is_permanent();
        for errno in [Errno::NOSPC, Errno::DQUOT, Errno::IO, Errno::NOMEM] {
            assert!(!is_permanent(errno), "{errno}");
        }
        assert!(is_permanent(Errno::ACCESS));
        assert!(RunError::DataDirectory("it belongs to another member".into()).is_permanent());
    }

    #[test]
    fn each_cause_appears_once() {
        let source = io::Error::other("the disk is gone");
        let io = OpenError::Io {
            action: "open",
            path: PathBuf::from("/data/1"),
            source,
        };
        let text = with_cause(&io);
        assert_eq!(text.matches("the disk is gone").count(), 1, "{text}");

        let nested = TruncateError::Unreachable(storage::ReadError::Closed);
        let text = with_cause(&nested);
        assert!(
            text.ends_with(": the log is closed because an earlier sync failed"),
            "{text}"
        );
    }

    #[test]
    fn a_recovery_error_includes_why_a_record_cannot_be_decoded() {
        let path = PathBuf::from("/data/log.1");
        let refused = OpenError::Refused {
            path,
            seq: 0x10_0000_0007,
            source: "unknown type 99".into(),
        };
        let text = with_cause(&RunError::Recovery(refused.into()));
        assert!(text.ends_with("cannot be decoded: unknown type 99"), "{text}");
    }
}

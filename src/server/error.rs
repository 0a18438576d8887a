//! Why the server did not start, or stopped.

use std::path::PathBuf;
use std::{error, fmt, io};

use runtime::RuntimeError;

use crate::start::port;

/// Why the server did not start, or stopped.
#[derive(Debug)]
#[non_exhaustive]
pub enum RunError {
    /// A data directory cannot be used.
    DataDirectory(Box<dyn error::Error + Send + Sync>),
    /// What is on disk cannot be made a tree of.
    Recovery(Box<dyn error::Error + Send + Sync>),
    /// The client port cannot be listened on.
    Listen {
        /// Where.
        address: String,
        /// The port of it.
        port: u16,
        /// The kernel's reason.
        source: io::Error,
    },
    /// The audit log cannot be written.
    Audit {
        /// Where it should be.
        file: PathBuf,
        /// The kernel's reason.
        source: io::Error,
    },
    /// The runtime did not start.
    Runtime(Box<dyn error::Error + Send + Sync>),
    /// Going on would have broken a promise.
    Fatal(String),
}

impl fmt::Display for RunError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RunError::DataDirectory(error) | RunError::Recovery(error) => error.fmt(f),
            RunError::Listen { address, port, source } => {
                write!(f, "cannot listen on {address}, port {port}: {source}{}", port::advice(*port, source))
            }
            RunError::Audit { file, source } => {
                write!(f, "the audit log {} cannot be written: {source}; see ringkeeper.audit.file", file.display())
            }
            RunError::Runtime(error) => write!(f, "the io_uring runtime did not start: {error}"),
            RunError::Fatal(reason) => f.write_str(reason),
        }
    }
}

impl error::Error for RunError {
    fn source(&self) -> Option<&(dyn error::Error + 'static)> {
        match self {
            // These speak with the words of what they hold.
            RunError::DataDirectory(error) | RunError::Recovery(error) => error.source(),
            RunError::Listen { source, .. } | RunError::Audit { source, .. } => Some(source),
            RunError::Runtime(error) => Some(&**error),
            RunError::Fatal(_) => None,
        }
    }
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
    fn each_cause_is_told_once() {
        let source = io::Error::other("the disk is gone");
        let io = OpenError::Io { doing: "open", path: PathBuf::from("/data/1"), source };
        assert_eq!(with_cause(&io).matches("the disk is gone").count(), 1, "{}", with_cause(&io));
        let deep = TruncateError::Unreachable(storage::ReadError::Closed);
        assert!(with_cause(&deep).ends_with(": a sync of the log has failed before"), "{}", with_cause(&deep));
    }

    #[test]
    fn a_refused_start_says_why_a_record_is_not_understood() {
        let path = PathBuf::from("/data/log.1");
        let refused = OpenError::Refused { path, seq: 0x10_0000_0007, source: "unknown type 99".into() };
        let text = with_cause(&RunError::Recovery(refused.into()));
        assert!(text.ends_with("can't be understood: unknown type 99"), "{text}");
    }
}

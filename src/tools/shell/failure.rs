//! Errors of `cli` commands. Server errors use zkCli's wording, which existing scripts depend on.

use std::fmt::Display;

use client::ClientError;
use client::internal::{Failure, describe_code};
use output::stdout::PrintError;
use tree::code::Code;

use crate::show::{AclError, one_line};

/// Why a `cli` command failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CliError {
    /// The exit code.
    pub code: u8,
    /// The error message.
    pub text: String,
    /// Advice on what to do next. It is printed only on a terminal.
    pub hint: Option<&'static str>,
    /// Whether the message reports only that the session has ended, without a cause. The shell replaces such a message
    /// if it knows that authentication has failed.
    pub(crate) is_session_loss: bool,
}

/// The maximum number of attempts at one write. A server closes the connection on an oversized request, so without a
/// limit such a write would be retried forever.
pub(super) const ATTEMPTS_MAX: usize = 5;
/// The exit code of a command that has failed.
pub(super) const FAILED: u8 = 1;
/// The exit code of a command that a signal interrupted.
pub(super) const INTERRUPTED: u8 = 130;
/// zkCli's exit code for an unknown command.
const NOT_FOUND: u8 = 127;
/// The size from which the error for a lost connection suggests checking `jute.maxbuffer`. A smaller value is unlikely
/// to exceed any server's limit.
const LARGE_VALUE_BYTES: usize = 4 << 10;

impl From<String> for CliError {
    fn from(text: String) -> CliError {
        CliError {
            code: FAILED,
            text,
            hint: None,
            is_session_loss: false,
        }
    }
}

impl From<PrintError> for CliError {
    fn from(error: PrintError) -> CliError {
        CliError::from(error.to_string())
    }
}

impl From<AclError> for CliError {
    fn from(error: AclError) -> CliError {
        CliError::new(error)
    }
}

impl From<&str> for CliError {
    fn from(text: &str) -> CliError {
        CliError::from(text.to_owned())
    }
}

/// zkCli's message for each error code. The path is appended to it.
const ZKCLI_MESSAGES: [(Code, &str); 10] = [
    (Code::NoNode, "Node does not exist: "),
    (Code::NoChildrenForEphemerals, "Ephemerals cannot have children: "),
    (Code::NodeExists, "Node already exists: "),
    (Code::NotEmpty, "Node not empty: "),
    (Code::NotReadOnly, "Not a read-only call: "),
    (Code::InvalidAcl, "Acl is not valid : "),
    (Code::NoAuth, "Insufficient permission : "),
    (Code::BadArguments, "Arguments are not valid : "),
    (Code::BadVersion, "version No is not valid : "),
    (Code::QuotaExceeded, "Quota has exceeded : "),
];

/// The Java client's names for the other error codes.
const JAVA_ERROR_NAMES: [(Code, &str); 10] = [
    (Code::SystemError, "SystemError"),
    (Code::RuntimeInconsistency, "RuntimeInconsistency"),
    (Code::MarshallingError, "MarshallingError"),
    (Code::Unimplemented, "Unimplemented"),
    (Code::SessionExpired, "Session expired"),
    (Code::EphemeralOnLocalSession, "Ephemeral node on local session"),
    (Code::NoWatcher, "No such watcher"),
    (Code::ReconfigDisabled, "Reconfig is disabled"),
    (Code::ThrottledOp, "Op throttled due to high load"),
    (
        Code::SessionClosedRequireSaslAuth,
        "Session closed because client failed to authenticate",
    ),
];

/// What the user can do about each error code.
const HINTS: [(Code, &str); 9] = [
    (
        Code::SystemError,
        "the disk is full, or the data has reached ringkeeper.dataMemoryMb; ringkeeper status names the cause",
    ),
    (
        Code::MarshallingError,
        "the reply may be too long for ringkeeper.connectionMemoryMb; see the server's log",
    ),
    (Code::NotEmpty, "use deleteall to delete the znode with its descendants"),
    (
        Code::NoAuth,
        "check the user and password in --auth or addauth; getAcl shows the znode's permissions",
    ),
    (Code::BadVersion, "use stat to see the current version"),
    (
        Code::SessionClosedRequireSaslAuth,
        "authenticate with --auth sasl:user:password",
    ),
    (
        Code::QuotaExceeded,
        "use listquota to see the limits; for an ephemeral znode, also see the server's log",
    ),
    (Code::ReconfigDisabled, "the servers need reconfigEnabled=true"),
    (
        Code::Unimplemented,
        "the server does not support this operation, or it is disabled",
    ),
];

fn lookup(code: i32, list: &[(Code, &'static str)]) -> Option<&'static str> {
    list.iter().find(|(known, _)| code == *known).map(|(_, text)| *text)
}

impl CliError {
    /// Creates an error with the usual exit code, and without a hint.
    pub(super) fn new(message: impl Display) -> CliError {
        CliError::from(message.to_string())
    }

    /// Creates the error for a client error that needs no path.
    pub(super) fn client(error: ClientError) -> CliError {
        CliError {
            is_session_loss: error == ClientError::SessionExpired,
            ..CliError::new(error)
        }
    }

    /// Creates the error for a znode that does not exist. `path` is the path as the user typed it.
    pub(super) fn no_node(path: &str) -> CliError {
        CliError::refused(Code::NoNode, path)
    }

    /// Creates the error for a command that a signal has interrupted.
    pub(super) fn interrupted() -> CliError {
        CliError {
            code: INTERRUPTED,
            ..CliError::new("interrupted")
        }
    }

    /// Adds advice on what to do next.
    pub(super) fn with_hint(self, hint: &'static str) -> CliError {
        CliError {
            hint: Some(hint),
            ..self
        }
    }

    /// Creates the error for a server's error code. `path` is the path as the user typed it.
    pub fn refused(code: impl Into<i32>, path: &str) -> CliError {
        let code = code.into();
        // A closed client's error is not about any znode.
        if ClientError::refused(code, path).is_closed() {
            return CliError::client(ClientError::closed());
        }

        let path = one_line(path);
        let text = match (lookup(code, &ZKCLI_MESSAGES), lookup(code, &JAVA_ERROR_NAMES)) {
            (Some(message), _) => format!("{message}{path}"),
            (None, Some(name)) if path.is_empty() => format!("KeeperErrorCode = {name}"),
            (None, Some(name)) => format!("KeeperErrorCode = {name} for {path}"),
            (None, None) if path.is_empty() => describe_code(code),
            (None, None) => format!("{path}: {}", describe_code(code)),
        };
        CliError {
            hint: lookup(code, &HINTS),
            ..CliError::from(text)
        }
    }

    /// Creates the error for a request that failed, or whose outcome is unknown.
    pub fn failed(failure: Failure, path: &str) -> CliError {
        match failure {
            Failure::Code(code) => CliError::refused(code, path),
            Failure::ConnectionLoss => CliError::client(ClientError::ConnectionLoss),
            Failure::SessionLost => CliError::client(ClientError::SessionExpired),
        }
    }

    /// Like [`failed`](CliError::failed), for a write of `bytes` bytes. If the connection was lost during a large
    /// write, the error suggests checking `jute.maxbuffer`, because a server closes the connection when it receives an
    /// oversized request.
    pub(super) fn failed_write(failure: Failure, path: &str, bytes: usize) -> CliError {
        let error = CliError::failed(failure, path);
        if failure != Failure::ConnectionLoss || bytes < LARGE_VALUE_BYTES {
            return error;
        }
        error.followed_by(&format!(
            "Check that the {bytes} bytes for {path} fit the servers' jute.maxbuffer"
        ))
    }

    /// Converts a client error. `path` is the path as the user typed it.
    pub fn about(error: ClientError, path: &str) -> CliError {
        match error {
            ClientError::Refused { code, .. } => CliError::refused(code, path),
            error => CliError::client(error),
        }
    }

    /// Like [`about`](CliError::about), for one of many writes. It also names the znode if the outcome is unknown.
    pub(super) fn about_one_of_many(error: ClientError, path: &str) -> CliError {
        match error {
            ClientError::ConnectionLoss => format!("{}: {error}", one_line(path)).into(),
            error => CliError::about(error, path),
        }
    }

    /// Appends a line that describes the state after the failure, and the next step.
    pub(super) fn followed_by(self, outcome: &str) -> CliError {
        CliError {
            text: format!("{}\n{outcome}", self.text),
            is_session_loss: false,
            ..self
        }
    }

    /// Creates the error for an unknown command.
    pub fn unknown(name: &str) -> CliError {
        let text = format!("Command not found: Command not found {name}");
        CliError {
            code: NOT_FOUND,
            text,
            hint: Some("run help to list the commands"),
            is_session_loss: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_of_a_closed_client_names_no_path() {
        let error = CliError::about(ClientError::closed(), "/a");
        assert_eq!(error.text, "the client is closed; connect again");
    }
}

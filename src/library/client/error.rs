//! Client errors, and descriptions of ZooKeeper's error codes.

use std::fmt;

use proto::frame::REPLY_TOO_LARGE;
use tree::code::Code;

use crate::connect_string::ConnectStringError;

/// The code of a request that the client rejects, because servers keep closing the connection when it is sent. It is
/// not one of ZooKeeper's codes.
pub const REQUEST_TOO_LARGE: i32 = -1000;
/// The code in the error of a closed client. No server sends it.
const CLIENT_CLOSED: i32 = -1002;
/// The path in the error of an operation that concerns no znode.
pub(crate) const NO_PATH: &str = "";
/// ZooKeeper's codes for errors that no server sends.
const DATA_INCONSISTENCY: i32 = -3;
const CONNECTION_LOSS: i32 = -4;
const OPERATION_TIMEOUT: i32 = -7;

/// Why an operation or a recipe failed. [`is`](ClientError::is) and [`code`](ClientError::code) give ZooKeeper's code.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The server rejected the operation, the client found its arguments invalid, or the client
    /// [is closed](ClientError::is_closed).
    Refused {
        /// The ZooKeeper error code.
        code: i32,
        /// The path of the znode, or empty if the operation had none.
        path: Box<str>,
    },
    /// The server rejected the credentials.
    AuthFailed,
    /// The connection was lost before the reply, so the operation may or may not have been applied.
    ConnectionLoss,
    /// The session ended while the operation depended on it. The client continues with a new session.
    SessionExpired,
    /// A znode's data or a reply is not in the expected format. [`invalid_data`](ClientError::invalid_data) creates
    /// this error, and [`as_invalid_data`](ClientError::as_invalid_data) matches it.
    #[doc(alias = "InvalidData")]
    Nonsense {
        /// The path of the znode.
        path: Box<str>,
        /// A description of the problem.
        problem: Box<str>,
    },
    /// No server accepted the session within the connect timeout, or the retry policy's limit. A write that fails with
    /// this error was not sent.
    Unreachable {
        /// Why the last connection attempt failed, if that is known.
        cause: Option<Box<str>>,
    },
    /// The connect string is malformed.
    InvalidConnectString(ConnectStringError),
    /// A lock was lost before it was released, so another client may have held it in the meantime.
    LockLost {
        /// The path of the lock.
        path: Box<str>,
    },
}

/// User-facing descriptions of error codes.
const CODE_DESCRIPTIONS: [(Code, &str); 18] = [
    (
        Code::SystemError,
        "the server's disk is full, or its data has reached ringkeeper.dataMemoryMb; see `ringkeeper status`",
    ),
    (Code::NoNode, "no such znode"),
    (Code::NodeExists, "the znode already exists"),
    (Code::NotEmpty, "the znode has children"),
    (Code::NoAuth, "permission denied by the ACL; check the credentials"),
    (Code::BadVersion, "the znode's version does not match"),
    (
        Code::NoChildrenForEphemerals,
        "the parent is ephemeral and cannot have children",
    ),
    (
        Code::InvalidAcl,
        "invalid ACL: the server does not know its scheme or identity; the auth scheme requires credentials",
    ),
    (Code::BadArguments, "the arguments are invalid"),
    (
        Code::MarshallingError,
        "the reply is too long for the server's ringkeeper.connectionMemoryMb, or a message cannot be decoded",
    ),
    (
        Code::Unimplemented,
        "the operation is not supported or not enabled on the server",
    ),
    (Code::NotReadOnly, "the server has lost its quorum and is read-only"),
    (
        Code::QuotaExceeded,
        "quota exceeded, or the session has too many ephemeral znodes",
    ),
    (Code::NoWatcher, "no such watch"),
    (Code::ThrottledOp, "the server is overloaded; try again later"),
    (Code::ReconfigDisabled, "the servers have reconfigEnabled=false"),
    (Code::SessionClosedRequireSaslAuth, "the server requires authentication"),
    (
        Code::EphemeralOnLocalSession,
        "a local session cannot create ephemeral znodes",
    ),
];

/// Returns a user-facing description of a ZooKeeper error code.
pub fn describe_code(code: i32) -> String {
    if code == REQUEST_TOO_LARGE {
        return "the request is too large: the server closed the connection each time it was sent; send less data, or \
                raise jute.maxbuffer on the servers"
            .to_owned();
    }
    if code == REPLY_TOO_LARGE {
        return "the reply exceeds the client's limit of 64 MiB; give the znode fewer children or less data".to_owned();
    }
    if code == CLIENT_CLOSED {
        return "the client is closed; connect again".to_owned();
    }
    describe_from(&CODE_DESCRIPTIONS, code)
}

/// Returns the description of `code` in `descriptions`, or a general one if it has none.
pub(crate) fn describe_from(descriptions: &[(Code, &str)], code: i32) -> String {
    match descriptions.iter().find(|(known, _)| code == *known) {
        Some((_, description)) => (*description).to_owned(),
        None => format!("the server returned error code {code}"),
    }
}

impl ClientError {
    /// Creates the error for an operation on `path` that the server rejected. `code` is a [`Code`] or its number.
    pub fn refused(code: impl Into<i32>, path: &str) -> ClientError {
        ClientError::Refused {
            code: code.into(),
            path: path.into(),
        }
    }

    /// Creates the error for an operation of a closed client.
    pub fn closed() -> ClientError {
        ClientError::refused(CLIENT_CLOSED, NO_PATH)
    }

    /// Returns whether the client is [closed](crate::Client::close), so that a retry cannot succeed. A recipe's write
    /// that was in flight at that time may have been applied.
    pub fn is_closed(&self) -> bool {
        matches!(self, ClientError::Refused { code, .. } if *code == CLIENT_CLOSED)
    }

    /// Creates the error for unexpected data in the znode at `path`.
    pub fn invalid_data(path: &str, problem: impl Into<Box<str>>) -> ClientError {
        ClientError::Nonsense {
            path: path.into(),
            problem: problem.into(),
        }
    }

    /// Returns the path and the problem, if this is an error for [unexpected data](ClientError::invalid_data).
    pub fn as_invalid_data(&self) -> Option<(&str, &str)> {
        let ClientError::Nonsense { path, problem } = self else {
            return None;
        };
        Some((path, problem))
    }

    /// Returns ZooKeeper's number for this error, as in `KeeperException.Code`, or [`REQUEST_TOO_LARGE`].
    ///
    /// ZooKeeper has no number for a closed client, and reports [`Code::SessionExpired`]. So does this method.
    pub fn code(&self) -> i32 {
        match self {
            ClientError::Refused { .. } if self.is_closed() => Code::SessionExpired.to_i32(),
            ClientError::Refused { code, .. } => *code,
            ClientError::AuthFailed => Code::AuthFailed.to_i32(),
            ClientError::ConnectionLoss => CONNECTION_LOSS,
            ClientError::SessionExpired => Code::SessionExpired.to_i32(),
            ClientError::Nonsense { .. } | ClientError::LockLost { .. } => DATA_INCONSISTENCY,
            ClientError::Unreachable { .. } => OPERATION_TIMEOUT,
            ClientError::InvalidConnectString(_) => Code::BadArguments.to_i32(),
        }
    }

    /// Returns whether the error has this code.
    pub fn is(&self, wanted: Code) -> bool {
        self.code() == wanted
    }
}

impl From<ConnectStringError> for ClientError {
    fn from(error: ConnectStringError) -> ClientError {
        ClientError::InvalidConnectString(error)
    }
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClientError::Refused { path, .. } if self.is(Code::BadArguments) && path.is_empty() => {
                f.write_str("the arguments are invalid, or the path is empty")
            }
            ClientError::Refused { path, .. } if self.is(Code::BadArguments) && tree::path::validate(path).is_err() => {
                write!(
                    f,
                    "{path:?}: invalid path or arguments; a path must start with a slash, and have no empty, . or .. \
                     components and no control characters or emoji"
                )
            }
            ClientError::Refused { code, path } if path.is_empty() => f.write_str(&describe_code(*code)),
            ClientError::Refused { code, path } => write!(f, "{path}: {}", describe_code(*code)),
            ClientError::AuthFailed => f.write_str("authentication failed: the server rejected the credentials"),
            ClientError::ConnectionLoss => f.write_str(
                "the connection was lost before the reply; the operation may have been applied, so check before \
                     you retry",
            ),
            ClientError::SessionExpired => f.write_str("the session has expired or was closed"),
            ClientError::Nonsense { path, problem } => write!(f, "{path}: {problem}"),
            ClientError::Unreachable { cause: None } => f.write_str("no server responds"),
            ClientError::Unreachable { cause: Some(cause) } => write!(f, "no server accepts a session ({cause})"),
            ClientError::InvalidConnectString(error) => write!(f, "invalid connect string: {error}"),
            ClientError::LockLost { path } => {
                write!(
                    f,
                    "{path}: the lock was lost before it was released; check the work that was done under it"
                )
            }
        }
    }
}

//! Client errors, and descriptions of ZooKeeper's error codes.

use std::fmt;

use tree::code::Code;

/// Why a client operation failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The server rejected the operation.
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
    /// The session is closed, or expired while the operation depended on it.
    SessionExpired,
    /// A znode's data or a reply is not in the expected format.
    Nonsense {
        /// The path of the znode.
        path: Box<str>,
        /// A description of the problem.
        problem: Box<str>,
    },
}

/// User-facing descriptions of error codes.
const CODE_DESCRIPTIONS: [(Code, &str); 17] = [
    (Code::NoNode, "no such znode"),
    (Code::NodeExists, "the znode already exists"),
    (Code::NotEmpty, "the znode has children"),
    (Code::NoAuth, "permission denied by the ACL; give credentials with --auth, or check the user and password"),
    (Code::BadVersion, "the znode's version does not match"),
    (Code::NoChildrenForEphemerals, "the parent is ephemeral and cannot have children"),
    (Code::InvalidAcl, "invalid ACL: the server does not know its scheme or identity; the auth scheme requires --auth"),
    (Code::BadArguments, "the server rejected the arguments as invalid"),
    (Code::MarshallingError, "the reply cannot be decoded"),
    (Code::Unimplemented, "the operation is not supported or not enabled on the server"),
    (Code::NotReadOnly, "the server has lost its quorum and is read-only"),
    (Code::QuotaExceeded, "quota exceeded; use listquota to see the limits"),
    (Code::NoWatcher, "no such watch"),
    (Code::ThrottledOp, "the server is overloaded; try again later"),
    (Code::ReconfigDisabled, "the servers have reconfigEnabled=false"),
    (Code::SessionClosedRequireSaslAuth, "the server requires authentication; give credentials with --auth"),
    (Code::EphemeralOnLocalSession, "a local session cannot create ephemeral znodes"),
];

/// Returns a user-facing description of a ZooKeeper error code.
pub fn describe_code(code: i32) -> String {
    let known = CODE_DESCRIPTIONS.iter().find(|(known, _)| known.to_i32() == code);
    known.map_or_else(|| format!("the server returned error code {code}"), |(_, meaning)| (*meaning).to_owned())
}

impl ClientError {
    /// Creates the error for an operation on `path` that the server rejected.
    pub fn refused(code: i32, path: &str) -> ClientError {
        ClientError::Refused { code, path: path.into() }
    }

    /// Creates the error for unexpected data in the znode at `path`.
    pub fn invalid_data(path: &str, problem: impl Into<Box<str>>) -> ClientError {
        ClientError::Nonsense { path: path.into(), problem: problem.into() }
    }

    /// Returns whether the server rejected the operation with this code.
    pub fn is(&self, wanted: Code) -> bool {
        matches!(self, ClientError::Refused { code, .. } if *code == wanted.to_i32())
    }
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClientError::Refused { code, path } if path.is_empty() => f.write_str(&describe_code(*code)),
            ClientError::Refused { code, path } => write!(f, "{path}: {}", describe_code(*code)),
            ClientError::AuthFailed => {
                f.write_str("authentication failed: the server rejected the credentials; check --auth")
            }
            ClientError::ConnectionLoss => f.write_str(
                "the connection was lost before the reply; the operation may have been applied, so check before \
                     you retry",
            ),
            ClientError::SessionExpired => f.write_str("the session has expired or was closed"),
            ClientError::Nonsense { path, problem } => write!(f, "{path}: {problem}"),
        }
    }
}

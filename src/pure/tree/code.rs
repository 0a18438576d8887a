//! Error codes, as used in reply headers, error transactions and multi results.
//!
//! Prep decides a write's code, which reaches the reply through an error transaction. Reads return their code directly.
//!
//! Numbers and names match ZooKeeper's `KeeperException.Code`. Client-side codes (connection loss, operation timeout)
//! are not included.

/// Why a request failed, or [`Code::Ok`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
#[repr(i32)]
pub enum Code {
    /// Success.
    Ok = 0,
    /// Marks the start of the system error range. Never sent in reply to a client request.
    SystemError = -1,
    /// In a failed multi, the result of each operation after the one that failed.
    RuntimeInconsistency = -2,
    /// The request body cannot be decoded, or contains a null where none is allowed.
    MarshallingError = -5,
    /// Unknown opcode, TTL without extended types, or reconfig on a standalone server.
    Unimplemented = -6,
    /// Bad path, create flags, TTL, or the deletion of a special path.
    BadArguments = -8,
    /// Internal to the session tracker.
    UnknownSession = -12,
    /// Reconfig: the new configuration has no quorum of connected and synced members.
    NewConfigNoQuorum = -13,
    /// Reconfig: another reconfiguration is in progress.
    ReconfigInProgress = -14,
    /// The znode does not exist.
    NoNode = -101,
    /// The ACL does not grant the permission to any of the connection's identities.
    NoAuth = -102,
    /// The version is not the expected one.
    BadVersion = -103,
    /// The parent is an ephemeral.
    NoChildrenForEphemerals = -108,
    /// The znode exists already.
    NodeExists = -110,
    /// The znode has children.
    NotEmpty = -111,
    /// The session has expired or is closing.
    SessionExpired = -112,
    /// The ACL list is empty or names a scheme or id that is not valid.
    InvalidAcl = -114,
    /// An auth packet was rejected.
    AuthFailed = -115,
    /// The session has moved to another server. Never sent; the connection is closed instead.
    SessionMoved = -118,
    /// A write sent to a read-only server.
    NotReadOnly = -119,
    /// A local session that may not be upgraded tried to create an ephemeral.
    EphemeralOnLocalSession = -120,
    /// `checkWatches` or `removeWatches` found no matching watch.
    NoWatcher = -121,
    /// Reconfig while `reconfigEnabled` is false.
    ReconfigDisabled = -123,
    /// Authentication is required, and the client has not authenticated.
    SessionClosedRequireSaslAuth = -124,
    /// The write would exceed a hard quota.
    QuotaExceeded = -125,
    /// The request waited too long in the throttler.
    ThrottledOp = -127,
}

impl Code {
    /// Returns the number used in the reply header.
    pub const fn to_i32(self) -> i32 {
        self as i32
    }
}

impl From<Code> for i32 {
    fn from(code: Code) -> i32 {
        code.to_i32()
    }
}

/// A reply may have any number, so it is kept as a number, and compared with the known codes.
impl PartialEq<Code> for i32 {
    fn eq(&self, code: &Code) -> bool {
        *self == code.to_i32()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_match_zookeeper() {
        assert_eq!(Code::Ok.to_i32(), 0);
        assert_eq!(Code::MarshallingError.to_i32(), -5);
        assert_eq!(Code::NoNode.to_i32(), -101);
        assert_eq!(Code::ThrottledOp.to_i32(), -127);
    }

    #[test]
    fn a_number_equals_only_its_code() {
        assert_eq!(-101, Code::NoNode);
        assert_ne!(-101, Code::NoAuth);
    }
}

//! Plans and their steps. A step is what one connection sends at a time.

use super::request::Request;

/// The servers' configuration and the steps to send to them.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed that generated the plan.
    pub seed: u64,
    /// The configuration of both servers.
    pub profile: Profile,
    /// The steps, in order.
    pub steps: Vec<Step>,
}

/// The server settings that vary between plans.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Profile {
    /// TTL nodes are allowed.
    pub extended_types: bool,
    /// Hard quotas are enforced.
    pub enforce_quota: bool,
    /// No ACL is checked.
    pub skip_acl: bool,
}

/// One step of a plan. A slot is a client that keeps its session between steps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Requests on one connection, in one write.
    Requests {
        /// The client that sends the step.
        slot: usize,
        /// At least one request.
        requests: Vec<Request>,
    },
    /// Opens a connection and sends the handshake and the requests in one write.
    Connect {
        /// The client that sends the step.
        slot: usize,
        /// The handshake.
        hello: HandshakeSpec,
        /// The requests pipelined after the handshake.
        requests: Vec<Request>,
    },
    /// Sends bytes that are not a valid request, after which the connection is closed.
    Raw {
        /// The client that sends the step.
        slot: usize,
        /// The bytes, sent without framing.
        bytes: Vec<u8>,
        /// Whether the server must close the connection. Otherwise the client closes it.
        server_closes: bool,
    },
}

/// A handshake in which the server-dependent values are symbolic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HandshakeSpec {
    /// The session to request.
    pub session: SessionChoice,
    /// The password that is sent.
    pub password: Password,
    /// The requested session timeout.
    pub timeout_ms: i32,
    /// The last zxid that the client claims to have seen.
    pub last_zxid: LastZxid,
    /// The read-only flag. `None` omits it, as old clients do.
    pub read_only: Option<bool>,
    /// Ignored by servers.
    pub protocol_version: i32,
    /// The older connection stays open, so that the server has to close it.
    pub leave_old_open: bool,
}

/// The session that a handshake requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionChoice {
    /// A new session.
    New,
    /// The slot's current session.
    Own,
    /// A session that the server does not know: the slot's session id plus this offset.
    Unknown(i64),
}

/// Which password a handshake carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Password {
    /// The correct password, or zeros for a new session.
    Right,
    /// The password with one bit flipped in each byte.
    Wrong,
    /// Shorter than 16 bytes.
    Short,
    /// Null.
    Null,
}

/// The last seen zxid that a handshake reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastZxid {
    /// Zero.
    Zero,
    /// The highest zxid that this slot has seen.
    Seen,
    /// A zxid higher than the server's.
    TooHigh,
}

impl Step {
    /// Returns the slot that sends this step.
    pub fn slot(&self) -> usize {
        match self {
            Self::Requests { slot, .. } | Self::Connect { slot, .. } | Self::Raw { slot, .. } => *slot,
        }
    }

    /// Returns the requests in this step.
    pub fn requests(&self) -> &[Request] {
        match self {
            Self::Requests { requests, .. } | Self::Connect { requests, .. } => requests,
            Self::Raw { .. } => &[],
        }
    }

    /// Returns the requests mutably, so that shrinking can remove some.
    pub fn requests_mut(&mut self) -> Option<&mut Vec<Request>> {
        match self {
            Self::Requests { requests, .. } | Self::Connect { requests, .. } => Some(requests),
            Self::Raw { .. } => None,
        }
    }
}

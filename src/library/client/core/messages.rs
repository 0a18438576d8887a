//! The inputs and outputs of the session state machine.

use sasl::gssapi::Service;

use crate::connect_string::Address;
use crate::watches::Change;

/// The default limit on outstanding requests.
const DEFAULT_REQUESTS_MAX: usize = 1_000;
/// The default of [`SessionConfig::rest_ms`], the reconnect backoff. It protects a restarting server from a flood.
const DEFAULT_REST_MS: i64 = 200;

/// The configuration of a client session.
#[derive(Clone, Debug)]
pub struct SessionConfig {
    /// The requested session timeout, in ms. The server clamps it to its allowed range.
    pub timeout_ms: i32,
    /// Whether to allow read-only mode, as `canBeReadOnly` does in ZooKeeper's client. The session may then connect to
    /// a server that has lost its quorum.
    pub is_read_enough: bool,
    /// The client's credentials, as pairs of scheme and secret.
    pub identities: Vec<(Box<str>, Box<[u8]>)>,
    /// The servers' Kerberos service, if the client uses Kerberos. Only some drivers can obtain tickets.
    pub service: Option<Service>,
    /// The maximum number of outstanding requests.
    pub requests_max: usize,
    /// The reconnect backoff, in ms: how long the client rests after an attempt on every server has failed.
    pub rest_ms: i64,
}

impl SessionConfig {
    /// Returns a configuration with the given timeout and defaults for everything else.
    pub fn with_timeout(timeout_ms: i32) -> SessionConfig {
        SessionConfig {
            timeout_ms,
            is_read_enough: false,
            identities: Vec::new(),
            service: None,
            requests_max: DEFAULT_REQUESTS_MAX,
            rest_ms: DEFAULT_REST_MS,
        }
    }
}

/// Identifies a request until it completes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub(super) u64);

/// The result of a successful request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The last zxid that the server had applied. For a write, this is the zxid of the write.
    pub zxid: i64,
    /// The encoded body of the reply, after the header.
    pub record: Vec<u8>,
}

/// Why a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The server replied with this error code.
    Code(i32),
    /// The connection was lost before the reply. The request may have been applied, or may still be.
    ConnectionLoss,
    /// The session ended before the request was sent.
    SessionLost,
}

/// The state of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// Connected to a server.
    Connected {
        /// Whether the server has lost its quorum and serves only reads.
        is_read_only: bool,
    },
    /// The connection is lost, but the session is presumed alive.
    Suspended,
    /// The session has expired. The next `Connected` belongs to a new session.
    Lost,
    /// A server rejected the credentials. The client does not reconnect.
    AuthFailed,
    /// The client closed the session.
    Closed,
}

impl State {
    /// Returns whether no other state can follow.
    pub(crate) fn is_final(self) -> bool {
        matches!(self, State::AuthFailed | State::Closed)
    }
}

/// A watch notification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The kind of change.
    pub change: Change,
    /// The path of the znode.
    pub path: Box<str>,
    /// The zxid of the change. Servers before 3.9 send -1.
    pub zxid: i64,
}

/// An action for the driver to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Connect, then call `on_connected` or `on_closed`.
    Connect(Address),
    /// Send these bytes after all earlier ones.
    Send(Vec<u8>),
    /// Close the connection or abort the attempt, and report no further events from it.
    Close,
    /// Probe for a writable server: send `isro` to this one, and call `on_writable_server` if it accepts writes.
    Look(Address),
    /// A request has completed.
    Answer(RequestId, Result<Reply, Failure>),
    /// A watch has fired.
    Event(Event),
    /// The session state has changed.
    Become(State),
}

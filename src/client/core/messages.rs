//! What goes into a session's core and comes out of it.

use sasl::gssapi::Service;

use crate::connect_string::Address;
use crate::watches::Change;

/// What a client wants of its session.
#[derive(Clone, Debug)]
pub struct Wishes {
    /// How long the session outlives its connection. Servers grant what they allow.
    pub timeout_ms: i32,
    /// A server that is cut off from the others and answers reads alone will do.
    pub is_read_enough: bool,
    /// Who the client is: schemes and proofs.
    pub identities: Vec<(Box<str>, Box<[u8]>)>,
    /// Who servers are to Kerberos, for a client that shows tickets. Only some drivers can get them.
    pub service: Option<Service>,
    /// Requests that may be without their answers.
    pub requests_max: usize,
    /// How long it rests after every server was tried in vain.
    pub rest_ms: i64,
}

/// Requests without their answers, where nobody wants another bound.
const REQUESTS_MAX: usize = 1_000;
/// So that clients do not keep busy who starts again.
const REST_MS: i64 = 200;

impl Wishes {
    /// A session with this timeout, and nothing else.
    pub fn of_timeout(timeout_ms: i32) -> Wishes {
        let (requests_max, rest_ms) = (REQUESTS_MAX, REST_MS);
        Wishes { timeout_ms, is_read_enough: false, identities: Vec::new(), service: None, requests_max, rest_ms }
    }
}

/// A request, until it is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub(super) u64);

/// The good end of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// Up to which transaction the server had applied the tree; of a write its own.
    pub zxid: i64,
    /// The record behind the header.
    pub record: Vec<u8>,
}

/// The bad end of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The server's answer is an error.
    Code(i32),
    /// The connection was lost before the answer: it may have been done, or may still be.
    Unknown,
    /// The session ended before it was sent.
    SessionLost,
}

/// How a session is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// A server answers. Whether it can only be read from.
    Connected {
        /// It is cut off from the others.
        is_read_only: bool,
    },
    /// The connection is lost. The session lives.
    Suspended,
    /// The session is over; the next `Connected` is another one.
    Lost,
    /// A server rejects the credentials. Nothing more is tried.
    Refused,
    /// By the client's own wish.
    Closed,
}

/// A server's word that something watched has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// How.
    pub change: Change,
    /// The node.
    pub path: Box<str>,
    /// The transaction; -1 from servers before 3.9.
    pub zxid: i64,
}

/// What is to be done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Connect, then say `on_connected` or `on_closed`.
    Connect(Address),
    /// Send behind what was sent before.
    Send(Vec<u8>),
    /// Close the connection, or give up connecting. Nothing of it is heard any more.
    Close,
    /// Ask another server whether it takes writes (`isro`), and say `on_better` if so.
    Look(Address),
    /// A request has come to its end.
    Answer(Ticket, Result<Reply, Failure>),
    /// Something watched has changed.
    Event(Event),
    /// The session is otherwise than before.
    Become(State),
}

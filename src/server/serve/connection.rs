//! What a serving core knows about one connection.
//!
//! Invariant  answers leave in the order of the requests: a request waits in `queue` as long as one stands before it.
//! Absent     bytes: the socket and what is received or answered belong to `net`.

pub mod arrival;
pub mod client_link;
pub(crate) mod handshake;
pub(crate) mod lifecycle;
pub mod tasks;
pub mod tls;
pub(crate) mod wrong_protocol;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use ids::{Millis, SessionId};
use proto::opcode::OpCode;
use tree::acl::Identity;

use super::auth::login::Login;
use super::limits::backpressure::{Cause, Place};
use super::queue::{Queue, Wait};
use crate::mailbox::messages::ConnId;
use crate::metrics::RequestLatency;
use crate::task::notify::Notify;
use client_link::ClientLink;

/// Bytes of identities of one connection. Each auth packet may add one, and every list with an `auth` entry copies them.
const IDENTITIES_MAX_BYTES: usize = 16 * 1024;

/// How far a connection has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    /// Nothing has come yet: a word or a ConnectRequest will.
    Handshake,
    /// Its session is being created; nothing is read until it is.
    Establishing,
    /// Requests are answered.
    Serving,
    /// Its end is decided and follows the answers before it; what the client still sends is not read.
    Closing,
    /// The last answer has been given: send it and close.
    Finished,
}

/// What an answer answers.
#[derive(Clone, Copy, Debug)]
pub struct Question {
    /// The connection.
    pub conn: ConnId,
    /// Echoed.
    pub xid: i32,
    /// What was asked; `None` for a number that is no operation.
    pub op: Option<OpCode>,
    /// When it arrived.
    pub received: Instant,
}

/// Counts of one connection, for `cons`.
#[derive(Debug)]
pub struct ConnStats {
    /// Frames read since connect or reset.
    pub received: u64,
    /// Frames written since connect or reset.
    pub sent: u64,
    /// Latencies since connect or reset.
    pub latency: RequestLatency,
    /// When the connection was made, ms since 1970.
    pub established: Millis,
    /// The last operation answered.
    pub last_op: &'static str,
    /// Last xid answered that was not negative.
    pub last_cxid: Option<i32>,
    /// Zxid of the last answer.
    pub last_zxid: i64,
    /// Monotonic time of the last answer.
    pub last_response: Millis,
    /// Latency of the last answer, ms.
    pub last_latency_ms: u64,
}

impl ConnStats {
    fn new(established: Millis) -> ConnStats {
        ConnStats {
            received: 0,
            sent: 0,
            latency: RequestLatency::default(),
            established,
            last_op: "NA",
            last_cxid: None,
            last_zxid: 0,
            last_response: Millis::new(0),
            last_latency_ms: 0,
        }
    }

    /// Forgets the counts, as `crst` asks.
    pub fn reset(&mut self) {
        *self = ConnStats { last_zxid: -1, ..ConnStats::new(self.established) };
    }
}

/// How far a client had come when somebody looked.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Progress {
    /// Of what it sends, what has arrived.
    pub arrived_bytes: usize,
    /// Of what it is sent, what it has not taken.
    pub unread_bytes: usize,
}

/// Since when a client has not come further, and how far it had.
pub type Standstill = Option<(Instant, Progress)>;

/// One connection.
pub struct Conn {
    /// Its place on this core.
    pub id: ConnId,
    /// The socket, shared with the task that reads it.
    pub link: Rc<dyn ClientLink>,
    /// Rung when a reason not to read may have gone.
    pub resume: Rc<Notify>,
    /// How far it has come.
    pub phase: Phase,
    /// Its session, `NONE` before it has one.
    pub session: SessionId,
    /// Negotiated timeout, ms.
    pub timeout_ms: i32,
    /// Whether the client's handshake had the readOnly field, and so expects it back.
    pub knows_read_only: bool,
    /// Who it is. Replaced as a whole when an identity is added, so that queued requests keep what they had.
    pub identities: Arc<[Identity]>,
    /// Its exchange by SASL.
    pub login: Login,
    /// Requests that wait.
    pub queue: Queue,
    /// Notifications that wait for the end of a listing, encoded.
    pub held: Vec<Bytes>,
    /// Bytes of notifications since the client last took everything.
    pub notified_bytes: usize,
    /// The part of a tick in which the session was last touched. Skipping further touches in it saves a message per frame.
    pub touched_tick: i64,
    /// Questions to the replica so far.
    pub tickets: u32,
    /// Since when it is not read although it has sent something.
    pub held_since: Option<Instant>,
    /// Where it waits while it is not read.
    pub place: Option<(Cause, Place)>,
    /// Its turn has come, and it has not woken up yet.
    pub is_called: bool,
    /// Bytes received and not handled; of a frame on its way all that it will have, once there is room for it.
    pub received_bytes: usize,
    /// Of these, what has arrived.
    pub arrived_bytes: usize,
    /// What it holds in memory, as last counted.
    pub weight: usize,
    /// Answers that its client had not taken when it was last looked at.
    pub unread_bytes: usize,
    /// Kept while memory is short.
    pub standstill: Standstill,
    /// For `cons`.
    pub stats: ConnStats,
}

impl Conn {
    /// A connection that has just been accepted, with an empty queue.
    pub fn new(id: ConnId, link: Rc<dyn ClientLink>, queue: Queue, address: &str, wall: Millis) -> Conn {
        Conn {
            id,
            link,
            resume: Rc::new(Notify::default()),
            phase: Phase::Handshake,
            session: SessionId::NONE,
            timeout_ms: 0,
            knows_read_only: false,
            identities: Arc::from([Identity::new("ip", address)]),
            login: Login::default(),
            queue,
            held: Vec::new(),
            notified_bytes: 0,
            touched_tick: i64::MIN,
            tickets: 0,
            held_since: None,
            place: None,
            is_called: false,
            received_bytes: 0,
            arrived_bytes: 0,
            weight: 0,
            unread_bytes: 0,
            standstill: None,
            stats: ConnStats::new(wall),
        }
    }

    /// Whether its first request is a listing under way: notifications have to wait for its end.
    pub fn is_listing(&self) -> bool {
        matches!(self.queue.front().map(|entry| &entry.wait), Some(Wait::Listing(_)))
    }

    /// Adds identities that it does not have yet. False when it would have too many.
    pub fn add_identities(&mut self, added: Vec<Identity>) -> bool {
        let new: Vec<Identity> = added.into_iter().filter(|identity| !self.identities.contains(identity)).collect();
        let size = |identity: &Identity| size_of::<Identity>() + identity.scheme.len() + identity.id.len();
        if self.identities.iter().chain(&new).map(size).sum::<usize>() > IDENTITIES_MAX_BYTES {
            return false;
        }
        if !new.is_empty() {
            self.identities = self.identities.iter().cloned().chain(new).collect();
        }
        true
    }
}

/// Four letters for an operation, as `cons` shows them.
pub fn op_letters(op: Option<OpCode>) -> &'static str {
    use OpCode as O;
    match op {
        Some(O::Ping) => "PING",
        Some(O::CreateSession) => "SESS",
        Some(O::Create | O::Create2 | O::CreateContainer | O::CreateTtl) => "CREA",
        Some(O::Delete) => "DELE",
        Some(O::SetData) => "SETD",
        Some(O::SetAcl) => "SETA",
        Some(O::Exists) => "EXIS",
        Some(O::GetData) => "GETD",
        Some(O::GetAcl) => "GETA",
        Some(O::GetChildren | O::GetChildren2) => "GETC",
        Some(O::GetAllChildrenNumber) => "GETACN",
        Some(O::GetEphemerals) => "GETE",
        Some(O::Sync) => "SYNC",
        Some(O::Multi) => "MULT",
        Some(O::MultiRead) => "MLTR",
        Some(O::Check) => "CHEC",
        Some(O::Reconfig) => "RECO",
        Some(O::SetWatches) => "SETW",
        Some(O::SetWatches2) => "STW2",
        Some(O::AddWatch) => "ADDW",
        Some(O::CheckWatches) => "CHKW",
        Some(O::RemoveWatches) => "REMW",
        Some(O::WhoAmI) => "HOMI",
        Some(O::CloseSession) => "CLOS",
        _ => "NA",
    }
}

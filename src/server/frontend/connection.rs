//! A frontend's state for one connection. The socket and its buffers belong to `net`.
//!
//! Invariant: replies are sent in request order. A request stays in `queue` while an earlier one is unanswered.

pub mod client_link;
pub(crate) mod handshake;
pub mod incoming;
pub(crate) mod lifecycle;
mod proxy_port;
pub(crate) mod shed;
pub mod tasks;
pub mod tls;
pub(crate) mod wrong_protocol;

use std::collections::VecDeque;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use ids::{Millis, SessionId};
use metrics::RequestLatency;
use net::buffer::Frame;
use proto::opcode::OpCode;
use proto::record::ProxyHello;
use runtime::notify::Notify;
use security::login::SaslState;
use tree::acl::Identity;
use tree::code::Code;
use tree::watch_fire::Rewatch;

use super::limits::backpressure::{PauseCause, WaitPosition};
use super::queue::{Queue, Wait};
use super::resume::replay::Replay;
use crate::mailbox::messages::ConnId;
use client_link::ClientLink;

/// Maximum total size of one connection's identities. Each auth packet may add one, and every ACL with an `auth` entry
/// copies them.
const IDENTITIES_MAX_BYTES: usize = 16 * 1024;

/// The lifecycle phase of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    /// Waiting for a four-letter command or a ConnectRequest.
    Handshake,
    /// The session is being established. Nothing is read until then.
    Establishing,
    /// Requests are answered.
    Serving,
    /// The connection will close after the outstanding replies. Further requests are not read.
    Closing,
    /// The last reply is in the outbox. Send it and close.
    Finished,
}

/// Identifies the request that a reply belongs to.
#[derive(Clone, Copy, Debug)]
pub struct RequestContext {
    /// The connection.
    pub conn: ConnId,
    /// The request's xid, which the reply echoes.
    pub xid: i32,
    /// The operation, or `None` for an unknown opcode.
    pub op: Option<OpCode>,
    /// When the request arrived.
    pub received: Instant,
}

/// A setWatches or resume request whose watches are restored in slices.
#[derive(Debug)]
pub struct PendingRewatch {
    pub(super) request: RequestContext,
    /// The last zxid that the client had seen.
    pub(super) relative_zxid: i64,
    /// The remaining watches, each with the length of its path.
    pub(super) watches: VecDeque<(Rewatch, u32)>,
    /// The paths of all watches, concatenated.
    pub(super) paths: String,
    /// The length of the paths that are already restored.
    pub(super) done_len: usize,
    /// The reply. Watches before an invalid one still take effect.
    pub(super) outcome: Result<(), Code>,
}

impl PendingRewatch {
    /// Takes the next watch to restore.
    pub(super) fn next_watch(&mut self) -> Option<(Rewatch, &str)> {
        let (list, len) = self.watches.pop_front()?;
        let path = &self.paths[self.done_len..][..len as usize];
        self.done_len += path.len();
        Some((list, path))
    }

    /// Returns the memory that it uses, in bytes.
    pub fn held_bytes(&self) -> usize {
        self.paths.capacity() + self.watches.capacity() * size_of::<(Rewatch, u32)>()
    }
}

/// The statistics of one connection, for `cons`.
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
    /// The last non-negative xid that was answered.
    pub last_cxid: Option<i32>,
    /// Zxid of the last reply.
    pub last_zxid: i64,
    /// Monotonic time of the last reply.
    pub last_response: Millis,
    /// Latency of the last reply, ms.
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

    /// Resets the statistics, for `crst`.
    pub fn reset(&mut self) {
        *self = ConnStats { last_zxid: -1, ..ConnStats::new(self.established) };
    }
}

/// A client's transfer progress at one point in time, used to detect stalls.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Progress {
    /// Bytes received from the client and not yet handled.
    pub arrived_bytes: usize,
    /// Bytes not yet sent to the client.
    pub unread_bytes: usize,
}

/// Since when a client has made no progress, and its progress at that time.
pub type Stall = Option<(Instant, Progress)>;

/// The load balancer that forwards a connection on the PROXY protocol port.
#[derive(Clone, Copy, Debug)]
pub struct ProxySender {
    /// The sender's own address.
    pub address: IpAddr,
    /// Its header had Ringkeeper's subject field, so a certificate on this connection is the sender's own.
    pub terminates_tls: bool,
}

/// One connection.
pub struct Conn {
    /// The connection's id on this frontend.
    pub id: ConnId,
    /// The socket, shared with the task that reads it.
    pub link: Rc<dyn ClientLink>,
    /// Notified when reading may be able to resume.
    pub resume: Rc<Notify>,
    /// The lifecycle phase.
    pub phase: Phase,
    /// Its session, `NONE` before it has one.
    pub session: SessionId,
    /// Negotiated timeout, ms.
    pub timeout_ms: i32,
    /// Whether the client's handshake had the readOnly field, and so expects it back.
    pub knows_read_only: bool,
    /// Set if the handshake declared that `ringkeeper proxy` makes this connection.
    pub proxy: Option<ProxyHello>,
    /// Rebalancing spares this connection: its client is ClickHouse, or has come back after it was disconnected.
    pub is_pinned: bool,
    /// Set if the connection began with a PROXY protocol header. The link then has the client's address.
    pub sender: Option<ProxySender>,
    /// The client's identities. Replaced as a whole when one is added, so that queued requests keep the old set.
    pub identities: Arc<[Identity]>,
    /// The state of its SASL exchange.
    pub login: SaslState,
    /// Requests that are not answered yet.
    pub queue: Queue,
    /// The setWatches or resume request in progress. No further request is read until it is answered.
    pub rewatch: Option<Box<PendingRewatch>>,
    /// Set from a proxy's first resume request until the reply to its last.
    pub replay: Option<Box<Replay>>,
    /// Bytes of notifications added since the last flush. If there are any, the connection is listed for a flush.
    pub unflushed_bytes: usize,
    /// Encoded notifications that wait for a listing to finish.
    pub held: Vec<Bytes>,
    /// Bytes of notifications added since the outbox was last empty.
    pub notified_bytes: usize,
    /// The part of a tick in which the session was last touched. Skipping further touches in it saves a message per
    /// frame.
    pub touched_tick: i64,
    /// The number of requests sent to the replica so far.
    pub last_request_id: u32,
    /// Since when its received requests have been held back by backpressure.
    pub held_since: Option<Instant>,
    /// Why reading is paused, and the connection's position in that wait queue.
    pub place: Option<(PauseCause, WaitPosition)>,
    /// The connection has been woken to write, but its task has not run yet.
    pub is_called: bool,
    /// Bytes received and not yet handled. A partly received frame counts in full once it has been admitted.
    pub received_bytes: usize,
    /// The part of `received_bytes` that has actually arrived.
    pub arrived_bytes: usize,
    /// The connection's memory usage in bytes, as last computed.
    pub weight: usize,
    /// Unsent reply bytes at the last periodic check.
    pub unread_bytes: usize,
    /// Stall tracking, maintained only while memory is short.
    pub stall: Stall,
    /// Statistics for `cons`.
    pub stats: ConnStats,
}

impl Conn {
    /// Creates the state of a newly accepted connection.
    pub fn new(id: ConnId, link: Rc<dyn ClientLink>, queue: Queue, address: &str, wall: Millis) -> Conn {
        Conn {
            id,
            link,
            resume: Rc::new(Notify::default()),
            phase: Phase::Handshake,
            session: SessionId::NONE,
            timeout_ms: 0,
            knows_read_only: false,
            proxy: None,
            sender: None,
            is_pinned: false,
            identities: Arc::from([Identity::new("ip", address)]),
            login: SaslState::default(),
            queue,
            rewatch: None,
            replay: None,
            unflushed_bytes: 0,
            held: Vec::new(),
            notified_bytes: 0,
            touched_tick: i64::MIN,
            last_request_id: 0,
            held_since: None,
            place: None,
            is_called: false,
            received_bytes: 0,
            arrived_bytes: 0,
            weight: 0,
            unread_bytes: 0,
            stall: None,
            stats: ConnStats::new(wall),
        }
    }

    /// Returns whether the first queued request is a listing in progress. Notifications must wait until it ends.
    pub fn is_listing(&self) -> bool {
        matches!(self.queue.front().map(|entry| &entry.wait), Some(Wait::Listing(_)))
    }

    /// Returns the address at the other end of the TCP connection, which may be a load balancer's.
    pub fn sender_address(&self) -> IpAddr {
        self.sender.map_or_else(|| self.link.peer_addr().ip(), |sender| sender.address)
    }

    /// Returns whether a trusted sender has stated the client's address and certificate subject.
    pub fn has_forwarded_subject(&self) -> bool {
        self.sender.is_some_and(|sender| sender.terminates_tls)
    }

    /// Adds the identities that the connection does not have yet. Returns false if that would exceed the size limit.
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

/// Returns the abbreviation of an operation that `cons` prints.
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

/// Bytes of a request header.
pub(super) const HEADER_LEN: usize = 8;

/// Returns the bytes after the request header.
pub(super) fn body_of(frame: Frame<'_>) -> &[u8] {
    &frame.bytes()[HEADER_LEN..]
}

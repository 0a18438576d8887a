//! A frontend's state for one connection. The socket and its buffers belong to `net`.
//!
//! Invariant: a closed connection is removed by its reader task, which is woken if it is waiting.

pub mod backpressure;
pub mod budget;
pub mod client_link;
pub mod incoming;
pub(crate) mod proxy_port;
pub(crate) mod shed;
pub(crate) mod table;
pub mod tls;
mod withheld;
pub(crate) mod wrong_protocol;

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ids::{Millis, SessionId};
use metrics::RequestLatency;
use proto::keeper::Extensions;
use proto::opcode::OpCode;
use proto::record::ProxyHello;
use runtime::clock::Now;
use runtime::notify::Notify;
use security::login::SaslState;
use status::report::java_address;
use tree::acl::Identity;
use tree::code::Code;
use tree::watch_fire::Rewatch;

use super::context::Context;
use super::pipeline::{Pipeline, RequestContext};
use super::replay::progress::Replay;
use crate::mailbox::messages::{ConnId, ToReplica};
use backpressure::Pause;
use budget::MemoryUse;
use client_link::ClientLink;
use withheld::Withheld;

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
        *self = ConnStats {
            last_zxid: -1,
            ..ConnStats::new(self.established)
        };
    }
}

/// The load balancer that forwards a connection on the PROXY protocol port.
#[derive(Clone, Copy, Debug)]
pub struct ProxySender {
    /// The sender's own address.
    pub address: IpAddr,
    /// Its header had Ringkeeper's subject field, so a certificate on this connection is the sender's own.
    pub terminates_tls: bool,
}

/// A connection's notifications that are not sent yet.
#[derive(Default)]
pub(crate) struct Notifications {
    /// Bytes added since the last flush.
    pub unflushed_bytes: usize,
    /// Bytes added since the outbox was last empty.
    pub unsent_bytes: usize,
    /// The frames that wait for a long reply to finish.
    pub held: Vec<u8>,
    /// The events that wait for the client to authenticate.
    pub withheld: Withheld,
    /// While a large transaction notifies, the part of its shared events that has yet to enter the outbox.
    pub run: Option<Range<usize>>,
}

/// The optional parts of the protocol that a client uses.
#[derive(Default)]
pub(crate) struct Dialect {
    /// Whether its handshake had the readOnly field, and so expects it back.
    pub knows_read_only: bool,
    /// ClickHouse Keeper's extensions. `None` until the first request decides.
    pub extensions: Option<Extensions>,
}

/// One connection.
pub(crate) struct Conn {
    /// The connection's id on this frontend.
    pub id: ConnId,
    /// The socket, shared with the task that reads it.
    pub link: Rc<dyn ClientLink>,
    /// Wakes the reader task when it may be able to continue.
    pub reader: Rc<Notify>,
    /// The lifecycle phase.
    pub phase: Phase,
    /// Its session, `NONE` before it has one.
    pub session: SessionId,
    /// Negotiated timeout, ms.
    pub timeout_ms: i32,
    pub dialect: Dialect,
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
    pub pipeline: Pipeline,
    /// The setWatches or resume request in progress. No further request is read until it is answered.
    pub rewatch: Option<Box<PendingRewatch>>,
    /// Set from a proxy's first resume request until the reply to its last.
    pub replay: Option<Box<Replay>>,
    pub notifications: Notifications,
    /// The part of a tick in which the session was last touched. Skipping further touches in it saves a message per
    /// frame.
    touched_tick: i64,
    pub pause: Pause,
    pub memory: MemoryUse,
    /// Statistics for `cons`.
    pub stats: ConnStats,
}

impl Conn {
    /// Creates the state of a newly accepted connection.
    pub fn new(id: ConnId, link: Rc<dyn ClientLink>, pipeline: Pipeline, wall: Millis) -> Conn {
        let address = &java_address(link.peer_addr().ip());
        Conn {
            id,
            link,
            reader: Rc::new(Notify::default()),
            phase: Phase::Handshake,
            session: SessionId::NONE,
            timeout_ms: 0,
            dialect: Dialect::default(),
            proxy: None,
            sender: None,
            is_pinned: false,
            identities: Arc::from([Identity::new("ip", address)]),
            login: SaslState::default(),
            pipeline,
            rewatch: None,
            replay: None,
            notifications: Notifications::default(),
            touched_tick: i64::MIN,
            pause: Pause::default(),
            memory: MemoryUse::default(),
            stats: ConnStats::new(wall),
        }
    }

    /// Returns the client's address.
    pub fn peer(&self) -> SocketAddr {
        self.link.peer_addr()
    }

    #[inline]
    pub fn extensions(&self) -> Extensions {
        self.dialect.extensions.unwrap_or_default()
    }

    pub fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.unsigned_abs().into())
    }

    /// Reports to the replica that the session is alive, unless that was done very recently.
    #[inline]
    pub fn touch(&mut self, context: &Context, now: Now) {
        let interval = touch_interval(
            now.monotonic.to_i64(),
            self.timeout_ms.into(),
            context.settings.tick_time_ms,
        );
        if std::mem::replace(&mut self.touched_tick, interval) != interval {
            context.to_replica.post(ToReplica::Touch(self.session));
        }
    }

    /// Reads no further request. The outstanding ones are still answered.
    pub fn stop_reading(&mut self) {
        if self.phase != Phase::Finished {
            self.phase = Phase::Closing;
        }
    }

    /// Makes the reader task send the remaining replies and close the connection.
    pub fn finish(&mut self) {
        self.phase = Phase::Finished;
        self.reader.notify();
    }

    /// Closes the connection without a reply.
    pub fn close(&mut self) {
        self.phase = Phase::Closing;
        self.link.close();
        self.reader.notify();
    }

    /// Returns the address at the other end of the TCP connection, which may be a load balancer's.
    pub fn sender_address(&self) -> IpAddr {
        self.sender
            .map_or_else(|| self.link.peer_addr().ip(), |sender| sender.address)
    }

    /// Returns whether a trusted sender has stated the client's address and certificate subject.
    pub fn has_forwarded_subject(&self) -> bool {
        self.sender.is_some_and(|sender| sender.terminates_tls)
    }

    /// Adds the identities that the connection does not have yet. Returns false if that would exceed the size limit.
    pub fn add_identities(&mut self, added: Vec<Identity>) -> bool {
        let new: Vec<Identity> = added
            .into_iter()
            .filter(|identity| !self.identities.contains(identity))
            .collect();
        let size = |identity: &Identity| size_of::<Identity>() + identity.scheme.len() + identity.id.len();
        if self.identities.iter().chain(&new).map(size).sum::<usize>() > IDENTITIES_MAX_BYTES {
            return false;
        }
        if !new.is_empty() {
            self.identities = self.identities.iter().cloned().chain(new).collect();
            self.notifications.withheld.on_authenticated();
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

/// Identifies the part of a tick in which one touch is enough.
///
/// Expiry is rounded up to a tick, so on the leader one touch per tick is exact. A follower's ticks are not aligned
/// with the leader's, so its sessions can expire early by the length of one part. That length must stay well below the
/// safety margin of a client's lease, which is 1/20 of the timeout.
fn touch_interval(now_ms: i64, timeout_ms: i64, tick_time_ms: i64) -> i64 {
    const TOUCHES_PER_TIMEOUT: i64 = 64;
    let expiry_ms = now_ms + timeout_ms;
    expiry_ms - expiry_ms.rem_euclid(tick_time_ms) % (timeout_ms / TOUCHES_PER_TIMEOUT).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a follower reported one frame per tick, so the leader could expire a session almost a tick before
    /// its timeout.
    #[test]
    fn touches_are_skipped_only_briefly_and_never_into_the_next_tick() {
        let interval = |now_ms| touch_interval(now_ms, 4_000, 2_000);
        assert_eq!(interval(0), interval(61));
        assert_ne!(interval(0), interval(62));
        assert_ne!(interval(1_999), interval(2_000));
    }
}

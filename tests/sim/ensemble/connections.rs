//! A server's client connections. This reimplements the tasks of `server::serve::connections` as explicit steps.
//!
//! Received bytes are buffered, as in a socket. `step` advances one connection that can make progress, and the
//! frontend handles its requests. `flush` then passes the output to the simulated network.
//!
//! Invariant: connections are served round-robin. A connection under backpressure leaves its received bytes unread.
//!
//! Surveys of all connections are omitted, because simulated clients never request them.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Bound::{Excluded, Unbounded};
use std::rc::Rc;
use std::sync::Arc;

use ids::Millis;
use net::buffer::{Pool, ReceiveBuffer};
use server::executor::shared::Shared;
use server::mailbox::messages::ConnId;
use server::serve::connection::client_link::ClientLink as _;
use server::serve::{Frontend, ReaderAction};
use server::task::clock::Now;
use server::task::notify::Notify;

use super::Process;
use super::client_link::{StreamLink, StreamOp, StreamOps};
use crate::network::NodeId;
use crate::stream::StreamId;
use crate::world::Context;

/// The time that a client has to send its ConnectRequest.
const HANDSHAKE_MAX_MS: i64 = 1000;
/// The time that a client has to read its last reply before the connection is closed.
const LINGER_MS: i64 = 2000;

struct Connection {
    id: ConnId,
    link: Rc<StreamLink>,
    resume: Rc<Notify>,
    inbox: ReceiveBuffer,
    /// Bytes that have arrived but that the server has not read yet.
    arrived: Vec<u8>,
    accepted: Millis,
    /// The frontend's last instruction for this connection, and when it was given.
    next: (ReaderAction, Millis),
}

/// All client connections of one server.
pub struct Connections {
    shared: Arc<Shared>,
    pool: Rc<Pool>,
    ops: StreamOps,
    by_stream: BTreeMap<StreamId, Connection>,
    /// The connection that was served last.
    last: StreamId,
}

impl Connections {
    /// Creates an empty set of connections.
    pub fn new(shared: Arc<Shared>) -> Connections {
        let (pool, words) = (Pool::new(), StreamOps::default());
        Connections { shared, pool, ops: words, by_stream: BTreeMap::new(), last: StreamId(0) }
    }

    /// Registers a newly accepted connection.
    pub fn accepted(&mut self, stream: StreamId, from: NodeId, frontend: &mut Frontend, now: Now) {
        let peer = SocketAddr::from((Ipv4Addr::new(10, 0, 0, from as u8), stream.0 as u16));
        let link = Rc::new(StreamLink::new(stream, peer, &self.pool, &self.ops));
        let core = self.shared.assign();
        let Some((id, resume)) = frontend.connect(link.clone(), now) else {
            link.close();
            return self.shared.unassign(core);
        };
        let inbox = ReceiveBuffer::new(&self.pool);
        let (accepted, next) = (now.monotonic, (ReaderAction::Receive, now.monotonic));
        self.by_stream.insert(stream, Connection { id, link, resume, inbox, arrived: Vec::new(), accepted, next });
    }

    /// Buffers bytes received from a client.
    pub fn bytes(&mut self, stream: StreamId, bytes: &[u8]) {
        if let Some(connection) = self.by_stream.get_mut(&stream) {
            connection.arrived.extend_from_slice(bytes);
        }
    }

    /// Records that a client's connection has closed.
    pub fn closed(&mut self, stream: StreamId) {
        if let Some(connection) = self.by_stream.get(&stream) {
            connection.link.mark_broken();
        }
    }

    /// Updates every link at the start of a turn.
    pub fn begin_turn(&self, context: &Context<'_, Process>) {
        self.by_stream.values().for_each(|connection| connection.link.begin_turn(context));
    }

    /// Returns whether the connection `id` is open.
    pub fn has(&self, id: ConnId) -> bool {
        self.by_stream.values().any(|connection| connection.id == id)
    }

    /// Closes connections whose handshake has timed out.
    pub fn expire_handshakes(&self, frontend: &mut Frontend, now: Now) {
        let due = |connection: &&Connection| connection.accepted.plus(HANDSHAKE_MAX_MS) <= now.monotonic;
        self.by_stream.values().filter(due).for_each(|connection| frontend.expire_handshake(connection.id));
    }

    /// Advances the next connection that can make progress. Returns false if there is none.
    pub fn step(&mut self, frontend: &mut Frontend, now: Now) -> bool {
        let behind = self.by_stream.range((Excluded(self.last), Unbounded));
        let mut in_turn = behind.chain(self.by_stream.range(..=self.last));
        let Some(stream) = in_turn.find(|(_, connection)| connection.is_ready(now)).map(|(stream, _)| *stream) else {
            return false;
        };
        self.last = stream;
        let connection = self.by_stream.get_mut(&stream).expect("just found");
        if !connection.advance(frontend, now) {
            connection.next.0 = ReaderAction::Close;
            if !frontend.disconnect_in_slices(connection.id) {
                self.by_stream.remove(&stream);
            }
        }
        true
    }

    /// Passes the links' pending output to the network. Returns false if there was none.
    pub fn flush(&self, context: &mut Context<'_, Process>) -> bool {
        let words = self.ops.take();
        let has_spoken = !words.is_empty();
        for word in words {
            match word {
                StreamOp::Send(stream, bytes) => context.send(stream, bytes),
                StreamOp::Close(stream) => context.close(stream),
            }
        }
        has_spoken
    }
}

impl Connection {
    fn is_ready(&self, now: Now) -> bool {
        match self.next {
            (ReaderAction::Receive, _) => !self.arrived.is_empty() || self.link.is_over(),
            (ReaderAction::Wait, _) => self.resume.take(),
            (ReaderAction::Finish, since) => {
                self.link.is_over() || self.link.pending_bytes() == 0 || since.plus(LINGER_MS) <= now.monotonic
            }
            (ReaderAction::Yield | ReaderAction::Close, _) => true,
        }
    }

    /// Advances the connection. Returns false if it has ended.
    fn advance(&mut self, frontend: &mut Frontend, now: Now) -> bool {
        match self.next.0 {
            ReaderAction::Receive if self.link.is_closed() || self.arrived.is_empty() => return false,
            ReaderAction::Receive => {
                let space = self.inbox.space();
                let len = space.len().min(self.arrived.len());
                space[..len].copy_from_slice(&self.arrived[..len]);
                self.inbox.received(len);
                self.arrived.drain(..len);
                frontend.prefetch_received(&self.inbox);
            }
            ReaderAction::Wait | ReaderAction::Yield => {}
            ReaderAction::Finish | ReaderAction::Close => return false,
        }
        self.next = (frontend.on_bytes(self.id, &mut self.inbox, now), now.monotonic);
        self.next.0 != ReaderAction::Close
    }
}

//! The connections of a server's clients: what the tasks of `server::serve::connections` do around the serving core, one
//! step at a time.
//!
//! Flow       the world's bytes wait as in a socket -> `step`: one connection that can go on does -> the core answers ->
//!            `speak`: what its links have taken goes to the world.
//! Invariant  connections take turns. One that is not to be read leaves what has come where it is.
//! Absent     what no client here asks for: answers that take several turns, surveys, answers to more than 128 connections.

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
use server::serve::{Frontend, Next};
use server::task::clock::Now;
use server::task::notify::Notify;

use super::Process;
use super::client_link::{StreamLink, Word, Words};
use crate::network::NodeId;
use crate::stream::StreamId;
use crate::world::Context;

/// How long a client may take for its ConnectRequest.
const HANDSHAKE_MAX_MS: i64 = 1000;
/// How long it may take to read its last answer.
const FAREWELL_MS: i64 = 2000;

struct Connection {
    id: ConnId,
    link: Rc<StreamLink>,
    resume: Rc<Notify>,
    inbox: ReceiveBuffer,
    /// What the world has brought and nobody has received.
    arrived: Vec<u8>,
    accepted: Millis,
    /// What the core has said last, and when.
    next: (Next, Millis),
}

/// All of them.
pub struct Connections {
    shared: Arc<Shared>,
    pool: Rc<Pool>,
    words: Words,
    by_stream: BTreeMap<StreamId, Connection>,
    /// Whose turn was last.
    last: StreamId,
}

impl Connections {
    /// None yet.
    pub fn new(shared: Arc<Shared>) -> Connections {
        let (pool, words) = (Pool::new(), Words::default());
        Connections { shared, pool, words, by_stream: BTreeMap::new(), last: StreamId(0) }
    }

    /// A client has connected.
    pub fn accepted(&mut self, stream: StreamId, from: NodeId, frontend: &mut Frontend, now: Now) {
        let peer = SocketAddr::from((Ipv4Addr::new(10, 0, 0, from as u8), stream.0 as u16));
        let link = Rc::new(StreamLink::new(stream, peer, &self.pool, &self.words));
        let core = self.shared.assign();
        let Some((id, resume)) = frontend.connect(link.clone(), now) else {
            link.close();
            return self.shared.unassign(core);
        };
        let inbox = ReceiveBuffer::new(&self.pool);
        let (accepted, next) = (now.monotonic, (Next::Receive, now.monotonic));
        self.by_stream.insert(stream, Connection { id, link, resume, inbox, arrived: Vec::new(), accepted, next });
    }

    /// Bytes of a client.
    pub fn bytes(&mut self, stream: StreamId, bytes: &[u8]) {
        if let Some(connection) = self.by_stream.get_mut(&stream) {
            connection.arrived.extend_from_slice(bytes);
        }
    }

    /// A client is gone.
    pub fn closed(&mut self, stream: StreamId) {
        if let Some(connection) = self.by_stream.get(&stream) {
            connection.link.breaks();
        }
    }

    /// The beginning of a turn.
    pub fn look(&self, context: &Context<'_, Process>) {
        self.by_stream.values().for_each(|connection| connection.link.look(context));
    }

    /// Whether such a connection is open.
    pub fn has(&self, id: ConnId) -> bool {
        self.by_stream.values().any(|connection| connection.id == id)
    }

    /// Ends handshakes that take too long.
    pub fn expire_handshakes(&self, frontend: &mut Frontend, now: Now) {
        let due = |connection: &&Connection| connection.accepted.plus(HANDSHAKE_MAX_MS) <= now.monotonic;
        self.by_stream.values().filter(due).for_each(|connection| frontend.expire_handshake(connection.id));
    }

    /// Lets the next connection go on that can. False if none can.
    pub fn step(&mut self, frontend: &mut Frontend, now: Now) -> bool {
        let behind = self.by_stream.range((Excluded(self.last), Unbounded));
        let mut in_turn = behind.chain(self.by_stream.range(..=self.last));
        let Some(stream) = in_turn.find(|(_, connection)| connection.can_go_on(now)).map(|(stream, _)| *stream) else {
            return false;
        };
        self.last = stream;
        let connection = self.by_stream.get_mut(&stream).expect("just found");
        if !connection.go_on(frontend, now) {
            frontend.disconnect(connection.id);
            self.by_stream.remove(&stream);
        }
        true
    }

    /// Says to the world what the links have taken. False if that was nothing.
    pub fn speak(&self, context: &mut Context<'_, Process>) -> bool {
        let words = self.words.take();
        let has_spoken = !words.is_empty();
        for word in words {
            match word {
                Word::Send(stream, bytes) => context.send(stream, bytes),
                Word::Close(stream) => context.close(stream),
            }
        }
        has_spoken
    }
}

impl Connection {
    fn can_go_on(&self, now: Now) -> bool {
        match self.next {
            (Next::Receive, _) => !self.arrived.is_empty() || self.link.is_over(),
            (Next::Wait, _) => self.resume.take(),
            (Next::Finish, since) => {
                self.link.is_over() || self.link.pending_bytes() == 0 || since.plus(FAREWELL_MS) <= now.monotonic
            }
            (Next::Close, _) => true,
        }
    }

    /// False if that is its end.
    fn go_on(&mut self, frontend: &mut Frontend, now: Now) -> bool {
        match self.next.0 {
            Next::Receive if self.link.is_closed() || self.arrived.is_empty() => return false,
            Next::Receive => {
                let space = self.inbox.space();
                let len = space.len().min(self.arrived.len());
                space[..len].copy_from_slice(&self.arrived[..len]);
                self.inbox.received(len);
                self.arrived.drain(..len);
                frontend.prefetch_received(&self.inbox);
            }
            Next::Wait => {}
            Next::Finish | Next::Close => return false,
        }
        self.next = (frontend.on_bytes(self.id, &mut self.inbox, now), now.monotonic);
        self.next.0 != Next::Close
    }
}

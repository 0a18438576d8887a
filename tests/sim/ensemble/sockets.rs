//! A member's connections to other members. This reimplements `server::link` over simulated streams.
//!
//! Invariant: `ToLink` and `FromLink` have the semantics documented by the link role. Events for a connection that the
//! replica has closed are dropped.
//!
//! Delivery is not paused while the replica has not confirmed bytes with `Taken`. The simulated TCP windows already
//! limit the data in flight.

use std::collections::{BTreeMap, VecDeque};
use std::net::{Ipv4Addr, SocketAddr};

use bytes::Bytes;
use server::link::messages::{FromLink, MemberPort, SocketId, ToLink};

use super::quorum_tap::QuorumTap;
use super::{ELECTION_PORT, Process, QUORUM_PORT, Report, node_of};
use crate::network::NodeId;
use crate::schedule::MILLI;
use crate::stream::{StreamId, WINDOW};
use crate::world::Context;

struct Socket {
    stream: StreamId,
    is_open: bool,
    /// Bytes queued while the connection was being established.
    waiting: Vec<u8>,
    /// The number of bytes sent in this turn.
    sent: usize,
    /// The window is full, so `Drained` is reported only when the stream has drained.
    is_window_full: bool,
    /// The number of bytes delivered to the replica that it has not confirmed yet.
    untaken: usize,
    /// Present on a learner's connection to its leader.
    tap: Option<QuorumTap>,
}

/// All connections of one member to the other members.
#[derive(Default)]
pub struct Sockets {
    by_socket: BTreeMap<SocketId, Socket>,
    by_stream: BTreeMap<StreamId, SocketId>,
    accepted: u64,
    /// The pending messages for the replica.
    events: VecDeque<FromLink>,
    /// The sockets that sent data in this turn.
    dirty: Vec<SocketId>,
}

impl Sockets {
    /// Takes the pending messages for the replica.
    pub fn take_events(&mut self) -> VecDeque<FromLink> {
        std::mem::take(&mut self.events)
    }

    /// Returns whether `stream` is a connection to another member.
    pub fn has(&self, stream: StreamId) -> bool {
        self.by_stream.contains_key(&stream)
    }

    /// Returns whether this member has abstained on an open connection to a leader since the last call.
    pub fn take_abstention(&mut self) -> bool {
        let mut taps = self.by_socket.values_mut().filter_map(|socket| socket.tap.as_mut());
        taps.any(|tap| std::mem::take(&mut tap.has_abstained))
    }

    /// Executes a command from the replica.
    pub fn take(&mut self, message: ToLink, context: &mut Context<'_, Process>) {
        match message {
            // A simulated server listens from startup, on fixed ports.
            ToLink::Listen | ToLink::Rebind(_) => {}
            ToLink::Tick(pulse, at) => pulse.set(at),
            // The heartbeat thread is not simulated, so that it cannot hide a long turn.
            ToLink::Heartbeat(_) => {}
            // TLS is not simulated, so there are no certificates to check.
            ToLink::Hosts(_) => {}
            ToLink::Dial { socket, host, port, timeout_ms, .. } => {
                let Some(node) = node_of(&host).filter(|&node| node != context.id()) else {
                    return self.events.push_back(FromLink::Closed { socket, reason: "no such host".into() });
                };
                let stream = context.dial(node, port, u64::from(timeout_ms) * MILLI);
                self.add(socket, stream, false);
                if port == QUORUM_PORT {
                    let entry = self.by_socket.get_mut(&socket).expect("just added");
                    entry.tap = Some(QuorumTap::new(context.id()));
                }
            }
            ToLink::Send { socket, bytes } => {
                let Some(entry) = self.by_socket.get_mut(&socket) else { return };
                let promises = entry.tap.as_mut().map(|overheard| overheard.on_learner_bytes(&bytes));
                promises.into_iter().flatten().for_each(|promise| context.report(Report::Check(promise)));
                if !entry.is_open {
                    return entry.waiting.extend_from_slice(&bytes);
                }
                entry.sent += bytes.len();
                context.send(entry.stream, bytes.to_vec());
                self.dirty.push(socket);
            }
            ToLink::Taken { socket, len } => {
                if let Some(entry) = self.by_socket.get_mut(&socket) {
                    entry.untaken =
                        entry.untaken.checked_sub(len).expect("the replica confirms no more bytes than it received");
                }
            }
            ToLink::Close { socket, finish } => {
                let Some(entry) = self.by_socket.remove(&socket) else { return };
                self.by_stream.remove(&entry.stream);
                if finish && entry.is_open { context.close(entry.stream) } else { context.abort(entry.stream) }
            }
            ToLink::End => {}
        }
    }

    /// Ends a turn by reporting `Drained` for sockets whose data fits the window. Returns whether messages are pending
    /// for the replica.
    pub fn end_turn(&mut self, context: &Context<'_, Process>) -> bool {
        for socket in std::mem::take(&mut self.dirty) {
            let Some(entry) = self.by_socket.get_mut(&socket) else { continue };
            let sent = std::mem::take(&mut entry.sent);
            if sent == 0 {
                continue;
            }
            if context.unsent_len(entry.stream) + sent > WINDOW {
                entry.is_window_full = true;
            } else if !entry.is_window_full {
                self.events.push_back(FromLink::Drained(socket));
            }
        }
        !self.events.is_empty()
    }

    fn add(&mut self, socket: SocketId, stream: StreamId, is_open: bool) {
        let entry =
            Socket { stream, is_open, waiting: Vec::new(), sent: 0, is_window_full: false, untaken: 0, tap: None };
        self.by_socket.insert(socket, entry);
        self.by_stream.insert(stream, socket);
    }

    /// Registers a newly accepted connection.
    pub fn accepted(&mut self, stream: StreamId, from: NodeId, port: u16) {
        let member_port = match port {
            ELECTION_PORT => MemberPort::Election,
            QUORUM_PORT => MemberPort::Quorum,
            other => unreachable!("the server does not listen on port {other}"),
        };
        self.accepted += 1;
        let socket = SocketId::accepted(self.accepted);
        self.add(socket, stream, true);
        let from = SocketAddr::from((Ipv4Addr::new(10, 0, 0, from as u8), stream.0 as u16));
        self.events.push_back(FromLink::Accepted { socket, member_port, from });
    }

    /// Handles a completed outgoing connection.
    pub fn opened(&mut self, stream: StreamId, context: &mut Context<'_, Process>) {
        let Some(socket) = self.by_stream.get(&stream).copied() else { return };
        let entry = self.by_socket.get_mut(&socket).expect("the two maps agree");
        entry.is_open = true;
        self.events.push_back(FromLink::Opened(socket));
        let waiting = std::mem::take(&mut entry.waiting);
        if !waiting.is_empty() {
            entry.sent += waiting.len();
            context.send(stream, waiting);
            self.dirty.push(socket);
        }
    }

    /// Handles received bytes.
    pub fn bytes(&mut self, stream: StreamId, bytes: Vec<u8>) {
        let Some(socket) = self.by_stream.get(&stream).copied() else { return };
        let entry = self.by_socket.get_mut(&socket).expect("the two maps agree");
        entry.untaken += bytes.len();
        if let Some(overheard) = &mut entry.tap {
            overheard.on_leader_bytes(&bytes);
        }
        self.events.push_back(FromLink::Bytes(socket, Bytes::from(bytes)));
    }

    /// Handles a stream whose backlog has drained.
    pub fn drained(&mut self, stream: StreamId) {
        let Some(socket) = self.by_stream.get(&stream).copied() else { return };
        self.by_socket.get_mut(&socket).expect("the two maps agree").is_window_full = false;
        self.events.push_back(FromLink::Drained(socket));
    }

    /// Handles a closed stream.
    pub fn closed(&mut self, stream: StreamId, why: &str) {
        let Some(socket) = self.by_stream.remove(&stream) else { return };
        self.by_socket.remove(&socket);
        self.events.push_back(FromLink::Closed { socket, reason: why.into() });
    }
}

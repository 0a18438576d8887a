//! The election port: carries notifications between the Zab peer and the connections that the switchboard manages.
//!
//! An incoming connection starts with an initial message, which goes to the switchboard. The notifications after it go
//! to the Zab peer. Outgoing notifications pass through the switchboard, which picks the one connection to the
//! recipient. Heartbeats go to `heartbeats` instead.
//!
//! Invariant: a peer's notifications are accepted only on the connection that the switchboard chose for it. An invalid
//! notification is dropped. The connection is closed if a length is invalid, or if the initial message or the rest of a
//! message does not arrive in time.
//!
//! `zab::manager` decides which member connects to which, and `zab::election` interprets the votes.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use codec::election::{encode_introduction, encode_notification, to_heartbeat, to_introduction, to_notification};
use ids::{Millis, Sid};
use proto::election::{Initial, InitialMessage, decode_notification, split_initial};
use proto::frame::{self, Split};
use runtime::clock::Now;
use zab::config::EnsembleConfig;
use zab::election_conns::{DialTiming, ElectionConnAction, ElectionConnId, ElectionConnManager};
use zab::vote::{Notification, PeerState};

use super::connections::UNIDENTIFIED_MAX;
use crate::link::messages::{MemberPort, SocketId, ToLink};
use crate::replica::Replica;

/// The logged reason if a port keeps accepting connections and closing them.
pub(super) const HANGS_UP: &str =
    "connections are accepted and closed without a reply: the member is not ready, or a proxy cannot reach it";

/// One connection of the election port.
#[derive(Debug, Default)]
pub struct ElectionConnection {
    /// Bytes received but not yet parsed.
    received: BytesMut,
    /// Whether the peer is identified: it sent its initial message, or we dialled it.
    pub is_introduced: bool,
    /// Since when we have been waiting for the initial message, or for the rest of a message.
    pub owes_since: Option<Millis>,
    /// The peer's address, for logs.
    name: Box<str>,
    /// The member being dialled, until the connection is established.
    dialled: Option<Sid>,
}

/// All connections of the election port.
pub type ElectionConnections = BTreeMap<SocketId, ElectionConnection>;

/// Creates the switchboard for this ensemble.
pub fn manager(me: Sid, config: &EnsembleConfig, now: Millis) -> ElectionConnManager {
    let mut manager = ElectionConnManager::new(me, DialTiming::default());
    let mut out = Vec::new();
    manager.on_config(config, None, now, &mut out);
    assert!(out.is_empty(), "the initial configuration causes no switchboard actions");
    manager
}

impl Replica {
    /// Sends a notification to a member.
    pub(super) fn send_notification(&mut self, to: Sid, notification: Notification, now: Now) {
        // A member that is stopping must not be elected.
        if self.member_mut().is_stopping {
            return;
        }
        self.drive_manager(now, |manager, clock, out| manager.on_send(to, notification, clock, out));
    }

    pub(super) fn connect_all(&mut self, now: Now) {
        self.drive_manager(now, |manager, clock, out| manager.connect_all(clock, out));
    }

    pub(super) fn tick_election_port(&mut self, now: Now) {
        self.update_looking(now);
        self.close_timed_out_connections(now);
        self.drive_manager(now, |manager, clock, out| manager.on_tick(clock, out));
    }

    /// Passes an input to the switchboard and executes the resulting actions.
    pub(super) fn drive_manager(
        &mut self,
        now: Now,
        input: impl FnOnce(&mut ElectionConnManager, Millis, &mut Vec<ElectionConnAction>),
    ) {
        let member = self.member_mut();
        let mut out = Vec::new();
        let clock = member.now(now);
        input(&mut member.manager, clock, &mut out);
        for action in out {
            self.run_manager_action(action, now);
        }
    }

    fn run_manager_action(&mut self, action: ElectionConnAction, now: Now) {
        let member = self.member_mut();
        match action {
            ElectionConnAction::Dial { sid, address } => {
                tracing::debug!(member = sid.to_u64(), "connecting to an election port");
                let socket = member.connections.next_id();
                let name = format!("{}:{}", address.host, address.port).into();
                let connection = ElectionConnection {
                    is_introduced: true,
                    name,
                    dialled: Some(sid),
                    ..ElectionConnection::default()
                };
                member.election_connections.insert(socket, connection);
                let timeout_ms = member.dial_timeout_ms;
                member.link.post(ToLink::Dial {
                    socket,
                    member_port: MemberPort::Election,
                    host: address.host,
                    port: address.port,
                    timeout_ms,
                });
            }
            ElectionConnAction::Introduce { conn } => {
                let mut bytes = Vec::new();
                encode_introduction(member.me, &member.own, &mut bytes);
                member.send_election_bytes(conn, bytes);
            }
            ElectionConnAction::Write { conn, notification } => {
                let mut bytes = Vec::new();
                encode_notification(&notification, &mut bytes);
                member.send_election_bytes(conn, bytes);
            }
            ElectionConnAction::Close { conn } => {
                if let Some(socket) = member.election_socket(conn) {
                    member.election_connections.remove(&socket);
                    member.link.post(ToLink::Close { socket, finish: true });
                }
            }
            ElectionConnAction::Reachability { sid, is_reachable } => {
                tracing::debug!(member = sid.to_u64(), is_reachable, "election port reachability changed");
                self.drive_peer(now, |peer, clock, out| peer.on_reachable(sid, is_reachable, clock, out));
            }
        }
    }

    /// Handles an incoming connection on the election port.
    pub(super) fn on_election_accepted(&mut self, socket: SocketId, name: Box<str>, now: Now) {
        let member = self.member_mut();
        let connection =
            ElectionConnection { name, owes_since: Some(member.now(now)), ..ElectionConnection::default() };
        member.election_connections.insert(socket, connection);
        // Socket ids are in arrival order, so the first is the oldest.
        let mut mute = member
            .election_connections
            .iter()
            .filter(|(_, connection)| !connection.is_introduced)
            .map(|(socket, _)| *socket);
        if let Some(oldest) = mute.next()
            && mute.count() >= UNIDENTIFIED_MAX
        {
            self.close_election_connection(oldest, now);
        }
    }

    /// Handles an established outgoing connection.
    pub(super) fn on_election_opened(&mut self, socket: SocketId, now: Now) {
        let connection = self.member_mut().election_connections.get_mut(&socket);
        if let Some(connection) = connection
            && let Some(sid) = connection.dialled.take()
        {
            let name = connection.name.clone();
            let member = self.member_mut();
            if !member.manager.is_hanging_up(sid) {
                member.connections.unreached.on_reached(&name);
            }
            self.drive_manager(now, |manager, clock, out| manager.on_dialled(sid, conn_of(socket), clock, out));
        }
    }

    /// Called when all queued bytes of a connection have been sent.
    pub(super) fn on_election_drained(&mut self, socket: SocketId, now: Now) {
        self.drive_manager(now, |manager, _, out| manager.on_written(conn_of(socket), out));
    }

    /// Handles a connection that was lost or could not be established.
    pub(super) fn on_election_closed(&mut self, socket: SocketId, reason: &str, now: Now) {
        let Some(connection) = self.member_mut().election_connections.remove(&socket) else { return };
        tracing::debug!(peer = &*connection.name, "an election connection was closed");
        match connection.dialled {
            Some(sid) => {
                self.log_unreachable(sid, MemberPort::Election, &connection.name, reason, now);
                self.drive_manager(now, |manager, clock, out| manager.on_dial_failed(sid, clock, out));
            }
            None => {
                let sid = self.member_mut().manager.sid_of(conn_of(socket));
                self.drive_manager(now, |manager, clock, out| manager.on_closed(conn_of(socket), clock, out));
                if let Some(sid) = sid.filter(|sid| self.member_mut().manager.is_hanging_up(*sid)) {
                    self.log_unreachable(sid, MemberPort::Election, &connection.name, HANGS_UP, now);
                }
            }
        }
    }

    /// Handles received bytes.
    pub(super) fn on_election_bytes(&mut self, socket: SocketId, bytes: &Bytes, now: Now) {
        let member = self.member_mut();
        member.link.post(ToLink::Taken { socket, len: bytes.len() });
        let Some(connection) = member.election_connections.get_mut(&socket) else { return };
        connection.received.extend_from_slice(bytes);
        if let Err(problem) = self.read_election_messages(socket, now) {
            if let Some(connection) = self.member_mut().election_connections.get(&socket) {
                tracing::error!(peer = &*connection.name, "closing an election connection: {problem}");
            }
            return self.close_election_connection(socket, now);
        }
        let member = self.member_mut();
        let clock = member.now(now);
        if let Some(connection) = member.election_connections.get_mut(&socket) {
            let is_owing = !connection.is_introduced || !connection.received.is_empty();
            connection.owes_since = is_owing.then(|| connection.owes_since.unwrap_or(clock));
        }
    }

    /// Closes a connection whose peer is silent or violates the protocol.
    pub(super) fn close_election_connection(&mut self, socket: SocketId, now: Now) {
        let member = self.member_mut();
        let Some(connection) = member.election_connections.remove(&socket) else { return };
        tracing::debug!(peer = &*connection.name, "closing an election connection");
        member.link.post(ToLink::Close { socket, finish: false });
        self.drive_manager(now, |manager, clock, out| manager.on_closed(conn_of(socket), clock, out));
    }

    /// Handles all complete messages in the connection's buffer.
    fn read_election_messages(&mut self, socket: SocketId, now: Now) -> Result<(), String> {
        while let Some(connection) = self.member_mut().election_connections.get_mut(&socket) {
            if !connection.is_introduced {
                match split_initial(&connection.received).map_err(|error| error.to_string())? {
                    Initial::Partial { .. } => return Ok(()),
                    Initial::Whole { message, len } => {
                        (connection.is_introduced, connection.owes_since) = (true, None);
                        drop(connection.received.split_to(len));
                        self.on_initial_message(socket, message, now)?;
                    }
                }
                continue;
            }
            match proto::election::split_notification(&connection.received).map_err(|error| error.to_string())? {
                Split::Frame { body_len } => {
                    let framed = connection.received.split_to(frame::HEADER_LEN + body_len);
                    connection.owes_since = None;
                    self.on_notification_frame(socket, &framed[frame::HEADER_LEN..], now);
                }
                Split::Partial { .. } => return Ok(()),
            }
        }
        Ok(())
    }

    fn on_initial_message(&mut self, socket: SocketId, message: InitialMessage, now: Now) -> Result<(), String> {
        let id = message.sid;
        let (sid, advertised) = to_introduction(message).ok_or_else(|| format!("{id} is not a valid server id"))?;
        self.member_mut().redial.on_introduced(sid);
        self.drive_manager(now, |manager, clock, out| {
            manager.on_accepted(conn_of(socket), sid, advertised, clock, out);
        });
        Ok(())
    }

    fn on_notification_frame(&mut self, socket: SocketId, body: &[u8], now: Now) {
        let manager = &mut self.member_mut().manager;
        let Some(from) = manager.sid_of(conn_of(socket)) else { return };
        let wire = decode_notification(body).ok();
        if let Some((term, stall)) = wire.as_ref().and_then(to_heartbeat) {
            return self.on_heartbeat(from, term, stall, now);
        }
        manager.on_heard(conn_of(socket));
        let Some(notification) = wire.as_ref().and_then(to_notification) else {
            return tracing::debug!(from = from.to_u64(), "ignoring an invalid notification");
        };
        tracing::debug!(from = from.to_u64(), state = ?notification.state, vote = ?notification.vote, round = notification.round, "received a notification");
        self.drive_peer(now, |peer, clock, out| peer.on_notification(from, &notification, clock, out));
        self.update_looking(now);
    }

    /// Tells the switchboard whether an election is running. It keeps its connections open while one is.
    pub(super) fn update_looking(&mut self, now: Now) {
        let member = self.member_mut();
        let is_looking = member.peer.election().state() == PeerState::Looking;
        if std::mem::replace(&mut member.is_looking, is_looking) != is_looking {
            self.drive_manager(now, |manager, clock, out| manager.on_looking(is_looking, clock, out));
        }
    }
}

impl super::Member {
    fn election_socket(&self, conn: ElectionConnId) -> Option<SocketId> {
        let socket = SocketId::from_u64(conn.0);
        self.election_connections.contains_key(&socket).then_some(socket)
    }

    fn send_election_bytes(&mut self, conn: ElectionConnId, bytes: Vec<u8>) {
        if let Some(socket) = self.election_socket(conn) {
            self.link.post(ToLink::Send { socket, bytes: bytes.into() });
        }
    }
}

fn conn_of(socket: SocketId) -> ElectionConnId {
    ElectionConnId(socket.to_u64())
}

//! Handles messages from the link role, and dispatches the packets of each connection.
//!
//! `on_link` adds received bytes to their connection. Packets are then decoded and handled for as long as their
//! consumer can take them, and the bytes are acknowledged with `Taken`.
//!
//! Invariant: a packet that cannot be handled yet stays buffered, and its connection is not read further. A peer that
//! sends an invalid packet is disconnected, and the reason is logged.
//!
//! Any received bytes show that the peer is alive, so a large packet is not mistaken for silence. If the leader's pings
//! are stuck after such a packet, or after proposals for which the log has no room, this member sends it unsolicited
//! pongs.
//!
//! Each port allows [`UNIDENTIFIED_MAX`] unidentified connections. They time out after [`IDENTIFY_TIMEOUT_MS`] on the
//! quorum port, and after `quorumCnxnTimeoutMs` on the election port.

use codec::quorum::{Direction, PeerPacket};
use ids::{Millis, Sid};
use runtime::clock::Now;
use zab::message::{LinkId, Packet};
use zab::outbox::{CloseReason, ServingState};

use super::connections::UNIDENTIFIED_MAX;
use super::election_port::{ElectionConnection, HANGS_UP};
use crate::link::messages::{FromLink, MemberPort, SocketId, ToLink};
use crate::replica::{Replica, Resumption};

/// How long a peer on the quorum port may take to identify itself, in ms. Also the timeout for completing a message on
/// the election port, except the initial one, which uses `quorumCnxnTimeoutMs`. All these messages are short.
pub(super) const IDENTIFY_TIMEOUT_MS: i64 = 10_000;

/// The minimum interval between unsolicited pongs, in ms. Below the default heartbeat interval, so that a pong follows
/// every tick.
const KEEPALIVE_INTERVAL_MS: i64 = 20;

impl Replica {
    /// Handles messages from the link role.
    pub fn on_link(&mut self, messages: impl Iterator<Item = FromLink>, now: Now) {
        for message in messages {
            self.on_link_message(message, now);
        }
        self.update_looking(now);
    }

    fn on_link_message(&mut self, message: FromLink, now: Now) {
        match message {
            FromLink::Accepted { socket, member_port: MemberPort::Election, from } => {
                self.on_election_accepted(socket, from.to_string().into(), now);
            }
            FromLink::Accepted { socket, member_port: MemberPort::Quorum, from } => {
                let member = self.member_mut();
                let link = member.peer.new_link();
                let clock = member.now(now);
                member.connections.add(socket, link, Direction::FromLearner, from.to_string().into());
                let connection = member.connections.get_mut(socket).expect("just added");
                (connection.has_stood, connection.mute_since) = (true, Some(clock));
                let mute = member.connections.unidentified();
                if mute.len() > UNIDENTIFIED_MAX {
                    self.close_unidentified(mute[0].1, now);
                }
            }
            FromLink::Opened(socket) if self.member_mut().election_connections.contains_key(&socket) => {
                self.on_election_opened(socket, now)
            }
            FromLink::Opened(socket) => {
                let super::Member { connections, redial, .. } = self.member_mut();
                if let Some(connection) = connections.get_mut(socket) {
                    connection.has_stood = true;
                    let name = connection.name.clone();
                    if !redial.has_hung_up() {
                        connections.unreached.on_reached(&name);
                    }
                }
                if let Some(link) = self.link_of(socket) {
                    self.drive_peer(now, |peer, clock, out| peer.on_connected(link, clock, out));
                }
            }
            FromLink::Bytes(socket, bytes) => {
                let clock = self.member_mut().now(now);
                if self.member_mut().election_connections.contains_key(&socket) {
                    self.on_election_bytes(socket, &bytes, now);
                } else if let Some(connection) = self.member_mut().connections.get_mut(socket) {
                    connection.receive(&bytes);
                    connection.stalls.on_received(clock);
                    self.process_connection(socket, now);
                }
            }
            FromLink::Drained(socket) if self.member_mut().election_connections.contains_key(&socket) => {
                self.on_election_drained(socket, now);
            }
            FromLink::Drained(socket) => {
                if let Some(link) = self.link_of(socket) {
                    self.on_link_drained(link, now);
                }
            }
            FromLink::Closed { socket, reason } if self.member_mut().election_connections.contains_key(&socket) => {
                self.on_election_closed(socket, &reason.to_string(), now);
            }
            FromLink::Closed { socket, reason } => self.on_quorum_closed(socket, &reason.to_string(), now),
        }
    }

    /// Handles a quorum connection that was lost or could not be established.
    fn on_quorum_closed(&mut self, socket: SocketId, reason: &str, now: Now) {
        let member = self.member_mut();
        let Some(connection) = member.connections.remove(socket) else { return };
        let (clock, address) = (member.now(now), &*connection.name);
        let is_hangup = connection.has_stood && member.redial.on_closed(socket, clock);
        match connection.sid {
            Some(sid) if is_hangup => self.log_unreachable(sid, MemberPort::Quorum, address, HANGS_UP, now),
            Some(sid) if !connection.has_stood => self.log_unreachable(sid, MemberPort::Quorum, address, reason, now),
            sid => tracing::info!(peer = sid.map(Sid::to_u64), address, reason, "a quorum connection was closed"),
        }
        self.forget_transfers(connection.link);
        self.drive_peer(now, |peer, clock, out| peer.on_closed(connection.link, clock, out));
    }

    fn link_of(&mut self, socket: SocketId) -> Option<LinkId> {
        self.member_mut().connections.get_mut(socket).map(|connection| connection.link)
    }

    /// Logs a failed connection attempt, with throttling. Servers outside the current configuration are not logged.
    pub(super) fn log_unreachable(&mut self, sid: Sid, member_port: MemberPort, address: &str, reason: &str, now: Now) {
        let member = self.member_mut();
        let clock = member.now(now);
        if member.config.member(sid).is_some() && member.connections.unreached.on_failed(address, reason, clock) {
            let port = match member_port {
                MemberPort::Election => "election",
                MemberPort::Quorum => "quorum",
            };
            let sid = sid.to_u64();
            tracing::warn!("cannot connect to the {port} port of member {sid}, {address}: {reason}; trying again");
        }
    }

    /// Closes connections whose peers did not identify themselves, or complete an election message, in time.
    pub(super) fn close_timed_out_connections(&mut self, now: Now) {
        let member = self.member_mut();
        let clock = member.now(now).to_i64();
        let is_late = |since: Millis, limit_ms: i64| clock - since.to_i64() > limit_ms;
        let mute =
            member.connections.unidentified().into_iter().filter(|(since, _)| is_late(*since, IDENTIFY_TIMEOUT_MS));
        let late: Vec<SocketId> = mute.map(|(_, socket)| socket).collect();
        let hello_ms = member.hello_ms;
        let patience_ms =
            |connection: &ElectionConnection| if connection.is_introduced { IDENTIFY_TIMEOUT_MS } else { hello_ms };
        let owes = |connection: &ElectionConnection| {
            connection.owes_since.is_some_and(|since| is_late(since, patience_ms(connection)))
        };
        let ballots: Vec<SocketId> = member
            .election_connections
            .iter()
            .filter(|(_, connection)| owes(connection))
            .map(|(socket, _)| *socket)
            .collect();
        for socket in late {
            self.close_unidentified(socket, now);
        }
        for socket in ballots {
            self.close_election_connection(socket, now);
        }
    }

    /// Closes an unidentified quorum connection. Logged only at debug level, because a peer that does this may do it
    /// often.
    fn close_unidentified(&mut self, socket: SocketId, now: Now) {
        let member = self.member_mut();
        let Some(connection) = member.connections.remove(socket) else { return };
        tracing::debug!(peer = &*connection.name, "closing a quorum connection: the peer did not identify itself");
        member.link.post(ToLink::Close { socket, finish: false });
        self.drive_peer(now, |peer, clock, out| peer.on_closed(connection.link, clock, out));
    }

    /// Retries the connections whose packets had to wait.
    pub(super) fn retry_blocked(&mut self, now: Now) {
        for socket in std::mem::take(&mut self.member_mut().blocked) {
            self.process_connection(socket, now);
        }
    }

    /// Handles the buffered input of a connection, until it is used up or must wait.
    fn process_connection(&mut self, id: SocketId, now: Now) {
        if self.member_mut().has_resigned {
            return;
        }
        loop {
            if self.is_blocked(id) {
                return self.block_connection(id, now);
            }
            let member = self.member_mut();
            let Some(connection) = member.connections.get_mut(id) else { return };
            let link = connection.link;
            if connection.is_raw {
                let bytes = connection.take_raw();
                if bytes.is_empty() {
                    break;
                }
                if let Some(rest) = self.on_snapshot_bytes(link, bytes, now)
                    && let Some(connection) = self.member_mut().connections.get_mut(id)
                {
                    connection.put_back(rest);
                }
                continue;
            }
            match connection.next_packet() {
                Ok(Some(packet)) => self.on_peer_packet(id, link, packet, now),
                Ok(None) => break,
                Err(problem) => return self.disconnect_peer(link, &problem, now),
            }
        }
        let member = self.member_mut();
        if let Some(connection) = member.connections.get_mut(id) {
            let (len, is_partial) = (connection.take_handled(), connection.is_partial());
            if len > 0 {
                member.link.post(ToLink::Taken { socket: id, len });
                if is_partial {
                    self.keep_alive(id, now);
                }
            }
        }
    }

    fn block_connection(&mut self, id: SocketId, now: Now) {
        let member = self.member_mut();
        if !member.blocked.contains(&id) {
            member.blocked.push(id);
        }
        self.keep_alive(id, now);
    }

    /// Keeps a connection alive while its input cannot be handled. The peer is not treated as silent, and if it is our
    /// leader, it gets a pong.
    fn keep_alive(&mut self, id: SocketId, now: Now) {
        let Some(link) = self.link_of(id) else { return };
        self.drive_peer(now, |peer, clock, _| peer.on_read_paused(link, clock));
        let member = self.member_mut();
        if !matches!(member.standing, ServingState::Learning { link: leader, .. } if leader == link) {
            return;
        }
        let (clock, last) = (member.now(now), member.peer.history().last());
        let Some(connection) = member.connections.get_mut(id) else { return };
        if clock >= connection.vouched_at.plus(KEEPALIVE_INTERVAL_MS) {
            connection.vouched_at = clock;
            self.send(link, Packet::Pong { last });
        }
    }

    /// Whether a connection's next packet must wait, for the protocol or for room in the log.
    fn is_blocked(&mut self, id: SocketId) -> bool {
        let Some(connection) = self.member_mut().connections.get_mut(id) else { return false };
        let (link, direction, is_raw) = (connection.link, connection.direction, connection.is_raw);
        if is_raw {
            return !self.accepts_snapshot_bytes();
        }
        if !self.member_mut().peer.takes_packets(link) {
            return true;
        }
        match direction {
            Direction::FromLeader => !self.has_log_room(),
            Direction::FromLearner => {
                // Requests wait until the new leader has applied its history.
                let is_opening = self.member_mut().opens_at.is_some();
                // During a handover, local requests are held but forwarded ones are still processed.
                let is_held = !self.held.is_empty() && !self.is_paused();
                is_opening || (self.leads() && (self.lacks_room() || is_held || self.log.is_full()))
            }
        }
    }

    /// Disconnects a peer that sent an invalid packet.
    fn disconnect_peer(&mut self, link: LinkId, problem: &str, now: Now) {
        let member = self.member_mut();
        let Some(socket) = member.connections.of(link) else { return };
        let Some(connection) = member.connections.remove(socket) else { return };
        let peer = connection.sid.map(Sid::to_u64);
        tracing::error!(peer, address = &*connection.name, "disconnecting a member that sent {problem}");
        member.link.post(ToLink::Close { socket, finish: false });
        self.forget_transfers(link);
        self.drive_peer(now, |peer, clock, out| peer.on_closed(link, clock, out));
    }

    /// Closes a link at the protocol's request.
    pub(super) fn close_link(&mut self, link: LinkId, reason: &CloseReason) {
        let member = self.member_mut();
        let Some(socket) = member.connections.of(link) else { return };
        member.left_behind += u64::from(matches!(reason, CloseReason::Behind { .. }));
        let finish = matches!(reason, CloseReason::HandedOver | CloseReason::Foreign);
        if finish {
            member.connections.flush(&member.link);
        }
        let connection = member.connections.remove(socket);
        let is_told = member.is_throttled(reason);
        member.suspicions += u64::from(matches!(reason, CloseReason::Silent { .. } | CloseReason::Stuck { .. }));
        if !is_told {
            super::log_close(connection.and_then(|connection| connection.sid), reason);
        }
        member.link.post(ToLink::Close { socket, finish });
        self.forget_transfers(link);
    }

    /// Connects to the leader's quorum port.
    pub(super) fn dial_leader(&mut self, to: Sid, link: LinkId, now: Now) {
        let member = self.member_mut();
        let address = member.config.member(to).and_then(|spec| spec.addresses.first()).cloned();
        let Some(address) = address else {
            return self.drive_peer(now, |peer, clock, out| peer.on_closed(link, clock, out));
        };
        let socket = member.connections.next_id();
        let name = format!("{}:{}", address.host, address.quorum_port).into();
        member.connections.add(socket, link, Direction::FromLeader, name);
        if let Some(connection) = member.connections.get_mut(socket) {
            connection.sid = Some(to);
        }
        let timeout_ms = member.dial_timeout_ms;
        let (host, port) = (address.host, address.quorum_port);
        member.redial.dial(
            to,
            socket,
            ToLink::Dial { socket, member_port: MemberPort::Quorum, host, port, timeout_ms },
        );
        self.dial_leader_if_due(now);
    }

    /// Passes the dial to the link role once its backoff has ended, unless its term has ended first.
    pub(super) fn dial_leader_if_due(&mut self, now: Now) {
        let member = self.member_mut();
        let clock = member.now(now);
        if let Some((socket, command)) = member.redial.take_due(clock)
            && member.connections.get_mut(socket).is_some()
        {
            member.link.post(command);
        }
    }

    fn on_peer_packet(&mut self, id: SocketId, link: LinkId, packet: PeerPacket, now: Now) {
        match packet {
            PeerPacket::Zab(packet) => self.on_zab_packet(id, link, packet, now),
            PeerPacket::Pong { last, touched } => {
                self.on_touched(link, touched, now);
                self.drive_peer(now, |peer, clock, out| peer.on_packet(link, Packet::Pong { last }, clock, out));
            }
            PeerPacket::Request(request) if self.is_learner_serving(link) => self.on_request(link, &request, now),
            PeerPacket::Revalidate { session, timeout_ms, moved_after } if self.is_learner_serving(link) => {
                self.on_revalidate(link, Resumption { session, timeout_ms, moved_after }, now);
            }
            PeerPacket::Request(_) | PeerPacket::Revalidate { .. } => {
                self.disconnect_peer(link, "a request before it was up to date", now);
            }
            PeerPacket::Revalidated { session, is_valid } => self.on_revalidated(session, is_valid),
            PeerPacket::Sync => self.on_synced(),
            PeerPacket::Dismiss { session } => self.evict_owner(session),
            PeerPacket::Control(envelope) => self.on_control_packet(link, *envelope, now),
            PeerPacket::DigestQuery => self.report_digest(link),
            PeerPacket::DigestReport(check) => self.on_digest_report(link, check, now),
            PeerPacket::Diverged => self.replace_diverged_tree(now),
        }
    }

    /// Whether the learner on `link` is up to date, so that it may forward requests.
    pub(super) fn is_learner_serving(&mut self, link: LinkId) -> bool {
        self.member_mut().peer.handlers().any(|(other, handler)| other == link && handler.is_serving)
    }

    fn on_zab_packet(&mut self, id: SocketId, link: LinkId, packet: Packet, now: Now) {
        self.note_packet(&packet);
        if let Packet::Hello(hello) = &packet
            && let Some(connection) = self.member_mut().connections.get_mut(id)
        {
            connection.sid = Some(hello.sid);
            connection.mute_since = None;
        }
        if let Packet::LeaderInfo { is_ringkeeper, .. } = packet {
            self.member_mut().heartbeats.is_leader_ringkeeper = is_ringkeeper;
            self.member_mut().redial.on_reply();
        }
        if let Some(entry) = packet.entry() {
            match codec::txn::decode(entry, Some(entry)) {
                Ok(mut txn) => {
                    txn.op.adopt_large_data();
                    self.member_mut().staged = Some(txn);
                }
                Err(error) => return self.disconnect_peer(link, &format!("a malformed transaction: {error}"), now),
            }
        }
        self.drive_peer(now, |peer, clock, out| peer.on_packet(link, packet, clock, out));
        self.member_mut().staged = None;
    }
}

//! The election port: carries notifications between the Zab peer and the connections to other members.
//!
//! `zab::election_conns` decides which member connects to which, and `zab::election` interprets the votes. An incoming
//! connection starts with an initial message that identifies the peer.
//!
//! Invariant: a peer's notifications are accepted only on the one connection that was chosen for it. An invalid
//! notification is dropped. The connection is closed if a length is invalid, or if the initial message or the rest of a
//! message does not arrive in time.
//!
//! DNS can be stale, so the port also finds out where the members are (`route`), and dials them there.
//!
//! A server without data does not vote until it knows that its own address leads to it (`address_check`).

mod address_check;
mod connection;
mod deliveries;
mod route;
mod standing_advice;
mod wait_report;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use codec::election::{
    Neighbours, allows_secret_passwords, encode_placeholder, encode_with_neighbours, is_placeholder, is_token,
    to_heartbeat, to_introduction, to_neighbours, to_notification,
};
use ids::{Epoch, Millis, Sid};
use proto::election::{Initial, decode_notification, split_initial};
use proto::frame::{self, Split};
use shared::Shared;
use zab::election_conns::{DialAddress, DialTiming, ElectionConnAction, ElectionConnId, ElectionConnManager};
use zab::origin::HeldData;
use zab::standing::Standing;
use zab::vote::{Notification, PeerState};

use super::admission::Admission;
use crate::link::LinkError;
use crate::link::messages::{FromLink, MemberPort, Reached, SocketId, ToLink};
use crate::replica::member::connections::{IDENTIFY_TIMEOUT_MS, UNIDENTIFIED_MAX};
use crate::replica::member::{Member, MemberParts};
use address_check::AddressCheck;
use connection::{Dial, ElectionConnection, Violation};
use deliveries::{Deliveries, destinations};
use route::Route;
use wait_report::{Wait, WaitReport};

/// The logged reason if a port keeps accepting connections and closing them.
pub(super) const HANGS_UP: &str =
    "connections are accepted and closed without a reply: the member is not ready, or a proxy cannot reach it";

/// How long a dial may take before it starts over with a newer hint, in ms. An old address often gives no answer at all.
const DIAL_PATIENCE_MS: i64 = 500;

/// The connections of the election port.
pub(crate) struct ElectionPort {
    manager: ElectionConnManager,
    connections: BTreeMap<SocketId, ElectionConnection>,
    /// The election state last reported to the manager.
    is_looking: bool,
    /// The timeout of the initial message: `quorumCnxnTimeoutMs`.
    hello_ms: i64,
    /// `None` if this member needs no address check, or has passed it.
    check: Option<AddressCheck>,
    /// The manager's dials that wait while that check holds this member back.
    postponed_dials: BTreeMap<Sid, DialAddress>,
    deliveries: Deliveries,
    admission: Admission,
    wait_report: WaitReport,
}

/// A message that the port has read and handled.
pub(crate) enum Received {
    /// The initial message of a connection, with the id of the member that sent it.
    Introduction(Sid),
    /// A heartbeat that `from` sends while it is stalled. `term` is the leader and the epoch that it names, and `stall`
    /// is the time at which the stall began.
    Heartbeat {
        from: Sid,
        term: (Sid, Epoch),
        stall: Millis,
    },
    /// Anything that needs no further action.
    Other,
}

impl ElectionPort {
    /// Creates the port without connections, for the configured members.
    pub(crate) fn new(parts: &MemberParts, shared: &Arc<Shared>, now: Millis) -> ElectionPort {
        let mut manager = ElectionConnManager::new(parts.me, DialTiming::default());
        let mut out = Vec::new();
        manager.on_config(&parts.config, None, now, &mut out);
        assert!(out.is_empty(), "the initial configuration causes no actions");

        let needs_check = matches!(parts.standing, Standing::Blank | Standing::Pledged(_));
        ElectionPort {
            manager,
            connections: BTreeMap::new(),
            is_looking: false,
            hello_ms: parts.limits.hello_ms,
            check: needs_check.then(AddressCheck::new),
            postponed_dials: BTreeMap::new(),
            deliveries: Deliveries::default(),
            admission: Admission::new(),
            wait_report: WaitReport::new(Arc::clone(shared)),
        }
    }

    /// Returns the admission of learners, which depends on the notifications of this port.
    pub(super) fn admission(&mut self) -> &mut Admission {
        &mut self.admission
    }

    /// Whether a message from the link role concerns this port.
    pub(crate) fn owns(&self, message: &FromLink) -> bool {
        if let FromLink::Accepted { member_port, .. } = message {
            return *member_port == MemberPort::Election;
        }
        let socket = message.socket();
        let is_query = self.check.as_ref().is_some_and(|check| check.owns(socket));
        is_query || self.deliveries.owns(socket) || self.connections.contains_key(&socket)
    }

    /// Handles a message that this port [`owns`](ElectionPort::owns). Returns the connection if it has new bytes to
    /// [`read`](ElectionPort::read).
    pub(crate) fn on_link(&mut self, member: &mut Member, message: FromLink) -> Option<SocketId> {
        if let Some(check) = &mut self.check
            && check.owns(message.socket())
        {
            check.on_link(member, &message, &mut self.deliveries);
            self.obey_check(member);
            return None;
        }
        match message {
            message if self.deliveries.owns(message.socket()) => self.deliveries.on_link(member, &message),
            FromLink::Accepted { socket, from, .. } => self.on_accepted(member, socket, from),
            FromLink::Opened(socket, reached) => self.on_opened(member, socket, reached),
            FromLink::Bytes(socket, bytes, _) => {
                let len = bytes.len();
                member.link().post(ToLink::Taken { socket, len });
                self.connections.get_mut(&socket)?.received.extend_from_slice(&bytes);
                return Some(socket);
            }
            FromLink::Advanced(_) | FromLink::Segments(..) => {}
            FromLink::Drained(socket) => self.drive(member, |manager, _, out| manager.on_written(conn_of(socket), out)),
            FromLink::Closed { socket, reason } => self.on_closed(member, socket, &reason),
        }
        None
    }

    /// Handles the next message in a connection's buffer, if it is complete.
    pub(crate) fn read(&mut self, member: &mut Member, socket: SocketId) -> Option<Received> {
        match self.try_read(member, socket) {
            Ok(received) => received,
            Err(violation) => {
                let peer = &*self.connections[&socket].name;
                tracing::error!(peer, "closing an election connection: {violation}");
                self.close(member, socket);
                Some(Received::Other)
            }
        }
    }

    /// Closes the connections whose peers did not complete a message in time, and runs the manager's timers.
    pub(crate) fn on_tick(&mut self, member: &mut Member) {
        let now = member.clock();
        let hello_ms = self.hello_ms;
        let is_late = |connection: &ElectionConnection| {
            let timeout_ms = if connection.is_introduced {
                IDENTIFY_TIMEOUT_MS
            } else {
                hello_ms
            };
            connection
                .waiting_since
                .is_some_and(|since| now > since.plus(timeout_ms))
        };
        while let Some((&socket, _)) = self.connections.iter().find(|(_, connection)| is_late(connection)) {
            self.close(member, socket);
        }
        self.restart_outdated_dials(member);
        self.drive(member, ElectionConnManager::on_tick);

        match &mut self.check {
            Some(check) if check.is_needless(member) => self.pass_check(member),
            Some(check) => check.on_tick(member),
            None => {}
        }
        self.obey_check(member);
        let wait = self.current_wait(member);
        self.wait_report.update(wait, member.clock());
    }

    /// Tells the manager whether an election is running. It keeps its connections open while one is.
    pub(crate) fn update_looking(&mut self, member: &mut Member) {
        let is_looking = member.peer().election().state() == PeerState::Looking;
        if self.is_looking != is_looking {
            self.is_looking = is_looking;
            self.drive(member, |manager, clock, out| manager.on_looking(is_looking, clock, out));
        }
    }

    /// Passes an input to the manager and executes the resulting actions.
    pub(crate) fn drive<R>(
        &mut self,
        member: &mut Member,
        input: impl FnOnce(&mut ElectionConnManager, Millis, &mut Vec<ElectionConnAction>) -> R,
    ) -> R {
        let mut out = Vec::new();
        let result = input(&mut self.manager, member.clock(), &mut out);
        for action in out {
            self.run_action(member, action);
        }
        result
    }

    /// Returns whether the address check keeps this member out of elections and new terms.
    pub(super) fn is_held_back(&self, member: &Member) -> bool {
        self.check.as_ref().is_some_and(|check| check.holds_back(member))
    }

    /// Starts the postponed dials, or closes the connections to the members if the address check holds this one back.
    pub(super) fn obey_check(&mut self, member: &mut Member) {
        if !self.is_held_back(member) {
            for (sid, address) in std::mem::take(&mut self.postponed_dials) {
                self.dial(member, sid, address);
            }
            return;
        }

        let sockets: Vec<SocketId> = self.connections.keys().copied().collect();
        for socket in sockets {
            let dial = self
                .connections
                .get_mut(&socket)
                .and_then(|connection| connection.dial.take());
            let is_of_member = self.manager.sid_of(conn_of(socket)).is_some_and(|sid| !is_token(sid));
            if dial.is_some() || is_of_member {
                self.close(member, socket);
            }
            if let Some(Dial { sid, address, .. }) = dial {
                self.postponed_dials.insert(sid, address);
            }
        }
    }

    /// Ends the address check, and starts the dials that have waited for it.
    fn pass_check(&mut self, member: &mut Member) {
        let Some(check) = self.check.take() else { return };
        check.end(member);
        self.obey_check(member);
    }

    /// Returns what this member waits for, because it has no usable data or is not admitted.
    fn current_wait(&self, member: &Member) -> Option<Wait> {
        if let Some(leader) = self.admission.refused_by() {
            let me = member.me();
            return Some(Wait::Admission { me, leader });
        }
        if let Some(addresses) = self.check.as_ref().and_then(AddressCheck::destinations)
            && self.is_held_back(member)
            && member.peer().leader().is_none()
        {
            return Some(Wait::Address(addresses.to_vec()));
        }
        let peer = member.peer();
        if peer.leader().is_none() && self.wait_report.lacks_room_for_lost_writes() {
            return Some(Wait::RoomForLostWrites);
        }
        Some(Wait::Standing(peer.standing(), peer.wait()?))
    }

    /// Adds an incoming connection, and closes the oldest unidentified one if there are too many.
    fn on_accepted(&mut self, member: &mut Member, socket: SocketId, from: SocketAddr) {
        let connection = ElectionConnection {
            name: from.to_string().into(),
            waiting_since: Some(member.clock()),
            route: Some(Route::accepted(from.ip())),
            ..ElectionConnection::default()
        };
        self.connections.insert(socket, connection);

        // Socket ids are in arrival order, so the first is the oldest.
        let mut unidentified = self
            .connections
            .iter()
            .filter(|(_, connection)| !connection.is_introduced);
        let Some((&oldest, _)) = unidentified.next() else {
            return;
        };
        let newer = unidentified.count();
        if newer >= UNIDENTIFIED_MAX {
            self.close(member, oldest);
        }
    }

    fn on_opened(&mut self, member: &mut Member, socket: SocketId, reached: Reached) {
        let Some(connection) = self.connections.get_mut(&socket) else {
            return;
        };
        let Some(Dial { sid, .. }) = connection.dial.take() else {
            return;
        };
        connection.route = Some(Route::dialled(reached));
        if !self.manager.is_hanging_up(sid) {
            member.connections.dial_failures.on_reached(&connection.name);
        }
        self.drive(member, |manager, clock, out| {
            manager.on_dialled(sid, conn_of(socket), clock, out);
        });
    }

    /// Handles a connection that was lost or could not be established.
    fn on_closed(&mut self, member: &mut Member, socket: SocketId, reason: &LinkError) {
        let Some(ElectionConnection { name, dial, route, .. }) = self.connections.remove(&socket) else {
            return;
        };
        tracing::debug!(peer = &*name, "an election connection was closed");
        if let Some(Dial { sid, hint, .. }) = dial {
            member.connections.hints.on_dial_failed(sid, hint);
            member.log_unreachable(sid, "election", &name, &reason.to_string());
            return self.drive(member, |manager, clock, out| manager.on_dial_failed(sid, clock, out));
        }

        let conn = conn_of(socket);
        let sid = self.manager.sid_of(conn);
        if let (Some(sid), Some(route)) = (sid, route) {
            route.on_closed(member, sid);
        }
        self.drive(member, |manager, clock, out| manager.on_closed(conn, clock, out));
        if let Some(sid) = sid
            && self.manager.is_hanging_up(sid)
        {
            member.log_unreachable(sid, "election", &name, HANGS_UP);
        }
    }

    fn run_action(&mut self, member: &mut Member, action: ElectionConnAction) {
        match action {
            ElectionConnAction::Dial { sid, address } if self.is_held_back(member) => {
                self.postponed_dials.insert(sid, address);
            }
            ElectionConnAction::Dial { sid, address } => self.dial(member, sid, address),
            ElectionConnAction::Introduce { conn } => {
                self.send(member, conn, |out| member.introduce_as(member.me(), out));
            }
            ElectionConnAction::Write { conn, notification } => self.write(member, conn, notification),
            ElectionConnAction::Close { conn } => {
                if let Some((socket, _)) = self.connections.remove_entry(&SocketId::from_u64(conn.0)) {
                    member.link().post(ToLink::Close { socket, finish: true });
                }
            }
            ElectionConnAction::Reachability { sid, is_reachable } => {
                tracing::debug!(
                    member = sid.to_u64(),
                    is_reachable,
                    "election port reachability changed"
                );
                member.input(|peer, clock, out| peer.on_reachable(sid, is_reachable, clock, out));
            }
        }
    }

    fn dial(&mut self, member: &mut Member, sid: Sid, address: DialAddress) {
        tracing::debug!(member = sid.to_u64(), "connecting to an election port");
        let connections = &mut member.connections;
        let hint = connections.hints.for_dial(sid, MemberPort::Election, &address.host);
        let new = connections.dial(sid, MemberPort::Election, address.host.clone(), address.port);

        let connection = self.connections.entry(new.socket).or_default();
        connection.is_introduced = true;
        connection.name = new.name;
        connection.dial = Some(Dial {
            sid,
            address,
            hint,
            began: member.clock(),
        });
        member.link().post(new.command);
    }

    /// Starts the slow dials over whose members have since been seen elsewhere. For the manager, they just continue.
    fn restart_outdated_dials(&mut self, member: &mut Member) {
        let is_outdated = |dial: &Dial| {
            let hints = &member.connections.hints;
            let hint = hints.for_dial(dial.sid, MemberPort::Election, &dial.address.host);
            hint.is_some() && hint != dial.hint && member.clock() >= dial.began.plus(DIAL_PATIENCE_MS)
        };
        let outdated = self
            .connections
            .extract_if(.., |_, connection| connection.dial.as_ref().is_some_and(is_outdated));
        let outdated: Vec<_> = outdated
            .filter_map(|(socket, connection)| Some((socket, connection.dial?)))
            .collect();

        for (socket, dial) in outdated {
            member.link().post(ToLink::Close { socket, finish: false });
            self.dial(member, dial.sid, dial.address);
        }
    }

    /// Sends a notification, or withholds it until the peer has proved that it is the member.
    fn write(&mut self, member: &Member, conn: ElectionConnId, notification: Notification) {
        if let Some(connection) = self.connections.get_mut(&SocketId::from_u64(conn.0))
            && connection.route.is_some_and(Route::awaits_proof)
        {
            // Each write must send something, because the manager waits for its end before it writes again. Without
            // any bytes, a peer with optional authentication would also wait a second for a login.
            connection.withheld = Some(notification);
            self.send(member, conn, encode_placeholder);
            return;
        }
        let neighbours = Neighbours {
            sender: member.me(),
            addresses: self.proven_addresses().collect(),
        };
        let passwords = member.configured_passwords();
        self.send(member, conn, |out| {
            encode_with_neighbours(&notification, &neighbours, passwords, out);
        });
    }

    /// Returns each member that has proved itself on its current connection, with its address.
    fn proven_addresses(&self) -> impl Iterator<Item = (Sid, IpAddr)> {
        self.connections.iter().filter_map(|(socket, connection)| {
            let address = connection.route?.proven_address()?;
            Some((self.manager.sid_of(conn_of(*socket))?, address))
        })
    }

    fn send(&self, member: &Member, conn: ElectionConnId, encode: impl FnOnce(&mut Vec<u8>)) {
        let socket = SocketId::from_u64(conn.0);
        if !self.connections.contains_key(&socket) {
            return;
        }
        let mut bytes = Vec::new();
        encode(&mut bytes);
        let bytes = bytes.into();
        member.link().post(ToLink::Send { socket, bytes });
    }

    /// Closes a connection whose peer is silent or violates the protocol.
    fn close(&mut self, member: &mut Member, socket: SocketId) {
        let connection = self.connections.remove(&socket).expect("the caller has just found it");
        tracing::debug!(peer = &*connection.name, "closing an election connection");
        member.link().post(ToLink::Close { socket, finish: false });
        self.drive(member, |manager, clock, out| {
            manager.on_closed(conn_of(socket), clock, out);
        });
    }

    fn try_read(&mut self, member: &mut Member, socket: SocketId) -> Result<Option<Received>, Violation> {
        let Some(connection) = self.connections.get_mut(&socket) else {
            return Ok(None);
        };
        if !connection.is_introduced {
            let Initial::Whole { message, len } = split_initial(&connection.received)? else {
                return Ok(None);
            };
            connection.is_introduced = true;
            connection.waiting_since = None;
            drop(connection.received.split_to(len));
            let id = message.sid;
            let (sid, advertised) = to_introduction(message).ok_or(Violation::InvalidId(id))?;
            connection.advertised.clone_from(&advertised);
            if let Some(route) = connection.route {
                route.on_introduced(member, sid, &advertised);
            }
            self.on_introduced(member, socket, sid, advertised);
            return Ok(Some(Received::Introduction(sid)));
        }

        let since = connection.waiting_since.take().unwrap_or(member.clock());
        let Split::Frame { body_len } = proto::election::split_notification(&connection.received)? else {
            if !connection.received.is_empty() {
                connection.waiting_since = Some(since);
            }
            return Ok(None);
        };
        let framed = connection.received.split_to(frame::HEADER_LEN + body_len);
        let body = &framed[frame::HEADER_LEN..];
        Ok(Some(self.on_frame(member, socket, body)))
    }

    /// Passes an incoming connection to the manager. While this member is held back, only queries get that far.
    fn on_introduced(&mut self, member: &mut Member, socket: SocketId, sid: Sid, advertised: Vec<DialAddress>) {
        match &mut self.check {
            Some(check) if sid == check.token() => {
                self.close(member, socket);
                self.pass_check(member);
            }
            Some(check) if !is_token(sid) && check.holds_back(member) => {
                check.on_running(member, sid);
                self.close(member, socket);
            }
            Some(_) | None => self.drive(member, |manager, clock, out| {
                manager.on_accepted(conn_of(socket), sid, advertised, clock, out);
            }),
        }
    }

    /// Handles the query of a server that checks whether it is the member `sid`. The election replies to it.
    fn on_address_query(&mut self, member: &mut Member, socket: SocketId, token: Sid, sid: Sid) {
        let advertised = self.connections[&socket].advertised.clone();
        let addresses = destinations(advertised, member.config(), sid);
        self.deliveries.begin(member, token, &addresses);
        if let Some(check) = &mut self.check {
            check.on_running(member, sid);
        }
    }

    /// Gives `from` the proof that it waits for, unless the connection has already carried a notification.
    fn on_placeholder(&mut self, member: &mut Member, conn: ElectionConnId, from: Sid) {
        self.manager.on_heard(conn);
        if !self.manager.has_notified(from) {
            member.input(|peer, clock, out| peer.on_proof_request(from, clock, out));
        }
    }

    fn on_frame(&mut self, member: &mut Member, socket: SocketId, body: &[u8]) -> Received {
        let conn = conn_of(socket);
        let Some(from) = self.manager.sid_of(conn) else {
            return Received::Other;
        };
        let wire = decode_notification(body).ok();
        if let Some((term, stall)) = wire.as_ref().and_then(to_heartbeat) {
            let route = self.connections[&socket].route;
            if route.is_some_and(Route::awaits_proof) {
                return Received::Other;
            }
            return Received::Heartbeat { from, term, stall };
        }

        if wire.as_ref().is_some_and(is_placeholder) {
            self.on_placeholder(member, conn, from);
            return Received::Other;
        }

        let Some(notification) = wire.as_ref().and_then(to_notification) else {
            tracing::debug!(from = from.to_u64(), "ignoring an invalid notification");
            self.manager.on_heard(conn);
            return Received::Other;
        };
        if is_token(from)
            && member.config().member(from).is_none()
            && let Some(sid) = notification.vote.leader()
        {
            self.on_address_query(member, socket, from, sid);
        }

        let neighbours = wire.as_ref().and_then(to_neighbours);
        let connection = self.connections.get_mut(&socket).expect("the frame was read from it");
        let route = connection.route.as_mut().expect("the connection is established");
        if let Err(error) = route.on_notification(member, from, &notification, neighbours.as_ref()) {
            member.log_unreachable(from, "election", &connection.name, &error.to_string());
            self.close(member, socket);
            return Received::Other;
        }
        if route.proven_address().is_some() {
            if let Some(withheld) = connection.withheld.take() {
                self.write(member, conn, withheld);
            }
            // A member repeats its last notification first, which may be from before it belonged to any ensemble.
            self.take_hints(member, neighbours.filter(|_| notification.holds != HeldData::Nothing));
        }

        self.manager.on_heard(conn);
        tracing::debug!(
            from = from.to_u64(),
            state = ?notification.state,
            vote = ?notification.vote,
            round = notification.round,
            "received a notification"
        );
        self.admission.on_notification(member, from, &notification);
        member.record_implementation(from, notification.is_ringkeeper);
        member.record_password_support(from, wire.as_ref().is_some_and(allows_secret_passwords));
        member.input(|peer, clock, out| peer.on_notification(from, &notification, clock, out));
        Received::Other
    }

    /// Records where a member has seen those to which this one has no connection.
    fn take_hints(&self, member: &mut Member, neighbours: Option<Neighbours>) {
        for (sid, address) in neighbours.into_iter().flat_map(|neighbours| neighbours.addresses) {
            let is_connected = self.proven_addresses().any(|(connected, _)| connected == sid);
            if !is_connected && member.address_of(sid).is_some() {
                member.connections.hints.on_seen(sid, address);
            }
        }
    }
}

fn conn_of(socket: SocketId) -> ElectionConnId {
    ElectionConnId(socket.to_u64())
}

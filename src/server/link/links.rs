//! Manages all connections to other members and executes the replica's commands for them.
//!
//! The link appends the bytes of the replica's messages to the sockets, flushes each socket once, and reports `Drained`.
//! Each socket, outgoing connection attempt and listening port has a task, which sends `FromLink` messages immediately.
//!
//! If the replica is on the same executor, the flush waits for the tasks that are already runnable. Writes that arrived
//! together are then proposed with one send, and the leader answers its own clients before it sends the COMMITs.
//!
//! A server has two `Links`. The one on the link's executor owns the quorum port. It passes everything that concerns the
//! election port to and from the one on the heartbeat thread, so the replica sees a single link role.
//!
//! Invariant: a socket that is not in `sockets` produces no messages, and commands for it are ignored, because they
//! were in flight when it closed. No borrow is held across an await.
//!
//! Incoming connections are limited to `accepted_max`. The replica limits its own connections and sends, interprets the
//! bytes, and decides when to reconnect.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_lite::future;
use net::buffer::{Blocks, Pool, ReceiveBuffer};
use net::conn::{Connection, ConnectionOptions, Flushed};
use net::listener::Accepted;
use process::signals::Stop;
use runtime::notify::Notify;
use runtime::sleep;

use super::counts::{Counts, Slot};
use super::dial::{DialTarget, dial, with_handshake_timeout};
use super::login::MemberCredentials;
use super::messages::{FromLink, Heartbeat, LinkEnds, MemberPort, ObserverRoute, SocketId, ToLink};
use super::observer_master::ObserverMaster;
use super::peers::Peers;
use super::ports::Port;
use super::socket::{READ_GRACE, ReadOutcome, Socket};
use super::{LinkError, LinkSettings};
use crate::mailbox::{Inlet, Outlet};

/// How long queued bytes may take to be sent after the replica closes a connection.
pub const FINISH_MAX: Duration = Duration::from_secs(1);

/// The link role.
pub struct Links {
    pub(super) settings: LinkSettings,
    from_replica: Inlet<ToLink>,
    pub(super) to_replica: Outlet<FromLink>,
    /// The mailbox to the heartbeat thread, if that thread owns the election port.
    pub(super) to_elections: Option<Outlet<ToLink>>,
    /// What to send while the replica is stalled.
    pub(super) heartbeat: RefCell<Option<Rc<Heartbeat>>>,
    /// Notified when `heartbeat` is set.
    pub(super) has_heartbeat: Notify,
    /// Notified when the mailbox to the replica has room again.
    mailbox_room: Rc<Notify>,
    /// Passes `mailbox_room` on to the task that relays the heartbeat thread's messages.
    pub(super) relay_room: Notify,
    pub(super) stop: Stop,
    pub(super) peers: Rc<Peers>,
    pub(super) counts: Counts,
    pub(super) observer_master: Option<ObserverMaster>,
    pub(super) blocks: Blocks,
    sockets: RefCell<BTreeMap<SocketId, SocketState>>,
    /// Sockets that had bytes appended since the last flush.
    unsent: RefCell<Vec<Rc<Socket>>>,
    /// Notified when a replica on this executor has queued bytes.
    flush_wanted: Notify,
    /// The ports and addresses currently listened on.
    pub(super) listening: RefCell<Vec<(MemberPort, SocketAddr)>>,
    /// The ports that this `Links` owns.
    pub(super) ports: RefCell<Vec<Port>>,
    pub(super) is_ended: Cell<bool>,
    /// Notified when the replica has sent `End`.
    pub ended: Rc<Notify>,
}

enum SocketState {
    /// The connection is being established.
    Dialling(Rc<Dialling>),
    /// Connected.
    Open(Rc<Socket>),
}

/// An outgoing connection that is not established yet.
#[derive(Default)]
pub(super) struct Dialling {
    /// Notified to abort the attempt.
    hangup: Notify,
    /// Bytes that the replica sent in the meantime.
    waiting: RefCell<Vec<Bytes>>,
    /// Notified whenever bytes are added to `waiting`.
    has_bytes: Notify,
    /// Whether `Opened` was reported while authentication is still pending. A graceful close then does not abort the
    /// attempt, so that the last message is still delivered.
    is_reported_open: Cell<bool>,
}

impl Links {
    /// Creates the link role, without connections or listening ports. A port that cannot be bound later stops the
    /// server through `stop`.
    pub fn new(settings: LinkSettings, ends: LinkEnds, stop: Stop) -> Links {
        let LinkEnds {
            from_replica,
            to_replica,
            mailbox_room,
        } = ends;
        let peers = Rc::new(Peers::new(settings.clone(), Pool::new()));
        Links {
            observer_master: settings
                .observer_master
                .map(|settings| ObserverMaster::new(settings, Rc::clone(&peers))),
            peers,
            counts: Counts::default(),
            ports: RefCell::new(Port::all(&settings)),
            settings,
            from_replica,
            to_replica,
            to_elections: None,
            heartbeat: RefCell::default(),
            has_heartbeat: Notify::default(),
            mailbox_room,
            relay_room: Notify::default(),
            stop,
            blocks: Blocks::new(),
            sockets: RefCell::default(),
            unsent: RefCell::default(),
            flush_wanted: Notify::default(),
            listening: RefCell::default(),
            is_ended: Cell::new(false),
            ended: Rc::default(),
        }
    }

    /// Spawns the background tasks: resuming reads after backpressure, renewing tickets, and sending for the replica.
    pub fn spawn(self: &Rc<Self>) {
        runtime::spawn(Rc::clone(&self.peers).renew_tickets()).detach();
        self.spawn_mailbox_tasks();
    }

    pub(super) fn spawn_mailbox_tasks(self: &Rc<Self>) {
        runtime::spawn(Rc::clone(self).resume_reads()).detach();
        if self.from_replica.is_near() {
            runtime::spawn(Rc::clone(self).flush_when_wanted()).detach();
        } else {
            runtime::spawn(Rc::clone(self).receive_from_far_replica()).detach();
        }
    }

    /// Returns the number of connections to other members.
    pub fn connections(&self) -> usize {
        self.counts.established()
    }

    /// Returns the ports and addresses currently listened on.
    pub fn listening(&self) -> Vec<(MemberPort, SocketAddr)> {
        self.listening.borrow().clone()
    }

    /// Whether no connection is left.
    pub fn has_no_connections(&self) -> bool {
        self.counts.established() == 0
    }

    /// Receives the messages of a replica on another executor.
    async fn receive_from_far_replica(self: Rc<Self>) {
        while let Some(messages) = self.from_replica.receive().await {
            self.take(messages.into_iter());
        }
    }

    /// Passes a command to the heartbeat thread, if there is one. The thread ignores sockets that are not its own.
    fn forward(&self, message: ToLink) {
        if let Some(elections) = &self.to_elections {
            elections.post(message);
        }
    }

    /// Handles this turn's messages from a replica on the same executor. A task receives those from another executor.
    pub fn receive_from_near_replica(self: &Rc<Self>) {
        if self.from_replica.is_near()
            && let Some(messages) = self.from_replica.drain()
        {
            self.execute(messages);
            if !self.unsent.borrow().is_empty() {
                self.flush_wanted.notify();
            }
        }
    }

    /// Sends the bytes that a replica on the same executor has queued.
    async fn flush_when_wanted(self: Rc<Self>) {
        loop {
            self.flush_wanted.wait().await;
            self.flush_unsent();
        }
    }

    /// Resumes reading when the mailbox to the replica has room again.
    async fn resume_reads(self: Rc<Self>) {
        loop {
            self.mailbox_room.wait().await;
            self.relay_room.notify();
            for state in self.sockets.borrow().values() {
                if let SocketState::Open(socket) = state {
                    socket.resume_reading();
                }
            }
        }
    }

    /// Executes the replica's commands of one turn, then sends as much as the sockets accept without blocking.
    pub fn take(self: &Rc<Self>, messages: impl Iterator<Item = ToLink>) {
        self.execute(messages);
        self.flush_unsent();
    }

    fn execute(self: &Rc<Self>, messages: impl Iterator<Item = ToLink>) {
        for message in messages {
            match message {
                _ if self.is_ended.get() => {}
                ToLink::Dial {
                    member_port: MemberPort::Election,
                    ..
                }
                | ToLink::Heartbeat(_)
                    if self.to_elections.is_some() =>
                {
                    self.forward(message);
                }
                ToLink::Listen => {
                    self.listen();
                    self.forward(message);
                }
                ToLink::Rebind(ref address) => {
                    self.rebind(address);
                    self.forward(message);
                }
                ToLink::RouteObservers(route) => self.route_observers(route),
                ToLink::Tick(pulse, at) => pulse.set(at),
                ToLink::Heartbeat(heartbeat) => {
                    self.heartbeat.replace(Some(heartbeat.into()));
                    self.has_heartbeat.notify();
                }
                ToLink::Dial {
                    socket,
                    member_port,
                    host,
                    port,
                    timeout_ms,
                } => {
                    let timeout = Duration::from_millis(timeout_ms.into());
                    self.dial(socket, member_port, DialTarget { host, port, timeout });
                }
                ToLink::Send { socket, bytes } => self.send(socket, bytes),
                ToLink::Taken { socket, len } => match self.sockets.borrow().get(&socket) {
                    Some(SocketState::Open(socket)) => socket.taken(len),
                    _ => self.forward(message),
                },
                ToLink::Close { socket, finish } => self.close(socket, finish),
                ToLink::Hosts(ref hosts) => {
                    self.peers.hosts.replace(hosts.clone());
                    self.peers.names_outdated.notify();
                    self.forward(message);
                }
                ToLink::End => {
                    self.end();
                    self.forward(message);
                }
            }
        }
        if let Some(elections) = &self.to_elections {
            elections.dispatch();
        }
    }

    fn flush_unsent(self: &Rc<Self>) {
        let unsent = std::mem::take(&mut *self.unsent.borrow_mut());
        for socket in unsent {
            socket.is_listed.set(false);
            if socket.is_open() {
                self.flush(&socket);
            }
        }
        self.to_replica.dispatch();
    }

    fn dial(self: &Rc<Self>, id: SocketId, member_port: MemberPort, call: DialTarget) {
        let dialling = Rc::new(Dialling::default());
        let before = self
            .sockets
            .borrow_mut()
            .insert(id, SocketState::Dialling(Rc::clone(&dialling)));
        assert!(before.is_none(), "the replica has dialled {id:?} before");
        let links = Rc::clone(self);
        runtime::spawn(async move {
            let connect = async {
                // Get the ticket before connecting, so that the peer does not have to wait for our KDC.
                let proof = match links.peers.credentials(&call.host).await {
                    Ok(proof) => proof,
                    Err(reason) => return links.failed(id, reason),
                };
                match (links.connect(&call).await, proof) {
                    (Ok(connection), Some(proof)) => links.log_in(id, member_port, connection, &dialling, proof).await,
                    (Ok(connection), None) => links.on_established(id, connection, Bytes::new(), true),
                    (Err(reason), _) => links.failed(id, reason),
                }
            };
            future::or(connect, dialling.hangup.wait()).await;
        })
        .detach();
    }

    /// Connects, and performs the TLS handshake if TLS is enabled.
    async fn connect(&self, call: &DialTarget) -> Result<Connection, LinkError> {
        let connection = dial(call, &self.peers.names, self.options(), &self.peers.pool).await?;
        with_handshake_timeout(self.peers.secure_dialled(&connection, &call.host)).await?;
        Ok(connection)
    }

    /// Authenticates on an outgoing connection, then hands it to the replica.
    async fn log_in(
        self: &Rc<Self>,
        id: SocketId,
        member_port: MemberPort,
        connection: Connection,
        dialling: &Dialling,
        proof: MemberCredentials<'_>,
    ) {
        let is_election = member_port == MemberPort::Election;
        let proven = with_handshake_timeout(async {
            if is_election {
                let introduction = self.wait_for_first_bytes(id, dialling).await;
                connection.outbox().raw_shared(introduction);
            }
            self.peers.log_in(&connection, &self.blocks, proof).await
        });
        match proven.await {
            Ok(received) => self.on_established(id, connection, received, !is_election),
            Err(reason) => {
                // The replica already saw `Opened` for this connection, so it will not log the failure.
                let peer = connection.peer_addr();
                if is_election && self.peers.should_log(peer, &reason) {
                    tracing::warn!("cannot log in to the election port of {peer}: {reason}; trying again");
                }
                self.failed(id, reason);
            }
        }
    }

    pub(super) fn options(&self) -> ConnectionOptions {
        ConnectionOptions {
            keepalive: self.settings.keepalive,
        }
    }

    /// Starts using an established outgoing connection. `received` holds bytes that were already read. If `reports_open` is
    /// set, `Opened` is reported to the replica.
    pub(super) fn on_established(
        self: &Rc<Self>,
        id: SocketId,
        connection: Connection,
        received: Bytes,
        reports_open: bool,
    ) {
        let Some(SocketState::Dialling(dialling)) = self.sockets.borrow_mut().remove(&id) else {
            return; // The replica closed it just as it was established.
        };
        if reports_open {
            self.to_replica.post(FromLink::Opened(id));
        }
        let socket = self.start(id, connection, None);
        self.forward_received(&socket, received);
        let waiting = dialling.waiting.take();
        if !waiting.is_empty() {
            for bytes in waiting {
                socket.push(bytes);
            }
            self.flush(&socket);
        }
        self.to_replica.dispatch();
    }

    /// Forwards bytes that were read before the connection was handed to the replica.
    pub(super) fn forward_received(&self, socket: &Socket, received: Bytes) {
        if !received.is_empty() {
            socket.note_unread(received.len());
            self.to_replica.post(FromLink::Bytes(socket.id, received));
        }
        self.to_replica.dispatch();
    }

    /// Reports `Opened`, then waits for the first bytes that the replica sends.
    pub(super) async fn wait_for_first_bytes(&self, id: SocketId, dialling: &Dialling) -> Bytes {
        dialling.is_reported_open.set(true);
        self.to_replica.post(FromLink::Opened(id));
        self.to_replica.dispatch();
        while dialling.waiting.borrow().is_empty() {
            dialling.has_bytes.wait().await;
        }
        dialling.waiting.borrow_mut().remove(0)
    }

    pub(super) fn failed(&self, id: SocketId, reason: LinkError) {
        if self.sockets.borrow_mut().remove(&id).is_some() {
            self.to_replica.post(FromLink::Closed { socket: id, reason });
            self.to_replica.dispatch();
        }
    }

    /// Handles an incoming connection.
    pub(super) fn on_accepted(self: &Rc<Self>, member_port: MemberPort, accepted: Accepted) {
        let Ok(connection) = accepted.bind(&self.peers.pool) else {
            return;
        };
        let from = connection.peer_addr();
        let master = self.observer_master_at(member_port);
        let counts = master.map_or(&self.counts, |master| &master.counts);
        let Some(slot) = counts.admit(from, self.settings.accepted_max) else {
            return;
        };
        // A member that has just started may have a new address.
        self.peers.names_outdated.notify();
        if master.is_some() || self.settings.login.is_some() || self.settings.tls.is_some() {
            runtime::spawn(Rc::clone(self).admit(member_port, connection, slot)).detach();
            return;
        }
        let id = self.counts.next_id();
        self.to_replica.post(FromLink::Accepted {
            socket: id,
            member_port,
            from,
        });
        self.to_replica.dispatch();
        self.start(id, connection, Some(slot));
    }

    pub(super) fn start(self: &Rc<Self>, id: SocketId, connection: Connection, incoming: Option<Slot>) -> Rc<Socket> {
        let socket = Rc::new(Socket::new(id, connection));
        self.sockets
            .borrow_mut()
            .insert(id, SocketState::Open(Rc::clone(&socket)));
        let links = Rc::clone(self);
        let served = Rc::clone(&socket);
        let slot = self.counts.establish();
        runtime::spawn(async move {
            links.serve(&served).await;
            drop((served, slot, incoming));
        })
        .detach();
        socket
    }

    /// Reads from the socket until either side ends the connection, then closes it.
    async fn serve(&self, socket: &Socket) {
        loop {
            match socket.read(&self.blocks, || self.to_replica.is_full()).await {
                ReadOutcome::Bytes(bytes) => {
                    self.to_replica.post(FromLink::Bytes(socket.id, bytes));
                    self.to_replica.dispatch();
                }
                ReadOutcome::Gone(reason) => {
                    self.failed(socket.id, reason);
                    return socket.connection.close();
                }
                ReadOutcome::Closed { finish: true } => {
                    return socket
                        .connection
                        .finish(&mut ReceiveBuffer::new(&self.peers.pool), FINISH_MAX)
                        .await;
                }
                ReadOutcome::Closed { finish: false } => return,
            }
        }
    }

    fn send(&self, id: SocketId, bytes: Bytes) {
        match self.sockets.borrow_mut().get_mut(&id) {
            Some(SocketState::Open(socket)) => {
                socket.push(bytes);
                if !socket.is_listed.replace(true) {
                    self.unsent.borrow_mut().push(Rc::clone(socket));
                }
            }
            Some(SocketState::Dialling(dialling)) => {
                dialling.waiting.borrow_mut().push(bytes);
                dialling.has_bytes.notify();
            }
            None => self.forward(ToLink::Send { socket: id, bytes }),
        }
    }

    /// Sends bytes that are not the replica's, unless earlier bytes are still queued.
    pub(super) fn send_if_idle(self: &Rc<Self>, id: SocketId, bytes: &Bytes) {
        if let Some(SocketState::Open(socket)) = self.sockets.borrow().get(&id)
            && socket.connection.pending_bytes() == 0
        {
            socket.push(bytes.clone());
            // Normally skip `Drained`, which would only fill the mailbox of a stalled replica.
            if !matches!(socket.flush(), Some(Ok(Flushed::All))) {
                self.flush(socket);
            }
        }
    }

    fn flush(self: &Rc<Self>, socket: &Rc<Socket>) {
        match socket.flush() {
            Some(Ok(Flushed::All)) => self.drained(socket),
            Some(Ok(Flushed::Remainder)) => {
                socket.is_flushing.set(true);
                runtime::spawn(Rc::clone(self).flush_rest(Rc::clone(socket))).detach();
            }
            Some(Err(error)) => self.broken(socket, error),
            Some(Ok(Flushed::Underway)) | None => {}
        }
    }

    /// Sends the bytes that the socket did not accept during a turn.
    async fn flush_rest(self: Rc<Self>, socket: Rc<Socket>) {
        let flushed = socket.connection.flush().await;
        socket.is_flushing.set(false);
        match flushed {
            Ok(()) => self.drained(&socket),
            Err(error) => self.broken(&socket, error),
        }
        self.to_replica.dispatch();
    }

    fn drained(&self, socket: &Socket) {
        if socket.is_open() && socket.connection.pending_bytes() == 0 {
            self.to_replica.post(FromLink::Drained(socket.id));
        }
    }

    /// Handles a send error. The socket stays open for a short time, so that the reader can get what the peer already
    /// sent.
    fn broken(&self, socket: &Rc<Socket>, error: std::io::Error) {
        socket.note_broken(error);
        let socket = Rc::clone(socket);
        runtime::spawn(async move {
            sleep(READ_GRACE).await;
            socket.connection.close();
        })
        .detach();
    }

    fn close(self: &Rc<Self>, id: SocketId, finish: bool) {
        match self.sockets.borrow_mut().remove(&id) {
            Some(SocketState::Open(socket)) => {
                socket.close(finish);
                if finish {
                    // Send the last bytes in this turn. The socket's task sends whatever does not fit.
                    drop(socket.flush());
                }
            }
            Some(SocketState::Dialling(dialling)) if finish && dialling.is_reported_open.get() => {}
            Some(SocketState::Dialling(dialling)) => dialling.hangup.notify(),
            None => self.forward(ToLink::Close { socket: id, finish }),
        }
    }

    /// Handles `End`: flushes and closes all connections, and closes the ports.
    fn end(self: &Rc<Self>) {
        let ids: Vec<SocketId> = self.sockets.borrow().keys().copied().collect();
        for id in ids {
            self.close(id, true);
        }
        self.route_observers(ObserverRoute::PortClosed);
        self.ports.borrow_mut().iter_mut().for_each(Port::close);
        self.heartbeat.take();
        self.listening.borrow_mut().clear();
        self.is_ended.set(true);
        self.ended.notify();
    }
}

//! The tasks of a frontend's connections: one accepts connections for all frontends, one adopts the connections handed
//! to this frontend, one reads all connections (`turn/readers.rs`), one expires slow handshakes, and one admits the
//! connections that wait at `maxClientCnxns`.
//!
//! Each address has one listening socket, and every connection goes to the frontend that has the fewest. With a socket
//! per frontend (SO_REUSEPORT), the kernel would distribute connections by hash, which is uneven for a few long-lived
//! connections. A second server run by the same user would also start on the same port without an error.
//!
//! Invariant: no borrow of a role is held across an await.

mod waiting;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ids::Millis;
use net::buffer::{Pool, ReceiveBuffer};
use net::conn::Connection;
use net::listener::Listener;
use process::reload::Reloads;
use proto::proxy_protocol::Header;
use runtime::clock::Now;
use runtime::notify::Notify;
use runtime::sleep;
use shared::Shared;

use self::waiting::{CHECK_INTERVAL, WaitingConnections};
use super::turn::Roles;
use super::turn::readers::{CLOSE_TIMEOUT, Readers, disconnect};
use crate::frontend::auth::add_certificate;
use crate::frontend::connection::incoming::{IncomingConnection, PortTlsMode};
use crate::frontend::connection::proxy_port::{self, HeaderReader};
use crate::frontend::connection::tls::{ClientTlsAcceptor, TlsRejection};
use crate::mailbox::messages::ConnId;
use crate::mailbox::{Inlet, Outlet};

/// How long accepting pauses when a frontend's hand-over channel is full. The kernel's backlog holds new connections
/// meanwhile.
const HAND_OVER_PAUSE: Duration = Duration::from_millis(1);

/// The number of connections accepted before yielding to other tasks: a few milliseconds of work.
const ACCEPT_SLICE: u64 = 64;

/// Connections that have not finished their handshake, oldest first.
type Handshaking = RefCell<VecDeque<(Millis, ConnId)>>;

/// The state that a frontend's connection tasks share.
pub struct Connections {
    roles: Rc<Roles>,
    readers: Rc<Readers>,
    shared: Arc<Shared>,
    frontend_index: u16,
    pool: Rc<Pool>,
    handshaking: Handshaking,
    headers: HeaderReader,
    waiting: RefCell<WaitingConnections<NewConnection>>,
    /// Whether the task that checks the waiting connections is running.
    is_checking: Cell<bool>,
    /// `None` without TLS.
    tls_acceptor: Option<ClientTlsAcceptor>,
    reloads: Reloads,
}

/// A connection whose client is known, but that the frontend has not registered yet.
struct NewConnection {
    connection: Connection,
    tls_mode: Option<PortTlsMode>,
    /// The bytes received so far.
    inbox: ReceiveBuffer,
    /// The load balancer's address and its PROXY protocol header, if there is one.
    forwarded: Option<(SocketAddr, Header)>,
}

impl Connections {
    /// Creates the shared state, with no connections, and spawns the task that reads them.
    pub fn new(
        roles: Rc<Roles>,
        shared: Arc<Shared>,
        frontend_index: u16,
        pool: Rc<Pool>,
        acceptor: Option<ClientTlsAcceptor>,
        reloads: Reloads,
    ) -> Connections {
        let readers = Rc::new(Readers::new(Rc::clone(&roles)));
        runtime::spawn(Rc::clone(&readers).run()).detach();
        Connections {
            roles,
            readers,
            shared,
            frontend_index,
            pool,
            handshaking: Handshaking::default(),
            headers: HeaderReader::default(),
            waiting: RefCell::new(WaitingConnections::new()),
            is_checking: Cell::new(false),
            tls_acceptor: acceptor,
            reloads,
        }
    }

    /// Accepts connections on one socket, and assigns each to the frontend that has the fewest. Runs on frontend 0;
    /// `others` are the frontends from 1 on.
    ///
    /// # Errors
    /// If the socket fails.
    pub(super) async fn accept_from(
        self: &Rc<Self>,
        listener: &Listener,
        tls_mode: Option<PortTlsMode>,
        others: &[Outlet<IncomingConnection>],
    ) -> io::Result<Infallible> {
        assert_eq!(self.frontend_index, 0, "the first frontend accepts");
        let mut accepted_count = 0_u64;
        loop {
            accepted_count += 1;
            if accepted_count.is_multiple_of(ACCEPT_SLICE) {
                runtime::yield_now().await;
            }

            let accepted = IncomingConnection {
                accepted: listener.accept_any().await?,
                tls_mode,
            };
            let frontend = self.shared.connections.assign();
            if frontend == self.frontend_index {
                self.start_serving(accepted);
                continue;
            }

            let other = &others[usize::from(frontend) - 1];
            while other.is_full() {
                sleep(HAND_OVER_PAUSE).await;
            }
            other.post(accepted);
            other.dispatch();
        }
    }

    /// Serves the connections that the accepting frontend hands to this one.
    pub async fn take_over(self: Rc<Self>, inlet: Inlet<IncomingConnection>) {
        while let Some(arrivals) = inlet.receive().await {
            for arrival in arrivals {
                self.start_serving(arrival);
            }
        }
    }

    /// Registers an accepted connection, after reading its PROXY protocol header if it needs one.
    fn start_serving(self: &Rc<Self>, incoming: IncomingConnection) {
        let IncomingConnection { accepted, tls_mode } = incoming;
        let Ok(connection) = accepted.bind(&self.pool) else {
            self.shared.connections.unassign(self.frontend_index);
            return;
        };
        connection.bound_socket_memory();
        if proxy_port::expects_header(&connection, &self.roles.frontend().context().settings.config.local) {
            runtime::spawn(Rc::clone(self).read_header(connection, tls_mode)).detach();
        } else {
            self.register_or_wait(NewConnection {
                connection,
                tls_mode,
                inbox: ReceiveBuffer::new(&self.pool),
                forwarded: None,
            });
        }
    }

    /// Registers a connection on the PROXY protocol port once its client is known.
    async fn read_header(self: Rc<Self>, mut connection: Connection, tls_mode: Option<PortTlsMode>) {
        let balancer = connection.peer_addr();
        let mut inbox = ReceiveBuffer::new(&self.pool);
        let settings = Rc::clone(&self.roles.frontend().context().settings);
        match self.headers.read(&connection, &mut inbox, &settings.config.local).await {
            Ok(header) => {
                let client = header.addresses.map_or(balancer, |(client, _)| client);
                connection.set_peer_addr(client);
                self.register_or_wait(NewConnection {
                    connection,
                    tls_mode,
                    inbox,
                    forwarded: Some((balancer, header)),
                });
            }
            Err(rejection) => {
                if let Some(counter) = rejection.counter() {
                    let mut frontend = self.roles.frontend();
                    let action = "closing a connection on the PROXY protocol port";
                    frontend.metrics.count(counter, 1);
                    frontend
                        .authenticator()
                        .log_failure(balancer, action, &rejection.to_string());
                }
                self.shared.connections.unassign(self.frontend_index);
            }
        }
    }

    /// Registers a connection, or lets it wait if its address is at `maxClientCnxns`.
    fn register_or_wait(self: &Rc<Self>, new: NewConnection) {
        // Otherwise new connections could take every place that becomes free between two checks.
        if !self.is_address_at_limit(&new) {
            self.register_waiting();
        }

        let waits = self.is_address_at_limit(&new) && self.has_room_to_wait();
        if !waits {
            return self.register(new);
        }
        self.waiting.borrow_mut().push(new);
        if !self.is_checking.get() {
            self.is_checking.set(true);
            runtime::spawn(Rc::clone(self).check_waiting()).detach();
        }
    }

    /// Checks the waiting connections until none is left.
    async fn check_waiting(self: Rc<Self>) {
        while !self.waiting.borrow().is_empty() {
            sleep(CHECK_INTERVAL).await;
            self.waiting.borrow_mut().count_check();
            self.register_waiting();
        }
        self.is_checking.set(false);
    }

    /// Registers the connections whose wait has ended. Those that are still above the limit are refused.
    fn register_waiting(self: &Rc<Self>) {
        let mut waiting = self.waiting.borrow_mut();
        while let Some(new) = waiting.pop(|new| self.is_address_at_limit(new)) {
            self.register(new);
        }
    }

    fn is_address_at_limit(&self, new: &NewConnection) -> bool {
        let limit = self.roles.frontend().context().settings.config.local.max_client_cnxns;
        let address = new.connection.peer_addr().ip();
        limit > 0 && self.shared.connections.count_from(address) >= limit
    }

    /// Returns whether another connection may wait. None waits at `maxCnxns`, which protects the file descriptors.
    fn has_room_to_wait(&self) -> bool {
        let unused = match self.roles.frontend().context().settings.config.local.max_cnxns {
            0 => usize::MAX,
            limit => (limit as usize).saturating_sub(self.shared.connections.count()),
        };
        self.waiting.borrow().has_room(unused)
    }

    /// Returns whether a reconfiguration has closed the port of a connection since it was accepted.
    fn has_lost_port(&self, new: &NewConnection) -> bool {
        let Some(config) = self.reloads.latest_if_ports_moved() else {
            return false;
        };
        let Ok(address) = new.connection.local_addr() else {
            return true;
        };
        match new.tls_mode {
            Some(PortTlsMode::Required) => !config.local.accepts_tls_at(address.ip()),
            Some(PortTlsMode::Optional) | None => !config.local.accepts_plaintext_at(address.ip()),
        }
    }

    /// Admits a connection within the limits, and starts to read it.
    fn register(self: &Rc<Self>, new: NewConnection) {
        if self.has_lost_port(&new) {
            new.connection.close();
            return self.shared.connections.unassign(self.frontend_index);
        }
        let NewConnection {
            connection,
            tls_mode,
            inbox,
            forwarded,
        } = new;
        let connection = Rc::new(connection);
        let now = Now::read();
        let Some((id, resume_reader)) = self
            .roles
            .serve(now, |frontend| frontend.connect(connection.clone(), now))
        else {
            connection.close();
            self.shared.connections.unassign(self.frontend_index);
            return;
        };

        if let Some((balancer, header)) = &forwarded {
            self.roles
                .frontend()
                .authenticate(id, now, |auth, client| auth.on_header(client, *balancer, header));
        }

        self.handshaking.borrow_mut().push_back((now.monotonic, id));
        if tls_mode != Some(PortTlsMode::Required) {
            self.shared.counters.count_plain(connection.peer_addr().ip());
        }

        match tls_mode {
            None => self.readers.add(id, connection, resume_reader, inbox),
            Some(tls_mode) => {
                let this = Rc::clone(self);
                self.roles
                    .spawn_client(move || this.serve_tls(connection, id, resume_reader, inbox, tls_mode));
            }
        }
    }

    /// Closes connections whose handshake takes longer than `timeout_ms`, rounded up to a multiple of it as in
    /// ZooKeeper's expiry queue.
    pub(crate) async fn expire_handshakes(self: Rc<Self>, timeout_ms: i64) {
        let timeout = Duration::from_millis(timeout_ms.unsigned_abs());
        loop {
            sleep(timeout).await;
            let now = runtime::clock::monotonic().to_i64();
            let is_due = |(since, _): &mut (Millis, _)| since.to_i64() + timeout_ms <= now;
            while let Some((_, id)) = self.handshaking.borrow_mut().pop_front_if(is_due) {
                self.roles.frontend().expire_handshake(id);
            }
        }
    }

    /// Starts to read a connection on a port that requires or allows TLS, after its TLS handshake.
    async fn serve_tls(
        self: Rc<Self>,
        connection: Rc<Connection>,
        id: ConnId,
        resume_reader: Rc<Notify>,
        mut inbox: ReceiveBuffer,
        tls_mode: PortTlsMode,
    ) {
        if let Err(rejection) = self.tls_handshake(&connection, id, &mut inbox, tls_mode).await {
            self.roles.frontend().authenticate(id, Now::read(), |auth, client| {
                auth.on_tls_rejection(client, &rejection);
            });
            if let TlsRejection::Reported(_) = rejection {
                connection.finish(&mut inbox, CLOSE_TIMEOUT).await;
            }
            return disconnect(&self.roles, id).await;
        }
        self.readers.add(id, connection, resume_reader, inbox);
    }

    /// Performs the TLS handshake, and adds the client's certificate to its identities.
    async fn tls_handshake(
        &self,
        connection: &Connection,
        id: ConnId,
        inbox: &mut ReceiveBuffer,
        tls_mode: PortTlsMode,
    ) -> Result<(), TlsRejection> {
        let acceptor = self.tls_acceptor.as_ref().expect("only a port with TLS has a TLS mode");
        if acceptor.drops_early() && !self.roles.frontend().context().serves_clients() {
            return Err(TlsRejection::Gone);
        }
        acceptor.accept(connection, inbox, tls_mode, &self.shared).await?;

        let chain = connection.peer_certificates();
        let Some([certificate, ..]) = chain.as_deref() else {
            return Ok(());
        };
        let added = self.roles.frontend().authenticate(id, Now::read(), |_, client| {
            add_certificate(client, certificate, acceptor.checks_addresses())
        });
        added.unwrap_or(Err(TlsRejection::Gone))
    }
}

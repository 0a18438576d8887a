//! Listens on the election port, the quorum port and the observer master port.
//!
//! Each port has a task that resolves the member's own host name, binds, and accepts connections. After an error it
//! starts over with backoff, for up to `bind_retries` seconds. An accepted connection resets that time. The first
//! delays are short, because the kernel closes the sockets of a killed server asynchronously, and a restarted server
//! may be faster.
//!
//! The task keeps resolving the name, and also listens on its new address if it has none of the bound ones. Those stay open,
//! because other members may resolve the name differently. DNS may also be wrong, or ahead of the host, so a new address that
//! cannot be bound is only a warning.
//!
//! A reconfiguration can move a port too. The new address is retried without a limit, because the other members dial only
//! that one, and stopping would take a running member away from the ensemble.
//!
//! Unlike in ZooKeeper, the quorum port is always open. A member that is not the leader closes the connections it gets
//! there.

use std::cell::Cell;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::task::Poll;
use std::time::{Duration, Instant};

use futures_lite::future;
use net::conn::Connection;
use net::listener::{ListenAddress, ListenOptions, Listener};
use probe::Probe;
use process::port;
use process::signals::StopReason;
use runtime::sleep;
use zab::config::MemberAddress;

use super::counts::Slot;
use super::dial::with_handshake_timeout;
use super::links::Links;
use super::messages::{FromLink, MemberPort, ObserverRoute};
use super::observer_master::ObserverMaster;
use super::ports::Port;
use super::{Endpoint, LinkError};

/// The first retry delay, which doubles up to the maximum.
const PAUSE_FIRST: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The interval between lookups of the member's own host name.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(2);

/// The most addresses of one port. A further one replaces the oldest.
const ADDRESSES_MAX: usize = 4;

/// The listen backlog. It can be small, because there are few members.
const BACKLOG: i32 = 256;

impl Port {
    /// Spawns the port's task. It stops the server if the port cannot be bound within `patience`.
    fn open(&mut self, links: &Rc<Links>, patience: Option<Duration>) {
        let shut = Rc::clone(self.shut.insert(Rc::default()));
        let links = Rc::clone(links);
        let member_port = self.member_port;
        let at = self.at.clone();
        let listen = async move {
            let error = listen_with_retries(&links, member_port, &at, patience).await;
            let advice = port::advice(at.port, &error);
            links.stop.set(StopReason::Fatal(format!(
                "cannot listen on {at} for {}: {error}{advice}",
                name(member_port)
            )));
        };
        runtime::spawn(future::or(listen, async move { shut.wait().await })).detach();
    }
}

impl Links {
    /// Spawns a task that listens on each member port.
    pub(super) fn listen(self: &Rc<Self>) {
        let patience = self.settings.bind_retries.map(|retries| PAUSE_MAX * retries);
        for port in self.ports.borrow_mut().iter_mut().filter(|port| port.shut.is_none()) {
            port.open(self, patience);
        }
    }

    /// Sets the route of the observer master port, and opens or closes that port. A failed bind does not stop the server:
    /// members that share a host also share this port, and observers try every voter.
    pub(super) fn route_observers(self: &Rc<Self>, route: ObserverRoute) {
        let Some(master) = &self.observer_master else { return };
        let mut ports = self.ports.borrow_mut();
        let find = |wanted| ports.iter().position(|port| port.member_port == wanted);
        let is_wanted = !matches!(route, ObserverRoute::PortClosed);
        match (find(MemberPort::ObserverMaster), find(MemberPort::Quorum)) {
            (Some(open), _) if !is_wanted => ports.remove(open).close(),
            (None, Some(quorum)) if is_wanted => {
                let at = Endpoint {
                    host: ports[quorum].at.host.clone(),
                    port: master.settings.port,
                };
                let mut port = Port {
                    member_port: MemberPort::ObserverMaster,
                    at,
                    shut: None,
                };
                port.open(self, None);
                ports.push(port);
            }
            _ => {}
        }
        master.set_route(route);
    }

    /// Returns the observer master, if `member_port` is its port.
    pub(super) fn observer_master_at(&self, member_port: MemberPort) -> Option<&ObserverMaster> {
        self.observer_master
            .as_ref()
            .filter(|_| member_port == MemberPort::ObserverMaster)
    }

    /// Moves each port whose address has changed. A port that listens on all addresses keeps doing so.
    pub(super) fn rebind(self: &Rc<Self>, address: &MemberAddress) {
        let is_wildcard = |host: &str| host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified());
        for port in self.ports.borrow_mut().iter_mut() {
            let host = port
                .at
                .host
                .clone()
                .map(|host| if is_wildcard(&host) { host } else { address.host.clone() });
            let number = match port.member_port {
                MemberPort::Election => address.election_port,
                MemberPort::Quorum => address.quorum_port,
                MemberPort::ObserverMaster => port.at.port,
            };
            let previous = std::mem::replace(&mut port.at, Endpoint { host, port: number });
            if previous != port.at && port.shut.is_some() {
                Probe::MemberPortMoves.reach();
                port.close();
                port.open(self, None);
            }
        }
    }

    /// Runs TLS and authentication on an incoming connection, and then hands it to the replica or relays it.
    pub(super) async fn admit(self: Rc<Self>, member_port: MemberPort, connection: Connection, slot: Slot) {
        let from = connection.peer_addr();
        let admitted = match self.observer_master_at(member_port) {
            Some(master) => master.admit(&connection, &self.blocks).await,
            None => with_handshake_timeout(self.peers.admit(member_port, &connection, &self.blocks))
                .await
                .map(Some),
        };
        if self.is_ended.get() {
            return; // The replica has stopped.
        }
        match admitted {
            Ok(Some(received)) => {
                let id = self.counts.next_id();
                self.to_replica.post(FromLink::Accepted {
                    socket: id,
                    member_port,
                    from,
                });
                let socket = self.start(id, connection, Some(slot));
                self.forward_received(&socket, received);
            }
            // A probe does this if it has nothing to authenticate with.
            Err(LinkError::Closed) => {
                tracing::debug!(%from, "a connection on a member port was closed without a message")
            }
            Err(reason) if self.peers.should_log(from, &reason) => {
                tracing::warn!(%from, "rejected a connection on a member port: {reason}")
            }
            Ok(None) | Err(_) => {}
        }
    }
}

/// Returns the port's purpose, for log messages.
fn name(member_port: MemberPort) -> &'static str {
    match member_port {
        MemberPort::Election => "elections",
        MemberPort::Quorum => "the quorum",
        MemberPort::ObserverMaster => "observers (observerMasterPort)",
    }
}

/// Accepts connections, retrying after errors. Returns the last error once the retry time is used up.
///
/// # Cancel safety
/// If cancelled, a connection that arrives at the same time may be lost without being closed.
async fn listen_with_retries(
    links: &Rc<Links>,
    member_port: MemberPort,
    at: &Endpoint,
    patience: Option<Duration>,
) -> io::Error {
    let mut pause = PAUSE_FIRST;
    let failing_since = Cell::new(None);
    loop {
        let error = match accept(links, member_port, at, &failing_since).await {
            Ok(never) => match never {},
            Err(error) => error,
        };
        let since = failing_since.get().unwrap_or_else(|| {
            tracing::warn!("cannot listen on {at} for {}: {error}; trying again", name(member_port));
            pause = PAUSE_FIRST;
            runtime::now()
        });
        failing_since.set(Some(since));
        if patience.is_some_and(|patience| runtime::since(since) >= patience) {
            return error;
        }
        sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// Binds and accepts until an error occurs on one of the addresses.
async fn accept(
    links: &Rc<Links>,
    member_port: MemberPort,
    at: &Endpoint,
    failing_since: &Cell<Option<Instant>>,
) -> io::Result<Infallible> {
    let mut listener = bind(links, address(links, at).await?)?;
    let mut listeners = VecDeque::new();
    loop {
        if listeners.len() == ADDRESSES_MAX {
            listeners.pop_front();
        }
        let address = listener.local_addr()?;
        listeners.push_back((
            address,
            Box::pin(accept_on(links, member_port, listener, failing_since)),
        ));
        let bound: Vec<SocketAddr> = listeners.iter().map(|(address, _)| *address).collect();
        let failed = future::poll_fn(|context| {
            let mut polls = listeners
                .iter_mut()
                .map(|(_, accepting)| accepting.as_mut().poll(context));
            polls
                .find(Poll::is_ready)
                .unwrap_or(Poll::Pending)
                .map_ok(|never| match never {})
        });
        let moved = async { Ok(bind_when_moved(links, member_port, at, &bound).await) };
        listener = future::or(failed, moved).await?;
    }
}

/// Accepts on one address until an error occurs. Each accepted connection resets `failing_since`.
async fn accept_on(
    links: &Rc<Links>,
    member_port: MemberPort,
    listener: Listener,
    failing_since: &Cell<Option<Instant>>,
) -> io::Result<Infallible> {
    let bound = listener.local_addr()?;
    tracing::info!(address = %bound, "listening for {}", name(member_port));
    let _listed = ListeningGuard::new(links, member_port, bound);
    loop {
        let accepted = listener.accept_any().await?;
        failing_since.set(None);
        links.on_accepted(member_port, accepted);
        // Without a yield, the ring would not be polled as long as connections are pending.
        runtime::yield_now().await;
    }
}

/// Waits until the host name has none of the addresses in `bound`, and returns a listener on its new one.
async fn bind_when_moved(links: &Links, member_port: MemberPort, at: &Endpoint, bound: &[SocketAddr]) -> Listener {
    let is_name = |host: &&str| host.trim_matches(['[', ']']).parse::<IpAddr>().is_err();
    let Some(host) = at.host.as_deref().filter(is_name) else {
        return future::pending().await;
    };
    let mut unusable = None;
    loop {
        sleep(LOOKUP_INTERVAL).await;
        let Ok(addresses) = links.peers.names.resolve(host, bound[0].port()).await else {
            continue;
        };
        if addresses
            .iter()
            .any(|address| bound.iter().any(|bound| bound.ip() == address.ip()))
        {
            continue;
        }
        let moved = addresses[0];
        match bind(links, ListenAddress::At(moved)) {
            Ok(listener) => return listener,
            Err(error) if unusable.replace(moved) != Some(moved) => tracing::warn!(
                "cannot listen on {moved}, the new address of {host}, for {}: {error}. Check that DNS has \
                 an address of this host",
                name(member_port)
            ),
            Err(_) => {}
        }
    }
}

fn bind(links: &Links, address: ListenAddress) -> io::Result<Listener> {
    let options = ListenOptions {
        backlog: BACKLOG,
        connection: links.options(),
    };
    Listener::bind(address, &options, &links.peers.pool)
}

/// Resolves the endpoint. Uses the host's first address, because peers will pick that one too.
async fn address(links: &Links, at: &Endpoint) -> io::Result<ListenAddress> {
    let Some(host) = &at.host else {
        return Ok(ListenAddress::Any { port: at.port });
    };
    let addresses = links.peers.names.resolve(host, at.port).await;
    Ok(ListenAddress::At(addresses.map_err(io::Error::other)?[0]))
}

/// Keeps an address in `Links::listening` until dropped.
struct ListeningGuard<'l>(&'l Links, (MemberPort, SocketAddr));

impl<'l> ListeningGuard<'l> {
    fn new(links: &'l Links, member_port: MemberPort, address: SocketAddr) -> ListeningGuard<'l> {
        links.listening.borrow_mut().push((member_port, address));
        ListeningGuard(links, (member_port, address))
    }
}

impl Drop for ListeningGuard<'_> {
    fn drop(&mut self) {
        self.0.listening.borrow_mut().retain(|listed| *listed != self.1);
    }
}

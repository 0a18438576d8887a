//! The ports on which a link listens: their addresses, and the handles that close them. `listen` has each port's task.
//!
//! Invariant: a port has at most one task, which listens on the port's current endpoint.

use std::cell::RefCell;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future;
use probe::Probe;
use process::signals::Stop;
use runtime::notify::Notify;
use zab::config::MemberAddress;

use super::listen::{self, Acceptor, BACKOFF_MAX};
use super::messages::MemberPort;
use super::{Endpoint, LinkSettings};

/// The ports of one link. Their tasks hand accepted connections to the `acceptor` that the methods are given.
pub(super) struct Ports {
    ports: RefCell<Vec<Port>>,
    /// How long the first bind of a configured port is retried. `None` retries forever.
    bind_timeout: Option<Duration>,
    /// Stops the server after that time.
    stop: Stop,
}

/// A port on which this member listens, or will listen once the replica is ready.
struct Port {
    member_port: MemberPort,
    endpoint: Endpoint,
    /// Notified to end the port's task. `None` while there is no task.
    shutdown: Option<Rc<Notify>>,
}

impl Ports {
    /// Creates the configured election and quorum ports, without opening them.
    pub(super) fn new(settings: &LinkSettings, stop: Stop) -> Ports {
        let mut ports = Vec::new();
        for endpoint in &settings.election {
            ports.push(Port::new(MemberPort::Election, endpoint.clone()));
        }
        for endpoint in &settings.quorum {
            ports.push(Port::new(MemberPort::Quorum, endpoint.clone()));
        }
        Ports {
            ports: RefCell::new(ports),
            bind_timeout: settings.bind_retries.map(|retries| BACKOFF_MAX * retries),
            stop,
        }
    }

    /// Drops the ports of other kinds, which another link owns.
    pub(super) fn keep_only(&mut self, member_port: MemberPort) {
        self.ports.get_mut().retain(|port| port.member_port == member_port);
    }

    /// Opens each port that is not open yet.
    pub(super) fn open_all(&self, acceptor: &Rc<impl Acceptor>) {
        for port in self.ports.borrow_mut().iter_mut() {
            if !port.is_open() {
                port.open(acceptor, self.bind_timeout, &self.stop);
            }
        }
    }

    /// Opens the observer master port on the host of the quorum port, unless it is open. A failed bind does not stop
    /// the server: members that share a host also share this port, and observers try every voter.
    pub(super) fn open_observer_master(&self, acceptor: &Rc<impl Acceptor>, number: u16) {
        if self.position(MemberPort::ObserverMaster).is_some() {
            return;
        }
        let Some(quorum) = self.position(MemberPort::Quorum) else {
            return;
        };

        let host = self.ports.borrow()[quorum].endpoint.host.clone();
        let mut port = Port::new(MemberPort::ObserverMaster, Endpoint { host, port: number });
        port.open(acceptor, None, &self.stop);
        self.ports.borrow_mut().push(port);
    }

    /// Closes the observer master port, if it is open.
    pub(super) fn close_observer_master(&self) {
        if let Some(index) = self.position(MemberPort::ObserverMaster) {
            self.ports.borrow_mut().remove(index).close();
        }
    }

    /// Moves each port whose address has changed.
    pub(super) fn rebind(&self, acceptor: &Rc<impl Acceptor>, address: &MemberAddress) {
        for port in self.ports.borrow_mut().iter_mut() {
            let endpoint = port.endpoint_at(address);
            let has_moved = endpoint != port.endpoint;
            port.endpoint = endpoint;
            if has_moved && port.is_open() {
                Probe::MemberPortMoves.reach();
                port.close();
                port.open(acceptor, None, &self.stop);
            }
        }
    }

    /// Stops listening on all ports.
    pub(super) fn close_all(&self) {
        for port in self.ports.borrow_mut().iter_mut() {
            port.close();
        }
    }

    fn position(&self, member_port: MemberPort) -> Option<usize> {
        let ports = self.ports.borrow();
        ports.iter().position(|port| port.member_port == member_port)
    }
}

impl Port {
    fn new(member_port: MemberPort, endpoint: Endpoint) -> Port {
        Port {
            member_port,
            endpoint,
            shutdown: None,
        }
    }

    fn is_open(&self) -> bool {
        self.shutdown.is_some()
    }

    /// Spawns the port's task. It stops the server if the port cannot be bound within `bind_timeout`.
    fn open(&mut self, acceptor: &Rc<impl Acceptor>, bind_timeout: Option<Duration>, stop: &Stop) {
        let shutdown = Rc::new(Notify::default());
        self.shutdown = Some(Rc::clone(&shutdown));
        let listen = listen::run(
            Rc::clone(acceptor),
            self.member_port,
            self.endpoint.clone(),
            bind_timeout,
            stop.clone(),
        );
        runtime::spawn(future::or(listen, async move { shutdown.wait().await })).detach();
    }

    /// Ends the port's task, if it has one.
    fn close(&mut self) {
        if let Some(shutdown) = self.shutdown.take() {
            shutdown.notify();
        }
    }

    /// Returns this port's endpoint on a member with `address`. A port that listens on all addresses keeps doing so.
    fn endpoint_at(&self, address: &MemberAddress) -> Endpoint {
        let is_wildcard = |host: &str| host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified());
        let host = match &self.endpoint.host {
            Some(host) if !is_wildcard(host) => Some(address.host.clone()),
            all_addresses => all_addresses.clone(),
        };
        let port = match self.member_port {
            MemberPort::Election => address.election_port,
            MemberPort::Quorum => address.quorum_port,
            MemberPort::ObserverMaster => self.endpoint.port,
        };
        Endpoint { host, port }
    }
}

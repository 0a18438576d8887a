//! Takes the connections that the ports have accepted, and hands them to the replica once they are authenticated.
//!
//! Invariant: an incoming connection holds a slot from its acceptance until it is closed, also during its handshake.

use std::rc::Rc;

use bytes::Bytes;
use net::conn::Connection;
use net::listener::Accepted;

use super::Links;
use crate::link::LinkError;
use crate::link::counts::Slot;
use crate::link::dial::with_handshake_timeout;
use crate::link::listen::{self, Acceptor, ListeningAddresses};
use crate::link::messages::{FromLink, MemberPort};
use crate::link::observer_master::ObserverMaster;
use crate::link::peers::Peers;

impl Acceptor for Links {
    fn peers(&self) -> &Peers {
        &self.peers
    }

    fn addresses(&self) -> &ListeningAddresses {
        &self.listening
    }

    fn on_accepted(self: &Rc<Self>, member_port: MemberPort, accepted: Accepted) {
        let Ok(connection) = accepted.bind(&self.peers.pool) else {
            return;
        };

        let from = connection.peer_addr();
        let master = self.observer_master_at(member_port);
        let counts = master.map_or(&self.counts, |master| &master.counts);
        let Some(slot) = counts.admit(from, self.peers.settings.accepted_max) else {
            return;
        };
        // A member that has just started may have a new address.
        self.peers.names_outdated.notify();

        let settings = &self.peers.settings;
        let needs_handshake = master.is_some() || settings.login.is_some() || settings.tls.is_some();
        if needs_handshake {
            runtime::spawn(Rc::clone(self).admit(member_port, connection, slot)).detach();
            return;
        }

        let id = self.counts.next_id();
        self.report(FromLink::Accepted {
            socket: id,
            member_port,
            from,
        });
        self.spawn_socket(id, connection, Some(slot), Bytes::new());
    }
}

impl Links {
    /// Authenticates an incoming connection, and then hands it to the replica or relays it.
    async fn admit(self: Rc<Self>, member_port: MemberPort, connection: Connection, slot: Slot) {
        let from = connection.peer_addr();
        let admitted = self.authenticate(member_port, &connection).await;
        if self.is_ended.get() {
            return; // The replica has stopped.
        }
        match admitted {
            Ok(Some(received)) => self.on_admitted(member_port, connection, slot, received),
            Ok(None) => {}
            Err(reason) => listen::log_rejection(&self.peers, from, &reason),
        }
    }

    /// Runs TLS and authentication on an incoming connection. Returns the bytes that have arrived for the replica, or
    /// `None` if the connection is not for the replica.
    async fn authenticate(&self, member_port: MemberPort, connection: &Connection) -> Result<Option<Bytes>, LinkError> {
        if let Some(master) = self.observer_master_at(member_port) {
            return master.admit(connection, &self.blocks).await;
        }
        let received = with_handshake_timeout(self.peers.admit(member_port, connection, &self.blocks)).await?;
        Ok(Some(received))
    }

    /// Hands an authenticated incoming connection to the replica.
    fn on_admitted(self: &Rc<Self>, member_port: MemberPort, connection: Connection, slot: Slot, received: Bytes) {
        let id = self.counts.next_id();
        let from = connection.peer_addr();
        self.to_replica.post(FromLink::Accepted {
            socket: id,
            member_port,
            from,
        });
        self.spawn_socket(id, connection, Some(slot), received);
    }

    /// Returns the observer master, if `member_port` is its port.
    fn observer_master_at(&self, member_port: MemberPort) -> Option<&ObserverMaster> {
        match member_port {
            MemberPort::ObserverMaster => self.observer_master.as_ref(),
            MemberPort::Election | MemberPort::Quorum => None,
        }
    }
}

//! Delivers the token of an address check (`address_check`): connects to a member's election port, sends an initial
//! message with the token as the server id, and disconnects. A server that did not create the token ignores it.
//!
//! Invariant: a delivery never uses an address hint, because it tests where the address itself leads. It sends no
//! notification, so it causes no further delivery.

use std::collections::BTreeMap;

use ids::Sid;
use zab::config::{EnsembleConfig, MemberSpec};
use zab::election_conns::DialAddress;

use crate::link::messages::{FromLink, MemberPort, SocketId, ToLink};
use crate::replica::member::Member;

/// The maximum number of deliveries in progress. Further ones are dropped, and their queries are repeated.
const DELIVERIES_MAX: usize = 64;

/// The deliveries whose connections are being established.
#[derive(Default)]
pub(super) struct Deliveries {
    dials: BTreeMap<SocketId, Delivery>,
}

#[derive(PartialEq, Eq)]
struct Delivery {
    token: Sid,
    address: DialAddress,
}

/// Returns the addresses that must lead to the member `sid`: those in a voter's `list`. If that has none, as for a member
/// that is yet to be added, they are those in the member's `own` line. A wildcard identifies no server, and is left out.
pub(super) fn destinations(own: Vec<DialAddress>, list: &EnsembleConfig, sid: Sid) -> Vec<DialAddress> {
    let mut addresses = list.member(sid).map(election_addresses).unwrap_or_default();
    if addresses.iter().all(DialAddress::is_wildcard) {
        addresses = own;
    }
    addresses.retain(|address| !address.is_wildcard());
    addresses
}

/// Returns the election addresses in a member's line. There is at least one.
pub(super) fn election_addresses(spec: &MemberSpec) -> Vec<DialAddress> {
    let mut addresses = Vec::new();
    for address in &spec.addresses {
        addresses.push(DialAddress {
            host: address.host.clone(),
            port: address.election_port,
        });
    }
    addresses
}

impl Deliveries {
    /// Starts to deliver `token` to each address to which it is not already on its way.
    pub(super) fn begin(&mut self, member: &mut Member, token: Sid, addresses: &[DialAddress]) {
        for address in addresses {
            let delivery = Delivery {
                token,
                address: address.clone(),
            };
            let is_running = self.dials.values().any(|running| *running == delivery);
            if is_running || self.dials.len() >= DELIVERIES_MAX {
                continue;
            }

            let connections = &mut member.connections;
            let dial = connections.dial_without_hint(MemberPort::Election, address.host.clone(), address.port);
            self.dials.insert(dial.socket, delivery);
            member.link().post(dial.command);
        }
    }

    /// Returns whether `socket` carries a delivery.
    pub(super) fn owns(&self, socket: SocketId) -> bool {
        self.dials.contains_key(&socket)
    }

    /// Handles the first message about a delivery's socket, which is the result of its dial.
    pub(super) fn on_link(&mut self, member: &Member, message: &FromLink) {
        let socket = message.socket();
        let Some(Delivery { token, address }) = self.dials.remove(&socket) else {
            return;
        };
        if let FromLink::Closed { reason, .. } = message {
            tracing::debug!(host = &*address.host, "cannot deliver an address check: {reason}");
            return;
        }

        let mut bytes = Vec::new();
        member.introduce_as(token, &mut bytes);
        let bytes = bytes.into();
        member.link().post(ToLink::Send { socket, bytes });
        member.link().post(ToLink::Close { socket, finish: true });
    }
}

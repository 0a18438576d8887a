//! How an election connection came about, and whether its peer has proved that it is the member that we expect.
//!
//! A peer *proves* that with a notification that has the member's id, and no other ensemble's. That rules out mistakes,
//! such as an address that another server has taken. Only TLS or SASL rules out an attacker.
//!
//! Invariant: a peer that was reached through a hint neither gets nor supplies a vote until it has proved itself.
//! ZooKeeper and Ringkeeper up to 0.4.0 send no id, so only DNS leads to them.

use std::net::IpAddr;

use codec::election::Neighbours;
use ids::Sid;
use probe::Probe;
use zab::election_conns::DialAddress;
use zab::vote::Notification;

use crate::link::messages::Reached;
use crate::replica::member::Member;

/// The way to the peer of an established election connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Route {
    address: IpAddr,
    origin: Origin,
    proof: Proof,
}

/// Where the peer's address came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    /// The peer has connected from it.
    Accepted,
    Name,
    Hint,
}

/// What the peer's last notification has shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Proof {
    Awaited,
    Given,
    Lacking,
}

impl Route {
    /// Returns the route of a connection that has arrived from `address`.
    pub(super) fn accepted(address: IpAddr) -> Route {
        Route::new(address.to_canonical(), Origin::Accepted)
    }

    /// Returns the route of an outgoing connection.
    pub(super) fn dialled(reached: Reached) -> Route {
        match reached {
            Reached::Name(address) => Route::new(address, Origin::Name),
            Reached::Hint(address) => Route::new(address, Origin::Hint),
        }
    }

    fn new(address: IpAddr, origin: Origin) -> Route {
        Route {
            address,
            origin,
            proof: Proof::Awaited,
        }
    }

    /// Returns whether the peer was reached through a hint, and has not proved itself yet.
    pub(super) fn awaits_proof(self) -> bool {
        self.origin == Origin::Hint && self.proof != Proof::Given
    }

    /// Returns the peer's address, if it has proved itself.
    pub(super) fn proven_address(self) -> Option<IpAddr> {
        (self.proof == Proof::Given).then_some(self.address)
    }

    /// Takes a hint from a peer that has introduced itself as `sid`, if it waits for a dial-back under that member's name.
    pub(super) fn on_introduced(self, member: &mut Member, sid: Sid, advertised: &[DialAddress]) {
        let Some(listed) = member.address_of(sid) else { return };
        let is_listed = |address: &DialAddress| address.is_wildcard() || address.host == listed.host;
        if sid < member.me() && advertised.iter().any(is_listed) {
            member.connections.hints.on_knock(sid, self.address);
        }
    }

    /// Checks the sender of a notification on the connection of `sid`, and updates the hints.
    ///
    /// # Errors
    /// The reason why the notification must be dropped and the connection closed.
    pub(super) fn on_notification(
        &mut self,
        member: &mut Member,
        sid: Sid,
        notification: &Notification,
        neighbours: Option<&Neighbours>,
    ) -> Result<(), String> {
        let sender = neighbours.map(|neighbours| neighbours.sender);
        let other_member = sender.filter(|sender| *sender != sid);
        let is_foreign = member.peer().election().is_foreign(notification);
        if sender == Some(sid) && !is_foreign {
            self.on_proof(member, sid);
            return Ok(());
        }

        self.proof = Proof::Lacking;
        if self.origin == Origin::Name && (is_foreign || other_member.is_some()) {
            self.distrust(member, sid);
        } else {
            member.connections.hints.forget(sid);
        }

        let address = self.address;
        match (other_member, self.origin) {
            (Some(other), _) => Err(format!("{address} is the address of member {}", other.to_u64())),
            (None, Origin::Hint) if is_foreign => Err(format!("the server at {address} belongs to another ensemble")),
            (None, Origin::Hint) => Err(format!("DNS does not have its address {address} yet")),
            // The election handles a member that has another ensemble's data.
            (None, Origin::Name | Origin::Accepted) => Ok(()),
        }
    }

    /// Handles the end of the connection of `sid`.
    pub(super) fn on_closed(self, member: &mut Member, sid: Sid) {
        if self.proof == Proof::Awaited {
            self.distrust(member, sid);
        }
    }

    fn on_proof(&mut self, member: &mut Member, sid: Sid) {
        let is_first = self.proof != Proof::Given;
        self.proof = Proof::Given;
        let Some(listed) = member.address_of(sid) else { return };
        if is_first && self.origin == Origin::Hint {
            Probe::HintReachesMember.reach();
            tracing::info!(
                "found member {} at {}, which DNS does not have for {}",
                sid.to_u64(),
                self.address,
                listed.host
            );
        }

        let hints = &mut member.connections.hints;
        hints.on_proven(sid, self.address);
        if self.origin == Origin::Hint {
            hints.distrust_name(sid);
        }
    }

    /// Makes the next dial of `sid` take the other way, because this one has not led to that member.
    fn distrust(self, member: &mut Member, sid: Sid) {
        match self.origin {
            Origin::Name if member.address_of(sid).is_some() => member.connections.hints.distrust_name(sid),
            Origin::Hint => member.connections.hints.forget(sid),
            Origin::Name | Origin::Accepted => {}
        }
    }
}

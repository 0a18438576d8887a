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
use crate::replica::member::connections::is_ip_address;

/// The way to the peer of an established election connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Route {
    address: IpAddr,
    origin: Origin,
    proof: Proof,
}

/// Why a notification must be dropped, and its connection closed.
#[derive(Debug, thiserror::Error)]
pub(super) enum WrongPeer {
    #[error("{address} is the address of member {}; check the member list and DNS", .member.to_u64())]
    OtherMember { address: IpAddr, member: Sid },
    #[error("the server at {0} belongs to another ensemble")]
    Foreign(IpAddr),
    #[error("the server at {0} runs ZooKeeper or an older Ringkeeper, so it can join only once DNS has that address")]
    Unidentified(IpAddr),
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
    /// The sender is not that member, or was reached through a hint and has not proved that it is.
    pub(super) fn on_notification(
        &mut self,
        member: &mut Member,
        sid: Sid,
        notification: &Notification,
        neighbours: Option<&Neighbours>,
    ) -> Result<(), WrongPeer> {
        let address = self.address;
        // A server without data has no ensemble id, so only its member list can give it away.
        let is_foreign = member.peer().election().is_foreign(notification)
            || (self.origin == Origin::Hint && !shares_host_name(member, notification));
        let doubt = match neighbours.map(|neighbours| neighbours.sender) {
            Some(other) if other != sid => WrongPeer::OtherMember { address, member: other },
            _ if is_foreign => WrongPeer::Foreign(address),
            None => WrongPeer::Unidentified(address),
            Some(_) => {
                self.on_proof(member, sid);
                return Ok(());
            }
        };

        self.proof = Proof::Lacking;
        match (&doubt, self.origin) {
            (WrongPeer::Unidentified(_), Origin::Name | Origin::Accepted) => {
                member.connections.hints.forget(sid);
                Ok(())
            }
            // The election handles a member that has another ensemble's data.
            (WrongPeer::Foreign(_), Origin::Name | Origin::Accepted) => {
                self.distrust(member, sid);
                Ok(())
            }
            (WrongPeer::OtherMember { .. }, _) | (_, Origin::Hint) => {
                self.distrust(member, sid);
                Err(doubt)
            }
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
        hints.on_seen(sid, self.address);
        if self.origin == Origin::Hint {
            hints.prefer_hint(sid);
        }
    }

    /// Makes the next dial of `sid` take the other way, because this one has not led to that member.
    fn distrust(self, member: &mut Member, sid: Sid) {
        match self.origin {
            Origin::Name if member.address_of(sid).is_some() => member.connections.hints.prefer_hint(sid),
            Origin::Hint => member.connections.hints.on_misled(sid),
            Origin::Name | Origin::Accepted => {}
        }
    }
}

/// Returns whether the sender's member list has a host name that is also in this member's list.
fn shares_host_name(member: &Member, notification: &Notification) -> bool {
    let theirs = notification.config.as_deref().unwrap_or_default();
    let mut addresses = member.config().members().values().flat_map(|spec| &spec.addresses);
    addresses.any(|address| !is_ip_address(&address.host) && theirs.contains(&format!("={}:", address.host)))
}

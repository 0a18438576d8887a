//! How an election connection came about, and whether its peer has proved that it is the member that we expect.
//!
//! A peer *proves* that with a notification that has the member's id, and no other ensemble's. That rules out mistakes,
//! such as an address that another server has taken. Only TLS or SASL rules out an attacker.
//!
//! Invariant: a peer that was reached through a hint neither gets nor supplies a vote until it has proved itself.
//! ZooKeeper and Ringkeeper up to 0.4.0 send no id, and a server without data could belong to any ensemble, so only DNS
//! leads to them.

use std::net::IpAddr;

use codec::election::Neighbours;
use ids::Sid;
use probe::Probe;
use zab::election_conns::DialAddress;
use zab::origin::HeldData;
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

/// Why a notification must be dropped, and its connection closed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum WrongPeer {
    #[error("{address} is the address of member {}; check the member list and DNS", .member.to_u64())]
    OtherMember { address: IpAddr, member: Sid },
    #[error("the server at {0} belongs to another ensemble")]
    Foreign(IpAddr),
    #[error("the server at {0} runs ZooKeeper or an older Ringkeeper, so it can join only once DNS has that address")]
    Unidentified(IpAddr),
    #[error("the server at {0} has no data, so it can join only once DNS has that address")]
    Empty(IpAddr),
}

/// What a notification reports about its sender.
#[derive(Clone, Copy, Debug)]
struct Sender {
    /// `None` if it runs ZooKeeper, or Ringkeeper up to 0.4.0.
    sid: Option<Sid>,
    data: SenderData,
}

/// The data of a notification's sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SenderData {
    Nothing,
    /// It is not known to be another ensemble's.
    Compatible,
    Foreign,
}

/// The decision about the sender of a notification.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// It has proved that it is the member.
    Proven,
    /// It sends no id. It is accepted, because no hint has led to it.
    Unidentified,
    /// It has another ensemble's data, and no hint has led to it. The election handles such a member.
    Foreign,
    Rejected(WrongPeer),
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
        let data = if member.peer().election().is_foreign(notification) {
            SenderData::Foreign
        } else if notification.holds == HeldData::Nothing {
            SenderData::Nothing
        } else {
            SenderData::Compatible
        };
        let sender = Sender {
            sid: neighbours.map(|neighbours| neighbours.sender),
            data,
        };

        match self.judge(sid, sender) {
            Verdict::Proven => {
                self.on_proof(member, sid);
                return Ok(());
            }
            Verdict::Unidentified => member.connections.hints.forget(sid),
            Verdict::Foreign => self.distrust(member, sid),
            Verdict::Rejected(wrong_peer) => {
                self.distrust(member, sid);
                return Err(wrong_peer);
            }
        }
        self.proof = Proof::Lacking;
        Ok(())
    }

    /// Decides whether `sender` may act as the member `expected` on this route.
    fn judge(self, expected: Sid, sender: Sender) -> Verdict {
        let address = self.address;
        if let Some(member) = sender.sid.filter(|sid| *sid != expected) {
            return Verdict::Rejected(WrongPeer::OtherMember { address, member });
        }

        let is_hinted = self.origin == Origin::Hint;
        match (sender.sid, sender.data) {
            (_, SenderData::Foreign) if is_hinted => Verdict::Rejected(WrongPeer::Foreign(address)),
            (_, SenderData::Foreign) => Verdict::Foreign,
            (None, _) if is_hinted => Verdict::Rejected(WrongPeer::Unidentified(address)),
            (None, _) => Verdict::Unidentified,
            (Some(_), SenderData::Nothing) if is_hinted => Verdict::Rejected(WrongPeer::Empty(address)),
            (Some(_), SenderData::Nothing | SenderData::Compatible) => Verdict::Proven,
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

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const MEMBER: Sid = Sid::new(1);
    const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));

    fn verdict(origin: Origin, sid: Option<Sid>, data: SenderData) -> Verdict {
        Route::new(ADDRESS, origin).judge(MEMBER, Sender { sid, data })
    }

    #[test]
    fn a_hint_leads_only_to_the_expected_member_with_data() {
        assert_eq!(
            verdict(Origin::Hint, Some(MEMBER), SenderData::Compatible),
            Verdict::Proven
        );
        for (sid, data, wrong_peer) in [
            (Some(MEMBER), SenderData::Nothing, WrongPeer::Empty(ADDRESS)),
            (Some(MEMBER), SenderData::Foreign, WrongPeer::Foreign(ADDRESS)),
            (None, SenderData::Nothing, WrongPeer::Unidentified(ADDRESS)),
        ] {
            assert_eq!(verdict(Origin::Hint, sid, data), Verdict::Rejected(wrong_peer));
        }
    }

    #[test]
    fn without_a_hint_only_another_member_is_rejected() {
        for origin in [Origin::Name, Origin::Accepted] {
            assert_eq!(verdict(origin, Some(MEMBER), SenderData::Nothing), Verdict::Proven);
            assert_eq!(verdict(origin, Some(MEMBER), SenderData::Foreign), Verdict::Foreign);
            assert_eq!(verdict(origin, None, SenderData::Nothing), Verdict::Unidentified);

            let other = WrongPeer::OtherMember {
                address: ADDRESS,
                member: Sid::new(2),
            };
            assert_eq!(
                verdict(origin, Some(Sid::new(2)), SenderData::Compatible),
                Verdict::Rejected(other)
            );
        }
    }
}

//! How an election connection came about, and whether its peer has proved that it is the member that we expect.
//!
//! A peer *proves* that with a notification that has the member's id, and no other ensemble's. That rules out mistakes,
//! such as an address that another server has taken. Only TLS or SASL rules out an attacker.
//! The pure function [`judge`] decides about each notification, and [`Route`] applies its [`Verdict`].
//!
//! Invariant: a peer that was reached through a hint neither gets nor supplies a vote until it has proved itself.
//! ZooKeeper and Ringkeeper up to 0.4.0 send no id, and a server without data could belong to any ensemble, so only DNS
//! leads to them.
//!
//! Until the proof, the peer gets placeholders instead of notifications. It replies to one if it has sent nothing yet,
//! because a voter notifies an observer only on request.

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
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// It has proved that it is the member.
    Proven,
    /// It sends no id. It is accepted, because no hint has led to it.
    Unidentified,
    /// It has another ensemble's data, and no hint has led to it. The election handles such a member.
    Foreign,
    /// Its notification is dropped, and its connection is closed.
    Rejected(WrongPeer),
}

/// Where the peer's address came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    /// The peer has connected from it.
    Accepted,
    /// DNS has it for the member's host name, or the member list has it.
    Name,
    /// The member was seen at it, or a server there has requested a dial-back under the member's id.
    Hint,
}

/// What the peer's last notification has shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Proof {
    /// No notification has arrived yet.
    Awaited,
    /// The peer is the member.
    Given,
    /// The peer was accepted without a proof.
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
            member.connections.hints.on_dial_back_request(sid, self.address);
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
        let sender = Sender::of(member, notification, neighbours);
        let verdict = judge(self.origin, self.address, sid, sender);
        self.apply(member, sid, verdict)
    }

    /// Handles the end of the connection of `sid`.
    pub(super) fn on_closed(self, member: &mut Member, sid: Sid) {
        if self.proof == Proof::Awaited {
            self.prefer_other_origin(member, sid);
        }
    }

    /// Records the verdict about the peer in this route, and in the hints for `sid`.
    fn apply(&mut self, member: &mut Member, sid: Sid, verdict: Verdict) -> Result<(), WrongPeer> {
        match verdict {
            Verdict::Proven => self.on_proof(member, sid),
            Verdict::Unidentified => {
                self.proof = Proof::Lacking;
                member.connections.hints.forget(sid);
            }
            Verdict::Foreign => {
                self.proof = Proof::Lacking;
                self.prefer_other_origin(member, sid);
            }
            Verdict::Rejected(wrong_peer) => {
                self.prefer_other_origin(member, sid);
                return Err(wrong_peer);
            }
        }
        Ok(())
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

    /// Makes the next dial of `sid` prefer the hint to the name, or the reverse, because this route has not led to that
    /// member.
    fn prefer_other_origin(self, member: &mut Member, sid: Sid) {
        match self.origin {
            Origin::Name if member.address_of(sid).is_some() => member.connections.hints.prefer_hint(sid),
            Origin::Hint => member.connections.hints.on_wrong_peer(sid),
            Origin::Name | Origin::Accepted => {}
        }
    }
}

impl Sender {
    /// Describes the sender of `notification`, as `member` sees it.
    fn of(member: &Member, notification: &Notification, neighbours: Option<&Neighbours>) -> Sender {
        let data = if member.peer().election().is_foreign(notification) {
            SenderData::Foreign
        } else if notification.holds == HeldData::Nothing {
            SenderData::Nothing
        } else {
            SenderData::Compatible
        };
        Sender {
            sid: neighbours.map(|neighbours| neighbours.sender),
            data,
        }
    }
}

/// Decides whether `sender` may act as the member `expected`, at an `address` that came from `origin`.
fn judge(origin: Origin, address: IpAddr, expected: Sid, sender: Sender) -> Verdict {
    if let Some(member) = sender.sid.filter(|sid| *sid != expected) {
        return Verdict::Rejected(WrongPeer::OtherMember { address, member });
    }
    match origin {
        // A hint can lead to any server, so the sender needs both the id and this ensemble's data.
        Origin::Hint => match (sender.sid, sender.data) {
            (_, SenderData::Foreign) => Verdict::Rejected(WrongPeer::Foreign(address)),
            (None, _) => Verdict::Rejected(WrongPeer::Unidentified(address)),
            (Some(_), SenderData::Nothing) => Verdict::Rejected(WrongPeer::Empty(address)),
            (Some(_), SenderData::Compatible) => Verdict::Proven,
        },
        Origin::Name | Origin::Accepted => match (sender.sid, sender.data) {
            (_, SenderData::Foreign) => Verdict::Foreign,
            (None, _) => Verdict::Unidentified,
            (Some(_), SenderData::Nothing | SenderData::Compatible) => Verdict::Proven,
        },
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const MEMBER: Sid = Sid::new(1);
    const OTHER: Sid = Sid::new(2);
    const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));

    #[test]
    fn each_sender_gets_its_verdict_with_and_without_a_hint() {
        use SenderData::{Compatible, Foreign, Nothing};
        use Verdict::{Proven, Rejected, Unidentified};

        let rejected_empty = Rejected(WrongPeer::Empty(ADDRESS));
        let rejected_foreign = Rejected(WrongPeer::Foreign(ADDRESS));
        let rejected_unidentified = Rejected(WrongPeer::Unidentified(ADDRESS));
        let rejected_other = Rejected(WrongPeer::OtherMember {
            address: ADDRESS,
            member: OTHER,
        });
        // The sender's id and data, the verdict without a hint, and the verdict with one.
        let table = [
            (Some(MEMBER), Compatible, Proven, Proven),
            (Some(MEMBER), Nothing, Proven, rejected_empty),
            (Some(MEMBER), Foreign, Verdict::Foreign, rejected_foreign),
            (None, Compatible, Unidentified, rejected_unidentified),
            (None, Nothing, Unidentified, rejected_unidentified),
            (None, Foreign, Verdict::Foreign, rejected_foreign),
            (Some(OTHER), Compatible, rejected_other, rejected_other),
            (Some(OTHER), Nothing, rejected_other, rejected_other),
            (Some(OTHER), Foreign, rejected_other, rejected_other),
        ];

        for (sid, data, without_hint, with_hint) in table {
            let sender = Sender { sid, data };
            let verdict = |origin| judge(origin, ADDRESS, MEMBER, sender);
            assert_eq!(verdict(Origin::Accepted), without_hint, "{sender:?}");
            assert_eq!(verdict(Origin::Name), without_hint, "{sender:?}");
            assert_eq!(verdict(Origin::Hint), with_hint, "{sender:?}");
        }
    }
}

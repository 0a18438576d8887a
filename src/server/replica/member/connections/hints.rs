//! Remembers at which addresses the other members were seen, so that a member with a new address can be dialled before
//! DNS has it. The election port supplies the addresses, and checks where they lead.
//!
//! Invariant: the address of a knock is a hint only for the election port, where a stranger is recognized before it has
//! any effect. Callers add only listed members, which bounds the table.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ids::Sid;
use zab::config::EnsembleConfig;

use crate::link::messages::{AddressHint, MemberPort};

/// The addresses at which the other members were seen.
#[derive(Debug, Default)]
pub struct AddressHints {
    by_member: BTreeMap<Sid, Sightings>,
}

#[derive(Debug, Default)]
struct Sightings {
    /// The address from which a server has asked for a dial-back under the member's id.
    knocked_from: Option<IpAddr>,
    /// The address at which the member has proved itself, to this member or to another.
    proven_at: Option<IpAddr>,
    /// Whether the member's host name has led to another server, or to none.
    is_name_stale: bool,
}

impl AddressHints {
    /// Returns the hint for dialling a port of `sid` at `host`. An IP address cannot be stale, and gets none.
    pub fn for_dial(&self, sid: Sid, member_port: MemberPort, host: &str) -> Option<AddressHint> {
        let sightings = self.by_member.get(&sid)?;
        if host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() {
            return None;
        }

        let address = match member_port {
            MemberPort::Election => sightings.knocked_from.or(sightings.proven_at)?,
            MemberPort::Quorum | MemberPort::ObserverMaster => sightings.proven_at?,
        };
        Some(if sightings.is_name_stale {
            AddressHint::Replacement(address)
        } else {
            AddressHint::Fallback(address)
        })
    }

    /// Records that a server at `address` has asked for a dial-back as `sid`.
    pub fn on_knock(&mut self, sid: Sid, address: IpAddr) {
        let sightings = self.by_member.entry(sid).or_default();
        sightings.knocked_from = Some(address);
        // If the member has moved again, its name may work by now. Otherwise a stranger must not come before that name.
        if sightings.proven_at.is_some_and(|proven| proven != address) {
            sightings.is_name_stale = false;
            sightings.proven_at = None;
        }
    }

    /// Records that `sid` has proved itself on a connection to `address`.
    pub fn on_proven(&mut self, sid: Sid, address: IpAddr) {
        let sightings = Sightings {
            proven_at: Some(address),
            ..Sightings::default()
        };
        self.by_member.insert(sid, sightings);
    }

    /// Records that another member is connected to `sid` at `address`.
    pub fn on_reported(&mut self, sid: Sid, address: IpAddr) {
        self.by_member.entry(sid).or_default().proven_at = Some(address);
    }

    /// Makes the hints for `sid` replace its host name.
    pub fn distrust_name(&mut self, sid: Sid) {
        self.by_member.entry(sid).or_default().is_name_stale = true;
    }

    /// Leaves only the host name of `sid`.
    pub fn forget(&mut self, sid: Sid) {
        self.by_member.remove(&sid);
    }

    /// Forgets the servers that `config` does not list.
    pub fn retain_members(&mut self, config: &EnsembleConfig) {
        self.by_member.retain(|sid, _| config.member(*sid).is_some());
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const MEMBER: Sid = Sid::new(1);
    const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));
    const OTHER_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 2));

    #[test]
    fn the_quorum_port_gets_a_hint_only_after_a_proof() {
        let mut hints = AddressHints::default();
        let fallback = Some(AddressHint::Fallback(ADDRESS));

        hints.on_knock(MEMBER, ADDRESS);
        assert_eq!(hints.for_dial(MEMBER, MemberPort::Election, "one"), fallback);
        assert_eq!(hints.for_dial(MEMBER, MemberPort::Quorum, "one"), None);

        hints.on_proven(MEMBER, ADDRESS);
        assert_eq!(hints.for_dial(MEMBER, MemberPort::Quorum, "one"), fallback);
        assert_eq!(hints.for_dial(MEMBER, MemberPort::Quorum, "[::1]"), None);
    }

    #[test]
    fn a_knock_from_another_address_does_not_inherit_the_precedence_of_a_proven_one() {
        let mut hints = AddressHints::default();
        hints.on_proven(MEMBER, ADDRESS);
        hints.distrust_name(MEMBER);
        let hint = hints.for_dial(MEMBER, MemberPort::Election, "one");
        assert_eq!(hint, Some(AddressHint::Replacement(ADDRESS)));

        hints.on_knock(MEMBER, OTHER_ADDRESS);
        let hint = hints.for_dial(MEMBER, MemberPort::Election, "one");
        assert_eq!(hint, Some(AddressHint::Fallback(OTHER_ADDRESS)));
    }
}

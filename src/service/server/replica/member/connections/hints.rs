//! Remembers at which addresses the other members were seen, so that a member with a new address can be dialled before
//! DNS has it. The election port supplies the addresses, and checks where they lead.
//!
//! A hint can be wrong too: behind NAT or a relay, a member connects from an address at which it does not listen. A
//! failure of either way therefore makes the next dial prefer the other.
//!
//! Invariant: the address of a dial-back request is a hint only for the election port, where another server is
//! recognized before it has any effect. Callers add only listed members, which bounds the table.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ids::Sid;
use zab::config::EnsembleConfig;

use crate::link::messages::{AddressHint, MemberPort};

/// The addresses at which the other members were seen.
#[derive(Debug, Default)]
pub(crate) struct AddressHints {
    by_member: BTreeMap<Sid, Sightings>,
}

#[derive(Debug, Default)]
struct Sightings {
    /// The address from which a server has asked for a dial-back under the member's id.
    dial_back_address: Option<IpAddr>,
    /// The far end of a connection on which the member has proved itself, to this member or to another.
    seen_at: Option<IpAddr>,
    preference: Preference,
}

/// Which way to a member has done better.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Preference {
    #[default]
    Neither,
    Name,
    Hint,
}

impl AddressHints {
    /// Returns the hint for dialling a port of `sid` at `host`. An IP address cannot be stale, and gets none.
    pub(crate) fn for_dial(&self, sid: Sid, member_port: MemberPort, host: &str) -> Option<AddressHint> {
        let sightings = self.by_member.get(&sid)?;
        let address = match member_port {
            MemberPort::Election => sightings.dial_back_address.or(sightings.seen_at)?,
            MemberPort::Quorum | MemberPort::ObserverMaster => sightings.seen_at?,
        };
        // A connection from a loopback address has passed through a relay, or its member is on this host anyway.
        if address.is_loopback() || is_ip_address(host) {
            return None;
        }
        Some(match sightings.preference {
            Preference::Neither => AddressHint::Fallback(address),
            Preference::Name => AddressHint::LastResort(address),
            Preference::Hint => AddressHint::Replacement(address),
        })
    }

    /// Records that a server at `address` has asked for a dial-back as `sid`.
    pub(crate) fn on_dial_back_request(&mut self, sid: Sid, address: IpAddr) {
        let sightings = self.by_member.entry(sid).or_default();
        // The member may have moved again, or this is another server. Neither inherits the old address's preference.
        if sightings.seen_at.is_some_and(|seen| seen != address) {
            *sightings = Sightings::default();
        }
        sightings.dial_back_address = Some(address);
    }

    /// Records that `sid` has proved itself on a connection to `address`, here or at another member.
    pub(crate) fn on_seen(&mut self, sid: Sid, address: IpAddr) {
        let sightings = self.by_member.entry(sid).or_default();
        let keeps_preferring_name = sightings.seen_at == Some(address) && sightings.preference == Preference::Name;
        if !keeps_preferring_name {
            sightings.preference = Preference::Neither;
        }
        sightings.seen_at = Some(address);
        sightings.dial_back_address = None;
    }

    /// Handles a failed dial that had `hint`. The server at the name may have failed the handshake, after it had kept
    /// the hint from being dialled.
    pub(crate) fn on_dial_failed(&mut self, sid: Sid, hint: Option<AddressHint>) {
        match hint {
            Some(AddressHint::Fallback(_) | AddressHint::LastResort(_)) => self.prefer_hint(sid),
            Some(AddressHint::Replacement(_)) => self.forget(sid),
            None => {}
        }
    }

    /// Makes the hints for `sid` replace its host name.
    pub(crate) fn prefer_hint(&mut self, sid: Sid) {
        self.by_member.entry(sid).or_default().preference = Preference::Hint;
    }

    /// Gives the host name of `sid` time to answer from any distance, because a hint may have led to another server.
    pub(crate) fn prefer_name(&mut self, sid: Sid) {
        if let Some(sightings) = self.by_member.get_mut(&sid) {
            sightings.preference = Preference::Name;
        }
    }

    /// Forgets the addresses of `sid`, because one has led to another server. It may request a dial-back again.
    pub(crate) fn on_wrong_peer(&mut self, sid: Sid) {
        if let Some(sightings) = self.by_member.get_mut(&sid) {
            *sightings = Sightings {
                preference: Preference::Name,
                ..Sightings::default()
            };
        }
    }

    /// Leaves only the host name of `sid`.
    pub(crate) fn forget(&mut self, sid: Sid) {
        self.by_member.remove(&sid);
    }

    /// Forgets the servers that `config` does not list.
    pub(crate) fn retain_members(&mut self, config: &EnsembleConfig) {
        self.by_member.retain(|sid, _| config.member(*sid).is_some());
    }
}

/// Returns whether `host` is an IP address, with or without brackets, instead of a name.
fn is_ip_address(host: &str) -> bool {
    net::dns::literal(host).is_some()
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const MEMBER: Sid = Sid::new(1);
    const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));
    const OTHER_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 2));

    fn election_hint(hints: &AddressHints) -> Option<AddressHint> {
        hints.for_dial(MEMBER, MemberPort::Election, "one")
    }

    #[test]
    fn the_quorum_port_gets_a_hint_only_after_a_proof() {
        let mut hints = AddressHints::default();
        let fallback = Some(AddressHint::Fallback(ADDRESS));

        hints.on_dial_back_request(MEMBER, ADDRESS);
        assert_eq!(election_hint(&hints), fallback);
        assert_eq!(hints.for_dial(MEMBER, MemberPort::Quorum, "one"), None);

        hints.on_seen(MEMBER, ADDRESS);
        assert_eq!(hints.for_dial(MEMBER, MemberPort::Quorum, "one"), fallback);
        assert_eq!(hints.for_dial(MEMBER, MemberPort::Quorum, "[::1]"), None);
    }

    #[test]
    fn a_request_from_another_address_does_not_inherit_the_preference_for_a_proven_one() {
        let mut hints = AddressHints::default();
        hints.on_seen(MEMBER, ADDRESS);
        hints.prefer_hint(MEMBER);
        assert_eq!(election_hint(&hints), Some(AddressHint::Replacement(ADDRESS)));

        hints.on_dial_back_request(MEMBER, OTHER_ADDRESS);
        assert_eq!(election_hint(&hints), Some(AddressHint::Fallback(OTHER_ADDRESS)));
    }

    /// Regression: another TLS server had the old address. It won every race, and then failed the handshake.
    #[test]
    fn a_hint_is_dialled_alone_once_before_it_is_forgotten() {
        let mut hints = AddressHints::default();
        hints.on_dial_back_request(MEMBER, ADDRESS);
        hints.on_dial_failed(MEMBER, election_hint(&hints));
        hints.on_dial_back_request(MEMBER, ADDRESS);
        assert_eq!(election_hint(&hints), Some(AddressHint::Replacement(ADDRESS)));

        hints.on_dial_failed(MEMBER, election_hint(&hints));
        assert_eq!(election_hint(&hints), None);
    }

    /// Regression: a relay's address led back to the dialling member, sooner than the name of a distant member answered.
    #[test]
    fn the_address_of_a_relay_does_not_keep_overtaking_the_name() {
        let mut hints = AddressHints::default();
        hints.on_dial_back_request(MEMBER, Ipv4Addr::new(127, 0, 0, 6).into());
        assert_eq!(election_hint(&hints), None);

        hints.on_dial_back_request(MEMBER, ADDRESS);
        hints.on_wrong_peer(MEMBER);
        assert_eq!(election_hint(&hints), None);
        hints.on_dial_back_request(MEMBER, ADDRESS);
        assert_eq!(election_hint(&hints), Some(AddressHint::LastResort(ADDRESS)));

        hints.on_seen(MEMBER, ADDRESS);
        hints.prefer_name(MEMBER);
        hints.on_seen(MEMBER, ADDRESS);
        assert_eq!(election_hint(&hints), Some(AddressHint::LastResort(ADDRESS)));
    }
}

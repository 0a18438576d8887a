//! Finds the members of an ensemble and their client addresses, without a session and therefore without a leader.
//!
//! A Ringkeeper server responds to [`COMMAND`] with its server id and its member list. Other servers take it for
//! `srvr`. A member that was down or removed may have an old list, so the newest list among all responses is used.

use std::collections::BTreeMap;
use std::{io, iter};

use ids::Sid;
use zab::config::EnsembleConfig;

use crate::connect_string::Address;
use crate::four_letter::send_command_with;
use crate::members::client_address;
use crate::survey::{parse_member_list, survey};
use crate::transport;

/// The four-letter command `srvr` with an argument. The response is a line `serverId=N`, and the text of
/// `/zookeeper/config`.
pub const COMMAND: &str = "srvr members";
/// The maximum number of times that the listed members are queried. One of them may report a newer list with further
/// members, which are queried the next time.
const ROUNDS_MAX: usize = 3;

/// What the servers that were asked know about their ensemble.
#[derive(Debug, Default)]
pub struct Roster {
    /// The newest member list, if a server has reported one.
    pub list: Option<EnsembleConfig>,
    /// Every server that was asked, with its id if it has reported one.
    ids: BTreeMap<Address, Option<Sid>>,
}

impl Roster {
    /// Queries the id and the member list of each of `servers` that has not been queried before.
    pub async fn ask(&mut self, servers: &[Address]) {
        let unqueried: Vec<Address> = servers
            .iter()
            .filter(|server| !self.ids.contains_key(server))
            .cloned()
            .collect();
        let responses = survey(&unqueried, query_member_list).await;
        for (server, response) in unqueried.into_iter().zip(responses) {
            let Ok(Some((id, list))) = response else {
                self.ids.insert(server, None);
                continue;
            };
            self.ids.insert(server, Some(id));
            let newest_version = self.list.as_ref().map(EnsembleConfig::version);
            if newest_version.is_none_or(|newest| list.version() > newest) {
                self.list = Some(list);
            }
        }
    }

    /// Returns whether `server` has reported an id that is not in the member list.
    pub fn is_outsider(&self, server: &Address) -> bool {
        match (self.id_at(server), &self.list) {
            (Some(id), Some(list)) => list.member(id).is_none(),
            _ => false,
        }
    }

    /// Asks the listed members too, and returns the client address of each, or `None` if it is unknown. `named` are the
    /// servers that the user has named. A member without a client port in the list is assumed to use the port of the
    /// first named server. With TLS, that is assumed for every member.
    pub async fn locate(&mut self, named: &[Address]) -> Vec<(Sid, Option<Address>)> {
        for _ in 0..ROUNDS_MAX {
            let listed: Vec<Address> = self.listed(named).into_iter().map(|(_, address)| address).collect();
            self.ask(&listed).await;
        }
        self.assign(&self.listed(named), named)
    }

    /// Returns the id that the server at `address` has reported.
    fn id_at(&self, address: &Address) -> Option<Sid> {
        self.ids.get(address).copied().flatten()
    }

    /// Chooses an address for each listed member: one that has confirmed its id, its listed one, or a spare one.
    fn assign(&self, listed: &[(Sid, Address)], named: &[Address]) -> Vec<(Sid, Option<Address>)> {
        // The spare addresses are those that the user has named, that have reported no id, and that are not in the
        // list. ZooKeeper reports no id, so when several of its members share a host, they get that host's spare
        // addresses.
        let mut spare: Vec<&Address> = named.iter().filter(|address| self.id_at(address).is_none()).collect();
        spare.retain(|address| listed.iter().all(|(_, other)| other != *address));

        let mut assigned = Vec::new();
        for (index, (id, address)) in listed.iter().enumerate() {
            let mut candidates = iter::once(address).chain(named);
            let confirmed = candidates.find(|candidate| self.id_at(candidate) == Some(*id));
            // Members on one host can have the same assumed address, which belongs to at most one of them.
            let is_taken = self.id_at(address).is_some() || listed[..index].iter().any(|(_, other)| other == address);
            let found = match confirmed {
                Some(confirmed) => Some(confirmed),
                None if is_taken => spare.iter().copied().find(|other| other.host == address.host),
                None => Some(address),
            };
            spare.retain(|other| Some(*other) != found);
            assigned.push((*id, found.cloned()));
        }
        assigned
    }

    /// Returns the members of the newest list, with their listed or assumed client addresses.
    fn listed(&self, named: &[Address]) -> Vec<(Sid, Address)> {
        let (Some(list), Some(known)) = (&self.list, named.first()) else {
            return Vec::new();
        };

        list_addresses(list, known)
    }
}

fn query_member_list(server: &Address) -> io::Result<Option<(Sid, EnsembleConfig)>> {
    let response = send_command_with(server, COMMAND, transport::process_wide())?;
    Ok(response.as_deref().and_then(parse_member_list))
}

/// Returns the address at which this process reaches each member. With TLS, that is the secure address in its line, or
/// else the port of `known` on its host.
pub fn list_addresses(list: &EnsembleConfig, known: &Address) -> Vec<(Sid, Address)> {
    if transport::process_wide().is_some() {
        return secure_addresses(list, known);
    }
    let members = list.members().iter();
    members.map(|(id, spec)| (*id, client_address(spec, known))).collect()
}

fn secure_addresses(list: &EnsembleConfig, known: &Address) -> Vec<(Sid, Address)> {
    let mut listed = Vec::new();
    for (id, spec) in list.members() {
        let mut spec = spec.clone();
        let assumed = spec.client.map(|(host, _)| (host, known.port));
        spec.client = list.secure_clients().get(id).cloned().or(assumed);
        listed.push((*id, client_address(&spec, known)));
    }
    listed
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: `status --all --tls` asked every member on the port of the first.
    #[test]
    fn with_tls_a_member_is_reached_on_its_listed_secure_port_or_on_the_known_one() {
        let list = EnsembleConfig::parse("server.1=one:2888:3888;2181;2282\nserver.2=two:2888:3888;2181").unwrap();
        let known = Address {
            host: "two".into(),
            port: 2281,
        };

        let listed = secure_addresses(&list, &known);

        let names: Vec<String> = listed.iter().map(|(_, address)| address.to_string()).collect();
        assert_eq!(names, ["one:2282", "two:2281"]);
    }

    #[test]
    fn members_without_ids_on_one_host_get_the_named_ports_once() {
        let at = |host: &str, port| Address {
            host: host.into(),
            port,
        };
        let listed = [1, 2, 3].map(|id| (Sid::new(id), at("one", 2181)));
        let ports = |named: &[Address]| -> Vec<Option<u16>> {
            let assigned = Roster::default().assign(&listed, named);
            assigned.into_iter().map(|(_, address)| Some(address?.port)).collect()
        };

        assert_eq!(
            ports(&[at("one", 2181), at("one", 2182), at("one", 2183)]),
            [Some(2181), Some(2182), Some(2183)]
        );
        assert_eq!(
            ports(&[at("one", 2181), at("one", 2182), at("one", 2182)]),
            [Some(2181), Some(2182), None]
        );
        assert_eq!(ports(&[at("one", 2181), at("alias", 2181)]), [Some(2181), None, None]);
    }
}

//! Finds the members of an ensemble and their client addresses, without a session and therefore without a leader.
//!
//! A Ringkeeper server responds to [`COMMAND`] with its server id and its member list. Other servers take it for `srvr`.
//! A member that was down or removed may have an old list, so the newest list among all responses is used.

use std::collections::BTreeMap;
use std::io;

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
/// How often a newer list is followed to further members.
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
    /// Asks `servers`, unless they were asked before.
    pub async fn ask(&mut self, servers: &[Address]) {
        let new: Vec<Address> = servers
            .iter()
            .filter(|server| !self.ids.contains_key(server))
            .cloned()
            .collect();
        let responses = survey(&new, ask_one).await;
        for (server, response) in new.into_iter().zip(responses) {
            let (id, list) = response.ok().flatten().unzip();
            self.ids.insert(server, id);
            if list.as_ref().map(EnsembleConfig::version) > self.list.as_ref().map(EnsembleConfig::version) {
                self.list = list;
            }
        }
    }

    /// Returns whether `server` has reported an id that is not in the member list.
    pub fn is_outsider(&self, server: &Address) -> bool {
        let id = self.ids.get(server).copied().flatten();
        id.zip(self.list.as_ref())
            .is_some_and(|(id, list)| list.member(id).is_none())
    }

    /// Asks the listed members too, and returns the client address of each, or `None` if it is unknown. `named` are the
    /// servers that the user has named. A member without a client port in the list is assumed to use that of the first,
    /// and with TLS so is every member.
    pub async fn locate(&mut self, named: &[Address]) -> Vec<(Sid, Option<Address>)> {
        for _ in 0..ROUNDS_MAX {
            let listed: Vec<Address> = self.listed(named).into_iter().map(|(_, address)| address).collect();
            self.ask(&listed).await;
        }
        self.assign(&self.listed(named), named)
    }

    fn assign(&self, listed: &[(Sid, Address)], named: &[Address]) -> Vec<(Sid, Option<Address>)> {
        let id_at = |address: &Address| self.ids.get(address).copied().flatten();
        // ZooKeeper reports no id. Its members on one host get the other ports that the user has named for that host.
        let mut spare: Vec<&Address> = named.iter().filter(|address| id_at(address).is_none()).collect();
        spare.retain(|address| listed.iter().all(|(_, other)| other != *address));
        let locate = |(index, (id, address)): (usize, &(Sid, Address))| {
            let confirmed = [address]
                .into_iter()
                .chain(named)
                .find(|address| id_at(address) == Some(*id));
            // Members on one host can have the same assumed address, which belongs to at most one of them.
            let is_free = id_at(address).is_none() && listed[..index].iter().all(|(_, other)| other != address);
            let on_host = || spare.iter().copied().find(|other| other.host == address.host);
            let found = confirmed.or(is_free.then_some(address)).or_else(on_host);
            spare.retain(|other| Some(*other) != found);
            (*id, found.cloned())
        };
        listed.iter().enumerate().map(locate).collect()
    }

    fn listed(&self, named: &[Address]) -> Vec<(Sid, Address)> {
        let (Some(list), Some(known)) = (&self.list, named.first()) else {
            return Vec::new();
        };
        // The list has only plaintext ports.
        let tls_port = transport::process_wide().map(|_| known.port);
        let with_port = |address: Address| Address {
            port: tls_port.unwrap_or(address.port),
            ..address
        };
        list.members()
            .iter()
            .map(|(id, spec)| (*id, with_port(client_address(spec, known))))
            .collect()
    }
}

fn ask_one(server: &Address) -> io::Result<Option<(Sid, EnsembleConfig)>> {
    Ok(send_command_with(server, COMMAND, transport::process_wide())?
        .as_deref()
        .and_then(parse_member_list))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_without_ids_on_one_host_get_the_named_ports_once() {
        let at = |host: &str, port| Address {
            host: host.into(),
            port,
        };
        let listed = [1, 2, 3].map(|id| (Sid::new(id), at("one", 2181)));
        let ports = |named: &[Address]| -> Vec<Option<u16>> {
            Roster::default()
                .assign(&listed, named)
                .into_iter()
                .map(|(_, address)| Some(address?.port))
                .collect()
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

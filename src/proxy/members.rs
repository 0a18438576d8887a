//! Derives the member list from the configured servers and the ensemble's configuration.
//!
//! A configured server that is one of the ensemble's members keeps its spelling and weight. The other members are added,
//! and the other servers are removed. So is a name that stands for several members, which the members replace.
//!
//! Invariant: the configured servers are used unchanged until one of them is recognized as a member, because the
//! ensemble's own addresses may be unreachable from here. None is removed while a member's address is unknown, so the
//! list is never empty.

use std::collections::BTreeMap;
use std::net::IpAddr;

use client::connect_string::Address;
use client::members::client_address;
use zab::config::{EnsembleConfig, MemberSpec};

use crate::options::Server;

/// The addresses of host names. A name that cannot be resolved is missing.
pub type Hosts = BTreeMap<Box<str>, Vec<IpAddr>>;

/// What is known about the ensemble's members.
#[derive(Default)]
pub struct Membership {
    newest: Option<EnsembleConfig>,
    /// Whether a configured server has been a member.
    is_recognized: bool,
    /// Whether a configured server has had the client port that its member's line names.
    has_listed_ports: bool,
}

/// A member in the ensemble's configuration.
struct Member {
    address: Address,
    /// Whether its line names a client port.
    has_port: bool,
}

impl Membership {
    /// Records a configuration that a member has reported, unless it is older. Returns whether it is news.
    pub fn on_config(&mut self, text: &str) -> bool {
        let Ok(config) = EnsembleConfig::parse(text) else {
            return false;
        };
        let is_news = self
            .newest
            .as_ref()
            .is_none_or(|known| config.version() >= known.version() && config != *known);
        if is_news {
            self.newest = Some(config);
        }
        is_news
    }

    /// Returns the host names whose addresses [`Membership::list`] needs. Without a configuration there are none.
    pub fn hosts(&self, configured: &[Server]) -> Vec<Box<str>> {
        let listed = self
            .specs()
            .map(|spec| client_address(spec, &configured[0].address).host);
        let own = self
            .newest
            .iter()
            .flat_map(|_| configured)
            .map(|server| server.address.host.clone());
        listed.chain(own).collect()
    }

    /// Returns the members to use. `configured` is not empty. `uses_other_ports` is set if its addresses may be TLS or
    /// PROXY protocol ports, which the ensemble's configuration does not name.
    pub fn list(&mut self, configured: &[Server], uses_other_ports: bool, hosts: &Hosts) -> Vec<Server> {
        let first = &configured[0].address;
        let to_member = |spec: &MemberSpec| Member {
            address: client_address(spec, first),
            has_port: spec.client.is_some(),
        };
        let mut members: Vec<_> = self.specs().map(to_member).collect();
        let mut servers = configured.to_vec();
        // A member may list itself under a wildcard address, which here would mean the proxy's own host.
        members.retain(|member| !member.address.host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()));
        let mut is_complete = !members.is_empty() && members.len() == self.specs().count();
        let groups: Vec<_> = servers
            .extract_if(.., |server| is_group(&server.address, &members, hosts))
            .collect();
        let mut list = take_matches(&mut members, &mut servers, |member, server| {
            member.has_port && member.address.port == server.port && is_same_host(&member.address, server, hosts)
        });
        self.has_listed_ports |= !list.is_empty();
        let trusts_ports = self.has_listed_ports || !uses_other_ports;
        list.extend(take_matches(&mut members, &mut servers, |member, server| {
            !(member.has_port && trusts_ports) && is_same_host(&member.address, server, hosts)
        }));
        self.is_recognized |= !list.is_empty() || !groups.is_empty();
        if !self.is_recognized {
            return configured.to_vec();
        }
        let shared_port = configured
            .iter()
            .all(|server| server.address.port == first.port)
            .then_some(first.port);
        for Member { address, has_port } in members {
            match if has_port && trusts_ports {
                Some(address.port)
            } else {
                shared_port
            } {
                Some(port) => list.push(Server {
                    address: Address { port, ..address },
                    weight: 1,
                }),
                None => is_complete = false,
            }
        }
        // A name that cannot be resolved may be a member's.
        list.extend(
            servers
                .into_iter()
                .chain(groups)
                .filter(|server| !is_complete || !hosts.contains_key(&server.address.host)),
        );
        list
    }

    /// Returns whether the configuration has client addresses, which clients may then connect to.
    pub fn has_client_addresses(&self) -> bool {
        self.specs().any(|spec| spec.client.is_some())
    }

    fn specs(&self) -> impl Iterator<Item = &MemberSpec> {
        self.newest.iter().flat_map(|config| config.members().values())
    }
}

/// Removes the members and servers that match each other, and returns those servers.
fn take_matches(
    members: &mut Vec<Member>,
    servers: &mut Vec<Server>,
    is_match: impl Fn(&Member, &Address) -> bool,
) -> Vec<Server> {
    let is_member = |server: &mut Server| members.iter().any(|member| is_match(member, &server.address));
    let matched: Vec<_> = servers.extract_if(.., is_member).collect();
    members.retain(|member| !matched.iter().any(|server| is_match(member, &server.address)));
    matched
}

/// Returns whether a name has the addresses of several members' hosts, as a headless Kubernetes service does.
fn is_group(server: &Address, members: &[Member], hosts: &Hosts) -> bool {
    let mut matches = members
        .iter()
        .filter(|member| is_same_host(&member.address, server, hosts));
    matches
        .next()
        .is_some_and(|first| matches.any(|other| !is_same_host(&first.address, &other.address, hosts)))
}

fn is_same_host(one: &Address, other: &Address, hosts: &Hosts) -> bool {
    let addresses = |address: &Address| hosts.get(&address.host).into_iter().flatten();
    one.host.eq_ignore_ascii_case(&other.host) || addresses(one).any(|ip| addresses(other).any(|it| it == ip))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(config: &str, configured: &[&str]) -> Vec<String> {
        let address = |last: u8| IpAddr::from([10, 0, 0, last]);
        let hosts = [
            ("one", vec![address(1)]),
            ("two", vec![address(2)]),
            ("all", vec![address(1), address(2)]),
        ];
        let configured: Vec<Server> = configured
            .iter()
            .map(|text| text.parse().expect("an address"))
            .collect();
        let mut membership = Membership::default();
        assert!(membership.on_config(config));
        let list = membership.list(&configured, false, &hosts.map(|(name, all)| (name.into(), all)).into());
        let mut names: Vec<String> = list.iter().map(|server| server.address.to_string()).collect();
        names.sort();
        names
    }

    /// Regression: the proxy replaced the member with 0.0.0.0, and so connected to itself.
    #[test]
    fn a_member_that_lists_itself_under_a_wildcard_address_keeps_its_configured_name() {
        let config = "server.1=0.0.0.0:2888:3888;2181\nserver.2=two:2888:3888;2181";
        assert_eq!(list(config, &["one:2181", "two:2181"]), ["one:2181", "two:2181"]);
    }

    /// Regression: the name counted as one member, so the proxy had no other to move sessions to.
    #[test]
    fn a_name_for_all_members_is_replaced_by_them() {
        assert_eq!(
            list("server.1=one:2888:3888\nserver.2=two:2888:3888;2182", &["all:2181"]),
            ["one:2181", "two:2182"]
        );
    }
}

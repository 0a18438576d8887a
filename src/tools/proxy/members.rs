//! Derives the member list from the configured servers and the ensemble's configuration.
//!
//! A configured server that is one of the ensemble's members keeps its spelling and weight. The other members are
//! added, and the other servers are removed. A name that stands for several members is replaced by those members.
//!
//! Invariant: the configured servers are used unchanged until one of them is recognized as a member, because the
//! ensemble's own addresses may be unreachable from here. None is removed while a member's address is unknown, so the
//! list is never empty.

use std::collections::BTreeMap;
use std::net::IpAddr;

use client::connect_string::Address;
use client::members::client_address;
use ids::Sid;
use zab::config::{EnsembleConfig, MemberSpec};

use crate::options::Server;

/// The addresses of host names. A name that cannot be resolved is missing.
pub(crate) type Hosts = BTreeMap<Box<str>, Vec<IpAddr>>;

/// What is known about the ensemble's members.
#[derive(Default)]
pub(crate) struct Membership {
    newest: Option<EnsembleConfig>,
    /// Whether a configured server has ever been recognized as one of the ensemble's members. Until then, the
    /// configured servers are used unchanged.
    is_recognized: bool,
    /// Whether a configured server has ever matched a member by both host and client port. That shows that the proxy
    /// uses the ports in the `server.N` lines, and not separate TLS or PROXY protocol ports.
    has_listed_ports: bool,
    /// Whether a configured server has ever matched a member by both host and secure client port. The members' other
    /// client ports are then of no use.
    uses_secure_ports: bool,
}

/// A member in the ensemble's configuration.
struct Member {
    address: Address,
    /// Whether the member's `server.N` line names the kind of port that the proxy uses. If not, the port in `address` is
    /// of no use.
    has_port: bool,
}

impl Membership {
    /// Records a configuration that a member has reported, unless it is older. Returns whether it is new.
    pub(crate) fn on_config(&mut self, text: &str) -> bool {
        let Ok(config) = EnsembleConfig::parse(text) else {
            return false;
        };
        let is_new = self
            .newest
            .as_ref()
            .is_none_or(|known| config.version() >= known.version() && config != *known);
        if is_new {
            self.newest = Some(config);
        }
        is_new
    }

    /// Returns the host names whose addresses [`Membership::list`] needs. Without a configuration there are none.
    pub(crate) fn hosts(&self, configured: &[Server]) -> Vec<Box<str>> {
        if self.newest.is_none() {
            return Vec::new();
        }
        let first = &configured[0].address;
        let listed = self.specs().map(|spec| client_address(spec, first).host);
        let secure = self.secure_addresses(first).map(|address| address.host);
        let own = configured.iter().map(|server| server.address.host.clone());
        listed.chain(secure).chain(own).collect()
    }

    /// Returns the members to use. `configured` is not empty. `uses_other_ports` is set if its addresses may be TLS or
    /// PROXY protocol ports, which the ensemble's configuration need not name.
    pub(crate) fn list(&mut self, configured: &[Server], uses_other_ports: bool, hosts: &Hosts) -> Vec<Server> {
        if configured
            .iter()
            .any(|server| self.is_secure_port(&server.address, hosts))
        {
            self.uses_secure_ports = true;
        }
        let first = &configured[0].address;
        let mut members = self.reachable_members(first);
        // Whether the address of every member is known.
        let mut is_complete = !members.is_empty() && members.len() == self.specs().count();
        let mut servers = configured.to_vec();
        let names_several = |server: &mut Server| is_group(&server.address, &members, hosts);
        let groups: Vec<_> = servers.extract_if(.., names_several).collect();

        // Match the configured servers with members, first by host and port. Then match by host alone, for members
        // whose line has no client port, or whose listed port may not be the one that the proxy uses.
        let mut list = take_matches(&mut members, &mut servers, |member, server| {
            member.has_port && member.address.port == server.port && is_same_host(&member.address, server, hosts)
        });
        if !list.is_empty() {
            self.has_listed_ports = true;
        }
        let trusts_ports = self.has_listed_ports || !uses_other_ports;
        let has_usable_port = |member: &Member| member.has_port && trusts_ports;
        let matched_by_host = take_matches(&mut members, &mut servers, |member, server| {
            !has_usable_port(member) && is_same_host(&member.address, server, hosts)
        });
        list.extend(matched_by_host);
        if !list.is_empty() || !groups.is_empty() {
            self.is_recognized = true;
        }
        if !self.is_recognized {
            return configured.to_vec();
        }

        // Add the other members. One without a usable port gets the port that all configured servers have.
        let shared_port = shared_port(configured);
        for member in members {
            let port = if has_usable_port(&member) {
                Some(member.address.port)
            } else {
                shared_port
            };
            match port {
                Some(port) => list.push(member.into_server(port)),
                None => is_complete = false,
            }
        }

        // Keep the unrecognized servers that may be members.
        for server in servers.into_iter().chain(groups) {
            // A name that cannot be resolved may be a member's.
            let is_resolved = hosts.contains_key(&server.address.host);
            if !is_complete || !is_resolved {
                list.push(server);
            }
        }
        list
    }

    /// Returns whether the configuration has client addresses, which clients may then connect to.
    pub(crate) fn has_client_addresses(&self) -> bool {
        self.specs().any(|spec| spec.client.is_some())
    }

    /// Returns the members in the configuration. One without a client port gets that of `known`.
    fn reachable_members(&self, known: &Address) -> Vec<Member> {
        let mut members = Vec::new();
        for (id, spec) in self.newest.iter().flat_map(EnsembleConfig::members) {
            let member = match self.secure_address(*id, known) {
                Some(address) if self.uses_secure_ports => Member {
                    address,
                    has_port: true,
                },
                _ => Member {
                    address: client_address(spec, known),
                    has_port: spec.client.is_some() && !self.uses_secure_ports,
                },
            };
            // A member may list itself under a wildcard address, which here would mean the proxy's own host.
            let is_wildcard = member.address.host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
            if !is_wildcard {
                members.push(member);
            }
        }
        members
    }

    /// Returns whether a member's line has `server` as its secure client address.
    fn is_secure_port(&self, server: &Address, hosts: &Hosts) -> bool {
        self.secure_addresses(server)
            .any(|listed| listed.port == server.port && is_same_host(&listed, server, hosts))
    }

    fn specs(&self) -> impl Iterator<Item = &MemberSpec> {
        self.newest.iter().flat_map(|config| config.members().values())
    }

    fn secure_addresses(&self, known: &Address) -> impl Iterator<Item = Address> {
        let ids = self.newest.iter().flat_map(|config| config.members().keys());
        ids.filter_map(move |id| self.secure_address(*id, known))
    }

    /// Returns the secure client address in a member's line.
    fn secure_address(&self, id: Sid, known: &Address) -> Option<Address> {
        let config = self.newest.as_ref()?;
        let spec = MemberSpec {
            client: Some(config.secure_clients().get(&id)?.clone()),
            ..config.member(id)?.clone()
        };
        Some(client_address(&spec, known))
    }
}

impl Member {
    /// Returns the server at this member's host and `port`, with the default weight.
    fn into_server(self, port: u16) -> Server {
        Server {
            address: Address { port, ..self.address },
            weight: 1,
        }
    }
}

/// Returns the port of the servers, if they all have the same.
fn shared_port(servers: &[Server]) -> Option<u16> {
    let port = servers.first()?.address.port;
    servers.iter().all(|server| server.address.port == port).then_some(port)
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
    let Some(first) = matches.next() else { return false };
    matches.any(|other| !is_same_host(&first.address, &other.address, hosts))
}

/// Returns whether two hosts have the same name, or an IP address in common.
fn is_same_host(left: &Address, right: &Address, hosts: &Hosts) -> bool {
    if left.host.eq_ignore_ascii_case(&right.host) {
        return true;
    }
    match (hosts.get(&left.host), hosts.get(&right.host)) {
        (Some(left), Some(right)) => left.iter().any(|ip| right.contains(ip)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT_PORTS: bool = false;

    fn list(config: &str, configured: &[&str]) -> Vec<String> {
        let address = |last: u8| IpAddr::from([10, 0, 0, last]);
        let hosts = Hosts::from([
            ("one".into(), vec![address(1)]),
            ("two".into(), vec![address(2)]),
            ("all".into(), vec![address(1), address(2)]),
        ]);
        let configured: Vec<Server> = configured
            .iter()
            .map(|text| text.parse().expect("an address"))
            .collect();
        let mut membership = Membership::default();
        assert!(membership.on_config(config));

        let list = membership.list(&configured, CLIENT_PORTS, &hosts);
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

    /// Regression: the proxy tried the other members on the port of the configured one.
    #[test]
    fn members_are_reached_on_the_kind_of_port_that_is_configured() {
        let config = "server.1=one:2888:3888;2181;2281\nserver.2=two:2888:3888;2182;2282";
        assert_eq!(list(config, &["one:2281"]), ["one:2281", "two:2282"]);
        assert_eq!(list(config, &["one:2181"]), ["one:2181", "two:2182"]);
    }

    #[test]
    fn a_member_without_a_listed_secure_port_is_assumed_to_have_the_configured_one() {
        let config = "server.1=one:2888:3888;;2281\nserver.2=private:2888:3888;two:2182";
        assert_eq!(list(config, &["one:2281"]), ["one:2281", "two:2281"]);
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

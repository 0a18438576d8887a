//! The list of addresses that a pool checks and uses: the members, and the fallbacks while none of them is in step.
//!
//! The fallbacks are the entries of `--server`, because the members may have moved to addresses that only those lead
//! to. A host name can stand for several members, but its connections all reach the same one. Each of its IP addresses
//! therefore becomes a fallback too, under a *pinned* name such as `zk:2181/10.0.0.1`. The host name stays part of it,
//! because TLS verifies that.

use std::io;
use std::net::IpAddr;

use client::connect_string::Address;

use crate::members::Hosts;
use crate::options::Server;

/// The most IP addresses of one host name that are pinned. Each needs a health connection on every thread.
const PINNED_MAX: usize = 16;
/// Separates the host name and port of a pinned name from its IP address.
const PIN_SEPARATOR: char = '/';

/// The names that the pool may use, with their weights.
#[derive(Default, PartialEq, Eq)]
pub(crate) struct MemberList {
    entries: Vec<(String, u32)>,
    /// The index in `entries` of the first fallback. All later entries are fallbacks too.
    first_fallback: usize,
}

impl MemberList {
    /// Lists `members`, without fallbacks.
    pub(crate) fn new(members: &[Server]) -> MemberList {
        let entry = |member: &Server| (member.address.to_string(), member.weight);
        MemberList {
            entries: members.iter().map(entry).collect(),
            first_fallback: members.len(),
        }
    }

    /// Adds the `configured` servers as fallbacks, and returns one name for each address that they lead to.
    pub(crate) fn add_fallbacks(&mut self, configured: &[Server], hosts: &Hosts) -> Vec<String> {
        let mut addresses = Vec::new();
        for server in configured {
            let name = server.address.to_string();
            // Among several entries, one that is in the member list stands for one host, which may have several
            // interfaces.
            let is_one_host = configured.len() > 1 && self.contains(&name);
            let mut names = pinned_names(&server.address, hosts);
            if is_one_host || names.len() < 2 {
                names = vec![name.clone()];
            }

            self.add(&name, server.weight);
            for name in &names {
                self.add(name, server.weight);
            }
            addresses.extend(names);
        }
        addresses
    }

    /// Returns the names with their weights.
    pub(crate) fn weighted(&self) -> Vec<(&str, u32)> {
        let entries = self.entries.iter();
        entries.map(|(name, weight)| (name.as_str(), *weight)).collect()
    }

    /// Returns whether `name` is one of the fallbacks.
    pub(crate) fn is_fallback(&self, name: &str) -> bool {
        let fallbacks = &self.entries[self.first_fallback..];
        fallbacks.iter().any(|(fallback, _)| fallback == name)
    }

    fn contains(&self, name: &str) -> bool {
        self.entries.iter().any(|(listed, _)| listed == name)
    }

    fn add(&mut self, name: &str, weight: u32) {
        if !self.contains(name) {
            self.entries.push((name.to_owned(), weight));
        }
    }
}

/// Splits a name from a [`MemberList`] into its host and port, and the IP address to which it is pinned.
pub(crate) fn split_name(name: &str) -> io::Result<(Address, Option<IpAddr>)> {
    let (address, pinned) = match name.split_once(PIN_SEPARATOR) {
        Some((address, ip)) => (address, Some(ip.parse().map_err(io::Error::other)?)),
        None => (name, None),
    };
    Ok((address.parse().map_err(io::Error::other)?, pinned))
}

/// Returns a pinned name for each IP address of a host, in a stable order. It uses only the family of the first
/// address, which is the last one that has worked, because a server may have an address in each family.
fn pinned_names(address: &Address, hosts: &Hosts) -> Vec<String> {
    let mut ips = hosts.get(&address.host).cloned().unwrap_or_default();
    let is_ipv6 = ips.first().is_some_and(IpAddr::is_ipv6);
    ips.retain(|ip| ip.is_ipv6() == is_ipv6);
    ips.sort_unstable();
    ips.dedup();
    ips.truncate(PINNED_MAX);
    ips.iter().map(|ip| format!("{address}{PIN_SEPARATOR}{ip}")).collect()
}

#[cfg(test)]
mod tests {
    use std::net::Ipv6Addr;

    use super::*;

    /// Returns the addresses that the `configured` servers lead to.
    fn addresses(members: &[&str], configured: &[&str]) -> Vec<String> {
        let ip = |last: u8| IpAddr::from([10, 0, 0, last]);
        let hosts = Hosts::from([
            ("all".into(), vec![ip(2), ip(1), Ipv6Addr::LOCALHOST.into()]),
            ("dual".into(), vec![ip(3), Ipv6Addr::LOCALHOST.into()]),
            ("many".into(), (1..100).map(ip).collect()),
        ]);
        let servers = |names: &[&str]| -> Vec<Server> { names.iter().map(|name| name.parse().unwrap()).collect() };
        MemberList::new(&servers(members)).add_fallbacks(&servers(configured), &hosts)
    }

    #[test]
    fn each_address_of_a_name_for_several_members_counts() {
        let pinned = ["all:1/10.0.0.1", "all:1/10.0.0.2"];
        assert_eq!(addresses(&["old:1"], &["all:1"]), pinned);
        assert_eq!(addresses(&["all:1"], &["all:1"]), pinned);
        assert_eq!(addresses(&["old:1"], &["many:1"]).len(), PINNED_MAX);

        let (address, ip) = split_name(pinned[0]).unwrap();
        assert_eq!(address.to_string(), "all:1");
        assert_eq!(ip, Some(IpAddr::from([10, 0, 0, 1])));
    }

    #[test]
    fn a_name_of_one_host_counts_once() {
        assert_eq!(addresses(&["old:1"], &["dual:1", "unknown:1"]), ["dual:1", "unknown:1"]);
        assert_eq!(addresses(&["all:1", "b:1"], &["all:1", "b:1"]), ["all:1", "b:1"]);
    }
}

//! Determines the client port and its addresses, from `clientPort` and `clientPortAddress` or from this server's
//! `server.N` line.
//!
//! For a host name, the server listens on all of its addresses, because clients may try any of them. ZooKeeper listens
//! only on the first.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::path::Path;

use crate::members::ServerLine;
use crate::origin::Origin;
use crate::settings::Settings;

/// The client port of a server that has no zoo.cfg.
const DEFAULT_PORT: u16 = 2181;
/// The value of a port setting that means "not set".
pub(super) const NO_PORT: u16 = 0;

/// Returns the listen addresses (empty for all interfaces) and the port. Conflicting settings are added to the
/// problems.
pub(super) fn build(settings: &mut Settings, file: Option<&Path>, own_line: Option<&ServerLine>) -> (Vec<IpAddr>, u16) {
    let port: u16 = settings.int_if_set("clientPort").unwrap_or(NO_PORT);
    let host = settings.text_if_set("clientPortAddress");
    let origin = settings.origin("clientPortAddress");
    let addresses = resolve(settings, &origin, "clientPortAddress", host.as_deref());

    if let Some(line) = own_line
        && let Some((listed_host, listed_port)) = &line.member.client
    {
        let key = format!("server.{}", line.member.sid.to_u64());
        let listed_addresses = resolve(settings, &line.origin, &key, listed_host.as_deref());
        let shares_address = addresses.is_empty() || addresses.iter().any(|address| listed_addresses.contains(address));
        let agrees_with_list = port == *listed_port && shares_address;
        if port != NO_PORT && !agrees_with_list {
            let text = if port == *listed_port {
                format!(
                    "found {port}, but clientPortAddress differs from the client address in {key}; remove \
                     clientPortAddress"
                )
            } else {
                format!("found {port}, but {key} has the client port {listed_port}; remove clientPort")
            };
            settings.problem("clientPort", text);
        }

        settings.resolve_from("clientPort", listed_port, line.origin.clone());
        settings.resolve_from("clientPortAddress", describe(&listed_addresses), line.origin.clone());
        return (listed_addresses, *listed_port);
    }

    let is_tls_only = file.is_some() && host.is_none() && settings.is_on("secureClientPort");
    let port = if port == NO_PORT && !is_tls_only {
        default_port(settings, file, host.is_some())
    } else {
        port
    };
    settings.resolve("clientPort", port);
    settings.resolve("clientPortAddress", describe(&addresses));
    (addresses, port)
}

/// Returns the default port. A missing port is a problem unless the server runs without a zoo.cfg.
fn default_port(settings: &mut Settings, file: Option<&Path>, has_address: bool) -> u16 {
    if has_address && file.is_some() {
        settings.problem("clientPortAddress", "is set, but clientPort is not");
    } else if let Some(file) = file {
        let text = format!(
            "is not set in {}, so no client could connect; allowed: a port, as in clientPort=2181",
            file.display()
        );
        settings.missing("clientPort", text);
    }
    DEFAULT_PORT
}

fn describe(addresses: &[IpAddr]) -> String {
    match addresses {
        [] => "all".to_owned(),
        some => some.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(", "),
    }
}

/// Resolves a host to all its addresses, IPv4 first. No host or a wildcard address gives an empty list, which means all
/// interfaces.
pub(super) fn resolve(settings: &mut Settings, origin: &Origin, key: &str, host: Option<&str>) -> Vec<IpAddr> {
    let Some(host) = host else { return Vec::new() };
    if host.is_empty() {
        let text = "is empty, which means loopback only, as in ZooKeeper; remove the line to listen on all addresses";
        settings.warning_at(origin, key, text);
        return vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
    }

    listen_addresses(host).unwrap_or_else(|| {
        let text = format!("found {host:?}; allowed: an address or name of this host");
        settings.problem_at(origin, key, text);
        Vec::new()
    })
}

/// Returns all addresses of `host`, IPv4 first, or `None` if it is unknown. A wildcard address gives an empty list, which
/// means all interfaces. This function blocks.
pub fn listen_addresses(host: &str) -> Option<Vec<IpAddr>> {
    let bare = bare_host(host);
    let found: BTreeSet<IpAddr> = if let Ok(address) = bare.parse() {
        BTreeSet::from([address])
    } else if let Ok(addresses) = (bare, 0).to_socket_addrs() {
        addresses.map(|address| address.ip()).collect()
    } else {
        BTreeSet::new()
    };

    if found.is_empty() {
        return None;
    }
    // In ZooKeeper, 0.0.0.0 means all addresses, including IPv6.
    if found.iter().any(IpAddr::is_unspecified) {
        Some(Vec::new())
    } else {
        Some(found.into_iter().collect())
    }
}

/// Removes the brackets of an IPv6 address, and removes the `%zone` unless the address is link-local. Java writes the
/// loopback address as `::1%lo`, but the resolver accepts an interface's name only after a link-local address.
fn bare_host(host: &str) -> &str {
    let host = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'))
        .unwrap_or(host);
    let needs_no_zone = |address: &str| address.parse::<Ipv6Addr>().is_ok_and(|ip| !ip.is_unicast_link_local());
    match host.split_once('%') {
        Some((address, _zone)) if needs_no_zone(address) => address,
        _ => host,
    }
}

/// Resolves the address that the two settings give. Warns and returns `None` if the host is unknown.
pub(super) fn socket_address(settings: &mut Settings, host_key: &str, port_key: &str) -> Option<SocketAddr> {
    let host = settings.text(host_key);
    let port: u16 = settings.int(port_key);
    let bare = bare_host(&host);
    let found = match bare.parse::<IpAddr>() {
        Ok(address) => Some(SocketAddr::new(address, port)),
        Err(_) => (bare, port).to_socket_addrs().ok().and_then(|mut all| all.next()),
    };

    if found.is_none() {
        settings.warning(
            host_key,
            format!("cannot resolve {host:?}, so the port is not opened; allowed: an address or name of this host"),
        );
    }
    found
}

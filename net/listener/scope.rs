//! Finds the interface of a link-local IPv6 address. The kernel needs it to bind the address, but the configuration's
//! `IpAddr` cannot hold it.

use std::net::{Ipv6Addr, SocketAddr};
use std::{fs, io};

/// The host's IPv6 addresses. Each line starts with an address and the index of its interface, both in hexadecimal.
const ADDRESSES_PATH: &str = "/proc/net/if_inet6";

/// Adds the interface to a link-local address that has none. Other addresses are returned unchanged.
pub(super) fn with_interface(mut address: SocketAddr) -> io::Result<SocketAddr> {
    if let SocketAddr::V6(address) = &mut address
        && address.ip().is_unicast_link_local()
        && address.scope_id() == 0
    {
        let table = fs::read_to_string(ADDRESSES_PATH).unwrap_or_default();
        address.set_scope_id(interface_of(*address.ip(), &table)?);
    }
    Ok(address)
}

/// Returns the index of the only interface that has `address` in `table`, the contents of [`ADDRESSES_PATH`].
fn interface_of(address: Ipv6Addr, table: &str) -> io::Result<u32> {
    let index_in = |line: &str| {
        let mut words = line.split_whitespace();
        let listed = u128::from_str_radix(words.next()?, 16).ok()?;
        let index = u32::from_str_radix(words.next()?, 16).ok()?;
        (listed == address.to_bits()).then_some(index)
    };
    let indexes: Vec<u32> = table.lines().filter_map(index_in).collect();
    match indexes[..] {
        [index] => Ok(index),
        _ => Err(io::Error::other(format!(
            "{} interfaces have the link-local address {address}; use an address that exactly one has",
            indexes.len()
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = "00000000000000000000000000000001 01 80 10 80       lo\n\
                         fe800000000000000000000000000001 02 40 20 80     eth0\n\
                         fe800000000000000000000000000001 03 40 20 80     eth1\n\
                         fe800000000000000000000000000002 1a 40 20 80     eth2\n";

    #[test]
    fn an_address_must_be_on_exactly_one_interface() {
        let found = |address: &str| interface_of(address.parse().unwrap(), TABLE).ok();
        assert_eq!(found("fe80::1"), None, "two interfaces have it");
        assert_eq!(found("fe80::2"), Some(0x1a));
        assert_eq!(found("fe80::3"), None, "no interface has it");
    }
}

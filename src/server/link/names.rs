//! Resolves host names with the system's blocking resolver, on separate threads.
//!
//! IPv4 addresses come before IPv6, as in Java, so that a member listens where Java members expect it. Results are not
//! cached, because the addresses of members can change.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

use runtime::blocking::ThreadPool;

use super::reason;

/// Concurrent calls to the resolver, or to Kerberos. A call can hang long after its caller has timed out.
pub(super) const BLOCKING_CALLS_MAX: usize = 32;

/// The resolver of one executor.
#[derive(Debug)]
pub(super) struct Resolver(ThreadPool);

impl Default for Resolver {
    fn default() -> Resolver {
        Resolver(ThreadPool::parallel("names", BLOCKING_CALLS_MAX))
    }
}

impl Resolver {
    /// Returns at least one address for `host`. It may also be an IP address, with or without brackets.
    ///
    /// # Errors
    /// The lookup failed or found no address.
    ///
    /// # Cancel safety
    /// If cancelled, the lookup keeps running and its result is discarded.
    pub(super) async fn resolve(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, Box<str>> {
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        if let Ok(address) = host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(address, port)]);
        }
        let host = host.to_owned();
        let found = self.0.run(move || look_up(&host, port)).await;
        found.map_err(|error| format!("cannot resolve the host name: {error}"))?
    }

    /// Returns the name that reverse DNS has for `address`, if that name also resolves to `address`.
    ///
    /// The owner of an address controls its reverse record, so the record alone proves nothing.
    pub(super) async fn confirmed_name(&self, address: IpAddr) -> Option<String> {
        let name = self.0.run(move || dns_lookup::lookup_addr(&address)).await.ok()?.ok()?;
        // The resolver parses a name that looks like an address, instead of confirming it.
        (name.parse::<IpAddr>().is_err() && self.has_address(&name, address).await).then_some(name)
    }

    /// Whether `host` resolves to `address`.
    pub(super) async fn has_address(&self, host: &str, address: IpAddr) -> bool {
        self.resolve(host, 0).await.is_ok_and(|found| found.iter().any(|found| found.ip() == address))
    }
}

fn look_up(host: &str, port: u16) -> Result<Vec<SocketAddr>, Box<str>> {
    let found = (host, port).to_socket_addrs().map_err(|error| reason::of_lookup(&error))?;
    let mut addresses: Vec<SocketAddr> = found.collect();
    addresses.sort_by_key(SocketAddr::is_ipv6);
    if addresses.is_empty() { Err("no such host name: it has no address".into()) } else { Ok(addresses) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::Executor;

    fn resolved(host: &str) -> Result<Vec<SocketAddr>, Box<str>> {
        Executor::new(None).unwrap().run(async { Resolver::default().resolve(host, 7).await })
    }

    #[test]
    fn addresses_need_no_look_up() {
        assert_eq!(resolved("10.1.2.3"), Ok(vec!["10.1.2.3:7".parse().unwrap()]));
        assert_eq!(resolved("::1"), Ok(vec!["[::1]:7".parse().unwrap()]));
        assert_eq!(resolved("[::1]"), Ok(vec!["[::1]:7".parse().unwrap()]));
    }

    #[test]
    fn names_are_looked_up_ipv4_first() {
        let addresses = resolved("localhost").unwrap();
        assert_eq!(addresses[0], "127.0.0.1:7".parse().unwrap());
    }

    #[test]
    fn an_invalid_host_name_is_an_error() {
        let reason = resolved("a name\0with a nul").unwrap_err();
        assert!(reason.starts_with("no such host name"), "{reason}");
    }
}

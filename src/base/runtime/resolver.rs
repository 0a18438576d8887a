//! Calls the system's resolver, or the simulator's. Each call blocks, and nothing is cached.

use std::io;
use std::net::{IpAddr, SocketAddr};

use dns_lookup::{AddrInfoHints, LookupErrorKind};

use crate::environment;
pub use crate::lookup_error::LookupError;

/// `dns_lookup` writes this before the resolver's own message.
const MESSAGE_PREFIX: &str = "failed to lookup address information: ";

/// Looks up the addresses of a host, with port 0.
///
/// # Errors
/// The resolver fails, or does not know the name.
pub fn addresses(host: &str) -> Result<Vec<SocketAddr>, LookupError> {
    if let Some(environment) = environment::current() {
        let ips = environment.resolve(host)?;
        return Ok(ips.into_iter().map(|ip| SocketAddr::new(ip, 0)).collect());
    }

    // Without a socket type, each address is returned once for every type.
    let hints = AddrInfoHints {
        socktype: libc::SOCK_STREAM,
        ..AddrInfoHints::default()
    };
    let entries = dns_lookup::getaddrinfo(Some(host), None, Some(hints)).map_err(classify)?;
    // An entry is an error if it is neither IPv4 nor IPv6.
    Ok(entries.flatten().map(|entry| entry.sockaddr).collect())
}

/// Looks up the name of an address in the system's resolver. The simulator has no reverse lookups.
///
/// # Errors
/// The resolver fails, or knows no name.
pub fn host_name(address: IpAddr) -> Result<String, LookupError> {
    let flags = libc::NI_NAMEREQD | libc::NI_NUMERICSERV;
    let (name, _service) = dns_lookup::getnameinfo(&SocketAddr::new(address, 0), flags).map_err(classify)?;
    Ok(name)
}

fn classify(error: dns_lookup::LookupError) -> LookupError {
    let kind = error.kind();
    let detail = io::Error::from(error).to_string().replace(MESSAGE_PREFIX, "");
    match kind {
        LookupErrorKind::Again | LookupErrorKind::System => LookupError::Unavailable(detail),
        _ => LookupError::NoSuchHost(detail),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_name_differs_from_an_outage() {
        let error_for = |code| classify(dns_lookup::LookupError::new(code));

        assert_eq!(
            error_for(libc::EAI_NONAME),
            LookupError::NoSuchHost("Name or service not known".to_owned())
        );
        assert!(matches!(error_for(libc::EAI_AGAIN), LookupError::Unavailable(_)));
        assert!(matches!(error_for(libc::EAI_SYSTEM), LookupError::Unavailable(_)));
    }
}

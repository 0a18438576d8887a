//! The check of the `Host` header against DNS rebinding.
//!
//! A web site can point its own name at this server, and then read the admin port through a visitor's browser. Its
//! requests carry the site's name, so the server answers only to names that it knows.

use std::net::IpAddr;

use config::Config;

/// Whether a `Host` header is an IP address or a name of this server.
pub(super) fn is_known(host: &str, config: &Config) -> bool {
    let name = without_port(host);
    let name = name.strip_suffix('.').unwrap_or(name);
    let is_name = |known: &str| known.eq_ignore_ascii_case(name);

    let is_address = name.parse::<IpAddr>().is_ok();
    let is_own = is_name("localhost") || rustix::system::uname().nodename().to_str().is_ok_and(is_name);
    let mut members = config.membership.iter().flat_map(|membership| &membership.members);
    let is_member = members.any(|member| is_name(&member.host));
    let patterns = &config.local.admin.host_names;
    let is_configured = patterns.iter().any(|pattern| matches(pattern, name));
    is_address || is_own || is_member || is_configured
}

/// Whether a `Host` header is a name without a domain.
pub(super) fn is_single_label(host: &str) -> bool {
    let name = without_port(host);
    !name.is_empty() && !name.contains('.')
}

/// Returns the name or address in a `Host` header, without the port and the brackets of an IPv6 address.
pub(super) fn without_port(host: &str) -> &str {
    match host.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, _)) => address,
        None => host.split(':').next().unwrap_or_default(),
    }
}

/// A pattern is a name, `*.DOMAIN` for every name in a domain, or `*` for every name.
fn matches(pattern: &str, name: &str) -> bool {
    match pattern.strip_prefix('*') {
        Some(suffix) if suffix.is_empty() || suffix.starts_with('.') => {
            name.to_ascii_lowercase().ends_with(&suffix.to_ascii_lowercase())
        }
        _ => pattern.eq_ignore_ascii_case(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::Define;

    #[test]
    fn only_addresses_and_configured_names_are_known() {
        let names = Define::parse("ringkeeper.admin.hostNames=zk.example, *.svc.example");
        let config = config::load(None, &[names]).unwrap().config;
        for host in [
            "127.0.0.1:8080",
            "[::1]:8080",
            "LocalHost.:8080",
            "10.0.0.7",
            "ZK.example:80",
            "a.b.svc.example",
        ] {
            assert!(is_known(host, &config), "{host}");
        }
        for host in [
            "rebound.example:8080",
            "127.0.0.1.example",
            "",
            "[::1",
            "localhost.example",
            "xsvc.example",
        ] {
            assert!(!is_known(host, &config), "{host}");
        }
    }
}

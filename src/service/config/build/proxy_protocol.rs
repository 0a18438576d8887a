//! Builds the settings of the PROXY protocol port.

use std::net::IpAddr;

use ipnet::IpNet;

use super::list_setting;
use crate::proxy_protocol::ProxyProtocol;
use crate::settings::Settings;

const PORT: &str = "ringkeeper.proxyProtocolPort";
const SENDERS: &str = "ringkeeper.proxyProtocolSenders";
const ALLOWED: &str = "IP addresses and CIDR blocks separated by commas, as in 10.0.0.5,10.1.0.0/24,2001:db8::/64";

/// Builds the port and its trusted senders. The port must differ from the other client ports.
pub(super) fn build(settings: &mut Settings, client_port: u16) -> ProxyProtocol {
    let port: Option<u16> = settings.int_over_zero(PORT);
    let listed = list_setting(settings, SENDERS);
    if port.is_some() && listed.is_empty() {
        let text = format!("needs {SENDERS}, which lists the trusted load balancers: {ALLOWED}");
        settings.problem(PORT, text);
    } else if port.is_none() && !listed.is_empty() {
        settings.warning(SENDERS, format!("has no effect, because {PORT} is not set"));
    }

    let others = [
        ("clientPort", Some(client_port)),
        ("secureClientPort", settings.int_if_set("secureClientPort")),
    ];
    if let Some(port) = port
        && let Some((other, _)) = others.iter().find(|(_, other)| *other == Some(port))
    {
        settings.problem(
            PORT,
            format!("found {port}, which is also {other}; allowed: a port of its own"),
        );
    }

    let mut senders = Vec::new();
    for text in listed {
        match parse_sender(&text) {
            Ok(block) => senders.push(block),
            Err(allowed) => settings.problem(SENDERS, format!("found {text:?}; allowed: {allowed}")),
        }
    }

    if let Some(all) = senders.iter().find(|block| block.prefix_len() == 0) {
        let text = format!("contains {all}, so any host can claim any identity; list only your load balancers");
        settings.warning(SENDERS, text);
    }
    ProxyProtocol { port, senders }
}

/// Why a text is not a sender. The message describes what is allowed instead.
#[derive(Debug, thiserror::Error)]
enum SenderError {
    #[error("{ALLOWED}")]
    Malformed,
    /// A block such as `10.0.0.5/8` may mean one host or a whole network.
    #[error("{} for one host, or {} for the network", .0.addr(), .0.trunc())]
    Ambiguous(IpNet),
}

/// Parses an address or a CIDR block.
fn parse_sender(text: &str) -> Result<IpNet, SenderError> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return Ok(address.to_canonical().into());
    }
    let block: IpNet = text.parse().map_err(|_| SenderError::Malformed)?;
    if block != block.trunc() {
        return Err(SenderError::Ambiguous(block));
    }
    Ok(block)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Define, LoadError, LoadedConfig, load};

    fn loaded(port: u16, senders: &str) -> Result<LoadedConfig, LoadError> {
        let port = Define::parse(&format!("{PORT}={port}"));
        let senders = Define::parse(&format!("{SENDERS}={senders}"));
        load(None, &[port, senders])
    }

    #[test]
    fn senders_are_addresses_and_blocks_of_both_families() {
        let loaded = loaded(2183, "10.0.0.5, 10.1.0.0/24,2001:db8::/64,::ffff:10.0.0.7,").unwrap();
        let trusts = |address: &str| loaded.config.local.proxy_protocol.trusts(address.parse().unwrap());

        for address in ["10.0.0.5", "::ffff:10.0.0.5", "10.0.0.7", "10.1.0.255", "2001:db8::9"] {
            assert!(trusts(address), "{address}");
        }

        for address in ["10.0.0.6", "10.1.1.0", "2001:db8:0:1::", "127.0.0.1", "::1"] {
            assert!(!trusts(address), "{address}");
        }
    }

    #[test]
    fn mistakes_are_reported_with_their_fix() {
        for (port, senders, expected) in [
            (2183, "", "needs ringkeeper.proxyProtocolSenders"),
            (2181, "::1", "is also clientPort"),
            (2183, "lb.example.com", "allowed: IP addresses and CIDR blocks"),
            (2183, "10.0.0.0/33", "allowed: IP addresses and CIDR blocks"),
            (
                2183,
                "10.0.0.5/8",
                "10.0.0.5 for one host, or 10.0.0.0/8 for the network",
            ),
        ] {
            let problems = loaded(port, senders).unwrap_err().problems;
            assert!(problems[0].to_string().contains(expected), "{problems:?}");
        }
    }

    #[test]
    fn unused_or_unrestricted_senders_cause_a_warning() {
        let no_port = 0;
        for (port, senders, expected) in [
            (no_port, "::1", "has no effect"),
            (2183, "0.0.0.0/0", "any host can claim"),
        ] {
            let warnings = loaded(port, senders).unwrap().warnings;
            assert!(
                warnings.iter().any(|warning| warning.to_string().contains(expected)),
                "{warnings:?}"
            );
        }
    }
}

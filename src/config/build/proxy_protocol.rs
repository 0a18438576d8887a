//! Builds the settings of the PROXY protocol port.

use std::net::IpAddr;

use ipnet::IpNet;

use super::comma_list;
use crate::proxy_protocol::ProxyProtocol;
use crate::settings::Settings;

const PORT: &str = "ringkeeper.proxyProtocolPort";
const SENDERS: &str = "ringkeeper.proxyProtocolSenders";
const ALLOWED: &str = "IP addresses and CIDR blocks separated by commas, as in 10.0.0.5,10.1.0.0/24,2001:db8::/64";

pub(super) fn build(settings: &mut Settings, client_port: u16) -> ProxyProtocol {
    let port: Option<u16> = settings.int_over_zero(PORT);
    let listed = comma_list(&settings.text_if_set(SENDERS).unwrap_or_default());
    match (port, listed.is_empty()) {
        (Some(_), true) => {
            settings.problem(
                PORT,
                format!("needs {SENDERS}, which lists the trusted load balancers: {ALLOWED}"),
            );
        }
        (None, false) => settings.warning(SENDERS, format!("has no effect, because {PORT} is not set")),
        _ => {}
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
        match block(&text) {
            Ok(block) => senders.push(block),
            Err(problem) => settings.problem(SENDERS, problem),
        }
    }
    if let Some(all) = senders.iter().find(|block| block.prefix_len() == 0) {
        let text = format!("contains {all}, so any host can claim any identity; list only your load balancers");
        settings.warning(SENDERS, text);
    }
    ProxyProtocol { port, senders }
}

/// Parses an address or a CIDR block. `10.0.0.5/8` is rejected, because it may mean one host or a whole network.
fn block(text: &str) -> Result<IpNet, String> {
    let block = text
        .parse()
        .map(|address: IpAddr| address.to_canonical().into())
        .or_else(|_| text.parse::<IpNet>());
    match block {
        Ok(block) if block == block.trunc() => Ok(block),
        Ok(block) => Err(format!(
            "found {text:?}; allowed: {} for one host, or {} for the network",
            block.addr(),
            block.trunc()
        )),
        Err(_) => Err(format!("found {text:?}; allowed: {ALLOWED}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Define, LoadError, LoadedConfig, load};

    fn loaded(port: u16, senders: &str) -> Result<LoadedConfig, LoadError> {
        load(
            None,
            &[format!("{PORT}={port}"), format!("{SENDERS}={senders}")].map(|text| Define::parse(&text)),
        )
    }

    #[test]
    fn senders_are_addresses_and_blocks_of_both_families() {
        let loaded = loaded(2183, "10.0.0.5, 10.1.0.0/24,2001:db8::/64,::ffff:10.0.0.7,").unwrap();
        let trusts = |address: &str| loaded.config.local.proxy_protocol.trusts(address.parse().unwrap());
        assert!(
            ["10.0.0.5", "::ffff:10.0.0.5", "10.0.0.7", "10.1.0.255", "2001:db8::9"]
                .into_iter()
                .all(trusts)
        );
        assert!(
            !["10.0.0.6", "10.1.1.0", "2001:db8:0:1::", "127.0.0.1", "::1"]
                .into_iter()
                .any(trusts)
        );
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
        for (port, senders, expected) in [(0, "::1", "has no effect"), (2183, "0.0.0.0/0", "any host can claim")] {
            let warnings = loaded(port, senders).unwrap().warnings;
            assert!(
                warnings.iter().any(|warning| warning.to_string().contains(expected)),
                "{warnings:?}"
            );
        }
    }
}

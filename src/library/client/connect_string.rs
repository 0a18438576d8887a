//! Parses connect strings, such as `one.example:2181,two.example:2181/chroot`.
//!
//! Host names are not resolved here, because their addresses may change between connection attempts.

use std::fmt;
use std::str::FromStr;

use tree::path::BrokenRule;

/// The default client port.
const PORT: u16 = 2181;

/// The host and port of a server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address {
    /// The host name or IP address, without brackets.
    pub host: Box<str>,
    /// The client port.
    pub port: u16,
}

/// A list of servers and an optional chroot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectString {
    /// The servers. There is at least one.
    pub servers: Vec<Address>,
    /// The znode that the client treats as its root, with a leading slash and no trailing slash. Empty if there is no
    /// chroot.
    pub chroot: Box<str>,
}

/// The error for an invalid connect string.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("found {found:?}; expected {expected}")]
pub struct ConnectStringError {
    found: Box<str>,
    expected: &'static str,
}

fn invalid(found: &str, expected: &'static str) -> ConnectStringError {
    ConnectStringError {
        found: found.into(),
        expected,
    }
}

/// Splits an address into its host and its optional port. Returns `None` if anything else follows a host in brackets.
fn split_port(text: &str) -> Option<(&str, Option<&str>)> {
    if let Some(bracketed) = text.strip_prefix('[')
        && let Some((host, rest)) = bracketed.split_once(']')
    {
        if rest.is_empty() {
            return Some((host, None));
        }
        let port = rest.strip_prefix(':')?;
        return Some((host, Some(port)));
    }

    match text.split_once(':') {
        Some((host, port)) if !port.contains(':') => Some((host, Some(port))),
        // Text with several colons and no brackets is an IPv6 address without a port.
        _ => Some((text, None)),
    }
}

impl FromStr for Address {
    type Err = ConnectStringError;

    fn from_str(text: &str) -> Result<Address, ConnectStringError> {
        let malformed = || invalid(text, "a server as host:port, or [address]:port for IPv6");
        let (host, port) = split_port(text).ok_or_else(malformed)?;
        let port = match port {
            Some(port) => port.parse().map_err(|_| malformed())?,
            None => PORT,
        };

        let is_forbidden = |c: char| c.is_whitespace() || "[]/,".contains(c);
        if host.is_empty() || host.contains(is_forbidden) {
            return Err(malformed());
        }
        Ok(Address {
            host: host.into(),
            port,
        })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl FromStr for ConnectString {
    type Err = ConnectStringError;

    fn from_str(text: &str) -> Result<ConnectString, ConnectStringError> {
        let chroot_start = text.find('/').unwrap_or(text.len());
        let (servers, chroot) = text.split_at(chroot_start);
        match tree::path::broken_rule(chroot) {
            Some(BrokenRule::Character(_)) => {
                return Err(invalid(chroot, "a znode path without control characters or emoji"));
            }
            Some(_) if !chroot.is_empty() => {
                return Err(invalid(chroot, "a znode path after the servers, as in host:port/a/b"));
            }
            _ => {}
        }
        let chroot = chroot.trim_end_matches('/');

        // A trailing comma is allowed, as in ZooKeeper.
        let servers = servers.split(',').map(str::trim).filter(|server| !server.is_empty());
        let servers = servers.map(str::parse).collect::<Result<Vec<Address>, _>>()?;
        if servers.is_empty() {
            return Err(invalid(text, "at least one server, as host:port"));
        }
        Ok(ConnectString {
            servers,
            chroot: chroot.into(),
        })
    }
}

impl fmt::Display for ConnectString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, server) in self.servers.iter().enumerate() {
            if index > 0 {
                f.write_str(",")?;
            }
            write!(f, "{server}")?;
        }
        f.write_str(&self.chroot)
    }
}

/// Fuzz target: checks that a connect string that parses also survives formatting and parsing again.
///
/// # Panics
/// If the round trip changes the value, which is a bug.
pub fn fuzz_connect_string(bytes: &[u8]) {
    let Ok(text) = str::from_utf8(bytes) else { return };
    if let Ok(parsed) = text.parse::<ConnectString>() {
        assert_eq!(parsed.to_string().parse(), Ok(parsed));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn normalized(text: &str) -> Option<String> {
        text.parse::<ConnectString>().ok().map(|parsed| parsed.to_string())
    }

    #[test]
    fn servers_and_chroot_are_read_as_zookeeper_reads_them() {
        for (text, expected) in [
            ("one", "one:2181"),
            ("one:1,two:2,", "one:1,two:2"),
            (" one:1 , two/a/b", "one:1,two:2181/a/b"),
            ("one/", "one:2181"),
            ("[::1]:7,[fe80::1%eth0]", "[::1]:7,[fe80::1%eth0]:2181"),
            ("::1", "[::1]:2181"),
        ] {
            assert_eq!(normalized(text).as_deref(), Some(expected), "{text}");
        }
    }

    #[test]
    fn an_invalid_connect_string_reports_the_expected_form() {
        for text in [
            "",
            ",",
            "/a",
            "one:",
            "one:70000",
            "one:1:2]",
            "[::1]7",
            "one/a/",
            "one//a",
            "one two",
        ] {
            let error = text.parse::<ConnectString>().expect_err(text).to_string();
            assert!(error.contains("expected"), "{error}");
        }
    }
}

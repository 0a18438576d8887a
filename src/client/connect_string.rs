//! Parses connect strings, such as `one.example:2181,two.example:2181/chroot`.
//!
//! Host names are not resolved here, because their addresses may change between connection attempts.

use std::fmt;
use std::str::FromStr;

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

impl FromStr for Address {
    type Err = ConnectStringError;

    fn from_str(text: &str) -> Result<Address, ConnectStringError> {
        const EXPECTED: &str = "a server as host:port, or [address]:port for IPv6";
        let (host, port) = match text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            Some((host, "")) => (host, None),
            Some((host, port)) => (
                host,
                Some(port.strip_prefix(':').ok_or_else(|| invalid(text, EXPECTED))?),
            ),
            // Text with several colons and no brackets is an IPv6 address without a port.
            None if text.matches(':').count() > 1 => (text, None),
            None => text
                .split_once(':')
                .map_or((text, None), |(host, port)| (host, Some(port))),
        };
        let port = port.map_or(Ok(PORT), str::parse).map_err(|_| invalid(text, EXPECTED))?;
        let is_name = !host.is_empty() && !host.contains(|c: char| c.is_whitespace() || "[]/,".contains(c));
        is_name
            .then(|| Address {
                host: host.into(),
                port,
            })
            .ok_or_else(|| invalid(text, EXPECTED))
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
        let (servers, chroot) = text.find('/').map_or((text, ""), |at| text.split_at(at));
        if !chroot.is_empty() && tree::path::validate(chroot).is_err() {
            return Err(invalid(chroot, "a znode path after the servers, as in host:port/a/b"));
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
        for (at, server) in self.servers.iter().enumerate() {
            write!(f, "{}{server}", if at == 0 { "" } else { "," })?;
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
    if let Ok(read) = text.parse::<ConnectString>() {
        assert_eq!(read.to_string().parse(), Ok(read));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Option<String> {
        text.parse::<ConnectString>().ok().map(|read| read.to_string())
    }

    #[test]
    fn servers_and_chroot_are_read_as_zookeeper_reads_them() {
        for (text, same) in [
            ("one", "one:2181"),
            ("one:1,two:2,", "one:1,two:2"),
            (" one:1 , two/a/b", "one:1,two:2181/a/b"),
            ("one/", "one:2181"),
            ("[::1]:7,[fe80::1%eth0]", "[::1]:7,[fe80::1%eth0]:2181"),
            ("::1", "[::1]:2181"),
        ] {
            assert_eq!(read(text).as_deref(), Some(same), "{text}");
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

//! One version of the ensemble's membership, and the text format in which servers exchange it.
//!
//! The text appears in election notifications, in NEWLEADER and in /zookeeper/config.
//!
//! Invariant: the quorum verifier always matches the members, and parsing the output of `to_text` gives the same
//! configuration.
//!
//! Java's parser supports escapes and continuation lines, but its writer never emits them, so a backslash is an error
//! here.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::{self, Write};

use ids::Sid;

use crate::quorum::QuorumVerifier;

/// The characters that a Java properties file treats as whitespace.
const SPACES: [char; 3] = [' ', '\t', '\u{c}'];
/// The characters that may separate a key from its value, besides whitespace.
const SEPARATORS: [char; 2] = ['=', ':'];

/// An address at which a member listens for other members.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct MemberAddress {
    /// A host name or IP address. IPv6 addresses have no brackets.
    pub host: Box<str>,
    /// The port on which the member, as leader, accepts learners.
    pub quorum_port: u16,
    /// The port for leader elections.
    pub election_port: u16,
}

/// One line of the server list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberSpec {
    /// The member's addresses. There is at least one, and more only if multi-address is enabled.
    pub addresses: Vec<MemberAddress>,
    /// Whether the member is an observer.
    pub is_observer: bool,
    /// The client host and port, if the list includes them.
    pub client: Option<(Box<str>, u16)>,
}

/// A syntax error in configuration text.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("line {line} of the configuration: expected {expected}")]
pub struct ConfigTextError {
    /// The line number, starting at 1.
    pub line: usize,
    /// The expected syntax.
    pub expected: &'static str,
}

/// One version of the membership.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EnsembleConfig {
    version: u64,
    members: BTreeMap<Sid, MemberSpec>,
    /// The groups of a hierarchical quorum. Empty, as is `weights`, for majority quorums.
    groups: BTreeMap<u64, BTreeSet<Sid>>,
    /// Each voter's weight in a hierarchical quorum.
    weights: BTreeMap<Sid, u64>,
    /// The host and port for TLS clients, of the members whose line has them.
    secure_clients: BTreeMap<Sid, (Box<str>, u16)>,
    verifier: QuorumVerifier,
}

impl EnsembleConfig {
    /// Creates a configuration, sorting each member's addresses by host.
    ///
    /// It uses majority quorums unless there are groups or weights. In that case, voters without a weight get 1, as in
    /// Java.
    pub fn new(
        version: u64,
        mut members: BTreeMap<Sid, MemberSpec>,
        mut groups: BTreeMap<u64, BTreeSet<Sid>>,
        mut weights: BTreeMap<Sid, u64>,
    ) -> EnsembleConfig {
        for member in members.values_mut() {
            member.addresses.sort();
        }
        // An empty group has no text form and no weight.
        groups.retain(|_, members| !members.is_empty());

        let voters: BTreeSet<Sid> = members
            .iter()
            .filter(|(_, member)| !member.is_observer)
            .map(|(sid, _)| *sid)
            .collect();
        let verifier = if groups.is_empty() && weights.is_empty() {
            QuorumVerifier::majority(voters)
        } else {
            for sid in &voters {
                weights.entry(*sid).or_insert(1);
            }
            QuorumVerifier::hierarchical(voters, &groups, &weights)
        };
        EnsembleConfig {
            version,
            members,
            groups,
            weights,
            secure_clients: BTreeMap::new(),
            verifier,
        }
    }

    /// Returns the configuration with these secure client addresses, of which it keeps those of its members.
    pub(crate) fn with_secure_clients(self, mut secure_clients: BTreeMap<Sid, (Box<str>, u16)>) -> EnsembleConfig {
        secure_clients.retain(|sid, _| self.members.contains_key(sid));
        EnsembleConfig { secure_clients, ..self }
    }

    /// Parses the text form. An empty text gives version 0 with no members.
    ///
    /// # Errors
    /// On the first invalid line.
    pub fn parse(text: &str) -> Result<EnsembleConfig, ConfigTextError> {
        let mut parser = ConfigParser::default();
        for (line, number) in text.split(['\n', '\r']).zip(1..) {
            let line = line.trim_matches(SPACES);
            if line.is_empty() || line.starts_with(['#', '!']) {
                continue;
            }
            parser
                .parse_line(line)
                .map_err(|expected| ConfigTextError { line: number, expected })?;
        }
        let config = EnsembleConfig::new(parser.version, parser.members, parser.groups, parser.weights);
        Ok(config.with_secure_clients(parser.secure_clients))
    }

    /// Formats the text form as Java does: members in sid order, then the version without a trailing newline.
    pub fn to_text(&self) -> String {
        let mut text = String::new();
        // Writing to a string cannot fail.
        let _ = self.write(&mut text);
        text
    }

    fn write(&self, out: &mut String) -> fmt::Result {
        for (sid, member) in &self.members {
            write!(out, "server.{}=", sid.to_u64())?;
            for (index, address) in member.addresses.iter().enumerate() {
                let separator = if index == 0 { "" } else { "|" };
                let MemberAddress {
                    host,
                    quorum_port,
                    election_port,
                } = address;
                write!(out, "{separator}{}:{quorum_port}:{election_port}", Host(host))?;
            }
            let role = if member.is_observer { "observer" } else { "participant" };
            write!(out, ":{role}")?;
            if let Some((host, port)) = &member.client {
                write!(out, ";{}:{port}", Host(host))?;
            }
            if let Some((host, port)) = self.secure_clients.get(sid) {
                let separator = if member.client.is_some() { ";" } else { ";;" };
                write!(out, "{separator}{}:{port}", Host(host))?;
            }
            out.push('\n');
        }

        for (group, members) in &self.groups {
            write!(out, "group.{group}=")?;
            for (index, sid) in members.iter().enumerate() {
                let separator = if index == 0 { "" } else { ":" };
                write!(out, "{separator}{}", sid.to_u64())?;
            }
            out.push('\n');
        }
        for (sid, weight) in &self.weights {
            writeln!(out, "weight.{}={weight}", sid.to_u64())?;
        }
        write!(out, "version={:x}", self.version)
    }

    /// Returns the zxid of the transaction that created this configuration, or 0 if reconfiguration is disabled.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns a copy with a different version.
    pub fn with_version(&self, version: u64) -> EnsembleConfig {
        EnsembleConfig {
            version,
            ..self.clone()
        }
    }

    /// Returns whether members, addresses, groups and weights equal those of `other`. The version and the secure client
    /// addresses are ignored.
    pub fn is_same_membership(&self, other: &EnsembleConfig) -> bool {
        self.members == other.members && self.groups == other.groups && self.weights == other.weights
    }

    /// Returns whether quorums are based on groups and weights instead of majorities.
    pub fn is_hierarchical(&self) -> bool {
        !self.groups.is_empty() || !self.weights.is_empty()
    }

    /// Returns the servers that are in a group.
    pub(crate) fn grouped(&self) -> impl Iterator<Item = Sid> {
        self.groups.values().flatten().copied()
    }

    /// Returns the weights. There are none with majority quorums.
    pub(crate) fn weights(&self) -> &BTreeMap<Sid, u64> {
        &self.weights
    }

    /// Returns the host and port for TLS clients, of the members whose line has them.
    pub fn secure_clients(&self) -> &BTreeMap<Sid, (Box<str>, u16)> {
        &self.secure_clients
    }

    /// Returns the quorum verifier.
    pub fn verifier(&self) -> &QuorumVerifier {
        &self.verifier
    }

    /// Returns the voters.
    pub fn voters(&self) -> &BTreeSet<Sid> {
        self.verifier.voters()
    }

    /// Returns the observers.
    pub fn observers(&self) -> impl Iterator<Item = Sid> {
        self.members
            .iter()
            .filter(|(_, member)| member.is_observer)
            .map(|(sid, _)| *sid)
    }

    /// Returns all members, by sid.
    pub fn members(&self) -> &BTreeMap<Sid, MemberSpec> {
        &self.members
    }

    /// Returns the entry of member `sid`.
    pub fn member(&self, sid: Sid) -> Option<&MemberSpec> {
        self.members.get(&sid)
    }
}

/// Formats a host that precedes a port, with brackets around IPv6 addresses.
struct Host<'a>(&'a str);

impl fmt::Display for Host<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Host(host) = self;
        if host.contains(':') {
            write!(f, "[{host}]")
        } else {
            f.write_str(host)
        }
    }
}

/// The parser's state. If a key appears twice, the last value wins.
#[derive(Default)]
struct ConfigParser {
    version: u64,
    members: BTreeMap<Sid, MemberSpec>,
    groups: BTreeMap<u64, BTreeSet<Sid>>,
    weights: BTreeMap<Sid, u64>,
    secure_clients: BTreeMap<Sid, (Box<str>, u16)>,
    /// The servers that any group has listed.
    grouped: BTreeSet<Sid>,
}

impl ConfigParser {
    /// Parses a line that is neither empty nor a comment. An error describes the expected syntax.
    fn parse_line(&mut self, line: &str) -> Result<(), &'static str> {
        let (key, value) = split_property(line).ok_or("key=value without a backslash")?;
        if let Some(id) = key.strip_prefix("server.") {
            let sid = parse_sid(id).ok_or("a server id after \"server.\"")?;
            self.parse_server(sid, value)?;
        } else if let Some(id) = key.strip_prefix("group.") {
            let group = parse_number(id).ok_or("a number after \"group.\"")?;
            self.parse_group(group, value)?;
        } else if let Some(id) = key.strip_prefix("weight.") {
            let sid = parse_sid(id).ok_or("a server id after \"weight.\"")?;
            let weight = parse_number(value).ok_or("a non-negative integer weight")?;
            self.weights.insert(sid, weight);
        } else if key == "version" {
            self.version = parse_version(value).ok_or("a version in hex")?;
        } else {
            return Err("server.N, group.N, weight.N or version");
        }
        Ok(())
    }

    fn parse_server(&mut self, sid: Sid, value: &str) -> Result<(), &'static str> {
        let member = parse_member(value).ok_or("host:port:port[:role][;[host:]port]")?;
        self.members.insert(sid, member);

        self.secure_clients.remove(&sid);
        let secure_part = value.split(';').nth(2).unwrap_or_default().trim();
        if !secure_part.is_empty() {
            let address = parse_client(secure_part).ok_or("[host:]port as the secure client address")?;
            self.secure_clients.insert(sid, address);
        }
        Ok(())
    }

    fn parse_group(&mut self, group: u64, value: &str) -> Result<(), &'static str> {
        let mut members = BTreeSet::new();
        for id in value.split(':') {
            let sid = parse_sid(id.trim()).ok_or("colon-separated server ids")?;
            if !self.grouped.insert(sid) {
                return Err("each server to be in only one group");
            }
            members.insert(sid);
        }
        // If a group is defined twice, its earlier members stay in `grouped`, so no other group may list them.
        self.groups.insert(group, members);
        Ok(())
    }
}

/// Splits a line into key and value, as Java properties do.
fn split_property(line: &str) -> Option<(&str, &str)> {
    if line.contains('\\') {
        return None;
    }
    let key_len = line.find(|c| SEPARATORS.contains(&c) || SPACES.contains(&c))?;
    let (key, rest) = line.split_at(key_len);
    let rest = rest.trim_start_matches(SPACES);
    let value = rest.strip_prefix(SEPARATORS).unwrap_or(rest);
    Some((key, value.trim_start_matches(SPACES)))
}

/// Parses a number without a sign that fits in a Java long.
fn parse_number(text: &str) -> Option<u64> {
    if !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    text.parse().ok().filter(|number| i64::try_from(*number).is_ok())
}

/// Parses a hexadecimal number that fits in a Java long.
fn parse_version(text: &str) -> Option<u64> {
    let version = u64::from_str_radix(text, 16).ok()?;
    i64::try_from(version).is_ok().then_some(version)
}

fn parse_sid(text: &str) -> Option<Sid> {
    parse_number(text).map(Sid::new)
}

fn parse_port(text: &str) -> Option<u16> {
    let number = parse_number(text.trim())?;
    u16::try_from(number).ok().filter(|port| *port > 0)
}

/// Parses the value after `server.N=`, up to the client address.
fn parse_member(text: &str) -> Option<MemberSpec> {
    let mut parts = text.split(';');
    let mut member = MemberSpec {
        addresses: Vec::new(),
        is_observer: false,
        client: None,
    };
    for text in parts.next()?.split('|') {
        let (address, is_observer) = parse_address(text.trim())?;
        // The role follows each address. One address with the role `observer` makes the member an observer.
        member.is_observer |= is_observer;
        member.addresses.push(address);
    }
    if let Some(text) = parts.next().map(str::trim).filter(|text| !text.is_empty()) {
        member.client = Some(parse_client(text)?);
    }
    Some(member)
}

/// Parses `host:port:port[:role]`. Returns the address, and whether its role is `observer`.
fn parse_address(text: &str) -> Option<(MemberAddress, bool)> {
    let (host, rest) = split_host(text)?;
    let mut parts = rest.split(':');
    let quorum_port = parse_port(parts.next()?)?;
    let election_port = parse_port(parts.next()?)?;

    let role = parts.next().map_or("participant", str::trim);
    let is_observer = role.eq_ignore_ascii_case("observer");
    let is_known_role = is_observer || role.eq_ignore_ascii_case("participant");
    let has_more_parts = parts.next().is_some();
    if !is_known_role || has_more_parts || quorum_port == election_port {
        return None;
    }

    let address = MemberAddress {
        host: host.into(),
        quorum_port,
        election_port,
    };
    Some((address, is_observer))
}

/// Parses a client address. Without a host, it is the wildcard address.
fn parse_client(text: &str) -> Option<(Box<str>, u16)> {
    if let Some(port) = parse_port(text) {
        return Some(("0.0.0.0".into(), port));
    }
    let (host, rest) = split_host(text)?;
    Some((host.into(), parse_port(rest)?))
}

/// Splits the text into the host (without brackets) and the part after its colon.
fn split_host(text: &str) -> Option<(&str, &str)> {
    let (host, rest) = match text.strip_prefix('[') {
        Some(inner) => inner.split_once("]:")?,
        None => text.split_once(':')?,
    };
    let is_forbidden = |c: char| c.is_whitespace() || c.is_control() || matches!(c, '[' | ']');
    if host.is_empty() || host.contains(is_forbidden) {
        return None;
    }
    Some((host, rest))
}

/// Fuzz target: parses `bytes` as a peer's configuration.
///
/// # Panics
/// If a parsed configuration does not survive a round trip through its text form, which is a bug.
pub fn fuzz_config_text(bytes: &[u8]) {
    let Ok(text) = core::str::from_utf8(bytes) else { return };
    if let Ok(config) = EnsembleConfig::parse(text) {
        assert_eq!(EnsembleConfig::parse(&config.to_text()), Ok(config));
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;
    use alloc::string::ToString;

    use proptest::prelude::*;

    use super::*;

    /// Written by a Java server in an ensemble of six.
    const SIX: &str = "server.1=127.0.0.1:32021:32031:participant\nserver.2=127.0.0.1:32022:32032:participant\n\
        server.3=127.0.0.1:32023:32033:participant\nserver.4=127.0.0.1:32024:32034:participant\n\
        server.5=127.0.0.1:32025:32035:observer\nserver.6=127.0.0.1:32026:32036:participant\nversion=0";

    #[test]
    fn java_text_round_trips() {
        let six = EnsembleConfig::parse(SIX).unwrap();
        assert_eq!(six.to_text(), SIX);
        assert_eq!(six.voters().len(), 5);
        assert_eq!(six.observers().collect::<Vec<_>>(), [Sid::new(5)]);
        assert_eq!(six.member(Sid::new(2)).unwrap().addresses[0].election_port, 32032);
        assert_eq!(
            six.with_version(0x1_0000_0002).to_text(),
            SIX.replace("version=0", "version=100000002")
        );
    }

    #[test]
    fn every_part_of_a_line_is_read_and_normalised() {
        let text =
            "# comment\r\n server.2 = [fe80::1]:2:3:OBSERVER;2181\r\nserver.1=b:5:6|a:7:8;[::1]:99\n\nversion=1f";
        let config = EnsembleConfig::parse(text).unwrap();
        let normal =
            "server.1=a:7:8|b:5:6:participant;[::1]:99\nserver.2=[fe80::1]:2:3:observer;0.0.0.0:2181\nversion=1f";
        assert_eq!(config.to_text(), normal);
        assert_eq!(EnsembleConfig::parse(normal).unwrap(), config);
        assert_eq!(&*config.member(Sid::new(2)).unwrap().addresses[0].host, "fe80::1");
    }

    #[test]
    fn a_secure_client_address_is_kept_with_or_without_a_plaintext_one() {
        let config = EnsembleConfig::parse("server.1=a:1:2;3;4\nserver.2=b:1:2;;[::1]:4\nserver.3=c:1:2;3;").unwrap();
        let normal = "server.1=a:1:2:participant;0.0.0.0:3;0.0.0.0:4\nserver.2=b:1:2:participant;;[::1]:4\n\
            server.3=c:1:2:participant;0.0.0.0:3\nversion=0";
        assert_eq!(config.to_text(), normal);
        assert_eq!(EnsembleConfig::parse(normal).unwrap(), config);
    }

    #[test]
    fn an_empty_configuration_is_valid() {
        for text in ["", "version=0", "\n\n"] {
            let config = EnsembleConfig::parse(text).unwrap();
            assert_eq!(config.version(), 0);
            assert_eq!(config.members().len(), 0);
            assert_eq!(config.to_text(), "version=0");
        }
    }

    #[test]
    fn groups_enable_hierarchical_quorums_with_default_weights() {
        let text = "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2:observer\ngroup.7=2:1\nweight.2=3\nversion=0";
        let config = EnsembleConfig::parse(text).unwrap();

        let expected_end = "observer\ngroup.7=1:2\nweight.1=1\nweight.2=3\nversion=0";
        assert!(config.to_text().ends_with(expected_end));
        assert!(config.verifier().contains_quorum([Sid::new(2)]));
        assert!(!config.verifier().contains_quorum([Sid::new(1)]));
        assert_eq!(EnsembleConfig::parse(&config.to_text()).unwrap(), config);
    }

    #[test]
    fn membership_equality_ignores_the_version() {
        let six = EnsembleConfig::parse(SIX).unwrap();
        assert!(six.is_same_membership(&six.with_version(9)));
        assert!(!six.is_same_membership(&EnsembleConfig::parse(&SIX.replace("32021", "32000")).unwrap()));
    }

    #[test]
    fn a_syntax_error_reports_its_line() {
        let lines = [
            "servers.1=a:1:2",
            "server.x=a:1:2",
            "server.-1=a:1:2",
            "server.1=a:1",
            "server.1=a:1:1",
            "server.1=:1:2",
            "server.1=a:0:2",
            "server.1=a:1:65536",
            "server.1=a:1:2:boss",
            "server.1=a:1:2:observer:x",
            "server.1=a:1:2;x",
            "server.1=a:1:2;3;x",
            "server.1=[::1:1:2",
            "server.1=a\\:1:2",
            "server.1=a b:1:2",
            "group.1=1:x",
            "group.x=1",
            "weight.1=-1",
            "version=x",
            "version=ffffffffffffffff",
            "version",
        ];
        for line in lines {
            let error = EnsembleConfig::parse(&format!("server.9=z:1:2\n{line}")).unwrap_err();
            assert_eq!(error.line, 2, "{line}");
            assert!(error.to_string().contains("line 2"));
        }
        assert!(
            EnsembleConfig::parse("group.1=1:2\ngroup.2=2:3").is_err(),
            "a server can be in only one group"
        );
    }

    proptest! {
        #[test]
        fn any_text_is_read_or_refused(text in "\\PC*") {
            // Either result is correct. The parser only must not panic.
            let _ = EnsembleConfig::parse(&text);
        }

        #[test]
        fn parsed_configurations_round_trip(
            lines in prop::collection::vec(
                prop_oneof![
                    "server\\.[0-9]{1,2}=([a-c:\\[\\]]{1,5}:[0-9]{1,3}:[0-9]{1,3}\\|?){1,2}(:observer)?(;[a-c:]{0,2}[0-9]?){0,2}",
                    "group\\.[0-9]=[0-9](:[0-9]){0,2}",
                    "weight\\.[0-9]=[0-9]",
                    "version=[0-9a-f]{1,4}",
                ],
                0..6,
            )
        ) {
            fuzz_config_text(lines.join("\n").as_bytes());
        }
    }

    #[test]
    fn groups_without_servers_are_kept() {
        let config = EnsembleConfig::parse("group.1=4").unwrap();
        assert_eq!(config.to_text(), "group.1=4\nversion=0");
        assert!(config.voters().is_empty());
    }
}

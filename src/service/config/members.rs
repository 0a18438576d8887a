//! Parses the server list: the `server.N`, `group.N` and `weight.N` lines of zoo.cfg or its dynamicConfigFile.
//!
//! The lines of a dynamicConfigFile are first added to the settings, as if they were in zoo.cfg. Each line is then
//! parsed on its own. `build::membership` validates the list as a whole.

use std::path::Path;
use std::sync::Arc;

use ids::Sid;
use user_file::properties;

use crate::keys;
use crate::membership::{ClientAddress, Member};
use crate::origin::{ConfigDiagnostic, Origin};
use crate::settings::{FamilyLine, Settings};

/// The maximum weight of a voter. The sum of a million such weights fits in 63 bits.
const WEIGHT_MAX: u64 = 1 << 40;

/// The key prefixes of the server list.
pub(super) const FAMILIES: [&str; 3] = ["server.", "group.", "weight."];

/// One `server.N` line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ServerLine {
    /// The member that the line describes.
    pub member: Member,
    /// Whether the line has more than one address.
    pub has_more_addresses: bool,
    /// Where the line is.
    pub origin: Origin,
}

impl ServerLine {
    /// Creates a diagnostic about this line.
    pub(crate) fn diagnostic(&self, text: &str) -> ConfigDiagnostic {
        ConfigDiagnostic::new(&self.origin, &format!("server.{}", self.member.sid.to_u64()), text)
    }

    /// Returns the member's role, as `peerType` names it.
    pub(crate) fn peer_type(&self) -> &'static str {
        if self.member.is_observer {
            "observer"
        } else {
            "participant"
        }
    }
}

/// The `group.N` and `weight.N` lines.
#[derive(Clone, Debug, Default)]
pub(super) struct Groups {
    pub groups: Vec<GroupLine>,
    pub weights: Vec<WeightLine>,
}

/// One `group.N` line.
#[derive(Clone, Debug)]
pub(super) struct GroupLine {
    pub id: u64,
    pub members: Vec<Sid>,
    pub origin: Origin,
}

/// One `weight.N` line.
#[derive(Clone, Debug)]
pub(super) struct WeightLine {
    pub sid: Sid,
    pub weight: u64,
}

/// Why a line of the server list is invalid. The message describes what is allowed instead.
#[derive(Debug, thiserror::Error)]
pub(super) enum LineError {
    #[error("a number instead of {name:?} in {family}.{name}")]
    Id { family: &'static str, name: String },
    #[error("host:quorum port:election port[:participant|:observer][;[client host:]client port][;[host:]secure port]")]
    Address,
    #[error("server ids separated by colons")]
    Members,
    #[error("a number up to {WEIGHT_MAX}")]
    Weight,
}

/// Reads the server list, sorted by id, from zoo.cfg or the dynamicConfigFile. Problems are added to `settings`.
pub(super) fn read(settings: &mut Settings) -> (Vec<ServerLine>, Groups) {
    if let Some(path) = settings.text_if_set("dynamicConfigFile") {
        add_dynamic_lines(settings, Path::new(&*path));
    }
    let mut listed = parse_lines(settings, "server.", parse);
    listed.sort_by_key(|line| line.member.sid);
    let groups = parse_lines(settings, "group.", parse_group);
    let weights = parse_lines(settings, "weight.", |name, text, _| parse_weight(name, text));
    (listed, Groups { groups, weights })
}

/// Parses the lines with one prefix. Invalid lines are added to the problems. `parse` receives the `N` of a line's key,
/// the line's value, and its origin.
fn parse_lines<T>(
    settings: &mut Settings,
    family: &str,
    parse: impl Fn(&str, &str, &Origin) -> Result<T, LineError>,
) -> Vec<T> {
    let mut parsed = Vec::new();
    let mut problems = Vec::new();
    for FamilyLine { suffix, text, origin } in lines_of(settings, family) {
        match parse(suffix, text, origin) {
            Ok(line) => parsed.push(line),
            Err(allowed) => {
                let message = format!("found {text:?}; allowed: {allowed}");
                problems.push(ConfigDiagnostic::new(origin, &format!("{family}{suffix}"), message));
            }
        }
    }
    settings.problems.extend(problems);
    parsed
}

/// Returns the lines with one prefix, without other keys that share it, such as `server.realm`.
fn lines_of<'s>(settings: &'s Settings, family: &'s str) -> impl Iterator<Item = FamilyLine<'s>> {
    settings
        .family(family)
        .filter(move |line| keys::is_family(&format!("{family}{}", line.suffix)))
}

/// Adds the lines of the dynamicConfigFile to the settings. zoo.cfg must then have no such lines itself.
fn add_dynamic_lines(settings: &mut Settings, path: &Path) {
    for family in FAMILIES {
        let misplaced = lines_of(settings, family).next();
        if let Some(FamilyLine { suffix, origin, .. }) = misplaced {
            let text = "must be in the dynamicConfigFile when one is set";
            let problem = ConfigDiagnostic::new(origin, &format!("{family}{suffix}"), text);
            settings.problems.push(problem);
        }
    }

    let Some(properties) = dynamic_properties(settings, path) else {
        return;
    };
    let shared_path = Arc::new(path.to_path_buf());
    for property in properties {
        let origin = Origin::File {
            path: shared_path.clone(),
            line: property.line,
        };
        let has_list_prefix = FAMILIES.iter().any(|family| property.key.starts_with(family));
        if has_list_prefix && keys::is_family(&property.key) {
            settings.add_server_list_line(&property.key, property.value.trim(), origin);
        } else {
            let text = "does not belong in a dynamicConfigFile; allowed: server.N, group.N, weight.N";
            settings.problem_at(&origin, &property.key, text);
        }
    }
}

/// Reads and parses the dynamicConfigFile. A failure is added to the problems.
fn dynamic_properties(settings: &mut Settings, path: &Path) -> Option<Vec<properties::Property>> {
    let bytes = match user_file::read(path, user_file::TEXT_LEN_MAX) {
        Ok(bytes) => bytes,
        Err(error) => {
            settings.problem("dynamicConfigFile", format!("cannot read {}: {error}", path.display()));
            return None;
        }
    };

    match properties::parse(&bytes) {
        Ok(properties) => Some(properties),
        Err(error) => {
            let origin = Origin::File {
                path: Arc::new(path.to_path_buf()),
                line: error.line,
            };
            settings.problem_at(&origin, "server list", error.to_string());
            None
        }
    }
}

/// Parses `<host>:<quorum port>:<election port>[:<role>][;<client>[;<secure client>]]`. A client address is empty or
/// `[<host>:]<port>`. Multiple addresses for members are separated by `|`.
pub(super) fn parse(name: &str, text: &str, origin: &Origin) -> Result<ServerLine, LineError> {
    let sid = parse_id("server", name)?;
    let mut parts = text.splitn(3, ';').map(str::trim);
    let servers = parts.next().unwrap_or_default();
    let client = parse_optional_client(parts.next())?;
    let secure_client = parse_optional_client(parts.next())?;

    let mut addresses = Vec::new();
    for address in servers.split('|') {
        addresses.push(parse_address(address.trim()).ok_or(LineError::Address)?);
    }

    let is_observer = addresses.iter().any(|address| address.is_observer);
    let has_more_addresses = addresses.len() > 1;
    let first = addresses.swap_remove(0);
    let member = Member {
        sid: Sid::new(sid),
        is_observer,
        host: first.host,
        quorum_port: first.quorum_port,
        election_port: first.election_port,
        client,
        secure_client,
    };

    Ok(ServerLine {
        member,
        has_more_addresses,
        origin: origin.clone(),
    })
}

/// Parses `group.N=id:id:...`.
fn parse_group(name: &str, text: &str, origin: &Origin) -> Result<GroupLine, LineError> {
    let id = parse_id("group", name)?;
    let mut members = Vec::new();
    for part in text.split(':') {
        let sid = number(part.trim()).ok_or(LineError::Members)?;
        members.push(Sid::new(sid));
    }

    Ok(GroupLine {
        id,
        members,
        origin: origin.clone(),
    })
}

/// Parses `weight.N=number`.
fn parse_weight(name: &str, text: &str) -> Result<WeightLine, LineError> {
    let sid = Sid::new(parse_id("weight", name)?);
    match number(text) {
        Some(weight) if weight <= WEIGHT_MAX => Ok(WeightLine { sid, weight }),
        _ => Err(LineError::Weight),
    }
}

/// Parses the `N` of a line's key.
fn parse_id(family: &'static str, name: &str) -> Result<u64, LineError> {
    number(name).ok_or_else(|| LineError::Id {
        family,
        name: name.to_owned(),
    })
}

/// Parses a non-negative Java `long`.
fn number(text: &str) -> Option<u64> {
    text.parse::<u64>().ok().filter(|number| i64::try_from(*number).is_ok())
}

/// One address of a `server.N` line.
struct Address {
    host: Box<str>,
    quorum_port: u16,
    election_port: u16,
    is_observer: bool,
}

fn parse_address(text: &str) -> Option<Address> {
    let (host, rest) = split_host(text)?;
    let mut parts = rest.strip_prefix(':')?.split(':');
    let quorum_port = port(parts.next()?)?;
    let election_port = port(parts.next()?)?;
    let role = parts.next().unwrap_or("participant");
    let is_observer = role.eq_ignore_ascii_case("observer");
    let is_known_role = is_observer || role.eq_ignore_ascii_case("participant");
    let has_extra_parts = parts.next().is_some();
    if !is_known_role || has_extra_parts || quorum_port == election_port {
        return None;
    }

    Some(Address {
        host: host.into(),
        quorum_port,
        election_port,
        is_observer,
    })
}

fn parse_optional_client(text: Option<&str>) -> Result<Option<ClientAddress>, LineError> {
    match text {
        None | Some("") => Ok(None),
        Some(text) => parse_client(text).map(Some).ok_or(LineError::Address),
    }
}

/// Parses `[<client host>:]<client port>`.
fn parse_client(text: &str) -> Option<ClientAddress> {
    if let Some(port) = port(text) {
        return Some((None, port));
    }
    let (host, rest) = split_host(text)?;
    let port = port(rest.strip_prefix(':')?)?;
    Some((Some(host.into()), port))
}

/// Splits off the host, without the brackets of an IPv6 address, and returns it with the rest.
fn split_host(text: &str) -> Option<(&str, &str)> {
    let (host, rest) = match text.strip_prefix('[') {
        Some(inner) => inner.split_once(']')?,
        None => text.split_at(text.find(':')?),
    };
    (!host.is_empty()).then_some((host, rest))
}

fn port(text: &str) -> Option<u16> {
    text.trim().parse().ok().filter(|port| *port > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Option<Member> {
        let line = parse("1", text, &Origin::Default).ok()?;
        Some(line.member)
    }

    #[test]
    fn every_form_of_a_line_is_read() {
        let observer = parsed("zoo1:2888:3888:observer").unwrap();
        assert!(observer.is_observer);
        assert_eq!(observer.client, None);

        let on_host = |host: &str| Some((Some(host.into()), 2181));
        let on_all_interfaces = Some((None, 2181));
        for (text, client) in [
            ("zoo1:2888:3888", None),
            ("zoo1:2888:3888:PARTICIPANT;2181", on_all_interfaces.clone()),
            ("zoo1:2888:3888;10.0.0.1:2181", on_host("10.0.0.1")),
            ("[::1]:2888:3888;[fe80::1]:2181", on_host("fe80::1")),
            ("a:2888:3888|b:2889:3889;2181", on_all_interfaces),
        ] {
            let voter = parsed(text).unwrap();
            assert!(!voter.is_observer, "{text}");
            assert_eq!(voter.client, client, "{text}");
        }
    }

    #[test]
    fn wrong_lines_are_refused() {
        for text in [
            "",
            "zoo1",
            "zoo1:2888",
            "zoo1:2888:2888",
            "zoo1:x:1",
            "zoo1:1:2:boss",
            "zoo1:1:2:observer:3",
        ] {
            assert_eq!(parsed(text), None, "{text}");
        }

        for text in [
            ":1:2",
            "zoo1:0:2",
            "zoo1:1:2;x",
            "zoo1:1:2;h:",
            "zoo1:1:2;3;x",
            "zoo1:1:2;3;4;5",
            "[::1:1:2",
            "a:1:2|b",
            "zoo1:1:65536",
        ] {
            assert_eq!(parsed(text), None, "{text}");
        }

        let error = parse("x", "zoo1:1:2", &Origin::Default).unwrap_err();
        assert!(error.to_string().contains("server.x"));
    }
}

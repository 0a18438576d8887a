//! Computes the new configuration for a reconfig request.
//!
//! [`MembershipChange::apply`] applies the request's three text fields to the current configuration. The result is
//! always usable: no quorum or election address is shared, there are enough voters, and a member can start with it
//! ([`check_loadable`]). Unless the request only removes members, all lines have a client address or none has.
//!
//! The leader separately checks that a quorum of the new members is in sync.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::sync::Arc;

use ids::Sid;

use crate::config::EnsembleConfig;

/// The maximum length of a host in bytes, as in DNS.
const HOST_LEN_MAX: usize = 255;
/// The maximum length of a configuration's text in bytes: half of the longest election notification, which contains it.
const TEXT_LEN_MAX: usize = 256 << 10;
/// The maximum weight that a configuration file may have.
const WEIGHT_MAX: u64 = 1 << 40;

/// The fields of a reconfig request, as ZooKeeper clients send them. If `members` is set, the other two are ignored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MembershipChange<'a> {
    /// Members to add or replace: a comma-separated list of `server.N=host:port:port[:role][;[host:]port]`. The `server.`
    /// prefix is optional, as in zkCli's help and in ZooKeeper.
    pub joining: Option<&'a str>,
    /// Comma-separated ids of the members to remove.
    pub leaving: Option<&'a str>,
    /// The complete new member list, including groups and weights, separated by newlines or commas.
    pub members: Option<&'a str>,
}

/// Why a reconfig request is invalid. All variants are client errors.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeError {
    /// A text is malformed. The value describes the expected syntax.
    #[error("expected {0}")]
    Text(&'static str),
    /// Members can be added or removed individually only with majority quorums.
    #[error("an ensemble with groups cannot be changed incrementally: give the complete member list")]
    Hierarchical,
    /// Two members, or two ports of one, share an address.
    #[error("server {} uses an address twice or shares one with another server", .0.to_u64())]
    Address(Sid),
    /// A member's line or weight is not allowed in a configuration file. The text describes what is wrong.
    #[error("server {} {}", .0.to_u64(), .1)]
    Member(Sid, &'static str),
    /// Only some members have a client address. Clients that follow the list, such as Curator, would use only those.
    #[error(
        "server {} has a client port and server {} has none, so Curator would use only some members: end every \
         member's line with its client port, as in ';2181', in one request, or leave the port out of all lines",
        .with.to_u64(),
        .without.to_u64()
    )]
    ClientAddresses {
        /// A member whose line has a client address.
        with: Sid,
        /// A member whose line has none.
        without: Sid,
    },
    /// The new configuration has too few voters.
    #[error("too few voters: the new configuration has {found}, but needs at least {needed}{}", voters_advice(*.found))]
    Voters {
        /// Voters of the new configuration.
        found: usize,
        /// The minimum number of voters.
        needed: usize,
    },
}

/// Returns the end of the message about too few voters.
fn voters_advice(found: usize) -> &'static str {
    if found == 1 {
        " unless the servers have standaloneEnabled=false"
    } else {
        ""
    }
}

/// The error for a malformed entry in `joining`.
const MALFORMED_JOINING: ChangeError = ChangeError::Text("server.N=host:port:port[:role][;[host:]port]");

impl MembershipChange<'_> {
    /// Applies the change to `current` and returns the new configuration with `version`. `voters_min` is 2 if a single
    /// server would run standalone (`standaloneEnabled`), and otherwise 1.
    ///
    /// # Errors
    /// If a text is malformed, or the change does not yield a valid configuration.
    pub fn apply(
        &self,
        current: &EnsembleConfig,
        version: u64,
        voters_min: usize,
    ) -> Result<Arc<EnsembleConfig>, ChangeError> {
        let next = match self.members {
            Some(members) => parse(&members.replace(',', "\n"))?.with_version(version),
            None => self.apply_incremental(current, version)?,
        };
        check_addresses(&next)?;
        check_loadable(&next, voters_min)?;
        let only_removes = self.members.is_none() && list_items(self.joining).next().is_none();
        if !only_removes {
            check_client_addresses(&next)?;
        }
        Ok(Arc::new(next))
    }

    fn apply_incremental(&self, current: &EnsembleConfig, version: u64) -> Result<EnsembleConfig, ChangeError> {
        if current.is_hierarchical() {
            return Err(ChangeError::Hierarchical);
        }

        let mut members = current.members().clone();
        let mut secure_clients = current.secure_clients().clone();
        for id in list_items(self.leaving) {
            members.remove(&parse_leaving(id)?);
        }
        for line in list_items(self.joining) {
            let joining = parse_joining(line)?;
            members.extend(joining.members().clone());
            secure_clients.retain(|sid, _| joining.member(*sid).is_none());
            secure_clients.extend(joining.secure_clients().clone());
        }

        let groups = BTreeMap::new();
        let weights = BTreeMap::new();
        Ok(EnsembleConfig::new(version, members, groups, weights).with_secure_clients(secure_clients))
    }
}

/// Checks the rules of a configuration file that the text format does not enforce. A member that saved a list which
/// breaks these rules could not start again. `voters_min` is as in [`MembershipChange::apply`].
///
/// # Errors
/// The first rule that `config` breaks.
pub fn check_loadable(config: &EnsembleConfig, voters_min: usize) -> Result<(), ChangeError> {
    let found = config.voters().len();
    if found < voters_min {
        return Err(ChangeError::Voters {
            found,
            needed: voters_min,
        });
    }
    if config.to_text().len() > TEXT_LEN_MAX {
        return Err(ChangeError::Text("a member list of at most 256 KiB"));
    }

    let grouped: BTreeSet<Sid> = config.grouped().collect();
    for (sid, spec) in config.members() {
        let lacks_group = config.is_hierarchical() && !spec.is_observer && !grouped.contains(sid);
        let has_one_address_twice = spec.client.is_some() && spec.client.as_ref() == config.secure_clients().get(sid);
        let problem = match spec.addresses.as_slice() {
            [address] if address.host.len() > HOST_LEN_MAX => "has a host name of more than 255 bytes",
            [_] if lacks_group => "is not in a group: with group.N or weight.N lines, every participant must be in one",
            [_] if has_one_address_twice => "has the same client address with and without TLS",
            [_] => continue, // The member is valid.
            _ => "has several addresses, which is not supported: give it one",
        };
        return Err(ChangeError::Member(*sid, problem));
    }

    if let Some((sid, _)) = config.weights().iter().find(|(_, weight)| **weight > WEIGHT_MAX) {
        return Err(ChangeError::Member(*sid, "has a weight above 2^40"));
    }
    let all_voters_are_quorum = config.verifier().is_quorum(|_| true);
    if !all_voters_are_quorum {
        return Err(ChangeError::Text(
            "groups and weights with which the participants form a quorum",
        ));
    }
    Ok(())
}

/// Splits a comma-separated list, and skips its empty items.
fn list_items(list: Option<&str>) -> impl Iterator<Item = &str> {
    let items = list.unwrap_or_default().split(',');
    items.map(str::trim).filter(|item| !item.is_empty())
}

/// Parses an item of `leaving`: a server id that fits in a Java long.
fn parse_leaving(id: &str) -> Result<Sid, ChangeError> {
    match id.parse::<u64>() {
        Ok(id) if i64::try_from(id).is_ok() => Ok(Sid::new(id)),
        _ => Err(ChangeError::Text("comma-separated server ids")),
    }
}

/// Parses an item of `joining`, as a configuration with exactly that member.
fn parse_joining(line: &str) -> Result<EnsembleConfig, ChangeError> {
    let (key, spec) = line.split_once('=').ok_or(MALFORMED_JOINING)?;
    // The key is `server.N`, or only `N`.
    let id = key.rsplit('.').next().unwrap_or(key).trim();
    let joining = parse(&format!("server.{id}={spec}"))?;

    let is_one_member = joining.members().len() == 1 && !joining.is_hierarchical();
    if !is_one_member {
        return Err(MALFORMED_JOINING);
    }
    Ok(joining)
}

fn parse(text: &str) -> Result<EnsembleConfig, ChangeError> {
    EnsembleConfig::parse(text).map_err(|error| ChangeError::Text(error.expected))
}

/// Checks that no quorum or election address is also used for something else.
///
/// Members may share a client address, as they may at startup. Strimzi gives every member the same loopback address,
/// and a name can have a different meaning on each host.
fn check_addresses(config: &EnsembleConfig) -> Result<(), ChangeError> {
    let mut taken: BTreeSet<(&str, u16)> = BTreeSet::new();
    for (sid, spec) in config.members() {
        for address in &spec.addresses {
            for port in [address.quorum_port, address.election_port] {
                let is_free = taken.insert((&address.host, port));
                if !is_free {
                    return Err(ChangeError::Address(*sid));
                }
            }
        }
    }

    let members = config.members().iter();
    let plaintext_clients = members.filter_map(|(sid, spec)| Some((sid, spec.client.as_ref()?)));
    for (sid, (host, port)) in plaintext_clients.chain(config.secure_clients()) {
        let is_wildcard = matches!(host.as_ref(), "0.0.0.0" | "::");
        if !is_wildcard && taken.contains(&(host.as_ref(), *port)) {
            return Err(ChangeError::Address(*sid));
        }
    }
    Ok(())
}

/// Checks that all members have a client address, with or without TLS, or that none has.
fn check_client_addresses(config: &EnsembleConfig) -> Result<(), ChangeError> {
    let has_address = |sid: &Sid| config.members()[sid].client.is_some() || config.secure_clients().contains_key(sid);
    let sids = || config.members().keys().copied();
    match (sids().find(has_address), sids().find(|sid| !has_address(sid))) {
        (Some(with), Some(without)) => Err(ChangeError::ClientAddresses { with, without }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::String;

    use super::*;
    use proptest::prelude::*;

    const THREE: &str = "server.1=a:1:2:participant;3\nserver.2=b:1:2:participant;3\nserver.3=c:1:2:participant;3";

    fn three() -> EnsembleConfig {
        EnsembleConfig::parse(THREE).unwrap().with_version(5)
    }

    fn apply(change: MembershipChange<'_>) -> Result<String, ChangeError> {
        let version = 0x1_0000_0007;
        let voters_min = 2;
        change
            .apply(&three(), version, voters_min)
            .map(|config| config.to_text())
    }

    fn join(joining: &str) -> Result<String, ChangeError> {
        apply(MembershipChange {
            joining: Some(joining),
            ..MembershipChange::default()
        })
    }

    fn leave(leaving: &str) -> Result<String, ChangeError> {
        apply(MembershipChange {
            leaving: Some(leaving),
            ..MembershipChange::default()
        })
    }

    #[test]
    fn members_are_added_removed_and_replaced() {
        let change = MembershipChange {
            joining: Some("4=d:1:2;3,server.1=a:1:2:observer;9"),
            leaving: Some("2, 9"),
            members: None,
        };

        let text = apply(change).unwrap();

        let expected = "server.1=a:1:2:observer;0.0.0.0:9\nserver.3=c:1:2:participant;0.0.0.0:3\n\
                        server.4=d:1:2:participant;0.0.0.0:3\nversion=100000007";
        assert_eq!(text, expected);
    }

    #[test]
    fn a_complete_list_replaces_the_current_one() {
        let change = MembershipChange {
            joining: None,
            leaving: Some("7"),
            members: Some("server.7=x:1:2,server.8=y:1:2\nserver.9=z:1:2\nversion=99"),
        };

        let text = apply(change).unwrap();

        assert!(text.starts_with("server.7="), "{text}");
        assert!(text.ends_with("version=100000007"), "{text}");
    }

    #[test]
    fn invalid_changes_are_rejected() {
        for malformed in [
            "server.4=d:1;3",
            "nonsense",
            "group.1=1",
            "server.4=d:1:2;3 server.5=e:1:2;3",
        ] {
            assert!(matches!(join(malformed), Err(ChangeError::Text(_))), "{malformed}");
        }
        assert_eq!(join("server.4=a:1:9;3"), Err(ChangeError::Address(Sid::new(4))));

        assert_eq!(leave("2,3"), Err(ChangeError::Voters { found: 1, needed: 2 }));
        assert!(matches!(leave("two"), Err(ChangeError::Text(_))));
    }

    #[test]
    fn a_client_address_conflicts_only_with_a_quorum_or_election_address() {
        let with_client = |client| join(&format!("server.4=d:1:2;{client},server.5=e:1:2;{client}")).map(drop);
        for shared in [
            "127.0.0.1:12181",
            "localhost:3",
            "[::1]:3",
            "[0:0:0:0:0:0:0:0]:3",
            "own-pod:3",
            "10.0.0.1:3",
        ] {
            assert_eq!(with_client(shared), Ok(()), "{shared}");
        }
        for taken in ["a:1", "d:2", "e:1"] {
            assert_eq!(with_client(taken), Err(ChangeError::Address(Sid::new(4))), "{taken}");
        }
    }

    #[test]
    fn all_members_have_a_client_address_or_none_has() {
        let add = |current: &str, joining| {
            let change = MembershipChange {
                joining: Some(joining),
                leaving: Some("9"),
                members: None,
            };
            change.apply(&EnsembleConfig::parse(current).unwrap(), 7, 1).map(drop)
        };
        let partial = |with, without| {
            Err(ChangeError::ClientAddresses {
                with: Sid::new(with),
                without: Sid::new(without),
            })
        };

        let none = "server.1=a:1:2\nserver.2=b:1:2";
        assert_eq!(add(none, "3=c:1:2;3"), partial(3, 1));
        assert_eq!(add(none, "3=c:1:2"), Ok(()));
        assert_eq!(add(none, "1=a:1:2;3,2=b:1:2;3,3=c:1:2;3"), Ok(()));
        assert_eq!(add(THREE, "4=d:1:2"), partial(1, 4));
        assert_eq!(add(THREE, "3=c:1:2;;4"), Ok(()), "a member may serve only TLS");

        let some = "server.1=a:1:2\nserver.2=b:1:2;3\nserver.9=z:1:2;3";
        assert_eq!(add(some, ""), Ok(()), "a member can always be removed");
        assert_eq!(add(some, "1=a:1:2;3"), Ok(()));
    }

    #[test]
    fn groups_are_changed_as_a_whole() {
        let grouped = "server.1=a:1:2\nserver.2=b:1:2\ngroup.1=1:2";
        let current = EnsembleConfig::parse(grouped).unwrap();
        let version = 1;
        let voters_min = 1;
        let incremental = MembershipChange {
            leaving: Some("1"),
            ..MembershipChange::default()
        };
        assert_eq!(
            incremental.apply(&current, version, voters_min),
            Err(ChangeError::Hierarchical)
        );

        let whole = MembershipChange {
            members: Some(grouped),
            ..MembershipChange::default()
        };
        assert!(whole.apply(&current, version, voters_min).unwrap().is_hierarchical());
    }

    proptest! {
        #[test]
        fn any_text_is_applied_or_rejected(
            joining in "\\PC*",
            leaving in "\\PC*",
            members in prop::option::of("\\PC*"),
        ) {
            let change = MembershipChange {
                joining: Some(&joining),
                leaving: Some(&leaving),
                members: members.as_deref(),
            };
            let version = 9;
            let voters_min = 1;
            if let Ok(next) = change.apply(&three(), version, voters_min) {
                prop_assert_eq!(EnsembleConfig::parse(&next.to_text()).unwrap(), EnsembleConfig::clone(&next));
            }
        }
    }
}

//! The configurations that vote: the committed one and, during a reconfiguration, the proposed one.
//!
//! `on_logged` picks up a proposed configuration from a log entry. It takes effect when the entry is committed
//! (`activate`), and is dropped if the entry is truncated (`truncate`). `on_new_leader` takes one from NEWLEADER.
//!
//! A leader proposes a configuration only after the previous one is committed. Every configuration in a history except
//! the last is therefore committed, whether or not this member was told so.
//!
//! Invariant: a quorum must be a quorum in every configuration that may be in effect, so any two quorums intersect
//! whether or not the proposal is committed. A configuration's version is the zxid of its entry.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;

use ids::{Epoch, Sid, Zxid};

use crate::config::EnsembleConfig;

/// Extracts the configuration from a log entry that contains one. The protocol does not otherwise inspect entries.
pub type ConfigReader = fn(&[u8]) -> Option<EnsembleConfig>;

/// One configuration, or two during a reconfiguration.
#[derive(Clone, Debug)]
pub struct Electorate {
    committed: Arc<EnsembleConfig>,
    /// `None` if reconfiguration is disabled (`reconfigEnabled=false`).
    reader: Option<ConfigReader>,
    /// Set only if its version is higher than the committed one's.
    proposed: Option<Arc<EnsembleConfig>>,
    /// The voters of both configurations, cached.
    voters: BTreeSet<Sid>,
}

impl Electorate {
    /// Creates an electorate. `last_seen` is the last proposed configuration, and is used only if it is newer than
    /// `committed`.
    pub fn new(committed: Arc<EnsembleConfig>, last_seen: Option<Arc<EnsembleConfig>>) -> Electorate {
        let proposed = last_seen.filter(|last_seen| last_seen.version() > committed.version());
        let mut electorate = Electorate {
            committed,
            reader: None,
            proposed,
            voters: BTreeSet::new(),
        };
        electorate.refresh_voters();
        electorate
    }

    /// Sets the reader that finds configurations in log entries. `None` disables reconfiguration.
    pub fn with_reader(self, reader: Option<ConfigReader>) -> Electorate {
        Electorate { reader, ..self }
    }

    fn refresh_voters(&mut self) {
        let of_proposed = self.proposed.iter().flat_map(|proposed| proposed.voters());
        self.voters = self.committed.voters().iter().chain(of_proposed).copied().collect();
    }

    /// Inspects a logged entry. If it contains a configuration, that becomes the proposed one, and an earlier proposed
    /// one becomes the committed one.
    pub fn on_logged(&mut self, entry: &[u8]) {
        let Some(reader) = self.reader else { return };
        if let Some(config) = reader(entry) {
            if let Some(earlier) = self.proposed.take_if(|earlier| earlier.version() < config.version()) {
                self.committed = earlier;
            }
            self.propose(Some(Arc::new(config)));
        }
    }

    /// Takes the configuration from NEWLEADER, which takes effect with the leader's history.
    ///
    /// If this member's log has a newer proposed configuration, that proposal is part of the leader's history, because
    /// the leader did not truncate it. The proposal is kept. It also proves that `config` is committed, because a
    /// leader proposes a configuration only after the previous one is committed. `config` is then adopted, as this
    /// member may not know it yet if it arrived only inside a snapshot.
    pub fn on_new_leader(&mut self, config: Arc<EnsembleConfig>) {
        let proposed_version = self.proposed.as_ref().map(|proposed| proposed.version());
        if proposed_version.is_some_and(|proposed| config.version() < proposed) {
            self.adopt(config);
        } else if self.is_dynamic() && proposed_version != Some(config.version()) {
            self.propose(Some(config));
        }
    }

    /// Sets the proposed configuration, for example to the last one in a reloaded log.
    pub fn propose(&mut self, config: Option<Arc<EnsembleConfig>>) {
        self.proposed = config.filter(|config| config.version() > self.committed.version());
        self.refresh_voters();
    }

    /// Proposes the first version of an unversioned configuration. Called by the first leader of an ensemble with
    /// reconfiguration enabled.
    pub(crate) fn begin_versions(&mut self, epoch: Epoch) {
        let is_unversioned = self.committed.version() == 0 && self.proposed.is_none();
        if self.is_dynamic() && is_unversioned {
            let version = Zxid::new(epoch, 0).to_u64();
            let config = self.committed.with_version(version);
            self.propose(Some(Arc::new(config)));
        }
    }

    /// Activates the proposed configuration if the commit of `upto` includes it. Returns whether it did.
    pub fn activate(&mut self, upto: Zxid) -> bool {
        let Some(config) = self.proposed.take_if(|proposed| proposed.version() <= upto.to_u64()) else {
            return false;
        };
        self.committed = config;
        self.refresh_voters();
        true
    }

    /// Adopts a configuration that another member reports as committed. Returns false if it is not newer, or
    /// reconfiguration is disabled.
    pub fn adopt(&mut self, config: Arc<EnsembleConfig>) -> bool {
        if self.reader.is_none() || config.version() <= self.committed.version() {
            return false;
        }
        self.committed = config;
        // Proposing again drops a proposal that is no longer newer than the committed configuration.
        self.propose(self.proposed.clone());
        true
    }

    /// Drops the proposed configuration if its entry comes after `last`.
    pub fn truncate(&mut self, last: Zxid) {
        let kept = self
            .proposed
            .take()
            .filter(|proposed| proposed.version() <= last.to_u64());
        self.propose(kept);
    }

    /// Returns the versions of the committed and proposed configurations, which together identify the electorate.
    pub fn versions(&self) -> (u64, Option<u64>) {
        let proposed = self.proposed.as_ref().map(|proposed| proposed.version());
        (self.committed.version(), proposed)
    }

    /// Returns whether reconfiguration is enabled.
    pub fn is_dynamic(&self) -> bool {
        self.reader.is_some()
    }

    /// Returns the configuration in effect.
    pub fn committed(&self) -> &Arc<EnsembleConfig> {
        &self.committed
    }

    /// Returns the proposed configuration, if any.
    pub fn proposed(&self) -> Option<&Arc<EnsembleConfig>> {
        self.proposed.as_ref()
    }

    /// Returns the voters of both configurations.
    pub fn voters(&self) -> &BTreeSet<Sid> {
        &self.voters
    }

    /// Returns whether `sid` is a voter in either configuration.
    pub fn is_voter(&self, sid: Sid) -> bool {
        self.voters.contains(&sid)
    }

    /// Returns whether others may vote for `sid`: it must be a voter with non-zero weight in the committed
    /// configuration. Members that have not seen the proposal would never accept a voter that appears only there.
    pub fn may_lead(&self, sid: Sid) -> bool {
        let verifier = self.committed.verifier();
        verifier.is_voter(sid) && verifier.weight(sid) > 0
    }

    /// Returns whether the servers selected by `contains` are a quorum in either configuration. That is enough to join
    /// an established leader, which already needed a quorum of both.
    pub fn may_be_quorum(&self, contains: impl Fn(Sid) -> bool) -> bool {
        let is_quorum_of = |config: &EnsembleConfig| config.verifier().is_quorum(&contains);
        is_quorum_of(&self.committed) || self.proposed.as_deref().is_some_and(is_quorum_of)
    }

    /// Returns whether the servers selected by `contains` are a quorum in both configurations.
    pub fn is_quorum(&self, contains: impl Fn(Sid) -> bool) -> bool {
        let is_quorum_of = |config: &EnsembleConfig| config.verifier().is_quorum(&contains);
        is_quorum_of(&self.committed) && self.proposed.as_deref().is_none_or(is_quorum_of)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(PartialEq, Debug)]
    struct Versions {
        committed: u64,
        proposed: Option<u64>,
    }

    fn versions(electorate: &Electorate) -> Versions {
        let (committed, proposed) = electorate.versions();
        Versions { committed, proposed }
    }

    fn config(text: &str) -> Arc<EnsembleConfig> {
        Arc::new(EnsembleConfig::parse(text).unwrap())
    }

    fn reader(entry: &[u8]) -> Option<EnsembleConfig> {
        EnsembleConfig::parse(str::from_utf8(entry).ok()?)
            .ok()
            .filter(|config| config.version() > 0)
    }

    #[test]
    fn a_logged_configuration_is_proposed_until_committed_or_truncated() {
        let mut electorate = Electorate::new(config("server.1=a:1:2\nversion=5"), None).with_reader(Some(reader));
        electorate.on_logged(b"server.2=b:1:2\nversion=9");
        assert!(electorate.is_voter(Sid::new(1)));
        assert!(electorate.is_voter(Sid::new(2)));
        assert!(!electorate.activate(Zxid::from_u64(8)));

        electorate.truncate(Zxid::from_u64(8));
        assert_eq!(
            versions(&electorate),
            Versions {
                committed: 5,
                proposed: None
            }
        );

        electorate.on_logged(b"server.2=b:1:2\nversion=9");
        assert!(electorate.activate(Zxid::from_u64(9)));
        assert!(!electorate.is_voter(Sid::new(1)));
        assert!(electorate.is_voter(Sid::new(2)));
        assert!(
            !electorate.adopt(config("server.1=a:1:2\nversion=7")),
            "an older configuration is ignored"
        );
    }

    #[test]
    fn a_later_proposal_commits_the_one_before_it() {
        let first = Electorate::new(config("server.1=a:1:2\nversion=5"), None).with_reader(Some(reader));
        let mut logged = first.clone();
        logged.on_logged(b"server.2=b:1:2\nversion=7");
        logged.on_logged(b"server.3=c:1:2\nversion=9");
        assert_eq!(
            versions(&logged),
            Versions {
                committed: 7,
                proposed: Some(9)
            }
        );

        logged.truncate(Zxid::from_u64(8));
        assert_eq!(
            versions(&logged),
            Versions {
                committed: 7,
                proposed: None
            }
        );

        // The configuration with version 7 was in a snapshot.
        let mut sent = first;
        sent.on_logged(b"server.3=c:1:2\nversion=9");
        sent.on_new_leader(config("server.2=b:1:2\nversion=7"));
        assert_eq!(
            versions(&sent),
            Versions {
                committed: 7,
                proposed: Some(9)
            }
        );
    }

    #[test]
    fn only_dynamic_lists_get_a_version() {
        let unversioned = config("server.1=a:1:2");
        let mut electorate = Electorate::new(Arc::clone(&unversioned), None);
        electorate.begin_versions(Epoch::new(3));
        electorate.on_logged(b"server.2=b:1:2\nversion=9");
        electorate.on_new_leader(config("server.2=b:1:2\nversion=9"));
        assert_eq!(
            versions(&electorate),
            Versions {
                committed: 0,
                proposed: None
            }
        );

        let mut electorate = Electorate::new(unversioned, None).with_reader(Some(reader));
        electorate.begin_versions(Epoch::new(3));
        let epoch_start = Zxid::new(Epoch::new(3), 0).to_u64();
        assert_eq!(
            versions(&electorate),
            Versions {
                committed: 0,
                proposed: Some(epoch_start)
            }
        );
    }

    #[test]
    fn a_proposed_configuration_must_agree_too() {
        let committed = config("server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\nversion=5");
        let proposed = config("server.3=c:1:2\nserver.4=d:1:2\nserver.5=e:1:2\nversion=6");
        let both = Electorate::new(committed.clone(), Some(proposed));
        let quorum = |electorate: &Electorate, ids: &[u64]| electorate.is_quorum(|sid| ids.contains(&sid.to_u64()));
        assert!(!quorum(&both, &[1, 2]));
        assert!(!quorum(&both, &[4, 5]));
        assert!(quorum(&both, &[1, 3, 4]));
        assert!(both.is_voter(Sid::new(1)));
        assert!(both.is_voter(Sid::new(5)));

        let same_version = config("server.9=z:1:2\nversion=5");
        let committed_only = Electorate::new(committed, Some(same_version));
        assert!(
            quorum(&committed_only, &[1, 2]),
            "a proposal with the same version is ignored"
        );
        assert!(
            !committed_only.is_voter(Sid::new(9)),
            "a proposal with the same version is ignored"
        );
    }
}

//! Propagates configuration changes from the current term to the election and to the caller's connections.

use alloc::sync::Arc;
use alloc::vec::Vec;

use ids::Millis;
use probe::Probe;

use super::{Peer, PeerMode};
use crate::config::EnsembleConfig;
use crate::electorate::Electorate;
use crate::learner::is_observer;
use crate::outbox::{Action, Outbox};

impl Peer {
    /// Returns the configuration in effect.
    pub fn config(&self) -> &Arc<EnsembleConfig> {
        self.electorate.committed()
    }

    /// Returns the voting configurations: the committed one and any proposed one.
    pub fn electorate(&self) -> &Electorate {
        &self.electorate
    }

    /// Returns whether this member is an observer.
    pub fn is_observer(&self) -> bool {
        is_observer(&self.electorate, self.me)
    }

    /// Returns whether this member leads and a quorum of `config` is in sync, so that `config` could take effect at
    /// once.
    pub fn has_quorum_of(&self, config: &EnsembleConfig) -> bool {
        matches!(&self.mode, PeerMode::Leading(leader) if leader.has_quorum_of(config))
    }

    /// Sets the last configuration found in the state that was reloaded from disk.
    pub fn on_config_reloaded(&mut self, config: Option<Arc<EnsembleConfig>>, now: Millis, out: &mut Outbox) {
        self.electorate.propose(config);
        self.publish_config(now, out);
    }

    /// Adopts a newer committed configuration that another member reported in an election.
    pub(super) fn on_newer_config(&mut self, config: Arc<EnsembleConfig>, now: Millis, out: &mut Outbox) {
        if self.electorate.adopt(config) {
            Probe::ElectionAdoptsNewerMemberList.reach();
            self.publish_config(now, out);
        }
    }

    /// Copies configuration changes from the current leader or learner.
    pub(super) fn sync_electorate(&mut self, now: Millis, out: &mut Outbox) {
        let learnt = match &self.mode {
            PeerMode::Leading(leader) => leader.electorate(),
            PeerMode::Learning(learner) => learner.electorate(),
            PeerMode::Settling | PeerMode::Looking => return,
        };
        if learnt.versions() != self.electorate.versions() {
            self.electorate = learnt.clone();
            self.publish_config(now, out);
        }
    }

    pub(super) fn publish_config(&mut self, now: Millis, out: &mut Outbox) {
        let committed = Arc::clone(self.electorate.committed());
        let proposed = self.electorate.proposed().cloned();
        let mut votes = Vec::new();
        self.election
            .on_config(Arc::clone(&committed), proposed.clone(), now, &mut votes);
        // Put this before the other actions, so that the new configuration is visible by the time clients are served.
        out.insert(0, Action::Members { committed, proposed });
        self.run_election_actions(votes, now, out);
    }
}

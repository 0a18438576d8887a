//! Decides when another ensemble has replaced the proxy's own, as after a restore or a recovery.
//!
//! The proxy follows its addresses to a *successor* when no member of its own has been in step for [`FOLLOW_AFTER_MS`],
//! and a majority of the addresses in `--server` currently name that ensemble.
//!
//! Invariant: one server is never enough, however many of the addresses lead to it.

use std::collections::BTreeSet;

use ids::Millis;
use zab::origin::EnsembleId;

use super::{Action, Member, Pool};

/// How long the proxy's ensemble must be absent. It outlasts an election, and a restart of the members.
const FOLLOW_AFTER_MS: i64 = 10_000;
/// The least number of different servers that must name the successor.
const SERVERS_MIN: usize = 2;

/// What a pool knows about the absence of its ensemble.
#[derive(Default)]
pub(super) struct Succession {
    /// The addresses in `--server`.
    configured: Vec<String>,
    /// The choice as this pool last saw it.
    known: Option<EnsembleId>,
    /// Since when no member of that ensemble has been in step.
    absent_since: Option<Millis>,
}

impl Pool {
    /// Sets the addresses in `--server`, which alone can lead the proxy to another ensemble.
    pub(crate) fn set_configured_addresses(&mut self, addresses: Vec<String>) {
        self.succession.configured = addresses;
    }

    /// Replaces the chosen ensemble if it has a successor. Returns the choice, which another pool may have replaced
    /// too.
    pub(super) fn follow_successor(&mut self, now: Millis) -> Option<EnsembleId> {
        if let Some(ours) = self.succession.known
            && self.has_been_absent(ours, now)
            && let Some(theirs) = self.successor_of(ours)
        {
            self.switch_ensemble(ours, theirs);
        }

        let chosen = self.choice.get();
        let previous = std::mem::replace(&mut self.succession.known, chosen);
        if previous != chosen {
            self.succession.absent_since = None;
            if let Some(previous) = previous {
                self.forget_ensemble(previous);
            }
        }
        chosen
    }

    /// Replaces the choice `ours` by `theirs` for all pools, unless another pool has already replaced it.
    fn switch_ensemble(&self, ours: EnsembleId, theirs: EnsembleId) {
        let is_replaced = self.choice.replace(Some(ours), theirs);
        if is_replaced {
            tracing::warn!(
                old = %ours,
                new = %theirs,
                "using another ensemble from now on, because the old one has had no leader for 10 s and most addresses in \
                 --server lead to the new one"
            );
        }
    }

    /// Discards what the pool knows about the ensemble that was chosen before.
    fn forget_ensemble(&mut self, previous: EnsembleId) {
        self.actions.push_back(Action::ForgetConfig);
        // The last answer of a member that is down is no reason to report it as foreign.
        for member in &mut self.members {
            if member.check.answering_server().is_none() && member.id() == Some(previous) {
                member.ensemble = None;
            }
        }
    }

    /// Returns whether `ours` has been absent for long enough. A member that names no ensemble may belong to it.
    fn has_been_absent(&mut self, ours: EnsembleId, now: Millis) -> bool {
        if self.has_member(|member| member.is_in_step() && !member.is_foreign_to(ours)) {
            self.succession.absent_since = None;
            return false;
        }
        let absent_since = *self.succession.absent_since.get_or_insert(now);
        now >= absent_since.plus(FOLLOW_AFTER_MS)
    }

    fn successor_of(&self, ours: EnsembleId) -> Option<EnsembleId> {
        self.listed()
            .filter_map(Member::id)
            .find(|id| *id != ours && self.has_taken_over(*id))
    }

    /// Returns whether the servers of this ensemble answer at enough addresses.
    fn has_taken_over(&self, id: EnsembleId) -> bool {
        let configured = &self.succession.configured;
        let mut servers = BTreeSet::new();
        let mut agreeing = 0;
        for member in self.listed().filter(|member| member.id() == Some(id)) {
            let Some(server) = member.check.answering_server() else {
                continue;
            };
            servers.insert(server);
            if configured.iter().any(|address| **address == *member.name) {
                agreeing += 1;
            }
        }
        2 * agreeing > configured.len() && servers.len() >= SERVERS_MIN
    }
}

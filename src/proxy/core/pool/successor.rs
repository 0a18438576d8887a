//! Decides when another ensemble has replaced the proxy's own, as after a restore or a recovery.
//!
//! The proxy follows its addresses to a *successor* when no member of its own has been in step for [`FOLLOW_AFTER_MS`],
//! and a majority of the addresses in `--server` currently name that ensemble.
//!
//! Invariant: a single server never makes the proxy change its ensemble, however many of the addresses lead to that
//! server.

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
    /// The chosen ensemble as this pool last saw it, by which the pool notices that another pool has changed the
    /// choice. `None` if none was chosen yet.
    known: Option<EnsembleId>,
    /// Since when no member of that ensemble has been in step. `None` while one is.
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
        // A member of the previous ensemble that is down would now be logged as foreign, on the basis of an old answer.
        // Forget that answer, so that the member is judged by its next one.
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

    /// Returns whether the ensemble `id` answers at a majority of the addresses in `--server`, and with at least
    /// [`SERVERS_MIN`] different servers.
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

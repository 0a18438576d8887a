//! Decides when another ensemble has replaced the proxy's own, as after a restore or a recovery.
//!
//! The proxy follows its addresses to a *successor* when no member of its own has been in step for [`FOLLOW_AFTER_MS`],
//! and a majority of the addresses that `--server` leads to currently name that ensemble. A reload during that absence
//! is the operator's consent, and one address is then enough.
//!
//! Invariant: without a reload, a single server never makes the proxy change its ensemble, however many of the
//! addresses lead to that server.

use std::collections::BTreeSet;

use ids::Millis;
use zab::origin::EnsembleId;

use super::{Action, Member, Pool};

/// How long the proxy's ensemble must be absent. It outlasts an election, and a restart of the members.
const FOLLOW_AFTER_MS: i64 = 10_000;
/// The least number of different servers that must name the successor.
const SERVERS_MIN: usize = 2;
/// How long a reload counts as consent. It exceeds [`FOLLOW_AFTER_MS`], so that an early reload is not lost.
const CONSENT_MS: i64 = 15_000;

/// What a pool knows about the absence of its ensemble.
#[derive(Default)]
pub(super) struct Succession {
    /// The names of the pool's members that stand for the addresses in `--server`.
    configured: Vec<String>,
    /// The chosen ensemble as this pool last saw it, by which the pool notices that another pool has changed the
    /// choice. `None` if none was chosen yet.
    known: Option<EnsembleId>,
    /// `None` while a member of that ensemble is in step.
    absence: Option<Absence>,
}

/// A period in which no member of the chosen ensemble is in step.
struct Absence {
    since: Millis,
    /// When the last reload stops counting as consent.
    consent_until: Option<Millis>,
    /// The last ensemble for which the pool has logged that a reload would follow it.
    suggested: Option<EnsembleId>,
}

impl Pool {
    /// Sets the addresses in `--server`, which alone can lead the proxy to another ensemble.
    pub(crate) fn set_configured_addresses(&mut self, addresses: Vec<String>) {
        self.succession.configured = addresses;
    }

    /// Handles a reload of the settings. If the proxy's ensemble is absent, that permits a change to a single server.
    pub(crate) fn on_reload(&mut self, now: Millis) {
        if let Some(absence) = &mut self.succession.absence {
            absence.consent_until = Some(now.plus(CONSENT_MS));
        }
    }

    /// Replaces the chosen ensemble if it has a successor. Returns the choice, which another pool may have replaced
    /// too.
    pub(super) fn follow_successor(&mut self, now: Millis) -> Option<EnsembleId> {
        if let Some(ours) = self.succession.known
            && self.has_been_absent(ours, now)
        {
            if let Some(theirs) = self.successor_of(ours) {
                self.switch_ensemble(ours, theirs, "most addresses in --server lead to the new one");
            } else if let Some(theirs) = self.only_candidate(ours) {
                self.switch_with_consent(ours, theirs, now);
            }
        }

        let chosen = self.choice.get();
        let previous = std::mem::replace(&mut self.succession.known, chosen);
        if previous != chosen {
            self.succession.absence = None;
            if let Some(previous) = previous {
                self.forget_ensemble(previous);
            }
        }
        chosen
    }

    /// Replaces the choice `ours` by `theirs` for all pools, unless another pool has already replaced it.
    fn switch_ensemble(&self, ours: EnsembleId, theirs: EnsembleId, reason: &str) {
        let is_replaced = self.choice.replace(Some(ours), theirs);
        if is_replaced {
            tracing::warn!(
                old = %ours,
                new = %theirs,
                "using another ensemble from now on, because the old one has had no leader for 10 s and {reason}"
            );
        }
    }

    /// Changes to `theirs` after a recent reload. Otherwise logs, once, that a reload would do so.
    fn switch_with_consent(&mut self, ours: EnsembleId, theirs: EnsembleId, now: Millis) {
        let Some(absence) = &mut self.succession.absence else {
            return;
        };
        if absence.consent_until.is_some_and(|until| now < until) {
            self.switch_ensemble(ours, theirs, "the proxy has received SIGHUP");
        } else if absence.suggested != Some(theirs) {
            absence.suggested = Some(theirs);
            tracing::warn!(
                old = %ours,
                new = %theirs,
                "the proxy's ensemble has had no leader for 10 s, and too few servers of another one answer to change \
                 to it automatically; if that one has replaced it, as after a recovery, send SIGHUP to the proxy"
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
            self.succession.absence = None;
            return false;
        }
        let absence = self.succession.absence.get_or_insert(Absence {
            since: now,
            consent_until: None,
            suggested: None,
        });
        now >= absence.since.plus(FOLLOW_AFTER_MS)
    }

    /// Returns the ensemble other than `ours` that answers at an address in `--server`, if there is exactly one.
    fn only_candidate(&self, ours: EnsembleId) -> Option<EnsembleId> {
        let answers = |member: &&Member| self.is_configured(member) && member.check.answering_server().is_some();
        let ids = self.listed().filter(answers).filter_map(Member::id);
        let mut others = ids.filter(|id| *id != ours);
        let first = others.next()?;
        others.all(|id| id == first).then_some(first)
    }

    fn is_configured(&self, member: &Member) -> bool {
        let configured = &self.succession.configured;
        configured.iter().any(|address| **address == *member.name)
    }

    fn successor_of(&self, ours: EnsembleId) -> Option<EnsembleId> {
        self.listed()
            .filter_map(Member::id)
            .find(|id| *id != ours && self.has_taken_over(*id))
    }

    /// Returns whether the ensemble `id` answers at a majority of the addresses in `--server`, and with at least
    /// [`SERVERS_MIN`] different servers.
    fn has_taken_over(&self, id: EnsembleId) -> bool {
        let mut servers = BTreeSet::new();
        let mut agreeing = 0;
        for member in self.listed().filter(|member| member.id() == Some(id)) {
            let Some(server) = member.check.answering_server() else {
                continue;
            };
            servers.insert(server);
            if self.is_configured(member) {
                agreeing += 1;
            }
        }
        2 * agreeing > self.succession.configured.len() && servers.len() >= SERVERS_MIN
    }
}

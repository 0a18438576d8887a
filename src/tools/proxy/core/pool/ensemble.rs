//! Keeps the pool with one ensemble, although a member's address may pass to a server of another.
//!
//! Members name their ensemble in each handshake. At the start, the pool checks all of them, and new sessions wait. It
//! then chooses the id that most members have named. A server that names another id, or is standalone, is *foreign*.
//!
//! Invariant: all pools of a proxy share the chosen id, and only the `successor` module changes it. A foreign server
//! gets no session, and its configuration is ignored.
//!
//! ZooKeeper members name no ensemble. Such a member is accepted if its address is in the member list. It is foreign at
//! a fallback address, which is tried although the list does not contain it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ids::Millis;
use proto::record::{ProxyEnsemble, ProxyLimit};
use zab::origin::EnsembleId;

use super::{Action, Member, Pool};
use crate::core::{SessionKey, Status};

/// How long the initial check may wait for members that are not yet known to be silent.
const INITIAL_CHECK_MAX_MS: i64 = 2_000;
/// Stands for an ensemble that has not been chosen yet. No member names this id.
const NO_CHOICE: u64 = 0;

/// The id of a proxy's ensemble. Clones share it, and the first pool that chooses one does so for all.
#[derive(Clone, Debug, Default)]
pub struct EnsembleChoice {
    /// The id, or [`NO_CHOICE`].
    id: Arc<AtomicU64>,
}

impl EnsembleChoice {
    /// Returns the chosen id, if there is one.
    pub(super) fn get(&self) -> Option<EnsembleId> {
        let id = self.id.load(Ordering::Relaxed);
        (id != NO_CHOICE).then(|| EnsembleId::new(id))
    }

    /// Changes the choice from `old` to `new`. Returns false, and changes nothing, if another pool has already changed
    /// it.
    pub(super) fn replace(&self, old: Option<EnsembleId>, new: EnsembleId) -> bool {
        let old = old.map_or(NO_CHOICE, EnsembleId::to_u64);
        self.id
            .compare_exchange(old, new.to_u64(), Ordering::Relaxed, Ordering::Relaxed)
            .is_ok()
    }
}

/// The wait for the members' first handshakes.
#[derive(Default)]
pub(super) struct InitialCheck {
    /// `None` until the first member is checked.
    ends_at: Option<Millis>,
    /// The sessions whose handshake waits.
    waiting: BTreeSet<SessionKey>,
}

impl Pool {
    /// Uses `choice` from now on, and returns whether it differs from the one that the pool had. In that case the
    /// initial check starts again. The caller must then replace the member list before it yields, so that the ensemble
    /// is not chosen from the answers of the old members.
    pub(crate) fn set_choice(&mut self, choice: &EnsembleChoice) -> bool {
        let is_new = !Arc::ptr_eq(&self.choice.id, &choice.id);
        if is_new {
            self.choice = choice.clone();
            self.initial_check.get_or_insert_default().ends_at = None;
        }
        is_new
    }

    /// Marks the members for which `is_fallback` holds. They are used only if they name the chosen ensemble.
    pub(crate) fn mark_fallbacks(&mut self, is_fallback: impl Fn(&str) -> bool) {
        for member in &mut self.members {
            member.is_fallback = is_fallback(&member.name);
        }
    }

    /// Makes a new session wait if the initial check is still running, and returns whether it must wait. The session is
    /// woken when the check ends.
    pub(in crate::core) fn defer_if_checking(&mut self, key: SessionKey) -> bool {
        let Some(initial_check) = &mut self.initial_check else {
            return false;
        };
        initial_check.waiting.insert(key);
        true
    }

    /// Checks a member's answer to a session's handshake, and returns whether the answer comes from the proxy's
    /// ensemble. The result of the health check is not enough, because the member's host name may have led the
    /// session's newer connection to another server.
    pub(in crate::core) fn check_ensemble_of(&mut self, name: &str, frame: &[u8], now: Millis) -> bool {
        let Some(index) = self.index_of(name) else { return true };
        let member = &mut self.members[index];
        // A member can reload its limit while the health connection stays open.
        member.limit = ProxyLimit::find(frame);
        if let Some(named) = ProxyEnsemble::find(frame)
            && member.ensemble != Some(named)
        {
            member.ensemble = Some(named);
            self.review_ensemble(now);
        }
        !self.members[index].is_foreign
    }

    /// Returns whether the proxy may pass on a member's report that a session has expired. A foreign server reports
    /// every session as expired, and that response need not name its ensemble. So once an ensemble is chosen, only a
    /// usable member that is in step is trusted.
    pub(in crate::core) fn trusts_refusal(&self, name: &str) -> bool {
        self.choice.get().is_none() || self.has_member(|member| *member.name == *name && member.is_in_step())
    }

    /// Chooses the ensemble as soon as enough members have named theirs, and disconnects from the foreign ones.
    pub(super) fn review_ensemble(&mut self, now: Millis) {
        if self.choice.get().is_none() && self.awaits_more_answers(now) {
            return;
        }
        if let Some(initial_check) = self.initial_check.take() {
            self.actions.extend(initial_check.waiting.into_iter().map(Action::Wake));
        }

        let mut is_disputed = false;
        if self.choice.get().is_none() {
            self.choose();
            is_disputed = self.members_disagree();
        }
        let chosen = self.follow_successor(now);
        self.reject_foreign_members(chosen, is_disputed, now);
        self.report_configs(chosen);
    }

    /// Marks the foreign members, and ends their health connections. While no ensemble is chosen and the members
    /// disagree, which `is_disputed` indicates, every member that names one counts as foreign.
    fn reject_foreign_members(&mut self, chosen: Option<EnsembleId>, is_disputed: bool, now: Millis) {
        for index in 0..self.members.len() {
            let member = &mut self.members[index];
            let is_foreign = match chosen {
                Some(chosen) => member.is_foreign_to(chosen),
                None => is_disputed && member.id().is_some(),
            };
            if is_foreign && !member.is_foreign {
                member.log_foreign(chosen);
            }
            member.is_foreign = is_foreign;
            if !is_foreign {
                continue;
            }

            let before = member.check.status;
            let was_connected = member.check.reject(now);
            if was_connected {
                self.actions.push_back(Action::Disconnect(Rc::clone(&member.name)));
                self.apply_status(index, before, now);
            }
        }
    }

    /// Returns whether the choice must wait, because the initial check has time left and members that have not answered
    /// yet could still change the result.
    fn awaits_more_answers(&mut self, now: Millis) -> bool {
        let Some(initial_check) = &mut self.initial_check else {
            return false;
        };
        let ends_at = *initial_check.ends_at.get_or_insert(now.plus(INITIAL_CHECK_MAX_MS));
        let is_pending = |member: &Member| member.ensemble.is_none() && member.check.status == Status::Unknown;
        let listed_count = self.listed().count();
        let has_majority = self.count_answers().values().any(|count| 2 * count > listed_count);
        now < ends_at && !has_majority && self.listed().any(is_pending)
    }

    /// Chooses the id that most members have named, if there is no tie. The members that have named no id compete as
    /// one more group, and nothing is chosen if that group is the largest.
    fn choose(&self) {
        let counts = self.count_answers();
        let is_ahead = |id: &Option<EnsembleId>, count: &usize| {
            let mut others = counts.iter().filter(|(other, _)| *other != id);
            others.all(|(_, other_count)| other_count < count)
        };
        let winner = counts.iter().find(|(id, count)| is_ahead(id, count));
        if let Some((&Some(id), members)) = winner {
            let is_first_choice = self.choice.replace(None, id);
            if is_first_choice {
                tracing::info!(ensemble = %id, members, "using only the members of this ensemble from now on");
            }
        }
    }

    /// Returns whether the members have named different ids.
    fn members_disagree(&self) -> bool {
        self.count_answers().keys().flatten().count() > 1
    }

    /// Counts the members that have answered, by the id that they have named.
    fn count_answers(&self) -> BTreeMap<Option<EnsembleId>, usize> {
        let mut counts = BTreeMap::new();
        for member in self.listed().filter(|member| member.ensemble.is_some()) {
            *counts.entry(member.id()).or_default() += 1;
        }
        counts
    }

    /// Passes on the configurations that members have reported. Those of removed and foreign members are dropped. So is
    /// that of a member which names no ensemble, if a member that names the chosen one is in step.
    fn report_configs(&mut self, chosen: Option<EnsembleId>) {
        let has_confirmed_member = self.has_member(|member| member.is_in_step() && member.id() == chosen);
        for member in &mut self.members {
            let Some(text) = member.config.take() else { continue };
            // A removed member may belong to another ensemble too.
            let may_belong = member.weight > 0 && !member.is_foreign;
            let has_better_source = chosen.is_some() && member.id() != chosen && has_confirmed_member;
            if may_belong && !has_better_source {
                self.actions.push_back(Action::Config(Rc::clone(&member.name), text));
            }
        }
    }

    /// Returns the members that have not been removed from the list.
    pub(super) fn listed(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.weight > 0)
    }
}

impl Member {
    /// Returns the ensemble id that the member has named.
    pub(super) fn id(&self) -> Option<EnsembleId> {
        let named = self.ensemble?;
        if named == ProxyEnsemble::UNKNOWN || named == ProxyEnsemble::STANDALONE {
            return None;
        }
        Some(EnsembleId::new(named.id.cast_unsigned()))
    }

    /// Returns whether the member's last answer shows that it does not belong to the `chosen` ensemble.
    pub(super) fn is_foreign_to(&self, chosen: EnsembleId) -> bool {
        let Some(named) = self.ensemble else { return false };
        let must_match = self.is_fallback || named != ProxyEnsemble::UNKNOWN;
        must_match && self.id() != Some(chosen)
    }

    fn log_foreign(&self, chosen: Option<EnsembleId>) {
        let member = &*self.name;
        let theirs = self.id().map_or_else(|| "none".to_owned(), |id| id.to_string());
        match chosen {
            Some(ours) => tracing::error!(
                member,
                %ours,
                %theirs,
                "not using a server that belongs to another ensemble, or to none; if the ensemble was restored, \
                 recovered or replaced, stop its old members and start the new ones, or restart the proxy"
            ),
            None => tracing::error!(
                member,
                ensemble = %theirs,
                "not using a member, because the addresses in --server lead to different ensembles and none has the \
                 most; correct the list, or start more members"
            ),
        }
    }
}

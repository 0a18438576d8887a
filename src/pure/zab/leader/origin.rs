//! The leader's handling of the ensemble id, which persists across terms.
//!
//! Each learner's hello reports the origin of its data. Once a quorum has promised, the leader picks one of their ids
//! or a new one. It saves the id with the epoch and sends it before NEWLEADER. The id is decided when a quorum of
//! members that store ids has adopted the epoch.
//!
//! Invariant: a new id is created only after a quorum that stores ids has promised, so that any later leader learns of
//! it. A learner with another ensemble's data is informed before it promises anything, and is never synchronised.

use alloc::collections::BTreeSet;

use ids::Sid;

use super::{LEARNERS_MAX, Leader};
use crate::message::{Hello, LinkId, Packet};
use crate::origin::{DataOrigin, EnsembleId};
use crate::outbox::{Action, CloseReason, Epochs, Outbox, ZabEvent};
use crate::restored::has_old_data;

/// Beyond this many recorded origins, those of learners that have disconnected are forgotten.
const ORIGINS_MAX: usize = 2 * LEARNERS_MAX;

impl Leader {
    /// Admits a learner, or rejects it if it has another ensemble's data. Returns whether it was admitted.
    ///
    /// Call this before the hello can affect the epoch, or replace the connection of a member with the same id.
    pub(super) fn admit(&mut self, link: LinkId, hello: &Hello, out: &mut Outbox) -> bool {
        let Some(origin) = hello.origin else {
            // The learner stores no ensemble id, so only its epoch can show that its data predates a restore.
            let is_old = has_old_data(hello.accepted_epoch, self.origin, self.epoch);
            if is_old {
                self.exclude(link, hello.sid, out);
            }
            return !is_old;
        };

        // The id of a restored ensemble is binding even before it is decided. Otherwise members with data from before
        // the restore could end its first term.
        let is_binding = self.origin.decided().is_some() || self.origin.id().is_some_and(EnsembleId::is_restored);
        if !is_binding || !self.is_other_ensemble(origin) {
            return true;
        }
        out.push(Action::send(link, Packet::Ensemble { origin: self.origin }));
        out.push(Action::close(link, CloseReason::Foreign));
        false
    }

    /// Leaves the hello of a member with data from before a restore unanswered. Other servers are disconnected.
    fn exclude(&mut self, link: LinkId, member: Sid, out: &mut Outbox) {
        if self.electorate.committed().member(member).is_none() {
            return out.push(Action::close(link, CloseReason::Foreign));
        }
        if let Some(old_link) = self.excluded.insert(member, link) {
            out.push(Action::close(old_link, CloseReason::Superseded));
        }
        out.push(Action::LogEvent(ZabEvent::Excluded { member }));
    }

    /// Returns whether `origin` is a decided id of another ensemble. The seed from which this ensemble's id was derived
    /// counts as this ensemble's.
    fn is_other_ensemble(&self, origin: DataOrigin) -> bool {
        match (origin.decided(), self.origin.id()) {
            (Some(theirs), Some(ours)) => theirs != ours && Some(theirs) != ours.seed(),
            _ => false,
        }
    }

    /// Records where a learner's data comes from.
    pub(super) fn note_origin(&mut self, hello: &Hello) {
        match hello.origin {
            Some(origin) => self.origins.insert(hello.sid, origin),
            None => self.origins.remove(&hello.sid),
        };

        if self.origins.len() > ORIGINS_MAX {
            let is_connected = |sid: Sid| self.handlers.values().any(|handler| handler.sid == sid);
            self.origins.retain(|sid, _| *sid == self.me || is_connected(*sid));
        }
    }

    /// Returns whether a learner has another ensemble's data, once this ensemble's id is known.
    pub(super) fn is_foreign(&self, sid: Sid) -> bool {
        self.origins
            .get(&sid)
            .is_some_and(|origin| self.is_other_ensemble(*origin))
    }

    /// Sends the ensemble id to a learner, if it stores ids.
    pub(super) fn send_ensemble_id(&self, link: LinkId, sid: Sid, out: &mut Outbox) {
        if self.origins.contains_key(&sid) {
            // `Founder` is a local permission, and is never sent.
            let origin = if self.origin == DataOrigin::Founder {
                DataOrigin::Unknown
            } else {
                self.origin
            };
            out.push(Action::send(link, Packet::Ensemble { origin }));
        }
    }

    /// Returns whether the members of `set` that store ensemble ids are a quorum.
    fn is_quorum_with_ids(&self, set: &BTreeSet<Sid>) -> bool {
        self.electorate
            .is_quorum(|sid| set.contains(&sid) && self.origins.contains_key(&sid))
    }

    /// Picks the ensemble id after a quorum has promised. In order of preference: an id decided by any member of the
    /// quorum, this leader's id (its epoch is the latest), any other member's id, or a new one.
    pub(super) fn choose_origin(&mut self) {
        if let Some(seed) = self.origin.id()
            && self.is_just_restored
        {
            // This is the first term after a restore, which gets an id of its own.
            self.origin = DataOrigin::Tentative(seed.with_random_bits(self.new_id));
            return;
        }

        let decided_id = self.known_origins().find_map(DataOrigin::decided);
        let any_id = self.known_origins().find_map(DataOrigin::id);
        // A later leader is certain to learn the id only if a quorum stores it. Without such a quorum, no new id is
        // created, and an existing one is only tentative.
        let quorum_stores_ids = self.is_quorum_with_ids(&self.promised);
        self.origin = match (decided_id, any_id) {
            (Some(id), _) if quorum_stores_ids => DataOrigin::Decided(id),
            (Some(id), _) | (None, Some(id)) => DataOrigin::Tentative(id),
            (None, None) if quorum_stores_ids => DataOrigin::Tentative(self.new_id),
            (None, None) => self.origin,
        };
    }

    /// Returns this leader's origin, followed by those of the voters that have promised. A voter whose id is only a
    /// seed is skipped.
    fn known_origins(&self) -> impl Iterator<Item = DataOrigin> {
        let of_voters = self
            .promised
            .iter()
            .filter_map(|sid| self.origins.get(sid).copied())
            .filter(|origin| !origin.id().is_some_and(EnsembleId::is_seed));
        core::iter::once(self.origin).chain(of_voters)
    }

    /// Returns the action that saves the epoch as current, together with the ensemble id.
    pub(super) fn save_current_epoch_action(&self) -> Action {
        let epochs = Epochs {
            accepted: self.epoch,
            current: self.epoch,
            origin: self.origin,
        };
        Action::SaveEpochs { epochs, adopt: false }
    }

    /// Marks the id as decided once a quorum has saved it, and informs all serving learners so that they keep it.
    pub(super) fn check_id_decided(&mut self, out: &mut Outbox) {
        let DataOrigin::Tentative(id) = self.origin else { return };
        if !self.is_active() || !self.is_quorum_with_ids(&self.synced) {
            return;
        }

        self.origin = DataOrigin::Decided(id);
        out.push(self.save_current_epoch_action());
        let serving = self.handlers.iter().filter(|(_, handler)| handler.is_serving);
        for (link, handler) in serving {
            self.send_ensemble_id(*link, handler.sid, out);
        }
    }
}

//! The leader's handling of the ensemble id, which persists across terms.
//!
//! Each learner's hello reports the origin of its data. Once a quorum has promised, the leader picks one of their ids
//! or a new one. It saves the id with the epoch and sends it before NEWLEADER. The id is decided when a quorum of
//! members that store ids has adopted the epoch.
//!
//! Invariant: a new id is created only after a quorum that stores ids has promised, so that any later leader learns of
//! it. A learner with another ensemble's data is informed before it promises anything, and is never synchronised.

use alloc::collections::{BTreeMap, BTreeSet};

use ids::{Epoch, Sid};

use super::LEARNERS_MAX;
use crate::electorate::Electorate;
use crate::message::{Hello, LinkId, Packet};
use crate::origin::{DataOrigin, EnsembleId};
use crate::outbox::{Action, CloseReason, Epochs, Outbox, ZabEvent};
use crate::standing::{Lineage, Relation, relate};

/// Beyond this many recorded origins, those of learners that have disconnected are forgotten.
const ORIGINS_MAX: usize = 2 * LEARNERS_MAX;

/// What a leader knows about the ensemble's id, and about the origin of its learners' data.
#[derive(Debug)]
pub(super) struct Origins {
    me: Sid,
    /// This ensemble's identity.
    ours: DataOrigin,
    /// The data origin of each member that stores an ensemble id, from its hello. Includes this leader.
    reported: BTreeMap<Sid, DataOrigin>,
    /// The id to give the ensemble if it has none.
    new_id: EnsembleId,
    /// Whether this member had been restored, and had not synchronised with any leader since, when it was elected.
    is_just_restored: bool,
    /// The links of members whose data predates the restore of this ensemble. Their hellos get no answer and the links
    /// stay open, so that these members retry only after their timeout.
    excluded: BTreeMap<Sid, LinkId>,
}

impl Origins {
    /// Starts with what the leader `me` had saved when it was elected.
    pub(super) fn new(me: Sid, epochs: Epochs) -> Origins {
        Origins {
            me,
            ours: epochs.origin,
            reported: BTreeMap::from([(me, epochs.origin)]),
            new_id: EnsembleId::default(),
            is_just_restored: epochs.seed().is_some(),
            excluded: BTreeMap::new(),
        }
    }

    /// Returns this ensemble's identity.
    pub(super) fn ours(&self) -> DataOrigin {
        self.ours
    }

    /// Returns whether this is the leader's first term after a restore.
    pub(super) fn is_just_restored(&self) -> bool {
        self.is_just_restored
    }

    /// Sets the id to give the ensemble if it has none. Call this before `choose`.
    pub(super) fn set_new_id(&mut self, id: EnsembleId) {
        self.new_id = id;
    }

    /// Admits a learner to the term of `epoch`, or rejects it if it has another ensemble's data. Returns whether it was
    /// admitted.
    ///
    /// Call this before the hello can affect the epoch, or replace the connection of a member with the same id.
    pub(super) fn admit(
        &mut self,
        link: LinkId,
        hello: &Hello,
        epoch: Epoch,
        electorate: &Electorate,
        out: &mut Outbox,
    ) -> bool {
        let Some(origin) = hello.origin else {
            // The learner stores no ensemble id, so only its epoch can show that its data predates a restore.
            let theirs = Lineage::new(DataOrigin::Unknown, hello.accepted_epoch);
            let is_old = relate(Lineage::of_leader(self.ours, epoch), theirs) == Relation::BeforeOurRestore;
            if is_old {
                self.exclude(link, hello.sid, electorate, out);
            }
            return !is_old;
        };

        // The id of a restored ensemble is binding even before it is decided. Otherwise members with data from before
        // the restore could end its first term.
        let is_binding = self.ours.decided().is_some() || self.ours.id().is_some_and(EnsembleId::is_restored);
        if !is_binding || !self.is_other_ensemble(origin) {
            return true;
        }
        out.push(Action::send(link, Packet::Ensemble { origin: self.ours }));
        out.push(Action::close(link, CloseReason::Foreign));
        false
    }

    /// Leaves the hello of a member with data from before a restore unanswered. Other servers are disconnected.
    fn exclude(&mut self, link: LinkId, member: Sid, electorate: &Electorate, out: &mut Outbox) {
        if electorate.committed().member(member).is_none() {
            return out.push(Action::close(link, CloseReason::Foreign));
        }
        if let Some(old_link) = self.excluded.insert(member, link) {
            out.push(Action::close(old_link, CloseReason::Superseded));
        }
        out.push(Action::LogEvent(ZabEvent::Excluded { member }));
    }

    /// Closes the links whose hellos were left unanswered. Call this when the term ends.
    pub(super) fn close_excluded(&self, out: &mut Outbox) {
        for link in self.excluded.values() {
            out.push(Action::close(*link, CloseReason::TermEnded));
        }
    }

    /// Returns whether `origin` is a decided id of another ensemble. The seed from which this ensemble's id was derived
    /// counts as this ensemble's.
    fn is_other_ensemble(&self, origin: DataOrigin) -> bool {
        let ours = Lineage::of_leader(self.ours, Epoch::default());
        !relate(Lineage::new(origin, Epoch::default()), ours).may_adopt()
    }

    /// Records where a learner's data comes from.
    pub(super) fn record(&mut self, hello: &Hello, is_connected: impl Fn(Sid) -> bool) {
        match hello.origin {
            Some(origin) => self.reported.insert(hello.sid, origin),
            None => self.reported.remove(&hello.sid),
        };

        if self.reported.len() > ORIGINS_MAX {
            self.reported.retain(|sid, _| *sid == self.me || is_connected(*sid));
        }
    }

    /// Returns whether a learner has another ensemble's data, once this ensemble's id is known.
    pub(super) fn is_foreign(&self, sid: Sid) -> bool {
        self.reported
            .get(&sid)
            .is_some_and(|origin| self.is_other_ensemble(*origin))
    }

    /// Sends the ensemble id to a learner, if it stores ids.
    pub(super) fn send_id(&self, link: LinkId, sid: Sid, out: &mut Outbox) {
        if self.reported.contains_key(&sid) {
            // `Founder` is a local permission, and is never sent.
            let origin = if self.ours == DataOrigin::Founder {
                DataOrigin::Unknown
            } else {
                self.ours
            };
            out.push(Action::send(link, Packet::Ensemble { origin }));
        }
    }

    /// Returns whether the members of `set` that store ensemble ids are a quorum.
    fn is_quorum_with_ids(&self, set: &BTreeSet<Sid>, electorate: &Electorate) -> bool {
        electorate.is_quorum(|sid| set.contains(&sid) && self.reported.contains_key(&sid))
    }

    /// Picks the ensemble id after a quorum has `promised`. In order of preference: an id decided by any member of the
    /// quorum, this leader's id (its epoch is the latest), any other member's id, or a new one.
    pub(super) fn choose(&mut self, promised: &BTreeSet<Sid>, electorate: &Electorate) {
        if let Some(seed) = self.ours.id()
            && self.is_just_restored
        {
            // This is the first term after a restore, which gets an id of its own.
            self.ours = DataOrigin::Tentative(seed.with_random_bits(self.new_id));
            return;
        }

        let decided_id = self.known_origins(promised).find_map(DataOrigin::decided);
        let any_id = self.known_origins(promised).find_map(DataOrigin::id);
        // A later leader is certain to learn the id only if a quorum stores it. Without such a quorum, no new id is
        // created, and an existing one is only tentative.
        let quorum_stores_ids = self.is_quorum_with_ids(promised, electorate);
        self.ours = match (decided_id, any_id) {
            (Some(id), _) if quorum_stores_ids => DataOrigin::Decided(id),
            (Some(id), _) | (None, Some(id)) => DataOrigin::Tentative(id),
            (None, None) if quorum_stores_ids => DataOrigin::Tentative(self.new_id),
            (None, None) => self.ours,
        };
    }

    /// Returns this leader's origin, followed by those of the voters that have `promised`. A voter whose id is only a
    /// seed is skipped.
    fn known_origins(&self, promised: &BTreeSet<Sid>) -> impl Iterator<Item = DataOrigin> {
        let of_voters = promised
            .iter()
            .filter_map(|sid| self.reported.get(sid).copied())
            .filter(|origin| !origin.id().is_some_and(EnsembleId::is_seed));
        core::iter::once(self.ours).chain(of_voters)
    }

    /// Marks a tentative id as decided, if the voters that have `synced` are a quorum that has saved it. Returns whether
    /// it did so. The leader must then save the id, and send it to all serving learners so that they keep it.
    pub(super) fn try_decide(&mut self, synced: &BTreeSet<Sid>, electorate: &Electorate) -> bool {
        let DataOrigin::Tentative(id) = self.ours else {
            return false;
        };
        if !self.is_quorum_with_ids(synced, electorate) {
            return false;
        }
        self.ours = DataOrigin::Decided(id);
        true
    }
}

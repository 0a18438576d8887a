//! Compares the leader's ensemble id with that of the local data.
//!
//! The leader sends ENSEMBLE up to three times:
//!
//! 1. Before LEADERINFO. If the id differs from ours, the learner promises nothing and leaves its disk unchanged.
//! 2. Before NEWLEADER. The learner saves the id with the epoch.
//! 3. After UPTODATE, to report that the id is decided.

use super::{Learner, LearnerStage};
use crate::origin::{DataOrigin, EnsembleId};
use crate::outbox::{Action, CloseReason, Epochs, Outbox};
use crate::restored::has_old_data;

impl Learner {
    /// Makes this empty member abstain, because another member is known to have data.
    pub(crate) fn abstain(&mut self) {
        self.abstains = true;
    }

    /// Handles the leader's ENSEMBLE packet, and leaves a leader that belongs to another ensemble.
    pub(super) fn on_ensemble(&mut self, leader_origin: DataOrigin, epochs: Epochs, out: &mut Outbox) {
        // Until this member serves, the id is kept to be saved with the epoch.
        if self.stage != LearnerStage::Serving {
            self.leader_origin = Some(leader_origin);
        }
        if let Some(leader_id) = leader_origin.decided() {
            self.update_abstention(leader_id, epochs);
        }
        if leader_origin.id().is_some_and(|id| epochs.is_promised_to(id)) {
            // This member is empty, but has forgotten nothing since the recovery with which this ensemble began.
            self.abstains = false;
        }

        let is_just_restored = epochs.seed().is_some();
        if is_just_restored {
            // The id of this member is only a seed, from which the leader's id must have been derived.
            self.stop_if_restore_mismatch(epochs, out);
            return;
        }

        let (Some(own_id), Some(leader_id)) = (epochs.origin.decided(), leader_origin.id()) else {
            // There is no conflict, because this member has no decided id, or the leader has no id.
            return self.save_id_once_decided(leader_origin, epochs, out);
        };
        if own_id == leader_id {
            return;
        }

        // Only a decided id ends the process. A leader with a tentative id may have been elected by mistake, and the
        // next election corrects that.
        if leader_origin.decided().is_some() {
            out.push(Action::KeepForeignData {
                leader: self.leader,
                ours: own_id,
                theirs: leader_id,
            });
        }
        self.leave_other_ensemble(out);
    }

    /// Decides whether this member's promise may count, now that the leader has reported the decided id `leader_id`.
    ///
    /// Safety rule: a member that may have forgotten its promises and acknowledgements must not complete a quorum. That
    /// can be a member without data, or one that was just restored.
    fn update_abstention(&mut self, leader_id: EnsembleId, epochs: Epochs) {
        if self.is_new {
            // The ensemble already exists, so this member's disk may have been wiped. The only exception is a leader
            // that was just recovered: the operator who recovered it has accepted the loss.
            let is_loss_accepted = leader_id.is_recovery_seed();
            self.abstains = !is_loss_accepted;
        }

        if let Some(own_seed) = epochs.seed()
            && leader_id != own_seed
        {
            // A leader's id differs from the seed once its ensemble has had a term. This member may have taken part in
            // that term, and have been restored again since.
            self.abstains = true;
        }
    }

    /// Ends the process if this member was restored and its leader was not, or the reverse. Returns whether it did.
    pub(super) fn stop_if_restore_mismatch(&mut self, epochs: Epochs, out: &mut Outbox) -> bool {
        let leader = self.leader;
        let leader_origin = self.leader_origin.unwrap_or_default();
        let leader_seed = leader_origin.id().and_then(EnsembleId::seed);
        let has_other_id = epochs.origin.id() != leader_origin.id();
        let predates_restore = has_other_id && has_old_data(epochs.accepted, leader_origin, self.epoch);

        let refusal = match epochs.seed() {
            Some(own_seed) if leader_seed != Some(own_seed) => Action::KeepRestoredData { leader },
            None if predates_restore => Action::KeepOldData { leader },
            _ => return false,
        };
        out.push(refusal);
        self.leave_other_ensemble(out);
        true
    }

    /// Closes the link and ends the term, without changing anything on disk.
    fn leave_other_ensemble(&mut self, out: &mut Outbox) {
        let reason = "the leader belongs to another ensemble";
        self.abort(CloseReason::OtherEnsemble, reason, out);
    }

    /// Saves this member's tentative id as decided, if the leader reports after UPTODATE that a quorum has that id. The
    /// save happens at most once per term.
    fn save_id_once_decided(&mut self, leader_origin: DataOrigin, epochs: Epochs, out: &mut Outbox) {
        let is_own_id_decided = leader_origin.decided().is_some() && epochs.origin.id() == leader_origin.id();
        if self.stage == LearnerStage::Serving && is_own_id_decided && !self.has_saved_decided_id {
            self.has_saved_decided_id = true;
            let epochs = Epochs {
                origin: leader_origin,
                ..epochs
            };
            out.push(Action::SaveEpochs { epochs, adopt: false });
        }
    }

    /// Returns the origin to save with a promise. An empty member stores the seed of a leader that was just recovered.
    pub(super) fn origin_to_promise_with(&self, own_origin: DataOrigin) -> DataOrigin {
        match self.leader_origin {
            Some(DataOrigin::Decided(id)) if self.is_new && id.is_recovery_seed() => Epochs::origin_after_promise(id),
            _ => own_origin,
        }
    }

    /// Returns the origin to save with the leader's epoch. If the leader sent no id, this member's id becomes
    /// tentative, because the leader's quorum may not store ids, and so may not preserve it.
    pub(super) fn origin_to_save(&self, own_origin: DataOrigin) -> DataOrigin {
        match self.leader_origin {
            Some(leader_origin) if leader_origin.id().is_some() => leader_origin,
            _ => own_origin.to_tentative(),
        }
    }
}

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
    pub fn abstain(&mut self) {
        self.abstains = true;
    }

    /// Handles the leader's ENSEMBLE packet.
    pub(super) fn on_ensemble(&mut self, origin: DataOrigin, epochs: Epochs, out: &mut Outbox) {
        // Until this member serves, the id is kept to be saved with the epoch.
        if self.stage != LearnerStage::Serving {
            self.leader_origin = Some(origin);
        }
        if let Some(id) = origin.decided()
            && self.is_new
        {
            // An operator has accepted that a recovered survivor lacks what this member may once have acknowledged.
            self.abstains = !id.is_recovery_seed();
        }

        if let Some(seed) = epochs.seed() {
            // The ensemble has run without this member, or the member has lost its record of taking part.
            self.abstains |= origin.decided().is_some_and(|id| id != seed);
            self.stop_if_restore_mismatch(epochs, out);
            return;
        }

        self.compare_ids(origin, epochs, out);
    }

    /// Leaves a leader whose ensemble id differs from this member's decided one. If this member's id is not decided, it
    /// may now become so.
    fn compare_ids(&mut self, origin: DataOrigin, epochs: Epochs, out: &mut Outbox) {
        let (Some(ours), Some(theirs)) = (epochs.origin.decided(), origin.id()) else {
            return self.save_decided_id(origin, epochs, out);
        };
        if ours == theirs {
            return;
        }
        if origin.decided().is_some() {
            out.push(Action::KeepForeignData {
                leader: self.leader,
                ours,
                theirs,
            });
        }
        // If the leader's id is not decided yet, it may have been elected by mistake, and the next election corrects
        // that.
        self.leave_other_ensemble(out);
    }

    /// Ends the process if this member was restored and its leader was not, or the reverse. Returns whether it did.
    pub(super) fn stop_if_restore_mismatch(&mut self, epochs: Epochs, out: &mut Outbox) -> bool {
        let leader = self.leader;
        let leader_origin = self.leader_origin.unwrap_or_default();
        let their_seed = leader_origin.id().and_then(EnsembleId::seed);
        let predates_restore =
            epochs.origin.id() != leader_origin.id() && has_old_data(epochs.accepted, leader_origin, self.epoch);

        let refusal = match epochs.seed() {
            Some(seed) if their_seed != Some(seed) => Action::KeepRestoredData { leader },
            None if predates_restore => Action::KeepOldData { leader },
            _ => return false,
        };
        out.push(refusal);
        self.leave_other_ensemble(out);
        true
    }

    fn leave_other_ensemble(&mut self, out: &mut Outbox) {
        let reason = "the leader belongs to another ensemble";
        self.abort(CloseReason::OtherEnsemble, reason, out);
    }

    /// Saves the id as decided once a quorum has it. This happens at most once per term.
    fn save_decided_id(&mut self, origin: DataOrigin, epochs: Epochs, out: &mut Outbox) {
        let is_ours = origin.decided().is_some() && epochs.origin.id() == origin.id();
        if self.stage == LearnerStage::Serving && is_ours && !self.has_saved_decided_id {
            self.has_saved_decided_id = true;
            let epochs = Epochs { origin, ..epochs };
            out.push(Action::SaveEpochs { epochs, adopt: false });
        }
    }

    /// Returns the origin to save with the leader's epoch. If the leader sent no id, ours becomes tentative, because
    /// its quorum may not store ids and could lose ours.
    pub(super) fn origin_to_save(&self, ours: DataOrigin) -> DataOrigin {
        match self.leader_origin {
            Some(origin) if origin.id().is_some() => origin,
            _ => ours.to_tentative(),
        }
    }
}

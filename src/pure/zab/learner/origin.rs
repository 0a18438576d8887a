//! Compares the leader's ensemble id with that of the local data.
//!
//! The leader sends ENSEMBLE up to three times:
//!
//! 1. Before LEADERINFO. If the id differs from ours, the learner promises nothing and leaves its disk unchanged.
//! 2. Before NEWLEADER. The learner saves the id with the epoch.
//! 3. After UPTODATE, to report that the id is decided.

use super::{Learner, LearnerStage};
use crate::origin::DataOrigin;
use crate::outbox::{Action, CloseReason, Epochs, Outbox};
use crate::standing::{Lineage, Relation, Standing, relate};

impl Learner {
    /// Records that another member has data, so that this one cannot found the ensemble.
    pub(crate) fn on_data_elsewhere(&mut self) {
        self.occasion.may_found = false;
    }

    /// Handles the leader's ENSEMBLE packet.
    pub(super) fn on_ensemble(&mut self, leader_origin: DataOrigin, epochs: Epochs, out: &mut Outbox) {
        self.occasion.leader = leader_origin;
        let has_left = self.leave_if_other_ensemble(epochs, out);
        if !has_left {
            self.save_id_once_decided(leader_origin, epochs, out);
        }
    }

    /// Ends the term without a change on disk, if this member must not adopt the leader's history. Returns whether it
    /// did so.
    pub(super) fn leave_if_other_ensemble(&mut self, epochs: Epochs, out: &mut Outbox) -> bool {
        let leader = self.leader;
        let leader_origin = self.occasion.leader;
        let theirs = Lineage::of_leader(leader_origin, self.epoch);
        match relate(Lineage::of_member(epochs), theirs) {
            Relation::Same | Relation::FromOurSeed => return false,
            _ if Standing::of(epochs).is_seed() => out.push(Action::KeepRestoredData { leader }),
            // A leader from before the restore has an older epoch than this member has promised.
            Relation::Unknown | Relation::BeforeOurRestore => return false,
            Relation::RestoredSince => out.push(Action::KeepOldData { leader }),
            Relation::OurSeed | Relation::Successor | Relation::Foreign => {
                // Only a decided id ends the process. A leader with a tentative id may have been elected by mistake,
                // and the next election corrects that.
                if let (Some(ours), Some(theirs)) = (epochs.origin.decided(), leader_origin.decided()) {
                    out.push(Action::KeepForeignData { leader, ours, theirs });
                }
            }
        }
        let reason = "the leader belongs to another ensemble";
        self.abort(CloseReason::OtherEnsemble, reason, out);
        true
    }

    /// Saves this member's tentative id as decided, if the leader reports after UPTODATE that a quorum has that id. The
    /// save happens at most once per term.
    fn save_id_once_decided(&mut self, leader_origin: DataOrigin, epochs: Epochs, out: &mut Outbox) {
        let is_own_id_decided =
            matches!(epochs.origin, DataOrigin::Tentative(id) if leader_origin.decided() == Some(id));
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
        match (self.standing, self.occasion.leader) {
            (Standing::Blank | Standing::Pledged(_), DataOrigin::Decided(id)) if id.is_recovery_seed() => {
                Epochs::origin_after_promise(id)
            }
            _ => own_origin,
        }
    }

    /// Returns the origin to save with the leader's epoch. If the leader sent no id, this member's id becomes
    /// tentative, because the leader's quorum may not store ids, and so may not preserve it.
    pub(super) fn origin_to_save(&self, own_origin: DataOrigin) -> DataOrigin {
        match self.occasion.leader.id() {
            Some(_) => self.occasion.leader,
            None => own_origin.to_tentative(),
        }
    }
}

//! Compares the leader's ensemble id with that of the local data.
//!
//! The leader sends ENSEMBLE up to three times:
//!
//! 1. Before LEADERINFO. If the id differs from ours, the learner promises nothing and leaves its disk unchanged.
//! 2. Before NEWLEADER. The learner saves the id with the epoch.
//! 3. After UPTODATE, to report that the id is decided.

use ids::{Epoch, Sid};

use crate::origin::DataOrigin;
use crate::outbox::{Action, Epochs, Outbox};
use crate::standing::{Lineage, Occasion, Relation, Standing, relate};

/// What a learner knows about its own data and its leader's.
#[derive(Debug)]
pub(super) struct Origins {
    /// The standing with which this member began the term.
    standing: Standing,
    /// What decides whether its promise counts.
    occasion: Occasion,
    /// Whether the decided ensemble id has been saved or is being saved.
    has_saved_decided_id: bool,
}

impl Origins {
    /// Starts with what the election has shown.
    pub(super) fn new(standing: Standing, occasion: Occasion) -> Origins {
        Origins {
            standing,
            occasion,
            has_saved_decided_id: false,
        }
    }

    /// Returns the standing with which this member began the term.
    pub(super) fn standing(&self) -> Standing {
        self.standing
    }

    /// Returns whether this member's promise counts.
    pub(super) fn counts(&self) -> bool {
        self.standing.counts(self.occasion)
    }

    /// Records that another member has data, so that this one cannot found the ensemble.
    pub(super) fn on_data_elsewhere(&mut self) {
        self.occasion.may_found = false;
    }

    /// Records the id from the leader's ENSEMBLE packet.
    pub(super) fn on_ensemble(&mut self, leader_origin: DataOrigin) {
        self.occasion.leader = leader_origin;
    }

    /// Returns whether this member must not adopt the history of `leader`, which leads in `epoch`. Also asks the caller
    /// to end the process, if no later election can change that.
    pub(super) fn refuse_leader(&self, leader: Sid, epoch: Epoch, epochs: Epochs, out: &mut Outbox) -> bool {
        let leader_origin = self.occasion.leader;
        let theirs = Lineage::of_leader(leader_origin, epoch);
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
        true
    }

    /// Saves this member's tentative id as decided, if the leader has reported that a quorum has that id. Call this only
    /// after UPTODATE. The save happens at most once per term.
    pub(super) fn save_id_once_decided(&mut self, epochs: Epochs, out: &mut Outbox) {
        let origin = self.occasion.leader;
        let is_own_id_decided = matches!(epochs.origin, DataOrigin::Tentative(id) if origin.decided() == Some(id));
        if is_own_id_decided && !self.has_saved_decided_id {
            self.has_saved_decided_id = true;
            let epochs = Epochs { origin, ..epochs };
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

//! Asks the product's `zab::standing` what a member's standing is, whether it counts, and whom it may follow.
//!
//! This file only gathers the arguments, as the peer, the learner and the leader do. It has no rule of its own.

use ids::Epoch;
use zab::origin::DataOrigin;
use zab::outbox::Epochs;
use zab::standing::{Evidence, Lineage, Occasion, Relation, Standing, assess, relate};

use super::state::Member;

impl Member {
    /// Returns the saved epochs.
    pub(super) fn epochs(&self) -> Epochs {
        Epochs {
            accepted: self.accepted_epoch,
            current: self.current_epoch,
            origin: self.origin,
        }
    }

    /// Returns what the files of the member `id` show, unless something happens to them while it is stopped.
    pub(super) fn evidence(&self, id: u8) -> Evidence {
        let damage = match self.standing {
            Standing::Damaged(damage) => Some(damage),
            _ => None,
        };
        Evidence {
            role: self.lists.committed.role_of(id),
            epochs: self.epochs(),
            is_copy: self.standing == Standing::Copied,
            damage,
            ..Evidence::default()
        }
    }

    /// Starts the member with `evidence`. Returns `None` if it refuses to start. That needs no state of its own,
    /// because any member may be left out of every step.
    pub(super) fn start(&mut self, evidence: Evidence) -> Option<()> {
        self.standing = assess(evidence).ok()?;
        Some(())
    }

    /// Saves `epochs`.
    pub(super) fn save(&mut self, epochs: Epochs) {
        self.standing = self.standing.after_saving(epochs, false);
        self.set_epochs(epochs);
    }

    /// Saves `epochs` together with a leader's snapshot.
    pub(super) fn save_with_new_state(&mut self, epochs: Epochs) {
        self.standing = self.standing.after_saving(epochs, true);
        self.set_epochs(epochs);
    }

    fn set_epochs(&mut self, epochs: Epochs) {
        self.accepted_epoch = epochs.accepted;
        self.current_epoch = epochs.current;
        self.origin = epochs.origin;
    }

    /// Promises `epoch` to a leader that has reported `leader`, as in `Learner::on_epoch`.
    pub(super) fn promise(&mut self, epoch: Epoch, leader: DataOrigin) {
        if epoch == self.accepted_epoch {
            return;
        }
        let origin = match leader.decided() {
            Some(id) if self.is_empty() && id.is_recovery_seed() => Epochs::origin_after_promise(id),
            _ => self.origin,
        };
        self.save(Epochs {
            accepted: epoch,
            origin,
            ..self.epochs()
        });
    }

    /// Returns whether this member has no data.
    pub(super) fn is_empty(&self) -> bool {
        self.epochs().are_blank()
    }

    /// Returns whether this member counts for `leader` in an election that some voter may oppose.
    pub(super) fn counts_for(&self, leader: &Member) -> bool {
        self.standing.counts(leader.occasion())
    }

    /// Returns what a voter learns from this leader. An empty member always knows that others have data.
    pub(super) fn occasion(&self) -> Occasion {
        Occasion {
            leader: self.origin,
            ..Occasion::default()
        }
    }

    /// Returns whether this member could vote for `candidate` in an election.
    pub(super) fn may_vote_for(&self, candidate: &Member) -> bool {
        let best_case = Occasion {
            is_unopposed: true,
            ..Occasion::default()
        };
        self.vote() <= candidate.vote()
            && self.standing.counts(best_case)
            && self.relation_to(candidate).may_share_votes()
    }

    /// Returns what this member concludes from a notification of `sender`, which reports only a decided id.
    pub(super) fn relation_to(&self, sender: &Member) -> Relation {
        let origin = sender.origin.decided().map_or(DataOrigin::Unknown, DataOrigin::Decided);
        let theirs = Lineage::new(origin, sender.current_epoch);
        relate(Lineage::of_member(self.epochs()), theirs)
    }

    /// Returns whether this member may follow `leader` in `epoch`, as in `Learner::leave_if_other_ensemble`.
    pub(super) fn may_follow(&self, leader: &Member, epoch: Epoch) -> bool {
        let theirs = Lineage::of_leader(leader.origin, epoch);
        relate(Lineage::of_member(self.epochs()), theirs).may_adopt()
    }
}

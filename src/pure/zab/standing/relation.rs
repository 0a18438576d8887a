//! Decides whether two members have the data of the same ensemble.
//!
//! Their ensemble ids decide that. If one has no id, as with ZooKeeper, only the epochs that a restore skips can show a
//! difference.

use ids::Epoch;

use crate::origin::{DataOrigin, HeldData};
use crate::outbox::Epochs;
use crate::restored::{CANDIDACY_ZXID, predates_restore};
use crate::vote::Notification;

/// What is known about where a member's data comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lineage {
    /// Only a decided id sets the data apart from another ensemble's.
    origin: DataOrigin,
    /// An epoch that the data has reached, or 0 if none is known.
    epoch: Epoch,
}

/// What another member's data is to ours.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Relation {
    /// It has the same id.
    Same,
    /// Nothing shows a difference.
    Unknown,
    /// Ours is still a seed, and theirs has had a leader since the same restore.
    FromOurSeed,
    /// Theirs is still the seed with which our ensemble began.
    OurSeed,
    /// It has no id, and is from before the restore with which our ensemble began.
    BeforeOurRestore,
    /// Ours has no id, and is from before the restore with which their ensemble began.
    RestoredSince,
    /// It comes from a later recovery of our ensemble, and has had a leader since.
    Successor,
    /// It has any other id.
    Foreign,
}

impl Lineage {
    /// Returns the lineage of a member that has reported `origin`, and has promised `accepted`.
    pub fn new(origin: DataOrigin, accepted: Epoch) -> Lineage {
        Lineage {
            origin,
            epoch: accepted,
        }
    }

    /// Returns the lineage of a member that has saved `epochs`.
    pub fn of_member(epochs: Epochs) -> Lineage {
        Lineage::new(epochs.origin, epochs.accepted)
    }

    /// Returns the lineage of the leader of `epoch`. Its learners must adopt its id, even if that is tentative.
    pub fn of_leader(origin: DataOrigin, epoch: Epoch) -> Lineage {
        Lineage::new(origin.id().map_or(DataOrigin::Unknown, DataOrigin::Decided), epoch)
    }

    /// Returns the lineage of a notification's sender, or of the history for which it votes.
    pub fn of_sender(notification: &Notification) -> Lineage {
        let origin = match notification.holds {
            HeldData::DataOf(id) => DataOrigin::Decided(id),
            HeldData::Data | HeldData::Nothing => DataOrigin::Unknown,
        };
        // The votes of observers and of new successors have a negative epoch. Empty and just restored members vote with
        // epoch 0, and so does one with the data of a standalone server, which has a higher zxid.
        let vote = notification.vote;
        let epoch = match u32::try_from(vote.epoch) {
            Ok(0) if vote.zxid > CANDIDACY_ZXID.to_wire() => 1,
            Ok(epoch) => epoch,
            Err(_) => 0,
        };
        Lineage::new(origin, Epoch::new(epoch))
    }

    /// Returns whether this data has an epoch from before a restore that `other` has been through.
    fn predates(self, other: Lineage) -> bool {
        self.epoch > Epoch::default() && predates_restore(self.epoch, other.epoch)
    }
}

impl Relation {
    /// Returns whether the two members may count each other's votes.
    pub fn may_share_votes(self) -> bool {
        matches!(self, Relation::Same | Relation::Unknown)
    }

    /// Returns whether our member may adopt their history and their member list.
    pub fn may_adopt(self) -> bool {
        self.may_share_votes() || self == Relation::FromOurSeed
    }
}

/// Returns what the data with the lineage `theirs` is to `ours`.
pub fn relate(ours: Lineage, theirs: Lineage) -> Relation {
    if ours.origin.id().is_some() && ours.origin.id() == theirs.origin.id() {
        return Relation::Same;
    }
    match (ours.origin.decided(), theirs.origin.decided()) {
        (Some(own), Some(other)) if other.seed() == Some(own) => Relation::FromOurSeed,
        (Some(own), Some(other)) if own.seed() == Some(other) => Relation::OurSeed,
        (Some(own), Some(other)) if other.continues(own) && theirs.epoch > ours.epoch => Relation::Successor,
        (Some(_), Some(_)) => Relation::Foreign,
        (Some(own), None) if own.is_restored() && theirs.predates(ours) => Relation::BeforeOurRestore,
        (None, Some(other)) if other.is_restored() && ours.predates(theirs) => Relation::RestoredSince,
        _ => Relation::Unknown,
    }
}

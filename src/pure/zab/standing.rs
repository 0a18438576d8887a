//! The rule that protects all data: a member that may have forgotten a promise or an acknowledgement does not count
//! towards a quorum until it has adopted a leader's state.
//!
//! Three pure functions apply it. [`assess`] derives a [`Standing`] from a member's files, [`relate`] compares its data
//! with another member's, and [`Standing::counts`] decides about its vote and its promise.
//!
//! Invariant: a leader has the promises of a quorum of members that count. It therefore has every committed
//! transaction, also those that another member has lost.

mod evidence;
mod relation;

pub use evidence::{Evidence, Refusal, Role, assess};
pub use relation::{Lineage, Relation, relate};

use ids::Sid;

use crate::origin::{DataOrigin, EnsembleId};
use crate::outbox::Epochs;

/// How far a member's memory can be trusted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Standing {
    /// It remembers everything that it has promised and acknowledged.
    Intact,
    /// It has no data. It is new or was wiped, and cannot tell which.
    Blank,
    /// It has no data, and an operator has allowed it to vote.
    Founder,
    /// It has no data, and has forgotten nothing since it promised an epoch to the recovered survivor with this seed.
    Pledged(EnsembleId),
    /// It was restored or recovered with this seed, and has not had a leader since.
    Seed(EnsembleId),
    /// Its files are a copy, which may be older than those that it has replaced.
    Copied,
    /// Its state is unusable. It keeps its epochs, and asks a leader for a snapshot.
    Damaged(Damage),
    /// This member of its list was recovered without it, and has led since.
    Replaced(Sid),
}

/// Why a member's state is unusable.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Damage {
    /// A file is corrupt or missing.
    Unreadable,
    /// The log ends earlier than it once did.
    ShortLog,
    /// `repair` has removed a part of the log.
    Repaired,
    /// The tree differs from a quorum's.
    Diverged,
}

/// What a member knows about the term in which it would count.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Occasion {
    /// The ensemble id that the leader has reported.
    pub leader: DataOrigin,
    /// Whether the member may start an ensemble without data, and knows of no member that has any.
    pub may_found: bool,
    /// Whether the election has shown that the leader has no transaction, although it has an ensemble id.
    pub is_leader_unused: bool,
    /// Whether every voter has voted for the leader, which therefore lacks nothing that any of them has.
    pub is_unopposed: bool,
}

impl Standing {
    /// Returns the standing of a member whose files are in order.
    pub fn of(epochs: Epochs) -> Standing {
        if let Some(seed) = epochs.seed() {
            Standing::Seed(seed)
        } else if let Some(seed) = epochs.promised_seed() {
            Standing::Pledged(seed)
        } else if !epochs.are_blank() {
            Standing::Intact
        } else if epochs.origin == DataOrigin::Founder {
            Standing::Founder
        } else {
            Standing::Blank
        }
    }

    /// Returns whether the vote and the promise of a member with this standing count.
    pub fn counts(self, occasion: Occasion) -> bool {
        let established = occasion.leader.decided();
        // The operator who has recovered a survivor has accepted the loss of whatever the empty members knew.
        let is_loss_accepted = established.is_some_and(EnsembleId::is_recovery_seed);
        match self {
            Standing::Intact | Standing::Founder => true,
            Standing::Blank => {
                let is_new_ensemble = established.is_none() || occasion.is_leader_unused;
                is_loss_accepted || (occasion.may_found && is_new_ensemble)
            }
            Standing::Pledged(seed) => {
                is_loss_accepted || occasion.leader.id().and_then(EnsembleId::seed) == Some(seed)
            }
            // Once the ensemble has had a term, this member may have taken part in it, and have been restored again.
            Standing::Seed(seed) => established.is_none_or(|id| id == seed),
            Standing::Copied => occasion.is_unopposed,
            Standing::Damaged(_) | Standing::Replaced(_) => false,
        }
    }

    /// Returns the standing once `epochs` are saved. With `has_new_state`, a leader's snapshot has replaced the state.
    #[must_use]
    pub fn after_saving(self, epochs: Epochs, has_new_state: bool) -> Standing {
        match self {
            Standing::Damaged(_) if !has_new_state => self,
            Standing::Replaced(_) => self,
            Standing::Copied if !epochs.are_adopted() => self,
            _ => Standing::of(epochs),
        }
    }

    /// Returns whether only a leader's snapshot can end this standing.
    pub fn is_damaged(self) -> bool {
        matches!(self, Standing::Damaged(_))
    }

    /// Returns whether the member's state may be served without a leader.
    pub fn has_usable_state(self) -> bool {
        !matches!(self, Standing::Damaged(_) | Standing::Replaced(_))
    }

    /// Returns whether the member was restored or recovered, and has not had a leader since.
    pub fn is_seed(self) -> bool {
        matches!(self, Standing::Seed(_))
    }

    /// Returns the name that operators see.
    pub fn name(self) -> &'static str {
        match self {
            Standing::Intact => "intact",
            Standing::Blank => "blank",
            Standing::Founder => "founder",
            Standing::Pledged(_) => "pledged",
            Standing::Seed(_) => "restored",
            Standing::Copied => "copied",
            Standing::Damaged(_) => "damaged",
            Standing::Replaced(_) => "replaced",
        }
    }
}

#[cfg(test)]
mod tests;

//! What operators do to the files of members, and the servers that they start by mistake. The `operators` profile has
//! these faults, and [`interventions`](crate::ensemble::interventions) plans them.

use crate::network::{NodeId, NodeSet};

/// What an operator does with a member's files. Except for `Copy`, it has no effect while the server runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Intervention {
    /// Keeps a copy of the files as they are at this instant.
    Copy,
    /// Replaces the files with that copy, as `cp -a` does.
    PutBack,
    /// Moves the files to a new disk, as `cp -a` does.
    Move,
    /// Runs `repair` before the next start.
    Repair,
}

/// A server that runs on a machine of its own, and does not belong to the ensemble.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outsider {
    /// An empty server with the id of a voter, and the ensemble's member list.
    Impostor {
        /// The member whose id it has.
        member: NodeId,
    },
    /// An empty observer that has the ensemble's member list, and that no member lists.
    UnlistedObserver,
    /// A member of another ensemble, whose list has other host names. Its ids are among those of the ensemble.
    Unrelated {
        /// The member whose id it has.
        member: NodeId,
        /// The members whose ids the other ensemble uses. The nodes of that ensemble are in the same order, and have
        /// the same distances.
        ids: NodeSet,
        /// Whether the other ensemble begins with a restore of this ensemble's backup.
        is_restored: bool,
    },
    /// A host that was lost in a disaster, with its old data and its old member list.
    Replaced {
        /// The member that it was.
        member: NodeId,
    },
}

impl Outsider {
    /// Returns the member that has the same id, if there is one.
    pub fn namesake(self) -> Option<NodeId> {
        match self {
            Self::Impostor { member } | Self::Unrelated { member, .. } | Self::Replaced { member } => Some(member),
            Self::UnlistedObserver => None,
        }
    }
}

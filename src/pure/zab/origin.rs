//! Ensemble ids, which record the ensemble that a member's data belongs to. They prevent that data from being
//! overwritten with another ensemble's.
//!
//! The first leader creates an id. Each member that adopts its epoch saves the id as tentative. Once a quorum has saved
//! it, it is decided. A member with a decided id stops if a leader reports a different one.
//!
//! Invariant: the id is decided like a value in Paxos, with the epoch as the ballot. A new leader has the latest epoch
//! in a quorum, so it keeps any id that a quorum has saved.
//!
//! ZooKeeper members and older Ringkeeper versions do not store ids. If they form a quorum, the id becomes tentative
//! again and is not enforced.

use core::fmt;

/// Identifies an ensemble from its first start. It is random, or derived from the data that the ensemble started with.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct EnsembleId(u64);

impl EnsembleId {
    /// Creates an id from its disk and wire value.
    pub const fn new(id: u64) -> EnsembleId {
        EnsembleId(id)
    }

    /// Returns the disk and wire value.
    pub const fn to_u64(self) -> u64 {
        self.0
    }
}

impl fmt::Display for EnsembleId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// What a member knows about which ensemble its data belongs to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum DataOrigin {
    /// The member is new, or was upgraded from a version that stored no id.
    #[default]
    Unknown,
    /// The member is new, and an operator has allowed it to start with empty data.
    Founder,
    /// The data belongs to this id, which a quorum may not have saved yet.
    Tentative(EnsembleId),
    /// The data belongs to this id, which a quorum has saved.
    Decided(EnsembleId),
}

impl DataOrigin {
    /// Returns the id, whether tentative or decided.
    pub const fn id(self) -> Option<EnsembleId> {
        match self {
            DataOrigin::Unknown | DataOrigin::Founder => None,
            DataOrigin::Tentative(id) | DataOrigin::Decided(id) => Some(id),
        }
    }

    /// Returns the id if it is decided.
    pub const fn decided(self) -> Option<EnsembleId> {
        if let DataOrigin::Decided(id) = self {
            Some(id)
        } else {
            None
        }
    }

    /// Downgrades a decided id to tentative, for a term in which no quorum stores it.
    #[must_use]
    pub(crate) const fn to_tentative(self) -> DataOrigin {
        if let DataOrigin::Decided(id) = self {
            DataOrigin::Tentative(id)
        } else {
            self
        }
    }
}

/// What a Ringkeeper member reports about its data during elections.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum HeldData {
    /// It has no data.
    #[default]
    Nothing,
    /// It has data of an unknown ensemble.
    Data,
    /// It has data of this ensemble.
    DataOf(EnsembleId),
}

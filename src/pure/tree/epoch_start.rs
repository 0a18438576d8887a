//! Tells histories apart that have the same zxids.
//!
//! Normally, only one leader writes in an epoch. If an older copy replaces a member's files, that member forgets its
//! promises, and can help a second leader to the same epoch. The two leaders' first transactions then differ.
//!
//! Invariant: two histories that have the same first transaction in an epoch got that epoch from the same leader.

use ids::Zxid;

use crate::txn::Txn;

/// The first transaction of an epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EpochStart {
    /// Its zxid.
    pub zxid: Zxid,
    /// Its [fingerprint](Txn::fingerprint).
    pub fingerprint: u64,
}

impl EpochStart {
    /// Returns the start of the epoch that begins with `first`.
    pub fn of(first: &Txn) -> EpochStart {
        EpochStart {
            zxid: first.zxid,
            fingerprint: first.fingerprint(),
        }
    }
}

/// Returns whether two histories are known to have different transactions with the same zxid. Either list may be
/// incomplete.
pub fn have_forked(ours: &[EpochStart], theirs: &[EpochStart]) -> bool {
    ours.iter().any(|own| {
        let differs = |other: &EpochStart| other.zxid == own.zxid && other.fingerprint != own.fingerprint;
        theirs.iter().any(differs)
    })
}

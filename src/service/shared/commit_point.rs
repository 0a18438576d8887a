//! Passes a member's commit point from the replica to the log, which stores it with its next batch.
//!
//! Invariant: the log takes the value before it is truncated or replaced, and the replica publishes none meanwhile. A
//! value therefore never reaches the log of another history.

use std::sync::atomic::{AtomicU64, Ordering};

use ids::Zxid;

/// The last committed transaction that the log has not heard of.
#[derive(Debug, Default)]
pub struct CommitPoint {
    zxid: AtomicU64,
}

impl CommitPoint {
    /// Publishes that a quorum has the transactions up to `zxid`.
    pub fn publish(&self, zxid: Zxid) {
        self.zxid.store(zxid.to_u64(), Ordering::Relaxed);
    }

    /// Returns the last value that was published since the previous call, or zero.
    pub fn take(&self) -> Zxid {
        Zxid::from_u64(self.zxid.swap(0, Ordering::Relaxed))
    }
}

//! How far the followers of this server may have committed early, and so have acknowledged writes that its trees lack.
//!
//! Invariant: the replica publishes a zxid before it sends DURABLE for it. A request that such an acknowledgement has
//! caused therefore sees that zxid, on any thread.

use std::sync::atomic::{AtomicU64, Ordering};

use ids::Zxid;

/// The highest zxid for which this server has sent DURABLE in its current term.
#[derive(Debug, Default)]
pub struct DurableReport {
    zxid: AtomicU64,
}

impl DurableReport {
    /// Returns the zxid. It is 0 if this server does not lead, or has sent no DURABLE.
    #[inline]
    pub fn zxid(&self) -> Zxid {
        Zxid::from_u64(self.zxid.load(Ordering::Acquire))
    }

    /// Records a DURABLE that is about to be sent. Only the replica may call this.
    #[inline]
    pub fn raise(&self, zxid: Zxid) {
        self.zxid.store(self.zxid().max(zxid).to_u64(), Ordering::Release);
    }

    /// Forgets the reports of a term that has ended. The next leader may discard their proposals.
    pub fn clear(&self) {
        self.zxid.store(0, Ordering::Release);
    }
}

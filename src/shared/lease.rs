//! Until when a member may answer its clients.
//!
//! The replica renews the lease whenever it hears its leader or, as the leader, a quorum. The frontends compare it with
//! the clock before they send, so it also ends while the replica is stalled.
//!
//! Invariant: the replica renews the lease before it posts the messages that the same bytes have caused.

use std::sync::atomic::{AtomicI64, Ordering};

use ids::Millis;

/// The end of a member's right to answer, on the monotonic clock. At first it has none, as on a standalone server.
#[derive(Debug)]
pub struct MemberLease {
    ends_at: AtomicI64,
}

impl MemberLease {
    /// The end of a lease that needs no other member.
    pub const NEVER: Millis = Millis::new(i64::MAX);

    /// Returns when the lease ends.
    #[inline]
    pub fn ends_at(&self) -> Millis {
        Millis::new(self.ends_at.load(Ordering::Acquire))
    }

    /// Sets the end. Only the replica may call this.
    pub fn set_end(&self, ends_at: Millis) {
        self.ends_at.store(ends_at.to_i64(), Ordering::Release);
    }
}

impl Default for MemberLease {
    fn default() -> MemberLease {
        MemberLease {
            ends_at: AtomicI64::new(MemberLease::NEVER.to_i64()),
        }
    }
}

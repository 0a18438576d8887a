//! Until when a member may answer its clients.
//!
//! The replica renews the lease whenever it hears its leader or, as the leader, a quorum. The frontends compare it with
//! the clock before they send, so it also ends while the replica is stalled.
//!
//! Invariant: the replica renews the lease before it posts the messages that the same bytes have caused.

use std::sync::atomic::{AtomicI64, Ordering};

use ids::Millis;

/// The end of a member's right to answer, on the monotonic clock. A new lease has already ended.
#[derive(Debug)]
pub struct MemberLease {
    ends_at: AtomicI64,
}

impl MemberLease {
    /// The end of a lease that has never been granted.
    pub const EXPIRED: Millis = Millis::new(i64::MIN);
    /// The end of a lease that needs no other member: that of a standalone server, or of a member that is a quorum by
    /// itself.
    pub const UNLIMITED: Millis = Millis::new(i64::MAX);

    /// Creates the lease of a standalone server, which never ends.
    pub fn standalone() -> MemberLease {
        MemberLease::ending_at(MemberLease::UNLIMITED)
    }

    /// Returns when the lease ends.
    #[inline]
    pub fn ends_at(&self) -> Millis {
        Millis::new(self.ends_at.load(Ordering::Acquire))
    }

    /// Sets the end. Only the replica may call this.
    pub fn set_end(&self, ends_at: Millis) {
        self.ends_at.store(ends_at.to_i64(), Ordering::Release);
    }

    fn ending_at(ends_at: Millis) -> MemberLease {
        MemberLease {
            ends_at: AtomicI64::new(ends_at.to_i64()),
        }
    }
}

impl Default for MemberLease {
    fn default() -> MemberLease {
        MemberLease::ending_at(MemberLease::EXPIRED)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Shared;

    #[test]
    fn a_server_has_no_lease_until_it_is_granted_one() {
        assert_eq!(Shared::new(1, 0).lease.ends_at(), MemberLease::EXPIRED);
    }
}

//! A time in which no write can commit through this member, because it or its quorum lacks disk space.
//!
//! A leader then refuses its own clients' writes. It cannot refuse those that other members forward, nor the fences of
//! resumed sessions, so it waits only while few of them have piled up.

use ids::Millis;
use tree::session::Stall;

/// The most bytes of proposals that a leader keeps waiting for space.
const PROPOSED_BYTES_MAX: u64 = 16 << 20;
/// The most `sync` requests that a leader keeps waiting for space.
const SYNCS_MAX: usize = 1 << 16;

/// The start of a wait for space.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SpaceWait {
    /// On the monotonic clock.
    since: Millis,
    /// The replica's total of logged bytes at that time.
    logged_bytes: u64,
}

impl SpaceWait {
    /// Begins a wait.
    pub(crate) fn new(logged_bytes: u64, now: Millis) -> SpaceWait {
        SpaceWait {
            since: now,
            logged_bytes,
        }
    }

    /// Returns whether a leader may keep waiting, given its total of logged bytes and its unanswered syncs.
    pub(crate) fn may_continue(self, logged_bytes: u64, syncs: usize) -> bool {
        logged_bytes.saturating_sub(self.logged_bytes) <= PROPOSED_BYTES_MAX && syncs <= SYNCS_MAX
    }

    /// Returns the wait as a stall that ends at `now`, because clients could not resume their sessions during it.
    pub(crate) fn into_stall(self, now: Millis) -> Stall {
        Stall {
            length_ms: now.to_i64() - self.since.to_i64(),
            ended_at: now,
            grace_ms: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_waits_only_while_its_backlog_is_bounded() {
        let before = 1 << 30;
        let wait = SpaceWait::new(before, Millis::new(0));
        assert!(wait.may_continue(before + PROPOSED_BYTES_MAX, SYNCS_MAX));
        assert!(!wait.may_continue(before + PROPOSED_BYTES_MAX + 1, 0));
        assert!(!wait.may_continue(before, SYNCS_MAX + 1));
    }
}

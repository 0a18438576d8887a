//! Decides when to return the allocator's free memory to the operating system. The allocator does that by itself only
//! while it is busy, so the end of a burst would otherwise stay resident.
//!
//! Invariant: releases follow every change of the [`Activity`] until [`SETTLE_TIME`] has passed, and then stop.

use std::time::{Duration, Instant};

use ids::Zxid;
use zab::history::EXPIRY_INTERVAL_MS;

use crate::frontend::Frontend;

/// The time from a change to its release. A busy server releases this often.
const RELEASE_DELAY: Duration = Duration::from_secs(15);
/// For this long after a change, memory is still being freed, because the cache of proposals expires.
const SETTLE_TIME: Duration = Duration::from_millis(2 * EXPIRY_INTERVAL_MS as u64 + 5_000);

/// What changes whenever a frontend may have freed memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Activity {
    last_zxid: Zxid,
    connections: usize,
}

/// The time of the next release.
#[derive(Debug, Default)]
pub(super) struct ReleaseTimer {
    seen: Activity,
    settled_at: Option<Instant>,
    due_at: Option<Instant>,
}

impl Activity {
    /// Returns the current state of a frontend.
    pub(super) fn of(frontend: &Frontend) -> Activity {
        Activity {
            last_zxid: frontend.context().tree.borrow().last_zxid(),
            connections: frontend.connection_count(),
        }
    }
}

impl ReleaseTimer {
    /// Records the current activity, and returns whether the caller should release memory now.
    pub(super) fn is_due(&mut self, activity: Activity, now: Instant) -> bool {
        if activity != self.seen {
            self.seen = activity;
            self.settled_at = Some(now + SETTLE_TIME);
        }
        let is_due = self.due_at.take_if(|due_at| *due_at <= now).is_some();
        if self.settled_at.is_some_and(|settled_at| now < settled_at) {
            self.due_at.get_or_insert(now + RELEASE_DELAY);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_stop_once_the_server_has_settled() {
        let start = Instant::now();
        let mut timer = ReleaseTimer::default();
        let is_due_at = |second: &u64| {
            let activity = Activity {
                last_zxid: Zxid::from_u64((*second).min(50)),
                connections: 0,
            };
            timer.is_due(activity, start + Duration::from_secs(*second))
        };
        let releases: Vec<u64> = (0..1000).filter(is_due_at).collect();
        assert_eq!(releases, [16, 31, 46, 61, 76, 91]);
    }
}

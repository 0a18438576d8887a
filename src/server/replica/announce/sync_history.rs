//! Remembers when unannounced transactions became durable, to split a write's latency into disk time and quorum time.
//!
//! The number of entries is at most one more than the number of durable, unannounced transactions.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use ids::Zxid;

/// The syncs that cover transactions still to be announced, oldest first.
#[derive(Debug, Default)]
pub struct SyncHistory(VecDeque<(Zxid, CompletedSync)>);

/// A completed sync of the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CompletedSync {
    /// When it completed.
    pub at: Instant,
    /// How long it took.
    pub took: Duration,
}

impl SyncHistory {
    /// Records that `sync` made all transactions up to `upto` durable.
    pub fn record(&mut self, upto: Zxid, sync: CompletedSync) {
        // After a truncation, the log continues from a lower zxid.
        while self.0.back().is_some_and(|(last, _)| *last >= upto) {
            self.0.pop_back();
        }
        self.0.push_back((upto, sync));
    }

    /// Returns the sync that made `zxid` durable, or `None` if there is none yet. Must be called in zxid order.
    pub fn find(&mut self, zxid: Zxid) -> Option<CompletedSync> {
        while self.0.front().is_some_and(|(upto, _)| *upto < zxid) {
            self.0.pop_front();
        }
        self.0.front().map(|(_, sync)| *sync)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_covers_all_earlier_zxids() {
        let start = Instant::now();
        let at = |ms| CompletedSync {
            at: start + Duration::from_millis(ms),
            took: Duration::ZERO,
        };
        let mut syncs = SyncHistory::default();
        syncs.record(Zxid::from_u64(3), at(1));
        syncs.record(Zxid::from_u64(5), at(2));
        let found = [1, 3, 4, 5, 6].map(|zxid| syncs.find(Zxid::from_u64(zxid)));
        assert_eq!(found, [Some(at(1)), Some(at(1)), Some(at(2)), Some(at(2)), None]);
    }

    /// A learner may reconnect and be truncated many times before anything is announced.
    #[test]
    fn truncated_syncs_are_forgotten() {
        let mut syncs = SyncHistory::default();
        let start = Instant::now();
        for round in 0..100 {
            for zxid in [3, 5, 7] {
                let at = start + Duration::from_secs(round);
                let sync = CompletedSync {
                    at,
                    took: Duration::ZERO,
                };
                syncs.record(Zxid::from_u64(zxid), sync);
            }
        }
        assert_eq!(syncs.0.len(), 3);

        let found = syncs.find(Zxid::from_u64(6)).unwrap();
        assert_eq!(found.at, start + Duration::from_secs(99));
    }
}

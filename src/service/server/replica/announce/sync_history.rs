//! Remembers when unannounced transactions became durable, to split a write's latency into disk time and quorum time.
//!
//! The number of entries is at most one more than the number of durable, unannounced transactions.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use ids::Zxid;

/// The syncs that cover transactions still to be announced, oldest first.
#[derive(Debug, Default)]
pub(crate) struct SyncHistory {
    entries: VecDeque<Entry>,
}

#[derive(Debug)]
struct Entry {
    /// The last transaction that the sync made durable.
    upto: Zxid,
    sync: CompletedSync,
}

/// A completed sync of the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct CompletedSync {
    /// When it completed.
    pub at: Instant,
    /// How long it took.
    pub took: Duration,
}

impl SyncHistory {
    /// Records that `sync` made all transactions up to `upto` durable.
    pub(crate) fn record(&mut self, upto: Zxid, sync: CompletedSync) {
        // After a truncation, the log continues from a lower zxid.
        while self.entries.back().is_some_and(|newest| newest.upto >= upto) {
            self.entries.pop_back();
        }
        self.entries.push_back(Entry { upto, sync });
    }

    /// Returns the sync that made `zxid` durable, or `None` if there is none yet. Must be called in zxid order,
    /// because it discards the syncs that cover only earlier transactions.
    pub(crate) fn find(&mut self, zxid: Zxid) -> Option<CompletedSync> {
        while self.entries.front().is_some_and(|oldest| oldest.upto < zxid) {
            self.entries.pop_front();
        }
        self.entries.front().map(|entry| entry.sync)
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
        let first = at(1);
        let second = at(2);
        syncs.record(Zxid::from_u64(3), first);
        syncs.record(Zxid::from_u64(5), second);

        assert_eq!(syncs.find(Zxid::from_u64(1)), Some(first));
        assert_eq!(syncs.find(Zxid::from_u64(3)), Some(first));
        assert_eq!(syncs.find(Zxid::from_u64(4)), Some(second));
        assert_eq!(syncs.find(Zxid::from_u64(5)), Some(second));
        assert_eq!(syncs.find(Zxid::from_u64(6)), None);
    }

    /// A learner may reconnect and be truncated many times before anything is announced.
    #[test]
    fn truncated_syncs_are_forgotten() {
        let mut syncs = SyncHistory::default();
        let start = Instant::now();
        let last_round = 99;
        for round in 0..=last_round {
            for zxid in [3, 5, 7] {
                let at = start + Duration::from_secs(round);
                let sync = CompletedSync {
                    at,
                    took: Duration::ZERO,
                };
                syncs.record(Zxid::from_u64(zxid), sync);
            }
        }
        assert_eq!(syncs.entries.len(), 3, "only the syncs of the last round remain");

        let found = syncs.find(Zxid::from_u64(6)).unwrap();
        assert_eq!(found.at, start + Duration::from_secs(last_round));
    }
}

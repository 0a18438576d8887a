//! An in-memory cache of the newest proposals, and the appended, durable and committed positions.
//!
//! A proposal is added by `append`. `on_durable` marks it as on disk, and `commit` as committed by a quorum or by the
//! leader. The caller decides what is committed.
//!
//! Invariant: the cache has no gap and ends with the last proposal; durable <= appended, and committed <= appended. A
//! learner that is further behind than `before` is served from the log on disk or from a snapshot.

use alloc::collections::VecDeque;

use bytes::Bytes;
use ids::{Millis, Zxid};

use crate::settings::ZabLimits;

/// The maximum number of cached entries. The last entry and uncommitted entries are always kept. ZooKeeper keeps 500,
/// but a restarting member usually misses more.
pub(crate) const CACHED_ENTRIES_MAX: usize = 50_000;
/// An entry expires after one to two of these intervals, so that a quiet member does not keep the memory of a burst.
pub const EXPIRY_INTERVAL_MS: i64 = 15_000;
/// Expiry stops within both of these bounds, so that a member that has missed little does not need the leader's disk.
const KEPT_ENTRIES: usize = 500;
const KEPT_BYTES: usize = 1 << 20;
/// One tick evicts at most this many expired entries, so that the tick stays short.
const EXPIRED_PER_TICK_MAX: usize = 1024;

/// The cached proposals and the log's positions.
#[derive(Debug)]
pub struct History {
    entries: VecDeque<(Zxid, Bytes)>,
    /// The total length of the cached entries.
    bytes: usize,
    /// The maximum bytes of cached entries, with the same exceptions as [`CACHED_ENTRIES_MAX`].
    bytes_max: usize,
    /// The last proposal that is not cached. All later ones are.
    before: Zxid,
    durable: Zxid,
    committed: Zxid,
    expiry: Expiry,
}

/// Tracks the age of the entries, without a time for each.
#[derive(Debug, Default)]
struct Expiry {
    /// The end of the current interval.
    due_at: Option<Millis>,
    /// The last proposal at the start of the current interval.
    aging: Zxid,
    /// The last proposal at the start of the previous interval.
    expired: Zxid,
}

impl History {
    /// Creates the history of a log that ends at `last`, with the default cache size. The whole log is treated as
    /// durable and, after recovery, as applied.
    pub fn new(last: Zxid) -> History {
        let bytes_max = ZabLimits::default().cache_bytes;
        History {
            entries: VecDeque::new(),
            bytes: 0,
            bytes_max,
            before: last,
            durable: last,
            committed: last,
            expiry: Expiry::default(),
        }
    }

    /// Sets the maximum size of the cache in bytes.
    pub(crate) fn with_cache_bytes(self, bytes_max: usize) -> History {
        History { bytes_max, ..self }
    }

    /// Returns the maximum bytes in flight to one learner. It is a fraction of the cache, so that a learner that keeps
    /// up is served from memory.
    pub(crate) fn window_bytes(&self) -> usize {
        self.bytes_max / 4
    }

    /// Returns the last appended proposal.
    pub fn last(&self) -> Zxid {
        self.entries.back().map_or(self.before, |(zxid, _)| *zxid)
    }

    /// Returns the zxid after which the cache begins.
    pub fn before(&self) -> Zxid {
        self.before
    }

    /// Returns the last proposal on this member's disk.
    pub fn durable(&self) -> Zxid {
        self.durable
    }

    /// Returns the last proposal that has been or may be delivered.
    pub fn committed(&self) -> Zxid {
        self.committed
    }

    /// Appends the next proposal.
    ///
    /// # Panics
    /// If `zxid` is not greater than the last one.
    pub fn append(&mut self, zxid: Zxid, entry: Bytes) {
        assert!(zxid > self.last(), "appended {zxid} after {}", self.last());
        self.bytes += entry.len();
        self.entries.push_back((zxid, entry));
        self.evict();
    }

    /// Records that the log is durable up to `upto`.
    ///
    /// # Panics
    /// If `upto` was not appended.
    pub fn on_durable(&mut self, upto: Zxid) {
        assert!(
            upto <= self.last(),
            "the disk confirmed {upto}, but only {} was appended",
            self.last()
        );
        self.durable = self.durable.max(upto);
    }

    /// Records that everything up to `upto` is committed.
    ///
    /// # Panics
    /// If `upto` was not appended.
    pub fn commit(&mut self, upto: Zxid) {
        assert!(
            upto <= self.last(),
            "{upto} is committed, but only {} was appended",
            self.last()
        );
        self.committed = self.committed.max(upto);
        self.evict();
    }

    /// Evicts some of the entries that have expired. Call this regularly.
    pub fn on_tick(&mut self, now: Millis) {
        if self.expiry.due_at.is_none_or(|due_at| due_at <= now) {
            self.expiry = Expiry {
                due_at: Some(now.plus(EXPIRY_INTERVAL_MS)),
                aging: self.last(),
                expired: self.expiry.aging,
            };
        }

        for _ in 0..EXPIRED_PER_TICK_MAX {
            if self.is_small() || !self.evict_oldest(self.expiry.expired) {
                break;
            }
        }
        if self.is_small() && self.entries.capacity() > CACHED_ENTRIES_MAX / 10 {
            self.entries.shrink_to_fit();
        }
    }

    /// Discards the proposals after `last`, which the leader does not have.
    pub fn truncate(&mut self, last: Zxid) {
        while let Some((_, entry)) = self.entries.pop_back_if(|(zxid, _)| *zxid > last) {
            self.bytes -= entry.len();
        }
        self.before = self.before.min(last);
        self.durable = self.durable.min(last);
        self.committed = self.committed.min(last);
    }

    /// Replaces the history with one that ends at `last` and has an empty cache.
    pub fn replace(&mut self, last: Zxid) {
        *self = History::new(last).with_cache_bytes(self.bytes_max);
    }

    /// Returns the cached proposals after `after`, oldest first. The caller must check that the cache reaches back that
    /// far.
    pub fn after(&self, after: Zxid) -> impl Iterator<Item = &(Zxid, Bytes)> {
        // Zxids are consecutive within an epoch, so `last - after` is usually the number of later entries. Trying that
        // first saves a binary search through cold memory.
        let later_count = self.last().to_u64().saturating_sub(after.to_u64());
        let later_count = usize::try_from(later_count).unwrap_or(usize::MAX);
        let guess = self.entries.len().saturating_sub(later_count);
        let is_guess_right = guess > 0 && self.zxid_at(guess - 1) == after;
        let start = if is_guess_right {
            guess
        } else {
            self.entries.partition_point(|(zxid, _)| *zxid <= after)
        };
        self.entries.range(start..)
    }

    /// Returns the last proposal at or before `zxid`, and the first cached one after it.
    pub fn around(&self, zxid: Zxid) -> (Zxid, Option<Zxid>) {
        let next_index = self.entries.partition_point(|(cached, _)| *cached <= zxid);
        let floor = if next_index == 0 {
            self.before
        } else {
            self.zxid_at(next_index - 1)
        };
        let next = self.entries.get(next_index).map(|(zxid, _)| *zxid);
        (floor, next)
    }

    /// Returns the zxid of the cached entry at `index`.
    #[inline]
    fn zxid_at(&self, index: usize) -> Zxid {
        let (zxid, _) = &self.entries[index];
        *zxid
    }

    /// Drops the oldest entries while the cache is too large.
    fn evict(&mut self) {
        while self.is_over_limit() && self.evict_oldest(self.committed) {}
    }

    /// Drops the oldest entry if it is at most `upto`, committed, durable and not the last. Returns whether it was.
    fn evict_oldest(&mut self, upto: Zxid) -> bool {
        if self.entries.len() <= 1 {
            return false;
        }
        let evictable = upto.min(self.committed).min(self.durable);
        let Some((zxid, entry)) = self.entries.pop_front_if(|(zxid, _)| *zxid <= evictable) else {
            return false;
        };
        self.bytes -= entry.len();
        self.before = zxid;
        true
    }

    fn is_small(&self) -> bool {
        self.entries.len() <= KEPT_ENTRIES && self.bytes <= KEPT_BYTES
    }

    fn is_over_limit(&self) -> bool {
        self.bytes > self.bytes_max || self.entries.len() > CACHED_ENTRIES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ids::Epoch;

    fn zxid(counter: u32) -> Zxid {
        Zxid::new(Epoch::new(1), counter)
    }

    fn filled(upto: u32) -> History {
        let mut history = History::new(Zxid::ZERO);
        for counter in 1..=upto {
            history.append(zxid(counter), Bytes::from_static(b"x"));
        }
        history
    }

    #[test]
    fn later_entries_are_found_from_any_zxid() {
        let history = filled(5);
        let after = |counter| {
            history
                .after(zxid(counter))
                .map(|(zxid, _)| *zxid)
                .collect::<alloc::vec::Vec<_>>()
        };
        assert_eq!(after(3), [zxid(4), zxid(5)]);
        assert_eq!(after(0).len(), 5);
        assert!(after(5).is_empty());
        assert_eq!(history.around(zxid(3)), (zxid(3), Some(zxid(4))));
        assert_eq!(history.around(zxid(9)), (zxid(5), None));
    }

    #[test]
    fn truncation_lowers_the_durable_position() {
        let mut history = filled(5);
        history.on_durable(zxid(5));
        history.commit(zxid(2));
        history.truncate(zxid(3));
        assert_eq!(history.last(), zxid(3));
        assert_eq!(history.durable(), zxid(3));
        assert_eq!(history.committed(), zxid(2));

        history.append(Zxid::new(Epoch::new(2), 1), Bytes::new());
        assert_eq!(history.after(zxid(3)).count(), 1);
    }

    #[test]
    fn only_committed_and_durable_entries_are_evicted() {
        let mut history = History::new(Zxid::ZERO);
        // Four of these entries fill the cache.
        let big = Bytes::from(alloc::vec![0; history.bytes_max / 4]);
        for counter in 1..=8 {
            history.append(zxid(counter), big.clone());
        }
        assert_eq!(history.before(), Zxid::ZERO);

        history.on_durable(zxid(8));
        history.commit(zxid(2));
        assert_eq!(history.before(), zxid(2));

        history.commit(zxid(8));
        assert_eq!(history.before(), zxid(4));
    }

    /// Regression: a member kept the entries of its last burst for as long as it ran.
    #[test]
    fn entries_expire_in_steps_once_they_are_old_and_committed() {
        let after_intervals = |count| Millis::new(count * EXPIRY_INTERVAL_MS);
        let mut history = filled(6000);
        history.on_durable(zxid(6000));
        history.commit(zxid(2000));
        history.on_tick(after_intervals(0));
        history.on_tick(after_intervals(1).plus(-1));
        assert_eq!(history.before(), Zxid::ZERO);

        history.on_tick(after_intervals(1));
        assert_eq!(history.before(), zxid(1024));
        history.on_tick(after_intervals(1));
        assert_eq!(history.before(), zxid(2000));

        history.commit(zxid(6000));
        for _ in 0..5 {
            history.on_tick(after_intervals(1));
        }
        assert_eq!(history.before(), zxid(5500));
        assert!(history.entries.capacity() < 6000);
    }
}

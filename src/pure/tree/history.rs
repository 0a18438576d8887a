//! A tree's position in the history of transactions.
//!
//! Invariant: `last_zxid` never decreases, and no applied transaction is inside a gap.

use ids::{Epoch, Zxid};

use crate::digest::DigestCheck;
use crate::epoch_start::EpochStart;
use crate::gaps::Gaps;
use crate::txn::Txn;

/// Which transactions a tree has applied, and whether its digest matched theirs.
#[derive(Clone, Debug)]
pub(crate) struct History {
    last_zxid: Zxid,
    /// The fingerprint of the transaction at `last_zxid`, or 0 if the tree was loaded in that state.
    last_fingerprint: u64,
    gaps: Gaps,
    digest_check: DigestCheck,
}

impl History {
    /// Creates the history of a tree that has applied everything up to `last_zxid`.
    pub(crate) fn new(last_zxid: Zxid, gaps: Gaps) -> History {
        History {
            last_zxid,
            last_fingerprint: 0,
            gaps,
            digest_check: DigestCheck::default(),
        }
    }

    /// Returns the zxid of the last applied transaction.
    #[inline]
    pub(crate) fn last_zxid(&self) -> Zxid {
        self.last_zxid
    }

    /// Returns the fingerprint of the last applied transaction, or 0 if it is unknown.
    pub(crate) fn last_fingerprint(&self) -> u64 {
        self.last_fingerprint
    }

    /// Returns the ranges of zxids that were passed over.
    pub(crate) fn gaps(&self) -> &Gaps {
        &self.gaps
    }

    /// Returns the result of the latest comparison with a transaction's digest.
    #[inline]
    pub(crate) fn digest_check(&self) -> DigestCheck {
        self.digest_check
    }

    /// Moves on to the transaction `next`, which is about to be applied. The first one of an epoch leaves a gap.
    #[inline]
    pub(crate) fn advance(&mut self, next: &Txn) {
        if next.zxid.epoch() > self.last_zxid.epoch() {
            self.gaps.record(self.last_zxid, EpochStart::of(next));
        }
        if next.zxid > self.last_zxid {
            self.last_zxid = next.zxid;
            self.last_fingerprint = next.fingerprint();
        }
    }

    /// Records how the tree's digest after the transaction `zxid` differs from the one in that transaction.
    #[inline]
    pub(crate) fn record_digest_difference(&mut self, zxid: Zxid, difference: u64) {
        self.digest_check.record(zxid, difference);
    }

    /// Returns whether `seen` was passed over. All transactions of the epochs before `current` must have been applied.
    pub(crate) fn has_lost(&self, seen: Zxid, current: Epoch) -> bool {
        self.gaps.contain(seen, self.last_zxid, current)
    }

    /// Returns whether the transaction `zxid` is known to have been applied.
    pub(crate) fn has_applied(&self, zxid: Zxid) -> bool {
        let is_in_last_epoch = zxid.epoch() == self.last_zxid.epoch() && zxid <= self.last_zxid;
        is_in_last_epoch || self.gaps.confirm(zxid)
    }
}

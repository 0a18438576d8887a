//! Counts the prepared writes towards their quotas, so that a pipeline or a multi cannot exceed a hard limit.
//!
//! Invariant: after `catch_up`, each sum is what `changes` will add to the usage that the tree has for that quota.
//!
//! The quotas themselves are those of the tree. A new or changed limit therefore takes effect once it is applied.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};

use ids::Zxid;

use crate::code::Code;
use crate::quota::usage::{Quotas, Usage};
use crate::tree::Tree;

/// What one operation adds to the usage of the quota that covers its path.
#[derive(Debug)]
struct Change {
    zxid: Zxid,
    path: Box<str>,
    added: Usage,
    /// The length of the path that has the quota, if there is one.
    covered_len: Option<usize>,
}

/// How the prepared transactions, and the request that is being prepared, change the usage of quotas.
#[derive(Debug, Default)]
pub(super) struct PendingUsage {
    /// `enforceQuota`. Without it, nothing is recorded or refused.
    is_enforced: bool,
    /// The unapplied changes, oldest first. Those without a quota are kept too, because one may be in flight.
    changes: VecDeque<Change>,
    /// The sum of the changes, by the path of their quota. A sum of zero has no entry.
    sums: BTreeMap<Box<str>, Usage>,
    /// The version of the tree's set of quotas by which the changes were summed.
    quotas_version: u64,
}

impl PendingUsage {
    /// Sets whether hard limits apply to the next request.
    pub(super) fn set_enforced(&mut self, is_enforced: bool) {
        self.is_enforced = is_enforced;
    }

    /// Checks that a write which adds `added` at `path` keeps the hard limits of its quota.
    ///
    /// # Errors
    /// `QuotaExceeded`.
    #[inline]
    pub(super) fn check(&mut self, tree: &Tree, path: &str, added: Usage) -> Result<(), Code> {
        if !self.is_enforced {
            return Ok(());
        }
        self.catch_up(tree);
        let Some(covered) = tree.quotas().paths().deepest(path) else {
            return Ok(());
        };
        let pending = self.sums.get(covered).copied().unwrap_or_default();
        Quotas::check(tree.store(), covered, pending, added)
    }

    /// Records that the transaction `zxid` adds `added` at `path`.
    #[inline]
    pub(super) fn record(&mut self, tree: &Tree, zxid: Zxid, path: &str, added: Usage) {
        if self.is_enforced {
            let change = Change {
                zxid,
                path: path.into(),
                added,
                covered_len: None,
            };
            self.push(tree, change);
        }
    }

    /// Drops the changes of the request that is being prepared, which has `zxid`.
    pub(super) fn roll_back(&mut self, zxid: Zxid) {
        while let Some(change) = self.changes.pop_back_if(|change| change.zxid == zxid) {
            self.add_to_sum(&change, -change.added);
        }
    }

    /// Drops the changes up to `applied`, which the tree now counts.
    #[inline]
    pub(super) fn expire(&mut self, applied: Zxid) {
        while let Some(change) = self.changes.pop_front_if(|change| change.zxid <= applied) {
            self.add_to_sum(&change, -change.added);
        }
    }

    /// Drops what `tree` has applied, and sums the rest again if a quota has been created or deleted.
    fn catch_up(&mut self, tree: &Tree) {
        self.expire(tree.last_zxid());

        let version = tree.quotas().paths().version();
        if version != self.quotas_version {
            self.quotas_version = version;
            self.sums.clear();
            for change in core::mem::take(&mut self.changes) {
                self.push(tree, change);
            }
        }
    }

    fn push(&mut self, tree: &Tree, mut change: Change) {
        change.covered_len = tree.quotas().paths().deepest(&change.path).map(str::len);
        self.add_to_sum(&change, change.added);
        self.changes.push_back(change);
    }

    fn add_to_sum(&mut self, change: &Change, added: Usage) {
        let Some(covered_len) = change.covered_len else {
            return;
        };
        let covered = &change.path[..covered_len];
        let sum = self.sums.entry(covered.into()).or_default();
        *sum = *sum + added;
        if *sum == Usage::default() {
            self.sums.remove(covered);
        }
    }
}

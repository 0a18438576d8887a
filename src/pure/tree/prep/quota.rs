//! Counts the prepared writes towards their quotas, so that a pipeline or a multi cannot exceed a hard limit.
//!
//! Each operation must fit after all earlier transactions, as in ZooKeeper. A multi must also fit as a whole. Only its
//! net effect counts, so that it can create nodes before it deletes others.
//!
//! Invariant: after `catch_up`, each sum is what `pending` will add to the usage that the tree has for that quota.
//!
//! The quotas themselves are those of the tree. A new or changed limit therefore takes effect once it is applied.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use ids::Zxid;

use crate::code::Code;
use crate::quota::usage::{Quotas, Usage};
use crate::tree::Tree;

/// What one operation adds to the usage of the quota that covers its path.
#[derive(Debug)]
struct Change {
    path: Box<str>,
    added: Usage,
    /// The position of the operation in its multi.
    operation: usize,
}

/// A change by a transaction that the tree has not applied.
#[derive(Debug)]
struct PendingChange {
    zxid: Zxid,
    change: Change,
    /// The length of the path that has the quota, if there is one.
    covered_len: Option<usize>,
}

/// How the prepared transactions, and the request that is being prepared, change the usage of quotas.
#[derive(Debug, Default)]
pub(super) struct PendingUsage {
    /// `enforceQuota`. Without it, nothing is recorded or refused.
    is_enforced: bool,
    /// The changes of the request that is being prepared.
    request: Vec<Change>,
    /// The position of the current operation in that request.
    operation: usize,
    /// The unapplied changes, oldest first. Those without a quota are kept too, because one may be in flight.
    pending: VecDeque<PendingChange>,
    /// The sum of `pending`, by the path of each quota. A sum of zero has no entry.
    sums: BTreeMap<Box<str>, Usage>,
    /// The version of the tree's set of quotas by which `pending` was summed.
    quotas_version: u64,
}

impl PendingUsage {
    /// Sets whether hard limits apply to the next request.
    pub(super) fn set_enforced(&mut self, is_enforced: bool) {
        self.is_enforced = is_enforced;
    }

    /// Attributes the next changes to the operation at `index` of a multi.
    pub(super) fn begin_operation(&mut self, index: usize) {
        self.operation = index;
    }

    /// Checks that an operation which adds `added` at `path` keeps the hard limits of its quota.
    ///
    /// # Errors
    /// `QuotaExceeded`.
    #[inline]
    pub(super) fn check(&mut self, tree: &Tree, path: &str, added: Usage) -> Result<(), Code> {
        if !self.is_enforced {
            return Ok(());
        }
        self.catch_up(tree);
        match quota_of(tree, path) {
            Some(covered) => self.check_quota(tree, covered, added),
            None => Ok(()),
        }
    }

    /// Records that the current operation adds `added` at `path`.
    #[inline]
    pub(super) fn record(&mut self, path: &str, added: Usage) {
        if self.is_enforced {
            self.request.push(Change {
                path: path.into(),
                added,
                operation: self.operation,
            });
        }
    }

    /// Returns the last operation that adds to a quota which the request as a whole would exceed, if there is one.
    pub(super) fn exceeding_operation(&mut self, tree: &Tree) -> Option<usize> {
        self.catch_up(tree);
        let mut totals: BTreeMap<&str, Usage> = BTreeMap::new();
        for change in &self.request {
            if let Some(covered) = quota_of(tree, &change.path) {
                *totals.entry(covered).or_default() += change.added;
            }
        }
        totals.retain(|covered, total| self.check_quota(tree, covered, total.growth()).is_err());

        let is_exceeding = |change: &&Change| {
            let grows = change.added.growth() != Usage::default();
            grows && quota_of(tree, &change.path).is_some_and(|covered| totals.contains_key(covered))
        };
        self.request.iter().rfind(is_exceeding).map(|change| change.operation)
    }

    /// Counts the request as the pending transaction `zxid`.
    #[inline]
    pub(super) fn commit(&mut self, tree: &Tree, zxid: Zxid) {
        if self.request.is_empty() {
            return;
        }
        for change in core::mem::take(&mut self.request) {
            self.push(tree, zxid, change);
        }
    }

    /// Discards the changes of the request that is being prepared.
    pub(super) fn forget_request(&mut self) {
        self.request.clear();
    }

    /// Drops the changes up to `applied`, which the tree now counts.
    #[inline]
    pub(super) fn expire(&mut self, applied: Zxid) {
        while let Some(pending) = self.pending.pop_front_if(|pending| pending.zxid <= applied) {
            self.add_to_sum(&pending, -pending.change.added);
        }
    }

    fn check_quota(&self, tree: &Tree, covered: &str, added: Usage) -> Result<(), Code> {
        let pending = self.sums.get(covered).copied().unwrap_or_default();
        Quotas::check(tree.store(), covered, pending, added)
    }

    /// Drops what `tree` has applied, and sums the rest again if a quota has been created or deleted.
    fn catch_up(&mut self, tree: &Tree) {
        self.expire(tree.last_zxid());

        let version = tree.quotas().paths().version();
        if version != self.quotas_version {
            self.quotas_version = version;
            self.sums.clear();
            for pending in core::mem::take(&mut self.pending) {
                self.push(tree, pending.zxid, pending.change);
            }
        }
    }

    fn push(&mut self, tree: &Tree, zxid: Zxid, change: Change) {
        let pending = PendingChange {
            zxid,
            covered_len: quota_of(tree, &change.path).map(str::len),
            change,
        };
        self.add_to_sum(&pending, pending.change.added);
        self.pending.push_back(pending);
    }

    fn add_to_sum(&mut self, pending: &PendingChange, added: Usage) {
        let Some(covered_len) = pending.covered_len else {
            return;
        };
        let covered = &pending.change.path[..covered_len];
        let sum = self.sums.entry(covered.into()).or_default();
        *sum += added;
        if *sum == Usage::default() {
            self.sums.remove(covered);
        }
    }
}

/// Returns the path of the quota that counts the node at `path`.
fn quota_of<'p>(tree: &Tree, path: &'p str) -> Option<&'p str> {
    tree.quotas().paths().deepest(path)
}

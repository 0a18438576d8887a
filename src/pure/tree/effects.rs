//! The side effects of applying a transaction: changed nodes, a closed session and a digest mismatch.
//!
//! `apply` records them, the caller passes each change to `Watches::fire`, and then clears them for the next
//! transaction. Buffers are reused, so recording does not allocate. The tree itself does not know about watches.
//!
//! Invariant: changes are stored in firing order. Each carries the ACL in effect at the time of the change, for the
//! READ filter.

use alloc::string::String;
use alloc::vec::Vec;

use crate::acl::AclList;
use crate::node_ref::NodeRef;
use crate::path;
use crate::quota::target;
use crate::store::NodeStore;

/// The number of children from which a parent is reported as *wide*, again at each power of two. With names of 60
/// bytes, this many children fill the largest reply that a Java client accepts by default.
const WIDE_CHILDREN_MIN: u32 = 16_384;

/// What happened to a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ChangeKind {
    /// The node was created, which also changes its parent's children.
    Created,
    /// The node was deleted, which also changes its parent's children.
    Deleted,
    /// The node's data changed.
    DataChanged,
}

/// One changed node.
#[derive(Clone, Copy, Debug)]
pub struct NodeChange<'e> {
    /// What happened.
    pub kind: ChangeKind,
    /// The node's path.
    pub path: &'e str,
    /// The node's ACL. For a deleted node, its last ACL.
    pub acl: &'e AclList,
    /// The parent's ACL. Equal to `acl` if the change does not affect the parent.
    pub parent_acl: &'e AclList,
    /// For a quota's limits or stats node, the ACL of the quota's target.
    pub target_acl: Option<&'e AclList>,
}

impl<'e> NodeChange<'e> {
    /// Returns the parent's path.
    pub fn parent_path(&self) -> &'e str {
        path::parent(self.path)
    }
}

/// The tree's digest after a transaction differs from the recorded one: this server has diverged from the one that
/// prepared it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DigestMismatch {
    /// The digest recorded in the transaction.
    pub expected: u64,
    /// This tree's digest.
    pub actual: u64,
}

/// A [`NodeChange`] in owned form.
#[derive(Debug)]
struct Record {
    kind: ChangeKind,
    /// Where the node's path ends in [`Effects::paths`]. It starts where the previous record's path ends.
    path_end: usize,
    acl: AclList,
    parent_acl: Option<AclList>,
    target_acl: Option<AclList>,
}

/// A node whose number of children has just reached a large power of two.
#[derive(Debug)]
struct WideParent {
    path: String,
    child_count: u32,
}

/// The effects of one transaction.
#[derive(Default, Debug)]
pub struct Effects {
    records: Vec<Record>,
    /// The paths of all records, concatenated.
    paths: String,
    digest_mismatch: Option<DigestMismatch>,
    wide_parent: Option<WideParent>,
    skips_changes: bool,
}

impl Effects {
    /// Creates an empty set of effects that records node changes.
    pub fn new() -> Effects {
        Effects::default()
    }

    /// Creates an empty set of effects that skips node changes. Used for replay, where there are no watches.
    pub fn without_changes() -> Effects {
        Effects {
            skips_changes: true,
            ..Effects::default()
        }
    }

    /// Sets whether node changes are skipped. They are not needed while no watch is registered.
    pub fn set_skips_changes(&mut self, skips_changes: bool) {
        self.skips_changes = skips_changes;
    }

    /// Clears the effects for the next transaction, keeping the buffers.
    pub fn clear(&mut self) {
        self.records.clear();
        self.paths.clear();
        self.digest_mismatch = None;
        self.wide_parent = None;
    }

    /// Returns the number of changes.
    pub fn change_count(&self) -> usize {
        self.records.len()
    }

    /// Returns the changes in firing order.
    pub fn changes(&self) -> impl Iterator<Item = NodeChange<'_>> {
        let mut start = 0;
        self.records.iter().map(move |record| {
            let path = &self.paths[start..record.path_end];
            start = record.path_end;
            let parent_acl = record.parent_acl.as_ref().unwrap_or(&record.acl);
            NodeChange {
                kind: record.kind,
                path,
                acl: &record.acl,
                parent_acl,
                target_acl: record.target_acl.as_ref(),
            }
        })
    }

    /// Returns the digest mismatch, if any. The caller only reports it.
    pub fn digest_mismatch(&self) -> Option<DigestMismatch> {
        self.digest_mismatch
    }

    /// Returns the path and the number of children of a node, if a create has taken that number to a large power of
    /// two.
    pub fn wide_parent(&self) -> Option<(&str, u32)> {
        let parent = self.wide_parent.as_ref()?;
        Some((&parent.path, parent.child_count))
    }

    /// Records the parent of a new `child` as wide, if its `child_count` is now a large power of two.
    pub(crate) fn on_child_created(&mut self, child: &str, child_count: u32) {
        if child_count >= WIDE_CHILDREN_MIN && child_count.is_power_of_two() {
            self.wide_parent = Some(WideParent {
                path: path::parent(child).into(),
                child_count,
            });
        }
    }

    /// Returns whether node changes are skipped, so that the caller need not look up their ACLs.
    pub(crate) fn skips_changes(&self) -> bool {
        self.skips_changes
    }

    /// Records a change, unless changes are skipped. `parent_acl` is `None` if the parent is not affected.
    pub(crate) fn push(
        &mut self,
        store: &NodeStore,
        kind: ChangeKind,
        path: &str,
        acl: &AclList,
        parent_acl: Option<&AclList>,
    ) {
        if self.skips_changes {
            return;
        }
        self.paths.push_str(path);
        let path_end = self.paths.len();
        let target = target::find(path, |candidate| NodeRef::find(store, candidate));
        self.records.push(Record {
            kind,
            path_end,
            acl: acl.clone(),
            parent_acl: parent_acl.cloned(),
            target_acl: target.map(|target| target.acl().clone()),
        });
    }

    /// Records that the tree's digest differs from the one in the transaction.
    pub(crate) fn set_digest_mismatch(&mut self, expected: u64, actual: u64) {
        self.digest_mismatch = Some(DigestMismatch { expected, actual });
    }
}

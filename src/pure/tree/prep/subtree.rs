//! Prepares a recursive delete in steps, children first.
//!
//! The subtree is partly in the tree and partly in the overlay, which holds the prepared but unapplied changes and has
//! no child lists. The subtree's nodes in the overlay are therefore found by their paths at the start. They are deleted
//! first, in descending order of their paths, which puts children before their parents.
//!
//! Invariant: when a node is visited, all of its remaining descendants are in the tree. Transactions that are applied
//! between two steps cannot change that.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::vec::Vec;

use bytes::Bytes;

use super::pending::{PendingState, PreparedNode};
use super::{PrepContext, check_safe_for_java};
use crate::acl::perms;
use crate::built_in::is_built_in;
use crate::code::Code;
use crate::path;
use crate::request::{ANY_VERSION, Request};
use crate::tree::Tree;
use crate::txn::TxnOp;

/// The encoded length of a delete in a multi, without its path.
const DELETE_BYTES: usize = 12;
/// The number of nodes in the overlay whose scan counts as one step.
const SCANNED_PER_STEP: usize = 64;

/// The target of one recursive delete.
#[derive(Clone, Copy)]
pub(super) struct Subtree<'a> {
    pub(super) root: &'a str,
    /// The most nodes to delete, including the root.
    pub(super) limit: u32,
}

/// The recursive deletes of one multi, which are prepared one after another.
#[derive(Debug)]
pub(super) struct SubtreeDeletes {
    /// The paths of the nodes that exist in the overlay, and so may be missing from the tree's child lists. The overlay
    /// is scanned only once, however many recursive deletes the multi has.
    in_overlay: BTreeSet<Box<str>>,
    /// The nodes of the current subtree that are found but not deleted yet. The last one is visited next.
    found: Vec<Box<str>>,
    deleted: Vec<TxnOp>,
    /// How many more nodes the current subtree may have.
    nodes_left: u32,
    /// How many more bytes the deletes of all subtrees may take.
    bytes_left: usize,
}

impl SubtreeDeletes {
    /// Prepares for subtrees whose paths all start with `prefix`.
    pub(super) fn new(pending: &PendingState, cx: &PrepContext<'_>, prefix: &str, steps: &mut usize) -> SubtreeDeletes {
        let overlay = pending.overlay();
        let in_overlay: BTreeSet<_> = overlay.existing(prefix).map(Box::from).collect();
        let scan_steps = overlay.len() / SCANNED_PER_STEP;
        let copy_steps = in_overlay.len();
        *steps = steps.saturating_sub(copy_steps + scan_steps);

        let request_len = cx.frame.map_or(0, Bytes::len);
        SubtreeDeletes {
            in_overlay,
            found: Vec::new(),
            deleted: Vec::new(),
            nodes_left: 0,
            bytes_left: cx.settings.request_len_max.saturating_sub(request_len),
        }
    }

    /// Records that the multi has created a node, which a later recursive delete must find.
    pub(super) fn on_created(&mut self, path: &str) {
        self.in_overlay.insert(path.into());
    }

    /// Begins or continues to delete a subtree. Returns the deletes, unless `steps` run out.
    pub(super) fn advance(
        &mut self,
        pending: &mut PendingState,
        tree: &Tree,
        cx: &PrepContext<'_>,
        subtree: Subtree<'_>,
        steps: &mut usize,
    ) -> Result<Option<Vec<TxnOp>>, Code> {
        let is_new_subtree = self.found.is_empty();
        if is_new_subtree {
            self.nodes_left = subtree.limit;
            self.begin(pending, tree, cx, subtree.root, steps)?;
        }

        while *steps > 0
            && let Some(path) = self.found.pop()
        {
            *steps -= 1;
            self.visit(pending, tree, cx, path, steps)?;
        }

        if !self.found.is_empty() {
            return Ok(None);
        }
        Ok(Some(core::mem::take(&mut self.deleted)))
    }

    /// Finds the root and its descendants in the overlay.
    fn begin(
        &mut self,
        pending: &PendingState,
        tree: &Tree,
        cx: &PrepContext<'_>,
        root: &str,
        steps: &mut usize,
    ) -> Result<(), Code> {
        cx.session_state.check()?;
        if is_built_in(root) || path::validate(root).is_err() {
            return Err(Code::BadArguments);
        }
        if !pending.exists(tree, root) {
            return Ok(());
        }

        let parent = parent_of(pending, tree, root);
        cx.check_permission(tree, &parent.state, perms::DELETE)?;
        self.add(root.into(), steps)?;

        // Fail early if the subtree is certainly too large. Each node in the overlay may be a pending delete of one of
        // the tree's descendants, so subtracting them all gives a lower bound.
        let applied_descendants = tree.get(root).map_or(0, |node| node.descendant_count());
        let descendants_min = applied_descendants.saturating_sub(pending.overlay().len());
        self.check_room(root, descendants_min)?;

        // The descendants are the paths that start with the root and "/". In the sort order, "0" follows "/".
        let below_root = Box::from(format!("{root}/"))..Box::from(format!("{root}0"));
        let descendants: Vec<_> = self.in_overlay.extract_if(below_root, |_| true).collect();
        for path in descendants {
            if pending.exists(tree, &path) {
                self.add(path, steps)?;
            }
        }
        Ok(())
    }

    /// Deletes a node, or finds its children if it has any.
    fn visit(
        &mut self,
        pending: &mut PendingState,
        tree: &Tree,
        cx: &PrepContext<'_>,
        path: Box<str>,
        steps: &mut usize,
    ) -> Result<(), Code> {
        let node = pending.lookup(tree, &path).expect("a node is found once");
        cx.check_permission(tree, &node.state, perms::DELETE)?;
        cx.check_quota_target(pending, tree, &path)?;
        if node.state.child_count > 0 {
            return self.find_children(pending, tree, &path, node.state.child_count, steps);
        }

        let delete = Request::Delete {
            path: Some(&path),
            version: ANY_VERSION,
        };
        check_safe_for_java(tree, cx, &delete)?;

        let parent = parent_of(pending, tree, &path);
        pending.record_delete(tree, cx.zxid, &parent, &node);
        self.deleted.push(TxnOp::Delete { path });
        Ok(())
    }

    /// Adds the `child_count` children of the node at `path`, which is visited again after them.
    fn find_children(
        &mut self,
        pending: &PendingState,
        tree: &Tree,
        path: &str,
        child_count: u32,
        steps: &mut usize,
    ) -> Result<(), Code> {
        self.check_room(path, child_count as usize)?;
        self.found.push(path.into());

        let nodes_left_before = self.nodes_left;
        let node = tree.get(path).expect("its children are in the tree");
        for name in node.children() {
            let child = format!("{path}/{name}");
            if pending.exists(tree, &child) {
                self.add(child.into(), steps)?;
            }
        }

        let added = nodes_left_before - self.nodes_left;
        assert_eq!(added, child_count, "the tree has all remaining children");
        Ok(())
    }

    /// Fails early if `count` nodes below `path` cannot be within the limits.
    fn check_room(&self, path: &str, count: usize) -> Result<(), Code> {
        // The path of each of those nodes is longer than `path`, so this underestimates the bytes that their deletes
        // need.
        let may_fit = count <= self.nodes_left as usize && count * (DELETE_BYTES + path.len()) <= self.bytes_left;
        if may_fit { Ok(()) } else { Err(Code::NotEmpty) }
    }

    /// Adds a node to delete, unless that exceeds a limit.
    fn add(&mut self, path: Box<str>, steps: &mut usize) -> Result<(), Code> {
        *steps = steps.saturating_sub(1);
        self.nodes_left = self.nodes_left.checked_sub(1).ok_or(Code::NotEmpty)?;
        let delete_len = DELETE_BYTES + path.len();
        self.bytes_left = self.bytes_left.checked_sub(delete_len).ok_or(Code::NotEmpty)?;
        self.found.push(path);
        Ok(())
    }
}

/// Looks up the parent of a node that exists.
fn parent_of<'p>(pending: &PendingState, tree: &Tree, path: &'p str) -> PreparedNode<'p> {
    pending.lookup(tree, path::parent(path)).expect("a node has a parent")
}

#[cfg(test)]
mod tests;

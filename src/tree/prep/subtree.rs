//! Prepares a recursive delete in steps, children first.
//!
//! The subtree is partly in the tree and partly in the overlay, which has no child lists. Its nodes in the overlay are
//! therefore found at the start, and deleted first, in descending order of their paths.
//!
//! Invariant: when a node is visited, all of its remaining descendants are in the tree. Transactions that are applied between
//! two steps cannot change that.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::vec::Vec;

use bytes::Bytes;

use super::node::valid;
use super::{Prep, PrepContext, check_safe_for_java, is_special};
use crate::acl::perms;
use crate::code::Code;
use crate::request::Request;
use crate::tree::Tree;
use crate::txn::TxnOp;

/// The encoded length of a delete in a multi, without its path.
const DELETE_BYTES: usize = 12;
/// The number of nodes in the overlay whose scan counts as one step.
const SCANNED_PER_STEP: usize = 64;

/// The recursive deletes of one multi, which are prepared one after another.
#[derive(Debug)]
pub(super) struct SubtreeDeletes {
    /// The nodes that may be only in the overlay. It is scanned once, however many recursive deletes the multi has.
    pending: BTreeSet<Box<str>>,
    /// The nodes of the current subtree that are found but not deleted yet. The last one is visited next.
    found: Vec<Box<str>>,
    deleted: Vec<TxnOp>,
    nodes_left: u32,
    bytes_left: usize,
}

impl SubtreeDeletes {
    /// Prepares for subtrees whose paths all start with `prefix`.
    pub(super) fn new(prep: &Prep, cx: &PrepContext<'_>, prefix: &str, steps: &mut usize) -> SubtreeDeletes {
        let pending: BTreeSet<_> = prep.overlay.existing(prefix).map(Box::from).collect();
        *steps = steps.saturating_sub(pending.len() + prep.overlay.len() / SCANNED_PER_STEP);
        let bytes_left = cx
            .settings
            .request_len_max
            .saturating_sub(cx.frame.map_or(0, Bytes::len));
        SubtreeDeletes {
            pending,
            found: Vec::new(),
            deleted: Vec::new(),
            nodes_left: 0,
            bytes_left,
        }
    }

    /// Called when the multi creates a node.
    pub(super) fn on_created(&mut self, path: &str) {
        self.pending.insert(path.into());
    }

    /// Begins or continues to delete at most `limit` nodes at and below `root`. Returns the deletes, unless `steps` run out.
    pub(super) fn advance(
        &mut self,
        prep: &mut Prep,
        tree: &Tree,
        cx: &PrepContext<'_>,
        (root, limit): (&str, u32),
        steps: &mut usize,
    ) -> Result<Option<Vec<TxnOp>>, Code> {
        if self.found.is_empty() {
            self.nodes_left = limit;
            self.begin(prep, tree, cx, root, steps)?;
        }
        while let Some(path) = self.found.pop_if(|_| *steps > 0) {
            *steps -= 1;
            self.visit(prep, tree, cx, path, steps)?;
        }
        Ok(self.found.is_empty().then(|| core::mem::take(&mut self.deleted)))
    }

    /// Finds the root and its descendants in the overlay.
    fn begin(
        &mut self,
        prep: &Prep,
        tree: &Tree,
        cx: &PrepContext<'_>,
        root: &str,
        steps: &mut usize,
    ) -> Result<(), Code> {
        cx.standing.check()?;
        let root = valid(Some(root).filter(|root| !is_special(root)))?;
        let exists = |path: &str| prep.overlay.exists(tree, path, tree.hash_of(path));
        if !exists(root) {
            return Ok(());
        }
        let parent = prep
            .lookup(tree, crate::path::split(root).0)
            .expect("a node has a parent");
        cx.allow(tree, &parent.state, perms::DELETE)?;
        self.add(root.into(), steps)?;
        // At most as many descendants are already deleted as the overlay has nodes.
        self.check_room(
            root,
            tree.get(root)
                .map_or(0, |it| it.descendant_count().saturating_sub(prep.overlay.len())),
        )?;
        // "0" is the character after "/".
        let below = Box::from(format!("{root}/"))..Box::from(format!("{root}0"));
        let pending: Vec<_> = self
            .pending
            .extract_if(below, |_| true)
            .filter(|path| exists(path))
            .collect();
        pending.into_iter().try_for_each(|path| self.add(path, steps))
    }

    /// Deletes a node, or finds its children if it has any.
    fn visit(
        &mut self,
        prep: &mut Prep,
        tree: &Tree,
        cx: &PrepContext<'_>,
        path: Box<str>,
        steps: &mut usize,
    ) -> Result<(), Code> {
        let node = prep.lookup(tree, &path).expect("a node is found once");
        cx.allow(tree, &node.state, perms::DELETE)?;
        let child_count = node.state.child_count;
        if child_count == 0 {
            check_safe_for_java(
                tree,
                cx,
                &Request::Delete {
                    path: Some(&path),
                    version: -1,
                },
            )?;
            let parent = prep
                .lookup(tree, crate::path::split(&path).0)
                .expect("a node has a parent");
            prep.record_delete(tree, cx, parent, node);
            self.deleted.push(TxnOp::Delete { path });
            return Ok(());
        }
        self.check_room(&path, child_count as usize)?;
        self.found.push(path.clone());
        let names = tree.get(&path).expect("its children are in the tree").children();
        let before = self.nodes_left;
        for child in names.map(|name| format!("{path}/{name}")) {
            if prep.overlay.exists(tree, &child, tree.hash_of(&child)) {
                self.add(child.into(), steps)?;
            }
        }
        assert_eq!(
            before - self.nodes_left,
            child_count,
            "the tree has all remaining children"
        );
        Ok(())
    }

    /// Fails early if `count` nodes below `path` cannot be within the limits.
    fn check_room(&self, path: &str, count: usize) -> Result<(), Code> {
        let may_fit = count <= self.nodes_left as usize && count * (DELETE_BYTES + path.len()) <= self.bytes_left;
        if may_fit { Ok(()) } else { Err(Code::NotEmpty) }
    }

    /// Adds a node to delete, unless that exceeds a limit.
    fn add(&mut self, path: Box<str>, steps: &mut usize) -> Result<(), Code> {
        *steps = steps.saturating_sub(1);
        self.nodes_left = self.nodes_left.checked_sub(1).ok_or(Code::NotEmpty)?;
        self.bytes_left = self
            .bytes_left
            .checked_sub(DELETE_BYTES + path.len())
            .ok_or(Code::NotEmpty)?;
        self.found.push(path);
        Ok(())
    }
}

#[cfg(test)]
mod tests;

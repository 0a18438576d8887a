//! Prepares a recursive delete in steps, children first.
//!
//! The subtree is partly in the tree and partly in the overlay, which has no child lists. Its nodes in the overlay are
//! therefore found at the start, and deleted first, in descending order of their paths.
//!
//! Invariant: when a node is visited, all of its remaining descendants are in the tree. Transactions that are applied between
//! two steps cannot change that.

use alloc::boxed::Box;
use alloc::format;
use alloc::vec::Vec;

use super::node::valid;
use super::{Prep, PrepContext, check_safe_for_java, is_special};
use crate::acl::perms;
use crate::code::Code;
use crate::request::Request;
use crate::tree::Tree;
use crate::txn::TxnOp;

/// The encoded length of a delete in a multi, without its path.
const DELETE_BYTES: usize = 12;
/// The number of changes in the overlay whose scan counts as one step.
const SCANNED_PER_STEP: usize = 64;

/// A recursive delete that is being prepared.
#[derive(Debug)]
pub(super) struct SubtreeDelete {
    /// The nodes that are found but not deleted yet. The last one is visited next.
    found: Vec<Box<str>>,
    deleted: Vec<Box<str>>,
    nodes_left: u32,
    bytes_left: usize,
}

impl SubtreeDelete {
    pub(super) fn new(nodes_left: u32, bytes_left: usize) -> SubtreeDelete {
        SubtreeDelete { found: Vec::new(), deleted: Vec::new(), nodes_left, bytes_left }
    }

    pub(super) fn bytes_left(&self) -> usize {
        self.bytes_left
    }

    /// Deletes nodes at and below `root` until `steps` run out. Returns whether none is left.
    pub(super) fn advance(
        &mut self,
        prep: &mut Prep,
        tree: &Tree,
        cx: &PrepContext<'_>,
        root: &str,
        steps: &mut usize,
    ) -> Result<bool, Code> {
        if self.found.is_empty() {
            self.begin(prep, tree, cx, root, steps)?;
        }
        while let Some(path) = self.found.pop_if(|_| *steps > 0) {
            *steps -= 1;
            self.visit(prep, tree, cx, path, steps)?;
        }
        Ok(self.found.is_empty())
    }

    pub(super) fn into_deletes(self) -> impl Iterator<Item = TxnOp> {
        self.deleted.into_iter().map(|path| TxnOp::Delete { path })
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
        let Some(node) = prep.lookup(tree, root) else { return Ok(()) };
        let parent = prep.lookup(tree, crate::path::split(root).0).expect("a node has a parent");
        cx.allow(tree, &parent.state, perms::DELETE)?;
        self.add(root.into(), steps)?;
        if node.state.child_count == 0 {
            return Ok(());
        }
        *steps = steps.saturating_sub(prep.overlay.len() / SCANNED_PER_STEP);
        prep.overlay.descendants(root).try_for_each(|path| self.add(path.into(), steps))?;
        self.found.sort_unstable();
        Ok(())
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
            check_safe_for_java(tree, cx, &Request::Delete { path: Some(&path), version: -1 })?;
            let parent = prep.lookup(tree, crate::path::split(&path).0).expect("a node has a parent");
            prep.record_delete(tree, cx, parent, node);
            self.deleted.push(path);
            return Ok(());
        }
        if child_count > self.nodes_left || child_count as usize * (DELETE_BYTES + path.len()) > self.bytes_left {
            return Err(Code::NotEmpty);
        }
        self.found.push(path.clone());
        let (names, before) = (tree.get(&path).expect("its children are in the tree").children(), self.nodes_left);
        for child in names.map(|name| format!("{path}/{name}")) {
            if prep.overlay.exists(tree, &child, tree.hash_of(&child)) {
                self.add(child.into(), steps)?;
            }
        }
        assert_eq!(before - self.nodes_left, child_count, "the tree has all remaining children");
        Ok(())
    }

    /// Adds a node to delete, unless that exceeds a limit.
    fn add(&mut self, path: Box<str>, steps: &mut usize) -> Result<(), Code> {
        *steps = steps.saturating_sub(1);
        self.nodes_left = self.nodes_left.checked_sub(1).ok_or(Code::NotEmpty)?;
        self.bytes_left = self.bytes_left.checked_sub(DELETE_BYTES + path.len()).ok_or(Code::NotEmpty)?;
        self.found.push(path);
        Ok(())
    }
}

#[cfg(test)]
mod tests;

//! Read views: the tree as it was at one moment, for reads that take several turns.
//!
//! While a view is open, the tree saves each node in its [`Scope`] before it first changes it. All views share the
//! saved nodes.
//!
//! Invariant: until a view is closed, every lookup in its scope has the same result.

mod large_values;
pub(crate) mod saved;
mod scope;

use alloc::format;
use alloc::string::String;

pub use scope::Scope;

use crate::acl::AclList;
use crate::node_ref::NodeRef;
use crate::path;
use crate::stat::Stat;
use crate::store::NodeStore;
use crate::znode::Data;

/// Identifies a state of the tree. An earlier state compares as less.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ReadView(u64);

impl ReadView {
    /// The current state, whenever it is read. It need not be closed.
    pub const CURRENT: ReadView = ReadView(u64::MAX);
}

/// A node in a view.
pub struct ViewedNode<'t> {
    /// The stat as clients see it.
    pub stat: Stat,
    /// The data.
    pub data: Option<Data<'t>>,
    /// The ACL.
    pub acl: &'t AclList,
    /// The node in the current tree, if neither it nor its list of children has changed.
    pub unchanged: Option<NodeRef<'t>>,
}

/// A comparison of one node's children in two open views, which advances in steps.
#[derive(Debug)]
pub struct ChildDiff {
    earlier: ReadView,
    later: ReadView,
    /// The last path that was compared. It starts with the parent's path and a slash, which have `prefix_len` bytes.
    previous: String,
    prefix_len: usize,
}

/// The result of one step of a [`ChildDiff`].
pub enum ChildChange<'t> {
    /// Only the later view has a child of this name.
    Created(&'t str),
    /// Only the earlier view has a child of this name.
    Deleted(&'t str),
    /// The step has found no difference.
    None,
}

impl ChildDiff {
    /// Begins a comparison. The names of the children of `parent` must be in the scope of both views.
    pub fn new(parent: &str, earlier: ReadView, later: ReadView) -> ChildDiff {
        let prefix = format!("{}/", parent.trim_end_matches('/'));
        ChildDiff {
            earlier,
            later,
            prefix_len: prefix.len(),
            previous: prefix,
        }
    }

    /// Returns the later of the two views.
    pub fn later(&self) -> ReadView {
        self.later
    }

    /// Compares the next saved node below the parent, if there is one. A node that differs is always saved.
    pub(crate) fn step<'t>(&mut self, store: &'t NodeStore) -> Option<ChildChange<'t>> {
        let path = store.views().paths_after(&self.previous).next()?;
        let name = path.strip_prefix(&self.previous[..self.prefix_len])?;
        self.previous.replace_range(self.prefix_len.., name);
        if name.contains('/') {
            return Some(ChildChange::None);
        }
        Some(match (find(store, self.earlier, path), find(store, self.later, path)) {
            (None, Some(_)) => ChildChange::Created(name),
            (Some(_), None) => ChildChange::Deleted(name),
            _ => ChildChange::None,
        })
    }
}

/// Returns the node at `node_path` in an open view.
pub(crate) fn find<'t>(store: &'t NodeStore, view: ReadView, node_path: &str) -> Option<ViewedNode<'t>> {
    let saved_path = if node_path.is_empty() { path::ROOT } else { node_path };
    if let Some(saved) = store.views().get(view, saved_path) {
        let node = saved.as_ref()?;
        return Some(ViewedNode {
            stat: node.stat,
            data: node.data.as_ref().map(Data::Shared),
            acl: &node.acl,
            unchanged: None,
        });
    }

    let node = NodeRef::find(store, node_path)?;
    Some(ViewedNode {
        stat: node.stat(),
        data: node.data(),
        acl: node.acl(),
        unchanged: Some(node),
    })
}

#[cfg(test)]
mod tests;

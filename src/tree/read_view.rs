//! Read views: the tree as it was at one moment, for reads that take several turns.
//!
//! While a view is open, the tree saves each node before it first changes it. All views share the saved nodes.
//!
//! Invariant: until a view is closed, every lookup in it has the same result.

pub(crate) mod saved;

use alloc::boxed::Box;
use alloc::format;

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

/// Returns the names of the children that `parent` has in an open view, but not in the current tree.
pub(crate) fn deleted_children(store: &NodeStore, view: ReadView, parent: &str) -> impl Iterator<Item = Box<str>> {
    let prefix = format!("{}/", parent.trim_end_matches('/'));
    let prefix_len = prefix.len();
    let saved_paths = store.views().paths_from(&prefix);
    let descendants = saved_paths.take_while(move |path| path.starts_with(&prefix));

    descendants.filter_map(move |path| {
        let name = &path[prefix_len..];
        let is_deleted_child = !name.contains('/') && is_deleted(store, view, path);
        is_deleted_child.then(|| name.into())
    })
}

/// Returns whether the node at `path` exists in the view, but not in the current tree.
fn is_deleted(store: &NodeStore, view: ReadView, path: &str) -> bool {
    store.nodes().find(path).is_none() && find(store, view, path).is_some()
}

#[cfg(test)]
mod tests;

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
use crate::tree::Tree;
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

impl Tree {
    /// Opens a view of the current state.
    pub fn open_view(&mut self) -> ReadView {
        ReadView(self.saved.open())
    }

    /// Promises that only paths with this prefix are read in a view from now on, so that it needs no other node saved.
    pub fn narrow_view(&mut self, view: ReadView, prefix: &[u8]) {
        self.saved.narrow(view.0, prefix);
    }

    /// Closes a view if it is open.
    pub fn close_view(&mut self, view: ReadView) {
        self.saved.close(view.0);
    }

    /// Returns whether the caller must close a view to keep the memory of all within `limit_bytes`. At the limit, this frees what
    /// closed views have left. That must gain a quarter, or it would be repeated after every write.
    pub fn views_exceed(&mut self, limit_bytes: usize) -> bool {
        if self.saved.bytes() <= limit_bytes {
            return false;
        }
        self.saved.sweep();
        self.saved.bytes() > limit_bytes / 4 * 3
    }

    /// Returns the node at `node_path` in an open view.
    pub fn get_in(&self, view: ReadView, node_path: &str) -> Option<ViewedNode<'_>> {
        let Some(saved) = self
            .saved
            .get(view.0, if node_path.is_empty() { path::ROOT } else { node_path })
        else {
            let node = self.get(node_path)?;
            return Some(ViewedNode {
                stat: node.stat(),
                data: node.data(),
                acl: node.acl(),
                unchanged: Some(node),
            });
        };
        let node = saved.as_ref()?;
        Some(ViewedNode {
            stat: node.stat,
            data: node.data.as_ref().map(Data::Shared),
            acl: &node.acl,
            unchanged: None,
        })
    }

    /// Returns the names of the children that `parent` has in an open view, but not in the current tree.
    pub fn deleted_children(&self, view: ReadView, parent: &str) -> impl Iterator<Item = Box<str>> {
        let prefix = format!("{}/", parent.trim_end_matches('/'));
        let below = self
            .saved
            .paths_from(&prefix)
            .map_while(move |path| Some((path, path.strip_prefix(&prefix)?)));
        let is_deleted = move |path| self.get(path).is_none() && self.get_in(view, path).is_some();
        below
            .filter(move |(path, name)| !name.contains('/') && is_deleted(*path))
            .map(|(_, name)| name.into())
    }
}

#[cfg(test)]
mod tests;

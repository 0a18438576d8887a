//! Read access to one node.
//!
//! `Tree::readable` finds a node and checks its ACL. The resulting `NodeRef` provides data, stat, ACL and children.
//! These are consistent with each other, because the tree cannot change while it is borrowed.

use alloc::string::String;

use crate::acl::AclList;
use crate::stat::{Stat, StatPersisted};
use crate::store::NodeStore;
use crate::znode::{Data, NONE, Node, NodeId, Slab};

/// A node, borrowed from the tree.
#[derive(Clone, Copy, Debug)]
pub struct NodeRef<'t> {
    store: &'t NodeStore,
    id: NodeId,
}

impl<'t> NodeRef<'t> {
    /// Returns the node at `node_path`, if it exists.
    #[inline]
    pub(crate) fn find(store: &'t NodeStore, node_path: &str) -> Option<NodeRef<'t>> {
        let id = store.nodes().find(node_path)?;
        Some(NodeRef { store, id })
    }

    fn node(&self) -> &'t Node {
        self.store.node(self.id)
    }

    /// Builds the node's path from its ancestors' names.
    pub fn path(&self) -> String {
        self.store.nodes().path_of(self.id)
    }

    /// Returns the stat as clients see it.
    pub fn stat(&self) -> Stat {
        self.store.stat(self.id)
    }

    /// Returns the stat as it is stored.
    pub fn stat_persisted(&self) -> StatPersisted {
        self.node().stat()
    }

    /// Returns the data. `None` is null data, which differs from empty data.
    pub fn data(&self) -> Option<Data<'t>> {
        self.node().data()
    }

    /// Returns the ACL.
    pub fn acl(&self) -> &'t AclList {
        self.store.acl_of(self.id)
    }

    /// Returns the number of children.
    pub fn child_count(&self) -> usize {
        self.node().child_count() as usize
    }

    /// Returns whether the children's names are longer than `bytes` together. It visits them only if the tree has long
    /// names.
    #[inline]
    pub fn names_exceed(&self, bytes: usize) -> bool {
        let upper_bound = self.child_count().saturating_mul(self.store.sizes().name_len_max());
        upper_bound > bytes && self.children().map(str::len).sum::<usize>() > bytes
    }

    /// Returns the number of descendants, as reported by getAllChildrenNumber.
    pub fn descendant_count(&self) -> usize {
        self.store.nodes().descendants(self.id) as usize
    }

    /// Returns the children's names, newest first. For very long lists, use `Tree::listing_begin`.
    pub fn children(&self) -> Children<'t> {
        let node = self.node();
        Children {
            slab: self.store.nodes().slab(),
            next: node.first_child(),
            left: node.child_count() as usize,
        }
    }
}

/// Names of a node's children.
#[derive(Clone, Debug)]
pub struct Children<'t> {
    slab: &'t Slab,
    next: NodeId,
    left: usize,
}

impl<'t> Iterator for Children<'t> {
    type Item = &'t str;

    fn next(&mut self) -> Option<&'t str> {
        if self.next == NONE {
            assert_eq!(self.left, 0, "the child list length matches child_count");
            return None;
        }
        let child = &self.slab[self.next];
        self.next = child.next;
        self.left -= 1;
        Some(child.name())
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for Children<'_> {}

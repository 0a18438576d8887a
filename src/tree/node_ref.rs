//! Read access to one node, and the permission checks that reads share.
//!
//! `Tree::readable` finds a node and checks its ACL. The resulting `NodeRef` provides data, stat, ACL and children.
//! These are consistent with each other, because the tree cannot change while it is borrowed.

use alloc::borrow::Cow;
use alloc::string::String;
use alloc::vec::Vec;

use ids::SessionId;

use crate::acl::{Acl, AclList, Identity, perms};
use crate::code::Code;
use crate::scheme::Schemes;
use crate::stat::{Stat, StatPersisted};
use crate::tree::Tree;
use crate::znode::{Data, NONE, Node, NodeId};

/// A node, borrowed from the tree.
#[derive(Clone, Copy, Debug)]
pub struct NodeRef<'t> {
    pub(crate) tree: &'t Tree,
    pub(crate) id: NodeId,
}

impl<'t> NodeRef<'t> {
    pub(crate) fn node(&self) -> &'t Node {
        &self.tree.slab[self.id]
    }

    /// Builds the node's path from its ancestors' names.
    pub fn path(&self) -> String {
        self.tree.path_of(self.id)
    }

    /// Returns the stat as clients see it.
    pub fn stat(&self) -> Stat {
        let node = self.node();
        let shown_owner = self.tree.options.owners.visible_owner(node.owner);
        node.stat().to_stat(shown_owner, node.data_len(), node.child_count())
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
        self.tree.acls.list(self.node().acl)
    }

    /// Returns the number of children.
    pub fn child_count(&self) -> usize {
        self.node().child_count() as usize
    }

    /// Returns whether the children's names are longer than `bytes` together. It visits them only if the tree has long names.
    #[inline]
    pub fn has_names_above(&self, bytes: usize) -> bool {
        self.child_count().saturating_mul(self.tree.name_len_max) > bytes
            && self.children().map(str::len).sum::<usize>() > bytes
    }

    /// Returns the number of descendants, as reported by getAllChildrenNumber.
    pub fn descendant_count(&self) -> usize {
        self.tree.descendants(self.id) as usize
    }

    /// Returns the children's names, newest first. For very long lists, use `Tree::listing_begin`.
    pub fn children(&self) -> Children<'t> {
        let node = self.node();
        Children {
            tree: self.tree,
            next: node.first_child(),
            left: node.child_count() as usize,
        }
    }
}

/// Names of a node's children.
#[derive(Clone, Debug)]
pub struct Children<'t> {
    tree: &'t Tree,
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
        let child = &self.tree.slab[self.next];
        self.next = child.next;
        self.left -= 1;
        Some(child.name())
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for Children<'_> {}

impl Tree {
    /// Finds a node and checks READ, for exists, getData, getChildren and getAllChildrenNumber. The path is not
    /// validated.
    ///
    /// # Errors
    /// `NoNode` or `NoAuth`, checked in that order.
    pub fn readable(&self, path: &str, who: &[Identity], schemes: &Schemes) -> Result<NodeRef<'_>, Code> {
        let node = self.get(path).ok_or(Code::NoNode)?;
        if schemes.allow(node.acl(), perms::READ, who) {
            Ok(node)
        } else {
            Err(Code::NoAuth)
        }
    }

    /// Returns the result of getAllChildrenNumber for a readable path. ZooKeeper stores the root under both "" and "/",
    /// so the count for "" includes "/".
    pub fn all_children_number(&self, path: &str) -> Option<usize> {
        self.get(path)
            .map(|node| node.descendant_count() + usize::from(path.is_empty()))
    }

    /// Returns the result of getEphemerals. A null, blank or "/" prefix matches all. As in Java's `String.trim`, blank
    /// includes control characters but not non-ASCII spaces.
    pub fn ephemerals_with_prefix(&self, session: SessionId, prefix: Option<&str>) -> impl Iterator<Item = String> {
        let is_all = prefix.is_none_or(|prefix| matches!(prefix.trim_matches(|c| c <= ' '), "" | "/"));
        self.ephemerals_of(session, if is_all { "" } else { prefix.unwrap_or_default() })
    }

    /// Returns the result of exists. Unlike other reads, it rejects a path that contains NUL instead of reporting
    /// `NoNode`.
    ///
    /// # Errors
    /// `BadArguments`, `NoNode` (a watch is still registered) or `NoAuth`.
    pub fn exists(&self, path: &str, who: &[Identity], schemes: &Schemes) -> Result<Stat, Code> {
        if path.bytes().any(|byte| byte == 0) {
            return Err(Code::BadArguments);
        }
        self.readable(path, who, schemes).map(|node| node.stat())
    }

    /// Returns the result of getACL, which requires READ or ADMIN. Without ADMIN, digest hashes are masked.
    ///
    /// # Errors
    /// `NoNode` or `NoAuth`, checked in that order.
    pub fn read_acl(&self, path: &str, who: &[Identity], schemes: &Schemes) -> Result<(Cow<'_, [Acl]>, Stat), Code> {
        let node = self.get(path).ok_or(Code::NoNode)?;
        let acl = node.acl();
        if !schemes.allow(acl, perms::READ | perms::ADMIN, who) {
            return Err(Code::NoAuth);
        }
        let shown = if schemes.allow(acl, perms::ADMIN, who) {
            Cow::Borrowed(&**acl)
        } else {
            Cow::Owned(masked(acl))
        };
        Ok((shown, node.stat()))
    }

    /// Returns the node at `node_path`.
    pub fn get(&self, node_path: &str) -> Option<NodeRef<'_>> {
        self.find(node_path).map(|id| NodeRef { tree: self, id })
    }
}

/// Masks digest hashes: `bob:hash` becomes `bob:x`.
fn masked(acl: &[Acl]) -> Vec<Acl> {
    let mask = |entry: &Acl| match entry.id.split_once(':') {
        Some((user, _)) if &*entry.scheme == "digest" => Acl::new(entry.perms, "digest", &alloc::format!("{user}:x")),
        _ => entry.clone(),
    };
    acl.iter().map(mask).collect()
}

//! Consistency check: recomputes the tree's sums, counts and links and compares them with the maintained values.
//!
//! It takes time proportional to the tree's size, so only tests and the simulator call it.

use alloc::vec::Vec;

use crate::tree::{Tree, size_of_node};
use crate::znode::{NONE, NodeId, ROOT};
use crate::{digest, memory};

impl Tree {
    /// Asserts that all incrementally maintained values match a full recomputation.
    ///
    /// # Panics
    /// If any value differs.
    pub fn check(&self) {
        // The root contributes its second name, "/", and its data to the size.
        let mut count = 0;
        let mut sum = 0u64;
        let mut size_bytes = 1 + self.slab[ROOT].data_len() as u64;
        let mut stack: Vec<NodeId> = Vec::from([ROOT]);
        while let Some(id) = stack.pop() {
            count += 1;
            sum = sum.wrapping_add(self.digest_of(id));
            if id != ROOT {
                size_bytes += size_of_node(&self.path_of(id), self.slab[id].data_len());
            }
            self.check_node(id);
            self.check_children(id, &mut stack);
        }
        assert_eq!(
            (count, sum, size_bytes),
            (self.node_count(), self.digest(), self.size_bytes)
        );
        let nodes = (0..self.slab.id_bound()).filter_map(|id| self.slab.get(id));
        assert_eq!(nodes.map(memory::of_node).sum::<u64>(), self.nodes_bytes);
        let owned: usize = self.ephemerals.values().map(|own| own.ids.len()).sum();
        assert_eq!(owned, self.ephemeral_count());
    }

    fn check_node(&self, id: NodeId) {
        let node = &self.slab[id];
        let path = self.path_of(id);
        assert_eq!(self.find(&path), Some(id), "{path} is in the index");
        assert_eq!(node.is_outside_digest(), digest::is_excluded(&path), "{path}");
        assert!(self.acls.get(node.acl).is_some(), "{path} has an ACL");
        if self.options.digest && !node.is_outside_digest() {
            let data = node.data();
            let crc = digest::content_crc(&path, data.as_ref().map(|data| data.as_slice()));
            assert_eq!(node.content_crc, crc, "{path}");
        }
    }

    fn check_children(&self, id: NodeId, stack: &mut Vec<NodeId>) {
        let mut children = 0;
        let mut descendants = 0;
        let mut prev = NONE;
        let mut child = self.slab[id].first_child();
        while child != NONE {
            let node = &self.slab[child];
            assert_eq!((node.parent, node.prev), (id, prev));
            children += 1;
            descendants += 1 + self.descendants(child);
            stack.push(child);
            prev = child;
            child = node.next;
        }
        let node = &self.slab[id];
        assert_eq!(
            (children, descendants),
            (node.child_count(), self.descendants(id)),
            "{}",
            self.path_of(id)
        );
    }
}

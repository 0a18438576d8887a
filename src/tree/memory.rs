//! Estimates the memory of a tree's znodes and ACLs.
//!
//! The estimate depends only on the contents, so a delete always lowers it. The resident memory of the process may not fall.

use core::iter::successors;

use crate::acl::Acl;
use crate::tree::Tree;
use crate::znode::Node;

/// A node's slot, its index entry, and a share of the fields and sets that only some nodes have.
const NODE_BYTES: u64 = 128;
/// An ACL list's entry in the table and in its index, and its reference counts.
const ACL_LIST_BYTES: u64 = 80;

impl Tree {
    /// Returns the estimated memory of the znodes, their index and their ACLs.
    #[inline]
    pub fn memory_bytes(&self) -> u64 {
        self.nodes_bytes + self.acls.bytes()
    }

    /// Returns the memory without everything that may exceed a limit: ephemerals, containers and ACLs. It visits those nodes.
    pub fn memory_bytes_without_reserve(&self) -> u64 {
        let sets = [&self.ephemeral_ids, &self.containers].into_iter();
        let ids = sets.flat_map(|set| successors(set.next_from(0), |id| set.next_from(id + 1)));
        self.nodes_bytes - ids.map(|id| of_node(&self.slab[id])).sum::<u64>()
    }
}

pub(crate) fn of_node(node: &Node) -> u64 {
    of_node_with(node.name_bytes().len(), node.data_len())
}

pub(crate) fn of_node_with(name_len: usize, data_len: usize) -> u64 {
    NODE_BYTES + allocated(name_len + data_len)
}

pub(crate) fn of_acl(list: &[Acl]) -> u64 {
    let texts = list.iter().map(|acl| allocated(acl.scheme.len()) + allocated(acl.id.len()));
    ACL_LIST_BYTES + allocated(size_of_val(list)) + texts.sum::<u64>()
}

/// Rounds up as the allocator does, which has four sizes between two powers of two.
fn allocated(len: usize) -> u64 {
    let mask = (1 << ((len | 64).ilog2() - 2)) - 1;
    (len as u64 + mask) & !mask
}

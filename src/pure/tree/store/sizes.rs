//! The total size of a tree's nodes, as ZooKeeper reports it, as a snapshot stores it, and in memory.
//!
//! Invariant: each total is the sum over the current nodes.

use crate::compaction::holes::Holes;
use crate::memory::{self, NODE_BYTES};
use crate::txn::LARGE_DATA_BYTES;
use crate::znode::Node;

/// Running totals over all nodes.
#[derive(Clone, Debug)]
pub(crate) struct Sizes {
    /// The length of all paths in UTF-16 units, plus the length of all data.
    java_size: u64,
    /// How much longer all paths are in UTF-8 bytes than in UTF-16 units.
    multibyte_bytes: u64,
    memory_bytes: u64,
    name_len_max: usize,
    holes: Holes,
}

impl Sizes {
    /// Returns the totals of a tree that has only `root`, whose data is empty.
    pub(super) fn of_root(root: &Node) -> Sizes {
        Sizes {
            // Java stores the root under both "" and "/", and counts the length of each.
            java_size: 1,
            multibyte_bytes: 0,
            memory_bytes: memory::of_node(root),
            name_len_max: 0,
            holes: Holes::new(),
        }
    }

    /// Returns ZooKeeper's `approximate_data_size`.
    #[inline]
    pub(crate) fn java_size(&self) -> u64 {
        self.java_size
    }

    /// Returns the length of all paths and data in bytes.
    #[inline]
    pub(crate) fn stored_bytes(&self) -> u64 {
        self.java_size + self.multibyte_bytes
    }

    /// Returns the estimated memory of all nodes, without their ACLs.
    #[inline]
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.memory_bytes
    }

    /// Returns the length of the longest name that the tree has ever had.
    #[inline]
    pub(crate) fn name_len_max(&self) -> usize {
        self.name_len_max
    }

    /// Returns the memory that earlier nodes have left unused.
    #[inline]
    pub(crate) fn holes(&self) -> &Holes {
        &self.holes
    }

    /// Returns the holes, to record the start or the end of a compaction.
    pub(super) fn holes_mut(&mut self) -> &mut Holes {
        &mut self.holes
    }

    /// Counts a new node.
    #[inline]
    pub(super) fn add(&mut self, node_path: &str, name_len: usize, data_len: usize) {
        let path_len = java_len(node_path);
        self.java_size += path_len + data_len as u64;
        self.multibyte_bytes += node_path.len() as u64 - path_len;
        self.memory_bytes += memory::of_node_with(name_len, data_len);
        self.name_len_max = self.name_len_max.max(name_len);
        self.holes.take_slot(NODE_BYTES);
        self.holes.take_block(block_len(name_len, data_len));
    }

    /// Stops counting a deleted node.
    #[inline]
    pub(super) fn remove(&mut self, node_path: &str, node: &Node) {
        let path_len = java_len(node_path);
        self.java_size -= path_len + node.data_len() as u64;
        self.multibyte_bytes -= node_path.len() as u64 - path_len;
        self.memory_bytes -= memory::of_node(node);
        self.holes.free_slot(NODE_BYTES);
        self.holes
            .free_block(block_len(node.name_bytes().len(), node.data_len()));
    }

    /// Updates the totals for `node`, whose data is about to be replaced with `new_len` bytes.
    #[inline]
    pub(super) fn resize(&mut self, node: &Node, new_len: usize) {
        let old_len = node.data_len();
        if old_len != new_len {
            let name_len = node.name_bytes().len();
            self.java_size = self.java_size - old_len as u64 + new_len as u64;
            self.memory_bytes -= memory::of_node(node);
            self.memory_bytes += memory::of_node_with(name_len, new_len);
            self.holes.free_block(block_len(name_len, old_len));
            self.holes.take_block(block_len(name_len, new_len));
        }
    }
}

/// Returns a path's length as Java counts it: in UTF-16 units, which equal characters in a valid path.
pub(crate) fn java_len(node_path: &str) -> u64 {
    if node_path.is_ascii() {
        node_path.len() as u64
    } else {
        node_path.chars().count() as u64
    }
}

/// Returns the length of the allocation that holds a node's data.
fn block_len(name_len: usize, data_len: usize) -> usize {
    if data_len >= LARGE_DATA_BYTES {
        data_len
    } else {
        name_len + data_len
    }
}

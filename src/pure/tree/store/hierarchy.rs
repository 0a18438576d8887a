//! The nodes of a tree, linked to their parents and siblings, and indexed by path.
//!
//! Invariant: every node except the root is in its parent's list of children and in the index. A node's child count is
//! the length of its list, and its descendant count plus the pending changes is the size of its subtree without it.

use alloc::string::String;

use crate::compaction::region::Region;
use crate::descendants::PendingCounts;
use crate::hash;
use crate::index::{Index, short_hash};
use crate::path;
use crate::path_cursor::{DEEP_PATH_LEN, PathCursor};
use crate::znode::{NONE, Node, NodeId, ROOT, Slab, write_path};

/// The nodes and their links.
#[derive(Clone, Debug)]
pub(crate) struct Hierarchy {
    slab: Slab,
    index: Index,
    /// The most recently created node with a long path. The next one is usually its sibling or child.
    deep_cursor: PathCursor,
    pending_counts: PendingCounts,
    /// The seed of the path hash.
    seed: u64,
}

impl Hierarchy {
    /// Creates a hierarchy that has only `root`.
    pub(super) fn new(seed: u64, root: Node) -> Hierarchy {
        let mut slab = Slab::new();
        let id = slab.insert(root);
        assert_eq!(id, ROOT, "the root comes first");

        Hierarchy {
            slab,
            index: Index::new(),
            deep_cursor: PathCursor::default(),
            pending_counts: PendingCounts::default(),
            seed,
        }
    }

    /// Returns the nodes by id.
    #[inline]
    pub(crate) fn slab(&self) -> &Slab {
        &self.slab
    }

    /// Returns the index, for prefetching.
    #[inline]
    pub(crate) fn index(&self) -> &Index {
        &self.index
    }

    /// Returns the seed of the path hash.
    #[inline]
    pub(crate) fn seed(&self) -> u64 {
        self.seed
    }

    /// Returns the hash of a path, for [`Hierarchy::find_hashed`].
    #[inline]
    pub(crate) fn hash_of(&self, node_path: &str) -> u64 {
        hash::bytes(self.seed, node_path.as_bytes())
    }

    /// Finds the node at `node_path`. As in ZooKeeper, the empty string is the root.
    pub(crate) fn find(&self, node_path: &str) -> Option<NodeId> {
        self.find_hashed(node_path, self.hash_of(node_path))
    }

    /// Like [`Hierarchy::find`], for a path whose hash is known.
    pub(crate) fn find_hashed(&self, node_path: &str, path_hash: u64) -> Option<NodeId> {
        let is_root = node_path.len() <= 1 && (node_path.is_empty() || node_path == path::ROOT);
        if is_root {
            return Some(ROOT);
        }

        let hash = short_hash(path_hash);
        if node_path.len() < DEEP_PATH_LEN {
            return self.index.find(&self.slab, hash, node_path, None);
        }
        if let Some(id) = self.deep_cursor.find(&self.slab, node_path) {
            return Some(id);
        }
        self.index.find(&self.slab, hash, node_path, Some(&self.deep_cursor))
    }

    /// Builds a node's path from its ancestors' names.
    pub(crate) fn path_of(&self, id: NodeId) -> String {
        let mut out = String::new();
        write_path(&self.slab, id, &mut out);
        out
    }

    /// Returns the number of descendants of `id`.
    pub(crate) fn descendants(&self, id: NodeId) -> u32 {
        let uncounted = self.pending_counts.pending_for(&self.slab, id);
        self.slab[id]
            .descendants()
            .checked_add_signed(uncounted)
            .expect("a descendant count never goes negative")
    }

    /// Returns a node whose data, stat or ACL is to be changed. The caller must not change its links.
    #[inline]
    pub(super) fn node_mut(&mut self, id: NodeId) -> &mut Node {
        &mut self.slab[id]
    }

    /// Reserves room in the index for this many nodes.
    pub(super) fn reserve(&mut self, nodes: usize) {
        self.index.reserve(nodes);
    }

    /// Compacts a chunk of the slab. See [`Slab::compact_chunk`].
    pub(super) fn compact_slab_chunk(&mut self, chunk: usize, region: Region) -> Option<usize> {
        self.slab.compact_chunk(chunk, region)
    }

    /// Compacts a shard of the index. See [`Index::compact_shard`].
    pub(super) fn compact_index_shard(&mut self, shard: usize, region: Region) -> Option<usize> {
        self.index.compact_shard(shard, region)
    }

    /// Adds `node`, whose hash is set, as the first child of `parent`. `path_len` is the length of its path.
    #[inline]
    pub(super) fn link(&mut self, parent: NodeId, mut node: Node, path_len: usize) -> NodeId {
        let hash = node.hash;
        let next = self.slab[parent].first_child();
        node.parent = parent;
        node.next = next;
        let id = self.slab.insert(node);

        if next != NONE {
            self.slab[next].prev = id;
        }
        let parent_extra = self.slab[parent].extra_mut();
        parent_extra.first_child = id;
        parent_extra.child_count += 1;
        self.pending_counts.count(&mut self.slab, parent, 1);

        self.index.insert(hash, id);
        if path_len >= DEEP_PATH_LEN {
            self.deep_cursor.move_to(&self.slab, id);
        }
        id
    }

    /// Removes the leaf `id`, and returns it.
    #[inline]
    pub(super) fn unlink(&mut self, id: NodeId) -> Node {
        let Node {
            parent,
            next,
            prev,
            hash,
            ..
        } = self.slab[id];
        self.deep_cursor.leave(&self.slab, id);

        if next != NONE {
            self.slab[next].prev = prev;
        }
        match prev {
            NONE => self.slab[parent].extra_mut().first_child = next,
            prev => self.slab[prev].next = next,
        }

        let child_count = &mut self.slab[parent].extra_mut().child_count;
        *child_count = child_count
            .checked_sub(1)
            .expect("the parent's child count includes this node");
        self.pending_counts.count(&mut self.slab, parent, -1);

        self.index.remove(hash, id);
        self.slab.remove(id)
    }
}

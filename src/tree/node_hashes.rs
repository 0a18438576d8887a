//! Precomputed node hashes, and prefetching of nodes.
//!
//! A new node's hashes depend only on the node, so any thread can compute them in advance. Get a `NodeHasher` from
//! `Tree::hasher`, call `node` or `txn`, and pass the `NodeHashes` to the tree along with the node. `Prep::hashes`
//! returns the hashes computed while preparing a create or setData. `Tree::prefetch` needs only paths.
//!
//! Invariant: the tree attaches every node with a `NodeHashes`, computing it on the spot if necessary, so there is one
//! code path.

use crate::stat::StatPersisted;
use crate::tree::{Tree, TreeOptions, short_hash};
use crate::txn::{Txn, TxnOp};
use crate::znode::ROOT;
use crate::{digest, hash};

/// Computes [`NodeHashes`] for one tree.
#[derive(Clone, Copy, Debug)]
pub struct NodeHasher {
    /// The seed of the path hash.
    pub(crate) seed: u64,
    pub(crate) options: TreeOptions,
}

/// The hashes that the tree needs for one node.
#[derive(Clone, Copy, Debug)]
pub struct NodeHashes {
    pub(crate) path_hash: u64,
    /// Like `digest`, 0 if digests are disabled or exclude the node.
    pub(crate) content_crc: u32,
    pub(crate) digest: u64,
}

impl NodeHasher {
    /// Hashes a node with this path, data and stat.
    pub fn node(self, node_path: &str, data: Option<&[u8]>, stat: &StatPersisted) -> NodeHashes {
        let path_hash = hash::bytes(self.seed, node_path.as_bytes());
        if !self.options.digest || digest::is_excluded(node_path) {
            return NodeHashes { path_hash, content_crc: 0, digest: 0 };
        }
        let content_crc = digest::content_crc(node_path, data);
        NodeHashes { path_hash, content_crc, digest: digest::node(content_crc, stat) }
    }

    /// Hashes the node that `txn` creates. Returns `None` for other transactions, including multis.
    pub fn txn(self, txn: &Txn) -> Option<NodeHashes> {
        match &txn.op {
            TxnOp::Create(create) => {
                let stat = create.stat(self.options.owners, txn.session, txn.zxid.to_wire(), txn.time);
                Some(self.node(&create.path, create.data.as_deref(), &stat))
            }
            _ => None,
        }
    }
}

/// The number of nodes prefetched at once: as many as fit in the L1 cache along with the rest of their requests' data.
const PREFETCH_BATCH_LEN: usize = 32;

impl Tree {
    /// Loads the nodes at `paths` into the CPU cache for the requests that follow.
    ///
    /// A single lookup has several dependent cache misses. This function runs each lookup stage for a whole batch, so
    /// that the misses overlap. Invalid paths are harmless.
    pub fn prefetch<'p>(&self, mut paths: impl Iterator<Item = &'p [u8]>) {
        let mut read = 0;
        let mut row: [&[u8]; PREFETCH_BATCH_LEN] = [&[]; PREFETCH_BATCH_LEN];
        loop {
            let count = row.iter_mut().zip(&mut paths).map(|(place, path)| *place = path).count();
            if count < 2 {
                break;
            }
            let row = &row[..count];
            read ^= row.iter().fold(0, |read, path| read ^ path.first().copied().unwrap_or_default());
            let mut hashes = [0; PREFETCH_BATCH_LEN];
            for (place, path) in hashes.iter_mut().zip(row) {
                *place = short_hash(hash::bytes(self.seed, path));
                read ^= self.index.peek(*place) as u8;
            }
            let mut ids = [ROOT; PREFETCH_BATCH_LEN];
            for (place, &hash) in ids.iter_mut().zip(&hashes[..count]) {
                *place = self.index.guess(hash).unwrap_or(ROOT);
                read ^= self.slab[*place].peek();
            }
            read ^= ids[..count].iter().fold(0, |read, &id| read ^ self.slab[id].peek_block());
        }
        core::hint::black_box(read);
    }

    /// Returns a hasher for this tree.
    pub fn hasher(&self) -> NodeHasher {
        NodeHasher { seed: self.seed, options: self.options }
    }

    /// Loads the index slots of the `upcoming` nodes into the CPU cache. In a batch the cache misses overlap, whereas
    /// inserting each node would wait for its own miss.
    pub fn warm_up(&self, upcoming: impl Iterator<Item = NodeHashes>) {
        let read = upcoming.fold(0, |read, hashes| read ^ self.index.peek(short_hash(hashes.path_hash)));
        core::hint::black_box(read);
    }
}

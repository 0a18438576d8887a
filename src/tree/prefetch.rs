//! Loads the nodes that a batch of requests or transactions will access into the CPU cache.
//!
//! A lookup has several dependent cache misses: the index slot, the node, and its heap block. Each stage is run for the
//! whole batch in a short loop of its own, so that the CPU overlaps the misses of different nodes.
//!
//! Safe Rust has no prefetch instruction, so the memory is read and the result is discarded. Nothing here changes the
//! tree, and a wrong guess costs only time.

use core::hint::black_box;

use crate::hash;
use crate::node_hashes::NodeHashes;
use crate::tree::{Tree, short_hash};
use crate::txn::{Txn, TxnOp};
use crate::znode::{NodeId, ROOT};

/// The number of nodes prefetched at once: as many as fit in the L1 cache along with the rest of their requests' data.
const PREFETCH_BATCH_LEN: usize = 32;

const CACHE_LINE_BYTES: usize = 64;

impl Tree {
    /// Loads the nodes at `paths` into the CPU cache for the requests that follow. Invalid paths are harmless.
    pub fn prefetch<'p>(&self, paths: impl Iterator<Item = &'p [u8]>) {
        in_batches(paths, |paths| {
            peek_all(paths, |path| peek_bytes(path));
            let hashes = paths.iter().map(|path| short_hash(hash::bytes(self.seed, path)));
            in_batches(hashes, |hashes| {
                peek_all(hashes, |&hash| self.index.peek(hash) as u8);
                self.prefetch_ids(hashes.iter().map(|&hash| self.index.guess(hash).unwrap_or(ROOT)));
            });
        });
    }

    /// Loads what [`Tree::apply_hashed`] will access for `txns` into the CPU cache.
    pub fn prefetch_txns<'t>(&self, txns: impl Iterator<Item = (&'t Txn, &'t Option<NodeHashes>)> + Clone) {
        let unhashed = txns.clone().filter(|(_, hashes)| hashes.is_none());
        self.prefetch(unhashed.filter_map(|(txn, _)| txn.op.path()).map(str::as_bytes));
        let hashed = txns.filter_map(|(txn, hashes)| Some((&txn.op, hashes.as_ref()?)));
        let created = hashed.clone().filter(|(op, _)| matches!(op, TxnOp::Create(_)));
        self.warm_up(created.map(|(_, hashes)| *hashes));
        self.prefetch_ids(hashed.clone().filter_map(|(_, hashes)| Some(hashes.changed?.id)));
        in_batches(hashed.clone().filter_map(|(op, _)| op.path()), |paths| {
            peek_all(paths, |path| peek_bytes(path.as_bytes()));
        });
        in_batches(hashed.filter_map(|(op, _)| data_of(op)), |values| {
            peek_all(values, |value| peek_bytes(value))
        });
    }

    /// Loads the index slots of the `upcoming` nodes into the CPU cache. In a batch the cache misses overlap, whereas
    /// inserting each node would wait for its own miss.
    pub fn warm_up(&self, upcoming: impl Iterator<Item = NodeHashes>) {
        let hashes = upcoming.map(|hashes| short_hash(hashes.path_hash));
        in_batches(hashes, |hashes| peek_all(hashes, |&hash| self.index.peek(hash) as u8));
    }

    fn prefetch_ids(&self, ids: impl Iterator<Item = NodeId>) {
        in_batches(ids, |ids| {
            peek_all(ids, |&id| self.slab.get(id).map_or(0, |node| node.peek()));
            peek_all(ids, |&id| self.slab.get(id).map_or(0, |node| peek_bytes(node.block())));
        });
    }
}

fn data_of(op: &TxnOp) -> Option<&[u8]> {
    match op {
        TxnOp::Create(create) => create.data.as_deref(),
        TxnOp::SetData(set) => set.data.as_deref(),
        _ => None,
    }
}

/// Passes `items` to `prefetch` in batches. A single item is skipped, because its misses have nothing to overlap with.
fn in_batches<T: Copy + Default>(mut items: impl Iterator<Item = T>, mut prefetch: impl FnMut(&[T])) {
    let mut batch = [T::default(); PREFETCH_BATCH_LEN];
    loop {
        let len = batch
            .iter_mut()
            .zip(&mut items)
            .map(|(place, item)| *place = item)
            .count();
        if len < 2 {
            return;
        }
        prefetch(&batch[..len]);
    }
}

/// Runs `peek` on every item, and keeps the compiler from removing the reads.
fn peek_all<T>(items: &[T], peek: impl Fn(&T) -> u8) {
    black_box(items.iter().fold(0, |read, item| read ^ peek(item)));
}

/// Reads the first two cache lines of `bytes`, and the last. The CPU reads ahead by itself in longer values.
fn peek_bytes(bytes: &[u8]) -> u8 {
    let Some(last) = bytes.len().checked_sub(1) else {
        return 0;
    };
    bytes[0] ^ bytes[last.min(CACHE_LINE_BYTES)] ^ bytes[last]
}

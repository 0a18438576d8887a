//! Loads the nodes that a batch of requests or transactions will access into the CPU cache.
//!
//! A lookup has several dependent cache misses: the index slot, the node, and its heap block. Each stage is run for the
//! whole batch in a short loop of its own, so that the CPU overlaps the misses of different nodes.
//!
//! Safe Rust has no prefetch instruction, so the memory is read and the result is discarded. Nothing here changes the
//! tree, and a wrong guess costs only time.

use core::hint::black_box;

use crate::hash;
use crate::index::short_hash;
use crate::node_hashes::NodeHashes;
use crate::store::hierarchy::Hierarchy;
use crate::txn::{Txn, TxnOp};
use crate::znode::{NodeId, ROOT};

/// The number of nodes prefetched at once: as many as fit in the L1 cache along with the rest of their requests' data.
const PREFETCH_BATCH_LEN: usize = 32;

const CACHE_LINE_BYTES: usize = 64;

/// Loads the paths, their index slots, and the nodes that those slots refer to.
pub(crate) fn nodes_at<'p>(nodes: &Hierarchy, paths: impl Iterator<Item = &'p [u8]>) {
    in_batches(paths, |paths| {
        peek_all(paths, |path| peek_bytes(path));
        let hashes = paths.iter().map(|path| short_hash(hash::bytes(nodes.seed(), path)));
        nodes_with_hashes(nodes, hashes);
    });
}

/// Loads the nodes that `txns` change, and the transactions' own paths and data.
pub(crate) fn for_txns<'t>(nodes: &Hierarchy, txns: impl Iterator<Item = (&'t Txn, &'t Option<NodeHashes>)> + Clone) {
    // A transaction without hashes finds its node by path.
    let unhashed = txns.clone().filter(|(_, hashes)| hashes.is_none());
    let paths = unhashed.filter_map(|(txn, _)| txn.op.path());
    nodes_at(nodes, paths.map(str::as_bytes));

    let hashed = txns.filter_map(|(txn, hashes)| Some((&txn.op, hashes.as_ref()?)));
    let creates = hashed.clone().filter(|(op, _)| matches!(op, TxnOp::Create(_)));
    index_slots(nodes, creates.map(|(_, hashes)| *hashes));

    // Prep has found the parent of a create and the node of a setData, so these need no lookup.
    let changed = hashed.clone().filter_map(|(_, hashes)| hashes.changed);
    nodes_with_ids(nodes, changed.map(|node| node.id));

    // Applying copies the paths and the data from the transactions.
    let paths = hashed.clone().filter_map(|(op, _)| op.path());
    in_batches(paths, |paths| peek_all(paths, |path| peek_bytes(path.as_bytes())));

    let values = hashed.filter_map(|(op, _)| data_of(op));
    in_batches(values, |values| peek_all(values, |value| peek_bytes(value)));
}

/// Loads the index slots into which the `upcoming` nodes will be inserted.
pub(crate) fn index_slots(nodes: &Hierarchy, upcoming: impl Iterator<Item = NodeHashes>) {
    let index = nodes.index();
    let hashes = upcoming.map(|hashes| short_hash(hashes.path_hash));
    in_batches(hashes, |hashes| peek_all(hashes, |&hash| index.peek(hash) as u8));
}

#[inline]
fn nodes_with_hashes(nodes: &Hierarchy, hashes: impl Iterator<Item = u32>) {
    let index = nodes.index();
    in_batches(hashes, |hashes| {
        peek_all(hashes, |&hash| index.peek(hash) as u8);
        let ids = hashes.iter().map(|&hash| index.guess(hash).unwrap_or(ROOT));
        nodes_with_ids(nodes, ids);
    });
}

fn nodes_with_ids(nodes: &Hierarchy, ids: impl Iterator<Item = NodeId>) {
    let slab = nodes.slab();
    in_batches(ids, |ids| {
        peek_all(ids, |&id| slab.get(id).map_or(0, |node| node.peek()));
        peek_all(ids, |&id| slab.get(id).map_or(0, |node| peek_bytes(node.block())));
    });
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
        let mut len = 0;
        for (slot, item) in batch.iter_mut().zip(&mut items) {
            *slot = item;
            len += 1;
        }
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

/// Reads one byte from each of the first two cache lines of `bytes`, and from the last. The CPU reads ahead by itself
/// in longer values.
fn peek_bytes(bytes: &[u8]) -> u8 {
    let Some(last) = bytes.len().checked_sub(1) else {
        return 0;
    };
    bytes[0] ^ bytes[last.min(CACHE_LINE_BYTES)] ^ bytes[last]
}

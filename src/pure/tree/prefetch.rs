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

/// A tree with at most this much memory is not prefetched for requests and transactions. It takes half of a server
/// CPU's L2 cache or less, so the lookups have few misses to overlap.
pub(crate) const CACHED_TREE_MAX_BYTES: u64 = 512 * 1024;

/// Loads the paths, their index slots, and the nodes that those slots refer to.
pub(crate) fn nodes_at<'p>(nodes: &Hierarchy, paths: impl Iterator<Item = &'p [u8]>) {
    in_batches(paths, |paths| {
        peek_all(paths, |path| peek_bytes(path));
        let hashes = paths.iter().map(|path| short_hash(hash::bytes(nodes.seed(), path)));
        nodes_with_hashes(nodes, hashes);
    });
}

/// Loads the nodes that `txns` change, and the transactions' own paths and data, which applying copies.
pub(crate) fn for_txns<'t>(nodes: &Hierarchy, txns: impl Iterator<Item = (&'t Txn, &'t Option<NodeHashes>)>) {
    let writes = txns.filter_map(|(txn, hashes)| Write::of(&txn.op, hashes.as_ref()));
    in_batches(writes, |writes| {
        peek_all(writes, |write| {
            let slot = write.inserted_hash.map_or(0, |hash| nodes.index().peek(hash));
            slot as u8 ^ peek_bytes(write.path) ^ peek_bytes(write.data)
        });

        // A transaction without hashes finds its node by path.
        let unhashed = writes.iter().filter(|write| !write.is_hashed);
        let hashes = unhashed.map(|write| short_hash(hash::bytes(nodes.seed(), write.path)));
        nodes_with_hashes(nodes, hashes);

        // Consecutive creates often have the same parent, which is loaded once.
        let runs = writes.chunk_by(|a, b| a.changed == b.changed);
        nodes_with_ids(nodes, runs.filter_map(|run| run[0].changed));
    });
}

/// What applying a write to one node will access.
#[derive(Clone, Copy, Default)]
struct Write<'t> {
    path: &'t [u8],
    data: &'t [u8],
    is_hashed: bool,
    /// The hash under which a create inserts its node into the index, if it is known.
    inserted_hash: Option<u32>,
    /// The parent of a create or the node of a setData, if prep has found it.
    changed: Option<NodeId>,
}

impl<'t> Write<'t> {
    /// Describes `op`. Returns `None` unless it concerns a single node.
    #[inline]
    fn of(op: &'t TxnOp, hashes: Option<&NodeHashes>) -> Option<Write<'t>> {
        let inserted = hashes.filter(|_| matches!(op, TxnOp::Create(_)));
        Some(Write {
            path: op.path()?.as_bytes(),
            data: data_of(op).unwrap_or_default(),
            is_hashed: hashes.is_some(),
            inserted_hash: inserted.map(|hashes| short_hash(hashes.path_hash)),
            changed: hashes.and_then(|hashes| hashes.changed).map(|node| node.id),
        })
    }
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

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;
    use core::cell::Cell;

    use super::*;
    use crate::fixture::{Server, create, create_data, delete, set};
    use crate::request::{ANY_VERSION, Request};

    /// Prefetches for writes of each kind. Returns how many of their paths and transactions the tree has looked at.
    fn count_prefetched(server: &mut Server) -> usize {
        let requests = [
            create("/a/b"),
            set("/a", "x", ANY_VERSION),
            delete("/a/b", ANY_VERSION),
            delete("/missing", ANY_VERSION),
        ];
        let prepare = |request: &Request<'_>| (server.prepare(request), server.prep.hashes());
        let txns: Vec<_> = requests.iter().map(prepare).collect();

        let count = Cell::new(0);
        let counted = || txns.iter().inspect(|_| count.set(count.get() + 1));
        server.tree.prefetch_txns(counted().map(|(txn, hashes)| (txn, hashes)));
        let paths = counted().map(|(txn, _)| txn.op.path().unwrap_or_default());
        server.tree.prefetch(paths.map(str::as_bytes));
        count.get()
    }

    #[test]
    fn only_a_tree_that_exceeds_the_cache_is_prefetched() {
        let mut small = Server::new();
        small.ok(&create("/a"));
        assert_eq!(count_prefetched(&mut small), 0);

        let mut large = Server::new();
        let data = alloc::vec![0; CACHED_TREE_MAX_BYTES as usize];
        large.ok(&create_data("/a", Some(&data)));
        assert_eq!(count_prefetched(&mut large), 8);
    }
}

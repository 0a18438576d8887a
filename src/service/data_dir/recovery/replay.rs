//! Replays the log in two stages. The first reads, verifies and decodes the entries, on a second thread if available.
//! The second applies the transactions.
//!
//! `replay` reads a log that is being opened at startup, and `catch_up` reads one that is already open.

use std::io;
use std::sync::Arc;

use ids::{Epoch, Zxid};
use process::memory;
use proto::error::DecodeError;
use runtime::task_limit::explain_thread;
use storage::{Disk, DiskMap, Log, LogReader, LogScan, OpenError, ReadError};
use tree::compaction::Round;
use tree::effects::Effects;
use tree::node_hashes::{NodeHasher, NodeHashes};
use tree::tree::Tree;
use tree::txn::{Txn, TxnOp};
use zab::config::EnsembleConfig;

use super::continuity::Junction;
use super::read_ahead::{BATCH_BYTES, BATCH_ITEMS, LoadThreads, read_ahead};
use crate::snapshot::config_in_tree;

/// What a replay found besides the tree.
#[derive(Debug, Default)]
pub(crate) struct Replayed {
    /// The number of transactions whose digest differs from the tree's.
    pub mismatches: u64,
    /// The last member list that the log shows to be committed. The evidence is a later reconfiguration, or a
    /// transaction of a later epoch, because a leader proposes those only after the list is committed.
    pub committed_members: Option<Arc<EnsembleConfig>>,
    /// What the log shows about the state in which the tree was before.
    pub junction: Junction,
}

/// Decoded transactions in order.
#[derive(Default)]
struct Batch {
    /// Entries from index `count` on are left over from an earlier batch. Each is dropped only when it is overwritten,
    /// so that the allocator keeps reusing the same memory.
    txns: Vec<(Txn, Option<NodeHashes>)>,
    count: usize,
    bytes: usize,
}

impl Batch {
    fn push(&mut self, txn: Txn, hashes: Option<NodeHashes>, entry_len: usize) {
        match self.txns.get_mut(self.count) {
            Some(slot) => *slot = (txn, hashes),
            None => self.txns.push((txn, hashes)),
        }
        self.count += 1;
        self.bytes += entry_len;
    }

    fn is_full(&self) -> bool {
        self.count >= BATCH_ITEMS || self.bytes >= BATCH_BYTES
    }

    fn clear(&mut self) {
        self.count = 0;
        self.bytes = 0;
    }
}

/// Applies batches of transactions to a tree, and counts digest mismatches.
struct Applier<'t> {
    tree: &'t mut Tree,
    effects: Effects,
    replayed: Replayed,
    /// The epoch of the last replayed reconfiguration, while the log has not yet shown it to be committed. `None` if
    /// there is no such reconfiguration.
    pending_reconfig_epoch: Option<Epoch>,
}

impl<'t> Applier<'t> {
    fn new(tree: &'t mut Tree) -> Applier<'t> {
        Applier {
            tree,
            effects: Effects::without_changes(),
            replayed: Replayed::default(),
            pending_reconfig_epoch: None,
        }
    }

    fn apply(&mut self, batch: &mut Batch) {
        let txns = &mut batch.txns[..batch.count];
        self.tree.prefetch_txns(txns.iter().map(|(txn, hashes)| (txn, hashes)));
        for (txn, hashes) in txns {
            let is_already_applied = txn.zxid == self.tree.last_zxid();
            if is_already_applied {
                self.replayed.junction.fingerprint = Some(txn.fingerprint());
            } else {
                txn.op.adopt_large_data();
                self.track_member_list(txn);
                self.tree.apply_hashed(txn, *hashes, &mut self.effects);
            }
            self.compare_first_digest(txn);
            if self.effects.digest_mismatch().is_some() {
                self.replayed.mismatches += 1;
            }
            self.effects.clear();
        }
    }

    /// Compares the tree with the digest in its `last` transaction, unless an earlier one had a digest.
    fn compare_first_digest(&mut self, last: &Txn) {
        let junction = &mut self.replayed.junction;
        if junction.has_same_digest.is_none() && self.tree.options().digest {
            junction.has_same_digest = last.digest.map(|digest| digest == self.tree.digest());
        }
    }

    /// Records the tree's member list as committed if `next` proves that. Call this before `next` is applied.
    fn track_member_list(&mut self, next: &Txn) {
        let epoch = next.zxid.epoch();
        let is_reconfig = matches!(next.op, TxnOp::Reconfig(_));
        let is_in_later_epoch = self.pending_reconfig_epoch.is_some_and(|pending| pending < epoch);
        // A leader proposes a reconfiguration, or a transaction of a later epoch, only after the list is committed.
        if is_reconfig || is_in_later_epoch {
            self.replayed.committed_members = config_in_tree(self.tree);
            self.pending_reconfig_epoch = is_reconfig.then_some(epoch);
        }
    }
}

/// Applies the transactions from `reader` to `tree`. `progress` is called with the number of bytes read so far and the
/// total.
///
/// # Errors
/// If the log cannot be read, or contains an entry that is not a valid transaction.
pub(crate) fn replay<M: DiskMap + Send>(
    reader: LogReader<M>,
    tree: &mut Tree,
    threads: LoadThreads,
    progress: impl FnMut(u64, u64) + Send,
) -> Result<(LogScan, Replayed), OpenError> {
    let hasher = tree.hasher();
    let mut applier = Applier::new(tree);
    let read = |submit: &mut dyn FnMut(&mut Batch)| decode(reader.with_last_covered(), hasher, progress, submit);
    let apply = |batch: &mut Batch| {
        applier.apply(batch);
        // Without this, the replay would need more memory than the server that wrote the log.
        if applier.tree.footprint().is_compaction_due() {
            applier.tree.compact();
            memory::release();
        }
    };
    let read_result = read_ahead(threads, read, apply).map_err(spawn_error)?;
    let scan = read_result?;
    Ok((scan, applier.replayed))
}

fn spawn_error(source: io::Error) -> OpenError {
    OpenError::Io {
        action: "read",
        path: "the log".into(),
        source: explain_thread(source),
    }
}

/// Why an open log cannot be replayed into a tree.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum CatchUpError {
    /// The log cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// An entry is not a valid transaction.
    #[error("a log entry is not a valid transaction: {0}")]
    Decode(#[source] DecodeError),
}

/// Applies the durable transactions after the tree's last zxid, up to `upto`, to `tree`. Calls `yield_now` between
/// batches to let other tasks run.
///
/// # Errors
/// If the log cannot be read or decoded. The tree is then partly updated.
pub(crate) async fn catch_up<D: Disk>(
    log: &Log<D>,
    tree: &mut Tree,
    upto: Zxid,
    yield_now: impl AsyncFn(),
) -> Result<(), CatchUpError> {
    let hasher = tree.hasher();
    let mut cursor = log.read_after_async(tree.last_zxid().to_u64()).await?;
    let mut applier = Applier::new(tree);
    let mut batch = Batch::default();
    while cursor.after() < upto.to_u64() {
        let records = cursor.next_records(BATCH_BYTES).await?;
        if records.is_empty() {
            break;
        }
        for (_, entry) in records.iter().take_while(|(seq, _)| *seq <= upto.to_u64()) {
            let txn = codec::txn::decode(entry, None).map_err(CatchUpError::Decode)?;
            let hashes = hasher.txn(&txn);
            batch.push(txn, hashes, entry.len());
            if batch.is_full() {
                applier.apply(&mut batch);
                batch.clear();
                yield_now().await;
                compact_if_due(applier.tree, &yield_now).await;
            }
        }
    }
    applier.apply(&mut batch);
    Ok(())
}

/// Compacts `tree` if it needs that, and calls `yield_now` between the steps.
async fn compact_if_due(tree: &mut Tree, yield_now: &impl AsyncFn()) {
    if !tree.footprint().is_compaction_due() {
        return;
    }
    for mut round in Round::all() {
        while tree.compaction_step(&mut round, |_| false) {
            yield_now().await;
        }
    }
}

/// Decodes all transactions and calls `submit` with each batch.
fn decode<M: DiskMap>(
    reader: LogReader<M>,
    hasher: NodeHasher,
    progress: impl FnMut(u64, u64),
    submit: &mut dyn FnMut(&mut Batch),
) -> Result<LogScan, OpenError> {
    let mut batch = Batch::default();
    let visit = |_, entry: &[u8]| {
        // Submit a full batch before the next entry is added, not right after the last one. The reader checks an entry
        // for unreadable pages only after this closure has returned, and an entry must not be applied before that
        // check.
        if batch.is_full() {
            submit(&mut batch);
            batch.clear();
        }
        let txn = codec::txn::decode(entry, None)?;
        let hashes = hasher.txn(&txn);
        batch.push(txn, hashes, entry.len());
        Ok(())
    };
    let scan = reader.read(visit, progress)?;
    submit(&mut batch);
    Ok(scan)
}

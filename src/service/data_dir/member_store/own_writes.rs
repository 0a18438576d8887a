//! Finds out whether a leader's state has the writes of the state that it replaces.
//!
//! A leader has every committed transaction, unless a member has voted without some that it had acknowledged. That
//! happens if an older copy replaces its files. The protocol does not tell a learner what its leader lacks, so:
//!
//! 1. The store reads how far its log reaches, how far that was committed, and some of the last committed changes.
//! 2. The replica compares them with the tree of the leader's snapshot.
//! 3. At the adoption, the store adds what the log after that snapshot shows.
//!
//! A Ringkeeper leader's tree records where each epoch has ended, and with which transaction it began. Equal zxids prove
//! nothing if those transactions differ. In a tree without these records, only the changes can show a loss.
//!
//! Invariant: a transaction is reported as missing only with proof.

use std::collections::VecDeque;

use ids::{Epoch, Zxid};
use output::cause::with_cause;
use storage::{Disk, Log, ReadError};
use tree::epoch_start::{EpochStart, have_forked};
use tree::tree::Tree;
use tree::txn::{Txn, TxnOp};

use super::MemberStore;
use super::reading::SLICE_BYTES;

/// How many of the last committed transactions are searched for changes, and in how many epochs at most.
const SEARCHED_TXNS: u32 = 10_000;
const SEARCHED_EPOCHS_MAX: usize = 3;
/// The search ends after this many bytes of transactions.
const SEARCHED_BYTES_MAX: usize = 32 << 20;
/// The most changes that are compared, which the replica does in one turn.
const CHANGES_MAX: usize = 2048;

/// The servers change the znodes with this prefix without transactions.
const SYSTEM_PREFIX: &str = "/zookeeper/";

/// The end of a member's history.
#[derive(Debug, Default)]
pub struct OwnWrites {
    /// The last transaction in the log.
    last: Zxid,
    /// The last one that is known to be committed, or zero.
    committed: Zxid,
    /// The last changes up to `committed`.
    changes: VecDeque<Change>,
}

/// Whether a leader's history has a transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Inclusion {
    Present,
    Missing,
    #[default]
    Unknown,
}

/// What a leader's state has of a member's [`OwnWrites`].
#[derive(Debug, Default)]
pub struct Comparison {
    /// The zxid of the leader's snapshot.
    snapshot: Zxid,
    pub(super) last: Zxid,
    pub(super) has_last: Inclusion,
    committed: Zxid,
    pub(super) has_committed: Inclusion,
    /// The first transactions of the member's epochs.
    own_starts: Vec<EpochStart>,
    /// The first transactions of the leader's epochs.
    leader_starts: Vec<EpochStart>,
}

impl Comparison {
    /// Returns whether the member has committed transactions that may differ from the leader's with the same zxids.
    pub(super) fn may_have_forked(&self) -> bool {
        let mut shared = self.own_starts.iter().filter(|own| self.leader_starts.contains(own));
        let shares_epoch = shared.any(|start| start.zxid.epoch() == self.committed.epoch());
        self.committed != Zxid::ZERO && !shares_epoch
    }
}

/// A committed change of a znode. No later transaction can undo it without deleting that znode.
#[derive(Debug)]
struct Change {
    zxid: Zxid,
    path: Box<str>,
    effect: Effect,
}

#[derive(Clone, Copy, Debug)]
enum Effect {
    Version(i32),
    /// The number of children that have been created.
    ChildVersion(i32),
    Deleted,
}

impl OwnWrites {
    /// Compares these writes with the tree of a leader's snapshot. `own_starts` are the first transactions of their
    /// epochs.
    pub fn compare(&self, own_starts: Vec<EpochStart>, tree: &Tree) -> Comparison {
        let has_committed = if self.changes.iter().any(|change| change.is_missing_in(tree)) {
            Inclusion::Missing
        } else {
            inclusion_in(tree, self.committed)
        };
        Comparison {
            snapshot: tree.last_zxid(),
            last: self.last,
            has_last: inclusion_in(tree, self.last),
            committed: self.committed,
            has_committed,
            own_starts,
            leader_starts: tree.epoch_starts().collect(),
        }
    }

    /// Reads the commit point and the last changes. After an error, what was read until then stays valid.
    async fn read<D: Disk>(&mut self, log: &Log<D>) -> Result<(), ReadError> {
        self.committed = last_committed(log).await?;
        if self.committed == Zxid::ZERO {
            return Ok(());
        }

        let mut cursor = log.read_after_async(search_start(log, self.committed).await?).await?;
        let mut len = 0;
        while cursor.after() < self.committed.to_u64() && len < SEARCHED_BYTES_MAX {
            let records = cursor.next_records(SLICE_BYTES as usize).await?;
            if records.is_empty() {
                break;
            }
            for (_, entry) in records {
                len += entry.len();
                if let Ok(txn) = codec::txn::decode(&entry, None) {
                    self.add(&txn);
                }
            }
        }
        Ok(())
    }

    fn add(&mut self, txn: &Txn) {
        let ops = match &txn.op {
            TxnOp::Multi(ops) => ops.as_slice(),
            op => std::slice::from_ref(op),
        };
        let has_failed = ops.iter().any(|op| matches!(op, TxnOp::Error(_)));
        if has_failed || txn.zxid > self.committed {
            return;
        }
        for change in ops.iter().filter_map(|op| Change::of(txn.zxid, op)) {
            if self.changes.len() == CHANGES_MAX {
                self.changes.pop_front();
            }
            self.changes.push_back(change);
        }
    }
}

impl Change {
    fn of(zxid: Zxid, op: &TxnOp) -> Option<Change> {
        let (path, effect) = match op {
            TxnOp::Create(create) => {
                let parent = tree::path::parent_of_unchecked(&create.path).ok()?;
                (parent, Effect::ChildVersion(create.parent_cversion))
            }
            TxnOp::SetData(set) => (&*set.path, Effect::Version(set.version)),
            TxnOp::Delete { path } => (&**path, Effect::Deleted),
            _ => return None,
        };
        (!path.starts_with(SYSTEM_PREFIX)).then(|| Change {
            zxid,
            path: path.into(),
            effect,
        })
    }

    /// Returns whether `tree` has passed this change, and still has the znode in an earlier state.
    fn is_missing_in(&self, tree: &Tree) -> bool {
        let Some(node) = tree.get(&self.path) else { return false };
        let stat = node.stat_persisted();
        let is_same_znode = stat.czxid < self.zxid.to_wire();
        let is_earlier_state = match self.effect {
            Effect::Version(version) => stat.version.wrapping_sub(version) < 0,
            Effect::ChildVersion(cversion) => stat.cversion < cversion,
            Effect::Deleted => true,
        };
        self.zxid <= tree.last_zxid() && is_same_znode && is_earlier_state
    }
}

impl<D: Disk> MemberStore<D>
where
    D::Map: Send,
{
    /// Returns the writes that the staged state would replace.
    ///
    /// # Panics
    /// If no state is staged.
    pub async fn own_writes(&self) -> OwnWrites {
        let log = self.parked.borrow().clone().expect("a state is staged");
        let mut writes = OwnWrites {
            last: Zxid::from_u64(log.durable_seq()),
            ..OwnWrites::default()
        };
        if let Err(error) = writes.read(&log).await {
            tracing::warn!("cannot compare the log with the leader's state: {}", with_cause(&error));
        }
        writes
    }

    /// Records how the snapshot of the staged state compares with the [`own_writes`](MemberStore::own_writes).
    pub fn set_comparison(&self, comparison: Comparison) {
        self.comparison.set(Some(comparison));
    }

    /// Completes the comparison with the log of the staged state, which must be durable.
    pub(super) async fn compare_with_staged(&self) -> Comparison {
        let was_refused = self.refused_truncation.take();
        let Some(mut comparison) = self.comparison.take() else {
            return Comparison::default();
        };
        let log = self.log.log();
        if comparison.last > comparison.snapshot {
            comparison.has_last = inclusion_in_log(&log, comparison.last).await;
        }
        if comparison.committed > comparison.snapshot && comparison.has_committed != Inclusion::Missing {
            comparison.has_committed = inclusion_in_log(&log, comparison.committed).await;
        }

        for own in &comparison.own_starts {
            if own.zxid > comparison.snapshot {
                comparison.leader_starts.extend(start_in_log(&log, own.zxid).await);
            }
        }
        // Only a member that has forgotten its promises causes a fork, so the commit point does not matter.
        if have_forked(&comparison.own_starts, &comparison.leader_starts) {
            comparison.has_last = Inclusion::Missing;
            comparison.has_committed = Inclusion::Missing;
        }

        // A leader has named the end of the common history. That is proof, unless its state shows otherwise: ZooKeeper
        // also truncates what it has committed and not applied yet.
        if was_refused == Some(comparison.last) {
            comparison.has_last = Inclusion::Unknown;
            if comparison.has_committed == Inclusion::Unknown {
                comparison.has_committed = Inclusion::Missing;
            }
        }
        comparison
    }
}

/// Returns the last transaction in `log` that is known to be committed, or zero.
pub(super) async fn last_committed<D: Disk>(log: &Log<D>) -> Result<Zxid, ReadError> {
    let zxid = Zxid::from_u64(log.committed_seq().await?);
    // A ZooKeeper leader reports the start of its epoch until its first write. Other leaders need not have that zxid.
    Ok(if zxid.counter() == 0 { Zxid::ZERO } else { zxid })
}

/// Returns the seq after which the transactions up to `last` are searched.
async fn search_start<D: Disk>(log: &Log<D>, last: Zxid) -> Result<u64, ReadError> {
    let mut end = last;
    let mut left = SEARCHED_TXNS;
    for _ in 1..SEARCHED_EPOCHS_MAX {
        let epoch_start = Zxid::new(end.epoch(), 0).to_u64();
        if end.counter() >= left || epoch_start <= log.oldest() {
            break;
        }
        left -= end.counter();
        end = Zxid::from_u64(log.locate_async(epoch_start).await?.at_or_below);
    }
    let start = Zxid::new(end.epoch(), end.counter().saturating_sub(left));
    Ok(start.to_u64().max(log.oldest()))
}

fn inclusion_in(tree: &Tree, zxid: Zxid) -> Inclusion {
    // The transactions after the snapshot may continue its epoch, so no later epoch is passed.
    let no_later_epoch = Epoch::default();
    if zxid == Zxid::ZERO || tree.has_applied(zxid) {
        Inclusion::Present
    } else if tree.has_lost(zxid, no_later_epoch) {
        Inclusion::Missing
    } else {
        Inclusion::Unknown
    }
}

async fn inclusion_in_log<D: Disk>(log: &Log<D>, zxid: Zxid) -> Inclusion {
    match log.locate_async(zxid.to_u64()).await {
        Ok(located) if located.at_or_below == zxid.to_u64() => Inclusion::Present,
        Ok(_) => Inclusion::Missing,
        Err(_) => Inclusion::Unknown,
    }
}

/// Returns the transaction `first` as the start of its epoch, if it can be read from `log`.
async fn start_in_log<D: Disk>(log: &Log<D>, first: Zxid) -> Option<EpochStart> {
    let mut cursor = log.read_after_async(first.to_u64() - 1).await.ok()?;
    let one_record_bytes = 1;
    let records = cursor.next_records(one_record_bytes).await.ok()?;
    let (_, entry) = records.first()?;
    let txn = codec::txn::decode(entry, None).ok()?;
    (txn.zxid == first).then(|| EpochStart::of(&txn))
}

//! Finds out whether a leader's state has the writes of the state that it replaces.
//!
//! A leader has every committed transaction, unless a member has voted without some that it had acknowledged. That
//! happens if an older copy replaces its files. The protocol does not tell a learner what its leader lacks, so:
//!
//! 1. The store reads how far its log reaches, how far that was committed, and some of the last committed changes.
//! 2. The replica compares them with the tree of the leader's snapshot.
//! 3. At the adoption, the store adds what the log after that snapshot shows, and judges that evidence.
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

use super::reading::SLICE_BYTES;
use crate::recovery::data_paths::KeptFor;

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
enum Inclusion {
    Present,
    Missing,
    #[default]
    Unknown,
}

/// One of a member's transactions, and whether the leader has it.
#[derive(Clone, Copy, Debug, Default)]
struct Finding {
    zxid: Zxid,
    inclusion: Inclusion,
}

/// What a leader's snapshot has of a member's [`OwnWrites`].
#[derive(Debug, Default)]
pub struct Comparison {
    /// The zxid of the leader's snapshot.
    snapshot: Zxid,
    evidence: Evidence,
}

/// What a leader's history has of a member's [`OwnWrites`].
#[derive(Debug, Default)]
pub(super) struct Evidence {
    last: Finding,
    committed: Finding,
    /// The first transactions of the member's epochs.
    own_starts: Vec<EpochStart>,
    /// The first transactions of the leader's epochs.
    leader_starts: Vec<EpochStart>,
}

impl Comparison {
    /// Adds the evidence of the leader's `log`, which has the transactions after the snapshot.
    pub(super) async fn with_log<D: Disk>(self, log: &Log<D>) -> Evidence {
        let Comparison { snapshot, mut evidence } = self;
        for finding in [&mut evidence.last, &mut evidence.committed] {
            if finding.zxid > snapshot && finding.inclusion != Inclusion::Missing {
                finding.inclusion = inclusion_in_log(log, finding.zxid).await;
            }
        }
        for own in &evidence.own_starts {
            if own.zxid > snapshot {
                evidence.leader_starts.extend(start_in_log(log, own.zxid).await);
            }
        }
        evidence
    }
}

impl Evidence {
    /// Returns the member's last transaction.
    pub(super) fn last(&self) -> Zxid {
        self.last.zxid
    }

    /// Returns why the member's files must be kept, if they must. `refused_truncation` is the end of its log when a
    /// leader last asked to truncate committed transactions.
    pub(super) fn reason_to_keep(&self, refused_truncation: Option<Zxid>, is_damaged: bool) -> Option<KeptFor> {
        // That leader has named the end of the common history. This is proof, unless its state shows otherwise:
        // ZooKeeper also truncates what it has committed and not applied yet.
        let was_refused = refused_truncation == Some(self.last.zxid);
        let lacks_committed = match self.committed.inclusion {
            Inclusion::Present => false,
            Inclusion::Missing => true,
            Inclusion::Unknown => was_refused,
        };
        // Only a member that has forgotten its promises causes a fork, so the commit point does not matter.
        let has_forked = have_forked(&self.own_starts, &self.leader_starts);
        // A member that was marked as damaged with a readable log had another tree than its quorum. That is damage only
        // if both have the same history.
        if lacks_committed || has_forked || (is_damaged && self.may_have_forked()) {
            return Some(KeptFor::LostWrites);
        }

        // The files of a damaged state are kept anyway.
        let has_all_writes = self.last.inclusion == Inclusion::Present && !was_refused;
        (!has_all_writes && !is_damaged).then_some(KeptFor::Doubt)
    }

    /// Returns whether the member has committed transactions that may differ from the leader's with the same zxids.
    fn may_have_forked(&self) -> bool {
        let committed = self.committed.zxid;
        let mut shared = self.own_starts.iter().filter(|own| self.leader_starts.contains(own));
        committed != Zxid::ZERO && !shared.any(|start| start.zxid.epoch() == committed.epoch())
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
        let mut committed = find_in_tree(tree, self.committed);
        if self.changes.iter().any(|change| change.is_missing_in(tree)) {
            committed.inclusion = Inclusion::Missing;
        }
        let evidence = Evidence {
            last: find_in_tree(tree, self.last),
            committed,
            own_starts,
            leader_starts: tree.epoch_starts().collect(),
        };
        let snapshot = tree.last_zxid();
        Comparison { snapshot, evidence }
    }

    /// Reads the end of the history in `log`.
    pub(super) async fn of<D: Disk>(log: &Log<D>) -> OwnWrites {
        let mut writes = OwnWrites {
            last: Zxid::from_u64(log.durable_seq()),
            ..OwnWrites::default()
        };
        if let Err(error) = writes.read(log).await {
            tracing::warn!("cannot compare the log with the leader's state: {}", with_cause(&error));
        }
        writes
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

fn find_in_tree(tree: &Tree, zxid: Zxid) -> Finding {
    // The transactions after the snapshot may continue its epoch, so no later epoch is passed.
    let no_later_epoch = Epoch::default();
    let inclusion = if zxid == Zxid::ZERO || tree.has_applied(zxid) {
        Inclusion::Present
    } else if tree.has_lost(zxid, no_later_epoch) {
        Inclusion::Missing
    } else {
        Inclusion::Unknown
    };
    Finding { zxid, inclusion }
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

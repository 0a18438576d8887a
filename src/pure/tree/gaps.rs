//! The ranges of zxids that the tree's history has passed over, where it went from one epoch to a later one.
//!
//! A client that has seen a zxid in such a gap has seen a write that is lost, for example by a recovery, a restore or a
//! repair. Each server derives the gaps from the transactions that it applies, so no command has to record its loss.
//! The gaps also show a member whether a leader's snapshot lacks its writes. For that, each has the [`EpochStart`] that
//! ends it.
//!
//! A snapshot stores the gaps as an ACL list that no node uses. ZooKeeper and earlier versions of Ringkeeper discard
//! such a list when they load the snapshot, and clients cannot see it.
//!
//! Invariant: no transaction of the tree's history is inside a gap. The gaps may be incomplete.

use alloc::collections::VecDeque;
use alloc::format;
use alloc::vec::Vec;

use ids::{Epoch, Zxid};

use crate::acl::{Acl, AclList};
use crate::epoch_start::EpochStart;

/// The key of the gaps in a snapshot's ACL table. The keys of real lists count up from -1.
pub(crate) const ACL_KEY: i64 = i64::MIN;
const GAP_SCHEME: &str = "zxid-gap";
/// The start of an epoch has an entry of its own, because version 0.5.0 ignores a gap with a third field.
const START_SCHEME: &str = "epoch-start";

/// The maximum number of gaps that are kept. A gap is needed until the sessions from before it have been resumed or
/// have expired, and until every member has rejoined. This limit drops a gap too early only if this many epochs with
/// writes begin in that time.
const GAPS_MAX: usize = 128;

/// The number of skipped epochs from which a gap is attributed to a recovery or a restore. Both skip more epochs than
/// this, whereas a series of elections without a write uses up fewer.
const SKIPPED_EPOCHS_MIN: u32 = 4096;

/// The most recent gaps, oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gaps {
    recent: VecDeque<Gap>,
}

/// The zxids between two consecutive points of the history.
#[derive(Clone, Copy, Debug)]
struct Gap {
    last: Zxid,
    next: Zxid,
    /// The fingerprint of the transaction `next`, if it is known.
    fingerprint: Option<u64>,
}

impl Gaps {
    /// Reads the gaps from a snapshot's list. Malformed entries are ignored.
    pub(crate) fn from_acl(list: &AclList) -> Gaps {
        let mut gaps = Gaps::default();
        for entry in list.iter() {
            match (&*entry.scheme, decode_pair(entry)) {
                (GAP_SCHEME, Some((last, next))) => gaps.push(Gap {
                    last: Zxid::from_u64(last),
                    next: Zxid::from_u64(next),
                    fingerprint: None,
                }),
                (START_SCHEME, Some((zxid, fingerprint))) => {
                    if let Some(gap) = gaps.recent.back_mut()
                        && gap.next.to_u64() == zxid
                    {
                        gap.fingerprint = Some(fingerprint);
                    }
                }
                _ => {}
            }
        }
        gaps
    }

    /// Returns the list for a snapshot, or `None` if there are no gaps.
    pub(crate) fn to_acl(&self) -> Option<AclList> {
        if self.recent.is_empty() {
            return None;
        }
        let mut entries = Vec::new();
        for gap in &self.recent {
            entries.push(encode_pair(GAP_SCHEME, gap.last.to_u64(), gap.next.to_u64()));
            if let Some(fingerprint) = gap.fingerprint {
                entries.push(encode_pair(START_SCHEME, gap.next.to_u64(), fingerprint));
            }
        }
        Some(entries.into())
    }

    fn push(&mut self, gap: Gap) {
        if self.recent.len() == GAPS_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back(gap);
    }

    /// Returns whether `seen` is in a gap, or between the `last` transaction and the start of the `current` epoch.
    pub(crate) fn contain(&self, seen: Zxid, last: Zxid, current: Epoch) -> bool {
        let before_current = Gap {
            last,
            next: Zxid::new(current, 0),
            fingerprint: None,
        };
        self.recent.iter().any(|gap| gap.contains(seen)) || before_current.contains(seen)
    }

    /// Returns whether a gap shows that the history has the transaction `zxid`, because its epoch has ended after it.
    pub(crate) fn confirm(&self, zxid: Zxid) -> bool {
        let ends_its_epoch = |gap: &Gap| gap.last.epoch() == zxid.epoch() && zxid <= gap.last;
        self.recent.iter().any(ends_its_epoch)
    }

    /// Returns the known first transactions of the epochs, oldest first.
    pub(crate) fn epoch_starts(&self) -> impl Iterator<Item = EpochStart> {
        self.recent.iter().filter_map(|gap| {
            Some(EpochStart {
                zxid: gap.next,
                fingerprint: gap.fingerprint?,
            })
        })
    }

    /// Records that the transaction `next` follows `last`.
    #[cold]
    pub(crate) fn record(&mut self, last: Zxid, next: EpochStart) {
        self.push(Gap {
            last,
            next: next.zxid,
            fingerprint: Some(next.fingerprint),
        });
    }
}

impl Gap {
    /// Returns whether a client that has seen the zxid `seen` has seen a state that was lost in this gap.
    ///
    /// A zxid with counter 0 is not a transaction. A ZooKeeper leader reports such a zxid until its first write, so the
    /// zxid stands for the state at the end of the earlier epochs. If the gap comes from ordinary elections, that is
    /// the state at `last`, which is not lost. If the gap comes from a recovery or a restore, which skips many epochs,
    /// then every such zxid before the epoch of `next` counts as lost. That includes the last skipped epochs, which an
    /// earlier restore may have used.
    fn contains(self, seen: Zxid) -> bool {
        let is_inside = self.last < seen && seen < self.next;
        if !is_inside {
            return false;
        }
        if seen.counter() != 0 {
            return true;
        }

        let skipped_epochs = self.next.epoch().to_u32().saturating_sub(self.last.epoch().to_u32());
        let is_after_recovery = skipped_epochs >= SKIPPED_EPOCHS_MIN;
        is_after_recovery && seen.epoch() < self.next.epoch()
    }
}

/// Returns an entry that grants nothing, with both numbers in hex as its id.
fn encode_pair(scheme: &str, first: u64, second: u64) -> Acl {
    let no_perms = 0;
    Acl::new(no_perms, scheme, &format!("{first:x}-{second:x}"))
}

fn decode_pair(entry: &Acl) -> Option<(u64, u64)> {
    let (first, second) = entry.id.split_once('-')?;
    let parse = |digits| u64::from_str_radix(digits, 16).ok();
    Some((parse(first)?, parse(second)?))
}

#[cfg(test)]
mod tests {
    use ids::{SessionId, Xid};

    use super::*;
    use crate::effects::Effects;
    use crate::loader::TreeLoader;
    use crate::snapshot::SnapshotItem;
    use crate::tree::Tree;
    use crate::tree::TreeOptions;
    use crate::txn::{Txn, TxnOp};

    fn zxid(epoch: u32, counter: u32) -> Zxid {
        Zxid::new(Epoch::new(epoch), counter)
    }

    fn apply(tree: &mut Tree, zxid: Zxid, op: TxnOp) {
        let txn = Txn {
            session: SessionId::new(7),
            cxid: Xid::new(0),
            zxid,
            time: 0,
            op,
            digest: None,
        };
        tree.apply(&txn, &mut Effects::without_changes());
    }

    /// Returns a tree with one session, and with the first two transactions of each of `epochs`.
    fn tree_with(epochs: impl IntoIterator<Item = u32>) -> Tree {
        let mut tree = Tree::new(1, TreeOptions::default());
        for epoch in epochs {
            apply(
                &mut tree,
                zxid(epoch, 1),
                TxnOp::CreateSession {
                    timeout_ms: 1000,
                    password_hash: None,
                },
            );
            apply(&mut tree, zxid(epoch, 2), TxnOp::Error(0));
        }
        tree
    }

    /// Takes a snapshot of the sessions and gaps, and loads it into a new tree.
    fn through_snapshot(tree: &mut Tree) -> Tree {
        let head = tree.begin_snapshot();
        let mut loader = TreeLoader::new(2, TreeOptions::default(), 0);
        let mut load = |item: SnapshotItem<'_>| match item {
            SnapshotItem::Session { id, timeout_ms } => loader.session(id, timeout_ms),
            SnapshotItem::Acl { key, list } => loader.acl(key, list),
            SnapshotItem::Node { .. } => {}
        };
        while !tree.snapshot_step(1, &mut load).done {}
        loader.finish(head.zxid)
    }

    #[test]
    fn only_zxids_that_the_history_has_passed_over_are_lost_also_after_a_snapshot() {
        // An ordinary election lies between the epochs 1 and 3, and a restore between 3 and 9000.
        let mut tree = tree_with([1, 3, 9000]);
        let current_epoch = Epoch::new(9002);
        for tree in [through_snapshot(&mut tree), tree] {
            let is_lost = |epoch, counter| tree.has_lost(zxid(epoch, counter), current_epoch);

            let passed_over = [(1, 3), (2, 1), (3, 3), (4, 0), (8999, 0), (9000, 3), (9001, 1)];
            for (epoch, counter) in passed_over {
                assert!(is_lost(epoch, counter), "{epoch}, {counter}");
            }

            let applied_or_future = [(0, 0), (1, 2), (3, 1), (3, 2), (9000, 2), (9002, 1)];
            for (epoch, counter) in applied_or_future {
                assert!(!is_lost(epoch, counter), "{epoch}, {counter}");
            }

            for epoch in [2, 3, 9000, 9001, 9002] {
                assert!(!is_lost(epoch, 0), "the start of epoch {epoch}");
            }
        }
    }

    #[test]
    fn gaps_are_bounded_and_outlast_the_sessions() {
        // There is a gap before each epoch, which makes two gaps too many.
        let mut tree = tree_with(1..=GAPS_MAX as u32 + 2);
        assert!(
            !tree.has_lost(zxid(1, 3), Epoch::default()),
            "the oldest gap is dropped"
        );
        assert!(tree.has_lost(zxid(2, 3), Epoch::default()));

        apply(&mut tree, zxid(200, 1), TxnOp::CloseSession { paths: None });
        apply(&mut tree, zxid(201, 1), TxnOp::Error(0));
        assert!(tree.has_lost(zxid(200, 2), Epoch::default()));
        assert!(tree.has_lost(zxid(100, 3), Epoch::default()));
        assert_eq!(tree.epoch_starts().count(), GAPS_MAX);
    }

    #[test]
    fn a_snapshot_has_the_start_of_each_epoch() {
        let mut tree = tree_with([1, 3]);
        let starts: Vec<EpochStart> = through_snapshot(&mut tree).epoch_starts().collect();

        assert!(starts.iter().map(|start| start.zxid).eq([zxid(1, 1), zxid(3, 1)]));
        assert!(tree.epoch_starts().eq(starts));
    }

    #[test]
    fn malformed_entries_are_ignored() {
        let ids = ["", "-", "1", "1-", "x-2", "1-2-3", "1-10000000000000000", "9-1", "4-6"];
        let mut entries = Vec::from(ids.map(|id| Acl::new(0, GAP_SCHEME, id)));
        entries.push(Acl::new(0, "other", "1-9"));
        entries.push(Acl::new(0, START_SCHEME, "7-1"));

        let gaps = Gaps::from_acl(&entries.into());

        let is_lost = |counter: &u32| gaps.recent.iter().any(|gap| gap.contains(zxid(0, *counter)));
        let lost: Vec<u32> = (0..10).filter(is_lost).collect();
        assert_eq!(lost, [5], "only the entry 4-6 is a gap that contains anything");
        assert_eq!(gaps.epoch_starts().count(), 0, "no gap ends at 7");
    }
}

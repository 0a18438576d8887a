//! Chooses how to synchronise a learner with the leader's history, as ZooKeeper's `LearnerHandler.syncFollower` does.
//!
//! `decide` uses the learner's last zxid and the cached history. If that is not enough, the caller searches the log on
//! disk and calls `decide_from_log`.
//!
//! Invariant: after a DIFF or TRUNC, the learner's log is a prefix of the leader's. If that cannot be guaranteed, it
//! gets a snapshot.

use ids::Zxid;

use crate::history::History;

/// How a learner is brought up to date.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SyncPlan {
    /// The learner keeps its log and receives everything after it.
    Diff {
        /// The learner's last zxid.
        after: Zxid,
    },
    /// The learner discards everything after `last`, then receives the leader's later transactions.
    Trunc {
        /// The last zxid that both have.
        last: Zxid,
    },
    /// The learner receives a snapshot.
    Snap,
    /// The learner's last zxid must first be looked up in the log on disk.
    LookUp,
}

/// The kind of a sync, by its cost to the leader. Each kind has its own concurrency limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SyncKind {
    /// The learner receives the missing transactions: DIFF or TRUNC.
    Diff,
    /// The learner receives a snapshot: SNAP.
    Snap,
}

/// The packet with which a sync begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SyncMethod {
    /// DIFF: the learner keeps its log.
    Diff,
    /// TRUNC: the learner discards the end of its log.
    Trunc,
    /// SNAP: the learner replaces its state.
    Snap,
}

impl SyncMethod {
    /// Returns the packet's name in the protocol.
    pub const fn name(self) -> &'static str {
        match self {
            SyncMethod::Diff => "DIFF",
            SyncMethod::Trunc => "TRUNC",
            SyncMethod::Snap => "SNAP",
        }
    }
}

impl SyncPlan {
    /// Returns the kind of sync, or `None` if it is not decided yet.
    pub const fn kind(self) -> Option<SyncKind> {
        match self {
            SyncPlan::Diff { .. } | SyncPlan::Trunc { .. } => Some(SyncKind::Diff),
            SyncPlan::Snap => Some(SyncKind::Snap),
            SyncPlan::LookUp => None,
        }
    }
}

/// The result of looking up a zxid in the log on disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogLookup {
    /// The last record at or before the zxid. `None` if the log does not reach back that far.
    pub floor: Option<Zxid>,
    /// The first record after the zxid.
    pub next: Option<Zxid>,
    /// Whether the rest of the log is so long that a snapshot is cheaper.
    pub is_long: bool,
}

/// Chooses the plan for a learner whose log ends at `learner`. `commit_point` is the last zxid that is, or is about to
/// be, committed. The learner's entries after it are truncated, because they may never be committed.
///
/// A Ringkeeper learner (`is_ringkeeper`) can be truncated to the end of an epoch that both know, where Java needs a
/// snapshot. This helps a deposed leader, which has proposals that no other member has.
pub fn decide(learner: Zxid, commit_point: Zxid, history: &History, is_ringkeeper: bool) -> SyncPlan {
    if learner == commit_point {
        return SyncPlan::Diff { after: learner };
    }
    if learner > commit_point {
        // A zxid with the counter 0 only marks the start of an epoch, and does not show where the learner's log ends. A
        // log also cannot be truncated to nothing, because Java would keep its first record.
        let can_truncate = learner.counter() != 0 && commit_point != Zxid::ZERO;
        return if can_truncate {
            SyncPlan::Trunc { last: commit_point }
        } else {
            SyncPlan::Snap
        };
    }
    if learner < history.before() {
        return SyncPlan::LookUp;
    }
    let (floor, next) = history.around(learner);
    decide_between(learner, floor, next, is_ringkeeper)
}

/// Chooses the plan from the result of a lookup in the log on disk.
pub(crate) fn decide_from_log(learner: Zxid, located: LogLookup, is_ringkeeper: bool) -> SyncPlan {
    match located.floor {
        Some(floor) if !located.is_long => decide_between(learner, floor, located.next, is_ringkeeper),
        _ => SyncPlan::Snap,
    }
}

/// Chooses the plan for a zxid that lies between the leader's consecutive records `floor` and `next`.
fn decide_between(learner: Zxid, floor: Zxid, next: Option<Zxid>, is_ringkeeper: bool) -> SyncPlan {
    if floor == learner || learner.counter() == 0 {
        return SyncPlan::Diff { after: learner };
    }
    match next {
        // The leader's log continues in the learner's epoch, so the two logs agree up to `floor`.
        Some(next) if next.epoch() == learner.epoch() => SyncPlan::Trunc { last: floor },
        // The learner's last zxid and `floor` are in the same epoch. All proposals of an epoch come from one leader,
        // and a member that has one of them has all earlier ones. The learner therefore has `floor` too.
        Some(_) if is_ringkeeper && floor.epoch() == learner.epoch() && floor.counter() > 0 => {
            SyncPlan::Trunc { last: floor }
        }
        // It is not known where the histories diverge.
        _ => SyncPlan::Snap,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use ids::Epoch;

    // Values for `is_ringkeeper`.
    const JAVA: bool = false;
    const RINGKEEPER: bool = true;

    fn zxid(epoch: u32, counter: u32) -> Zxid {
        Zxid::new(Epoch::new(epoch), counter)
    }

    /// Returns a history that caches 1:3, 1:5, 2:1 and 2:2. The last uncached entry is 1:2.
    fn history() -> History {
        let mut history = History::new(zxid(1, 2));
        for cached in [zxid(1, 3), zxid(1, 5), zxid(2, 1), zxid(2, 2)] {
            history.append(cached, Bytes::new());
        }
        history
    }

    #[test]
    fn decisions_match_zookeeper() {
        let table = [
            // The same last zxid: nothing to send.
            (zxid(2, 2), SyncPlan::Diff { after: zxid(2, 2) }),
            // Ahead, in this epoch or another.
            (zxid(2, 7), SyncPlan::Trunc { last: zxid(2, 2) }),
            (zxid(3, 1), SyncPlan::Trunc { last: zxid(2, 2) }),
            (zxid(3, 0), SyncPlan::Snap),
            // In the cache, or just before it.
            (zxid(1, 5), SyncPlan::Diff { after: zxid(1, 5) }),
            (zxid(1, 2), SyncPlan::Diff { after: zxid(1, 2) }),
            // Not found: an epoch marker, within an epoch, and at the end of an epoch.
            (zxid(2, 0), SyncPlan::Diff { after: zxid(2, 0) }),
            (zxid(1, 4), SyncPlan::Trunc { last: zxid(1, 3) }),
            (zxid(1, 6), SyncPlan::Snap),
            // Older than the cache.
            (zxid(1, 1), SyncPlan::LookUp),
            (Zxid::ZERO, SyncPlan::LookUp),
        ];
        for (learner, plan) in table {
            assert_eq!(decide(learner, zxid(2, 2), &history(), JAVA), plan, "{learner}");
        }
    }

    #[test]
    fn uncommitted_proposals_are_truncated_and_resent() {
        assert_eq!(
            decide(zxid(2, 2), zxid(2, 1), &history(), JAVA),
            SyncPlan::Trunc { last: zxid(2, 1) }
        );
    }

    #[test]
    fn a_ringkeeper_learner_is_truncated_at_the_end_of_an_epoch() {
        assert_eq!(
            decide(zxid(1, 6), zxid(2, 2), &history(), RINGKEEPER),
            SyncPlan::Trunc { last: zxid(1, 5) }
        );

        let unknown = zxid(0, 9);
        let located = LogLookup {
            floor: Some(zxid(0, 0)),
            next: Some(zxid(1, 1)),
            is_long: false,
        };
        assert_eq!(decide_from_log(unknown, located, RINGKEEPER), SyncPlan::Snap);
    }

    #[test]
    fn a_disk_lookup_gives_the_same_decisions() {
        let located = |floor, next| LogLookup {
            floor,
            next,
            is_long: false,
        };
        let found = located(Some(zxid(1, 1)), Some(zxid(1, 2)));
        assert_eq!(
            decide_from_log(zxid(1, 1), found, JAVA),
            SyncPlan::Diff { after: zxid(1, 1) }
        );

        let between = located(Some(zxid(1, 1)), Some(zxid(1, 3)));
        assert_eq!(
            decide_from_log(zxid(1, 2), between, JAVA),
            SyncPlan::Trunc { last: zxid(1, 1) }
        );

        let across = located(Some(zxid(1, 1)), Some(zxid(2, 1)));
        assert_eq!(decide_from_log(zxid(1, 2), across, JAVA), SyncPlan::Snap);
        assert_eq!(decide_from_log(zxid(1, 1), located(None, None), JAVA), SyncPlan::Snap);
        assert_eq!(
            decide_from_log(zxid(1, 1), LogLookup { is_long: true, ..found }, JAVA),
            SyncPlan::Snap
        );
    }
}

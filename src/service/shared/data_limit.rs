//! The limit on the tree's memory that `ringkeeper.dataMemoryMb` sets, whether it is enforced, and whether the data has
//! reached it.
//!
//! With the value `auto`, the server derives the limit from the size of its memory or its volume. An upgrade or a
//! migration must not make the server reject writes because of a limit that was not configured. The automatic limit is
//! therefore *suspended* (not enforced) if the first tree that the server serves already exceeds it. The suspension
//! ends when the tree shrinks below `WARN_PERCENT` of the limit.
//!
//! Once the data has been under the automatic limit, that limit is not suspended again. Otherwise a restart or a
//! smaller container would let a client that leaks znodes continue.
//!
//! Only the leader knows the limit that decides, and its error does not give the size of a refused write. A server
//! therefore reports the last refusal until it has a reason to doubt it: the data has shrunk or grown, the server's own
//! limit has changed, or the refusal is old and that limit left room for ordinary writes.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64};
use std::sync::{Mutex, MutexGuard, PoisonError};

use ids::Millis;
use status::refusal::WriteRefusal;
use tree::tree::Tree;

/// The share of the limit from which the server warns.
const WARN_PERCENT: u64 = 80;
/// The share of the limit that the data may reach with the reserve for ephemerals.
const WITH_RESERVE_PERCENT: u64 = 110;

/// The holes in the tree's memory that do not count towards the limit: the limit divided by the divisor, plus the
/// minimum. Compaction starts well below that, so more holes mean that writes make them faster than it removes them.
const FREE_HOLES_DIVISOR: u64 = 4;
const FREE_HOLES_MIN_BYTES: u64 = 16 << 20;

/// With less room than this, hardly any create fits.
const ROOM_MIN_BYTES: u64 = 1024;
/// Neither a smaller change of the data's size nor less room than this ends a refusal, so that the report is steady
/// while clients create and delete a few znodes at the limit.
const MARGIN_BYTES: u64 = 64 << 10;
/// How long a refusal lasts if this server's limit left that much room. The write may simply have been very large.
const REFUSAL_TTL_MS: i64 = 60_000;

/// The value of `setting` for `auto`.
const AUTO: u64 = u64::MAX;

/// The values of `auto_state`: no served tree has been compared with the automatic limit yet, that limit is suspended,
/// or it is enforced. The order matters, because `update_auto_state` only raises the value.
const UNDECIDED: u8 = 0;
const SUSPENDED: u8 = 1;
const ENFORCED: u8 = 2;

/// The limit for one copy of the tree. The default is no limit.
#[derive(Debug, Default)]
pub struct DataLimit {
    auto_bytes: AtomicU64,
    is_auto_bound_by_volume: AtomicBool,
    /// [`UNDECIDED`], [`SUSPENDED`] or [`ENFORCED`].
    auto_state: AtomicU8,
    /// The configured limit in bytes, 0 for none, or [`AUTO`].
    setting: AtomicU64,
    last_refusal: Mutex<Option<Refusal>>,
}

/// The circumstances in which the leader refused a write at its limit.
#[derive(Clone, Copy, Debug)]
struct Refusal {
    at: Millis,
    data_bytes: u64,
    own_limit_bytes: u64,
}

impl DataLimit {
    /// Sets the limit that applies under `auto`, and whether it comes from the size of the volume instead of memory.
    pub fn set_auto(&self, bytes: u64, is_bound_by_volume: bool) {
        self.auto_bytes.store(bytes, Relaxed);
        self.is_auto_bound_by_volume.store(is_bound_by_volume, Relaxed);
    }

    /// Applies the setting. `None` is `auto`, and 0 means no limit.
    pub fn set(&self, bytes: Option<u64>) {
        self.setting.store(bytes.unwrap_or(AUTO), Relaxed);
        // An explicit setting lets the data grow beyond the automatic limit. If the setting later returns to `auto`,
        // the server must decide again whether to suspend that limit.
        if bytes.is_some() {
            self.auto_state.store(UNDECIDED, Relaxed);
        }
    }

    /// Returns the limit, even if it is suspended, or 0 if there is none.
    #[inline]
    pub fn bytes(&self) -> u64 {
        self.explicit_limit().unwrap_or_else(|| self.auto_bytes.load(Relaxed))
    }

    /// Returns whether the size of the volume sets the limit.
    pub fn is_bound_by_volume(&self) -> bool {
        self.explicit_limit().is_none() && self.is_auto_bound_by_volume.load(Relaxed)
    }

    /// Returns whether the data has been under `auto` since that became the setting.
    pub fn was_under_auto(&self) -> bool {
        self.explicit_limit().is_none() && self.auto_state.load(Relaxed) == ENFORCED
    }

    /// Records that the data was under `auto` in an earlier process.
    pub fn remember_under_auto(&self) {
        if self.explicit_limit().is_none() {
            self.auto_state.store(ENFORCED, Relaxed);
        }
    }

    /// Returns whether `tree` is so large that the server must warn.
    #[inline]
    pub fn is_near(&self, tree: &Tree) -> bool {
        let bytes = self.bytes();
        bytes > 0 && tree.memory_bytes() * 100 >= bytes * WARN_PERCENT
    }

    /// Returns the limit that writes must not exceed, or `None` if there is no limit or it is suspended.
    ///
    /// Call this only with a tree that is being served, because the size of `tree` decides whether the automatic limit
    /// is enforced from now on.
    #[inline]
    pub fn enforced(&self, tree: &Tree) -> Option<u64> {
        if let Some(bytes) = self.explicit_limit() {
            return (bytes > 0).then_some(bytes);
        }
        let is_enforced = match self.auto_state.load(Relaxed) {
            ENFORCED => true,
            _ => self.update_auto_state(tree),
        };
        is_enforced.then(|| self.auto_bytes.load(Relaxed))
    }

    /// Like [`enforced`](DataLimit::enforced), but lower while the compaction of `tree` is behind.
    #[inline]
    pub fn for_next_write(&self, tree: &Tree) -> Option<u64> {
        self.enforced(tree).map(|limit_bytes| less_holes(limit_bytes, tree))
    }

    /// Records that the leader has refused a write at its limit, which may differ from this server's.
    pub fn on_refused(&self, tree: &Tree, now: Millis) {
        *self.last_refusal() = Some(Refusal {
            at: now,
            data_bytes: tree.memory_bytes(),
            own_limit_bytes: less_holes(self.bytes(), tree),
        });
    }

    /// Returns why writes that add data to the served `tree` are refused, or `None` if they are accepted.
    ///
    /// This server's own limit applies only if the server `orders_writes`. Any other member relies on the last refusal
    /// by the leader, whose limit may differ.
    pub fn refusal(&self, tree: &Tree, orders_writes: bool, now: Millis) -> Option<WriteRefusal> {
        let is_at_own_limit = orders_writes && self.lacks_room(tree);
        if !is_at_own_limit && !self.was_refused(tree, now) {
            None
        } else if self.is_bound_by_volume() {
            Some(WriteRefusal::VolumeLimit)
        } else {
            Some(WriteRefusal::DataLimit)
        }
    }

    /// Returns whether the enforced limit leaves too little room for a create.
    fn lacks_room(&self, tree: &Tree) -> bool {
        let limit = self.enforced(tree);
        limit.is_some_and(|limit| tree.memory_bytes() + ROOM_MIN_BYTES > limit)
    }

    /// Returns whether the leader has refused a write, and nothing suggests that it would accept that write now.
    fn was_refused(&self, tree: &Tree, now: Millis) -> bool {
        let Some(refusal) = *self.last_refusal() else {
            return false;
        };
        let limit_bytes = less_holes(self.bytes(), tree);
        let has_new_size = tree.memory_bytes().abs_diff(refusal.data_bytes) >= MARGIN_BYTES;
        let has_new_limit = limit_bytes != refusal.own_limit_bytes;
        let had_room = limit_bytes == 0 || refusal.data_bytes + MARGIN_BYTES <= limit_bytes;
        let has_expired = had_room && now >= refusal.at.plus(REFUSAL_TTL_MS);
        !(has_new_size || has_new_limit || has_expired)
    }

    /// Enforces or suspends `auto` according to the size of `tree`, and returns whether it is enforced.
    #[cold]
    fn update_auto_state(&self, tree: &Tree) -> bool {
        let is_first = self.auto_state.load(Relaxed) == UNDECIDED;
        let is_enforced = !self.is_near(tree) || (is_first && !self.exceeds_auto(tree));
        let state = if is_enforced { ENFORCED } else { SUSPENDED };
        self.auto_state.fetch_max(state, Relaxed);
        is_enforced
    }

    /// Returns whether `tree` is larger than the automatic limit would have let it grow: either it exceeds the limit
    /// plus the reserve, or the data that may not use the reserve exceeds the limit itself.
    fn exceeds_auto(&self, tree: &Tree) -> bool {
        let auto_bytes = self.auto_bytes.load(Relaxed);
        tree.memory_bytes() * 100 > auto_bytes * WITH_RESERVE_PERCENT
            || tree.memory_bytes_without_reserve() > auto_bytes
    }

    /// Returns the configured limit, unless it is `auto`.
    #[inline]
    fn explicit_limit(&self) -> Option<u64> {
        match self.setting.load(Relaxed) {
            AUTO => None,
            bytes => Some(bytes),
        }
    }

    fn last_refusal(&self) -> MutexGuard<'_, Option<Refusal>> {
        self.last_refusal.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns what remains of a limit after the holes in `tree` that count towards it. What a snapshot keeps counts too,
/// but is not added, because a deleted znode is part of both figures.
#[inline]
fn less_holes(limit_bytes: u64, tree: &Tree) -> u64 {
    let free_hole_bytes = limit_bytes / FREE_HOLES_DIVISOR + FREE_HOLES_MIN_BYTES;
    let hole_bytes = tree.footprint().hole_bytes.max(tree.snapshot_backlog_bytes() as u64);
    let counted_hole_bytes = hole_bytes.saturating_sub(free_hole_bytes);
    limit_bytes.saturating_sub(counted_hole_bytes)
}

#[cfg(test)]
mod tests {
    use ids::{SessionId, Xid, Zxid};
    use tree::effects::Effects;
    use tree::loader::TreeLoader;
    use tree::txn::{Txn, TxnOp};

    use super::*;

    const AS_FOLLOWER: bool = false;
    const LIMIT: u64 = 10_000;

    fn tree_of(bytes: usize) -> Tree {
        let mut tree = Tree::new(1, Default::default());
        tree.set_config(&"x".repeat(bytes), Default::default(), 0);
        tree
    }

    /// Returns an empty tree that has had at least `bytes` of znodes.
    fn tree_with_holes(bytes: u64) -> Tree {
        const VALUE: &[u8] = &[7; 64 << 10];
        let paths = (0..bytes.div_ceil(VALUE.len() as u64)).map(|number| format!("/n{number}"));
        let mut loader = TreeLoader::new(1, Default::default(), 0);
        for path in paths.clone() {
            loader.node(&path, Some(VALUE), -1, Default::default()).unwrap();
        }

        let mut tree = loader.finish(Zxid::ZERO);
        for (path, zxid) in paths.zip(1..) {
            let delete = Txn {
                session: SessionId::NONE,
                cxid: Xid::new(0),
                zxid: Zxid::from_u64(zxid),
                time: 0,
                op: TxnOp::Delete { path: path.into() },
                digest: None,
            };
            tree.apply(&delete, &mut Effects::without_changes());
        }
        tree
    }

    fn auto(bytes: u64) -> DataLimit {
        let limit = DataLimit::default();
        limit.set_auto(bytes, false);
        limit.set(None);
        limit
    }

    #[test]
    fn auto_is_suspended_only_by_the_first_tree_and_until_it_shrinks() {
        let limit = auto(LIMIT);
        let small = tree_of(1);
        let large = tree_of(20_000);

        assert_eq!(limit.enforced(&large), None);
        assert!(limit.is_near(&large));
        assert_eq!(
            limit.enforced(&tree_of(8_000)),
            None,
            "it would reject writes almost at once"
        );
        assert!(!limit.was_under_auto());

        assert_eq!(limit.enforced(&small), Some(LIMIT));
        assert_eq!(limit.enforced(&large), Some(LIMIT));
        assert!(limit.was_under_auto());
    }

    /// Regression: data at 101 % was taken for data that had grown under a slightly different limit.
    #[test]
    fn any_excess_suspends_auto_except_for_the_reserve() {
        let suspends_at = |tree: &Tree, percent: u64| {
            let limit = auto(tree.memory_bytes() * 100 / percent);
            limit.enforced(tree).is_none()
        };

        // A third of the empty tree is ACLs, which may use the reserve.
        assert!(!suspends_at(&tree_of(1), 109));
        assert!(suspends_at(&tree_of(1), 120));

        assert!(!suspends_at(&tree_of(200_000), 100));
        assert!(suspends_at(&tree_of(200_000), 101));
    }

    #[test]
    fn data_that_was_under_auto_never_suspends_it() {
        let limit = auto(LIMIT);
        limit.remember_under_auto();
        assert_eq!(limit.enforced(&tree_of(20_000)), Some(LIMIT));
    }

    #[test]
    fn an_explicit_limit_is_never_suspended_and_lets_the_data_outgrow_auto() {
        let limit = auto(LIMIT);
        let large = tree_of(20_000);
        limit.remember_under_auto();
        limit.set(Some(LIMIT));
        assert_eq!(limit.enforced(&large), Some(LIMIT));

        limit.set(Some(0));
        assert_eq!(limit.enforced(&large), None);
        assert!(!limit.is_near(&large));

        limit.set(None);
        assert_eq!(limit.enforced(&large), None);
    }

    #[test]
    fn the_limit_is_lower_until_large_holes_are_compacted() {
        const LIMIT_BYTES: u64 = 4 << 20;
        let limit = auto(LIMIT_BYTES);
        let mut tree = tree_with_holes(LIMIT_BYTES / FREE_HOLES_DIVISOR + FREE_HOLES_MIN_BYTES + (1 << 20));
        assert!(tree.footprint().is_compaction_due());
        assert!(limit.for_next_write(&tree) <= Some(LIMIT_BYTES - (1 << 20)));

        limit.on_refused(&tree, Millis::new(0));
        assert!(limit.refusal(&tree, AS_FOLLOWER, Millis::new(1)).is_some());

        tree.compact();
        assert_eq!(limit.refusal(&tree, AS_FOLLOWER, Millis::new(1)), None);
        assert_eq!(limit.for_next_write(&tree), Some(LIMIT_BYTES));
        assert_eq!(limit.for_next_write(&tree_with_holes(1 << 20)), Some(LIMIT_BYTES));
    }

    #[test]
    fn a_refusal_is_reported_until_the_data_or_the_limit_changes() {
        let tree = tree_of(200_000);
        let soon = Millis::new(1);
        let later = Millis::new(REFUSAL_TTL_MS);
        let limit = auto(tree.memory_bytes() + 5_000);
        let is_refused = |tree: &Tree, now| limit.refusal(tree, AS_FOLLOWER, now).is_some();
        assert!(!is_refused(&tree, later));

        limit.on_refused(&tree, Millis::new(0));
        assert!(is_refused(&tree, later), "the data is nearly at the limit");
        assert!(!is_refused(&tree_of(100_000), later), "the data has shrunk");
        assert!(!is_refused(&tree_of(300_000), later), "the leader has accepted more");
        assert!(is_refused(&tree_of(199_000), later), "a small deletion changes nothing");
        assert!(is_refused(&tree_of(201_000), later), "nor does a small write");

        limit.set_auto(1 << 30, false);
        assert!(!is_refused(&tree, soon), "the limit has changed");

        limit.on_refused(&tree, Millis::new(0));
        assert!(is_refused(&tree, soon));
        assert!(!is_refused(&tree, later), "far below the limit, a refusal expires");
    }

    /// Regression: one large write at 85 % of the limit started a report that never ended, while other writes worked.
    #[test]
    fn a_refusal_expires_if_ordinary_writes_have_room() {
        let tree = tree_of(900_000);
        let limit = auto(tree.memory_bytes() + 100_000);
        assert!(limit.is_near(&tree));

        limit.on_refused(&tree, Millis::new(0));
        assert!(limit.refusal(&tree, AS_FOLLOWER, Millis::new(1)).is_some());
        assert_eq!(limit.refusal(&tree, AS_FOLLOWER, Millis::new(REFUSAL_TTL_MS)), None);
    }

    /// Regression: the report came back when accepted writes used up the room, although nothing was refused.
    #[test]
    fn a_refusal_that_has_expired_does_not_return() {
        let tree = tree_of(200_000);
        let grown = tree_of(240_000);
        let growth = grown.memory_bytes() - tree.memory_bytes();
        assert!((1..MARGIN_BYTES).contains(&growth), "{growth}");
        let limit = auto(tree.memory_bytes() + MARGIN_BYTES);
        let later = Millis::new(REFUSAL_TTL_MS);

        limit.on_refused(&tree, Millis::new(0));
        assert_eq!(limit.refusal(&tree, AS_FOLLOWER, later), None);
        assert_eq!(limit.refusal(&grown, AS_FOLLOWER, later), None);
    }
}

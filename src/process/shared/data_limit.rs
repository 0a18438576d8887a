//! The limit that `ringkeeper.dataMemoryMb` sets, and whether it is enforced.
//!
//! An upgrade or a migration must not start to reject writes. `auto` is therefore suspended if the first tree that a server
//! serves is larger than it would have allowed, and until that tree has shrunk. A tree that grew under the limit never
//! suspends it, so a restart does not let a leak continue.

use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use tree::tree::Tree;

/// The share of the limit from which the server warns.
const WARN_PERCENT: u64 = 80;
/// The share of `auto` above which it is suspended. The available memory differs a little between boots and hosts.
const SUSPEND_PERCENT: u64 = 102;
/// The same including the reserve for ephemerals.
const SUSPEND_WITH_RESERVE_PERCENT: u64 = 112;

/// The limit for one copy of the tree. The default is no limit.
#[derive(Debug, Default)]
pub struct DataLimit {
    auto_bytes: u64,
    /// The setting, or `u64::MAX` for `auto`.
    setting: AtomicU64,
    is_auto_suspended: OnceLock<AtomicBool>,
}

impl DataLimit {
    /// Creates the limit of a server on which `auto` means `auto_bytes`.
    pub fn new(auto_bytes: u64) -> DataLimit {
        DataLimit { auto_bytes, ..DataLimit::default() }
    }

    /// Applies the setting. `None` is `auto`, and 0 means no limit.
    pub fn set(&self, bytes: Option<u64>) {
        self.setting.store(bytes.unwrap_or(u64::MAX), Relaxed);
    }

    /// Returns the limit, even if it is suspended, or 0 if there is none.
    #[inline]
    pub fn bytes(&self) -> u64 {
        self.explicit().unwrap_or(self.auto_bytes)
    }

    /// Returns whether `tree` is so large that the server must warn.
    #[inline]
    pub fn is_near(&self, tree: &Tree) -> bool {
        let bytes = self.bytes();
        bytes > 0 && tree.memory_bytes() * 100 >= bytes * WARN_PERCENT
    }

    /// Returns the limit that writes must keep. Call it only with a tree that is being served.
    #[inline]
    pub fn enforced(&self, tree: &Tree) -> Option<u64> {
        if let Some(bytes) = self.explicit() {
            return (bytes > 0).then_some(bytes);
        }
        let is_suspended = self.is_auto_suspended.get_or_init(|| self.exceeds_auto(tree).into());
        if is_suspended.load(Relaxed) && !self.is_near(tree) {
            is_suspended.store(false, Relaxed);
        }
        (!is_suspended.load(Relaxed)).then_some(self.auto_bytes)
    }

    /// Returns whether `tree` cannot have grown under `auto`.
    fn exceeds_auto(&self, tree: &Tree) -> bool {
        let is_above = |bytes, percent| bytes * 100 > self.auto_bytes * percent;
        is_above(tree.memory_bytes(), SUSPEND_WITH_RESERVE_PERCENT)
            || self.is_near(tree) && is_above(tree.memory_bytes_without_reserve(), SUSPEND_PERCENT)
    }

    #[inline]
    fn explicit(&self) -> Option<u64> {
        Some(self.setting.load(Relaxed)).filter(|bytes| *bytes != u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AUTO: u64 = 10_000;

    fn tree_of(bytes: usize) -> Tree {
        let mut tree = Tree::new(1, Default::default());
        tree.set_config(&"x".repeat(bytes), Default::default(), 0);
        tree
    }

    #[test]
    fn auto_is_suspended_only_by_the_first_tree_and_until_it_shrinks() {
        let (limit, small, large) = (DataLimit::new(AUTO), tree_of(1), tree_of(20_000));
        limit.set(None);
        assert_eq!((limit.enforced(&large), limit.is_near(&large)), (None, true));
        assert_eq!(limit.enforced(&tree_of(8_000)), None, "it would reject writes almost at once");
        assert_eq!([limit.enforced(&small), limit.enforced(&large)], [Some(AUTO); 2]);
    }

    #[test]
    fn the_reserve_suspends_auto_only_if_it_is_exceeded() {
        let suspends = |tree: &Tree, percent| {
            let limit = DataLimit::new(tree.memory_bytes() * 100 / percent);
            limit.set(None);
            limit.enforced(tree).is_none()
        };
        // A third of the empty tree is ACLs, which may use the reserve.
        assert_eq!([110, 120].map(|percent| suspends(&tree_of(1), percent)), [false, true]);
        assert_eq!([100, 110].map(|percent| suspends(&tree_of(20_000), percent)), [false, true]);
    }

    #[test]
    fn an_explicit_limit_is_never_suspended() {
        let (limit, large) = (DataLimit::new(AUTO), tree_of(20_000));
        limit.set(Some(AUTO));
        assert_eq!(limit.enforced(&large), Some(AUTO));
        limit.set(Some(0));
        assert_eq!((limit.enforced(&large), limit.is_near(&large)), (None, false));
    }
}

//! Maintains each node's descendant count lazily.
//!
//! A create or delete changes the count of every ancestor. Updating them all at once would make building a chain of
//! nodes quadratic. Instead, the change is recorded at the parent, and moves toward the root only when a later change
//! happens elsewhere.
//!
//! Invariant: each pending entry still has to be added to its node and to all of its ancestors. The entries form one
//! downward chain, each at a child of the previous one, so there is at most one per level. A node's pending amount is
//! the sum of the entries at or below it.

use alloc::vec::Vec;

use crate::znode::{NodeId, ROOT, Slab};

/// Descendant count changes that have not yet been propagated to the root.
#[derive(Clone, Default, Debug)]
pub(crate) struct PendingCounts {
    chain: Vec<(NodeId, i32)>,
}

impl PendingCounts {
    /// Records `change` more descendants of `parent`. A leaf that is being deleted must still be in the slab.
    pub(crate) fn count(&mut self, slab: &mut Slab, parent: NodeId, change: i32) {
        while let Some((at, uncounted)) = self.chain.last_mut() {
            if *at == parent {
                *uncounted += change;
                return;
            }
            if parent != ROOT && slab[parent].parent == *at {
                break;
            }
            self.flush_deepest(slab);
        }
        self.chain.push((parent, change));
    }

    /// Adds the deepest entry to its node's count, and merges it into the parent's entry.
    fn flush_deepest(&mut self, slab: &mut Slab) {
        let Some((id, change)) = self.chain.pop() else { return };
        let inner = slab[id].extra_mut();
        inner.descendants = inner
            .descendants
            .checked_add_signed(change)
            .expect("a descendant count never goes negative");
        if id == ROOT {
            return;
        }
        let parent = slab[id].parent;
        match self.chain.last_mut() {
            Some((at, uncounted)) => {
                assert_eq!(*at, parent, "pending entries form one chain");
                *uncounted += change;
            }
            None => self.chain.push((parent, change)),
        }
    }

    /// Returns the amount not yet added to the count of `id`.
    pub(crate) fn pending_for(&self, slab: &Slab, id: NodeId) -> i32 {
        let sum = |entries: &[(NodeId, i32)]| entries.iter().map(|(_, change)| change).sum();
        if let Some(place) = self.chain.iter().position(|(at, _)| *at == id) {
            return sum(&self.chain[place..]);
        }
        let Some(&(mut at, _)) = self.chain.first() else {
            return 0;
        };
        while at != ROOT && at != id {
            at = slab[at].parent;
        }
        if at == id { sum(&self.chain) } else { 0 }
    }
}

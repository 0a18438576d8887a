//! Maintains each node's descendant count lazily.
//!
//! A create or delete changes the count of every ancestor. Updating them all at once would make building a chain of
//! nodes take quadratic time. Instead, the change is recorded as a *pending entry* for the parent. The entry moves
//! toward the root only when a later change happens in another part of the tree.
//!
//! Invariant: each pending entry still has to be added to its node and to all of its ancestors. The entries form one
//! downward chain, each at a child of the previous one, so there is at most one per level. A node's pending amount is
//! the sum of the entries at or below it.

use alloc::vec::Vec;

use crate::znode::{NodeId, ROOT, Slab};

/// Descendant count changes that have not yet been propagated to the root.
#[derive(Clone, Default, Debug)]
pub(crate) struct PendingCounts {
    chain: Vec<PendingCount>,
}

/// A change that has yet to be added to the counts of a node and its ancestors.
#[derive(Clone, Copy, Debug)]
struct PendingCount {
    node: NodeId,
    change: i32,
}

impl PendingCounts {
    /// Records that the number of descendants of `parent` changes by `change`. A leaf that is being deleted must still
    /// be in the slab.
    pub(crate) fn count(&mut self, slab: &mut Slab, parent: NodeId, change: i32) {
        while let Some(deepest) = self.chain.last_mut() {
            if deepest.node == parent {
                deepest.change += change;
                return;
            }

            let extends_chain = parent != ROOT && slab[parent].parent == deepest.node;
            if extends_chain {
                break;
            }
            self.flush_deepest(slab);
        }
        self.chain.push(PendingCount { node: parent, change });
    }

    /// Adds the deepest entry to its node's count, and merges it into the parent's entry.
    fn flush_deepest(&mut self, slab: &mut Slab) {
        let Some(PendingCount { node, change }) = self.chain.pop() else {
            return;
        };
        let descendants = &mut slab[node].extra_mut().descendants;
        *descendants = descendants
            .checked_add_signed(change)
            .expect("a descendant count never goes negative");
        if node == ROOT {
            return;
        }

        let parent = slab[node].parent;
        match self.chain.last_mut() {
            Some(deepest) => {
                assert_eq!(deepest.node, parent, "pending entries form one chain");
                deepest.change += change;
            }
            None => self.chain.push(PendingCount { node: parent, change }),
        }
    }

    /// Returns the sum of the pending changes that have yet to be added to the count of `id`.
    pub(crate) fn pending_for(&self, slab: &Slab, id: NodeId) -> i32 {
        if let Some(position) = self.chain.iter().position(|entry| entry.node == id) {
            return total(&self.chain[position..]);
        }

        // A node outside the chain is affected only if it is above the chain.
        let Some(top) = self.chain.first() else {
            return 0;
        };
        let mut ancestor = top.node;
        while ancestor != ROOT && ancestor != id {
            ancestor = slab[ancestor].parent;
        }
        if ancestor == id { total(&self.chain) } else { 0 }
    }
}

fn total(entries: &[PendingCount]) -> i32 {
    entries.iter().map(|entry| entry.change).sum()
}

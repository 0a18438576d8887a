//! Finds containers and TTL nodes that are due for deletion, in steps.
//!
//! For each periodic check, create a `ReaperSweep` and call `step` until it returns false. The caller sends one
//! deleteContainer request per path, at its configured rate. It must check each node again with `is_still_due`, because
//! the node may have been written or replaced since.

use alloc::string::String;
use alloc::vec::Vec;

use crate::owner::Owner;
use crate::prep::Prep;
use crate::store::NodeStore;
use crate::tree::Tree;
use crate::znode::NodeId;

/// One pass over all containers and TTL nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReaperSweep {
    now_ms: i64,
    never_used_ms: i64,
    stage: Stage,
}

/// The set being scanned, and the node id at which to continue.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Containers { next_id: NodeId },
    Ttls { next_id: NodeId },
    Done,
}

impl ReaperSweep {
    /// Starts a sweep. `now_ms` is wall-clock time, since it is compared with mtime. If `never_used_ms` is positive, a
    /// container that never had a child is due once it is older than that.
    pub fn new(now_ms: i64, never_used_ms: i64) -> ReaperSweep {
        ReaperSweep {
            now_ms,
            never_used_ms,
            stage: Stage::Containers { next_id: 0 },
        }
    }

    /// Examines up to `budget` nodes and appends the paths of those that are due. Returns false when the sweep is
    /// complete.
    pub fn step(&mut self, tree: &Tree, budget: usize, due: &mut Vec<String>) -> bool {
        let store = tree.store();
        for _ in 0..budget {
            let candidate = self.advance(store);
            if self.stage == Stage::Done {
                return false;
            }
            if let Some(id) = candidate
                && self.is_due(store, id)
            {
                due.push(store.nodes().path_of(id));
            }
        }
        true
    }

    /// Returns whether the node at `path` is due, and will still be so after the transactions in `prep`.
    pub fn is_still_due(&self, tree: &Tree, prep: &Prep, path: &str) -> bool {
        if prep.changes(tree, path) {
            return false;
        }
        let store = tree.store();
        store.nodes().find(path).is_some_and(|id| self.is_due(store, id))
    }

    /// Returns the next node of the current set. At the end of the set, moves to the next stage and returns `None`.
    fn advance(&mut self, store: &NodeStore) -> Option<NodeId> {
        match self.stage {
            Stage::Containers { next_id } => {
                let found = store.owned().containers().next_from(next_id);
                self.stage = match found {
                    Some(id) => Stage::Containers { next_id: id + 1 },
                    None => Stage::Ttls { next_id: 0 },
                };
                found
            }
            Stage::Ttls { next_id } => {
                let found = store.owned().ttls().next_from(next_id);
                self.stage = match found {
                    Some(id) => Stage::Ttls { next_id: id + 1 },
                    None => Stage::Done,
                };
                found
            }
            Stage::Done => None,
        }
    }

    fn is_due(&self, store: &NodeStore, id: NodeId) -> bool {
        let node = store.node(id);
        if node.child_count() > 0 {
            return false;
        }

        let age_ms = self.now_ms.saturating_sub(node.mtime);
        match store.options().owners.classify(node.owner) {
            Owner::Container => {
                let had_children = node.cversion() > 0;
                let is_unused_for_too_long = self.never_used_ms > 0 && age_ms > self.never_used_ms;
                had_children || is_unused_for_too_long
            }
            Owner::Ttl(ttl_ms) => ttl_ms != 0 && age_ms > ttl_ms,
            Owner::None | Owner::Session(_) => false,
        }
    }
}

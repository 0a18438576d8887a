//! Finds containers and TTL nodes that are due for deletion, in steps.
//!
//! For each periodic check, create a `ReaperSweep` and call `step` until it returns false. The caller sends one
//! deleteContainer request per path, at its configured rate. It must check each node again with `is_still_due`, because the
//! node may have been written or replaced since.

use alloc::string::String;
use alloc::vec::Vec;

use crate::owner::Owner;
use crate::prep::Prep;
use crate::tree::Tree;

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
    Containers(u32),
    Ttls(u32),
    Done,
}

impl ReaperSweep {
    /// Starts a sweep. `now_ms` is wall-clock time, since it is compared with mtime. If `never_used_ms` is positive, a
    /// container that never had a child is due once it is older than that.
    pub fn new(now_ms: i64, never_used_ms: i64) -> ReaperSweep {
        ReaperSweep {
            now_ms,
            never_used_ms,
            stage: Stage::Containers(0),
        }
    }

    /// Examines up to `budget` nodes and appends the paths of those that are due. Returns false when the sweep is
    /// complete.
    pub fn step(&mut self, tree: &Tree, budget: usize, due: &mut Vec<String>) -> bool {
        for _ in 0..budget {
            let (next, rest) = match self.stage {
                Stage::Containers(from) => match tree.containers.next_from(from) {
                    Some(id) => (id, Stage::Containers(id + 1)),
                    None => {
                        self.stage = Stage::Ttls(0);
                        continue;
                    }
                },
                Stage::Ttls(from) => match tree.ttls.next_from(from) {
                    Some(id) => (id, Stage::Ttls(id + 1)),
                    None => {
                        self.stage = Stage::Done;
                        return false;
                    }
                },
                Stage::Done => return false,
            };
            self.stage = rest;
            if self.is_due(tree, next) {
                due.push(tree.path_of(next));
            }
        }
        true
    }

    /// Returns whether the node at `path` is due, and will still be so after the transactions in `prep`.
    pub fn is_still_due(&self, tree: &Tree, prep: &Prep, path: &str) -> bool {
        !prep.changes(tree, path) && tree.get(path).is_some_and(|node| self.is_due(tree, node.id))
    }

    fn is_due(&self, tree: &Tree, id: u32) -> bool {
        let node = &tree.slab[id];
        let age_ms = self.now_ms.saturating_sub(node.mtime);
        node.child_count() == 0
            && match tree.options.owners.classify(node.owner) {
                // The container once had children, or has been unused for too long.
                Owner::Container => node.cversion() > 0 || (self.never_used_ms > 0 && age_ms > self.never_used_ms),
                Owner::Ttl(ttl_ms) => ttl_ms != 0 && age_ms > ttl_ms,
                Owner::None | Owner::Session(_) => false,
            }
    }
}

impl Tree {
    /// Returns the number of containers.
    pub fn container_count(&self) -> usize {
        self.containers.len()
    }

    /// Returns the number of TTL nodes.
    pub fn ttl_count(&self) -> usize {
        self.ttls.len()
    }
}

// Names from earlier releases.
#[doc(hidden)]
pub use self::ReaperSweep as Sweep;

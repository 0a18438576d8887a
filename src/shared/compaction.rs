//! Connects the executors that have a copy of the tree, so that they compact their copies together.
//!
//! Invariant: at most one compaction runs at a time.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use runtime::request_channel::RequestChannel;
use tree::compaction::Round;

/// Takes a round to the owner of a tree, which returns it after running it.
pub type RoundChannel = RequestChannel<Round, Round>;

/// The state of compaction in one server.
#[derive(Debug, Default)]
pub struct Compaction {
    trees: Mutex<Vec<RoundChannel>>,
    is_running: AtomicBool,
}

impl Compaction {
    /// Adds a copy of the tree. Its owner must answer the returned channel.
    pub fn add_tree(&self) -> RoundChannel {
        let channel = RoundChannel::default();
        self.trees().push(channel.clone());
        channel
    }

    /// Returns the number of copies of the tree.
    pub fn tree_count(&self) -> usize {
        self.trees().len()
    }

    /// Begins a compaction and returns the channels of all trees, unless one is running.
    pub fn try_begin(&self) -> Option<Vec<RoundChannel>> {
        let was_running = self.is_running.swap(true, Ordering::Relaxed);
        (!was_running).then(|| self.trees().clone())
    }

    /// Allows the next compaction to begin.
    pub fn end(&self) {
        self.is_running.store(false, Ordering::Relaxed);
    }

    fn trees(&self) -> MutexGuard<'_, Vec<RoundChannel>> {
        self.trees.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

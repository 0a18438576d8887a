//! Snapshots and purges of a simulated server, as `server::replica::housekeeping` does them.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use server::log::Runtime as _;
use server::replica::log_port::LogPort;
use server::replica::{Replica, snapshots};
use support::random::Random;
use tree::tree::Tree;

use super::runtime::Wants;
use crate::disk::SimDisk;

/// Snapshots that are kept.
const SNAPSHOTS_KEPT: usize = 2;
/// After a snapshot that failed.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(1);

/// What the task works with.
pub struct Snapshotter {
    /// Where snapshots belong.
    pub disk: SimDisk,
    /// What they show.
    pub tree: Rc<RefCell<Tree>>,
    /// Says when one is due.
    pub replica: Rc<RefCell<Replica>>,
    /// Is told what it needs no more.
    pub log: Rc<LogPort>,
    /// Gives it time.
    pub wants: Wants,
    /// When the next is due.
    pub random: Random,
    /// Transactions between two, at most.
    pub every: usize,
}

impl Snapshotter {
    /// Writes them as they are due.
    pub async fn run(mut self) {
        self.purge().await;
        loop {
            let at = self.every / 2 + self.random.below(self.every / 2 + 1);
            self.replica.borrow_mut().set_snapshot_at(at as u64, u64::MAX);
            let due = Rc::clone(&self.replica.borrow().snapshot_due);
            due.wait().await;
            while !self.write().await {
                self.wants.sleep(SNAPSHOT_RETRY).await;
            }
            self.purge().await;
        }
    }

    async fn write(&self) -> bool {
        let gate = Rc::clone(&self.replica.borrow().snapshot_control);
        let work = gate.begin().await;
        self.replica.borrow_mut().snapshot_begins();
        let dir = self.replica.borrow().snapshot_dir.borrow().clone();
        match snapshots::write(self.disk.clone(), &self.tree, &dir, &work).await {
            Ok(None) if gate.is_lent() => false,
            Ok(_) => true,
            Err(error) => {
                tracing::error!("no snapshot: {error}");
                false
            }
        }
    }

    async fn purge(&self) {
        let gate = Rc::clone(&self.replica.borrow().snapshot_control);
        let _work = gate.begin().await;
        let dir = self.replica.borrow().snapshot_dir.borrow().clone();
        snapshots::purge(self.disk.clone(), &dir, SNAPSHOTS_KEPT, &self.log).await;
    }
}

//! Takes and purges snapshots in a simulated server, like `server::replica::housekeeping`.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use server::log::Runtime as _;
use server::replica::log_port::LogPort;
use server::replica::{Replica, snapshots};
use support::random::Random;
use tree::tree::Tree;

use super::runtime::SimRuntime;
use crate::disk::SimDisk;

/// The number of snapshots that are kept.
const SNAPSHOTS_KEPT: usize = 2;
/// The delay before a failed snapshot is retried.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(1);

/// The snapshot task and its dependencies.
pub struct Snapshotter {
    /// The disk that snapshots are written to.
    pub disk: SimDisk,
    /// The tree to snapshot.
    pub tree: Rc<RefCell<Tree>>,
    /// The replica, which signals when a snapshot is due.
    pub replica: Rc<RefCell<Replica>>,
    /// The log, which is purged after a snapshot.
    pub log: Rc<LogPort>,
    /// The runtime, used for sleeping.
    pub runtime: SimRuntime,
    /// Randomises the interval between snapshots.
    pub random: Random,
    /// The maximum number of transactions between two snapshots.
    pub every: usize,
}

impl Snapshotter {
    /// Writes a snapshot whenever one is due. Never returns.
    pub async fn run(mut self) {
        self.purge().await;
        loop {
            let at = self.every / 2 + self.random.below(self.every / 2 + 1);
            self.replica.borrow_mut().set_snapshot_at(at as u64, u64::MAX);
            let due = Rc::clone(&self.replica.borrow().snapshot_due);
            due.wait().await;
            while !self.write().await {
                self.runtime.sleep(SNAPSHOT_RETRY).await;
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
                tracing::error!("cannot write a snapshot: {error}");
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

//! Determines when a server's volume is full, which means that it cannot hold another log segment and a snapshot. Only
//! then may a server fail to write a file, or remove one that it should retain.
//!
//! This follows from the disk, whatever the server believes. [`shortages`](super::shortages) has the periods in which a
//! server refuses writes.

use std::collections::BTreeMap;

use super::rules::Rules;
use crate::faults::{Fault, PlannedFault};
use crate::network::{NodeId, only};
use crate::schedule::{MILLI, Micros};

/// For how long a server may act on a full volume after it has space again. It looks at its volume once per second.
const AFTERMATH: Micros = 1200 * MILLI;
/// What a snapshot may need in addition to its znodes: a header, a trailer, the sessions, the ACLs and padding.
const SNAPSHOT_OVERHEAD_BYTES: u64 = 16 << 10;
/// A server allows for a snapshot that is larger than its znodes by their size divided by this.
const MARGIN_DIVISOR: u64 = 16;

/// The free space of the servers whose volumes are limited.
#[derive(Debug, Default)]
pub struct Volumes {
    /// For each server, every change of its free bytes, with the time.
    changes: BTreeMap<NodeId, Vec<(Micros, u64)>>,
    /// The largest size that the tree has had. A member that is behind may still have that tree.
    tree_bytes_max: u64,
}

impl Volumes {
    /// Records the free space of a server.
    pub fn on_free_space(&mut self, now: Micros, server: NodeId, free_bytes: u64) {
        self.changes.entry(server).or_default().push((now, free_bytes));
    }

    /// Records the size of the tree after a commit.
    pub fn on_commit(&mut self, tree_bytes: u64) {
        self.tree_bytes_max = self.tree_bytes_max.max(tree_bytes);
    }

    /// Returns whether a server's volume is full, or has been so recently that the server may still act on that.
    pub fn is_full(&self, now: Micros, server: NodeId, rules: &Rules) -> bool {
        self.affects_until(now, server, rules).is_some_and(|end| now <= end)
    }

    /// Returns until when a server may act on the last time that its volume was full, or `None` if it never was. A
    /// fault of the server can delay that.
    pub fn affects_until(&self, now: Micros, server: NodeId, rules: &Rules) -> Option<Micros> {
        let fills_disk =
            |planned: &&PlannedFault| planned.begin <= now && planned.fault == Fault::FullDisk { node: server };
        let by_fault = rules.plan.faults.iter().filter(fills_disk).map(|planned| planned.end);
        let by_files = self.filled_until(now, server, rules);

        let noticed_by = by_fault.chain(by_files).max()? + AFTERMATH;
        Some(noticed_by.max(rules.plan.disturbed_until(only(server), noticed_by)))
    }

    /// Returns the last time at which a server's own files filled its volume.
    fn filled_until(&self, now: Micros, server: NodeId, rules: &Rules) -> Option<Micros> {
        let snapshot_bytes = self.tree_bytes_max + self.tree_bytes_max / MARGIN_DIVISOR + SNAPSHOT_OVERHEAD_BYTES;
        let needed_bytes = rules.segment_bytes + snapshot_bytes;

        let changes = self.changes.get(&server)?;
        let last_full = changes.iter().rposition(|(_, free_bytes)| *free_bytes < needed_bytes)?;
        Some(changes.get(last_full + 1).map_or(now, |(freed_at, _)| *freed_at))
    }
}

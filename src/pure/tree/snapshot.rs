//! Emits an exact snapshot of the tree at one zxid, in slices, while the tree keeps changing.
//!
//! Call `begin_snapshot`, then `snapshot_step` until it reports that it is done. Sessions come first, then ACL lists,
//! then nodes. Encoding and files are handled by the caller.
//!
//! Invariant: each node that existed at the start is emitted once, in its state at that time, and after its parent. The
//! snapshot visits the nodes in the order of their slots in the slab. If a node's ancestors have not been emitted yet,
//! it queues them first. Before a node that has not been emitted changes, `before_change` queues a copy of its old
//! state, again ancestors first, and the next steps emit the queue. Nodes created during the snapshot are marked as
//! already emitted.
//!
//! The emitted nodes are hashed again, and their sum is compared with the tree's digest. This detects a value that was
//! corrupted in memory, which the tree's digest alone would miss because it is built from cached checksums.
//!
//! The queue holds each node at most once, and shares large data instead of copying it.

pub(crate) mod run;

use ids::{SessionId, Zxid};

use crate::acl::AclList;
use crate::digest;
use crate::stat::StatPersisted;
use crate::znode::Data;

/// One record of a snapshot.
#[derive(Clone, Copy, Debug)]
pub enum SnapshotItem<'a> {
    /// A session and its timeout.
    Session {
        /// The session's id.
        id: SessionId,
        /// The negotiated timeout.
        timeout_ms: i32,
    },
    /// An ACL list that nodes refer to by `key`. Lists that no node uses store gaps and password hashes.
    Acl {
        /// The list's key, valid only within this snapshot.
        key: i64,
        /// The ACL entries that the key stands for.
        list: &'a AclList,
    },
    /// A node, emitted after its parent. The root's path is "/".
    Node {
        /// The absolute path.
        path: &'a str,
        /// The data. Null differs from empty.
        data: Option<Data<'a>>,
        /// The key of an ACL list emitted earlier.
        acl_key: i64,
        /// The stored stat.
        stat: StatPersisted,
    },
}

impl SnapshotItem<'_> {
    /// Computes the item's share of the tree's digest.
    fn digest(&self) -> u64 {
        match self {
            SnapshotItem::Node { path, data, stat, .. } if !digest::is_excluded(path) => {
                let digester = digest::Digester::default();
                let content_crc = digester.content_crc(path, data.map(Data::into_slice));
                digester.node(content_crc, stat).into()
            }
            _ => 0,
        }
    }

    /// Returns the total length of the fields whose size clients control.
    fn payload_bytes(&self) -> usize {
        match self {
            SnapshotItem::Session { .. } => 0,
            SnapshotItem::Acl { list, .. } => list.iter().map(|acl| acl.scheme.len() + acl.id.len()).sum(),
            SnapshotItem::Node { path, data, .. } => path.len() + data.map_or(0, |data| data.as_slice().len()),
        }
    }
}

/// The progress of a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotProgress {
    /// Everything has been emitted.
    pub done: bool,
    /// Set with `done` if the emitted nodes do not have the tree's digest. The tree has been corrupted in memory, and
    /// the snapshot must not be used.
    pub is_corrupt: bool,
    /// The number of slab slots visited, which roughly tracks the share of nodes emitted.
    pub visited: u32,
    /// The total number of slots to visit.
    pub total: u32,
}

/// A summary of a snapshot's contents, known at its start.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotHead {
    /// The last transaction in it.
    pub zxid: Zxid,
    /// The tree digest at that zxid.
    pub digest: u64,
    /// The number of sessions.
    pub sessions: usize,
    /// The number of nodes.
    pub nodes: usize,
    /// The [fingerprint](crate::txn::Txn::fingerprint) of the last transaction, or 0 if it is unknown.
    pub fingerprint: u64,
}

#[cfg(test)]
mod tests {
    use std::format;

    use alloc::string::String;
    use alloc::vec::Vec;

    use crate::fixture::{Server, create, delete, set};
    use crate::request::ANY_VERSION;
    use crate::tree::Tree;

    const OVERWRITTEN: bool = true;
    const UNCHANGED: bool = false;
    /// More items than any snapshot in these tests has.
    const STEP_BUDGET: usize = 128;

    /// Finishes the snapshot. Returns how many values of `value_len` bytes each step has emitted, and omits the steps
    /// that have emitted none.
    fn large_values_per_step(tree: &mut Tree, value_len: usize) -> Vec<usize> {
        let mut counts = Vec::new();
        while tree.is_snapshotting() {
            let mut count = 0;
            tree.snapshot_step(STEP_BUDGET, |item| count += item.payload_bytes() / value_len);
            if count > 0 {
                counts.push(count);
            }
        }
        counts
    }

    #[test]
    fn a_value_that_has_changed_in_memory_is_detected() {
        for is_corrupted in [false, true] {
            let mut server = Server::new();
            server.ok(&create("/a"));
            server.ok(&set("/a", "right", ANY_VERSION));
            if is_corrupted {
                let id = server.id_of("/a");
                server.tree.store_mut().corrupt_data(id, b"wrong");
            }

            server.tree.begin_snapshot();
            server.ok(&set("/a", "later", ANY_VERSION));
            let progress = server.tree.snapshot_step(STEP_BUDGET, |_| ());
            assert!(progress.done);
            assert_eq!(progress.is_corrupt, is_corrupted);
        }
    }

    /// Regression: steps were limited only by node count. With large values one step copied 128 MB, and the leader sent
    /// no heartbeats during that time.
    #[test]
    fn a_step_emits_one_large_value_at_most() {
        let value = "x".repeat(1_000_000);
        let siblings: Vec<String> = (0..6).map(|number| format!("/n{number}")).collect();
        let chain: Vec<String> = (1..=6).map(|depth| "/a".repeat(depth)).collect();

        // The values are either read from the tree, or queued because they are overwritten during the snapshot.
        for (paths, is_changed) in [(&siblings, UNCHANGED), (&siblings, OVERWRITTEN), (&chain, UNCHANGED)] {
            let mut server = Server::new();
            // Slots are reused in LIFO order, so the walk reaches the deepest node of the chain before its ancestors.
            for path in &siblings {
                server.ok(&create(path));
            }
            for path in &siblings {
                server.ok(&delete(path, ANY_VERSION));
            }

            for path in paths {
                server.ok(&create(path));
                server.ok(&set(path, &value, ANY_VERSION));
            }
            server.tree.begin_snapshot();
            if is_changed {
                for path in paths {
                    server.ok(&set(path, "", ANY_VERSION));
                }
            }

            let counts = large_values_per_step(&mut server.tree, value.len());
            assert_eq!(counts, [1; 6], "{paths:?}, changed: {is_changed}");
        }
    }
}

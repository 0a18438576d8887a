//! Emits an exact snapshot of the tree at one zxid, in slices, while the tree keeps changing.
//!
//! Call `begin_snapshot`, then `snapshot_step` until it reports that it is done. Sessions come first, then ACL lists,
//! then nodes. Encoding and files are handled by the caller.
//!
//! Invariant: each node that existed at the start is emitted once, in its state at that time, and after its parent. The
//! walk follows slab order and queues unemitted ancestors first. Before an unemitted node changes, `before_change`
//! queues its old image, ancestors first, and the next steps drain the queue. Nodes created during the snapshot are
//! marked as already emitted.
//!
//! The emitted nodes are hashed again, because the tree's digest is built from cached checksums and does not notice a
//! value that has changed in memory.
//!
//! The queue holds each node at most once, and shares large data instead of copying it.

pub(crate) mod run;

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use ids::{SessionId, Zxid};

use crate::acl::AclList;
use crate::idset::IdSet;
use crate::path_cursor::PathCursor;
use crate::stat::StatPersisted;
use crate::tree::Tree;
use crate::znode::{Data, ROOT};
use crate::{digest, gaps};
use run::{NodeImage, OwnedData, SnapshotRun};

/// A step ends once it has emitted this many bytes, because the caller copies them on the thread that handles requests
/// and heartbeats.
const STEP_MAX_BYTES: usize = 256 * 1024;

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
    /// An ACL list that nodes refer to by `key`. One list, which no node uses, stores the gaps in the zxids.
    Acl {
        /// The list's key, valid only within this snapshot.
        key: i64,
        /// The list.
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
                digest::node(digest::content_crc(path, data.as_ref().map(Data::as_slice)), stat)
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
    /// Set with `done` if the emitted nodes do not have the tree's digest. The tree has been corrupted in memory, and the
    /// snapshot must not be used.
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
}

impl Tree {
    /// Starts a snapshot of the tree's current state.
    ///
    /// # Panics
    /// If a snapshot is already in progress.
    pub fn begin_snapshot(&mut self) -> SnapshotHead {
        assert!(self.snapshot.is_none(), "one snapshot at a time");
        let sessions: Vec<_> = self
            .sessions
            .iter()
            .map(|(&id, &timeout_ms)| (id, timeout_ms))
            .collect();
        let head = SnapshotHead {
            zxid: self.last_zxid,
            digest: self.digest(),
            sessions: sessions.len(),
            nodes: self.node_count(),
        };
        self.snapshot = Some(Box::new(SnapshotRun {
            sessions,
            gaps: self.gaps.to_acl(),
            acl_next: 0,
            acl_bound: self.acls.hold(),
            cursor: ROOT,
            bound: self.slab.id_bound(),
            settled: IdSet::default(),
            queue: VecDeque::new(),
            queued_bytes: 0,
            digest_left: head.digest,
        }));
        head
    }

    /// Emits items or skips empty slots, up to `budget` in total. Stops early once it has emitted 256 KiB.
    ///
    /// # Panics
    /// If no snapshot is in progress.
    pub fn snapshot_step(&mut self, budget: usize, mut out: impl FnMut(SnapshotItem<'_>)) -> SnapshotProgress {
        let mut run = self.snapshot.take().expect("a snapshot is in progress");
        // The cursor is valid only for this step, because the tree may change before the next.
        let mut place = PathCursor::default();
        let mut emitted_bytes = 0;
        let mut digest_left = run.digest_left;
        for _ in 0..budget {
            if emitted_bytes >= STEP_MAX_BYTES {
                break;
            }
            let mut out = |item: SnapshotItem<'_>| {
                emitted_bytes += item.payload_bytes();
                if self.options.digest {
                    digest_left = digest_left.wrapping_sub(item.digest());
                }
                out(item);
            };
            if let Some((id, timeout_ms)) = run.sessions.pop() {
                out(SnapshotItem::Session {
                    id: SessionId::new(id),
                    timeout_ms,
                });
            } else if let Some(list) = run.gaps.take() {
                out(SnapshotItem::Acl {
                    key: gaps::ACL_KEY,
                    list: &list,
                });
            } else if run.acl_next < run.acl_bound {
                if let Some(list) = self.acls.get(run.acl_next) {
                    out(SnapshotItem::Acl {
                        key: i64::from(run.acl_next),
                        list,
                    });
                }
                run.acl_next += 1;
            } else if let Some(image) = run.queue.pop_front() {
                run.queued_bytes -= image.memory_bytes();
                emit_image(&image, &mut out);
            } else if run.cursor < run.bound {
                self.visit(&mut run, &mut place, &mut out);
            } else {
                break;
            }
        }
        run.digest_left = digest_left;
        let done = run.is_done();
        let progress = SnapshotProgress {
            done,
            is_corrupt: done && digest_left != 0,
            visited: run.cursor,
            total: run.bound,
        };
        if progress.done {
            self.acls.release_hold();
        } else {
            self.snapshot = Some(run);
        }
        progress
    }

    fn visit(&self, run: &mut SnapshotRun, place: &mut PathCursor, out: &mut impl FnMut(SnapshotItem<'_>)) {
        let id = run.cursor;
        run.cursor += 1;
        let Some(node) = self.slab.get(id).filter(|_| !run.settled.contains(id)) else {
            return;
        };
        if id != ROOT && !run.settled.contains(node.parent) {
            // Its ancestors must come first, and may be too many for one step, so queue them.
            run.preserve(&self.slab, id);
        } else {
            run.settled.insert(id);
            let path = place.move_to(&self.slab, id);
            out(SnapshotItem::Node {
                path,
                data: node.data(),
                acl_key: i64::from(node.acl),
                stat: node.stat(),
            });
        }
    }

    /// Returns the memory of the earlier states of nodes that the snapshot in progress has yet to emit.
    pub fn snapshot_backlog_bytes(&self) -> usize {
        self.snapshot.as_ref().map_or(0, |run| run.queued_bytes)
    }

    /// Cancels the snapshot in progress, for example if its file could not be written.
    pub fn cancel_snapshot(&mut self) {
        if self.snapshot.take().is_some() {
            self.acls.release_hold();
        }
    }

    /// Returns whether a snapshot is in progress.
    pub fn is_snapshotting(&self) -> bool {
        self.snapshot.is_some()
    }
}

fn emit_image(image: &NodeImage, out: &mut impl FnMut(SnapshotItem<'_>)) {
    let data = image.data.as_ref().map(|data| match data {
        OwnedData::Small(bytes) => Data::Slice(bytes),
        OwnedData::Large(bytes) => Data::Shared(bytes),
    });
    let path = &image.lowest_path[..image.path_len];
    out(SnapshotItem::Node {
        path,
        data,
        acl_key: i64::from(image.acl),
        stat: image.stat,
    });
}

#[cfg(test)]
mod tests {
    use std::format;

    use alloc::string::String;

    use super::*;
    use crate::fixture::{Server, create, delete, set};

    #[test]
    fn a_value_that_has_changed_in_memory_is_detected() {
        for is_flipped in [false, true] {
            let mut server = Server::new();
            server.ok(&create("/a"));
            server.ok(&set("/a", "right", -1));
            if is_flipped {
                let id = server.tree.find("/a").unwrap();
                server.tree.slab[id].set_data(Some(b"wrong"), None);
            }
            server.tree.begin_snapshot();
            server.ok(&set("/a", "later", -1));
            let progress = server.tree.snapshot_step(128, |_| ());
            assert_eq!((progress.done, progress.is_corrupt), (true, is_flipped));
        }
    }

    /// Regression: steps were limited only by node count. With large values one step copied 128 MB, and the leader sent
    /// no heartbeats during that time.
    #[test]
    fn a_step_emits_one_large_value_at_most() {
        let value = "x".repeat(1_000_000);
        let siblings: Vec<String> = (0..6).map(|number| format!("/n{number}")).collect();
        let chain: Vec<String> = (1..=6).map(|depth| "/a".repeat(depth)).collect();
        for (paths, is_changed) in [(&siblings, false), (&siblings, true), (&chain, false)] {
            let mut server = Server::new();
            // Slots are reused in LIFO order, so the walk reaches the deepest node of the chain before its ancestors.
            for path in siblings.iter() {
                _ = server.ok(&create(path));
            }
            for path in siblings.iter() {
                _ = server.ok(&delete(path, -1));
            }
            for path in paths {
                server.ok(&create(path));
                server.ok(&set(path, &value, -1));
            }
            server.tree.begin_snapshot();
            if is_changed {
                for path in paths.iter() {
                    _ = server.ok(&set(path, "", -1));
                }
            }
            let mut counts = Vec::new();
            while server.tree.is_snapshotting() {
                let mut count = 0;
                server
                    .tree
                    .snapshot_step(128, |item| count += item.payload_bytes() / value.len());
                counts.extend((count > 0).then_some(count));
            }
            assert_eq!(counts, [1; 6], "{paths:?}, changed: {is_changed}");
        }
    }
}

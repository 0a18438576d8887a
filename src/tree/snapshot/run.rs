//! The snapshot in progress, in which the tree preserves a node before it changes.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::acl::AclList;
use crate::idset::IdSet;
use crate::stat::StatPersisted;
use crate::znode::{Data, NodeId, ROOT, Slab, write_path};

/// The state of a snapshot in progress.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotRun {
    pub(super) sessions: Vec<(i64, i32)>,
    pub(super) gaps: Option<AclList>,
    pub(super) acl_next: u32,
    pub(super) acl_bound: u32,
    pub(super) cursor: NodeId,
    pub(super) bound: NodeId,
    /// Nodes that are emitted, queued or excluded.
    pub(super) settled: IdSet,
    pub(super) queue: VecDeque<NodeImage>,
    /// The memory that the queue may keep alive.
    pub(super) queued_bytes: usize,
    /// The tree's digest at the start, minus that of the nodes emitted so far.
    pub(super) digest_left: u64,
}

/// A node as it was when the snapshot began.
#[derive(Clone, Debug)]
pub(super) struct NodeImage {
    /// The path of the deepest node queued together with this one. Its first `path_len` bytes are this node's path.
    pub(super) lowest_path: Arc<str>,
    pub(super) path_len: usize,
    pub(super) data: Option<OwnedData>,
    pub(super) acl: u32,
    pub(super) stat: StatPersisted,
}

impl NodeImage {
    pub(super) fn memory_bytes(&self) -> usize {
        let data_len = match &self.data {
            Some(OwnedData::Small(bytes)) => bytes.len(),
            Some(OwnedData::Large(bytes)) => bytes.len(),
            None => 0,
        };
        size_of::<NodeImage>() + self.path_len + data_len
    }
}

#[derive(Clone, Debug)]
pub(super) enum OwnedData {
    Small(Box<[u8]>),
    Large(Bytes),
}

impl SnapshotRun {
    /// Excludes a node that was created after the snapshot began.
    pub(crate) fn exclude(&mut self, id: NodeId) {
        if id < self.bound {
            self.settled.insert(id);
        }
    }

    /// Queues a node's current state, preceded by its ancestors that have not been emitted.
    pub(crate) fn preserve(&mut self, slab: &Slab, id: NodeId) {
        if id >= self.bound || self.settled.contains(id) {
            return;
        }
        let mut path = String::new();
        write_path(slab, id, &mut path);
        let lowest_path: Arc<str> = path.into();
        let line = self.unsettled_ancestors(slab, id);
        // How much longer a node's path is than its parent's. The root's path already ends with a slash.
        let step = |&id: &NodeId| slab[id].name_bytes().len() + usize::from(slab[id].parent != ROOT);
        let mut path_len = lowest_path.len() - line[1..].iter().map(step).sum::<usize>();
        for (at, &id) in line.iter().enumerate() {
            self.settled.insert(id);
            let node = &slab[id];
            path_len += if at == 0 { 0 } else { step(&id) };
            let data = node.data().map(|data| match data {
                Data::Slice(bytes) => OwnedData::Small(bytes.into()),
                Data::Shared(bytes) => OwnedData::Large(bytes.clone()),
            });
            let lowest_path = Arc::clone(&lowest_path);
            let image = NodeImage {
                lowest_path,
                path_len,
                data,
                acl: node.acl,
                stat: node.stat(),
            };
            self.queued_bytes += image.memory_bytes();
            self.queue.push_back(image);
        }
    }

    /// Returns `id` and its unemitted ancestors, topmost first.
    fn unsettled_ancestors(&self, slab: &Slab, id: NodeId) -> Vec<NodeId> {
        let mut line = Vec::new();
        let mut at = id;
        while !self.settled.contains(at) {
            line.push(at);
            if at == ROOT {
                break;
            }
            at = slab[at].parent;
        }
        line.reverse();
        line
    }

    pub(super) fn is_done(&self) -> bool {
        self.sessions.is_empty()
            && self.gaps.is_none()
            && self.acl_next == self.acl_bound
            && self.cursor == self.bound
            && self.queue.is_empty()
    }
}

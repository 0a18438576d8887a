//! The snapshot in progress, which emits the items and preserves a node before it changes.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use ids::SessionId;

use super::{SnapshotItem, SnapshotProgress};
use crate::acl::AclList;
use crate::acl_table::AclTable;
use crate::gaps::{self, Gaps};
use crate::idset::IdSet;
use crate::password::{self, PasswordRecord};
use crate::path_cursor::PathCursor;
use crate::session_table::SessionTable;
use crate::stat::StatPersisted;
use crate::znode::{Data, Node, NodeId, ROOT, Slab, write_path};

/// A step ends once it has emitted this many bytes, because the caller copies them on the thread that handles requests
/// and heartbeats.
const STEP_MAX_BYTES: usize = 256 * 1024;

/// The state of a snapshot in progress.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotRun {
    /// The sessions that are not emitted yet, with their timeouts in milliseconds.
    sessions: Vec<(SessionId, i32)>,
    /// The list that stores the gaps, until it is emitted.
    gaps: Option<AclList>,
    /// The records of the passwords that are not emitted yet.
    passwords: Vec<PasswordRecord>,
    next_acl: u32,
    /// All ACL ids at the start are below this.
    acl_bound: u32,
    next_node: NodeId,
    /// All node ids at the start are below this.
    node_bound: NodeId,
    /// The nodes that the walk over the slab must skip: those that are emitted or queued, and those that were created
    /// after the snapshot began.
    settled: IdSet,
    queue: VecDeque<NodeImage>,
    /// The memory that the queue may keep alive.
    queued_bytes: usize,
    /// The tree's digest at the start, minus that of the nodes emitted so far. It must be zero at the end, or a node
    /// was corrupted in memory. `None` if digests are disabled.
    digest_left: Option<u64>,
}

/// A node as it was when the snapshot began.
#[derive(Clone, Debug)]
struct NodeImage {
    /// The path of the deepest node queued together with this one. Its first `path_len` bytes are this node's path.
    lowest_path: Arc<str>,
    path_len: usize,
    data: Option<OwnedData>,
    acl: u32,
    stat: StatPersisted,
}

#[derive(Clone, Debug)]
enum OwnedData {
    Small(Box<[u8]>),
    Large(Bytes),
}

impl SnapshotRun {
    /// Starts a snapshot of the ACL lists and nodes whose ids are below the bounds. `digest` is the tree's.
    pub(crate) fn new(
        sessions: &SessionTable,
        gaps: &Gaps,
        acl_bound: u32,
        node_bound: NodeId,
        digest: Option<u64>,
    ) -> SnapshotRun {
        SnapshotRun {
            sessions: sessions.iter().collect(),
            gaps: gaps.to_acl(),
            passwords: sessions.password_records().collect(),
            next_acl: 0,
            acl_bound,
            next_node: ROOT,
            node_bound,
            settled: IdSet::default(),
            queue: VecDeque::new(),
            queued_bytes: 0,
            digest_left: digest,
        }
    }

    /// Returns the memory of the preserved nodes that are not emitted yet.
    #[inline]
    pub(crate) fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    /// Emits items or skips empty slots, up to `budget` in total and up to [`STEP_MAX_BYTES`].
    pub(crate) fn step(
        &mut self,
        slab: &Slab,
        acls: &AclTable,
        budget: usize,
        mut out: impl FnMut(SnapshotItem<'_>),
    ) -> SnapshotProgress {
        // The cursor is valid only for this step, because the tree may change before the next.
        let mut cursor = PathCursor::default();
        let mut emitted_bytes = 0;
        let mut digest_left = self.digest_left;

        for _ in 0..budget {
            if emitted_bytes >= STEP_MAX_BYTES || self.is_done() {
                break;
            }
            self.emit_next(slab, acls, &mut cursor, |item| {
                emitted_bytes += item.payload_bytes();
                if let Some(left) = &mut digest_left {
                    *left = left.wrapping_sub(item.digest());
                }
                out(item);
            });
        }
        self.digest_left = digest_left;

        let done = self.is_done();
        SnapshotProgress {
            done,
            is_corrupt: done && digest_left.is_some_and(|left| left != 0),
            visited: self.next_node,
            total: self.node_bound,
        }
    }

    /// Excludes a node that was created after the snapshot began.
    pub(crate) fn exclude(&mut self, id: NodeId) {
        if id < self.node_bound {
            self.settled.insert(id);
        }
    }

    /// Queues a node's current state, preceded by its ancestors that have not been emitted.
    pub(crate) fn preserve(&mut self, slab: &Slab, id: NodeId) {
        if id >= self.node_bound || self.settled.contains(id) {
            return;
        }

        let mut path = String::new();
        write_path(slab, id, &mut path);
        let lowest_path: Arc<str> = path.into();

        // The path of each ancestor is a prefix of `lowest_path`, so the images share it and store only a length.
        // `path_len` starts as that of the topmost node, and grows by one component per level.
        let chain = self.unsettled_ancestors(slab, id);
        let len_below_top: usize = chain[1..].iter().map(|&id| component_len(&slab[id])).sum();
        let mut path_len = lowest_path.len() - len_below_top;

        for (depth, &id) in chain.iter().enumerate() {
            let node = &slab[id];
            if depth > 0 {
                path_len += component_len(node);
            }

            let image = NodeImage::new(node, Arc::clone(&lowest_path), path_len);
            self.settled.insert(id);
            self.queued_bytes += image.memory_bytes();
            self.queue.push_back(image);
        }
    }

    /// Emits the next item, or passes over one slot. The snapshot must not be done.
    fn emit_next(
        &mut self,
        slab: &Slab,
        acls: &AclTable,
        cursor: &mut PathCursor,
        mut out: impl FnMut(SnapshotItem<'_>),
    ) {
        if let Some((id, timeout_ms)) = self.sessions.pop() {
            out(SnapshotItem::Session { id, timeout_ms });
        } else if let Some(list) = &self.gaps.take() {
            let key = gaps::ACL_KEY;
            out(SnapshotItem::Acl { key, list });
        } else if let Some(record) = self.passwords.pop() {
            let key = password::ACL_KEYS.start + self.passwords.len() as i64;
            let list = &record.to_acl();
            out(SnapshotItem::Acl { key, list });
        } else if self.next_acl < self.acl_bound {
            if let Some(list) = acls.get_held(self.next_acl) {
                let key = i64::from(self.next_acl);
                out(SnapshotItem::Acl { key, list });
            }
            self.next_acl += 1;
        } else if let Some(image) = self.queue.pop_front() {
            self.queued_bytes -= image.memory_bytes();
            out(image.to_item());
        } else {
            self.visit_next_node(slab, cursor, out);
        }
    }

    /// Emits or queues the node in the next slot, unless the slot is free or its node is settled.
    fn visit_next_node(&mut self, slab: &Slab, cursor: &mut PathCursor, mut out: impl FnMut(SnapshotItem<'_>)) {
        let id = self.next_node;
        self.next_node += 1;
        let Some(node) = slab.get(id) else {
            return;
        };
        if self.settled.contains(id) {
            return;
        }

        if id != ROOT && !self.settled.contains(node.parent) {
            // Its ancestors must come first, and may be too many for one step, so queue them.
            self.preserve(slab, id);
            return;
        }

        self.settled.insert(id);
        let path = cursor.move_to(slab, id);
        out(SnapshotItem::Node {
            path,
            data: node.data(),
            acl_key: i64::from(node.acl),
            stat: node.stat(),
        });
    }

    /// Returns `id` and its unemitted ancestors, topmost first.
    fn unsettled_ancestors(&self, slab: &Slab, mut id: NodeId) -> Vec<NodeId> {
        let mut chain = Vec::new();
        while !self.settled.contains(id) {
            chain.push(id);
            if id == ROOT {
                break;
            }
            id = slab[id].parent;
        }
        chain.reverse();
        chain
    }

    fn is_done(&self) -> bool {
        self.next_node == self.node_bound
            && self.sessions.is_empty()
            && self.gaps.is_none()
            && self.passwords.is_empty()
            && self.next_acl == self.acl_bound
            && self.queue.is_empty()
    }
}

impl NodeImage {
    fn new(node: &Node, lowest_path: Arc<str>, path_len: usize) -> NodeImage {
        let data = node.data().map(|data| match data {
            Data::Slice(bytes) => OwnedData::Small(bytes.into()),
            Data::Shared(bytes) => OwnedData::Large(bytes.clone()),
        });
        NodeImage {
            lowest_path,
            path_len,
            data,
            acl: node.acl,
            stat: node.stat(),
        }
    }

    fn data(&self) -> Option<Data<'_>> {
        match self.data.as_ref()? {
            OwnedData::Small(bytes) => Some(Data::Slice(bytes)),
            OwnedData::Large(bytes) => Some(Data::Shared(bytes)),
        }
    }

    fn memory_bytes(&self) -> usize {
        let data_len = self.data().map_or(0, |data| data.as_slice().len());
        size_of::<NodeImage>() + self.path_len + data_len
    }

    fn to_item(&self) -> SnapshotItem<'_> {
        SnapshotItem::Node {
            path: &self.lowest_path[..self.path_len],
            data: self.data(),
            acl_key: i64::from(self.acl),
            stat: self.stat,
        }
    }
}

/// Returns how much longer a node's path is than its parent's. The root's path already ends with a slash.
fn component_len(node: &Node) -> usize {
    let name_len = node.name_bytes().len();
    if node.parent == ROOT { name_len } else { name_len + 1 }
}

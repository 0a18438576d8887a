//! The in-memory layout of znodes.
//!
//! A node takes 96 bytes in the slab, plus one heap block for its name and small data. Fields that few nodes need
//! (children, a changed ACL, large data) are in a separate box. With 9 to 11 bytes for the index and 8 to 23 for the
//! allocator, a leaf costs under 128 bytes in addition to its name and data. Full paths are not stored; they are built
//! by following `parent`.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::arena::Arena;
use crate::compaction::region::Region;
use crate::stat::StatPersisted;
use crate::txn::LARGE_DATA_BYTES;

/// All nodes of a tree.
pub(crate) type Slab = Arena<Node>;

/// Index of a node in the slab.
pub(crate) type NodeId = u32;

/// No node.
pub(crate) const NONE: NodeId = u32::MAX;
/// The root's id. The root is always the first node created.
pub(crate) const ROOT: NodeId = 0;

// The bits of `Node::meta`: three flags, and the length of the name below them.
const NULL_DATA: u32 = 1 << 31;
const LARGE: u32 = 1 << 30;
const NO_DIGEST: u32 = 1 << 29;
const NAME_LEN_MASK: u32 = (1 << 28) - 1;

/// A znode's data. The variant tells a reply whether to copy or share it.
#[derive(Clone, Copy, Debug)]
pub enum Data<'t> {
    /// Small data, which should be copied.
    Slice(&'t [u8]),
    /// Large data, which should be shared.
    Shared(&'t Bytes),
}

impl<'t> Data<'t> {
    /// Returns the bytes.
    pub fn as_slice(&self) -> &[u8] {
        self.into_slice()
    }

    /// Returns the bytes for as long as the tree is borrowed.
    #[inline]
    pub(crate) fn into_slice(self) -> &'t [u8] {
        match self {
            Data::Slice(bytes) => bytes,
            Data::Shared(bytes) => bytes,
        }
    }
}

/// One node. Sibling links form the parent's list of children, newest first.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    /// The name, followed by the data unless that is null or large.
    block: Box<[u8]>,
    extra: Option<Box<NodeExtra>>,
    pub(crate) czxid: i64,
    pub(crate) mzxid: i64,
    pub(crate) ctime: i64,
    pub(crate) mtime: i64,
    pub(crate) owner: i64,
    pub(crate) version: i32,
    pub(crate) parent: NodeId,
    pub(crate) next: NodeId,
    pub(crate) prev: NodeId,
    /// Entry in the ACL table, of which this node holds one reference.
    pub(crate) acl: u32,
    /// CRC-32 of path and data, so that a stat change hashes only 60 bytes. Unused if digests are disabled or exclude
    /// the node.
    pub(crate) content_crc: u32,
    /// 32 bits of the path's hash, which locate the node in the index.
    pub(crate) hash: u32,
    meta: u32,
}

/// The fields that most nodes do not need.
#[derive(Clone, Debug)]
pub(crate) struct NodeExtra {
    pub(crate) pzxid: i64,
    pub(crate) cversion: i32,
    pub(crate) aversion: i32,
    pub(crate) first_child: NodeId,
    pub(crate) child_count: u32,
    /// The number of descendants, excluding pending changes (see the `descendants` module).
    pub(crate) descendants: u32,
    large: Option<Box<Bytes>>,
}

const _: () = assert!(
    size_of::<Node>() == 96,
    "the documented memory use per znode depends on this size"
);
const _: () = assert!(size_of::<NodeExtra>() == 40);

impl Slab {
    /// Returns the ids of the children of `parent`, newest first.
    pub(crate) fn children(&self, parent: NodeId) -> impl Iterator<Item = NodeId> {
        let unless_none = |id: NodeId| (id != NONE).then_some(id);
        let first = unless_none(self[parent].first_child());
        core::iter::successors(first, move |&child| unless_none(self[child].next))
    }

    /// Returns the node `id` and its ancestors, from the bottom up and without the root.
    pub(crate) fn lineage(&self, id: NodeId) -> impl Iterator<Item = &Node> {
        let unless_root = move |id: NodeId| (id != ROOT).then(|| &self[id]);
        core::iter::successors(unless_root(id), move |node| unless_root(node.parent))
    }
}

impl Default for Node {
    /// Returns a node without a name and without links.
    fn default() -> Node {
        Node {
            block: Box::default(),
            extra: None,
            czxid: 0,
            mzxid: 0,
            ctime: 0,
            mtime: 0,
            owner: 0,
            version: 0,
            parent: NONE,
            next: NONE,
            prev: NONE,
            acl: 0,
            content_crc: 0,
            hash: 0,
            meta: 0,
        }
    }
}

impl Node {
    /// Creates a node that is not yet linked to a parent.
    pub(crate) fn new(name: &str, data: Option<&[u8]>, shared: Option<&Bytes>, stat: &StatPersisted) -> Node {
        assert!(
            name.len() <= NAME_LEN_MASK as usize,
            "a name fits in a frame, which is smaller than 256 MiB"
        );

        let mut node = Node {
            meta: name.len() as u32,
            ..Node::default()
        };
        node.set_stat(stat);
        let in_block = node.set_data_outside_block(data, shared);
        node.block = new_block(name.as_bytes(), in_block);
        node
    }

    /// Replaces every field of the stat.
    pub(crate) fn set_stat(&mut self, stat: &StatPersisted) {
        self.czxid = stat.czxid;
        self.mzxid = stat.mzxid;
        self.ctime = stat.ctime;
        self.mtime = stat.mtime;
        self.version = stat.version;
        self.owner = stat.ephemeral_owner;

        let changes_extra =
            stat.pzxid != self.pzxid() || stat.cversion != self.cversion() || stat.aversion != self.aversion();
        if changes_extra {
            let extra = self.extra_mut();
            extra.pzxid = stat.pzxid;
            extra.cversion = stat.cversion;
            extra.aversion = stat.aversion;
        }
    }

    /// Returns the stored stat, with the default values of the extra fields if the node has none.
    pub(crate) fn stat(&self) -> StatPersisted {
        StatPersisted {
            czxid: self.czxid,
            mzxid: self.mzxid,
            ctime: self.ctime,
            mtime: self.mtime,
            version: self.version,
            cversion: self.cversion(),
            aversion: self.aversion(),
            ephemeral_owner: self.owner,
            pzxid: self.pzxid(),
        }
    }

    /// Prefetches the node by reading a field in each of its two cache lines. The result has no meaning.
    pub(crate) fn peek(&self) -> u8 {
        self.block.len() as u8 ^ self.meta as u8
    }

    /// Returns the node's heap block, for prefetching.
    pub(crate) fn block(&self) -> &[u8] {
        &self.block
    }

    fn name_len(&self) -> usize {
        (self.meta & NAME_LEN_MASK) as usize
    }

    /// Returns the last component of the node's path, without validating it as UTF-8.
    pub(crate) fn name_bytes(&self) -> &[u8] {
        &self.block[..self.name_len()]
    }

    /// Returns the last component of the node's path, which is empty for the root.
    pub(crate) fn name(&self) -> &str {
        core::str::from_utf8(self.name_bytes()).expect("the name was copied from a str")
    }

    /// Returns the data, or `None` if it is null.
    pub(crate) fn data(&self) -> Option<Data<'_>> {
        if self.meta & NULL_DATA != 0 {
            return None;
        }
        match &self.extra {
            Some(extra) if self.meta & LARGE != 0 => {
                let large = extra.large.as_ref().expect("the LARGE flag implies large data");
                Some(Data::Shared(large))
            }
            _ => Some(Data::Slice(&self.block[self.name_len()..])),
        }
    }

    /// Returns the length of the data, which is 0 for null.
    pub(crate) fn data_len(&self) -> usize {
        self.data().map_or(0, |data| data.as_slice().len())
    }

    /// Replaces the data. `shared`, if given, is the same data in an allocation that the node can keep.
    pub(crate) fn set_data(&mut self, data: Option<&[u8]>, shared: Option<&Bytes>) {
        let name_len = self.name_len();
        let in_block = self.set_data_outside_block(data, shared);

        // Reuse the block if its length stays the same.
        if self.block.len() == name_len + in_block.len() {
            self.block[name_len..].copy_from_slice(in_block);
        } else {
            self.block = new_block(self.name_bytes(), in_block);
        }
    }

    /// Sets the flags for `data`, and stores it if it is large. Returns the bytes that belong in the block.
    #[inline]
    fn set_data_outside_block<'d>(&mut self, data: Option<&'d [u8]>, shared: Option<&Bytes>) -> &'d [u8] {
        if self.meta & LARGE != 0 {
            self.extra_mut().large = None;
        }
        self.meta &= !(NULL_DATA | LARGE);

        match data {
            None => {
                self.meta |= NULL_DATA;
                &[]
            }
            Some(data) if data.len() >= LARGE_DATA_BYTES => {
                self.meta |= LARGE;
                let large = shared.cloned().unwrap_or_else(|| Bytes::copy_from_slice(data));
                self.extra_mut().large = Some(Box::new(large));
                &[]
            }
            Some(data) => data,
        }
    }

    /// Reallocates what the node has in `region`, except for a large value. Returns the number of bytes copied.
    pub(crate) fn move_out_of(&mut self, region: Region) -> usize {
        let mut copied_bytes = 0;
        if region.contains(&*self.block) {
            self.block = Box::from(&*self.block);
            copied_bytes += self.block.len();
        }
        if let Some(extra) = &mut self.extra {
            copied_bytes += move_box(extra, region, NodeExtra::take);
            if let Some(large) = &mut extra.large {
                copied_bytes += move_box(large, region, core::mem::take);
            }
        }
        copied_bytes
    }

    /// Returns whether the node is excluded from the tree digest, as is everything below /zookeeper.
    pub(crate) fn is_outside_digest(&self) -> bool {
        self.meta & NO_DIGEST != 0
    }

    /// Excludes the node from the tree digest.
    pub(crate) fn set_outside_digest(&mut self) {
        self.meta |= NO_DIGEST;
    }

    /// Returns the extra fields, allocating them with their default values on first use.
    pub(crate) fn extra_mut(&mut self) -> &mut NodeExtra {
        let pzxid = self.czxid;
        self.extra.get_or_insert_with(|| {
            Box::new(NodeExtra {
                pzxid,
                cversion: 0,
                aversion: 0,
                first_child: NONE,
                child_count: 0,
                descendants: 0,
                large: None,
            })
        })
    }

    /// Returns the zxid of the last creation or deletion of a child, or else of the node's own creation.
    pub(crate) fn pzxid(&self) -> i64 {
        self.extra.as_ref().map_or(self.czxid, |extra| extra.pzxid)
    }

    /// Returns the number of children ever created.
    pub(crate) fn cversion(&self) -> i32 {
        self.extra.as_ref().map_or(0, |extra| extra.cversion)
    }

    /// Returns the number of ACL changes.
    pub(crate) fn aversion(&self) -> i32 {
        self.extra.as_ref().map_or(0, |extra| extra.aversion)
    }

    /// Returns the current number of children.
    pub(crate) fn child_count(&self) -> u32 {
        self.extra.as_ref().map_or(0, |extra| extra.child_count)
    }

    /// Returns the number of descendants, without the changes that are still pending.
    pub(crate) fn descendants(&self) -> u32 {
        self.extra.as_ref().map_or(0, |extra| extra.descendants)
    }

    /// Returns the newest child, or `NONE`.
    pub(crate) fn first_child(&self) -> NodeId {
        self.extra.as_ref().map_or(NONE, |extra| extra.first_child)
    }
}

impl NodeExtra {
    /// Returns the fields, and leaves no large value behind.
    fn take(&mut self) -> NodeExtra {
        NodeExtra {
            large: self.large.take(),
            ..*self
        }
    }
}

/// Replaces a box in `region` with a new one, whose contents `take` returns. Returns the number of bytes copied.
fn move_box<T>(boxed: &mut Box<T>, region: Region, take: fn(&mut T) -> T) -> usize {
    if !region.contains(&**boxed) {
        return 0;
    }
    let moved = Box::new(take(boxed));
    *boxed = moved;
    size_of::<T>()
}

/// Allocates a node's block.
#[inline]
fn new_block(name: &[u8], data: &[u8]) -> Box<[u8]> {
    let mut block = Vec::with_capacity(name.len() + data.len());
    block.extend_from_slice(name);
    block.extend_from_slice(data);
    block.into_boxed_slice()
}

/// Replaces `out` with the path of `id`, which may be the root's. It allocates only if `out` is too small.
pub(crate) fn write_path(slab: &Slab, id: NodeId, out: &mut String) {
    let mut end: usize = slab.lineage(id).map(|node| 1 + node.name_len()).sum();
    let mut bytes = core::mem::take(out).into_bytes();
    bytes.clear();
    bytes.resize(end.max(1), b'/');
    for node in slab.lineage(id) {
        let start = end - node.name_len();
        bytes[start..end].copy_from_slice(node.name_bytes());
        end = start - 1;
    }
    *out = String::from_utf8(bytes).expect("the names were copied from a str");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_empty_small_and_large_data_are_distinguished() {
        let mut node = Node::new("n", None, None, &StatPersisted::default());
        assert!(node.data().is_none());
        node.set_data(Some(b""), None);
        assert_eq!(node.data().unwrap().as_slice(), b"");

        node.set_data(Some(b"xy"), None);
        assert_eq!(node.data().unwrap().as_slice(), &b"xy"[..]);
        assert_eq!(node.name(), "n");

        let large = Bytes::from(alloc::vec![1; LARGE_DATA_BYTES]);
        node.set_data(Some(&large), Some(&large));
        assert!(matches!(node.data(), Some(Data::Shared(kept)) if kept.as_ptr() == large.as_ptr()));
        assert_eq!(node.name(), "n");

        node.set_data(None, None);
        assert!(node.data().is_none());
        assert_eq!(node.data_len(), 0);
    }
}

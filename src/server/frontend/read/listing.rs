//! Listings: getChildren replies for nodes with very many children, which are written in slices.
//!
//! Invariant: the reply has the children, Stat and zxid from the time when the request reached the head of its pipeline.
//! The connection's notifications are held until the listing ends, because they must not overtake a reply with older
//! data.

use metrics::namespaces::Namespaces;
use proto::jute::Record as _;
use proto::opcode::OpCode;
use proto::record::Stat as WireStat;
use runtime::work;
use tree::listing::ListingId;
use tree::node_ref::NodeRef;
use tree::tree::Tree;

use super::chunked_reply::{ChunkedReply, Sink as _};

/// Lists with at least this many children are written in slices. Shorter ones take a few tens of microseconds.
const CHILDREN_MIN: usize = 1024;
/// Names written before other tasks get to run: about 100 us if every name is a cache miss.
const SLICE_NAMES: usize = 512;

/// Returns whether a node's children are listed in slices.
pub(super) fn is_long(node: &NodeRef<'_>) -> bool {
    node.child_count() >= work::slice_len(CHILDREN_MIN)
}

/// A listing in progress.
#[derive(Debug)]
pub struct PendingListing {
    id: ListingId,
    /// The count and the names written so far.
    encoded: ChunkedReply,
    path: Box<str>,
    /// The sum of the lengths of the names written so far.
    names_len: usize,
    /// For getChildren2.
    stat: Option<WireStat>,
    zxid: i64,
}

impl PendingListing {
    /// Begins listing a node that exists.
    pub(crate) fn new(tree: &mut Tree, path: Box<str>, op: OpCode) -> PendingListing {
        let stat = tree.get(&path).filter(|_| op == OpCode::GetChildren2).map(|node| codec::reply::stat(&node.stat()));
        let (id, count) = tree.listing_begin(&path).expect("the node was just found");
        let mut encoded = ChunkedReply::default();
        encoded.writer().count(Some(count));
        PendingListing { id, encoded, path, names_len: 0, stat, zxid: tree.last_zxid().to_wire() }
    }

    /// Returns the tree's handle for the listing.
    pub fn id(&self) -> ListingId {
        self.id
    }

    /// Returns the memory used so far, in bytes.
    pub fn held_bytes(&self) -> usize {
        self.encoded.held_bytes()
    }

    /// Returns the path of the parent, and the bytes written so far.
    pub(crate) fn path_and_len(&self) -> (&str, usize) {
        (&self.path, self.encoded.len_bytes())
    }

    /// Writes one slice. Returns false if the list is complete.
    pub(crate) fn step(&mut self, tree: &mut Tree) -> bool {
        let has_more = tree.listing_step(self.id, work::slice_len(SLICE_NAMES), |name| {
            self.names_len += name.len();
            self.encoded.writer().string(Some(name));
        });
        self.encoded.end_slice();
        has_more
    }

    /// Returns the zxid and the record of the reply.
    pub(crate) fn finish(mut self, traffic: &mut Namespaces) -> (i64, ChunkedReply) {
        traffic.read(&self.path, self.names_len);
        self.stat.iter().for_each(|stat| stat.encode(&mut self.encoded.writer()));
        (self.zxid, self.encoded)
    }
}

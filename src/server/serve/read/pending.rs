//! Long answers on their way: what is kept of one between two slices of it. `listing` and `multi_read` write them.

use std::sync::Arc;

use bytes::Bytes;
use ids::Zxid;
use proto::record::Stat as WireStat;
use tree::acl::Identity;
use tree::listing::ListingId;

use super::pieces::Pieces;

/// A list being written.
#[derive(Debug)]
pub struct PendingListing {
    pub(crate) id: ListingId,
    /// Count and names as far as they are written.
    pub(crate) encoded: Pieces,
    /// For getChildren2.
    pub(crate) stat: Option<WireStat>,
    pub(crate) zxid: i64,
}

impl PendingListing {
    /// The tree's handle of it.
    pub fn id(&self) -> ListingId {
        self.id
    }

    /// What it keeps in memory so far.
    pub fn held_bytes(&self) -> usize {
        self.encoded.held_bytes()
    }
}

/// One on its way.
#[derive(Debug)]
pub struct PendingMultiRead {
    pub(crate) body: Bytes,
    pub(crate) identities: Arc<[Identity]>,
    /// Bytes of `body` that are answered.
    pub(crate) read_bytes: usize,
    pub(crate) answer: Pieces,
    /// What each node was like when it was read.
    pub(crate) seen: Vec<u64>,
    pub(crate) began: Zxid,
    pub(crate) attempts: u32,
}

impl PendingMultiRead {
    /// What it keeps in memory so far.
    pub fn held_bytes(&self) -> usize {
        self.body.len() + self.answer.held_bytes() + self.seen.capacity() * size_of::<u64>()
    }
}

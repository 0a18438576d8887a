//! Long answers on their way: what is kept of one between two slices of it. `listing` and `multi_read` write them.

use std::sync::Arc;

use bytes::Bytes;
use ids::Zxid;
use net::record::Stat as WireStat;
use tree::acl::Identity;
use tree::listing::ListingId;

use super::pieces::Pieces;

/// A list being written.
#[derive(Debug)]
pub struct PendingListing {
    pub(super) id: ListingId,
    /// Count and names as far as they are written.
    pub(super) encoded: Pieces,
    /// For getChildren2.
    pub(super) stat: Option<WireStat>,
    pub(super) zxid: i64,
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
    pub(super) body: Bytes,
    pub(super) identities: Arc<[Identity]>,
    /// Bytes of `body` that are answered.
    pub(super) read_bytes: usize,
    pub(super) answer: Pieces,
    /// What each node was like when it was read.
    pub(super) seen: Vec<u64>,
    pub(super) began: Zxid,
    pub(super) attempts: u32,
}

impl PendingMultiRead {
    /// What it keeps in memory so far.
    pub fn held_bytes(&self) -> usize {
        self.body.len() + self.answer.held_bytes() + self.seen.capacity() * size_of::<u64>()
    }
}

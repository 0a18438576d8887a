//! The state of long replies between two slices. `listing` and `multi_read` write them.

use std::sync::Arc;

use bytes::Bytes;
use ids::Zxid;
use proto::record::Stat as WireStat;
use tree::acl::Identity;
use tree::listing::ListingId;

use super::chunked_reply::ChunkedReply;

/// A listing in progress.
#[derive(Debug)]
pub struct PendingListing {
    pub(crate) id: ListingId,
    /// The count and the names written so far.
    pub(crate) encoded: ChunkedReply,
    pub(crate) path: Box<str>,
    /// The sum of the lengths of the names written so far.
    pub(crate) names_len: usize,
    /// For getChildren2.
    pub(crate) stat: Option<WireStat>,
    pub(crate) zxid: i64,
}

impl PendingListing {
    /// Returns the tree's handle for the listing.
    pub fn id(&self) -> ListingId {
        self.id
    }

    /// Returns the memory used so far, in bytes.
    pub fn held_bytes(&self) -> usize {
        self.encoded.held_bytes()
    }
}

/// A multiRead in progress.
#[derive(Debug)]
pub struct PendingMultiRead {
    pub(crate) body: Bytes,
    pub(crate) identities: Arc<[Identity]>,
    /// The number of bytes of `body` already processed.
    pub(crate) read_bytes: usize,
    pub(crate) answer: ChunkedReply,
    /// The fingerprint of each node when it was read.
    pub(crate) fingerprints: Vec<u64>,
    /// The number of reads that the metrics include. An attempt that repeats them does not record them again.
    pub(crate) recorded: usize,
    pub(crate) began: Zxid,
    pub(crate) attempts: u32,
}

impl PendingMultiRead {
    /// Returns the memory used so far, in bytes.
    pub fn held_bytes(&self) -> usize {
        self.body.len() + self.answer.held_bytes() + self.fingerprints.capacity() * size_of::<u64>()
    }
}

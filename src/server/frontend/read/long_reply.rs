//! The state of a read that takes several turns. `responder/long.rs` advances it.

use tree::tree::Tree;

use super::ReadPoint;
use super::listing::PendingListing;
use super::multi_read::PendingMultiRead;

/// A reply that is being written slice by slice.
pub(crate) enum LongReply {
    Listing(Box<PendingListing>),
    MultiRead(Box<PendingMultiRead>),
}

impl LongReply {
    pub fn point(&self) -> &ReadPoint {
        match self {
            LongReply::Listing(listing) => &listing.point,
            LongReply::MultiRead(reads) => &reads.point,
        }
    }

    pub fn held_bytes(&self) -> usize {
        match self {
            LongReply::Listing(listing) => listing.held_bytes(),
            LongReply::MultiRead(reads) => reads.held_bytes(),
        }
    }

    /// Frees what the tree keeps for this reply. Repeating the call is harmless.
    pub fn release(&self, tree: &mut Tree) {
        match self {
            LongReply::Listing(listing) => listing.cancel(tree),
            LongReply::MultiRead(reads) => reads.listing.iter().for_each(|listing| listing.cancel(tree)),
        }
        tree.close_view(self.point().view);
    }
}

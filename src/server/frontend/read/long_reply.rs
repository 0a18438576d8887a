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

    /// Returns the path whose children are being listed.
    pub fn listed_path(&self) -> Option<&str> {
        match self {
            LongReply::Listing(listing) => Some(listing.path_and_len().0),
            LongReply::MultiRead(reads) => reads.listing.as_ref().map(|listing| listing.path_and_len().0),
        }
    }

    /// Whether the last step has failed because of the reply's length.
    pub fn is_too_long(&self) -> bool {
        matches!(self, LongReply::MultiRead(reads) if reads.is_too_long)
    }

    /// Frees what the tree keeps for this reply. Repeating the call is harmless.
    pub fn release(&self, tree: &mut Tree) {
        match self {
            LongReply::Listing(listing) => listing.cancel(tree),
            LongReply::MultiRead(reads) => {
                for listing in reads.listing.iter() {
                    listing.cancel(tree);
                }
            }
        }
        tree.close_view(self.point().view);
    }
}

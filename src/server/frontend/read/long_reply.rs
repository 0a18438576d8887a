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
    /// Returns the state of the tree that the reply reflects.
    pub fn point(&self) -> &ReadPoint {
        match self {
            LongReply::Listing(listing) => &listing.point,
            LongReply::MultiRead(reads) => &reads.point,
        }
    }

    /// Returns the memory used so far, in bytes.
    pub fn held_bytes(&self) -> usize {
        match self {
            LongReply::Listing(listing) => listing.held_bytes(),
            LongReply::MultiRead(reads) => reads.held_bytes(),
        }
    }

    /// Returns the path whose children are being listed.
    pub fn listed_path(&self) -> Option<&str> {
        match self {
            LongReply::Listing(listing) => Some(listing.path()),
            LongReply::MultiRead(reads) => reads.listing.as_ref().map(PendingListing::path),
        }
    }

    /// Returns whether a part of the reply is already being sent.
    pub fn is_streamed(&self) -> bool {
        matches!(self, LongReply::MultiRead(reads) if reads.streamed_len().is_some())
    }

    /// Returns whether the reply is or will be streamed, so that it ends only as fast as its client reads.
    pub fn depends_on_client(&self) -> bool {
        matches!(self, LongReply::MultiRead(reads) if !reads.is_buffered())
    }

    /// Returns whether the last step has failed because of the reply's length.
    pub fn is_too_long(&self) -> bool {
        matches!(self, LongReply::MultiRead(reads) if reads.is_too_long)
    }

    /// Frees what the tree keeps for this reply. Repeating the call is harmless.
    pub fn release(&self, tree: &mut Tree) {
        match self {
            LongReply::Listing(listing) => listing.cancel(tree),
            LongReply::MultiRead(reads) => {
                if let Some(listing) = &reads.listing {
                    listing.cancel(tree);
                }
            }
        }
        tree.close_view(self.point().view);
    }
}

//! The listings in progress, which the tree updates when it attaches or detaches a node.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::ListingId;
use crate::idset::IdSet;
use crate::znode::{NONE, NodeId, Slab};

#[derive(Clone, Debug)]
pub(super) struct Listing {
    pub(super) id: ListingId,
    pub(super) parent: NodeId,
    /// The next child to visit.
    pub(super) cursor: NodeId,
    pub(super) visited: IdSet,
    /// Names of children that were deleted before they were visited.
    pub(super) gone: Vec<Box<str>>,
}

/// All listings in progress. There are rarely more than a few.
#[derive(Clone, Default, Debug)]
pub(crate) struct Listings {
    pub(super) active: Vec<Listing>,
    pub(super) last_id: u64,
}

impl Listings {
    /// Called when a child is added to `parent`. Its id may have belonged to an earlier child.
    pub(crate) fn attached(&mut self, parent: NodeId, id: NodeId) {
        for listing in self.active.iter_mut().filter(|listing| listing.parent == parent) {
            listing.visited.insert(id);
        }
    }

    /// Called before a node is removed, while its parent and sibling links are intact.
    pub(crate) fn detaching(&mut self, slab: &Slab, id: NodeId) {
        if self.active.is_empty() {
            return;
        }
        let node = &slab[id];
        for listing in &mut self.active {
            if listing.parent == id {
                assert_eq!(listing.cursor, NONE, "a node is removed after its children");
                listing.parent = NONE; // The id may be reused for another node.
            }
            if listing.parent != node.parent {
                continue;
            }
            if !listing.visited.contains(id) {
                listing.gone.push(node.name().into());
            }
            if listing.cursor == id {
                listing.cursor = node.next;
            }
        }
    }
}

//! Lists a node's children in steps, for parents with too many children to list in one turn.
//!
//! Call `listing_begin`, then `listing_step` until it returns false. The tree may change between steps.
//!
//! Invariant: a listing returns exactly the children that existed at its start, each once and in no particular order. A
//! child that is created later goes to the front of the parent's list, which the listing has already passed, and is
//! marked as visited. If a child is deleted before it is visited, its name is saved and returned by a later step.
//!
//! A listing uses one bit per visited child, plus the saved names.

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::idset::IdSet;
use crate::znode::{NONE, NodeId, Slab};

/// A name costs one unit of a step's budget, plus one for every full multiple of this length.
pub const NAME_UNIT_BYTES: usize = 512;

/// Identifies a listing in progress.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ListingId(u64);

/// All listings in progress. There are rarely more than a few.
#[derive(Clone, Default, Debug)]
pub(crate) struct Listings {
    active: Vec<Listing>,
    last_id: u64,
}

#[derive(Clone, Debug)]
struct Listing {
    id: ListingId,
    parent: NodeId,
    /// The next child to visit, or `NONE` if the end of the list has been reached.
    cursor: NodeId,
    visited: IdSet,
    /// Names of children that were deleted before they were visited.
    deleted_names: Vec<Box<str>>,
}

impl Listings {
    /// Starts listing the current children of `parent`.
    pub(crate) fn begin(&mut self, slab: &Slab, parent: NodeId) -> ListingId {
        self.last_id += 1;
        let id = ListingId(self.last_id);
        self.active.push(Listing {
            id,
            parent,
            cursor: slab[parent].first_child(),
            visited: IdSet::default(),
            deleted_names: Vec::new(),
        });
        id
    }

    /// Passes up to `budget` names to `out`, or fewer if they are long. Returns false once the listing has ended.
    ///
    /// # Panics
    /// If the listing has already ended.
    pub(crate) fn step(&mut self, slab: &Slab, id: ListingId, budget: usize, mut out: impl FnMut(&str)) -> bool {
        let position = self
            .active
            .iter()
            .position(|listing| listing.id == id)
            .expect("the listing has not ended");
        let listing = &mut self.active[position];

        let mut spent = 0;
        while spent < budget {
            if let Some(name) = listing.deleted_names.pop() {
                spent += cost_of(&name);
                out(&name);
            } else if listing.cursor != NONE {
                let child = &slab[listing.cursor];
                let name = child.name();
                spent += cost_of(name);
                out(name);
                listing.visited.insert(listing.cursor);
                listing.cursor = child.next;
            } else {
                self.active.swap_remove(position);
                return false;
            }
        }
        true
    }

    /// Ends a listing early. Ignores one that has ended.
    pub(crate) fn cancel(&mut self, id: ListingId) {
        self.active.retain(|listing| listing.id != id);
    }

    /// Hides a new child of `parent` from its listings. The child's id may have belonged to an earlier child.
    pub(crate) fn on_attached(&mut self, parent: NodeId, id: NodeId) {
        for listing in &mut self.active {
            if listing.parent == parent {
                listing.visited.insert(id);
            }
        }
    }

    /// Saves the name of a node for the listings that have yet to visit it. Call this before the node is removed, while
    /// its parent and sibling links are intact.
    pub(crate) fn on_detaching(&mut self, slab: &Slab, id: NodeId) {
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
                listing.deleted_names.push(node.name().into());
            }
            if listing.cursor == id {
                listing.cursor = node.next;
            }
        }
    }
}

/// Returns how much a name counts towards the budget of a step.
#[inline]
fn cost_of(name: &str) -> usize {
    1 + name.len() / NAME_UNIT_BYTES
}

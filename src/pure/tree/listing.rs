//! Lists a node's children in steps, for parents with too many children to list in one turn.
//!
//! Call `listing_begin`, then `listing_step` until it returns false. The tree may change between steps.
//!
//! Invariant: a listing returns exactly the children that existed at its start, each once and in no particular order. A
//! child that is created later goes to the front of the parent's list, which the listing has already passed, and is
//! marked as visited. If a child is deleted before it is visited, its name is saved and returned by a later step.
//!
//! A listing uses one bit per visited child and per saved name. A name is saved once for all listings.

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::idset::IdSet;
use crate::znode::{NONE, NodeId, Slab};

/// A name costs one unit of a step's budget, plus one for every full multiple of this length.
pub const NAME_UNIT_BYTES: usize = 512;

/// Identifies a listing in progress.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ListingId(u64);

/// All listings in progress.
#[derive(Clone, Default, Debug)]
pub(crate) struct Listings {
    active: Vec<Listing>,
    last_id: u64,
    saved: SavedNames,
}

#[derive(Clone, Debug)]
struct Listing {
    id: ListingId,
    parent: NodeId,
    /// The next child to visit, or `NONE` if the end of the list has been reached.
    cursor: NodeId,
    visited: IdSet,
    /// The slots of the children that were deleted before they were visited.
    deleted: IdSet,
}

/// The names of deleted children, by slot.
#[derive(Clone, Default, Debug)]
struct SavedNames {
    slots: Vec<SavedName>,
    free: Vec<u32>,
}

#[derive(Clone, Default, Debug)]
struct SavedName {
    name: Box<str>,
    /// The number of listings that have yet to return it.
    listings: usize,
}

impl SavedNames {
    /// Saves a name for no listing yet, and returns its slot.
    fn insert(&mut self, name: &str) -> u32 {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(SavedName::default());
            self.slots.len() as u32 - 1
        });
        self.slots[slot as usize].name = name.into();
        slot
    }

    /// Records that one listing no longer needs a name.
    fn release(&mut self, slot: u32) {
        let saved = &mut self.slots[slot as usize];
        saved.listings -= 1;
        if saved.listings == 0 {
            saved.name = Box::default();
            self.free.push(slot);
        }
        if self.free.len() == self.slots.len() {
            *self = SavedNames::default();
        }
    }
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
            deleted: IdSet::default(),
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
        let mut next_deleted = listing.deleted.next_from(0);
        while spent < budget {
            if let Some(slot) = next_deleted {
                let name = &self.saved.slots[slot as usize].name;
                spent += cost_of(name);
                out(name);
                self.saved.release(slot);
                listing.deleted.remove(slot);
                next_deleted = listing.deleted.next_from(slot);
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
        for listing in self.active.extract_if(.., |listing| listing.id == id) {
            for slot in listing.deleted.iter_from(0) {
                self.saved.release(slot);
            }
        }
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
        let mut slot = None;
        for listing in &mut self.active {
            if listing.parent == id {
                assert_eq!(listing.cursor, NONE, "a node is removed after its children");
                listing.parent = NONE; // The id may be reused for another node.
            }
            if listing.parent != node.parent {
                continue;
            }

            if !listing.visited.contains(id) {
                let slot = *slot.get_or_insert_with(|| self.saved.insert(node.name()));
                self.saved.slots[slot as usize].listings += 1;
                listing.deleted.insert(slot);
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

//! Lists a node's children in steps, for parents with too many children to list in one turn.
//!
//! Call `listing_begin`, then `listing_step` until it returns false. The tree may change between steps.
//!
//! Invariant: a listing returns exactly the children that existed at its start, each once and in no particular order. A
//! new child is inserted before the cursor and marked as visited. If a child is deleted before it is visited, its name
//! is saved.
//!
//! A listing uses one bit per visited child, plus the saved names.

pub(crate) mod open;

use alloc::vec::Vec;

use crate::idset::IdSet;
use crate::tree::Tree;
use crate::znode::NONE;
use open::Listing;

/// A name counts once more towards the budget of a step for each this many bytes.
pub const NAME_UNIT_BYTES: usize = 512;

/// Identifies a listing in progress.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ListingId(u64);

impl Tree {
    /// Starts listing the current children of `path`. Returns the listing's id and the number of children.
    pub fn listing_begin(&mut self, path: &str) -> Option<(ListingId, usize)> {
        let parent = self.find(path)?;
        let node = &self.slab[parent];
        let cursor = node.first_child();
        let count = node.child_count() as usize;
        self.listings.last_id += 1;
        let id = ListingId(self.listings.last_id);
        self.listings.active.push(Listing {
            id,
            parent,
            cursor,
            visited: IdSet::default(),
            gone: Vec::new(),
        });
        Some((id, count))
    }

    /// Passes up to `budget` names to `out`, or fewer if they are long. Returns false once the listing has ended.
    ///
    /// # Panics
    /// If the listing has already ended.
    pub fn listing_step(&mut self, id: ListingId, budget: usize, mut out: impl FnMut(&str)) -> bool {
        let at = self.listings.active.iter().position(|listing| listing.id == id);
        let at = at.expect("the listing has not ended");
        let listing = &mut self.listings.active[at];
        let mut spent = 0;
        while spent < budget {
            if let Some(name) = listing.gone.pop() {
                spent += 1 + name.len() / NAME_UNIT_BYTES;
                out(&name);
            } else if listing.cursor != NONE {
                let child = &self.slab[listing.cursor];
                spent += 1 + child.name_bytes().len() / NAME_UNIT_BYTES;
                out(child.name());
                listing.visited.insert(listing.cursor);
                listing.cursor = child.next;
            } else {
                self.listings.active.swap_remove(at);
                return false;
            }
        }
        true
    }

    /// Cancels a listing.
    pub fn listing_cancel(&mut self, id: ListingId) {
        self.listings.active.retain(|listing| listing.id != id);
    }
}

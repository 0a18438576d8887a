//! Moves a tree's allocations together, so that the allocator can free the pages that a few survivors keep in use.
//!
//! A compaction has one [`Round`] for each *region* of the address space. A round reallocates everything that the tree
//! has in its region. The allocator puts the copies into the holes of other pages, and the pages of the region become
//! empty. If there are too few holes, a round needs new pages for at most the contents of its region.
//!
//! The clones of a tree share their large values. They keep doing so if each round runs on all of them before the next
//! round starts.
//!
//! Invariant: compaction changes no id, no content and no order, so the tree may change between any two steps.
//!
//! ACL lists, sessions and watches are not moved.

pub(crate) mod holes;
pub(crate) mod region;

use alloc::collections::BTreeMap;

use bytes::Bytes;

use crate::store::NodeStore;
use crate::znode::NodeId;
use region::Region;

/// A tree is compacted once its holes exceed its size divided by [`HOLES_DIVISOR`], plus this.
const HOLES_MIN_BYTES: u64 = 8 << 20;
const HOLES_DIVISOR: u64 = 8;

/// The work of one step, which takes about 50 µs. It is counted in copied bytes, and the other costs in their
/// equivalents.
const STEP_COST: usize = 128 << 10;
const VISIT_COST: usize = 64;
const ALLOCATION_COST: usize = 512;

/// The part of a compaction that empties one region.
#[derive(Debug)]
pub struct Round {
    region: Region,
    next: Position,
    /// The large values that were moved while others still referred to them, by their old address.
    moved: BTreeMap<usize, MovedValue>,
}

/// What a round visits next in the current tree.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Position {
    Start,
    SlabChunk(usize),
    IndexShard(usize),
    Node(NodeId),
}

#[derive(Debug)]
struct MovedValue {
    /// Prevents another value from getting the same address.
    _old: Bytes,
    new: Bytes,
}

impl Round {
    /// Returns the rounds of one compaction, in order.
    pub fn all() -> impl Iterator<Item = Round> {
        Region::all().map(|region| Round {
            region,
            next: Position::Start,
            moved: BTreeMap::new(),
        })
    }

    /// Does one step. Returns false once the round has finished with `store`, and is ready for the next clone.
    pub(crate) fn step(&mut self, store: &mut NodeStore, is_being_sent: &dyn Fn(&[u8]) -> bool) -> bool {
        let mut cost = 0;
        while cost < STEP_COST {
            let copied_bytes = self.visit_next(store, is_being_sent);
            if self.next == Position::Start {
                return false;
            }
            cost += VISIT_COST;
            if copied_bytes > 0 {
                cost += ALLOCATION_COST + copied_bytes;
            }
        }
        true
    }

    /// Visits one position and advances. Returns the number of bytes copied.
    fn visit_next(&mut self, store: &mut NodeStore, is_being_sent: &dyn Fn(&[u8]) -> bool) -> usize {
        let region = self.region;
        let (next, copied_bytes) = match self.next {
            Position::Start => {
                if region == Region::FIRST {
                    store.holes_mut().begin_compaction();
                }
                (Position::SlabChunk(0), 0)
            }
            Position::SlabChunk(chunk) => match store.compact_slab_chunk(chunk, region) {
                Some(bytes) => (Position::SlabChunk(chunk + 1), bytes),
                None => (Position::IndexShard(0), 0),
            },
            Position::IndexShard(shard) => match store.compact_index_shard(shard, region) {
                Some(bytes) => (Position::IndexShard(shard + 1), bytes),
                None => (Position::Node(0), 0),
            },
            Position::Node(id) if id < store.nodes().slab().id_bound() => {
                let copy = |value: &Bytes| (!is_being_sent(value)).then(|| self.copy_of(value));
                let bytes = store.move_node(id, region, copy);
                (Position::Node(id + 1), bytes)
            }
            Position::Node(_) => {
                if region == Region::LAST {
                    store.holes_mut().end_compaction();
                }
                (Position::Start, 0)
            }
        };
        self.next = next;
        copied_bytes
    }

    /// Returns a copy of a large value, which is the same for all trees that share the value.
    fn copy_of(&mut self, value: &Bytes) -> Bytes {
        if value.is_unique() {
            return Bytes::copy_from_slice(value);
        }
        let moved = self.moved.entry(value.as_ptr().addr()).or_insert_with(|| MovedValue {
            _old: value.clone(),
            new: Bytes::copy_from_slice(value),
        });
        moved.new.clone()
    }
}

/// Returns whether compacting `store` would free enough memory to be worth the work.
#[inline]
pub(crate) fn is_due(store: &NodeStore) -> bool {
    let sizes = store.sizes();
    sizes.holes().bytes() > HOLES_MIN_BYTES + sizes.memory_bytes() / HOLES_DIVISOR
}

#[cfg(test)]
mod tests;

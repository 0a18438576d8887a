//! Moves the allocations of a tree and of watches together, so that the allocator can free the pages that a few
//! survivors keep in use.
//!
//! A compaction has one [`Round`] for each *region* of the address space. A round reallocates everything in its region.
//! The allocator puts the copies into the holes of other pages, and the pages of the region become empty. If there are
//! too few holes, a round needs new pages for at most the contents of its region.
//!
//! The clones of a tree share their large values and their ACL lists. They keep doing so if each round runs on all of
//! them before the next round starts.
//!
//! The tables of sessions have few allocations, and [shrink by themselves](is_sparse).
//!
//! Invariant: compaction changes no id, no content and no order, so the data may change between any two steps.

pub(crate) mod holes;
pub(crate) mod mover;
pub(crate) mod region;

use core::ops::Add;

use holes::Holes;
use mover::Mover;
use region::Region;

/// Compaction is due once the holes exceed the used memory divided by [`HOLES_DIVISOR`], plus this.
const HOLES_MIN_BYTES: u64 = 8 << 20;
const HOLES_DIVISOR: u64 = 8;

/// The work of one step, which takes about 50 µs. It is counted in copied bytes, and the other costs in their
/// equivalents.
const STEP_COST: usize = 128 << 10;
const VISIT_COST: usize = 64;
const ALLOCATION_COST: usize = 512;

/// A table with at most this capacity never shrinks. It is small, because each session can have a table.
const KEPT_CAPACITY: usize = 16;

/// An estimate of the memory that some data takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Footprint {
    /// The memory of the contents.
    pub used_bytes: u64,
    /// The memory that removed and resized contents have left unused, and that a compaction would free.
    pub hole_bytes: u64,
}

impl Footprint {
    /// Returns the footprint of several copies of this data. They may share most of their contents, so those count at
    /// most twice. The holes that are then tolerated are at most a quarter of the contents.
    pub fn of_copies(self, copies: u64) -> Footprint {
        Footprint {
            used_bytes: self.used_bytes * copies.min(2),
            hole_bytes: self.hole_bytes * copies,
        }
    }

    /// Returns whether a compaction would free enough memory to be worth the work.
    #[inline]
    pub fn is_compaction_due(self) -> bool {
        self.hole_bytes > HOLES_MIN_BYTES + self.used_bytes / HOLES_DIVISOR
    }
}

impl Add for Footprint {
    type Output = Footprint;

    fn add(self, other: Footprint) -> Footprint {
        Footprint {
            used_bytes: self.used_bytes + other.used_bytes,
            hole_bytes: self.hole_bytes + other.hole_bytes,
        }
    }
}

/// Returns whether a table that shrinks by itself, instead of in a compaction, should do so now. The removals since it
/// last grew have then paid for the work.
#[inline]
pub fn is_sparse(len: usize, capacity: usize) -> bool {
    capacity > KEPT_CAPACITY && len < capacity / 3
}

/// The part of a compaction that empties one region.
#[derive(Debug)]
pub struct Round {
    mover: Mover,
    /// The index of the part that the round visits, in the data that it runs on.
    part: usize,
    /// The next item of that part.
    item: u32,
}

/// Data that a [`Round`] can run on. It consists of parts, each of which has numbered items.
pub(crate) trait Compact {
    /// Identifies a part.
    type Part: Copy + 'static;

    /// The parts, in the order of their compaction.
    const PARTS: &'static [Self::Part];

    /// Compacts one item. Returns the number of bytes copied, or `None` if the part has no further items.
    fn compact_item(&mut self, part: Self::Part, item: u32, mover: &mut Mover) -> Option<usize>;

    /// Calls `change` with each estimate of holes.
    fn change_holes(&mut self, change: fn(&mut Holes));
}

impl Round {
    /// Returns the rounds of one compaction, in order.
    pub fn all() -> impl Iterator<Item = Round> {
        Region::all().map(|region| Round {
            mover: Mover::new(region),
            part: 0,
            item: 0,
        })
    }

    /// Does one step. Returns false once the round has finished with `data`, and is ready for the next.
    pub(crate) fn step<D: Compact>(&mut self, data: &mut D) -> bool {
        let region = self.mover.region();
        let is_at_start = self.part == 0 && self.item == 0;
        if is_at_start && region == Region::FIRST {
            data.change_holes(Holes::begin_compaction);
        }

        let mut cost = 0;
        while let Some(&part) = D::PARTS.get(self.part) {
            if cost >= STEP_COST {
                return true;
            }
            cost += self.visit_next(data, part);
        }

        self.part = 0;
        if region == Region::LAST {
            data.change_holes(Holes::end_compaction);
        }
        false
    }

    /// Visits the next item of `part`, or advances to the next part. Returns the cost.
    fn visit_next<D: Compact>(&mut self, data: &mut D, part: D::Part) -> usize {
        let Some(copied_bytes) = data.compact_item(part, self.item, &mut self.mover) else {
            self.part += 1;
            self.item = 0;
            return VISIT_COST;
        };
        self.item += 1;
        match copied_bytes {
            0 => VISIT_COST,
            _ => VISIT_COST + ALLOCATION_COST + copied_bytes,
        }
    }
}

#[cfg(test)]
mod tests;

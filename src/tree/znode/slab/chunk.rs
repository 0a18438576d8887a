//! The memory of one chunk of the slab, which has either all of its slots or only those that are in use.
//!
//! Invariant: packing and unpacking change no node's offset.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::offsets::{CHUNK_NODES, Offsets};
use crate::compaction::region::Region;
use crate::znode::Node;

/// The slots of a chunk.
#[derive(Clone, Debug)]
pub(super) enum Chunk {
    Whole(Box<[Node; CHUNK_NODES]>),
    Packed(Box<PackedSlots>),
    Unallocated,
}

/// The slots that were in use when the chunk was packed. Some may have been freed since.
#[derive(Clone, Debug)]
pub(super) struct PackedSlots {
    offsets: Offsets,
    /// The slots, by ascending offset.
    slots: Box<[Node]>,
}

impl Chunk {
    /// Returns the slot at `offset`, unless it has no memory.
    #[inline]
    pub(super) fn slot(&self, offset: usize) -> Option<&Node> {
        match self {
            Chunk::Whole(slots) => Some(&slots[offset]),
            Chunk::Packed(packed) => packed.slots.get(packed.offsets.rank(offset)?),
            Chunk::Unallocated => None,
        }
    }

    /// Returns the slot at `offset` for a change, unless it has no memory.
    #[inline]
    pub(super) fn slot_mut(&mut self, offset: usize) -> Option<&mut Node> {
        match self {
            Chunk::Whole(slots) => Some(&mut slots[offset]),
            Chunk::Packed(packed) => packed.slots.get_mut(packed.offsets.rank(offset)?),
            Chunk::Unallocated => None,
        }
    }

    /// Gives every slot memory.
    #[inline]
    pub(super) fn make_whole(&mut self) {
        if !matches!(self, Chunk::Whole(_)) {
            self.rebuild_whole();
        }
    }

    /// Packs the chunk if enough of it is unused, and moves it out of `region`. `used` are the slots that have a node.
    /// Returns the number of bytes copied.
    pub(super) fn compact(&mut self, used: &Offsets, region: Region) -> usize {
        let (slot_count, is_in_region) = match self {
            Chunk::Whole(slots) => (CHUNK_NODES, region.contains(&**slots)),
            Chunk::Packed(packed) => {
                let is_in_region = region.contains(&**packed) || region.contains(&*packed.slots);
                (packed.slots.len(), is_in_region)
            }
            Chunk::Unallocated => return 0,
        };
        let is_sparse = used.len() <= sparse_len_max(slot_count);
        if !is_sparse && !is_in_region {
            return 0;
        }

        if used.len() == 0 {
            *self = Chunk::Unallocated;
        } else if used.len() <= sparse_len_max(CHUNK_NODES) {
            self.rebuild_packed(used);
        } else {
            self.rebuild_whole();
        }
        used.len() * size_of::<Node>()
    }

    /// Returns the number of slots that have memory.
    #[cfg(test)]
    pub(super) fn capacity(&self) -> usize {
        (0..CHUNK_NODES).filter_map(|offset| self.slot(offset)).count()
    }

    #[cold]
    fn rebuild_whole(&mut self) {
        let slots: Box<[Node]> = (0..CHUNK_NODES).map(|offset| self.take(offset)).collect();
        *self = Chunk::Whole(slots.try_into().expect("the chunk has CHUNK_NODES slots"));
    }

    fn rebuild_packed(&mut self, used: &Offsets) {
        let mut slots = Vec::with_capacity(used.len());
        for offset in (0..CHUNK_NODES).filter(|&offset| used.contains(offset)) {
            slots.push(self.take(offset));
        }
        *self = Chunk::Packed(Box::new(PackedSlots {
            offsets: *used,
            slots: slots.into_boxed_slice(),
        }));
    }

    /// Takes what a slot holds, and leaves it free.
    fn take(&mut self, offset: usize) -> Node {
        match self.slot_mut(offset) {
            Some(slot) => core::mem::replace(slot, Node::free()),
            None => Node::free(),
        }
    }
}

/// Returns the most nodes at which packing a chunk of `slot_count` slots is worth the slower lookups.
fn sparse_len_max(slot_count: usize) -> usize {
    slot_count * 7 / 8
}

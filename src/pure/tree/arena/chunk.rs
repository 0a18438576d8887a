//! The memory of one chunk of an arena, which has either all of its slots or only those that are in use.
//!
//! Invariant: packing and unpacking change no value's offset.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::offsets::{CHUNK_LEN, Offsets};
use crate::compaction::region::Region;

/// The slots of a chunk.
#[derive(Clone, Debug)]
pub(super) enum Chunk<T> {
    Whole(Box<[T; CHUNK_LEN]>),
    Packed(Box<PackedSlots<T>>),
    Unallocated,
}

/// The slots that were in use when the chunk was packed. Some may have been freed since.
#[derive(Clone, Debug)]
pub(super) struct PackedSlots<T> {
    offsets: Offsets,
    /// The slots, by ascending offset.
    slots: Box<[T]>,
}

impl<T: Default> Chunk<T> {
    /// Returns the slot at `offset`, unless it has no memory.
    #[inline]
    pub(super) fn slot(&self, offset: usize) -> Option<&T> {
        match self {
            Chunk::Whole(slots) => Some(&slots[offset]),
            Chunk::Packed(packed) => packed.slots.get(packed.offsets.rank(offset)?),
            Chunk::Unallocated => None,
        }
    }

    /// Returns the slot at `offset` for a change, unless it has no memory.
    #[inline]
    pub(super) fn slot_mut(&mut self, offset: usize) -> Option<&mut T> {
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

    /// Returns whether enough of the chunk's memory is unused to pack it. `used` are the slots that have a value.
    pub(super) fn is_sparse(&self, used: &Offsets) -> bool {
        match self {
            Chunk::Whole(_) => used.len() <= sparse_len_max(CHUNK_LEN),
            Chunk::Packed(packed) => used.len() <= sparse_len_max(packed.slots.len()),
            Chunk::Unallocated => false,
        }
    }

    /// Returns whether some of the chunk's memory is in `region`.
    pub(super) fn is_in(&self, region: Region) -> bool {
        match self {
            Chunk::Whole(slots) => region.contains(&**slots),
            Chunk::Packed(packed) => region.contains(&**packed) || region.contains(&*packed.slots),
            Chunk::Unallocated => false,
        }
    }

    /// Moves the values in the slots `used` to a new allocation, which is packed if there are few enough.
    pub(super) fn rebuild(&mut self, used: &Offsets) {
        if used.len() == 0 {
            *self = Chunk::Unallocated;
        } else if used.len() <= sparse_len_max(CHUNK_LEN) {
            self.rebuild_packed(used);
        } else {
            self.rebuild_whole();
        }
    }

    /// Returns the number of slots that have memory.
    #[cfg(test)]
    pub(super) fn capacity(&self) -> usize {
        (0..CHUNK_LEN).filter_map(|offset| self.slot(offset)).count()
    }

    #[cold]
    fn rebuild_whole(&mut self) {
        let slots: Box<[T]> = (0..CHUNK_LEN).map(|offset| self.take(offset)).collect();
        *self = Chunk::Whole(
            slots
                .try_into()
                .unwrap_or_else(|_| unreachable!("a chunk has CHUNK_LEN slots")),
        );
    }

    fn rebuild_packed(&mut self, used: &Offsets) {
        let mut slots = Vec::with_capacity(used.len());
        for offset in (0..CHUNK_LEN).filter(|&offset| used.contains(offset)) {
            slots.push(self.take(offset));
        }
        *self = Chunk::Packed(Box::new(PackedSlots {
            offsets: *used,
            slots: slots.into_boxed_slice(),
        }));
    }

    /// Takes what a slot holds, and leaves it free.
    fn take(&mut self, offset: usize) -> T {
        self.slot_mut(offset).map(core::mem::take).unwrap_or_default()
    }
}

/// Returns the most values at which packing a chunk of `slot_count` slots is worth the slower lookups.
fn sparse_len_max(slot_count: usize) -> usize {
    slot_count * 7 / 8
}

//! Estimates the *holes* that removed and resized records leave in the allocator's pages and in arenas.
//!
//! A hole can only take a block of the same size class, and the allocator fills holes before it takes a new page.
//! Records that come and go at a steady rate therefore leave none. The estimate is an upper bound, because a page whose blocks
//! are all freed can take any size. Such pages count too, because they stay resident until a compaction releases them.
//!
//! Invariant: `bytes` is the sum over all classes.

use alloc::boxed::Box;

use crate::memory;

/// The index of the arenas' slots, which follows those of the size classes.
const SLOTS: usize = memory::size_class(u32::MAX as usize) + 1;

/// The holes between the nodes, the ACL lists or the watches of one executor.
#[derive(Clone, Debug)]
pub(crate) struct Holes {
    classes: Box<[ClassHoles; SLOTS + 1]>,
    bytes: u64,
}

/// The holes of one size.
#[derive(Clone, Copy, Debug, Default)]
struct ClassHoles {
    bytes: u64,
    /// The part of `bytes` that is older than the running compaction, which removes it.
    old_bytes: u64,
}

impl Holes {
    /// Creates an estimate without holes.
    pub(crate) fn new() -> Holes {
        Holes {
            classes: Box::new([ClassHoles::default(); SLOTS + 1]),
            bytes: 0,
        }
    }

    /// Returns the total size of the holes.
    #[inline]
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Records that a new record takes a slot, and its entries in the indexes, of this total size.
    #[inline]
    pub(crate) fn take_slot(&mut self, bytes: u64) {
        self.fill(SLOTS, bytes);
    }

    /// Undoes [`Holes::take_slot`].
    #[inline]
    pub(crate) fn free_slot(&mut self, bytes: u64) {
        self.open(SLOTS, bytes);
    }

    /// Records an allocation of this length.
    #[inline]
    pub(crate) fn take_block(&mut self, len: usize) {
        self.fill(memory::size_class(len), memory::allocated(len));
    }

    /// Undoes [`Holes::take_block`].
    #[inline]
    pub(crate) fn free_block(&mut self, len: usize) {
        self.open(memory::size_class(len), memory::allocated(len));
    }

    /// Hands the present holes to a compaction. Later ones are left for the next.
    pub(crate) fn begin_compaction(&mut self) {
        for class in self.classes.iter_mut() {
            class.old_bytes = class.bytes;
        }
    }

    /// Forgets the holes that the compaction has removed.
    pub(crate) fn end_compaction(&mut self) {
        for class in self.classes.iter_mut() {
            let removed_bytes = core::mem::take(&mut class.old_bytes);
            class.bytes -= removed_bytes;
            self.bytes -= removed_bytes;
        }
    }

    fn open(&mut self, class: usize, bytes: u64) {
        self.classes[class].bytes += bytes;
        self.bytes += bytes;
    }

    fn fill(&mut self, class: usize, bytes: u64) {
        let class = &mut self.classes[class];
        if class.bytes >= bytes {
            class.bytes -= bytes;
            class.old_bytes = class.old_bytes.saturating_sub(bytes);
            self.bytes -= bytes;
        }
    }
}

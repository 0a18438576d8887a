//! Estimates the *holes* that deleted and resized nodes leave in the allocator's pages and in the slab.
//!
//! A hole can only take a block of the same size class, and the allocator fills holes before it takes a new page. Nodes
//! that come and go at a steady rate therefore leave none. The estimate is an upper bound, because a page whose blocks
//! are all freed can take any size. Such pages count too, because they stay resident until a compaction releases them.
//!
//! Invariant: `bytes` is the sum over all classes.

use alloc::boxed::Box;

use crate::memory::{self, NODE_BYTES};
use crate::txn::LARGE_DATA_BYTES;

/// The index of the slab's slots, which follows those of the size classes.
const SLOTS: usize = memory::size_class(u32::MAX as usize) + 1;

/// The holes of one tree.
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
    /// Creates the estimate for a new tree.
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

    /// Records that a new node takes a slot.
    #[inline]
    pub(crate) fn take_slot(&mut self) {
        self.fill(SLOTS, NODE_BYTES);
    }

    /// Records that a deleted node frees its slot.
    #[inline]
    pub(crate) fn free_slot(&mut self) {
        self.open(SLOTS, NODE_BYTES);
    }

    /// Records that a node takes the block for a name and data of these lengths.
    #[inline]
    pub(crate) fn take_block(&mut self, name_len: usize, data_len: usize) {
        let len = block_len(name_len, data_len);
        self.fill(memory::size_class(len), memory::allocated(len));
    }

    /// Undoes [`Holes::take_block`].
    #[inline]
    pub(crate) fn free_block(&mut self, name_len: usize, data_len: usize) {
        let len = block_len(name_len, data_len);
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
        if class.bytes > 0 {
            class.bytes -= bytes;
            class.old_bytes = class.old_bytes.saturating_sub(bytes);
            self.bytes -= bytes;
        }
    }
}

/// Returns the length of the allocation that holds a node's data.
fn block_len(name_len: usize, data_len: usize) -> usize {
    if data_len >= LARGE_DATA_BYTES {
        data_len
    } else {
        name_len + data_len
    }
}

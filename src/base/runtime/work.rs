//! Counts the work that this thread has done, so that long work can be divided into slices.
//!
//! Code whose cost depends on the data calls [`charge`]. A loop over such work begins a [`Slice`], and leaves the rest
//! for a later turn once the slice is used up. One unit is one request, packet, znode, watch or notification, or
//! `BYTES_PER_UNIT` bytes. It takes at most about a microsecond.
//!
//! Invariant: the count depends only on the work, never on a clock. The simulator therefore sees the same slices on
//! every run, and derives the duration of a turn from the count.

use std::cell::Cell;

/// The units of work after which a loop stops: about a millisecond. The last item may exceed it.
pub const SLICE_UNITS: u64 = 1024;

/// The number of bytes that count as one unit when they are copied or hashed.
const BYTES_PER_UNIT: usize = 1024;

thread_local! {
    /// The units of work that this thread has done.
    static DONE: Cell<u64> = const { Cell::new(0) };
    /// The number of times that the size of a slice is halved. Only the simulator sets it.
    static HALVINGS: Cell<u32> = const { Cell::new(0) };
}

/// Halves the size of this thread's slices `count` times.
pub fn set_slice_halvings(count: u32) {
    HALVINGS.set(count);
}

/// Returns the number of items in a slice that normally has `items`. Only the simulator has smaller slices.
#[inline]
pub fn slice_len(items: usize) -> usize {
    (items >> HALVINGS.get()).max(1)
}

/// Returns whether `units` of work fill a slice.
#[inline]
pub fn fills_slice(units: u64) -> bool {
    units >= slice_len(SLICE_UNITS as usize) as u64
}

/// Records `units` of work.
#[inline]
pub fn charge(units: u64) {
    DONE.set(DONE.get().wrapping_add(units));
}

/// Returns the units of work for one item of `len` bytes.
#[inline]
pub fn units_of_item(len: usize) -> u64 {
    1 + (len / BYTES_PER_UNIT) as u64
}

/// Measures the work that this thread does from one point on.
#[derive(Clone, Copy, Debug)]
pub struct Slice {
    done_before: u64,
}

impl Slice {
    /// Starts measuring.
    #[inline]
    pub fn begin() -> Slice {
        Slice {
            done_before: DONE.get(),
        }
    }

    /// Returns the units of work since the slice began.
    #[inline]
    pub fn units(self) -> u64 {
        DONE.get().wrapping_sub(self.done_before)
    }

    /// Returns whether the remaining work must wait for a later turn.
    #[inline]
    pub fn is_used_up(self) -> bool {
        fills_slice(self.units())
    }
}

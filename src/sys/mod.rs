//! The one function of mimalloc's C interface that the server needs. Its crate offers it only with a hundred others.
#![expect(unsafe_code, reason = "mimalloc is a C library")]

use std::hint::black_box;

// Links mimalloc even where it is not the global allocator, as in unit tests.
use mimalloc as _;

// SAFETY:
// - the declaration matches `mimalloc.h`: `void mi_collect(bool force)`;
// - the library is linked, by the import above;
// - any thread may call it at any time, as it releases only memory that is free.
unsafe extern "C" {
    /// Returns free memory to the operating system. For a gigabyte, this takes hundreds of milliseconds.
    pub(crate) safe fn mi_collect(force: bool);
}

/// Makes the allocator return its free memory to the operating system.
pub(crate) fn release_memory() {
    // `mi_collect` does nothing on a thread that has never allocated.
    drop(black_box(Box::new(0_u8)));
    mi_collect(true);
}

/// Makes the allocator take back the calling thread's empty pages.
pub(crate) fn collect_memory() {
    mi_collect(false);
}

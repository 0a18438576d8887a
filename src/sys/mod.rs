//! The allocator's own word for giving memory back, which its crate offers only with a hundred others.
#![expect(unsafe_code, reason = "mimalloc is a C library")]

// Links it where it is not the allocator, as in unit tests: there it has nothing to give.
use mimalloc as _;

// SAFETY:
// - the declaration is the one of `mimalloc.h`: `void mi_collect(bool force)`;
// - it is linked: see above;
// - any thread may call it at any time: it frees only what nobody has.
unsafe extern "C" {
    /// Gives the system back what is free. Of a gigabyte that takes hundreds of milliseconds, so no executor calls it.
    pub safe fn mi_collect(force: bool);
}

//! The only unsafe code in this crate: memory-mapped files, and the handling of their unreadable pages.

mod lost;
pub(crate) mod map;

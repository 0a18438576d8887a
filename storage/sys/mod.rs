//! The only unsafe code in this crate: memory-mapped files, the handling of their unreadable pages, and locks on open
//! files.

pub(crate) mod byte_lock;
mod lost;
pub(crate) mod map;

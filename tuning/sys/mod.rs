//! The crate's only unsafe code, with one file per kernel facility.

pub(crate) mod ring;

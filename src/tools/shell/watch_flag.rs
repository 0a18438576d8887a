//! Names for the `watch` argument of the client's reads.

/// The read sets no watch.
pub(crate) const NO_WATCH: bool = false;

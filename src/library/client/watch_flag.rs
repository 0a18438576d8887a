//! Names for the `watch` argument of the client's reads.

/// The read also sets a one-time watch.
pub(crate) const SET_WATCH: bool = true;
/// The read sets no watch.
pub(crate) const NO_WATCH: bool = false;

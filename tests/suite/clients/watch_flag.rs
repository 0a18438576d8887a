//! Names for the `watch` argument of a read.

/// The read also sets a one-time watch.
pub(crate) const WATCH: bool = true;
/// The read sets no watch.
pub(crate) const NO_WATCH: bool = false;

//! Names for the `watch` argument of a read.

/// The read also sets a one-time watch.
pub const WATCH: bool = true;
/// The read sets no watch.
pub const NO_WATCH: bool = false;

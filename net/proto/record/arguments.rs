//! Names for the special values of requests' fields.

/// The expected version that matches every version of a znode.
pub const ANY_VERSION: i32 = -1;
/// The expected version that matches every member list.
pub const ANY_LIST_VERSION: i64 = -1;

/// The read also sets a one-time watch.
pub const SET_WATCH: bool = true;
/// The read sets no watch.
pub const NO_WATCH: bool = false;

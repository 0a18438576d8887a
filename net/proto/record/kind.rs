//! Ringkeeper's extension of exists, which reports whether a znode is a container or has a TTL. A stat hides that.
//!
//! The client appends [`KIND_MARKER`] to the request, and the reply then ends with a [`KindResponse`]. ZooKeeper
//! ignores the appended bytes, and returns only the stat. Other servers may misread the bytes, and must not get them.

use crate::jute::records;

/// The bytes after an exists request that ask for the znode's kind. No valid request ends with them by itself.
pub const KIND_MARKER: [u8; 4] = 0x524b_0005_i32.to_be_bytes();

records! {
    /// What follows the stat if the request has asked for the znode's kind.
    KindResponse {
        /// Whether the znode is a container.
        is_container: bool,
        /// The znode's time to live, or 0 if it has none.
        ttl_ms: i64,
    }
}

//! Listings: getChildren, getChildren2, getAllChildrenNumber, getEphemerals.
//!
//! The responses own a vector of names, which suits a client. A server that lists a million children writes the count
//! and the names straight into its reply with `jute::Writer`.

use std::borrow::Cow;

use super::stat::Stat;
use crate::jute::records;

records! {
    /// Lists a node's children. The opcodes getChildren and getChildren2 share this record.
    GetChildrenRequest<'a> {
        /// The path of the parent.
        path: Cow<'a, str>,
        /// Whether to set a child watch.
        watch: bool,
    }

    /// The response to getChildren.
    GetChildrenResponse<'a> {
        /// The children's names (not paths), unordered.
        children: Vec<Cow<'a, str>>,
    }

    /// The response to getChildren2.
    GetChildren2Response<'a> {
        /// The children's names (not paths), unordered.
        children: Vec<Cow<'a, str>>,
        /// The parent's Stat.
        stat: Stat,
    }

    /// Counts a node's descendants at all depths.
    GetAllChildrenNumberRequest<'a> {
        /// The node whose descendants are counted.
        path: Cow<'a, str>,
    }

    /// The response to getAllChildrenNumber.
    GetAllChildrenNumberResponse {
        /// Descendants, not counting the node itself.
        total_number: i32,
    }

    /// Lists the ephemeral nodes that the requesting session owns.
    GetEphemeralsRequest<'a> {
        /// The path prefix to match. Null, blank and "/" match all paths.
        prefix_path: Option<Cow<'a, str>>,
    }

    /// The response to getEphemerals.
    GetEphemeralsResponse<'a> {
        /// Paths of this session's ephemeral nodes, in no order.
        ephemerals: Vec<Cow<'a, str>>,
    }
}

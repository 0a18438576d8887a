//! Operations on one znode: create, delete, exists, getData, setData, and multi's check.

use std::borrow::Cow;

use super::{acl::Acl, stat::Stat};
use crate::jute::records;

records! {
    /// Creates a node. The opcodes create, create2 and createContainer share this record.
    CreateRequest<'a> {
        /// Path of the new node, without the suffix of a sequential one. Null fails when the request is prepared.
        path: Option<Cow<'a, str>>,
        /// Its data; null is kept as null.
        data: Option<&'a [u8]>,
        /// Its ACL; null and empty are refused when the request is prepared.
        acl: Option<Vec<Acl<'a>>>,
        /// The create mode, 0 to 6.
        flags: i32,
    }

    /// Creates a node that the server deletes after its time to live (createTTL).
    CreateTtlRequest<'a> {
        /// Path of the new node, without the suffix of a sequential one. Null fails when the request is prepared.
        path: Option<Cow<'a, str>>,
        /// Its data; null is kept as null.
        data: Option<&'a [u8]>,
        /// Its ACL; null and empty are refused when the request is prepared.
        acl: Option<Vec<Acl<'a>>>,
        /// The create mode, 0 to 6.
        flags: i32,
        /// How long the node may remain unmodified and childless before it is deleted, in milliseconds.
        ttl_ms: i64,
    }

    /// The response to create, which has no Stat.
    CreateResponse<'a> {
        /// The final path, suffix included.
        path: Cow<'a, str>,
    }

    /// The response to create2, createContainer and createTTL.
    Create2Response<'a> {
        /// The final path, suffix included.
        path: Cow<'a, str>,
        /// The new node's Stat.
        stat: Stat,
    }

    /// Deletes a node that has no children.
    DeleteRequest<'a> {
        /// The node. Null fails when the request is prepared.
        path: Option<Cow<'a, str>>,
        /// The expected version, or -1 for any.
        version: i32,
    }

    /// Reads a node's Stat. A missing node is reported as NONODE.
    ExistsRequest<'a> {
        /// The node, which may be missing.
        path: Cow<'a, str>,
        /// Whether to set a data watch, even if the node does not exist.
        watch: bool,
    }

    /// The response to exists, if the node exists.
    ExistsResponse {
        /// The node's Stat.
        stat: Stat,
    }

    /// Reads a node's data and Stat.
    GetDataRequest<'a> {
        /// The path of the node to read.
        path: Cow<'a, str>,
        /// Whether to set a data watch.
        watch: bool,
    }

    /// The response to getData and reconfig.
    GetDataResponse<'a> {
        /// The node's data, null if it was created with null.
        data: Option<&'a [u8]>,
        /// The node's Stat, read atomically with the data.
        stat: Stat,
    }

    /// Replaces a node's data, if its version matches.
    SetDataRequest<'a> {
        /// The node. Null fails when the request is prepared.
        path: Option<Cow<'a, str>>,
        /// The new data.
        data: Option<&'a [u8]>,
        /// The expected version, or -1 for any.
        version: i32,
    }

    /// The response to setData.
    SetDataResponse {
        /// The node's Stat after the change.
        stat: Stat,
    }

    /// Makes the enclosing multi fail unless a node has a certain version. It is not valid outside a multi.
    CheckVersionRequest<'a> {
        /// The node. Null fails when the request is prepared.
        path: Option<Cow<'a, str>>,
        /// The expected version, or -1 for any.
        version: i32,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jute::{decode, encode};

    /// Create "/a" with data "x" and the open ACL, as the Java client sends it.
    const CREATE: &[u8] = b"\0\0\0\x02/a\0\0\0\x01x\0\0\0\x01\0\0\0\x1f\0\0\0\x05world\0\0\0\x06anyone\0\0\0\0";

    #[test]
    fn create_matches_the_java_clients_bytes() {
        let request: CreateRequest<'_> = decode(CREATE).unwrap();
        assert_eq!(request.path.as_deref(), Some("/a"));
        assert_eq!(request.data, Some(&b"x"[..]));
        assert_eq!(request.acl, Some(vec![Acl::open()]));
        assert_eq!(request.flags, 0);
        assert_eq!(encode(&request), CREATE);
    }

    #[test]
    fn surplus_bytes_are_ignored() {
        let surplus = [CREATE, b"surplus"].concat();
        assert_eq!(decode::<CreateRequest<'_>>(&surplus), decode(CREATE));
    }

    #[test]
    fn every_truncation_is_an_error() {
        for len in 0..CREATE.len() {
            assert!(
                decode::<CreateRequest<'_>>(&CREATE[..len]).is_err(),
                "truncated at {len}"
            );
        }
    }
}

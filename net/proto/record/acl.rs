//! Access control lists.

use std::borrow::Cow;

use super::stat::Stat;
use crate::jute::records;

records! {
    /// An ACL entry: the permissions granted to one identity.
    Acl<'a> {
        /// Permission bits: READ 1, WRITE 2, CREATE 4, DELETE 8, ADMIN 16. Others are kept.
        perms: i32,
        /// The identity that the permissions apply to.
        id: Id<'a>,
    }

    /// An identity in an authentication scheme. A null field decodes, and is rejected when the request is prepared.
    Id<'a> {
        /// The authentication scheme: world, auth, digest, ip, x509 or sasl.
        scheme: Option<Cow<'a, str>>,
        /// The identity in that scheme.
        id: Option<Cow<'a, str>>,
    }

    /// Reads a node's ACL and Stat, which requires READ or ADMIN.
    GetAclRequest<'a> {
        /// The path of the node to read.
        path: Cow<'a, str>,
    }

    /// The response to getACL.
    GetAclResponse<'a> {
        /// The node's ACL, masked for callers without ADMIN.
        acl: Vec<Acl<'a>>,
        /// The node's Stat.
        stat: Stat,
    }

    /// Replaces a node's ACL, which requires ADMIN.
    SetAclRequest<'a> {
        /// The node. Null fails when the request is prepared.
        path: Option<Cow<'a, str>>,
        /// The new ACL; null and empty are refused when the request is prepared.
        acl: Option<Vec<Acl<'a>>>,
        /// The expected ACL version, or -1 for any.
        version: i32,
    }

    /// The response to setACL.
    SetAclResponse {
        /// The node's Stat after the change.
        stat: Stat,
    }
}

impl<'a> Acl<'a> {
    /// Creates an entry that grants `perms` to `id` in `scheme`.
    pub fn new(perms: i32, scheme: &'a str, id: &'a str) -> Acl<'a> {
        Acl {
            perms,
            id: Id {
                scheme: Some(Cow::Borrowed(scheme)),
                id: Some(Cow::Borrowed(id)),
            },
        }
    }

    /// Returns the entry that grants all permissions to `world:anyone`.
    pub fn open() -> Acl<'static> {
        const ALL_PERMISSIONS: i32 = 31;
        Acl::new(ALL_PERMISSIONS, "world", "anyone")
    }
}

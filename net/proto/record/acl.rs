//! Access control lists.

use std::borrow::Cow;

use super::stat::Stat;
use crate::error::DecodeError;
use crate::jute::{Reader, Record, Writer, records};

/// The encoding of `world:anyone`.
const ANYONE_ENCODED: &[u8] = b"\0\0\0\x05world\0\0\0\x06anyone";

/// An identity in an authentication scheme. A null field decodes, and is rejected when the request is prepared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Id<'a> {
    /// The authentication scheme: world, auth, digest, ip, x509 or sasl.
    pub scheme: Option<Cow<'a, str>>,
    /// The identity in that scheme.
    pub id: Option<Cow<'a, str>>,
}

impl<'a> Record<'a> for Id<'a> {
    const LEN_MIN: usize = 2 * <Option<Cow<'a, str>>>::LEN_MIN;

    #[inline]
    fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        // Nearly every create has this identity. Recognising its bytes saves validating two strings.
        if reader.rest().starts_with(ANYONE_ENCODED) {
            reader.take(ANYONE_ENCODED.len())?;
            return Ok(Acl::open().id);
        }
        Ok(Id {
            scheme: reader.string()?,
            id: reader.string()?,
        })
    }

    fn encode(&self, writer: &mut Writer<'_>) {
        self.scheme.encode(writer);
        self.id.encode(writer);
    }
}

records! {
    /// An ACL entry: the permissions granted to one identity.
    Acl<'a> {
        /// Permission bits: READ 1, WRITE 2, CREATE 4, DELETE 8, ADMIN 16. Others are kept.
        perms: i32,
        /// The identity that the permissions apply to.
        id: Id<'a>,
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jute::{decode, encode};

    #[test]
    fn only_world_anyone_is_recognised_by_its_bytes() {
        assert_eq!(encode(&Acl::open().id), ANYONE_ENCODED);
        let list = vec![
            Acl::open(),
            Acl::new(1, "world", "anyone"),
            Acl::new(1, "world", "anyone else"),
            Acl::new(1, "world", "anyon"),
        ];
        assert_eq!(decode(&encode(&list)), Ok(list));
    }
}

//! Write requests, borrowed from the frame in which they arrived.
//!
//! The codec decodes a frame into a `Request`, and `prep` turns that into a `Txn`. Nothing here is validated: strings
//! may be null, and flags and versions are whatever the client sent.
//!
//! Reads never become transactions and are not represented. Neither are undecodable requests, except for multis.

use alloc::vec::Vec;

use crate::acl::AclEntry;
use crate::code::Code;
use crate::password::PasswordHash;
use ids::SessionId;

/// The expected version that matches every version.
pub(crate) const ANY_VERSION: i32 = -1;

/// The TTL of a create whose opcode has no such field.
pub(crate) const NO_TTL: i64 = -1;

/// The values of a create's flags (ZooKeeper's `CreateMode`). Despite their name, they are not bits.
pub(crate) mod mode {
    use core::ops::RangeInclusive;

    pub(crate) const PERSISTENT: i32 = 0;
    pub(crate) const EPHEMERAL: i32 = 1;
    pub(crate) const SEQUENTIAL: i32 = 2;
    pub(crate) const EPHEMERAL_SEQUENTIAL: i32 = 3;
    pub(crate) const CONTAINER: i32 = 4;
    pub(crate) const TTL: i32 = 5;
    pub(crate) const TTL_SEQUENTIAL: i32 = 6;

    /// The valid modes.
    pub(crate) const ALL: RangeInclusive<i32> = PERSISTENT..=TTL_SEQUENTIAL;

    /// Returns whether the mode asks for a node that the session owns.
    pub(crate) fn is_ephemeral(flags: i32) -> bool {
        matches!(flags, EPHEMERAL | EPHEMERAL_SEQUENTIAL)
    }

    /// Returns whether the mode appends the parent's counter to the name.
    pub(crate) fn is_sequential(flags: i32) -> bool {
        matches!(flags, SEQUENTIAL | EPHEMERAL_SEQUENTIAL | TTL_SEQUENTIAL)
    }
}

/// A request that consumes a zxid, whether it succeeds or not.
#[derive(Clone, PartialEq, Debug)]
pub enum Request<'a> {
    /// Any of the four creates.
    Create(Create<'a>),
    /// Delete a node without children.
    Delete {
        /// The node's path.
        path: Option<&'a str>,
        /// The node's version, or -1 for any.
        version: i32,
    },
    /// Replace a node's data.
    SetData {
        /// The node's path.
        path: Option<&'a str>,
        /// The new data. Null differs from empty.
        data: Option<&'a [u8]>,
        /// The node's version, or -1 for any.
        version: i32,
    },
    /// Replace a node's ACL.
    SetAcl {
        /// The node's path.
        path: Option<&'a str>,
        /// The new list before fix-up; `None` is a null vector.
        acl: Option<Vec<AclEntry<'a>>>,
        /// The node's *aversion*, or -1 for any.
        version: i32,
    },
    /// Compare a version; only inside a multi.
    Check {
        /// The node's path.
        path: Option<&'a str>,
        /// The node's version, or -1 for any.
        version: i32,
    },
    /// Fail if a node exists with a version; only inside a multi.
    CheckNotExists {
        /// The node's path.
        path: Option<&'a str>,
        /// The version that the node must not have, or -1 for any.
        version: i32,
    },
    /// Create a node unless it exists; only inside a multi.
    CreateIfNotExists(Create<'a>),
    /// Delete a subtree if it exists; only inside a multi.
    RemoveRecursive {
        /// The path of its root.
        path: Option<&'a str>,
        /// The most nodes to delete, including the root.
        limit: u32,
    },
    /// An atomic batch of creates, deletes, setData and checks.
    Multi(Vec<Request<'a>>),
    /// A multi whose body cannot be decoded. Unlike other undecodable requests, it consumes a zxid in ZooKeeper.
    MultiUndecodable,
    /// Create a session. Its id is the session in the `PrepContext`.
    CreateSession {
        /// Negotiated timeout.
        timeout_ms: i32,
        /// The hash of its secret password, or `None` for the computed one.
        password_hash: Option<PasswordHash>,
    },
    /// Close the session in the `PrepContext`, at its client's request or on expiry.
    CloseSession,
    /// Delete a container or TTL node that is due. Sent by the reaper.
    DeleteContainer {
        /// The node's path.
        path: &'a str,
    },
    /// Change the ensemble's membership.
    Reconfig {
        /// The new content of `/zookeeper/config`. `None` on a standalone server, which rejects the request.
        text: Option<&'a str>,
    },
    /// A request that was already rejected. It still needs an error transaction, because the member that serves the
    /// client is waiting for one.
    Refused(Code),
}

impl Request<'_> {
    /// Returns whether the request creates an ephemeral if it succeeds, directly or inside a multi.
    pub fn makes_ephemeral(&self) -> bool {
        match self {
            Request::Create(create) | Request::CreateIfNotExists(create) => create.is_ephemeral(),
            Request::Multi(ops) => ops.iter().any(Request::makes_ephemeral),
            _ => false,
        }
    }
}

/// Any of the four creates: opcode, flags and TTL as sent. Together they decide the kind of node.
#[derive(Clone, PartialEq, Debug)]
pub struct Create<'a> {
    /// The opcode.
    pub kind: CreateKind,
    /// The path, without the sequential suffix.
    pub path: Option<&'a str>,
    /// The data. Null differs from empty.
    pub data: Option<&'a [u8]>,
    /// The list before fix-up; `None` is a null vector.
    pub acl: Option<Vec<AclEntry<'a>>>,
    /// The create mode. Valid values are 0 to 6.
    pub flags: i32,
    /// The TTL in milliseconds, or -1 for opcodes without this field.
    pub ttl: i64,
}

impl Create<'_> {
    /// Returns whether the flags request a sequential suffix.
    pub(crate) fn is_sequential(&self) -> bool {
        mode::is_sequential(self.flags)
    }

    /// Returns whether the opcode and flags request an ephemeral node.
    pub fn is_ephemeral(&self) -> bool {
        mode::is_ephemeral(self.flags) && matches!(self.kind, CreateKind::Create | CreateKind::Create2)
    }
}

/// One of the four create opcodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CreateKind {
    /// Opcode 1. The reply contains only the path.
    Create,
    /// Opcode 15. The reply contains path and stat, as for the next two.
    Create2,
    /// Opcode 19.
    Container,
    /// Opcode 21.
    Ttl,
}

impl CreateKind {
    /// Returns the opcode, which is also the record type.
    pub const fn to_wire(self) -> i32 {
        match self {
            CreateKind::Create => 1,
            CreateKind::Create2 => 15,
            CreateKind::Container => 19,
            CreateKind::Ttl => 21,
        }
    }
}

/// The session id of the server's own requests, such as the reaper's.
pub const SERVER: SessionId = SessionId::NONE;

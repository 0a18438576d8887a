//! ACL entries and lists, and the client identities that they are checked against.
//!
//! `scheme::Schemes::fix_up` turns a request's `AclEntry`s into an `AclList`, which is immutable and shared from then
//! on. As in ZooKeeper, lists with the same entries in a different order are not equal.
//!
//! Schemes are interpreted in `scheme`, and equal lists are deduplicated in `acl_table`.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use core::ops::Deref;

/// Permission bits. Unknown bits are stored and returned unchanged, and grant nothing.
pub mod perms {
    /// Read data, children and stat, and receive notifications.
    pub const READ: i32 = 1;
    /// Set data.
    pub const WRITE: i32 = 2;
    /// Create a child.
    pub const CREATE: i32 = 4;
    /// Delete a child.
    pub const DELETE: i32 = 8;
    /// Set the ACL, and see digests unmasked.
    pub const ADMIN: i32 = 16;
    /// All of the above.
    pub const ALL: i32 = 31;
    /// The letter of each permission, in the conventional order.
    pub const LETTERS: [(i32, char); 5] = [(CREATE, 'c'), (DELETE, 'd'), (READ, 'r'), (WRITE, 'w'), (ADMIN, 'a')];
}

/// Formats permission bits as letters, such as `cdrwa`.
pub fn letters(perms: i32) -> String {
    perms::LETTERS
        .iter()
        .filter(|(bit, _)| perms & bit != 0)
        .map(|(_, letter)| letter)
        .collect()
}

/// One ACL entry: grants permissions to an id.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Acl {
    /// Permission bits.
    pub perms: i32,
    /// The scheme that defines the meaning of `id`.
    pub scheme: Box<str>,
    /// The grantee, in the scheme's format.
    pub id: Box<str>,
}

impl Acl {
    /// Creates an entry.
    pub fn new(perms: i32, scheme: &str, id: &str) -> Acl {
        Acl {
            perms,
            scheme: scheme.into(),
            id: id.into(),
        }
    }

    /// Returns the entry as a request would send it.
    pub(crate) fn as_entry(&self) -> AclEntry<'_> {
        AclEntry {
            perms: self.perms,
            scheme: Some(&self.scheme),
            id: Some(&self.id),
        }
    }

    /// Returns whether the entry is for `world:anyone`.
    pub fn is_anyone(&self) -> bool {
        &*self.scheme == "world" && &*self.id == "anyone"
    }
}

/// An unvalidated ACL entry, borrowed from a request frame. Its strings may be null.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct AclEntry<'a> {
    /// Permission bits.
    pub perms: i32,
    /// Name of the scheme.
    pub scheme: Option<&'a str>,
    /// The grantee, in the scheme's format.
    pub id: Option<&'a str>,
}

/// An immutable list, shared by every node, record and change that uses it.
#[derive(Clone, Eq, Debug)]
pub struct AclList(Arc<[Acl]>);

impl AclList {
    /// Creates a list from `entries`.
    pub fn new(entries: &[Acl]) -> AclList {
        AclList(Arc::from(entries))
    }

    /// Returns a list that grants `perms` to `world:anyone`.
    pub fn anyone(perms: i32) -> AclList {
        AclList(Arc::from([Acl::new(perms, "world", "anyone")]))
    }

    /// Returns the placeholder for a list that is not known yet. It grants nothing. A request cannot set it, because
    /// its scheme is empty.
    pub(crate) fn missing() -> AclList {
        AclList(Arc::from([Acl::new(0, "", "missing")]))
    }

    /// Returns the list that grants all permissions to everyone. In ZooKeeper's files, a null list and key -1 mean this
    /// list.
    pub fn open() -> AclList {
        AclList::anyone(perms::ALL)
    }

    /// Returns whether this is the [open](AclList::open) list.
    #[inline]
    pub fn is_open(&self) -> bool {
        matches!(&**self, [entry] if entry.perms == perms::ALL && entry.is_anyone())
    }

    /// Returns whether nothing else refers to this list.
    pub(crate) fn is_unique(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }

    /// Returns whether the list consists of exactly these `entries`, in this order.
    pub(crate) fn has_entries(&self, entries: &[AclEntry<'_>]) -> bool {
        self.len() == entries.len() && self.iter().map(Acl::as_entry).eq(entries.iter().copied())
    }
}

impl From<alloc::vec::Vec<Acl>> for AclList {
    fn from(entries: alloc::vec::Vec<Acl>) -> AclList {
        AclList(Arc::from(entries))
    }
}

impl Deref for AclList {
    type Target = [Acl];

    fn deref(&self) -> &[Acl] {
        &self.0
    }
}

impl PartialEq for AclList {
    fn eq(&self, other: &AclList) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0 == other.0
    }
}

/// A connection's identity in one scheme. A connection can have several, and always has an `ip` identity.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Identity {
    /// Name of the scheme; `super` passes every check.
    pub scheme: Box<str>,
    /// The id, in the scheme's format.
    pub id: Box<str>,
}

impl Identity {
    /// Creates an identity.
    pub fn new(scheme: &str, id: &str) -> Identity {
        Identity {
            scheme: scheme.into(),
            id: id.into(),
        }
    }
}

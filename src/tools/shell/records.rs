//! The form in which `cp`, `mv`, `export` and `import` transfer a znode: its relative path, data, ACL and kind.
//!
//! `json` converts it to and from a line of an exported file, and `file` reads such lines. `writing` creates batches of
//! records on an ensemble: `existing` reads what is already there, and `task` chooses the requests for one record.
//! `counter` reads the sequence counter that goes with a record.

mod counter;
mod existing;
mod file;
mod json;
mod task;
mod writing;

use std::fmt;

use client::CreateMode;
use client::internal::walk::{Visit, Walk};
use output::errln;
use proto::record::{Acl, CreateRequest, CreateTtlRequest, MultiOp};
use tree::owner::Owner;

use crate::failure::CliError;
use crate::session::ZnodeLocation;
use counter::next_sequence;
pub(super) use file::{ExportedLines, ReadError};
pub(super) use json::ExportedLine;
pub use json::{RecordError, fuzz_exported};
pub(super) use task::{UnwrittenZnode, WriteCounts, set_acl};
pub(super) use writing::RecordWriter;

/// The create flags of a TTL znode, which [`CreateMode`] does not have.
pub(super) const TTL_FLAGS: i32 = 5;
/// What a server returns instead of a password hash that the client may not see.
const HIDDEN_HASH: &str = "x";

/// The digest user of [staged ACL entries](crate::staged_acl).
pub(super) const STAGING_USER: &str = "ringkeeper-copy";

/// The kind of a znode, which determines when the server deletes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ZnodeKind {
    /// Never deleted automatically.
    Persistent,
    /// Deleted after its last child is deleted.
    Container,
    /// Deleted when it has no children and has not changed for this many ms.
    Ttl(i64),
}

impl ZnodeKind {
    /// Returns the kind that `owner` stands for, or `None` for an ephemeral znode.
    pub(super) fn from_owner(owner: Owner) -> Option<ZnodeKind> {
        match owner {
            Owner::None => Some(ZnodeKind::Persistent),
            Owner::Container => Some(ZnodeKind::Container),
            Owner::Ttl(ttl_ms) => Some(ZnodeKind::Ttl(ttl_ms)),
            Owner::Session(_) => None,
        }
    }
}

impl fmt::Display for ZnodeKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ZnodeKind::Persistent => f.write_str("a persistent znode"),
            ZnodeKind::Container => f.write_str("a container"),
            ZnodeKind::Ttl(ttl_ms) => write!(f, "a znode with a TTL of {ttl_ms} ms"),
        }
    }
}

/// A znode, independent of its location in a tree.
#[derive(Clone, Debug, PartialEq)]
pub struct ZnodeRecord {
    /// The path relative to the subtree's root, with a leading slash. Empty for the root itself.
    pub path: String,
    /// The data, or `None` if it is null.
    pub data: Option<Vec<u8>>,
    /// The znode's ACL.
    pub acl: Vec<Acl<'static>>,
    /// Whether the znode is persistent, a container or has a TTL. If the source does not tell, a new znode is
    /// persistent, and an existing one keeps its kind.
    pub kind: Option<ZnodeKind>,
}

/// A record, and what a copy must know about the znode's children.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct CopiedZnode {
    pub record: ZnodeRecord,
    /// The number of the next sequential child, if it must be preserved.
    pub next_sequence: Option<u32>,
    /// The number of the znode's children. It is 0 after parsing an exported line, which does not store it. `import`
    /// then sets it by counting the children's lines in the file.
    pub children: usize,
}

impl CopiedZnode {
    /// Converts a visited znode like [`ZnodeRecord::from_visit`], and adds its counters. `from` is the root of the
    /// walk.
    pub(crate) fn from_visit(from: &ZnodeLocation, visit: Visit) -> Result<Option<CopiedZnode>, CliError> {
        let next_sequence = next_sequence(from, &visit);
        let children = visit.child_count();
        let record = ZnodeRecord::from_visit(visit)?;
        Ok(record.map(|record| CopiedZnode {
            record,
            next_sequence,
            children,
        }))
    }
}

impl ZnodeRecord {
    /// Converts a visited znode to a record. Returns `None` for an ephemeral znode, which belongs to its session.
    ///
    /// # Errors
    /// The server has masked part of the ACL.
    pub(crate) fn from_visit(mut visit: Visit) -> Result<Option<ZnodeRecord>, CliError> {
        if let Owner::Session(_) = visit.owner() {
            return Ok(None);
        }

        visit.acl.retain(|entry| !is_staged(entry));
        if visit.acl.iter().any(is_hidden) {
            let path = if visit.path.is_empty() {
                "the top node"
            } else {
                &visit.path
            };
            return Err(format!("the ACL of {path} is hidden: authenticate as a user with admin permission").into());
        }

        Ok(Some(ZnodeRecord {
            path: visit.path,
            data: visit.data,
            acl: visit.acl,
            kind: visit.kind.and_then(ZnodeKind::from_owner),
        }))
    }

    /// Returns whether the ACL gives these permissions to all clients.
    pub(super) fn grants_anyone(&self, perms: i32) -> bool {
        self.acl
            .iter()
            .any(|entry| entry.id == Acl::open().id && entry.perms & perms == perms)
    }

    fn create(&self, path: String) -> MultiOp<'_> {
        let path = Some(path.into());
        let data = self.data.as_deref();
        let acl = Some(self.acl.clone());
        match self.kind.unwrap_or(ZnodeKind::Persistent) {
            ZnodeKind::Persistent => MultiOp::Create(CreateRequest {
                path,
                data,
                acl,
                flags: CreateMode::Persistent as i32,
            }),
            ZnodeKind::Container => MultiOp::CreateContainer(CreateRequest {
                path,
                data,
                acl,
                flags: CreateMode::Container as i32,
            }),
            ZnodeKind::Ttl(ttl_ms) => MultiOp::CreateTtl(CreateTtlRequest {
                path,
                data,
                acl,
                flags: TTL_FLAGS,
                ttl_ms,
            }),
        }
    }

    /// Returns the operation that creates this znode below `root` in a multi.
    pub fn op(&self, root: &str) -> MultiOp<'_> {
        self.create(format!("{root}{}", self.path))
    }
}

/// Warns if the walk of a copy's source has met a server that hides containers and TTLs.
pub(super) fn warn_of_hidden_kinds(from: &ZnodeLocation, walk: &Walk) {
    if walk.has_unknown_kind() {
        errln!(
            "warning: if {} has containers or znodes with a TTL, their copies are persistent. Its server does not report \
             these kinds, because it runs ZooKeeper, an older Ringkeeper or another program",
            from.name("")
        );
    }
}

/// Returns whether a copy has added this entry, which is not part of the znode's final ACL.
pub(super) fn is_staged(entry: &Acl<'_>) -> bool {
    digest_id(entry).is_some_and(|(user, _)| user == STAGING_USER)
}

/// Returns whether the server has masked the entry's password hash. It reveals hashes only to clients that may change
/// the ACL.
pub(super) fn is_hidden(entry: &Acl<'_>) -> bool {
    digest_id(entry).is_some_and(|(_, hash)| hash == HIDDEN_HASH)
}

/// Returns the user and the password hash of a `digest` entry.
fn digest_id<'a>(entry: &'a Acl<'_>) -> Option<(&'a str, &'a str)> {
    if entry.id.scheme.as_deref() != Some("digest") {
        return None;
    }
    entry.id.id.as_deref()?.rsplit_once(':')
}

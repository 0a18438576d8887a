//! The results of reads that a cache has not published yet.

use std::collections::BTreeMap;

use client::Znode;

/// The results of some reads, which are published together.
#[derive(Default)]
pub(super) struct Batch {
    pub znodes: BTreeMap<String, ZnodeState>,
    /// Whether the batch has all znodes of the subtree.
    pub is_full: bool,
    /// Whether the subtree was in exactly the resulting state at some time.
    pub is_consistent: bool,
}

/// The result of reading one znode.
pub(super) enum ZnodeState {
    Present(Znode),
    Absent,
    /// The ACL does not allow the read.
    Denied,
}

impl ZnodeState {
    /// Returns whether the ACL did not allow the read.
    pub(crate) fn is_denied(&self) -> bool {
        matches!(self, ZnodeState::Denied)
    }

    /// Returns the znode, if it exists and could be read.
    pub(crate) fn into_znode(self) -> Option<Znode> {
        if let ZnodeState::Present(znode) = self {
            Some(znode)
        } else {
            None
        }
    }
}

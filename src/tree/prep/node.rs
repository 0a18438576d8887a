//! Prepares operations on one existing node: delete, setData, setACL, check, reconfig and deleteContainer.
//!
//! The checks run in ZooKeeper's order (`PrepRequestProcessor.pRequest2Txn`), and the first failure is returned.

use bytes::Bytes;

use crate::acl::{AclEntry, perms};
use crate::code::Code;
use crate::digest;
use crate::node_hashes::{ChangedNode, NodeHashes};
use crate::overlay::{NodeState, PendingAcl};
use crate::owner::Owner;
use crate::path;
use crate::prep::{Prep, PrepContext, is_special};
use crate::tree::{CONFIG, CONFIG_VERSION, Tree, short_hash};
use crate::txn::{SetDataTxn, TxnOp, data_for_txn};

/// A node's path, and its state just before the request being prepared.
pub(crate) struct PreparedNode<'p> {
    pub(crate) path: &'p str,
    /// The tree's hash of the path.
    pub(crate) hash: u64,
    pub(crate) state: NodeState,
}

impl PreparedNode<'_> {
    /// Describes the node for the transaction that gives it the digest `digest`. Returns `None` if its id is unknown.
    pub(crate) fn changed(&self, digest: u64) -> Option<ChangedNode> {
        Some(ChangedNode {
            id: self.state.id?,
            hash: short_hash(self.hash),
            digest,
        })
    }
}

impl Prep {
    pub(crate) fn delete(
        &mut self,
        tree: &Tree,
        cx: &PrepContext<'_>,
        path: Option<&str>,
        version: i32,
    ) -> Result<TxnOp, Code> {
        cx.standing.check()?;
        let path = path.ok_or(Code::MarshallingError)?;
        let parent_path = deletable_parent(path)?;
        let parent = self.lookup(tree, parent_path).ok_or(Code::NoNode)?;
        cx.allow(tree, &parent.state, perms::DELETE)?;
        let node = self.lookup(tree, path).ok_or(Code::NoNode)?;
        next_version(node.state.stat.version, version)?;
        if node.state.child_count > 0 {
            return Err(Code::NotEmpty);
        }
        self.record_delete(tree, cx, parent, node);
        Ok(TxnOp::Delete { path: path.into() })
    }

    /// Prepares a deletion by the reaper, without session or ACL checks.
    pub(crate) fn delete_container(&mut self, tree: &Tree, cx: &PrepContext<'_>, path: &str) -> Result<TxnOp, Code> {
        let parent_path = deletable_parent(path)?;
        let node = self.lookup(tree, path).ok_or(Code::NoNode)?;
        if node.state.child_count > 0 {
            return Err(Code::NotEmpty);
        }
        if let Owner::Session(_) = tree.options().owners.classify(node.state.stat.ephemeral_owner) {
            return Err(Code::BadVersion);
        }
        let parent = self.lookup(tree, parent_path).ok_or(Code::NoNode)?;
        self.record_delete(tree, cx, parent, node);
        Ok(TxnOp::DeleteContainer { path: path.into() })
    }

    /// Records a delete in the overlay and the digest.
    pub(crate) fn record_delete(
        &mut self,
        tree: &Tree,
        cx: &PrepContext<'_>,
        parent: PreparedNode<'_>,
        node: PreparedNode<'_>,
    ) {
        let mut after = parent.state.clone();
        after.child_count = after
            .child_count
            .checked_sub(1)
            .expect("the node is a child of its parent");
        after.stat.pzxid = after.stat.pzxid.max(cx.zxid.to_wire());
        self.record_change(tree, cx.zxid, &parent, after);
        self.subtract_digest(tree, &node);
        self.growth.resize(
            tree,
            node.path,
            node.state.stat.ephemeral_owner,
            Some(node.state.data_len),
            None,
        );
        self.overlay
            .put(tree.options().owners, node.path, node.hash, cx.zxid, None);
    }

    pub(crate) fn set_data(
        &mut self,
        tree: &Tree,
        cx: &PrepContext<'_>,
        path: Option<&str>,
        data: Option<&[u8]>,
        version: i32,
    ) -> Result<TxnOp, Code> {
        cx.standing.check()?;
        let path = valid(path)?;
        let node = self.lookup(tree, path).ok_or(Code::NoNode)?;
        cx.allow(tree, &node.state, perms::WRITE)?;
        let data_len = data.map_or(0, <[u8]>::len);
        if cx.settings.enforce_quota {
            tree.quota_check(path, data_len as i64 - node.state.data_len as i64, 0)?;
        }
        let version = next_version(node.state.stat.version, version)?;
        let mut after = node.state.clone();
        after.stat.version = version;
        after.stat.mzxid = cx.zxid.to_wire();
        after.stat.mtime = cx.time;
        after.data_len = data_len;
        self.growth.resize(
            tree,
            path,
            after.stat.ephemeral_owner,
            Some(node.state.data_len),
            Some(data_len),
        );
        if tree.options().digest && !digest::is_excluded(path) {
            after.content_crc = digest::content_crc(path, data);
        }
        let content_crc = after.content_crc;
        let digest = self.record_change(tree, cx.zxid, &node, after);
        self.hashes = Some(NodeHashes {
            path_hash: node.hash,
            content_crc,
            digest,
            changed: node.changed(digest),
        });
        let data = data.map(|data| data_for_txn(cx.frame, data));
        Ok(TxnOp::SetData(SetDataTxn {
            path: path.into(),
            data,
            version,
        }))
    }

    /// Prepares a reconfiguration, which requires WRITE on the configuration node.
    pub(crate) fn reconfig(&mut self, tree: &Tree, cx: &PrepContext<'_>, text: &str) -> Result<TxnOp, Code> {
        cx.standing.check()?;
        let node = self.lookup(tree, CONFIG).ok_or(Code::NoNode)?;
        cx.allow(tree, &node.state, perms::WRITE)?;
        let mut after = node.state.clone();
        after.stat.version = CONFIG_VERSION;
        after.stat.mzxid = cx.zxid.to_wire();
        after.stat.mtime = cx.time;
        after.data_len = text.len();
        self.record_change(tree, cx.zxid, &node, after);
        let data = Some(Bytes::copy_from_slice(text.as_bytes()));
        Ok(TxnOp::Reconfig(SetDataTxn {
            path: CONFIG.into(),
            data,
            version: CONFIG_VERSION,
        }))
    }

    pub(crate) fn set_acl(
        &mut self,
        tree: &Tree,
        cx: &PrepContext<'_>,
        path: Option<&str>,
        acl: Option<&[AclEntry<'_>]>,
        version: i32,
    ) -> Result<TxnOp, Code> {
        cx.standing.check()?;
        let path = valid(path)?;
        let acl = cx
            .settings
            .schemes
            .fix_up(tree, acl, cx.identities, &mut self.expansion_left)?;
        let node = self.lookup(tree, path).ok_or(Code::NoNode)?;
        cx.allow(tree, &node.state, perms::ADMIN)?;
        let version = next_version(node.state.stat.aversion, version)?;
        let mut after = node.state.clone();
        after.stat.aversion = version;
        after.acl = PendingAcl::List(acl.clone());
        self.growth.use_acl(tree, &acl, true);
        self.record_change(tree, cx.zxid, &node, after);
        Ok(TxnOp::SetAcl {
            path: path.into(),
            acl,
            version,
        })
    }

    pub(crate) fn check_version(
        &mut self,
        tree: &Tree,
        cx: &PrepContext<'_>,
        path: Option<&str>,
        version: i32,
    ) -> Result<TxnOp, Code> {
        cx.standing.check()?;
        let path = valid(path)?;
        let node = self.lookup(tree, path).ok_or(Code::NoNode)?;
        cx.allow(tree, &node.state, perms::READ)?;
        let version = next_version(node.state.stat.version, version)?;
        Ok(TxnOp::Check {
            path: path.into(),
            version,
        })
    }

    pub(crate) fn check_not_exists(
        &mut self,
        tree: &Tree,
        cx: &PrepContext<'_>,
        path: Option<&str>,
        version: i32,
    ) -> Result<TxnOp, Code> {
        match self.check_version(tree, cx, path, version) {
            Ok(_) => Err(Code::NodeExists),
            Err(Code::NoNode | Code::BadVersion) => valid(path).map(TxnOp::no_change),
            Err(code) => Err(code),
        }
    }
}

impl PrepContext<'_> {
    /// Checks that the ACL in `state` grants the connection one of the `wanted` permissions.
    pub(crate) fn allow(&self, tree: &Tree, state: &NodeState, wanted: i32) -> Result<(), Code> {
        let is_allowed = self.settings.schemes.allow(state.acl(tree), wanted, self.identities);
        if is_allowed { Ok(()) } else { Err(Code::NoAuth) }
    }
}

/// Validates a path. A null path is invalid too.
pub(super) fn valid(path: Option<&str>) -> Result<&str, Code> {
    path.filter(|path| path::validate(path).is_ok())
        .ok_or(Code::BadArguments)
}

/// Returns the parent of a path to delete, rejecting built-in nodes. The path is not otherwise validated.
fn deletable_parent(path: &str) -> Result<&str, Code> {
    match path::parent_of_unchecked(path) {
        Ok(parent) if !is_special(path) => Ok(parent),
        _ => Err(Code::BadArguments),
    }
}

/// Checks the expected version and returns the next one. Only -1 matches any version; other negative values do not.
fn next_version(current: i32, expected: i32) -> Result<i32, Code> {
    if expected != -1 && expected != current {
        return Err(Code::BadVersion);
    }
    Ok(current.wrapping_add(1))
}

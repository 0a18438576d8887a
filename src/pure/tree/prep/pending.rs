//! What the prepared but unapplied transactions will make of the tree.
//!
//! The `record_*` methods change this state exactly as applying the operation will change the tree. They make no
//! checks.
//!
//! Invariant: the overlay, the digest, the growth and the usage of quotas describe the same transactions. `roll_back`
//! removes the request that is being prepared from all four.

use ids::Zxid;

use super::growth::{Growth, Pool};
use super::quota::PendingUsage;
use super::{EXPANSION_MAX_BYTES, PrepContext, PrepSettings};
use crate::acl::{AclEntry, AclList};
use crate::built_in::CONFIG_VERSION;
use crate::code::Code;
use crate::index::short_hash;
use crate::node_hashes::{ChangedNode, DigestChange, NodeHashes};
use crate::overlay::{NodeState, Overlay, PendingAcl};
use crate::quota::usage::Usage;
use crate::scheme::Schemes;
use crate::tree::Tree;
use crate::txn::CreateTxn;
use crate::{acl_table, digest};

/// The changes of all prepared transactions that the tree has not applied.
#[derive(Debug, Default)]
pub(super) struct PendingState {
    overlay: Overlay,
    growth: Growth,
    usage: PendingUsage,
    /// The tree's digest after all prepared transactions.
    digest: u64,
    /// The hashes of the node that the last transaction creates or changes, if it affects a single node.
    hashes: Option<NodeHashes>,
    /// The remaining byte budget for expanding `auth` entries in the current request.
    expansion_left: usize,
    last_acl: Option<ValidAcl>,
}

/// A list that a request has sent exactly as it is stored. An application sends the same ACL with most of its creates,
/// and comparing it costs far less than validating and copying it again.
#[derive(Debug)]
struct ValidAcl {
    list: AclList,
    /// The schemes by which it is valid.
    schemes: Schemes,
}

/// A node's path, and its state just before the request being prepared.
pub(super) struct PreparedNode<'p> {
    path: &'p str,
    /// The tree's hash of the path.
    hash: u64,
    pub(super) state: NodeState,
}

impl PreparedNode<'_> {
    /// Describes the node for the transaction that has these `digests`. Returns `None` if its id is unknown.
    fn changed(&self, digests: DigestChange) -> Option<ChangedNode> {
        Some(ChangedNode {
            id: self.state.id?,
            hash: short_hash(self.hash),
            digests,
        })
    }
}

impl PendingState {
    /// Resets what belongs to a single request.
    pub(super) fn begin_request(&mut self, tree: &Tree, settings: &PrepSettings) {
        self.usage.set_enforced(settings.enforce_quota);
        self.expansion_left = EXPANSION_MAX_BYTES;
        self.hashes = None;
        if self.overlay.is_empty() {
            self.digest = tree.digest();
        }
    }

    /// Counts the current request as the pending transaction `zxid`.
    pub(super) fn commit(&mut self, zxid: Zxid) {
        self.growth.commit(zxid);
    }

    /// Cancels the changes of the current request, which has `zxid`.
    pub(super) fn roll_back(&mut self, zxid: Zxid, digest_before: u64) {
        self.overlay.roll_back(zxid);
        self.growth.forget_request();
        self.usage.roll_back(zxid);
        self.digest = digest_before;
        self.hashes = None;
    }

    /// Drops the changes up to `zxid`, which the tree has applied. Returns their number.
    #[inline]
    pub(super) fn expire(&mut self, zxid: Zxid) -> u64 {
        self.growth.expire(zxid);
        self.usage.expire(zxid);
        self.overlay.expire(zxid)
    }

    /// Returns the future states of the nodes that will change.
    #[inline]
    pub(super) fn overlay(&self) -> &Overlay {
        &self.overlay
    }

    /// Returns the tree's digest after all prepared transactions.
    pub(super) fn digest(&self) -> u64 {
        self.digest
    }

    /// Returns the hashes from the last create or setData of the current request.
    #[inline]
    pub(super) fn hashes(&self) -> Option<NodeHashes> {
        self.hashes
    }

    /// Returns by how many bytes the current request grows the tree so far.
    pub(super) fn request_growth_bytes(&self) -> i64 {
        self.growth.of_request()
    }

    /// Returns whether the current request keeps the tree within its memory limit, or does not grow it.
    pub(super) fn fits_in_memory(&mut self, tree: &Tree, cx: &PrepContext<'_>) -> bool {
        self.growth.fits(tree, cx.settings.data_limit_bytes)
    }

    /// Checks that a write which adds `added` at `path` keeps the hard limits of its quota, if those are enforced.
    #[inline]
    pub(super) fn check_quota(&mut self, tree: &Tree, path: &str, added: Usage) -> Result<(), Code> {
        self.usage.check(tree, path, added)
    }

    /// Looks up a node's state after all prepared transactions.
    pub(super) fn lookup<'p>(&self, tree: &Tree, path: &'p str) -> Option<PreparedNode<'p>> {
        let hash = tree.store().nodes().hash_of(path);
        let state = self.overlay.state(tree, path, hash)?;
        Some(PreparedNode { path, hash, state })
    }

    /// Returns whether a node exists after all prepared transactions.
    pub(super) fn exists(&self, tree: &Tree, path: &str) -> bool {
        let hash = tree.store().nodes().hash_of(path);
        self.overlay.exists(tree, path, hash)
    }

    /// Returns the list to store for a client's ACL, and charges its `auth` entries to the current request.
    pub(super) fn fix_up_acl(
        &mut self,
        tree: &Tree,
        cx: &PrepContext<'_>,
        acl: Option<&[AclEntry<'_>]>,
    ) -> Result<AclList, Code> {
        let schemes = &cx.settings.schemes;
        let requested = acl.unwrap_or_default();
        if let Some(last) = &self.last_acl
            && last.list.has_entries(requested)
            && last.schemes == *schemes
        {
            return Ok(last.list.clone());
        }

        let list = schemes.fix_up(tree, acl, cx.identities, &mut self.expansion_left)?;
        // The open list has a faster path in `fix_up`. A list with `auth` entries always differs from its request.
        if !tree.store().acls().is_open(&list) && list.has_entries(requested) {
            self.last_acl = Some(ValidAcl {
                list: list.clone(),
                schemes: schemes.clone(),
            });
        }
        Ok(list)
    }

    /// Lets the `auth` entries of the current request expand to `bytes` more.
    pub(super) fn allow_expansion(&mut self, bytes: usize) {
        self.expansion_left += bytes;
    }

    /// Records the create `txn`. `hash` is the tree's hash of its path.
    #[inline]
    pub(super) fn record_create(
        &mut self,
        tree: &Tree,
        cx: &PrepContext<'_>,
        parent: &PreparedNode<'_>,
        txn: &CreateTxn,
        hash: u64,
    ) {
        let mut parent_after = parent.state.clone();
        parent_after.child_count += 1;
        parent_after.next_child = txn.parent_cversion;
        // The tree's cversion saturates at its maximum, as in ZooKeeper.
        if txn.parent_cversion > parent_after.stat.cversion {
            parent_after.stat.cversion = txn.parent_cversion;
            parent_after.stat.pzxid = cx.zxid.to_wire();
        }
        let parent_digests = self.record_change(tree, cx.zxid, parent, parent_after);

        let state = created_state(tree, cx, txn);
        let owner = state.stat.ephemeral_owner;
        self.growth.resize(tree, &txn.path, owner, None, Some(state.data_len));
        let added = Usage::of_create(state.data_len);
        self.usage.record(tree, cx.zxid, &txn.path, added);
        if let PendingAcl::List(list) = &state.acl {
            self.growth.use_acl(tree, list, Pool::of_owner(tree, owner));
        }

        let content_crc = state.content_crc;
        let digest = self.record_state(tree, cx.zxid, &txn.path, hash, state);
        self.hashes = Some(NodeHashes {
            path_hash: hash,
            content_crc,
            digest,
            changed: parent.changed(parent_digests),
        });
    }

    /// Records that `node`, a child of `parent`, is deleted.
    pub(super) fn record_delete(
        &mut self,
        tree: &Tree,
        zxid: Zxid,
        parent: &PreparedNode<'_>,
        node: &PreparedNode<'_>,
    ) {
        let mut parent_after = parent.state.clone();
        parent_after.child_count = parent_after
            .child_count
            .checked_sub(1)
            .expect("the node is a child of its parent");
        parent_after.stat.pzxid = parent_after.stat.pzxid.max(zxid.to_wire());
        self.record_change(tree, zxid, parent, parent_after);

        let owner = node.state.stat.ephemeral_owner;
        self.subtract_digest(tree, node);
        self.growth
            .resize(tree, node.path, owner, Some(node.state.data_len), None);
        let added = Usage::of_delete(node.state.data_len);
        self.usage.record(tree, zxid, node.path, added);
        self.overlay
            .put(tree.options().owners, node.path, node.hash, zxid, None);
    }

    /// Records that `node` gets `data` and the new `version`.
    #[inline]
    pub(super) fn record_set_data(
        &mut self,
        tree: &Tree,
        cx: &PrepContext<'_>,
        node: &PreparedNode<'_>,
        data: Option<&[u8]>,
        version: i32,
    ) {
        let old_len = node.state.data_len;
        let new_len = data.map_or(0, <[u8]>::len);
        let owner = node.state.stat.ephemeral_owner;
        self.growth.resize(tree, node.path, owner, Some(old_len), Some(new_len));
        let added = Usage::of_resize(old_len, new_len);
        self.usage.record(tree, cx.zxid, node.path, added);

        let mut after = node.state.clone();
        after.stat.version = version;
        after.stat.mzxid = cx.zxid.to_wire();
        after.stat.mtime = cx.time;
        after.data_len = new_len;
        if has_digest(tree, node.path) {
            after.content_crc = tree.store().digester().content_crc(node.path, data);
        }

        let content_crc = after.content_crc;
        let digests = self.record_change(tree, cx.zxid, node, after);
        self.hashes = Some(NodeHashes {
            path_hash: node.hash,
            content_crc,
            digest: digests.after,
            changed: node.changed(digests),
        });
    }

    /// Records that the configuration node gets `text`. The digest and the memory limit ignore that node.
    pub(super) fn record_reconfig(&mut self, tree: &Tree, cx: &PrepContext<'_>, node: &PreparedNode<'_>, text: &str) {
        let mut after = node.state.clone();
        after.stat.version = CONFIG_VERSION;
        after.stat.mzxid = cx.zxid.to_wire();
        after.stat.mtime = cx.time;
        after.data_len = text.len();
        self.record_change(tree, cx.zxid, node, after);
    }

    /// Records that `node` gets `acl` and the new `aversion`.
    pub(super) fn record_set_acl(
        &mut self,
        tree: &Tree,
        zxid: Zxid,
        node: &PreparedNode<'_>,
        acl: &AclList,
        aversion: i32,
    ) {
        let mut after = node.state.clone();
        after.stat.aversion = aversion;
        after.acl = PendingAcl::List(acl.clone());

        self.growth.use_acl(tree, acl, Pool::Reserve);
        self.record_change(tree, zxid, node, after);
    }

    /// Records that `node` changes to the state `after`. Returns its old and its new digest.
    #[inline]
    fn record_change(&mut self, tree: &Tree, zxid: Zxid, node: &PreparedNode<'_>, after: NodeState) -> DigestChange {
        DigestChange {
            before: self.subtract_digest(tree, node),
            after: self.record_state(tree, zxid, node.path, node.hash, after),
        }
    }

    /// Puts a node's new state into the overlay, and adds its digest to the pending one. Returns the node's digest.
    #[inline]
    fn record_state(&mut self, tree: &Tree, zxid: Zxid, path: &str, hash: u64, state: NodeState) -> u32 {
        let digest = digest_of(tree, path, &state);
        self.digest = self.digest.wrapping_add(digest.into());

        let state = Some(NodeState {
            digest: Some(digest),
            ..state
        });
        self.overlay.put(tree.options().owners, path, hash, zxid, state);
        digest
    }

    /// Subtracts a node that is changed or deleted from the pending digest. Returns the node's digest.
    fn subtract_digest(&mut self, tree: &Tree, node: &PreparedNode<'_>) -> u32 {
        let digest = match node.state.digest {
            Some(digest) => digest,
            None => digest_of(tree, node.path, &node.state),
        };
        self.digest = self.digest.wrapping_sub(digest.into());
        digest
    }
}

/// Returns the state of the node that `txn` creates.
fn created_state(tree: &Tree, cx: &PrepContext<'_>, txn: &CreateTxn) -> NodeState {
    let data = txn.data.as_deref();
    let content_crc = if has_digest(tree, &txn.path) {
        tree.store().digester().content_crc(&txn.path, data)
    } else {
        0
    };

    // Refer to the open list by id, which every table has, to avoid touching its reference count.
    let acl = if tree.store().acls().is_open(&txn.acl) {
        PendingAcl::Table(acl_table::OPEN)
    } else {
        PendingAcl::List(txn.acl.clone())
    };

    NodeState {
        id: None,
        stat: txn.stat(tree.options().owners, cx.session, cx.zxid.to_wire(), cx.time),
        next_child: 0,
        child_count: 0,
        data_len: data.map_or(0, <[u8]>::len),
        content_crc,
        digest: None,
        acl,
    }
}

/// Returns whether the tree's digest covers the node at `path`.
#[inline]
fn has_digest(tree: &Tree, path: &str) -> bool {
    tree.options().digest && !digest::is_excluded(path)
}

fn digest_of(tree: &Tree, path: &str, state: &NodeState) -> u32 {
    if has_digest(tree, path) {
        tree.store().digester().node(state.content_crc, &state.stat)
    } else {
        0
    }
}

//! The nodes of a tree with everything that is derived from them, and the primitive changes to them.
//!
//! Only `apply`, the quotas and the loader change nodes. The store does not check permissions or versions, which `prep`
//! has already done.
//!
//! Invariant: after each method, the digest is the sum over all nodes, the sizes and owner sets match the nodes, and
//! each node holds one reference to its ACL list. Every change goes through `before_change`, so that a snapshot or a
//! read view keeps the old image.

pub(crate) mod hierarchy;
pub(crate) mod lent;
mod moves;
pub(crate) mod owned;
mod readers;
pub(crate) mod sizes;

use alloc::boxed::Box;

use bytes::Bytes;

use crate::acl::{AclList, perms};
use crate::acl_table::{self, AclTable};
use crate::digest::Digester;
use crate::index::short_hash;
use crate::listing::Listings;
use crate::node_hashes::{ChangedNode, DigestChange, NodeHasher, NodeHashes};
use crate::options::TreeOptions;
use crate::read_view::saved::{Aspect, SavedNodes};
use crate::snapshot::run::SnapshotRun;
use crate::stat::{Stat, StatPersisted};
use crate::znode::{Node, NodeId, ROOT};
use crate::{built_in, digest, path};
use hierarchy::Hierarchy;
use lent::LentValues;
use owned::OwnedNodes;
use sizes::Sizes;

/// The nodes of a tree.
#[derive(Clone, Debug)]
pub(crate) struct NodeStore {
    nodes: Hierarchy,
    acls: AclTable,
    owned: OwnedNodes,
    sizes: Sizes,
    digest: u64,
    digester: Digester,
    options: TreeOptions,
    snapshot: Option<Box<SnapshotRun>>,
    listings: Listings,
    views: SavedNodes,
    lent: LentValues,
}

/// A node about to be attached.
pub(crate) struct NewNode<'a> {
    pub(crate) path: &'a str,
    pub(crate) hashes: NodeHashes,
    pub(crate) data: NewData<'a>,
    /// An ACL id. The node takes over the caller's reference.
    pub(crate) acl: u32,
    pub(crate) stat: StatPersisted,
}

/// The data that a node is about to get.
#[derive(Clone, Copy)]
pub(crate) struct NewData<'a> {
    bytes: Option<&'a [u8]>,
    /// The same data in an allocation that the node can keep, if the data is large.
    shared: Option<&'a Bytes>,
}

impl<'a> NewData<'a> {
    /// Wraps data that the node must copy.
    #[inline]
    pub(crate) fn copied(bytes: Option<&'a [u8]>) -> NewData<'a> {
        NewData { bytes, shared: None }
    }

    /// Wraps a transaction's data, which the node shares if it is large.
    #[inline]
    pub(crate) fn shared(shared: Option<&'a Bytes>) -> NewData<'a> {
        NewData {
            bytes: shared.map(|data| &data[..]),
            shared,
        }
    }

    /// Returns the length of the data, which is 0 for null.
    #[inline]
    pub(crate) fn len(self) -> usize {
        self.bytes.map_or(0, <[u8]>::len)
    }
}

impl NodeStore {
    /// Creates a store with only the built-in nodes. `seed` keys the hashes of paths and ACL lists.
    pub(crate) fn new(seed: u64, options: TreeOptions) -> NodeStore {
        let zero = StatPersisted::default();
        let mut root = Node::new("", Some(b""), None, &zero);
        let digester = Digester::default();
        root.content_crc = digester.content_crc(path::ROOT, Some(b""));

        let mut store = NodeStore {
            sizes: Sizes::of_root(&root),
            nodes: Hierarchy::new(seed, root),
            acls: AclTable::new(seed),
            owned: OwnedNodes::default(),
            digest: 0,
            digester,
            options,
            snapshot: None,
            listings: Listings::default(),
            views: SavedNodes::default(),
            lent: LentValues::default(),
        };
        store.digest = store.digest_of(ROOT).into();

        store.add_built_in(built_in::ZOOKEEPER, acl_table::OPEN, zero);
        store.add_built_in(path::QUOTA_ROOT, acl_table::OPEN, zero);
        // ZooKeeper sets the configuration node's ACL with the version -1, which it then stores.
        let read_only = store.acls.intern(&AclList::anyone(perms::READ));
        store.add_built_in(built_in::CONFIG, read_only, StatPersisted { aversion: -1, ..zero });
        store
    }

    fn add_built_in(&mut self, node_path: &str, acl: u32, stat: StatPersisted) {
        let parent = self
            .nodes
            .find(path::parent(node_path))
            .expect("built-in parents come first");
        let node = NewNode {
            path: node_path,
            hashes: self.hasher().node(node_path, Some(b""), &stat),
            data: NewData::copied(Some(b"")),
            acl,
            stat,
        };
        self.attach(parent, node);
    }

    /// Returns the nodes, for lookups by path.
    #[inline]
    pub(crate) fn nodes(&self) -> &Hierarchy {
        &self.nodes
    }

    /// Returns the node with this id, which must exist.
    #[inline]
    pub(crate) fn node(&self, id: NodeId) -> &Node {
        &self.nodes.slab()[id]
    }

    /// Returns a node's stat as clients see it.
    #[inline]
    pub(crate) fn stat(&self, id: NodeId) -> Stat {
        let node = self.node(id);
        let visible_owner = self.options.owners.visible_owner(node.owner);
        node.stat().to_stat(visible_owner, node.data_len(), node.child_count())
    }

    /// Returns the list that a node's ACL id refers to.
    #[inline]
    pub(crate) fn acl_of(&self, id: NodeId) -> &AclList {
        self.acls.list(self.node(id).acl)
    }

    /// Returns the distinct ACL lists.
    #[inline]
    pub(crate) fn acls(&self) -> &AclTable {
        &self.acls
    }

    /// Returns the ACL table, to acquire or release a reference that no node holds.
    #[inline]
    pub(crate) fn acls_mut(&mut self) -> &mut AclTable {
        &mut self.acls
    }

    /// Returns the sets of ephemerals, containers and TTL nodes.
    #[inline]
    pub(crate) fn owned(&self) -> &OwnedNodes {
        &self.owned
    }

    /// Returns the total sizes of the nodes.
    #[inline]
    pub(crate) fn sizes(&self) -> &Sizes {
        &self.sizes
    }

    /// Returns the sum of all nodes' digests.
    #[inline]
    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    /// Returns the digester, for computing the digests of future nodes.
    #[inline]
    pub(crate) fn digester(&self) -> &Digester {
        &self.digester
    }

    /// Returns the options that the store was created with.
    #[inline]
    pub(crate) fn options(&self) -> TreeOptions {
        self.options
    }

    /// Returns a hasher whose results this store accepts.
    #[inline]
    pub(crate) fn hasher(&self) -> NodeHasher {
        NodeHasher {
            seed: self.nodes.seed(),
            options: self.options,
        }
    }

    /// Returns a node's share of the digest, which is 0 if digests are disabled or exclude the node.
    pub(crate) fn digest_of(&self, id: NodeId) -> u32 {
        let node = self.node(id);
        if !self.options.digest || node.is_outside_digest() {
            return 0;
        }
        self.digester.node(node.content_crc, &node.stat())
    }

    /// Returns the existing node that prep found for a transaction, so that apply need not look it up. Returns `None`
    /// if prep found none, or if this store has no node with that id and path hash.
    pub(crate) fn changed_node(&self, hashes: Option<NodeHashes>) -> Option<ChangedNode> {
        let changed = hashes?.changed?;
        let node = self.nodes.slab().get(changed.id)?;
        (node.hash == changed.hash).then_some(changed)
    }

    /// Reserves room in the index for this many nodes.
    pub(crate) fn reserve(&mut self, nodes: usize) {
        self.nodes.reserve(nodes);
    }

    /// Links a node under its parent, and adds it to the index, the owner sets and all sums.
    pub(crate) fn attach(&mut self, parent: NodeId, new: NewNode<'_>) -> NodeId {
        self.save_for_views(parent, Aspect::Content);
        if self.views.has_views()
            && let Some(owner) = self.views.exposed_to(new.path, Aspect::Existence)
        {
            // The open views must keep seeing that the node does not exist.
            self.views.save(new.path, None, owner);
        }

        let (_, name) = path::split(new.path);
        let mut node = Node::new(name, new.data.bytes, new.data.shared, &new.stat);
        self.lent.on_stored(node.data());
        node.acl = new.acl;
        node.hash = short_hash(new.hashes.path_hash);
        node.content_crc = new.hashes.content_crc;
        if digest::is_excluded(new.path) {
            node.set_outside_digest();
        }
        let id = self.nodes.link(parent, node, new.path.len());

        let owner = self.options.owners.classify(new.stat.ephemeral_owner);
        self.owned.insert(owner, id, new.path);
        self.sizes.add(new.path, name.len(), new.data.len());
        self.digest = self.digest.wrapping_add(new.hashes.digest.into());

        if let Some(run) = &mut self.snapshot {
            run.exclude(id);
        }
        self.listings.on_attached(parent, id);
        id
    }

    /// Undoes [`NodeStore::attach`]. The node must have no children.
    pub(crate) fn detach(&mut self, id: NodeId, node_path: &str) -> Node {
        assert!(
            id != ROOT && self.node(id).child_count() == 0,
            "only a leaf can be removed"
        );
        self.begin_change(id, None);
        self.save_for_views(id, Aspect::Existence);
        self.save_for_views(self.node(id).parent, Aspect::Content);
        self.before_dropping_data(id);
        self.listings.on_detaching(self.nodes.slab(), id);

        let node = self.nodes.unlink(id);

        let owner = self.options.owners.classify(node.owner);
        self.owned.remove(owner, id, node_path);
        self.acls.release(node.acl);
        self.sizes.remove(node_path, &node);
        node
    }

    /// Runs `change` on a node's stat. `digests` are the node's old and new digest, if they are known.
    #[inline]
    pub(crate) fn change_stat(&mut self, id: NodeId, digests: Option<DigestChange>, change: impl FnOnce(&mut Node)) {
        self.begin_change(id, digests.map(|digests| digests.before));
        change(self.nodes.node_mut(id));
        self.end_change(id, digests.map(|digests| digests.after));
    }

    /// Replaces a node's data, and runs `change` on its stat. `hashes` are those of the result, if they are known.
    #[inline]
    pub(crate) fn change_data(
        &mut self,
        id: NodeId,
        node_path: &str,
        data: NewData<'_>,
        hashes: Option<&NodeHashes>,
        change: impl FnOnce(&mut Node),
    ) {
        let changed = hashes.and_then(|hashes| hashes.changed);
        self.begin_change(id, changed.map(|node| node.digests.before));
        self.before_dropping_data(id);

        let node = self.nodes.node_mut(id);
        self.sizes.resize(node, data.len());
        node.set_data(data.bytes, data.shared);
        self.lent.on_stored(node.data());
        if self.options.digest && !node.is_outside_digest() {
            node.content_crc = match hashes {
                Some(hashes) => hashes.content_crc,
                None => self.digester.content_crc(node_path, data.bytes),
            };
        }
        change(node);

        self.end_change(id, hashes.map(|hashes| hashes.digest));
    }

    /// Replaces a node's ACL, which the digest does not cover.
    pub(crate) fn replace_acl(&mut self, id: NodeId, acl: &AclList) {
        self.before_change(id);
        let new_id = self.acls.intern(acl);
        let old_id = core::mem::replace(&mut self.nodes.node_mut(id).acl, new_id);
        self.acls.release(old_id);
    }

    /// Overwrites a node's data without updating anything else, as faulty memory would.
    #[cfg(test)]
    pub(crate) fn corrupt_data(&mut self, id: NodeId, data: &[u8]) {
        self.nodes.node_mut(id).set_data(Some(data), None);
    }

    /// Saves the node's old image where it is needed, and subtracts the node from the digest.
    #[inline]
    fn begin_change(&mut self, id: NodeId, old_digest: Option<u32>) {
        self.before_change(id);
        self.digest = self.digest.wrapping_sub(self.known_or_digest_of(id, old_digest));
    }

    /// Adds the changed node to the digest.
    #[inline]
    fn end_change(&mut self, id: NodeId, new_digest: Option<u32>) {
        self.digest = self.digest.wrapping_add(self.known_or_digest_of(id, new_digest));
    }

    /// Returns a node's current digest, and computes it only if it is not `known` from prep.
    #[inline]
    fn known_or_digest_of(&self, id: NodeId, known: Option<u32>) -> u64 {
        debug_assert!(
            known.is_none_or(|digest| digest == self.digest_of(id)),
            "prep predicted another digest"
        );
        known.unwrap_or_else(|| self.digest_of(id)).into()
    }
}

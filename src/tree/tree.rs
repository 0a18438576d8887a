//! The `Tree` type (nodes, index, owners, sessions and digest) and its primitive mutations.
//!
//! Only `apply` and the loader call `attach`, `detach` and the setters. They do not check permissions or versions,
//! which `prep` has already done.
//!
//! Invariant: every change goes through `before_change`, so that a snapshot in progress keeps the old image. After each
//! operation, the digest is the sum over all nodes and all counts are accurate.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;

use bytes::Bytes;
use ids::{Epoch, SessionId, Zxid};

use crate::acl::{AclList, perms};
use crate::acl_table::{self, AclTable};
use crate::descendants::PendingCounts;
use crate::gaps::Gaps;
use crate::hash::{self, NumberMap, NumberSet};
use crate::idset::IdSet;
use crate::index::Index;
use crate::listing::open::Listings;
use crate::node_hashes::{ChangedNode, NodeHasher, NodeHashes};
pub use crate::options::TreeOptions;
use crate::owner::Owner;
use crate::path_cursor::{DEEP_PATH_LEN, PathCursor};
use crate::quota::paths::QuotaPaths;
use crate::read_view::saved::{SavedNode, SavedNodes};
use crate::snapshot::run::SnapshotRun;
use crate::stat::StatPersisted;
use crate::znode::{NONE, Node, NodeId, ROOT, Slab, write_path};
use crate::{digest, memory, path};

/// How a client has last resumed its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastResume {
    /// With the fence that has this zxid.
    Fenced(Zxid),
    /// Before this zxid, and without a fence. Only this copy of the tree knows of it.
    Unfenced(Zxid),
}

/// The replicated state, which results from applying all transactions in order.
///
/// A clone is an independent replica for another core. Large values remain shared.
#[derive(Clone, Debug)]
pub struct Tree {
    pub(crate) slab: Slab,
    pub(crate) index: Index,
    pub(crate) acls: AclTable,
    pub(crate) options: TreeOptions,
    pub(crate) sessions: BTreeMap<i64, i32>,
    /// The last resume of each open session by its client. Snapshots do not contain this.
    pub(crate) resumes: NumberMap<i64, LastResume>,
    /// The zxid of the snapshot from which the tree was loaded.
    pub(crate) loaded_zxid: Zxid,
    pub(crate) ephemerals: NumberMap<i64, Ephemerals>,
    /// The nodes in `ephemerals`, in an order in which a scan can resume.
    pub(crate) ephemeral_ids: IdSet,
    pub(crate) containers: IdSet,
    pub(crate) ttls: IdSet,
    pub(crate) quotas: QuotaPaths,
    pub(crate) last_zxid: Zxid,
    pub(crate) gaps: Gaps,
    pub(crate) snapshot: Option<Box<SnapshotRun>>,
    pub(crate) listings: Listings,
    pub(crate) saved: SavedNodes,
    /// The most recently created node with a long path. The next one is usually its sibling or child.
    deep_cursor: PathCursor,
    pending_counts: PendingCounts,
    pub(crate) seed: u64,
    digest: u64,
    pub(crate) digest_check: digest::DigestCheck,
    pub(crate) size_bytes: u64,
    /// The estimated memory of all nodes.
    pub(crate) nodes_bytes: u64,
    /// What the paths have in UTF-8 beyond their share of `size_bytes`.
    multibyte_bytes: u64,
    /// The length of the longest name that this tree has ever had.
    pub(crate) name_len_max: usize,
}

/// A node about to be attached.
pub(crate) struct NewNode<'a> {
    pub(crate) path: &'a str,
    pub(crate) hashes: NodeHashes,
    pub(crate) data: Option<&'a [u8]>,
    /// The same data in an allocation that the node can keep, if the data is large.
    pub(crate) shared: Option<&'a Bytes>,
    /// An ACL id. The node takes over the caller's reference.
    pub(crate) acl: u32,
    pub(crate) stat: StatPersisted,
}

/// The built-in nodes, which cannot be deleted.
pub(crate) const SPECIAL_PATHS: [&str; 4] = [path::ROOT, "/zookeeper", path::QUOTA_ROOT, CONFIG];
/// The path of the node that holds the ensemble's configuration.
pub const CONFIG: &str = "/zookeeper/config";

/// An ephemeral counts once for each this many bytes of its path. Closing its session copies the path several times.
const EPHEMERAL_PATH_UNIT_BYTES: usize = 128;

/// The fixed data version of the configuration node. The configuration's own version is part of its text.
pub(crate) const CONFIG_VERSION: i32 = -1;

/// The ephemerals of one session.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ephemerals {
    pub ids: NumberSet<NodeId>,
    /// The sum of [`ephemeral_weight`].
    weight: u64,
}

/// Returns how much an ephemeral counts towards the limit of its session.
pub(crate) fn ephemeral_weight(node_path: &str) -> u64 {
    node_path.len().div_ceil(EPHEMERAL_PATH_UNIT_BYTES) as u64
}

impl Tree {
    /// Creates a tree with only the built-in nodes. `seed` keys the path hash, so clients must not be able to predict
    /// it.
    pub fn new(seed: u64, options: TreeOptions) -> Tree {
        let mut tree = Tree {
            slab: Slab::new(),
            index: Index::new(),
            acls: AclTable::new(seed),
            options,
            sessions: BTreeMap::new(),
            resumes: NumberMap::default(),
            loaded_zxid: Zxid::ZERO,
            ephemerals: NumberMap::default(),
            ephemeral_ids: IdSet::default(),
            containers: IdSet::default(),
            ttls: IdSet::default(),
            quotas: QuotaPaths::default(),
            last_zxid: Zxid::ZERO,
            gaps: Gaps::default(),
            snapshot: None,
            listings: Listings::default(),
            saved: SavedNodes::default(),
            deep_cursor: PathCursor::default(),
            pending_counts: PendingCounts::default(),
            seed,
            digest: 0,
            digest_check: digest::DigestCheck::default(),
            size_bytes: 0,
            nodes_bytes: 0,
            multibyte_bytes: 0,
            name_len_max: 0,
        };
        tree.add_root();
        let zero = StatPersisted::default();
        for built_in in ["/zookeeper", path::QUOTA_ROOT] {
            tree.add_built_in(built_in, acl_table::OPEN, zero);
        }
        let read_only = tree.acls.intern(&AclList::anyone(perms::READ));
        tree.add_built_in(CONFIG, read_only, StatPersisted { aversion: -1, ..zero });
        tree
    }

    fn add_root(&mut self) {
        let mut root = Node::new("", Some(b""), None, &StatPersisted::default());
        root.content_crc = digest::content_crc(path::ROOT, Some(b""));
        self.nodes_bytes += memory::of_node(&root);
        let id = self.slab.insert(root);
        assert_eq!(id, ROOT, "the root comes first");
        // Java stores the root under both "" and "/", and counts the length of each.
        self.size_bytes += 1;
        self.digest_add(ROOT);
    }

    fn add_built_in(&mut self, node_path: &str, acl: u32, stat: StatPersisted) {
        let (parent, _) = path::split(node_path);
        let parent = self.find(parent).expect("built-in parents come first");
        let hashes = self.hasher().node(node_path, Some(b""), &stat);
        self.attach(
            parent,
            NewNode {
                path: node_path,
                hashes,
                data: Some(b""),
                shared: None,
                acl,
                stat,
            },
        );
    }

    /// Hash of a path, for [`Tree::find_hashed`].
    pub(crate) fn hash_of(&self, node_path: &str) -> u64 {
        hash::bytes(self.seed, node_path.as_bytes())
    }

    /// Finds the node at `node_path`. As in ZooKeeper, the empty string is the root.
    pub(crate) fn find(&self, node_path: &str) -> Option<NodeId> {
        self.find_hashed(node_path, self.hash_of(node_path))
    }

    pub(crate) fn find_hashed(&self, node_path: &str, path_hash: u64) -> Option<NodeId> {
        if node_path.len() <= 1 && (node_path.is_empty() || node_path == path::ROOT) {
            return Some(ROOT);
        }
        if node_path.len() < DEEP_PATH_LEN {
            return self.index.find(&self.slab, short_hash(path_hash), node_path, None);
        }
        let here = self.deep_cursor.find(&self.slab, node_path);
        here.or_else(|| {
            self.index
                .find(&self.slab, short_hash(path_hash), node_path, Some(&self.deep_cursor))
        })
    }

    /// Returns the zxid of the last applied transaction, including failed writes.
    pub fn last_zxid(&self) -> Zxid {
        self.last_zxid
    }

    /// Returns the tree digest, or 0 if digests are disabled.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// Returns the result of the latest comparison with a transaction's digest.
    pub fn digest_check(&self) -> digest::DigestCheck {
        self.digest_check
    }

    /// Returns whether any node from a leader's snapshot still lacks its ACL list. Such a node is inaccessible until
    /// the transaction that supplies the list is replayed.
    pub fn lacks_acls(&self) -> bool {
        self.acls.is_used(&AclList::missing())
    }

    /// Returns the number of nodes. ZooKeeper's `znode_count` is one more, because it stores the root under two names.
    pub fn node_count(&self) -> usize {
        self.slab.len() as usize
    }

    /// Returns the total length of all paths (in UTF-16 units) and data: ZooKeeper's `approximate_data_size`.
    pub fn approximate_data_size(&self) -> u64 {
        self.size_bytes
    }

    /// Returns the total length of all paths and data in bytes, as a snapshot stores them.
    pub fn stored_bytes(&self) -> u64 {
        self.size_bytes + self.multibyte_bytes
    }

    /// Returns the estimated memory of the distinct ACLs, which exceeds their length in a snapshot.
    pub fn acl_bytes(&self) -> u64 {
        self.acls.bytes()
    }

    /// Returns the estimated memory of the znodes, their index and their ACLs.
    #[inline]
    pub fn memory_bytes(&self) -> u64 {
        self.nodes_bytes + self.acls.bytes()
    }

    /// Returns the memory without everything that may exceed a limit: ephemerals, containers and ACLs. It visits those nodes.
    pub fn memory_bytes_without_reserve(&self) -> u64 {
        let sets = [&self.ephemeral_ids, &self.containers].into_iter();
        let ids = sets.flat_map(|set| core::iter::successors(set.next_from(0), |id| set.next_from(id + 1)));
        self.nodes_bytes - ids.map(|id| memory::of_node(&self.slab[id])).sum::<u64>()
    }

    /// Returns the number of ephemerals across all sessions.
    pub fn ephemeral_count(&self) -> usize {
        self.ephemeral_ids.len()
    }

    /// Returns how many ephemerals `session` has, in the units of [`PrepSettings::ephemerals_max`].
    ///
    /// [`PrepSettings::ephemerals_max`]: crate::prep::PrepSettings::ephemerals_max
    pub fn weighted_ephemerals_of(&self, session: SessionId) -> u64 {
        self.ephemerals.get(&session.to_i64()).map_or(0, |own| own.weight)
    }

    /// Returns all sessions and their timeouts in milliseconds, ordered by id.
    pub fn sessions(&self) -> impl ExactSizeIterator<Item = (SessionId, i32)> {
        self.sessions
            .iter()
            .map(|(&id, &timeout_ms)| (SessionId::new(id), timeout_ms))
    }

    /// Like [`Tree::sessions`], but skips the ids below `first`.
    pub fn sessions_from(&self, first: SessionId) -> impl Iterator<Item = (SessionId, i32)> {
        self.sessions
            .range(first.to_i64()..)
            .map(|(&id, &timeout_ms)| (SessionId::new(id), timeout_ms))
    }

    /// Returns whether a session was created by a transaction and has not been closed.
    pub fn has_session(&self, session: SessionId) -> bool {
        self.sessions.contains_key(&session.to_i64())
    }

    /// Returns how the session's client has last resumed it, unless that is older than the tree's snapshot.
    pub fn last_resume(&self, session: SessionId) -> Option<LastResume> {
        self.resumes.get(&session.to_i64()).copied()
    }

    /// Returns whether [`last_resume`](Tree::last_resume) knows of every fence after `zxid`.
    pub fn knows_resumes_after(&self, zxid: Zxid) -> bool {
        zxid >= self.loaded_zxid
    }

    /// Records that a session's client has resumed it before `zxid`, where no fence records that.
    pub fn note_resume(&mut self, session: SessionId, zxid: Zxid) {
        if self.has_session(session) {
            self.resumes.insert(session.to_i64(), LastResume::Unfenced(zxid));
        }
    }

    /// Returns each session that owns ephemerals, with their paths.
    pub fn ephemeral_owners(&self) -> impl Iterator<Item = (SessionId, impl Iterator<Item = String>)> {
        self.ephemerals
            .iter()
            .map(|(&session, own)| (SessionId::new(session), own.ids.iter().map(|&id| self.path_of(id))))
    }

    /// Returns the slot, owner and path of each ephemeral from slot `first` on. A node never changes its slot.
    pub fn ephemerals_from(&self, first: u32) -> impl Iterator<Item = (u32, SessionId, String)> {
        core::iter::successors(self.ephemeral_ids.next_from(first), |id| {
            self.ephemeral_ids.next_from(id + 1)
        })
        .map(|id| (id, SessionId::new(self.slab[id].owner), self.path_of(id)))
    }

    /// Returns the paths of the ephemerals of `session` that start with `prefix` (compared as strings, not by
    /// component).
    pub fn ephemerals_of(&self, session: SessionId, prefix: &str) -> impl Iterator<Item = String> {
        let ids = self.ephemerals.get(&session.to_i64()).map(|own| &own.ids);
        ids.into_iter()
            .flatten()
            .map(|&id| self.path_of(id))
            .filter(move |node_path| node_path.starts_with(prefix))
    }

    /// Returns the seed of the path hash.
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Returns the options that the tree was created with.
    pub fn options(&self) -> TreeOptions {
        self.options
    }

    /// Builds a node's path from its ancestors' names.
    pub(crate) fn path_of(&self, id: NodeId) -> String {
        let mut out = String::new();
        write_path(&self.slab, id, &mut out);
        out
    }

    /// Links a node under its parent, and adds it to the index, the owner sets and all sums.
    pub(crate) fn attach(&mut self, parent: NodeId, new: NewNode<'_>) -> NodeId {
        self.save_for_views(parent);
        if self.saved.has_views() && self.saved.needs(new.path) {
            self.saved.save(new.path, None);
        }
        let (_, name) = path::split(new.path);
        let mut node = Node::new(name, new.data, new.shared, &new.stat);
        node.acl = new.acl;
        node.hash = short_hash(new.hashes.path_hash);
        node.content_crc = new.hashes.content_crc;
        node.parent = parent;
        node.next = self.slab[parent].first_child();
        if digest::is_excluded(new.path) {
            node.set_outside_digest();
        }
        self.nodes_bytes += memory::of_node(&node);
        let next = node.next;
        let id = self.slab.insert(node);
        if next != NONE {
            self.slab[next].prev = id;
        }
        let inner = self.slab[parent].extra_mut();
        inner.first_child = id;
        inner.child_count += 1;
        self.pending_counts.count(&mut self.slab, parent, 1);
        self.index.insert(self.slab[id].hash, id);
        if new.path.len() >= DEEP_PATH_LEN {
            self.deep_cursor.move_to(&self.slab, id);
        }
        self.own(id, new.path);
        let path_size = size_of_node(new.path, 0);
        self.size_bytes += path_size + new.data.map_or(0, <[u8]>::len) as u64;
        self.multibyte_bytes += new.path.len() as u64 - path_size;
        self.name_len_max = self.name_len_max.max(name.len());
        self.digest = self.digest.wrapping_add(new.hashes.digest);
        if let Some(run) = &mut self.snapshot {
            run.exclude(id);
        }
        self.listings.attached(parent, id);
        id
    }

    /// Undoes [`Tree::attach`]. The node must have no children.
    pub(crate) fn detach(&mut self, id: NodeId, node_path: &str) -> Node {
        assert!(
            id != ROOT && self.slab[id].child_count() == 0,
            "only a leaf can be removed"
        );
        self.before_change(id);
        self.digest_subtract(id);
        self.disown(id, node_path);
        let parent = self.slab[id].parent;
        let next = self.slab[id].next;
        let prev = self.slab[id].prev;
        self.save_for_views(parent);
        self.listings.detaching(&self.slab, id);
        self.deep_cursor.leave(&self.slab, id);
        if next != NONE {
            self.slab[next].prev = prev;
        }
        match prev {
            NONE => self.slab[parent].extra_mut().first_child = next,
            prev => self.slab[prev].next = next,
        }
        let inner = self.slab[parent].extra_mut();
        inner.child_count = inner
            .child_count
            .checked_sub(1)
            .expect("the parent's child count includes this node");
        self.pending_counts.count(&mut self.slab, parent, -1);
        self.index.remove(self.slab[id].hash, id);
        let node = self.slab.remove(id);
        self.acls.release(node.acl);
        let path_size = size_of_node(node_path, 0);
        self.size_bytes -= path_size + node.data_len() as u64;
        self.multibyte_bytes -= node_path.len() as u64 - path_size;
        self.nodes_bytes -= memory::of_node(&node);
        node
    }

    /// Returns the number of descendants of `id`.
    pub(crate) fn descendants(&self, id: NodeId) -> u32 {
        let uncounted = self.pending_counts.pending_for(&self.slab, id);
        self.slab[id]
            .descendants()
            .checked_add_signed(uncounted)
            .expect("a descendant count never goes negative")
    }

    /// Replaces a node's data, leaving the stat to the caller. Computes `content_crc` if it is not given.
    pub(crate) fn replace_data(
        &mut self,
        id: NodeId,
        node_path: &str,
        (data, shared): (Option<&[u8]>, Option<&Bytes>),
        content_crc: Option<u32>,
    ) {
        let node = &mut self.slab[id];
        let before = node.data_len();
        let after = data.map_or(0, <[u8]>::len);
        if before != after {
            self.size_bytes = self.size_bytes - before as u64 + after as u64;
            self.nodes_bytes -= memory::of_node(node);
            self.nodes_bytes += memory::of_node_with(node.name_bytes().len(), after);
        }
        node.set_data(data, shared);
        if self.options.digest && !node.is_outside_digest() {
            node.content_crc = content_crc.unwrap_or_else(|| digest::content_crc(node_path, data));
        }
    }

    /// Replaces a node's ACL.
    pub(crate) fn replace_acl(&mut self, id: NodeId, acl: &AclList) {
        self.before_change(id);
        let number = self.acls.intern(acl);
        let old = core::mem::replace(&mut self.slab[id].acl, number);
        self.acls.release(old);
    }

    /// Runs `change` on a node's data or stat, and keeps the digest and any snapshot in progress consistent.
    pub(crate) fn change(&mut self, id: NodeId, change: impl FnOnce(&mut Tree)) {
        self.change_to(id, None, change);
    }

    /// Like [`Tree::change`], but uses the node's precomputed new `digest` if given.
    pub(crate) fn change_to(&mut self, id: NodeId, digest: Option<u64>, change: impl FnOnce(&mut Tree)) {
        self.before_change(id);
        self.digest_subtract(id);
        change(self);
        debug_assert!(
            digest.is_none_or(|digest| digest == self.digest_of(id)),
            "prep predicted another digest"
        );
        self.digest = self.digest.wrapping_add(digest.unwrap_or_else(|| self.digest_of(id)));
    }

    /// Saves the node's old image if a snapshot or a read view needs it. Call this before an operation first changes the node.
    pub(crate) fn before_change(&mut self, id: NodeId) {
        if let Some(run) = &mut self.snapshot {
            run.preserve(&self.slab, id);
        }
        self.save_for_views(id);
    }

    #[inline]
    fn save_for_views(&mut self, id: NodeId) {
        if let Some(node_path) = self.saved.has_views().then(|| self.path_of(id))
            && self.saved.needs(&node_path)
        {
            let node = self
                .get(&node_path)
                .map(|node| SavedNode::new(node.stat(), node.data(), node.acl()));
            self.saved.save(&node_path, node);
        }
    }

    fn digest_add(&mut self, id: NodeId) {
        self.digest = self.digest.wrapping_add(self.digest_of(id));
    }

    fn digest_subtract(&mut self, id: NodeId) {
        self.digest = self.digest.wrapping_sub(self.digest_of(id));
    }

    pub(crate) fn digest_of(&self, id: NodeId) -> u64 {
        let node = &self.slab[id];
        if !self.options.digest || node.is_outside_digest() {
            return 0;
        }
        digest::node(node.content_crc, &node.stat())
    }

    fn own(&mut self, id: NodeId, node_path: &str) {
        match self.options.owners.classify(self.slab[id].owner) {
            Owner::None => {}
            Owner::Session(session) => {
                let own = self.ephemerals.entry(session).or_default();
                own.ids.insert(id);
                own.weight += ephemeral_weight(node_path);
                self.ephemeral_ids.insert(id);
            }
            Owner::Container => _ = self.containers.insert(id),
            Owner::Ttl(_) => _ = self.ttls.insert(id),
        }
    }

    fn disown(&mut self, id: NodeId, node_path: &str) {
        match self.options.owners.classify(self.slab[id].owner) {
            Owner::None => {}
            Owner::Session(session) => {
                let own = self
                    .ephemerals
                    .get_mut(&session)
                    .expect("an ephemeral is in its session's set");
                assert!(own.ids.remove(&id), "an ephemeral is in its session's set");
                own.weight -= ephemeral_weight(node_path);
                if own.ids.is_empty() {
                    self.ephemerals.remove(&session);
                }
                self.ephemeral_ids.remove(id);
            }
            Owner::Container => _ = self.containers.remove(id),
            Owner::Ttl(_) => _ = self.ttls.remove(id),
        }
    }

    /// Returns a hasher for this tree.
    pub fn hasher(&self) -> NodeHasher {
        NodeHasher {
            seed: self.seed,
            options: self.options,
        }
    }

    /// Returns the node that prep found for a transaction, unless this tree has another node under its id.
    pub(crate) fn changed_node(&self, hashes: Option<NodeHashes>) -> Option<ChangedNode> {
        hashes?
            .changed
            .filter(|changed| self.slab.get(changed.id).is_some_and(|node| node.hash == changed.hash))
    }

    /// Returns whether a client that has seen the zxid `seen` has seen a state that is not part of this tree's history.
    ///
    /// The tree must have all transactions of the epochs before `current`.
    pub fn has_lost(&self, seen: Zxid, current: Epoch) -> bool {
        self.gaps.contain(seen, self.last_zxid, current)
    }

    /// Records the gap before the first transaction of an epoch, which is about to be applied.
    pub(crate) fn record_gap(&mut self, next: Zxid) {
        if self.sessions.is_empty() {
            self.gaps = Gaps::default();
        } else {
            self.gaps.record(self.last_zxid, next);
        }
    }
}

pub(crate) fn short_hash(path_hash: u64) -> u32 {
    (path_hash >> 32) as u32
}

/// Returns a node's size as Java counts it: the path length in UTF-16 units (equal to characters in a valid path) plus
/// the data length in bytes.
pub(crate) fn size_of_node(node_path: &str, data_len: usize) -> u64 {
    let path_len = if node_path.is_ascii() {
        node_path.len()
    } else {
        node_path.chars().count()
    };
    (path_len + data_len) as u64
}

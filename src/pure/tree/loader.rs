//! Builds a tree from the items of a snapshot.
//!
//! Create a `TreeLoader`, pass the items to `session`, `acl` and `node`, and call `finish`.
//!
//! Parents must precede their children, and ACL lists must precede the nodes that use them. Siblings may come in any
//! order. The items come from a file or another server, so a violation is an error and never a panic.
//!
//! `finish` drops unused ACL lists and recounts quota usage.

use alloc::boxed::Box;
use alloc::string::String;

use ids::{SessionId, Zxid};

use crate::acl::AclList;
use crate::built_in::is_built_in;
use crate::gaps::{self, Gaps};
use crate::hash::NumberMap;
use crate::history::History;
use crate::node_hashes::{NodeHasher, NodeHashes};
use crate::password::{self, PasswordRecord, SessionPassword};
use crate::session_table::SessionTable;
use crate::stat::StatPersisted;
use crate::store::{NewData, NewNode, NodeStore};
use crate::tree::{Tree, TreeOptions};
use crate::znode::{NodeId, ROOT};
use crate::{acl_table, path, prefetch};

/// Why the items do not form a valid tree.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LoadError {
    /// A node's parent is missing or comes after it.
    #[error("the parent of {0} is missing")]
    NoParent(Box<str>),
    /// A node refers to an ACL list that was not loaded. This is allowed in a leader's snapshot.
    #[error("ACL list {0} is missing")]
    NoAcl(i64),
    /// A path is malformed.
    #[error("{0:?} is not a valid path")]
    BadPath(Box<str>),
    /// A node appears twice.
    #[error("{0} appears twice")]
    Twice(Box<str>),
}

/// Which kind of server took the snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SnapshotSource {
    /// Ringkeeper: an exact snapshot of the tree at one zxid.
    Own,
    /// A ZooKeeper leader: a fuzzy snapshot that contains parts of later transactions, which are then replayed. ACL
    /// lists are written before nodes, so a list added in between is missing.
    Leader,
}

/// Builds a [`Tree`] from snapshot items.
#[derive(Debug)]
pub struct TreeLoader {
    store: NodeStore,
    sessions: SessionTable,
    gaps: Gaps,
    source: SnapshotSource,
    /// Maps the snapshot's ACL keys to ids in the tree's ACL table.
    acl_ids: NumberMap<i64, u32>,
    /// Caches the last parent, because siblings are usually consecutive.
    last_parent_path: String,
    last_parent: NodeId,
}

/// ZooKeeper's key for a null ACL list.
const OPEN_KEY: i64 = -1;

/// The most nodes to reserve room for, because the expected count is untrusted. The index grows further if needed.
const RESERVED_NODES_MAX: usize = 1 << 26;

impl TreeLoader {
    /// Creates a loader for a Ringkeeper snapshot. `nodes` is the expected node count, or 0 if unknown.
    pub fn new(seed: u64, options: TreeOptions, nodes: usize) -> TreeLoader {
        TreeLoader::with_source(SnapshotSource::Own, seed, options, nodes)
    }

    /// Creates a loader for a snapshot from `source`.
    pub fn with_source(source: SnapshotSource, seed: u64, options: TreeOptions, nodes: usize) -> TreeLoader {
        let mut store = NodeStore::new(seed, options);
        store.reserve(nodes.min(RESERVED_NODES_MAX));

        TreeLoader {
            store,
            sessions: SessionTable::new(),
            gaps: Gaps::default(),
            source,
            acl_ids: NumberMap::from_iter([(OPEN_KEY, acl_table::OPEN)]),
            last_parent_path: String::from(path::ROOT),
            last_parent: ROOT,
        }
    }

    /// Adds a session. If it has a secret password, an ACL list follows for that.
    pub fn session(&mut self, id: SessionId, timeout_ms: i32) {
        self.sessions.open(id, timeout_ms, SessionPassword::Computed);
    }

    /// Adds an ACL list under `key`.
    pub fn acl(&mut self, key: i64, list: &AclList) {
        if key == gaps::ACL_KEY {
            self.gaps = Gaps::from_acl(list);
            return;
        }
        if password::ACL_KEYS.contains(&key) {
            for record in list.iter().filter_map(PasswordRecord::from_acl) {
                self.sessions.load_password(record);
            }
            return;
        }
        let id = self.store.acls_mut().intern(list);
        if let Some(old) = self.acl_ids.insert(key, id) {
            self.store.acls_mut().release(old);
        }
    }

    /// Returns a hasher for precomputing node hashes for this tree.
    pub fn hasher(&self) -> NodeHasher {
        self.store.hasher()
    }

    /// Loads the index slots of the `upcoming` nodes into the CPU cache, like [`Tree::warm_up`].
    pub fn warm_up(&self, upcoming: impl Iterator<Item = NodeHashes>) {
        prefetch::index_slots(self.store.nodes(), upcoming);
    }

    /// Adds a node. The root's path is "" or "/".
    ///
    /// # Errors
    /// See [`LoadError`]. The loader must not be used after an error.
    pub fn node(
        &mut self,
        node_path: &str,
        data: Option<&[u8]>,
        acl_key: i64,
        stat: StatPersisted,
    ) -> Result<(), LoadError> {
        let hashes = self.hasher().node(node_path, data, &stat);
        self.hashed_node(node_path, data, acl_key, stat, hashes)
    }

    /// Adds a node with precomputed hashes.
    ///
    /// # Errors
    /// See [`LoadError`]. The loader must not be used after an error.
    pub fn hashed_node(
        &mut self,
        node_path: &str,
        data: Option<&[u8]>,
        acl_key: i64,
        stat: StatPersisted,
        hashes: NodeHashes,
    ) -> Result<(), LoadError> {
        let acl = self.resolve_acl_key(acl_key)?;
        let data = NewData::copied(data);
        let node_path = if node_path.is_empty() { path::ROOT } else { node_path };
        if is_built_in(node_path) {
            self.replace_built_in(node_path, data, acl, stat);
            return Ok(());
        }

        // Older ZooKeeper servers accepted paths that are now invalid, so check only what the tree relies on.
        let is_rooted = node_path.starts_with('/') && !node_path.ends_with('/');
        if !is_rooted {
            return Err(LoadError::BadPath(node_path.into()));
        }

        let parent = self.find_parent(node_path)?;
        if self.store.nodes().find_hashed(node_path, hashes.path_hash).is_some() {
            return Err(LoadError::Twice(node_path.into()));
        }

        let acl = self.store.acls_mut().share(acl);
        let node = NewNode {
            path: node_path,
            hashes,
            data,
            acl,
            stat,
        };
        self.store.attach(parent, node);
        Ok(())
    }

    /// Returns the id in the tree's ACL table for the snapshot's `key`. If a leader's snapshot lacks that list, the id
    /// is that of a placeholder, which grants nothing. A replayed create or setACL later gives the node its real list.
    fn resolve_acl_key(&mut self, key: i64) -> Result<u32, LoadError> {
        match self.acl_ids.get(&key) {
            Some(id) => Ok(*id),
            None if self.source == SnapshotSource::Own => Err(LoadError::NoAcl(key)),
            None => {
                let id = self.store.acls_mut().intern(&AclList::missing());
                self.acl_ids.insert(key, id);
                Ok(id)
            }
        }
    }

    /// Finds the parent of `node_path`, and caches it for the node's siblings.
    fn find_parent(&mut self, node_path: &str) -> Result<NodeId, LoadError> {
        let parent_path = path::parent(node_path);
        if parent_path != self.last_parent_path {
            let Some(parent) = self.store.nodes().find(parent_path) else {
                return Err(LoadError::NoParent(node_path.into()));
            };
            self.last_parent = parent;
            self.last_parent_path.clear();
            self.last_parent_path.push_str(parent_path);
        }
        Ok(self.last_parent)
    }

    /// Overwrites a built-in node, which exists before loading starts.
    fn replace_built_in(&mut self, node_path: &str, data: NewData<'_>, acl: u32, stat: StatPersisted) {
        let id = self
            .store
            .nodes()
            .find(node_path)
            .expect("built-in nodes are never deleted");
        let list = self.store.acls().list(acl).clone();
        self.store.replace_acl(id, &list);
        self.store
            .change_data(id, node_path, data, None, |node| node.set_stat(&stat));
    }

    /// Returns the tree, with `zxid` as its last zxid.
    pub fn finish(mut self, zxid: Zxid) -> Tree {
        for id in self.acl_ids.into_values() {
            self.store.acls_mut().release(id);
        }
        let history = History::new(zxid, self.gaps);
        Tree::from_snapshot(self.store, self.sessions, history)
    }
}

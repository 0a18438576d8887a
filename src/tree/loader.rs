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
use crate::acl_table;
use crate::gaps::{self, Gaps};
use crate::hash::NumberMap;
use crate::node_hashes::{NodeHasher, NodeHashes};
use crate::path;
use crate::stat::StatPersisted;
use crate::tree::{NewNode, Tree, TreeOptions};
use crate::znode::{NodeId, ROOT};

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
    tree: Tree,
    source: SnapshotSource,
    /// Maps the snapshot's ACL keys to ids in the tree's ACL table.
    acl_numbers: NumberMap<i64, u32>,
    /// Caches the last parent, because siblings are usually consecutive.
    last_parent_path: String,
    last_parent: NodeId,
}

/// ZooKeeper's key for a null ACL list.
const OPEN_KEY: i64 = -1;

impl TreeLoader {
    /// Creates a loader for a Ringkeeper snapshot. `nodes` is the expected node count, or 0 if unknown.
    pub fn new(seed: u64, options: TreeOptions, nodes: usize) -> TreeLoader {
        TreeLoader::with_source(SnapshotSource::Own, seed, options, nodes)
    }

    /// Creates a loader for a snapshot from `source`.
    pub fn with_source(source: SnapshotSource, seed: u64, options: TreeOptions, nodes: usize) -> TreeLoader {
        let mut tree = Tree::new(seed, options);
        // The count is untrusted, so cap the reservation. The index grows further if needed.
        tree.index.reserve(nodes.min(1 << 26));
        let acl_numbers = NumberMap::from_iter([(OPEN_KEY, acl_table::OPEN)]);
        TreeLoader {
            tree,
            source,
            acl_numbers,
            last_parent_path: String::from(path::ROOT),
            last_parent: ROOT,
        }
    }

    /// Adds a session.
    pub fn session(&mut self, id: SessionId, timeout_ms: i32) {
        self.tree.sessions.insert(id.to_i64(), timeout_ms);
    }

    /// Adds an ACL list under `key`.
    pub fn acl(&mut self, key: i64, list: &AclList) {
        if key == gaps::ACL_KEY {
            self.tree.gaps = Gaps::from_acl(list);
            return;
        }
        let number = self.tree.acls.intern(list);
        if let Some(old) = self.acl_numbers.insert(key, number) {
            self.tree.acls.release(old);
        }
    }

    /// Returns a hasher for precomputing node hashes for this tree.
    pub fn hasher(&self) -> NodeHasher {
        self.tree.hasher()
    }

    /// See [`Tree::warm_up`].
    pub fn warm_up(&self, upcoming: impl Iterator<Item = NodeHashes>) {
        self.tree.warm_up(upcoming);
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
        self.hashed_node(
            node_path,
            data,
            acl_key,
            stat,
            self.hasher().node(node_path, data, &stat),
        )
    }

    /// Adds a node with precomputed hashes.
    ///
    /// # Errors
    /// Same as [`TreeLoader::node`].
    pub fn hashed_node(
        &mut self,
        node_path: &str,
        data: Option<&[u8]>,
        acl_key: i64,
        stat: StatPersisted,
        hashes: NodeHashes,
    ) -> Result<(), LoadError> {
        let acl = self.acl_number(acl_key)?;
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
        let parent = self.parent_of(node_path)?;
        if self.tree.find_hashed(node_path, hashes.path_hash).is_some() {
            return Err(LoadError::Twice(node_path.into()));
        }
        let acl = self.tree.acls.share(acl);
        self.tree.attach(
            parent,
            NewNode {
                path: node_path,
                hashes,
                data,
                shared: None,
                acl,
                stat,
            },
        );
        Ok(())
    }

    /// Maps an ACL key to its id. A list missing from a leader's snapshot gets a placeholder, until a replayed create
    /// or setACL supplies it.
    fn acl_number(&mut self, key: i64) -> Result<u32, LoadError> {
        match self.acl_numbers.get(&key) {
            Some(number) => Ok(*number),
            None if self.source == SnapshotSource::Own => Err(LoadError::NoAcl(key)),
            None => {
                let number = self.tree.acls.intern(&AclList::missing());
                self.acl_numbers.insert(key, number);
                Ok(number)
            }
        }
    }

    fn parent_of(&mut self, node_path: &str) -> Result<NodeId, LoadError> {
        let (parent_path, _) = path::split(node_path);
        if parent_path != self.last_parent_path {
            let parent = self
                .tree
                .find(parent_path)
                .ok_or_else(|| LoadError::NoParent(node_path.into()))?;
            self.last_parent = parent;
            self.last_parent_path.clear();
            self.last_parent_path.push_str(parent_path);
        }
        Ok(self.last_parent)
    }

    /// Overwrites a built-in node, which exists before loading starts.
    fn replace_built_in(&mut self, node_path: &str, data: Option<&[u8]>, acl: u32, stat: StatPersisted) {
        let id = self.tree.find(node_path).expect("built-in nodes are never deleted");
        let list = self.tree.acls.list(acl).clone();
        self.tree.replace_acl(id, &list);
        self.tree.change(id, |tree| {
            tree.replace_data(id, node_path, (data, None), None);
            tree.slab[id].set_stat(&stat);
        });
    }

    /// Returns the tree, with `zxid` as its last zxid.
    pub fn finish(mut self, zxid: Zxid) -> Tree {
        for number in self.acl_numbers.into_values() {
            self.tree.acls.release(number);
        }
        self.tree.last_zxid = zxid;
        self.tree.loaded_zxid = zxid;
        self.tree.quota_rebuild();
        self.tree
    }
}

fn is_built_in(node_path: &str) -> bool {
    crate::tree::SPECIAL_PATHS.contains(&node_path)
}

// Names from earlier releases.
#[doc(hidden)]
pub use self::SnapshotSource as Source;

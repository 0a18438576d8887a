//! The reads of a tree that are answered within one turn, with their permission checks, and prefetching for them.

use alloc::borrow::Cow;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use ids::SessionId;

use super::Tree;
use crate::acl::{Acl, AclList, Identity, perms};
use crate::code::Code;
use crate::node_hashes::NodeHashes;
use crate::node_ref::NodeRef;
use crate::path_cursor::PathCursor;
use crate::path_prefix::PathPrefix;
use crate::prefetch;
use crate::quota::target;
use crate::read_view::{ReadView, Scope};
use crate::scheme::Schemes;
use crate::stat::Stat;
use crate::txn::Txn;

impl Tree {
    /// Returns the node at `node_path`, without checking permissions.
    pub fn get(&self, node_path: &str) -> Option<NodeRef<'_>> {
        NodeRef::find(&self.store, node_path)
    }

    /// Finds a node and checks READ, for exists, getData, getChildren and getAllChildrenNumber. The path is not
    /// validated.
    ///
    /// # Errors
    /// `NoNode` or `NoAuth`, checked in that order.
    pub fn readable(&self, path: &str, identities: &[Identity], schemes: &Schemes) -> Result<NodeRef<'_>, Code> {
        let node = self.get(path).ok_or(Code::NoNode)?;
        let target_acl = self.quota_target_acl(ReadView::CURRENT, path);
        if schemes.allow_read(node.acl(), target_acl, identities) {
            Ok(node)
        } else {
            Err(Code::NoAuth)
        }
    }

    /// Returns the ACL of the quota's target if `path` is that of a limits or stats node. Any access to such a node also
    /// needs READ in that ACL. The view must have the scopes of [`add_read_scopes`](Tree::add_read_scopes).
    #[inline]
    pub fn quota_target_acl(&self, view: ReadView, path: &str) -> Option<&AclList> {
        target::find(path, |candidate| Some(self.get_in(view, candidate)?.acl))
    }

    /// Adds the scopes that a view opened now needs for the node at `path`, and for checking the permission to read it.
    pub fn add_read_scopes(&self, path: &str, scopes: &mut Vec<Scope>) {
        scopes.push(Scope::node(path));
        target::find(path, |candidate| {
            scopes.push(Scope::node(candidate));
            self.get(candidate)
        });
    }

    /// Returns the result of exists. Unlike other reads, it rejects a path that contains NUL instead of reporting
    /// `NoNode`.
    ///
    /// # Errors
    /// `BadArguments`, `NoNode` (a watch is still registered) or `NoAuth`.
    pub fn exists(&self, path: &str, identities: &[Identity], schemes: &Schemes) -> Result<Stat, Code> {
        if path.bytes().any(|byte| byte == 0) {
            return Err(Code::BadArguments);
        }
        self.readable(path, identities, schemes).map(|node| node.stat())
    }

    /// Returns the result of getACL, which requires READ or ADMIN. Without ADMIN, digest hashes are masked.
    ///
    /// # Errors
    /// `NoNode` or `NoAuth`, checked in that order.
    pub fn read_acl(
        &self,
        path: &str,
        identities: &[Identity],
        schemes: &Schemes,
    ) -> Result<(Cow<'_, [Acl]>, Stat), Code> {
        self.read_acl_in(ReadView::CURRENT, path, identities, schemes)
    }

    /// Like [`read_acl`](Tree::read_acl), in an open view.
    ///
    /// # Errors
    /// `NoNode` or `NoAuth`, checked in that order.
    pub fn read_acl_in(
        &self,
        view: ReadView,
        path: &str,
        identities: &[Identity],
        schemes: &Schemes,
    ) -> Result<(Cow<'_, [Acl]>, Stat), Code> {
        let node = self.get_in(view, path).ok_or(Code::NoNode)?;
        let acl: &[Acl] = node.acl;
        let target_acl = self.quota_target_acl(view, path);
        let reads_target = target_acl.is_none_or(|acl| schemes.allow(acl, perms::READ, identities));
        if !reads_target || !schemes.allow(acl, perms::READ | perms::ADMIN, identities) {
            return Err(Code::NoAuth);
        }

        let visible = if schemes.allow(acl, perms::ADMIN, identities) {
            Cow::Borrowed(acl)
        } else {
            Cow::Owned(acl.iter().map(masked).collect())
        };
        Ok((visible, node.stat))
    }

    /// Returns the result of getAllChildrenNumber for a readable path.
    pub fn all_children_number(&self, path: &str) -> Option<usize> {
        let count = self.get(path)?.descendant_count();
        // ZooKeeper stores the root under both "" and "/", so the count for "" includes "/".
        Some(if path.is_empty() { count + 1 } else { count })
    }

    /// Calls `visit` with each path in the result of getEphemerals. The prefix is compared as a string, not by
    /// component. A null, blank or "/" prefix matches all. As in Java's `String.trim`, blank includes control characters
    /// but not non-ASCII spaces.
    pub fn visit_ephemerals(&self, session: SessionId, prefix: Option<&str>, mut visit: impl FnMut(&str)) {
        let prefix = prefix.unwrap_or_default();
        let trimmed = prefix.trim_matches(|character| character <= ' ');
        let matches_all = matches!(trimmed, "" | "/");
        let nodes = self.store.nodes();
        let Some(mut prefix) = PathPrefix::new(nodes, if matches_all { "/" } else { prefix }) else {
            return;
        };

        let mut cursor = PathCursor::default();
        for id in self.store.owned().of_session(session) {
            if prefix.matches(id) {
                visit(cursor.move_to(nodes.slab(), id));
            }
        }
    }

    /// Returns the paths of the ephemerals of `session`.
    pub fn ephemerals_of(&self, session: SessionId) -> impl Iterator<Item = String> {
        let ids = self.store.owned().of_session(session);
        ids.map(|id| self.store.nodes().path_of(id))
    }

    /// Returns how many ephemerals `session` has, in the units of [`PrepSettings::ephemerals_max`].
    ///
    /// [`PrepSettings::ephemerals_max`]: crate::prep::PrepSettings::ephemerals_max
    pub fn weighted_ephemerals_of(&self, session: SessionId) -> u64 {
        self.store.owned().weight_of(session)
    }

    /// Returns each session that owns ephemerals, with their paths.
    pub fn ephemeral_owners(&self) -> impl Iterator<Item = (SessionId, impl Iterator<Item = String>)> {
        let nodes = self.store.nodes();
        self.store.owned().by_session().map(move |(session, ids)| {
            let paths = ids.iter().map(move |&id| nodes.path_of(id));
            (session, paths)
        })
    }

    /// Returns the slot, owner and path of each ephemeral from slot `first` on. A node never changes its slot.
    pub fn ephemerals_from(&self, first: u32) -> impl Iterator<Item = (u32, SessionId, String)> {
        self.store.owned().ephemerals().iter_from(first).map(|id| {
            let owner = SessionId::new(self.store.node(id).owner);
            (id, owner, self.store.nodes().path_of(id))
        })
    }

    /// Loads the nodes at `paths` into the CPU cache for the requests that follow. Invalid paths are harmless.
    #[inline]
    pub fn prefetch<'p>(&self, paths: impl Iterator<Item = &'p [u8]>) {
        if !self.fits_in_cache() {
            prefetch::nodes_at(self.store.nodes(), paths);
        }
    }

    /// Loads what [`Tree::apply_hashed`] will access for `txns` into the CPU cache.
    #[inline]
    pub fn prefetch_txns<'t>(&self, txns: impl Iterator<Item = (&'t Txn, &'t Option<NodeHashes>)>) {
        if !self.fits_in_cache() {
            prefetch::for_txns(self.store.nodes(), txns);
        }
    }

    /// Returns whether the tree is so small that prefetching would cost more than it saves.
    #[inline]
    fn fits_in_cache(&self) -> bool {
        self.memory_bytes() <= prefetch::CACHED_TREE_MAX_BYTES
    }

    /// Loads the index slots of the `upcoming` nodes into the CPU cache. In a batch the cache misses overlap, whereas
    /// inserting each node would wait for its own miss.
    #[inline]
    pub fn warm_up(&self, upcoming: impl Iterator<Item = NodeHashes>) {
        prefetch::index_slots(self.store.nodes(), upcoming);
    }
}

/// Masks the hash in a digest entry: `bob:hash` becomes `bob:x`.
fn masked(entry: &Acl) -> Acl {
    match entry.id.split_once(':') {
        Some((user, _)) if &*entry.scheme == "digest" => Acl::new(entry.perms, "digest", &format!("{user}:x")),
        _ => entry.clone(),
    }
}

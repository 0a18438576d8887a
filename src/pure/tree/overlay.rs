//! The state that nodes will have once all prepared transactions are applied (ZooKeeper's outstandingChanges).
//!
//! Prep reads with `state` and writes with `put`. Changes are queued in zxid order, and a hash table finds the latest
//! change of each node. `expire` drops the applied ones from the front, and `roll_back` cancels those of a failed multi
//! at the back.
//!
//! Invariant: a node is in the table from the first transaction that touches it until the last one is applied. During
//! that time its latest change takes precedence over the tree.
//!
//! A change stays here until the log has been synced, and drops out of the CPU cache during that time. Changes and
//! their paths are therefore stored consecutively, so that the CPU can read ahead when they are dropped. The buffers
//! are reused, so a busy server does not allocate here.

use alloc::collections::VecDeque;
use alloc::string::String;
use core::ops::Range;

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use ids::Zxid;

use crate::acl::AclList;
use crate::owner::{Owner, OwnerRules};
use crate::stat::StatPersisted;
use crate::tree::Tree;
use crate::znode::NodeId;

/// The capacities that the queue of changes and the buffer of paths keep when the overlay becomes empty. Any more, left
/// by a burst, is freed. They are a few times what the default `globalOutstandingLimit` needs.
const KEPT_CHANGES_MAX: usize = 8192;
const KEPT_PATHS_MAX_BYTES: usize = 1 << 20;

/// A node's state after all prepared transactions.
#[derive(Clone, Debug)]
pub(crate) struct NodeState {
    /// The node's id, or `None` if its create had not been applied when the overlay first saw it.
    pub(crate) id: Option<NodeId>,
    pub(crate) stat: StatPersisted,
    /// The suffix of the next sequential child, which normally equals the stat's cversion. The two differ at
    /// `i32::MAX`: the cversion stays there, whereas this field wraps to `i32::MIN` and keeps counting until all
    /// prepared transactions are applied, as in ZooKeeper. Pipelined sequential creates therefore still get distinct
    /// names.
    pub(crate) next_child: i32,
    pub(crate) child_count: u32,
    pub(crate) data_len: usize,
    pub(crate) content_crc: u32,
    /// The node's digest, if a prepared transaction has computed it.
    pub(crate) digest: Option<u32>,
    pub(crate) acl: PendingAcl,
}

/// A node's ACL, which may already be in the tree's ACL table.
#[derive(Clone, Debug)]
pub(crate) enum PendingAcl {
    /// An id in the tree's ACL table. The id stays valid because the node in the tree keeps its reference: a prepared
    /// change of the node's ACL would be stored as `List` instead. The open list is never freed.
    Table(u32),
    /// The list from a pending create or setACL.
    List(AclList),
}

impl NodeState {
    /// Returns the ACL that the node will have.
    pub(crate) fn acl<'a>(&'a self, tree: &'a Tree) -> &'a AclList {
        match &self.acl {
            PendingAcl::Table(id) => tree.store().acls().list(*id),
            PendingAcl::List(list) => list,
        }
    }
}

/// Identifies a change: the number of changes that were recorded before it.
type ChangeNumber = usize;

/// The state in which one transaction leaves one node.
#[derive(Debug)]
struct Change {
    zxid: Zxid,
    hash: u64,
    /// The position of the node's path in the [`PathQueue`].
    path: Range<usize>,
    /// The node's previous change, which `roll_back` restores.
    replaces: Option<ChangeNumber>,
    /// `None` if the node will be deleted.
    state: Option<NodeState>,
}

/// The prepared but unapplied state of nodes, by path.
#[derive(Debug, Default)]
pub(crate) struct Overlay {
    queue: ChangeQueue,
    /// The latest change of each node, by the hash of its path.
    latest: HashTable<ChangeNumber>,
    /// The queued changes of ephemeral nodes, in the order of their transactions. The search for a session's pending
    /// ephemerals visits only these. Visiting every change would make closing many sessions take quadratic time.
    owned: VecDeque<ChangeNumber>,
}

impl Overlay {
    /// Returns whether no node will change.
    pub(crate) fn is_empty(&self) -> bool {
        self.latest.is_empty()
    }

    /// Returns whether a transaction that `tree` has not applied changes the node at `path`.
    pub(crate) fn changes(&self, tree: &Tree, path: &str) -> bool {
        let hash = tree.store().nodes().hash_of(path);
        self.find(path, hash)
            .is_some_and(|change| change.zxid > tree.last_zxid())
    }

    /// Returns the future state of the node at `path`, or `None` if it will not exist. `hash` is the tree's hash of the
    /// path.
    pub(crate) fn state(&self, tree: &Tree, path: &str, hash: u64) -> Option<NodeState> {
        if let Some(change) = self.find(path, hash) {
            return change.state.clone();
        }

        let id = tree.store().nodes().find_hashed(path, hash)?;
        let node = tree.store().node(id);
        Some(NodeState {
            id: Some(id),
            stat: node.stat(),
            next_child: node.cversion(),
            child_count: node.child_count(),
            data_len: node.data_len(),
            content_crc: node.content_crc,
            digest: None,
            acl: PendingAcl::Table(node.acl),
        })
    }

    /// Returns whether the node at `path` will exist.
    pub(crate) fn exists(&self, tree: &Tree, path: &str, hash: u64) -> bool {
        match self.find(path, hash) {
            Some(change) => change.state.is_some(),
            None => tree.store().nodes().find_hashed(path, hash).is_some(),
        }
    }

    fn find(&self, path: &str, hash: u64) -> Option<&Change> {
        let number = self
            .latest
            .find(hash, |&number| self.queue.is_for(number, path, hash))?;
        Some(self.queue.get(*number))
    }

    /// Records that the node at `path` has `state` as of `zxid`. The state `None` means that the node is deleted.
    #[inline]
    pub(crate) fn put(&mut self, owners: OwnerRules, path: &str, hash: u64, zxid: Zxid, state: Option<NodeState>) {
        let queue = &mut self.queue;
        assert!(
            queue.changes.back().is_none_or(|last| last.zxid <= zxid),
            "transactions are prepared in order"
        );
        let owner = state.as_ref().map(|state| owners.classify(state.stat.ephemeral_owner));

        let entry = self.latest.entry(
            hash,
            |&number| queue.is_for(number, path, hash),
            |&number| queue.get(number).hash,
        );
        let number = match entry {
            // A transaction has one change per node, even if several of its operations touch the node.
            Entry::Occupied(latest) if queue.get(*latest.get()).zxid == zxid => {
                let number = *latest.get();
                queue.get_mut(number).state = state;
                number
            }
            Entry::Occupied(latest) => {
                let latest = latest.into_mut();
                *latest = queue.push(path, hash, zxid, Some(*latest), state);
                *latest
            }
            Entry::Vacant(latest) => {
                let number = queue.push(path, hash, zxid, None, state);
                latest.insert(number);
                number
            }
        };

        if matches!(owner, Some(Owner::Session(_))) {
            self.owned.push_back(number);
        }
    }

    /// Drops the changes up to `zxid`, which the tree has applied. Returns their number.
    pub(crate) fn expire(&mut self, zxid: Zxid) -> u64 {
        while let Some(&number) = self.owned.front()
            && self.queue.get(number).zxid <= zxid
        {
            self.owned.pop_front();
        }

        let mut count = 0;
        for (number, change) in self.queue.iter().take_while(|(_, change)| change.zxid <= zxid) {
            // A change that was replaced or cancelled is not in the table.
            if let Ok(latest) = self.latest.find_entry(change.hash, |&latest| latest == number) {
                latest.remove();
            }
            count += 1;
        }

        self.queue.drop_oldest(count);
        if self.latest.capacity() > 2 * KEPT_CHANGES_MAX && self.latest.is_empty() {
            self.latest = HashTable::new();
            self.owned.shrink_to_fit();
        }
        count as u64
    }

    /// Returns the total number of changes ever recorded.
    pub(crate) fn recorded_count(&self) -> u64 {
        self.queue.numbers().end as u64
    }

    /// Cancels the changes of the failed multi `zxid`, which is the last transaction. They stay queued until they
    /// expire, so that every change is counted once as recorded and once as dropped.
    pub(crate) fn roll_back(&mut self, zxid: Zxid) {
        for (number, change) in self.queue.iter().rev().take_while(|(_, change)| change.zxid == zxid) {
            let latest = self.latest.find_entry(change.hash, |&latest| latest == number);
            let latest = latest.expect("the last transaction's changes are the latest of their nodes");
            // Make the node's previous change the latest one again. If that change has expired, which can happen
            // between two slices of the multi, the tree already has that state, so remove the entry.
            match change.replaces {
                Some(previous) if previous >= self.queue.first => *latest.into_mut() = previous,
                _ => {
                    latest.remove();
                }
            }
        }
    }

    /// Returns the paths in the overlay that `session` will own. A path may be repeated.
    pub(crate) fn owned_by(&self, session: i64) -> impl Iterator<Item = &str> {
        self.owned.iter().filter_map(move |&number| {
            let change = self.queue.get(number);
            let state = change.state.as_ref()?;
            let will_own = state.stat.ephemeral_owner == session && self.is_latest(number);
            will_own.then(|| self.queue.path_of(change))
        })
    }

    /// Returns whether a change is the latest of its node, and was not cancelled.
    fn is_latest(&self, number: ChangeNumber) -> bool {
        let hash = self.queue.get(number).hash;
        self.latest.find(hash, |&latest| latest == number).is_some()
    }

    /// Returns the paths in the overlay that start with `prefix` and will exist.
    pub(crate) fn existing(&self, prefix: &str) -> impl Iterator<Item = &str> {
        self.latest
            .iter()
            .map(|&number| self.queue.get(number))
            .filter(|change| change.state.is_some())
            .map(|change| self.queue.path_of(change))
            .filter(move |path| path.starts_with(prefix))
    }

    /// Returns the number of nodes that will change.
    pub(crate) fn len(&self) -> usize {
        self.latest.len()
    }
}

/// The changes that have not expired, oldest first.
#[derive(Debug, Default)]
struct ChangeQueue {
    changes: VecDeque<Change>,
    /// The number of the oldest change.
    first: ChangeNumber,
    paths: PathQueue,
}

impl ChangeQueue {
    fn numbers(&self) -> Range<ChangeNumber> {
        self.first..self.first + self.changes.len()
    }

    fn iter(&self) -> impl DoubleEndedIterator<Item = (ChangeNumber, &Change)> {
        self.numbers().zip(&self.changes)
    }

    fn get(&self, number: ChangeNumber) -> &Change {
        &self.changes[number - self.first]
    }

    fn get_mut(&mut self, number: ChangeNumber) -> &mut Change {
        &mut self.changes[number - self.first]
    }

    fn path_of(&self, change: &Change) -> &str {
        self.paths.get(&change.path)
    }

    /// Returns whether a change is for the node at `path`.
    fn is_for(&self, number: ChangeNumber, path: &str, hash: u64) -> bool {
        let change = self.get(number);
        change.hash == hash && self.path_of(change) == path
    }

    #[inline]
    fn push(
        &mut self,
        path: &str,
        hash: u64,
        zxid: Zxid,
        replaces: Option<ChangeNumber>,
        state: Option<NodeState>,
    ) -> ChangeNumber {
        let number = self.numbers().end;
        let path = self.paths.push(path);
        self.changes.push_back(Change {
            zxid,
            hash,
            path,
            replaces,
            state,
        });
        number
    }

    fn drop_oldest(&mut self, count: usize) {
        self.changes.drain(..count);
        self.first += count;
        match self.changes.front() {
            Some(oldest) => self.paths.drop_before(oldest.path.start),
            None => {
                self.changes.shrink_to(KEPT_CHANGES_MAX);
                self.paths.clear();
            }
        }
    }
}

/// Paths stored back to back, oldest first. A path keeps its position when older ones are dropped.
#[derive(Debug, Default)]
struct PathQueue {
    text: String,
    /// The position of the first byte of `text`. Positions also count the bytes that were dropped before it.
    start: usize,
}

impl PathQueue {
    fn push(&mut self, path: &str) -> Range<usize> {
        let start = self.start + self.text.len();
        self.text.push_str(path);
        start..start + path.len()
    }

    fn get(&self, position: &Range<usize>) -> &str {
        &self.text[position.start - self.start..position.end - self.start]
    }

    /// Drops the paths before `position` once they fill half of the text, so that fewer bytes are moved than dropped.
    fn drop_before(&mut self, position: usize) {
        let unused_len = position - self.start;
        if unused_len > self.text.len() / 2 {
            self.text.drain(..unused_len);
            self.start = position;
        }
    }

    fn clear(&mut self) {
        self.text.clear();
        self.text.shrink_to(KEPT_PATHS_MAX_BYTES);
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;
    use std::format;

    use super::*;
    use crate::fixture::{Server, create, create_as, create_with, set};
    use crate::request::{ANY_VERSION, CreateKind, NO_TTL, Request, mode};
    use crate::txn::TxnOp;

    #[test]
    fn a_multi_counts_each_node_once_even_if_it_fails() {
        let mut server = Server::new();
        let ops = Vec::from([create("/a"), set("/a", "x", ANY_VERSION), create("/b"), create("/b")]);
        let txn = server.prepare(&Request::Multi(ops));
        assert_eq!(server.prep.touched(), 3, "the root, /a and /b");
        assert_eq!(server.prep.applied(txn.zxid), 3);
    }

    /// Containers and TTL nodes have an owner too. They were indexed once per deleted child, so closing many sessions
    /// took quadratic time.
    #[test]
    fn closing_a_session_adds_nothing_for_later_closes_to_search() {
        let mut server = Server::new();
        server.ok(&create_as(CreateKind::Container, "/container", mode::CONTAINER, NO_TTL));
        server.ok(&create_as(CreateKind::Ttl, "/ttl", mode::TTL, 1000));
        server.ok(&create_with("/container/applied", mode::EPHEMERAL));
        server.prepare(&create_with("/ttl/pending", mode::EPHEMERAL));
        let TxnOp::CloseSession { paths } = server.prepare(&Request::CloseSession).op else {
            panic!("not a close")
        };

        assert_eq!(
            paths,
            Some(Vec::from(["/container/applied".into(), "/ttl/pending".into()]))
        );
        assert_eq!(
            server.prep.overlay().owned.len(),
            1,
            "only the creation of /ttl/pending"
        );
    }

    #[test]
    fn memory_is_bounded_under_steady_load_and_released_after_a_burst() {
        const PENDING: u64 = 10;
        const PATH_LEN: usize = 100;

        let mut overlay = Overlay::default();
        let put = |overlay: &mut Overlay, zxid: u64| {
            let path = format!("/{zxid:0digits$}", digits = PATH_LEN - 1);
            let hash = crate::hash::number(zxid);
            overlay.put(OwnerRules::default(), &path, hash, Zxid::from_u64(zxid), None);
        };

        for zxid in PENDING..1000 {
            put(&mut overlay, zxid);
            overlay.expire(Zxid::from_u64(zxid - PENDING));
            assert!(
                overlay.queue.paths.text.len() <= 2 * PENDING as usize * PATH_LEN,
                "at most twice the ten pending paths"
            );
        }

        for zxid in 1000..20_000 {
            put(&mut overlay, zxid);
        }
        overlay.expire(Zxid::from_u64(20_000));
        assert!(overlay.is_empty());
        assert!(overlay.queue.changes.capacity() <= KEPT_CHANGES_MAX);
        assert!(overlay.queue.paths.text.capacity() <= KEPT_PATHS_MAX_BYTES);
    }
}

//! The state that nodes will have once all prepared transactions are applied (ZooKeeper's outstandingChanges).
//!
//! Prep reads with `state` and writes with `put`. `expire` drops entries that have been applied. A failed multi undoes
//! its writes using the journal.
//!
//! Invariant: an entry exists from the first transaction that touches its node until the last one is applied. During
//! that time it takes precedence over the tree.
//!
//! Only the final state of each node is kept. Buffers are reused, so a busy server does not allocate here.

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;

use hashbrown::HashTable;
use ids::Zxid;

use crate::acl::AclList;
use crate::stat::StatPersisted;
use crate::tree::Tree;

/// A node's state after all prepared transactions.
#[derive(Clone, Debug)]
pub(crate) struct NodeState {
    pub(crate) stat: StatPersisted,
    /// The suffix of the next sequential child. It equals the stat's cversion, except that cversion saturates while
    /// this wraps to `i32::MIN` until everything is applied, as in ZooKeeper. Pipelined sequential creates therefore
    /// still succeed.
    pub(crate) next_child: i32,
    pub(crate) child_count: u32,
    pub(crate) data_len: usize,
    pub(crate) content_crc: u32,
    pub(crate) acl: PendingAcl,
}

/// A node's ACL, which may already be in the tree's ACL table.
#[derive(Clone, Debug)]
pub(crate) enum PendingAcl {
    /// An id in the tree's ACL table. It stays valid, because a pending ACL change would be stored as `List`.
    Table(u32),
    /// The list from a pending create or setACL.
    List(AclList),
}

impl NodeState {
    pub(crate) fn acl<'a>(&'a self, tree: &'a Tree) -> &'a AclList {
        match &self.acl {
            PendingAcl::Table(number) => tree.acls.list(*number),
            PendingAcl::List(list) => list,
        }
    }
}

#[derive(Debug)]
struct Entry {
    path: String,
    hash: u64,
    /// The last transaction that touched the node, or `Zxid::ZERO` in a free slot.
    zxid: Zxid,
    /// `None` if the node will be deleted.
    state: Option<NodeState>,
}

/// An entry's state before a multi changed it.
#[derive(Debug)]
struct Undo {
    slot: u32,
    /// `None` if the entry did not exist.
    before: Option<(Zxid, Option<NodeState>)>,
}

/// The prepared but unapplied state of nodes, by path.
#[derive(Debug, Default)]
pub(crate) struct Overlay {
    entries: Vec<Entry>,
    free: Vec<u32>,
    by_hash: HashTable<u32>,
    /// The zxid and slot of each change, oldest first. An entry may appear several times, and expires only with its
    /// last change.
    touches: VecDeque<(Zxid, u32)>,
    /// The total number of changes ever recorded.
    touched: u64,
    journal: Option<Vec<Undo>>,
    /// The number of entries with a non-zero owner. If it is 0, the search for pending ephemerals is skipped.
    owned: usize,
}

impl Overlay {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_hash.is_empty()
    }

    /// Returns the future state of the node at `path`, or `None` if it will not exist. `hash` is the tree's hash of the
    /// path.
    pub(crate) fn state(&self, tree: &Tree, path: &str, hash: u64) -> Option<NodeState> {
        if let Some(slot) = self.find(path, hash) {
            return self.entries[slot as usize].state.clone();
        }
        let node = &tree.slab[tree.find_hashed(path, hash)?];
        Some(NodeState {
            stat: node.stat(),
            next_child: node.cversion(),
            child_count: node.child_count(),
            data_len: node.data_len(),
            content_crc: node.content_crc,
            acl: PendingAcl::Table(node.acl),
        })
    }

    /// Returns whether the node at `path` will exist.
    pub(crate) fn exists(&self, tree: &Tree, path: &str, hash: u64) -> bool {
        match self.find(path, hash) {
            Some(slot) => self.entries[slot as usize].state.is_some(),
            None => tree.find_hashed(path, hash).is_some(),
        }
    }

    fn find(&self, path: &str, hash: u64) -> Option<u32> {
        if self.by_hash.is_empty() {
            return None;
        }
        let is_it = |&slot: &u32| {
            let entry = &self.entries[slot as usize];
            entry.hash == hash && entry.path == path
        };
        self.by_hash.find(hash, is_it).copied()
    }

    /// Records that the node has `state` as of `zxid`.
    pub(crate) fn put(&mut self, path: &str, hash: u64, zxid: Zxid, state: Option<NodeState>) {
        let found = self.find(path, hash);
        let slot = found.unwrap_or_else(|| self.add(path, hash));
        self.owned += usize::from(is_owned(state.as_ref()));
        let entry = &mut self.entries[slot as usize];
        assert!(entry.zxid <= zxid, "transactions are prepared in order");
        let (old_zxid, old) = (entry.zxid, core::mem::replace(&mut entry.state, state));
        entry.zxid = zxid;
        self.owned -= usize::from(is_owned(old.as_ref()));
        if old_zxid != zxid {
            self.touches.push_back((zxid, slot));
            self.touched += 1;
        }
        if let Some(journal) = &mut self.journal {
            journal.push(Undo { slot, before: found.map(|_| (old_zxid, old)) });
        }
    }

    fn add(&mut self, path: &str, hash: u64) -> u32 {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.entries.push(Entry { path: String::new(), hash: 0, zxid: Zxid::ZERO, state: None });
            u32::try_from(self.entries.len() - 1).expect("the number of writes in flight is far below u32::MAX")
        });
        let entry = &mut self.entries[slot as usize];
        entry.path.push_str(path);
        entry.hash = hash;
        let entries = &self.entries;
        self.by_hash.insert_unique(hash, slot, |&other| entries[other as usize].hash);
        slot
    }

    fn drop_entry(&mut self, slot: u32) {
        let entry = &mut self.entries[slot as usize];
        self.owned -= usize::from(is_owned(entry.state.as_ref()));
        self.by_hash.find_entry(entry.hash, |&other| other == slot).expect("live entries are in the table").remove();
        entry.path.clear();
        if entry.path.capacity() > KEPT_PATH_BYTES {
            entry.path = String::new();
        }
        entry.zxid = Zxid::ZERO;
        entry.state = None;
        self.free.push(slot);
    }

    /// Drops the changes up to `zxid`, which the tree has applied. Returns their number.
    pub(crate) fn expire(&mut self, zxid: Zxid) -> u64 {
        let before = self.touches.len();
        while let Some(&(touched, slot)) = self.touches.front()
            && touched <= zxid
        {
            self.touches.pop_front();
            // Keep the entry if it was changed again. A slot reused for another path also has a later zxid.
            if self.entries[slot as usize].zxid == touched {
                self.drop_entry(slot);
            }
        }
        (before - self.touches.len()) as u64
    }

    /// Returns the total number of changes ever recorded.
    pub(crate) fn touched(&self) -> u64 {
        self.touched
    }

    /// Starts journaling the changes of a multi.
    pub(crate) fn begin(&mut self) {
        assert!(self.journal.is_none(), "multis cannot be nested");
        self.journal = Some(Vec::new());
    }

    /// Discards the journal after a successful multi.
    pub(crate) fn commit(&mut self) {
        assert!(self.journal.take().is_some(), "commit follows begin");
    }

    /// Undoes all changes since [`Overlay::begin`], after a failed multi.
    pub(crate) fn roll_back(&mut self) {
        for undo in self.journal.take().expect("roll_back follows begin").into_iter().rev() {
            match undo.before {
                None => self.drop_entry(undo.slot),
                Some((zxid, state)) => {
                    self.owned += usize::from(is_owned(state.as_ref()));
                    let entry = &mut self.entries[undo.slot as usize];
                    self.owned -= usize::from(is_owned(entry.state.as_ref()));
                    (entry.zxid, entry.state) = (zxid, state);
                }
            }
        }
    }

    /// Returns the paths in the overlay that `session` will own.
    pub(crate) fn owned_by(&self, session: i64) -> impl Iterator<Item = &str> {
        let entries = if self.owned == 0 { &[][..] } else { &self.entries[..] };
        let is_own =
            move |entry: &&Entry| entry.state.as_ref().is_some_and(|state| state.stat.ephemeral_owner == session);
        entries.iter().filter(is_own).map(|entry| entry.path.as_str())
    }
}

/// Path buffers larger than this are not reused.
const KEPT_PATH_BYTES: usize = 256;

fn is_owned(state: Option<&NodeState>) -> bool {
    state.is_some_and(|state| state.stat.ephemeral_owner != 0)
}

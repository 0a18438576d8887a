//! The earlier states of nodes that open read views need. Views are numbered in the order in which they were opened.
//!
//! Invariant: a state with the number `n` is that before the node's first change after view `n` was opened. A view therefore
//! sees the first state whose number is not below its own, or else the current one.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use core::ops::Bound;

use bytes::Bytes;

use crate::acl::AclList;
use crate::stat::Stat;
use crate::znode::Data;

/// The memory of a state without its path, data and ACL, roughly.
const STATE_BYTES: usize = 256;

/// A copy of a node, without its children.
#[derive(Clone, Debug)]
pub(crate) struct SavedNode {
    pub(super) stat: Stat,
    pub(super) data: Option<Bytes>,
    pub(super) acl: AclList,
}

/// The open views, and the saved states. `None` means that the node did not exist.
#[derive(Clone, Default, Debug)]
pub(crate) struct SavedNodes {
    /// Each view, with a prefix of all paths that it reads.
    open: BTreeMap<u64, Box<[u8]>>,
    newest: u64,
    by_path: BTreeMap<Arc<str>, VecDeque<(u64, Option<SavedNode>)>>,
    /// The number, path and memory of each state, oldest first.
    by_age: VecDeque<(u64, Arc<str>, usize)>,
    bytes: usize,
}

impl SavedNode {
    pub(crate) fn new(stat: Stat, data: Option<Data<'_>>, acl: &AclList) -> SavedNode {
        let data = data.map(|data| match data {
            Data::Slice(bytes) => Bytes::copy_from_slice(bytes),
            Data::Shared(bytes) => bytes.clone(),
        });
        SavedNode { stat, data, acl: acl.clone() }
    }

    fn bytes(&self) -> usize {
        self.data.as_ref().map_or(0, Bytes::len) + crate::memory::of_acl(&self.acl) as usize
    }
}

impl SavedNodes {
    #[inline]
    pub(crate) fn has_views(&self) -> bool {
        !self.open.is_empty()
    }

    /// Whether an open view reads the node at `path` from the current tree.
    pub(crate) fn needs(&self, path: &str) -> bool {
        let newest = self.open.iter().rfind(|(_, prefix)| path.as_bytes().starts_with(prefix));
        newest.is_some_and(|(view, _)| self.get(*view, path).is_none())
    }

    pub(crate) fn save(&mut self, path: &str, node: Option<SavedNode>) {
        let (bytes, path) = (STATE_BYTES + path.len() + node.as_ref().map_or(0, SavedNode::bytes), Arc::from(path));
        self.by_age.push_back((self.newest, Arc::clone(&path), bytes));
        self.by_path.entry(path).or_insert_with(|| VecDeque::with_capacity(1)).push_back((self.newest, node));
        self.bytes += bytes;
    }

    pub(super) fn open(&mut self) -> u64 {
        self.newest += 1;
        self.open.insert(self.newest, Box::default());
        self.newest
    }

    pub(super) fn narrow(&mut self, view: u64, prefix: &[u8]) {
        self.open.entry(view).and_modify(|own| *own = prefix.into());
    }

    pub(super) fn close(&mut self, view: u64) {
        self.open.remove(&view);
        let Some(&oldest) = self.open.keys().next() else {
            *self = SavedNodes { newest: self.newest, ..SavedNodes::default() };
            return;
        };
        while let Some((_, path, bytes)) = self.by_age.pop_front_if(|(number, ..)| *number < oldest) {
            self.bytes -= bytes;
            let states = self.by_path.get_mut(&path).expect("both have every state");
            states.pop_front();
            if states.is_empty() {
                self.by_path.remove(&path);
            }
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn get(&self, view: u64, path: &str) -> Option<&Option<SavedNode>> {
        let states = self.by_path.get(path)?;
        states.get(states.partition_point(|(number, _)| *number < view)).map(|(_, node)| node)
    }

    /// Returns the paths that have a saved state, in order.
    pub(super) fn paths_from<'s>(&'s self, first: &str) -> impl Iterator<Item = &'s str> + use<'s> {
        self.by_path.range::<str, _>((Bound::Included(first), Bound::Unbounded)).map(|(path, _)| &**path)
    }
}

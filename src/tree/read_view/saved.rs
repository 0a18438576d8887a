//! The earlier states of nodes that open read views need. Views are numbered in the order in which they were opened.
//!
//! Invariant: a state with the number `n` is that before the node's first change after view `n` was opened. A view therefore
//! sees the first state whose number is not below its own, or else the current one.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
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
    by_path: BTreeMap<Box<str>, Vec<(u64, Option<SavedNode>)>>,
    bytes: usize,
    /// The bytes that the last sweep kept. The next waits until they have doubled, so that its cost is amortized.
    kept_bytes: usize,
    /// Whether a view was closed or narrowed since then. Otherwise a sweep would free nothing.
    may_have_unseen: bool,
}

impl SavedNode {
    pub(crate) fn new(stat: Stat, data: Option<Data<'_>>, acl: &AclList) -> SavedNode {
        let data = data.map(|data| match data {
            Data::Slice(bytes) => Bytes::copy_from_slice(bytes),
            Data::Shared(bytes) => bytes.clone(),
        });
        SavedNode {
            stat,
            data,
            acl: acl.clone(),
        }
    }
}

impl SavedNodes {
    #[inline]
    pub(crate) fn has_views(&self) -> bool {
        !self.open.is_empty()
    }

    /// Whether an open view reads the node at `path` from the current tree.
    pub(crate) fn needs(&self, path: &str) -> bool {
        let newest = self
            .open
            .iter()
            .rfind(|(_, prefix)| path.as_bytes().starts_with(prefix));
        newest.is_some_and(|(view, _)| self.get(*view, path).is_none())
    }

    pub(crate) fn save(&mut self, path: &str, node: Option<SavedNode>) {
        self.bytes += memory_of(path, node.as_ref());
        self.by_path
            .entry(path.into())
            .or_insert_with(|| Vec::with_capacity(1))
            .push((self.newest, node));
    }

    pub(super) fn open(&mut self) -> u64 {
        self.newest += 1;
        self.open.insert(self.newest, Box::default());
        self.newest
    }

    pub(super) fn narrow(&mut self, view: u64, prefix: &[u8]) {
        self.open.entry(view).and_modify(|own| *own = prefix.into());
        self.may_have_unseen = true;
    }

    pub(super) fn close(&mut self, view: u64) {
        self.may_have_unseen |= self.open.remove(&view).is_some();
        if self.open.is_empty() || self.bytes > 2 * self.kept_bytes {
            self.sweep();
        }
    }

    /// Frees the states that no open view sees.
    pub(super) fn sweep(&mut self) {
        if !core::mem::take(&mut self.may_have_unseen) {
            return;
        }
        self.by_path.retain(|path, states| {
            let mut first_view = 0;
            states.retain(|(number, node)| {
                let is_seen = self
                    .open
                    .range(first_view..=*number)
                    .any(|(_, prefix)| path.as_bytes().starts_with(prefix));
                self.bytes -= if is_seen { 0 } else { memory_of(path, node.as_ref()) };
                first_view = number + 1;
                is_seen
            });
            !states.is_empty()
        });
        self.kept_bytes = self.bytes;
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn get(&self, view: u64, path: &str) -> Option<&Option<SavedNode>> {
        let states = self.by_path.get(path)?;
        states
            .get(states.partition_point(|(number, _)| *number < view))
            .map(|(_, node)| node)
    }

    /// Returns the paths that have a saved state, in order.
    pub(super) fn paths_from<'s>(&'s self, first: &str) -> impl Iterator<Item = &'s str> + use<'s> {
        self.by_path
            .range::<str, _>((Bound::Included(first), Bound::Unbounded))
            .map(|(path, _)| &**path)
    }
}

fn memory_of(path: &str, node: Option<&SavedNode>) -> usize {
    let content =
        |node: &SavedNode| node.data.as_ref().map_or(0, Bytes::len) + crate::memory::of_acl(&node.acl) as usize;
    STATE_BYTES + path.len() + node.map_or(0, content)
}

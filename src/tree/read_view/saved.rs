//! Saves the earlier states of nodes that open read views still need.
//!
//! Views are numbered in the order in which they were opened. Before a node changes, its state is saved if an open view
//! would otherwise see the change. The saved state is tagged with the number of the newest view.
//!
//! Invariant: a state tagged `n` is what the node looked like when view `n` was opened. To read a node, view `v` takes
//! the oldest state whose tag is at least `v`. If there is none, the node has not changed since `v` was opened, and the
//! view reads the current tree.
//!
//! For example, if a node changes after view 2 is opened and again after view 3, views 1 and 2 read the state tagged 2,
//! view 3 reads the state tagged 3, and view 4 reads the current tree.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Bound;

use bytes::Bytes;

use super::ReadView;
use crate::acl::AclList;
use crate::memory;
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

/// One earlier state of a node.
#[derive(Clone, Debug)]
struct SavedState {
    /// The number of the newest view at the time when the state was saved.
    view: u64,
    /// `None` if the node did not exist.
    node: Option<SavedNode>,
}

/// The open views, and the saved states.
#[derive(Clone, Default, Debug)]
pub(crate) struct SavedNodes {
    /// The number of each open view, with the prefix that all paths which it reads start with.
    open: BTreeMap<u64, Box<[u8]>>,
    /// The number of the view that was opened last.
    newest: u64,
    /// The saved states of each node, oldest first.
    by_path: BTreeMap<Box<str>, Vec<SavedState>>,
    /// The estimated memory of the saved states.
    bytes: usize,
    /// The value of `bytes` after the last *sweep*, which frees the states that no open view needs. While other views
    /// are open, closing a view sweeps only once `bytes` is more than twice this value, which amortizes the cost.
    kept_bytes: usize,
    /// Whether a view was closed or narrowed since the last sweep. Otherwise a sweep would free nothing.
    may_have_garbage: bool,
}

impl SavedNode {
    /// Copies a node. Large data is shared instead.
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
    /// Returns whether any view is open. Otherwise nothing needs to be saved.
    #[inline]
    pub(crate) fn has_views(&self) -> bool {
        !self.open.is_empty()
    }

    /// Returns whether the node at `path` must be saved before it changes, because an open view still reads it from the
    /// current tree.
    pub(crate) fn needs(&self, path: &str) -> bool {
        let newest_reader = self
            .open
            .iter()
            .rfind(|(_, prefix)| path.as_bytes().starts_with(prefix));
        match newest_reader {
            Some((&view, _)) => self.get(ReadView(view), path).is_none(),
            None => false,
        }
    }

    /// Saves the state of a node that is about to change. `None` means that it does not exist yet.
    pub(crate) fn save(&mut self, path: &str, node: Option<SavedNode>) {
        self.bytes += memory_of(path, node.as_ref());
        let states = self.by_path.entry(path.into()).or_insert_with(|| Vec::with_capacity(1));
        states.push(SavedState {
            view: self.newest,
            node,
        });
    }

    /// Opens a view that may read any path.
    pub(crate) fn open(&mut self) -> ReadView {
        self.newest += 1;
        self.open.insert(self.newest, Box::default());
        ReadView(self.newest)
    }

    /// Restricts an open view to the paths that start with `prefix`.
    pub(crate) fn narrow(&mut self, view: ReadView, prefix: &[u8]) {
        let ReadView(number) = view;
        if let Some(old_prefix) = self.open.get_mut(&number) {
            *old_prefix = prefix.into();
        }
        self.may_have_garbage = true;
    }

    /// Closes a view if it is open, and frees unneeded states if a sweep is due.
    pub(crate) fn close(&mut self, view: ReadView) {
        let ReadView(number) = view;
        if self.open.remove(&number).is_some() {
            self.may_have_garbage = true;
        }

        let has_doubled = self.bytes > 2 * self.kept_bytes;
        if self.open.is_empty() || has_doubled {
            self.sweep();
        }
    }

    /// Sweeps if the saved states need more than `limit_bytes`. Returns whether the caller must then close a view.
    ///
    /// The result is true if the states still need more than three quarters of the limit after the sweep. Without this
    /// margin, the states could stay just below the limit, and every write could cause another sweep.
    #[inline]
    pub(crate) fn sweep_and_check_limit(&mut self, limit_bytes: usize) -> bool {
        if self.bytes <= limit_bytes {
            return false;
        }
        self.sweep();
        self.bytes > limit_bytes / 4 * 3
    }

    /// Frees the states that no open view sees.
    fn sweep(&mut self) {
        if !self.may_have_garbage {
            return;
        }
        self.may_have_garbage = false;

        self.by_path.retain(|path, states| {
            self.bytes -= drop_unseen(&self.open, path, states);
            !states.is_empty()
        });
        self.kept_bytes = self.bytes;
    }

    /// Returns the saved state that `view` sees at `path`, or `None` if the view sees the current tree there. The state
    /// itself is `None` if the node did not exist.
    pub(super) fn get(&self, view: ReadView, path: &str) -> Option<&Option<SavedNode>> {
        let states = self.by_path.get(path)?;
        let ReadView(number) = view;
        let first_seen = states.partition_point(|state| state.view < number);
        states.get(first_seen).map(|state| &state.node)
    }

    /// Returns the paths that have a saved state, in order, from `first` on.
    pub(super) fn paths_from<'s>(&'s self, first: &str) -> impl Iterator<Item = &'s str> + use<'s> {
        self.by_path
            .range::<str, _>((Bound::Included(first), Bound::Unbounded))
            .map(|(path, _)| &**path)
    }
}

/// Drops the states of the node at `path` that none of the `open` views sees. Returns the memory that this frees.
fn drop_unseen(open: &BTreeMap<u64, Box<[u8]>>, path: &str, states: &mut Vec<SavedState>) -> usize {
    let mut freed_bytes = 0;
    // A state can be seen by the views above the previous state's tag, up to and including its own tag.
    let mut first_view = 0;
    states.retain(|state| {
        let mut views = open.range(first_view..=state.view);
        first_view = state.view + 1;

        let is_seen = views.any(|(_, prefix)| path.as_bytes().starts_with(prefix));
        if !is_seen {
            freed_bytes += memory_of(path, state.node.as_ref());
        }
        is_seen
    });
    freed_bytes
}

/// Estimates the memory of one saved state.
fn memory_of(path: &str, node: Option<&SavedNode>) -> usize {
    let mut bytes = STATE_BYTES + path.len();
    if let Some(node) = node {
        bytes += node.data.as_ref().map_or(0, Bytes::len);
        bytes += memory::of_acl(&node.acl) as usize;
    }
    bytes
}

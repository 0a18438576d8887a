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
//!
//! Each state has an *owner*, which is one of the views that read it. When the owner closes, the state is an *orphan*
//! until [`SavedNodes::collect`] finds it another owner or frees it.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::{Bound, RangeInclusive};

use bytes::Bytes;

use super::ReadView;
use super::large_values::LargeValues;
use super::scope::{OpenViews, Scope};
use crate::acl::AclList;
use crate::memory;
use crate::stat::Stat;
use crate::txn::LARGE_DATA_BYTES;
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

/// Identifies a saved state.
#[derive(Clone, Debug)]
struct StateId {
    path: Arc<str>,
    view: u64,
}

/// The states of one owner, and their memory including large values.
#[derive(Clone, Default, Debug)]
struct Owned {
    ids: Vec<StateId>,
    bytes: usize,
}

/// What is about to change of a node, or what a view reads of it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Aspect {
    /// Its data, stat or ACL.
    Content,
    /// Whether it exists.
    Existence,
}

/// An open view that reads a state.
#[derive(Clone, Copy)]
pub(crate) struct Owner {
    view: u64,
    reads: Aspect,
}

/// The open views, and the saved states.
#[derive(Clone, Default, Debug)]
pub(crate) struct SavedNodes {
    open: OpenViews,
    /// The number of the view that was opened last.
    newest: u64,
    /// The saved states of each node, oldest first.
    by_path: BTreeMap<Arc<str>, Vec<SavedState>>,
    /// The states that each open view owns.
    by_owner: BTreeMap<u64, Owned>,
    /// The states without an owner. No inner list is empty.
    orphans: Vec<Vec<StateId>>,
    /// The estimated memory of the saved states, without their large values.
    bytes: usize,
    values: LargeValues,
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
        !self.by_owner.is_empty()
    }

    /// Returns the estimated memory of the saved states.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes + self.values.bytes()
    }

    /// Returns a view that would see `change` of the node at `path`, unless the node is saved first.
    pub(crate) fn exposed_to(&self, path: &str, change: Aspect) -> Option<Owner> {
        let states = self.by_path.get(path).map_or(&[][..], Vec::as_slice);
        find_owner(&self.open, path, first_view_after(states)..=self.newest, change)
    }

    /// Saves the state of a node that is about to change. `None` means that it does not exist yet.
    pub(crate) fn save(&mut self, path: &str, node: Option<SavedNode>, owner: Owner) {
        let view = self.newest;
        let mut state = SavedState { view, node };
        if let Some(data) = state.large_value() {
            self.values.add(data);
        }
        state.trim_for(owner, &mut self.values);
        self.bytes += state.own_bytes(path);
        let bytes = state.memory(path);

        let entry = self.by_path.entry(path.into());
        let path = Arc::clone(entry.key());
        entry.or_insert_with(|| Vec::with_capacity(1)).push(state);
        self.assign(StateId { path, view }, bytes, owner);
    }

    /// Returns whether a saved state refers to this large value.
    pub(crate) fn has_value(&self, data: &Bytes) -> bool {
        self.values.contains(data)
    }

    /// Accounts for a large value that the tree is about to drop.
    pub(crate) fn on_value_dropped(&mut self, data: &Bytes) {
        self.values.on_dropped(data);
    }

    /// Opens a view that reads `scopes`.
    pub(crate) fn open(&mut self, scopes: &[Scope]) -> ReadView {
        self.newest += 1;
        self.open.insert(self.newest, scopes);
        self.by_owner.insert(self.newest, Owned::default());
        ReadView(self.newest)
    }

    /// Closes a view if it is open.
    pub(crate) fn close(&mut self, ReadView(number): ReadView) {
        self.open.remove(number);
        if let Some(owned) = self.by_owner.remove(&number)
            && !owned.ids.is_empty()
        {
            self.orphans.push(owned.ids);
        }
    }

    /// Returns the memory of the states that a view owns.
    pub(crate) fn owned_by(&self, ReadView(number): ReadView) -> usize {
        self.by_owner.get(&number).map_or(0, |owned| owned.bytes)
    }

    /// Returns whether [`collect`](SavedNodes::collect) has work.
    #[inline]
    pub(crate) fn has_orphans(&self) -> bool {
        !self.orphans.is_empty()
    }

    /// Frees one orphan, or gives it to another view that reads it.
    pub(crate) fn collect(&mut self) {
        let Some(id) = self.orphans.last_mut().and_then(Vec::pop) else {
            return;
        };
        self.orphans.pop_if(|ids| ids.is_empty());

        let states = self.by_path.get_mut(&id.path).expect("an orphan is still saved");
        let index = states.partition_point(|state| state.view < id.view);
        let views = first_view_after(&states[..index])..=id.view;
        self.bytes -= states[index].own_bytes(&id.path);
        if let Some(owner) = find_owner(&self.open, &id.path, views, Aspect::Existence) {
            states[index].trim_for(owner, &mut self.values);
            self.bytes += states[index].own_bytes(&id.path);
            let bytes = states[index].memory(&id.path);
            self.assign(id, bytes, owner);
            return;
        }

        states.remove(index).drop_data(&mut self.values);
        if states.is_empty() {
            self.by_path.remove(&id.path);
        }
    }

    /// Returns the saved state that `view` sees at `path`, or `None` if the view sees the current tree there. The state
    /// itself is `None` if the node did not exist.
    pub(super) fn get(&self, view: ReadView, path: &str) -> Option<&Option<SavedNode>> {
        let states = self.by_path.get(path)?;
        let ReadView(number) = view;
        let first_seen = states.partition_point(|state| state.view < number);
        states.get(first_seen).map(|state| &state.node)
    }

    /// Returns the paths after `previous` that have a saved state, in order.
    pub(super) fn paths_after<'s>(&'s self, previous: &str) -> impl Iterator<Item = &'s str> + use<'s> {
        self.by_path
            .range::<str, _>((Bound::Excluded(previous), Bound::Unbounded))
            .map(|(path, _)| &**path)
    }

    /// Gives a state of `bytes` to its owner.
    fn assign(&mut self, id: StateId, bytes: usize, owner: Owner) {
        let owned = self.by_owner.get_mut(&owner.view).expect("an owner is open");
        owned.ids.push(id);
        owned.bytes += bytes;
    }
}

impl SavedState {
    /// Drops the data if no view reads it.
    fn trim_for(&mut self, owner: Owner, values: &mut LargeValues) {
        if owner.reads == Aspect::Existence {
            self.drop_data(values);
        }
    }

    fn drop_data(&mut self, values: &mut LargeValues) {
        if let Some(data) = self.large_value() {
            values.remove(data);
        }
        if let Some(node) = &mut self.node {
            node.data = None;
        }
    }

    /// Returns the data, if it is shared instead of copied.
    fn large_value(&self) -> Option<&Bytes> {
        let data = self.node.as_ref()?.data.as_ref();
        data.filter(|data| data.len() >= LARGE_DATA_BYTES)
    }

    /// Estimates the memory of the state without a large value.
    fn own_bytes(&self, path: &str) -> usize {
        self.memory(path) - self.large_value().map_or(0, Bytes::len)
    }

    /// Estimates the memory of the state.
    fn memory(&self, path: &str) -> usize {
        let mut bytes = STATE_BYTES + path.len();
        if let Some(node) = &self.node {
            bytes += node.data.as_ref().map_or(0, Bytes::len);
            bytes += memory::of_acl(&node.acl) as usize;
        }
        bytes
    }
}

/// Returns the lowest number of a view that sees none of `states`.
fn first_view_after(states: &[SavedState]) -> u64 {
    states.last().map_or(0, |state| state.view + 1)
}

/// Returns one of `views` that would notice `change` of the node at `path`. A reader of its content is preferred.
fn find_owner(open: &OpenViews, path: &str, views: RangeInclusive<u64>, change: Aspect) -> Option<Owner> {
    if let Some(view) = open.content_reader(path, views.clone()) {
        let reads = Aspect::Content;
        return Some(Owner { view, reads });
    }
    if change == Aspect::Content {
        return None;
    }
    let view = open.name_reader(path, views)?;
    let reads = Aspect::Existence;
    Some(Owner { view, reads })
}

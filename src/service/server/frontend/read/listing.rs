//! Lists a node's children in slices: if there are very many, if they are filtered, or if the list is of an earlier
//! state. A client may ask for one page of such a list.
//!
//! The tree lists only the children that exist when a listing begins. For an earlier state, the listing first compares
//! the two states. It adds the children that were deleted in between, and skips those that were created.

use std::collections::BTreeSet;
use std::mem;

use probe::Probe;
use proto::keeper::{ListFilter, ReadKind};
use runtime::work;
use tree::acl::perms;
use tree::code::Code;
use tree::listing::{ListingId, NAME_UNIT_BYTES};
use tree::node_ref::NodeRef;
use tree::read_view::{ChildChange, ChildDiff, Scope};
use tree::scheme::Schemes;
use tree::stat::Stat;
use tree::tree::Tree;

use super::ReadPoint;
use super::names::{Names, NamesBuilder};
use super::page::PageSelection;

/// Lists with at least this many children are written in slices. Shorter ones take a few tens of microseconds.
const CHILDREN_MIN: usize = 1024;
/// Lists whose names have more bytes than this are written in slices too.
const NAMES_MIN_BYTES: usize = 256 * 1024;
/// Names written before other tasks get to run: about 100 us if every name is a cache miss.
const SLICE_NAMES: usize = 512;

/// Returns whether a read of `node` is a list that takes slices.
pub(super) fn is_long(node: NodeRef<'_>, kind: ReadKind) -> bool {
    match kind.filter() {
        None => false,
        Some(ListFilter::All) => {
            node.child_count() >= work::slice_len(CHILDREN_MIN) || node.names_exceed(NAMES_MIN_BYTES)
        }
        Some(_) => true,
    }
}

/// Returns what a listing reads in its view. Only a filter looks at the children themselves.
pub(super) fn scope_of(path: &str, filter: ListFilter) -> Scope {
    match filter {
        ListFilter::All => Scope::names(path),
        ListFilter::Persistent | ListFilter::Ephemeral => Scope::children(path),
    }
}

/// Identifies one state of the children at a path.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct ListVersion {
    czxid: i64,
    pzxid: i64,
    cversion: i32,
}

impl ListVersion {
    /// Returns the version of the children of a node with this stat.
    pub(crate) fn of(stat: &Stat) -> ListVersion {
        ListVersion {
            czxid: stat.czxid,
            pzxid: stat.pzxid,
            cversion: stat.cversion,
        }
    }
}

/// A listing in progress.
#[derive(Debug)]
pub(crate) struct PendingListing {
    point: ReadPoint,
    path: Box<str>,
    filter: ListFilter,
    /// The comparison of the listed state with the one in which `tree_listing` began, until it is complete.
    diff: Option<ChildDiff>,
    /// The names that `tree_listing` has yet to visit, and that the listed state lacks.
    created: BTreeSet<Box<str>>,
    /// The tree's cursor over the children that existed when this list began. `None` once all of them have been
    /// visited, or if the node had already been deleted from the current tree.
    tree_listing: Option<ListingId>,
    /// The names that the filter has yet to test.
    candidates: Vec<Box<str>>,
    /// Set if only one page is wanted. Its names are written after all children have been visited.
    page: Option<PageSelection>,
    names: NamesBuilder,
}

impl PendingListing {
    /// Begins listing a node that has `stat` at `point`. The view must stay open until the listing ends.
    pub(super) fn new(
        tree: &mut Tree,
        path: &str,
        stat: &Stat,
        filter: ListFilter,
        point: ReadPoint,
    ) -> PendingListing {
        let current_version = tree.get(path).map(|node| ListVersion::of(&node.stat()));
        let mut diff = None;
        if current_version != Some(ListVersion::of(stat)) {
            Probe::ListOfEarlierState.reach();
            let begun = tree.open_view(&[Scope::names(path)]);
            diff = Some(ChildDiff::new(path, point.view, begun));
        }

        PendingListing {
            point,
            path: path.into(),
            filter,
            diff,
            created: BTreeSet::new(),
            tree_listing: tree.listing_begin(path).map(|(id, _)| id),
            candidates: Vec::new(),
            page: None,
            names: NamesBuilder::default(),
        }
    }

    /// Restricts the list to one page.
    pub(super) fn select(&mut self, page: PageSelection) {
        assert_eq!(self.filter, ListFilter::All, "only an unfiltered list has pages");
        self.page = Some(page);
    }

    /// Returns the selection, if the client wants only one page of the list.
    pub(super) fn page(&self) -> Option<&PageSelection> {
        self.page.as_ref()
    }

    /// Returns the memory used so far, in bytes.
    pub(crate) fn held_bytes(&self) -> usize {
        self.names.encoded_bytes() + self.page.as_ref().map_or(0, PageSelection::held_bytes)
    }

    /// Returns the memory of the names that this listing has yet to skip, roughly.
    pub(super) fn skipped_bytes(&self) -> usize {
        let entry_bytes = |name: &str| 2 * size_of::<Box<str>>() + name.len();
        self.created.len() * self.created.first().map_or(0, |name| entry_bytes(name))
    }

    /// Returns the path of the node whose children are listed.
    pub(super) fn path(&self) -> &str {
        &self.path
    }

    /// Writes one slice, and returns the names after the last. Fails with NOAUTH if the filter meets a child that may
    /// not be read.
    pub(super) fn step(&mut self, tree: &mut Tree, schemes: &Schemes) -> Result<Option<Names>, Code> {
        let slice_len = work::slice_len(SLICE_NAMES);
        self.compare_states(tree, slice_len);
        if self.diff.is_none()
            && let Some(id) = self.tree_listing
        {
            let has_more = tree.listing_step(id, slice_len, |name| self.on_visited(name));
            if !has_more {
                self.tree_listing = None;
            }
        }

        while let Some(name) = self.candidates.pop() {
            if self.passes_filter(&name, tree, schemes)? {
                self.names.push(&name);
            }
        }
        if self.diff.is_some() || self.tree_listing.is_some() {
            return Ok(None);
        }
        let is_complete = self.write_page(slice_len);
        Ok(is_complete.then(|| self.take_names()))
    }

    /// Takes the names that have been written so far.
    pub(super) fn take_names(&mut self) -> Names {
        mem::take(&mut self.names).finish()
    }

    /// Frees what the tree keeps for an incomplete listing, except for the view that it was given.
    pub(super) fn cancel(&self, tree: &mut Tree) {
        if let Some(diff) = &self.diff {
            tree.close_view(diff.later());
        }
        if let Some(id) = self.tree_listing {
            tree.listing_cancel(id);
        }
    }

    /// Finds the next children that were created or deleted after the listed state.
    fn compare_states(&mut self, tree: &mut Tree, slice_len: usize) {
        let Some(mut diff) = self.diff.take() else { return };
        let mut units = 0;
        while units < slice_len {
            units += match tree.diff_step(&mut diff) {
                Some(ChildChange::Created(name)) => {
                    self.created.insert(name.into());
                    units_of(name)
                }
                Some(ChildChange::Deleted(name)) => {
                    self.on_found(name);
                    units_of(name)
                }
                Some(ChildChange::None) => 1,
                None => return tree.close_view(diff.later()),
            };
        }
        self.diff = Some(diff);
    }

    /// Handles a child from the tree's cursor. That visits the newest first, so `created` is soon empty.
    #[inline]
    fn on_visited(&mut self, name: &str) {
        let is_newer = !self.created.is_empty() && self.created.remove(name);
        if !is_newer {
            self.on_found(name);
        }
    }

    /// Writes the name of a child, or stores it if a filter or a page has yet to select it.
    #[inline]
    fn on_found(&mut self, name: &str) {
        if self.filter != ListFilter::All {
            self.candidates.push(name.into());
        } else if let Some(page) = &mut self.page {
            page.offer(name);
        } else {
            self.names.push(name);
        }
    }

    /// Writes the next selected names, and returns whether none is left.
    fn write_page(&mut self, slice_len: usize) -> bool {
        let mut units = 0;
        while units < slice_len {
            let Some(name) = self.page.as_mut().and_then(PageSelection::pop) else {
                return true;
            };
            self.names.push(&name);
            units += units_of(&name);
        }
        false
    }

    fn passes_filter(&self, name: &str, tree: &Tree, schemes: &Schemes) -> Result<bool, Code> {
        let path = [self.path.trim_end_matches('/'), "/", name].concat();
        let child = tree.get_in(self.point.view, &path).expect("the view has this child");
        if !schemes.allow(child.acl, perms::READ, &self.point.identities) {
            return Err(Code::NoAuth);
        }
        let is_ephemeral = child.stat.ephemeral_owner != 0;
        Ok(is_ephemeral == (self.filter == ListFilter::Ephemeral))
    }
}

/// Returns how much a name counts towards a slice.
fn units_of(name: &str) -> usize {
    1 + name.len() / NAME_UNIT_BYTES
}

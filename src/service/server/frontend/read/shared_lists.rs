//! Encodes a long list of children once, for all clients that ask for it before it changes.
//!
//! Invariant: names are shared only between reads of the same path and [`ListVersion`]. Each read checks its own
//! permission, and adds its own stat.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::mem;
use std::rc::Rc;

use probe::Probe;
use proto::keeper::ListFilter;
use runtime::work;
use tree::node_ref::NodeRef;
use tree::read_view::ReadView;
use tree::scheme::Schemes;
use tree::stat::Stat;
use tree::tree::Tree;

use super::listing::{ListVersion, PendingListing};
use super::names::{Names, NamesBuilder};
use super::{NAMES_PER_UNIT, ReadPoint};

/// The memory of the complete lists that are kept for later requests. One list may be longer, and is then kept alone.
const RECENT_MAX_BYTES: usize = 4 << 20;
/// The memory of a kept list without its path and its names, roughly.
const ENTRY_BYTES: usize = 256;

type ListKey = (Box<str>, ListVersion);

/// The lists that a frontend is building, and those that it has recently sent.
#[derive(Default)]
pub(crate) struct SharedLists {
    builds: BTreeMap<ListKey, Build>,
    /// The sum of the builds' `reserved_bytes`.
    reserved_bytes: usize,
    recent: BTreeMap<Box<str>, Recent>,
    recent_bytes: usize,
}

/// One reply's claim on a list. It must be returned to [`SharedLists::leave`].
pub(super) struct Claim {
    key: ListKey,
    names: Rc<OnceCell<Rc<Names>>>,
}

/// A list in progress, which any reply with a claim on it can advance.
struct Build {
    listing: PendingListing,
    /// The view of the reply that began the build. It outlives that reply if others have a claim.
    view: ReadView,
    /// The memory that the budget counts: the expected length, or the actual one once that is greater.
    reserved_bytes: usize,
    names: Rc<OnceCell<Rc<Names>>>,
}

struct Recent {
    version: ListVersion,
    names: Rc<Names>,
    /// Whether a reply has used the names since the last call of [`SharedLists::drop_unused`].
    is_used: bool,
}

impl Claim {
    /// Returns the names, once they are complete.
    pub(crate) fn names(&self) -> Option<Rc<Names>> {
        self.names.get().cloned()
    }
}

impl SharedLists {
    /// Returns the memory that is reserved for the lists in progress.
    pub(crate) fn reserved_bytes(&self) -> usize {
        self.reserved_bytes
    }

    /// Forgets the complete lists that no reply has used since the last call.
    pub(crate) fn drop_unused(&mut self) {
        for (path, list) in self.recent.extract_if(.., |_, list| !mem::take(&mut list.is_used)) {
            self.recent_bytes -= memory_of(&path, &list.names);
        }
    }

    /// Returns the names of the children of a node with this stat, if they were recently encoded.
    pub(super) fn find(&mut self, path: &str, stat: &Stat) -> Option<Rc<Names>> {
        let list = self.recent.get_mut(path)?;
        if list.version != ListVersion::of(stat) {
            return None;
        }
        Probe::ListShared.reach();
        list.is_used = true;
        Some(Rc::clone(&list.names))
    }

    /// Returns whether the names of the children of a node with this stat are complete or in progress.
    pub(super) fn has(&self, path: &str, stat: &Stat) -> bool {
        let version = ListVersion::of(stat);
        let is_recent = self.recent.get(path).is_some_and(|list| list.version == version);
        is_recent || self.builds.contains_key(&(path.into(), version))
    }

    /// Encodes a list that needs no slices, and keeps it.
    pub(super) fn encode(&mut self, path: &str, node: NodeRef<'_>) -> Rc<Names> {
        work::charge((node.child_count() / NAMES_PER_UNIT) as u64);
        let mut names = NamesBuilder::default();
        for name in node.children() {
            names.push(name);
        }
        self.keep((path.into(), ListVersion::of(&node.stat())), names.finish())
    }

    /// Claims the list of a node that has `stat` at `point`, and takes over the view. If this begins a build, it
    /// reserves `expected_bytes`.
    pub(super) fn join(
        &mut self,
        tree: &mut Tree,
        path: &str,
        stat: &Stat,
        point: &ReadPoint,
        expected_bytes: usize,
    ) -> Claim {
        let key = (path.into(), ListVersion::of(stat));
        if let Some(build) = self.builds.get(&key) {
            tree.close_view(point.view);
            let names = Rc::clone(&build.names);
            return Claim { key, names };
        }

        let names = Rc::default();
        let build = Build {
            listing: PendingListing::new(tree, path, stat, ListFilter::All, point.clone()),
            view: point.view,
            reserved_bytes: expected_bytes,
            names: Rc::clone(&names),
        };
        self.reserved_bytes += expected_bytes;
        self.builds.insert(key.clone(), build);
        Claim { key, names }
    }

    /// Returns whether a list is incomplete, and has used up the memory that was reserved for it.
    pub(super) fn needs_room(&self, claim: &Claim) -> bool {
        let build = self.build_of(claim);
        build.is_some_and(|build| build.listing.held_bytes() >= build.reserved_bytes)
    }

    /// Writes one slice of an incomplete list, and returns its length so far.
    pub(super) fn step(&mut self, claim: &Claim, tree: &mut Tree, schemes: &Schemes) -> usize {
        let build = self.builds.get_mut(&claim.key).expect("the list is incomplete");
        let names = build.listing.step(tree, schemes).expect("only a filter can fail");
        let Some(names) = names else {
            let len = build.listing.held_bytes();
            self.reserved_bytes += len.saturating_sub(build.reserved_bytes);
            build.reserved_bytes = build.reserved_bytes.max(len);
            return len;
        };

        self.end_build(&claim.key, tree);
        let names = self.keep(claim.key.clone(), names);
        claim.names.get_or_init(|| names).encoded_bytes()
    }

    /// Gives up a claim. The last one cancels an incomplete list.
    pub(super) fn leave(&mut self, claim: Claim, tree: &mut Tree) {
        // The other reference is the build's own.
        let is_last = Rc::strong_count(&claim.names) == 2;
        if is_last && self.build_of(&claim).is_some() {
            self.end_build(&claim.key, tree);
        }
    }

    fn build_of(&self, claim: &Claim) -> Option<&Build> {
        let build = self.builds.get(&claim.key)?;
        Rc::ptr_eq(&build.names, &claim.names).then_some(build)
    }

    fn end_build(&mut self, key: &ListKey, tree: &mut Tree) {
        let build = self.builds.remove(key).expect("the list is incomplete");
        self.reserved_bytes -= build.reserved_bytes;
        build.listing.cancel(tree);
        tree.close_view(build.view);
    }

    fn keep(&mut self, (path, version): ListKey, names: Names) -> Rc<Names> {
        if let Some(replaced) = self.recent.remove(&path) {
            self.recent_bytes -= memory_of(&path, &replaced.names);
        }
        let bytes = memory_of(&path, &names);
        if self.recent_bytes + bytes > RECENT_MAX_BYTES {
            self.recent.clear();
            self.recent_bytes = 0;
        }

        let names = Rc::new(names);
        let list = Recent {
            version,
            names: Rc::clone(&names),
            is_used: true,
        };
        self.recent_bytes += bytes;
        self.recent.insert(path, list);
        names
    }
}

fn memory_of(path: &str, names: &Names) -> usize {
    ENTRY_BYTES + path.len() + names.encoded_bytes()
}

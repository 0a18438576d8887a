//! What each open view reads, so that the tree saves nothing else for it.
//!
//! Invariant: a view is never missed among the readers of a node in its scope. It may be counted as a reader of other
//! nodes too, which only saves more than is needed. Paths can therefore be replaced by their hashes.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use core::ops::RangeInclusive;

use crate::{hash, path};

/// A filter is quick to build, but every write tests it. A view with at most this many scopes is always indexed instead.
const FEW_SCOPES: usize = 8;
/// Beyond this number of filters, further views are indexed too.
const FILTERS_HIGH: usize = 128;
/// A view with more scopes is never indexed, which would take too long. Few such requests fit into memory at once.
const INDEXED_SCOPES_MAX: usize = 4096;
const WORD_BITS: usize = u64::BITS as usize;

/// A part of the tree that a view reads.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Scope(u64);

impl Scope {
    /// Returns the scope of a node's data, stat and ACL.
    pub fn node(path: &str) -> Scope {
        Scope::hashed(1, path)
    }

    /// Returns the scope of the names of a node's children.
    pub fn names(parent: &str) -> Scope {
        Scope::hashed(2, parent)
    }

    /// Returns the scope of a node's children, with their data, stats and ACLs.
    pub fn children(parent: &str) -> Scope {
        Scope::hashed(3, parent)
    }

    fn hashed(kind: u64, node_path: &str) -> Scope {
        let node_path = if node_path.is_empty() { path::ROOT } else { node_path };
        Scope(hash::bytes(hash::number(kind), node_path.as_bytes()))
    }
}

/// Many scopes, as a Bloom filter.
#[derive(Clone, Debug)]
struct Filter {
    words: Box<[u64]>,
}

impl Filter {
    /// Builds a filter that has about one false positive in a thousand tests.
    fn of(scopes: &[Scope]) -> Filter {
        let mut filter = Filter {
            words: vec![0; scopes.len()].into(),
        };
        for &scope in scopes {
            let (word, mask) = filter.bits_of(scope);
            filter.words[word] |= mask;
        }
        filter
    }

    fn may_contain(&self, scope: Scope) -> bool {
        let (word, mask) = self.bits_of(scope);
        self.words[word] & mask == mask
    }

    /// Returns the index of a word, and the three bits in it that stand for `scope`.
    fn bits_of(&self, Scope(hash): Scope) -> (usize, u64) {
        let [first, second, third, ..] = hash.to_be_bytes().map(|byte| 1 << (usize::from(byte) % WORD_BITS));
        (hash as u32 as usize % self.words.len(), first | second | third)
    }
}

/// The open views, by their numbers.
#[derive(Clone, Default, Debug)]
pub(super) struct OpenViews {
    /// The scopes of the views that are in `by_scope`.
    indexed: BTreeMap<u64, Box<[Scope]>>,
    by_scope: BTreeSet<(Scope, u64)>,
    /// The other views.
    filtered: BTreeMap<u64, Filter>,
}

impl OpenViews {
    /// Adds a view that reads `scopes`.
    pub(crate) fn insert(&mut self, view: u64, scopes: &[Scope]) {
        let indexed_max = if self.filtered.len() < FILTERS_HIGH {
            FEW_SCOPES
        } else {
            INDEXED_SCOPES_MAX
        };
        if scopes.len() > indexed_max {
            self.filtered.insert(view, Filter::of(scopes));
            return;
        }
        self.by_scope.extend(scopes.iter().map(|&scope| (scope, view)));
        self.indexed.insert(view, scopes.into());
    }

    /// Removes a view if it is open.
    pub(crate) fn remove(&mut self, view: u64) {
        self.filtered.remove(&view);
        for scope in self.indexed.remove(&view).unwrap_or_default() {
            self.by_scope.remove(&(scope, view));
        }
    }

    /// Returns the newest of `views` that may read the data, stat or ACL of the node at `node_path`.
    pub(crate) fn content_reader(&self, node_path: &str, views: RangeInclusive<u64>) -> Option<u64> {
        let scopes = [Scope::node(node_path), Scope::children(path::parent(node_path))];
        self.reader(&scopes, views)
    }

    /// Returns the newest of `views` that may list the name of the node at `node_path`.
    pub(crate) fn name_reader(&self, node_path: &str, views: RangeInclusive<u64>) -> Option<u64> {
        self.reader(&[Scope::names(path::parent(node_path))], views)
    }

    fn reader(&self, scopes: &[Scope], views: RangeInclusive<u64>) -> Option<u64> {
        if views.is_empty() {
            return None;
        }
        let mut newest = None;
        for &scope in scopes {
            let mut readers = self.by_scope.range((scope, *views.start())..=(scope, *views.end()));
            newest = newest.max(readers.next_back().map(|&(_, view)| view));
        }

        let has_scope = |filter: &Filter| scopes.iter().any(|&scope| filter.may_contain(scope));
        let filtered = self.filtered.range(views).rfind(|(_, filter)| has_scope(filter));
        newest.max(filtered.map(|(&view, _)| view))
    }
}

//! The set of paths that have a quota.
//!
//! Invariant: the hash table and the sorted set contain the same paths.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use core::ops::Bound;

use hashbrown::HashTable;

use crate::hash::{self, PrefixHashes};

/// The seed of the path hash in this table.
const HASH_SEED: u64 = 0;

/// The paths that have a quota.
#[derive(Clone, Default, Debug)]
pub(crate) struct QuotaPaths {
    covered: HashTable<Box<str>>,
    /// The same paths, in an order in which a scan can resume.
    sorted: BTreeSet<Box<str>>,
    version: u64,
}

impl QuotaPaths {
    fn hash(path: &str) -> u64 {
        hash::bytes(HASH_SEED, path.as_bytes())
    }

    /// Returns whether no path has a quota.
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.covered.is_empty()
    }

    /// Returns a number that changes whenever the set does.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Adds a path, unless it is present.
    pub(super) fn insert(&mut self, path: &str) {
        let hash = Self::hash(path);
        let entry = self
            .covered
            .entry(hash, |covered| **covered == *path, |covered| Self::hash(covered));
        entry.or_insert_with(|| path.into());
        self.sorted.insert(path.into());
        self.version += 1;
    }

    /// Removes a path, if it is present.
    pub(super) fn remove(&mut self, path: &str) {
        if let Ok(covered) = self.covered.find_entry(Self::hash(path), |covered| **covered == *path) {
            covered.remove();
            self.sorted.remove(path);
            self.version += 1;
        }
    }

    /// Returns the paths in order, from `first` on.
    pub(crate) fn iter_from(&self, first: &str) -> impl Iterator<Item = &str> {
        self.sorted
            .range::<str, _>((Bound::Included(first), Bound::Unbounded))
            .map(|path| &**path)
    }

    /// Returns the deepest covered path among `path` and its ancestors.
    pub(crate) fn deepest<'p>(&self, path: &'p str) -> Option<&'p str> {
        if self.covered.is_empty() {
            return None;
        }

        let hashes = PrefixHashes::new(HASH_SEED, path.as_bytes());
        let mut ancestor = path;
        while !ancestor.is_empty() {
            let hash = hashes.hash(ancestor.len());
            if self.covered.find(hash, |covered| **covered == *ancestor).is_some() {
                return Some(ancestor);
            }
            let last_slash = ancestor.rfind('/')?;
            ancestor = &ancestor[..last_slash];
        }
        None
    }
}

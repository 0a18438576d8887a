//! The set of paths that have a quota.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use core::ops::Bound;

use hashbrown::HashTable;

use crate::hash::{self, PrefixHashes};

/// The paths that have a quota.
#[derive(Clone, Default, Debug)]
pub(crate) struct QuotaPaths {
    covered: HashTable<Box<str>>,
    /// The same paths, in an order in which a scan can resume.
    sorted: BTreeSet<Box<str>>,
}

impl QuotaPaths {
    fn hash(path: &str) -> u64 {
        hash::bytes(0, path.as_bytes())
    }

    pub(super) fn insert(&mut self, path: &str) {
        let entry = self
            .covered
            .entry(Self::hash(path), |it| **it == *path, |covered| Self::hash(covered));
        entry.or_insert_with(|| path.into());
        self.sorted.insert(path.into());
    }

    pub(super) fn remove(&mut self, path: &str) {
        if let Ok(covered) = self.covered.find_entry(Self::hash(path), |covered| **covered == *path) {
            covered.remove();
            self.sorted.remove(path);
        }
    }

    pub(super) fn iter_from(&self, first: &str) -> impl Iterator<Item = &str> {
        self.sorted
            .range::<str, _>((Bound::Included(first), Bound::Unbounded))
            .map(|path| &**path)
    }

    /// Returns the deepest covered path among `path` and its ancestors.
    pub(crate) fn deepest<'p>(&self, path: &'p str) -> Option<&'p str> {
        if self.covered.is_empty() {
            return None;
        }
        let mut at = path;
        let hashes = PrefixHashes::new(0, path.as_bytes());
        while !at.is_empty() {
            if self
                .covered
                .find(hashes.hash(at.len()), |covered| **covered == *at)
                .is_some()
            {
                return Some(at);
            }
            at = &at[..at.rfind('/')?];
        }
        None
    }
}

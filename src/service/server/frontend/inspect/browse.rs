//! Reads a node for the web page: its data, Stat, ACL, and one sorted page of its children.
//!
//! A query reads the node immediately and scans its children in slices. The children are therefore not a consistent
//! snapshot: some may be added or removed between slices. The result is limited by `PREVIEW_LEN_MAX` and
//! [`CHILDREN_MAX`]. Large data is shared with the tree instead of being copied.
//!
//! Invariant: ACLs are checked as for a client with exactly the query's identities. These include no IP address,
//! because the page's users are not on the server's host. A member without a leader answers only in read-only mode.

use std::collections::BTreeSet;

use bytes::Bytes;
use shared::channels::{ChildPreview, NodeQuery, NodeView};
use status::roles::Mode;
use tree::Data;
use tree::code::Code;
use tree::listing::ListingId;
use tree::scheme::Schemes;
use tree::tree::Tree;

use crate::frontend::context::Context;

/// Maximum number of children returned.
pub(crate) const CHILDREN_MAX: usize = 200;
/// Maximum bytes of data returned for each child.
const PREVIEW_LEN_MAX: usize = 4096;
/// The length of the number at the end of a sequential znode's name.
const SEQUENCE_DIGITS: usize = 10;
/// Names scanned before other tasks get to run. See `listing`.
const SLICE_NAMES: usize = 512;

/// Collects the first matching names in sorted order, from any number of children.
struct FirstNames<'w> {
    query: &'w NodeQuery,
    names: BTreeSet<Box<str>>,
}

impl FirstNames<'_> {
    /// Keeps `name` if it matches the query and sorts before the last one that is kept.
    fn offer(&mut self, name: &str) {
        let is_among_first = self.names.len() <= CHILDREN_MAX || self.names.last().is_some_and(|last| name < &**last);
        if !is_among_first || !self.is_wanted(name) {
            return;
        }
        self.names.insert(name.into());
        // Keep one extra name, to detect that there are more.
        if self.names.len() > CHILDREN_MAX + 1 {
            self.names.pop_last();
        }
    }

    fn is_wanted(&self, name: &str) -> bool {
        name > &*self.query.after && name.contains(&*self.query.part)
    }
}

/// Collects the first names by sequence number, and then those without one. A lock's children have random prefixes, so
/// its holder can be on any page of [`FirstNames`].
#[derive(Default)]
struct FirstInSequence {
    /// Each name after its sequence number, which is `u64::MAX` if the name has none.
    names: BTreeSet<(u64, Box<str>)>,
}

impl FirstInSequence {
    /// Keeps `name` if it is among the first [`CHILDREN_MAX`] so far.
    fn offer(&mut self, name: &str) {
        let number = sequence_number(name).unwrap_or(u64::MAX);
        let is_among_first = match self.names.last() {
            Some((last_number, last_name)) if self.names.len() >= CHILDREN_MAX => {
                (number, name) < (*last_number, &**last_name)
            }
            _ => true,
        };
        if !is_among_first {
            return;
        }
        self.names.insert((number, name.into()));
        if self.names.len() > CHILDREN_MAX {
            self.names.pop_last();
        }
    }
}

/// Returns the number at the end of a sequential znode's name.
fn sequence_number(name: &str) -> Option<u64> {
    let start = name.len().checked_sub(SEQUENCE_DIGITS)?;
    name.get(start..)?.parse().ok()
}

/// A query in progress.
pub(crate) struct Browsing<'q> {
    view: NodeView,
    listing: ListingId,
    first: FirstNames<'q>,
    in_sequence: FirstInSequence,
}

impl<'q> Browsing<'q> {
    /// Reads the node and starts listing its children. A member that serves no reads fails with `NotReadOnly`.
    pub(crate) fn begin(query: &'q NodeQuery, context: &Context) -> Result<Browsing<'q>, Code> {
        if context.mode == Mode::Idle {
            return Err(Code::NotReadOnly);
        }
        tree::path::validate(&query.path).map_err(|_| Code::BadArguments)?;
        let mut tree = context.tree.borrow_mut();
        let schemes = &context.settings.schemes;
        let node = tree.readable(&query.path, &query.identities, schemes)?;
        let data = node.data().map(to_bytes);
        let (acl, stat) = tree.read_acl(&query.path, &query.identities, schemes)?;
        let view = NodeView {
            stat,
            data,
            is_read_only: context.mode == Mode::ReadOnly,
            acl: acl.into_owned(),
            children: Vec::new(),
            has_more: false,
            previews: Vec::new(),
        };

        let (listing, _) = tree.listing_begin(&query.path).ok_or(Code::NoNode)?;
        let first = FirstNames {
            query,
            names: BTreeSet::new(),
        };
        Ok(Browsing {
            view,
            listing,
            first,
            in_sequence: FirstInSequence::default(),
        })
    }

    /// Scans one slice of children. Returns false when done.
    pub(crate) fn step(&mut self, context: &Context) -> bool {
        let mut tree = context.tree.borrow_mut();
        tree.listing_step(self.listing, SLICE_NAMES, |name| {
            self.first.offer(name);
            self.in_sequence.offer(name);
        })
    }

    /// Looks up the selected children, and returns the result of the query.
    pub(crate) fn end(self, context: &Context) -> NodeView {
        let tree = context.tree.borrow();
        let schemes = &context.settings.schemes;
        let FirstNames { query, names } = self.first;

        let mut view = self.view;
        view.has_more = names.len() > CHILDREN_MAX;
        for name in names.into_iter().take(CHILDREN_MAX) {
            let stat = tree.exists(&child_path(query, &name), &query.identities, schemes);
            view.children.push((name, stat.ok()));
        }
        for (_, name) in self.in_sequence.names {
            if let Some(preview) = preview(&tree, schemes, query, name) {
                view.previews.push(preview);
            }
        }
        view
    }
}

/// Returns the preview of a child, or `None` if it has been deleted. One that may not be read has only its name.
fn preview(tree: &Tree, schemes: &Schemes, query: &NodeQuery, name: Box<str>) -> Option<ChildPreview> {
    let node = match tree.readable(&child_path(query, &name), &query.identities, schemes) {
        Ok(node) => node,
        Err(Code::NoAuth) => {
            return Some(ChildPreview {
                name,
                stat: None,
                data: None,
            });
        }
        Err(_) => return None,
    };
    let stat = node.stat();
    let is_ephemeral = stat.ephemeral_owner != 0;
    // Only the data of ephemerals, and data that looks like JSON, is previewed.
    let data = match node.data() {
        Some(data) if is_ephemeral || data.as_slice().starts_with(b"{") => Some(start_of(data, PREVIEW_LEN_MAX)),
        _ => None,
    };
    Some(ChildPreview {
        name,
        stat: Some(stat),
        data,
    })
}

fn child_path(query: &NodeQuery, name: &str) -> String {
    format!("{}/{name}", query.path.trim_end_matches('/'))
}

fn to_bytes(data: Data<'_>) -> Bytes {
    match data {
        Data::Slice(bytes) => Bytes::copy_from_slice(bytes),
        Data::Shared(bytes) => bytes.clone(),
    }
}

/// Copies at most the first `len_max` bytes of a node's data.
fn start_of(data: Data<'_>, len_max: usize) -> Vec<u8> {
    let bytes = data.as_slice();
    bytes[..bytes.len().min(len_max)].to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_names_of_many_are_kept_in_order() {
        let query = NodeQuery {
            path: "/".into(),
            identities: Vec::new(),
            after: "n0099".into(),
            part: "1".into(),
        };
        let mut first = FirstNames {
            query: &query,
            names: BTreeSet::new(),
        };
        // In descending order, each matching name displaces one that was kept.
        for number in (0..25 * CHILDREN_MAX).rev() {
            first.offer(&format!("n{number:04}"));
        }

        assert_eq!(first.names.len(), CHILDREN_MAX + 1);
        assert_eq!(first.names.first().map(|name| &**name), Some("n0100"));
        assert!(first.names.iter().all(|name| name.contains('1')));
    }
}

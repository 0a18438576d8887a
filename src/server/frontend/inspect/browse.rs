//! Reads a node for the web page: its data, Stat, ACL, and one sorted page of its children.
//!
//! A query reads the node immediately and scans its children in slices. The children are therefore not a consistent
//! snapshot: some may be added or removed between slices. The result is limited by [`DATA_LEN_MAX`],
//! `PREVIEW_LEN_MAX` and [`CHILDREN_MAX`].
//!
//! Invariant: ACLs are checked as for a client with exactly the query's identities. These include no IP address,
//! because the page's users are not on the server's host.

use std::collections::BTreeSet;

use process::channels::{ChildPreview, NodeQuery, NodeView};
use tree::code::Code;
use tree::listing::ListingId;

use crate::frontend::context::Context;

/// Maximum bytes of data returned.
pub const DATA_LEN_MAX: usize = 64 * 1024;
/// Maximum number of children returned.
pub const CHILDREN_MAX: usize = 200;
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
    fn offer(&mut self, name: &str) {
        let is_early = self.names.len() <= CHILDREN_MAX || self.names.last().is_some_and(|last| name < &**last);
        if is_early && name > &*self.query.after && name.contains(&*self.query.part) {
            self.names.insert(name.into());
            // Keep one extra name, to detect that there are more.
            if self.names.len() > CHILDREN_MAX + 1 {
                self.names.pop_last();
            }
        }
    }
}

/// Collects the first names by sequence number, and then those without one. A lock's children have random prefixes, so
/// its holder can be on any page of [`FirstNames`].
#[derive(Default)]
struct FirstInSequence(BTreeSet<(u64, Box<str>)>);

impl FirstInSequence {
    fn offer(&mut self, name: &str) {
        let digits = name.len().checked_sub(SEQUENCE_DIGITS).and_then(|at| name.get(at..));
        let number = digits.and_then(|digits| digits.parse().ok()).unwrap_or(u64::MAX);
        if self.0.len() < CHILDREN_MAX || self.0.last().is_some_and(|last| (number, name) < (last.0, &*last.1)) {
            self.0.insert((number, name.into()));
            if self.0.len() > CHILDREN_MAX {
                self.0.pop_last();
            }
        }
    }
}

/// A query in progress.
pub(crate) struct Browsing<'q> {
    view: NodeView,
    listing: ListingId,
    first: FirstNames<'q>,
    in_sequence: FirstInSequence,
}

impl<'q> Browsing<'q> {
    /// Reads the node and starts listing its children.
    pub fn begin(query: &'q NodeQuery, context: &Context) -> Result<Browsing<'q>, Code> {
        tree::path::validate(&query.path).map_err(|_| Code::BadArguments)?;
        let mut tree = context.tree.borrow_mut();
        let schemes = &context.settings.schemes;
        let node = tree.readable(&query.path, &query.identities, schemes)?;
        let data = node
            .data()
            .map(|data| data.as_slice().iter().take(DATA_LEN_MAX).copied().collect());
        let (acl, stat) = tree.read_acl(&query.path, &query.identities, schemes)?;
        let view = NodeView {
            stat,
            data,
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
    pub fn step(&mut self, context: &Context) -> bool {
        context
            .tree
            .borrow_mut()
            .listing_step(self.listing, SLICE_NAMES, |name| {
                self.first.offer(name);
                self.in_sequence.offer(name);
            })
    }

    pub fn end(self, context: &Context) -> NodeView {
        let tree = context.tree.borrow();
        let FirstNames { query, names } = self.first;
        let parent = query.path.trim_end_matches('/');
        let schemes = &context.settings.schemes;
        let stat = |name| {
            tree.exists(&format!("{parent}/{name}"), &query.identities, schemes)
                .ok()
        };
        let children = names
            .iter()
            .take(CHILDREN_MAX)
            .map(|name| (name.clone(), stat(name)))
            .collect();
        let previews = self.in_sequence.0.into_iter().filter_map(|(_, name)| {
            let node = match tree.readable(&format!("{parent}/{name}"), &query.identities, schemes) {
                Ok(node) => node,
                Err(code) => {
                    return (code == Code::NoAuth).then_some(ChildPreview {
                        name,
                        stat: None,
                        data: None,
                    });
                }
            };
            let stat = node.stat();
            let data = node
                .data()
                .filter(|data| stat.ephemeral_owner != 0 || data.as_slice().starts_with(b"{"));
            let data = data.map(|data| data.as_slice()[..data.as_slice().len().min(PREVIEW_LEN_MAX)].to_vec());
            Some(ChildPreview {
                name,
                stat: Some(stat),
                data,
            })
        });
        NodeView {
            children,
            has_more: names.len() > CHILDREN_MAX,
            previews: previews.collect(),
            ..self.view
        }
    }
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
        for number in (0..5000).rev() {
            first.offer(&format!("n{number:04}"));
        }
        assert_eq!(first.names.len(), CHILDREN_MAX + 1);
        assert_eq!(first.names.first().map(|name| &**name), Some("n0100"));
        assert!(first.names.iter().all(|name| name.contains('1')));
    }
}

//! Reads a node for the web page: its data, Stat, ACL, and one sorted page of its children.
//!
//! [`browse`] reads the node immediately and scans its children in slices. The children are therefore not a consistent
//! snapshot: some may be added or removed between slices. The result is limited by [`DATA_LEN_MAX`] and
//! [`CHILDREN_MAX`].
//!
//! Invariant: ACLs are checked as for a client with exactly the query's identities. These include no IP address,
//! because the page's users are not on the server's host.

use std::collections::BTreeSet;
use std::rc::Rc;

use futures_channel::oneshot::Sender;
use process::channels::{NodeQuery, NodeView};
use runtime::clock::Now;
use tree::code::Code;
use tree::listing::ListingId;
use tree::stat::Stat;

use crate::executor::turn::Roles;
use crate::frontend::Frontend;

/// Maximum bytes of data returned.
pub const DATA_LEN_MAX: usize = 64 * 1024;
/// Maximum number of children returned.
pub const CHILDREN_MAX: usize = 200;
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

/// Handles one query.
pub async fn browse(roles: Rc<Roles>, query: NodeQuery, answer: Sender<Result<NodeView, Code>>) {
    let begun = roles.serve(Now::read(), |frontend| frontend.begin_browse(&query));
    let (mut shown, listing, tree) = match begun {
        Ok(begun) => begun,
        Err(code) => return drop(answer.send(Err(code))),
    };
    let mut first = FirstNames { query: &query, names: BTreeSet::new() };
    // The listing runs to its end even if the caller has given up.
    while roles.serve(Now::read(), |frontend| frontend.step_browse(listing, tree, &mut first)) {
        runtime::yield_now().await;
    }
    shown.has_more = first.names.len() > CHILDREN_MAX;
    let names = first.names.into_iter().take(CHILDREN_MAX).collect();
    shown.children = roles.serve(Now::read(), |frontend| frontend.with_stats(&query, names));
    // The caller may have given up.
    drop(answer.send(Ok(shown)));
}

impl Frontend {
    /// Reads the node and starts listing its children. Also returns the tree's replacement count, to detect a replaced
    /// tree.
    fn begin_browse(&mut self, query: &NodeQuery) -> Result<(NodeView, ListingId, u64), Code> {
        tree::path::validate(&query.path).map_err(|_| Code::BadArguments)?;
        let mut tree = self.tree.borrow_mut();
        let node = tree.readable(&query.path, &query.identities, &self.settings.schemes)?;
        let data = node.data().map(|data| {
            let bytes = data.as_slice();
            bytes[..bytes.len().min(DATA_LEN_MAX)].to_vec()
        });
        let (acl, stat) = tree.read_acl(&query.path, &query.identities, &self.settings.schemes)?;
        let shown = NodeView { stat, data, acl: acl.into_owned(), children: Vec::new(), has_more: false };
        let (listing, _) = tree.listing_begin(&query.path).ok_or(Code::NoNode)?;
        Ok((shown, listing, self.tree_replacements))
    }

    /// Scans one slice of children. Returns false when done, or if the tree was replaced, which discards the listing.
    fn step_browse(&mut self, listing: ListingId, tree: u64, first: &mut FirstNames<'_>) -> bool {
        tree == self.tree_replacements
            && self.tree.borrow_mut().listing_step(listing, SLICE_NAMES, |name| first.offer(name))
    }

    fn with_stats(&self, query: &NodeQuery, names: Vec<Box<str>>) -> Vec<(Box<str>, Option<Stat>)> {
        let tree = self.tree.borrow();
        let parent = query.path.trim_end_matches('/');
        let stat =
            |name: &str| tree.exists(&format!("{parent}/{name}"), &query.identities, &self.settings.schemes).ok();
        names.into_iter().map(|name| (name.clone(), stat(&name))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_names_of_many_are_kept_in_order() {
        let query = NodeQuery { path: "/".into(), identities: Vec::new(), after: "n0099".into(), part: "1".into() };
        let mut first = FirstNames { query: &query, names: BTreeSet::new() };
        (0..5000).rev().for_each(|number| first.offer(&format!("n{number:04}")));
        assert_eq!(first.names.len(), CHILDREN_MAX + 1);
        assert_eq!(first.names.first().map(|name| &**name), Some("n0100"));
        assert!(first.names.iter().all(|name| name.contains('1')));
    }
}

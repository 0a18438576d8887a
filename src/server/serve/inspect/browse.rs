//! A node for the operators' page: its data, its Stat, its ACL, and some of its children in order.
//!
//! Flow       the desk's question -> [`browse`]: the node at once, its children slice by slice -> [`Shown`].
//! Invariant  ACLs decide, as for a client that has the identities of the question and no others. An address is none of them: the
//!            page's readers come from elsewhere than its server.
//! Bound      [`DATA_LEN_MAX`] and [`CHILDREN_MAX`] of an answer, whatever the node has.
//! Absent     a promise that the children are those of one moment: some may come and go between two slices.

use std::collections::BTreeSet;
use std::rc::Rc;

use futures_channel::oneshot::Sender;
use tree::acl::{Acl, Identity};
use tree::code::Code;
use tree::listing::ListingId;
use tree::stat::Stat;

use crate::executor::turn::Roles;
use crate::serve::Frontend;
use crate::task::clock::{Now, let_others_go};

/// Bytes of data that are shown.
pub const DATA_LEN_MAX: usize = 64 * 1024;
/// Children of one answer.
pub const CHILDREN_MAX: usize = 200;
/// Names looked at before other tasks get their turn; see `listing`.
const SLICE_NAMES: usize = 512;

/// What somebody wants to see.
#[derive(Clone, Debug)]
pub struct Wish {
    /// Of which node.
    pub path: Box<str>,
    /// Who asks.
    pub who: Vec<Identity>,
    /// Only children behind this name.
    pub after: Box<str>,
    /// Only children with this in their name.
    pub part: Box<str>,
}

/// A node.
#[derive(Clone, Debug)]
pub struct Shown {
    /// Its figures.
    pub stat: Stat,
    /// The beginning of its data; `None` for null.
    pub data: Option<Vec<u8>>,
    /// Who may do what, as `getAcl` says it.
    pub acl: Vec<Acl>,
    /// The first children that were asked for, by name. Who may not read one sees its name alone.
    pub children: Vec<(Box<str>, Option<Stat>)>,
    /// Whether others follow.
    pub has_more: bool,
}

/// The first names in order, of any number.
struct First<'w> {
    wish: &'w Wish,
    names: BTreeSet<Box<str>>,
}

impl First<'_> {
    fn take_in(&mut self, name: &str) {
        let is_early = self.names.len() <= CHILDREN_MAX || self.names.last().is_some_and(|last| name < &**last);
        if is_early && name > &*self.wish.after && name.contains(&*self.wish.part) {
            self.names.insert(name.into());
            // One more than is shown, which says that there are others.
            if self.names.len() > CHILDREN_MAX + 1 {
                self.names.pop_last();
            }
        }
    }
}

/// Answers one question.
pub async fn browse(roles: Rc<Roles>, wish: Wish, answer: Sender<Result<Shown, Code>>) {
    let begun = roles.serve(Now::read(), |frontend| frontend.begin_browse(&wish));
    let (mut shown, listing, tree) = match begun {
        Ok(begun) => begun,
        Err(code) => return drop(answer.send(Err(code))),
    };
    let mut first = First { wish: &wish, names: BTreeSet::new() };
    // Whoever has given up is not waited for; the listing ends all the same.
    while roles.serve(Now::read(), |frontend| frontend.step_browse(listing, tree, &mut first)) {
        let_others_go().await;
    }
    shown.has_more = first.names.len() > CHILDREN_MAX;
    let names = first.names.into_iter().take(CHILDREN_MAX).collect();
    shown.children = roles.serve(Now::read(), |frontend| frontend.with_stats(&wish, names));
    // It may have given up.
    drop(answer.send(Ok(shown)));
}

impl Frontend {
    /// The node without its children, whose listing is begun, in which of the trees that there were.
    fn begin_browse(&mut self, wish: &Wish) -> Result<(Shown, ListingId, u64), Code> {
        tree::path::validate(&wish.path).map_err(|_| Code::BadArguments)?;
        let mut tree = self.tree.borrow_mut();
        let node = tree.readable(&wish.path, &wish.who, &self.settings.schemes)?;
        let data = node.data().map(|data| {
            let bytes = data.as_slice();
            bytes[..bytes.len().min(DATA_LEN_MAX)].to_vec()
        });
        let (acl, stat) = tree.read_acl(&wish.path, &wish.who, &self.settings.schemes)?;
        let shown = Shown { stat, data, acl: acl.into_owned(), children: Vec::new(), has_more: false };
        let (listing, _) = tree.listing_begin(&wish.path).ok_or(Code::NoNode)?;
        Ok((shown, listing, self.trees))
    }

    /// Looks at some children; false when that was all. Another tree knows nothing of the listing.
    fn step_browse(&mut self, listing: ListingId, tree: u64, first: &mut First<'_>) -> bool {
        tree == self.trees && self.tree.borrow_mut().listing_step(listing, SLICE_NAMES, |name| first.take_in(name))
    }

    fn with_stats(&self, wish: &Wish, names: Vec<Box<str>>) -> Vec<(Box<str>, Option<Stat>)> {
        let tree = self.tree.borrow();
        let parent = wish.path.trim_end_matches('/');
        let stat = |name: &str| tree.exists(&format!("{parent}/{name}"), &wish.who, &self.settings.schemes).ok();
        names.into_iter().map(|name| (name.clone(), stat(&name))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_names_of_many_are_kept_in_order() {
        let wish = Wish { path: "/".into(), who: Vec::new(), after: "n0099".into(), part: "1".into() };
        let mut first = First { wish: &wish, names: BTreeSet::new() };
        (0..5000).rev().for_each(|number| first.take_in(&format!("n{number:04}")));
        assert_eq!(first.names.len(), CHILDREN_MAX + 1);
        assert_eq!(first.names.first().map(|name| &**name), Some("n0100"));
        assert!(first.names.iter().all(|name| name.contains('1')));
    }
}

//! What a walk reports to its caller.

use proto::record::{Acl, Stat};
use tree::owner::Owner;

use crate::pages::Page;

/// One step of a walk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WalkStep {
    /// The walk has reached a znode. Its descendants follow.
    Enter(Box<Visit>),
    /// All descendants of the znode at this path have been visited.
    Leave(String),
}

/// A znode that a walk has read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Visit {
    /// The path relative to the walk's root, with a leading slash. Empty for the root itself.
    pub path: String,
    /// The data, if it was requested and is not null.
    pub data: Option<Vec<u8>>,
    /// The stat, if it was requested.
    pub stat: Stat,
    /// The ACL, if it was requested.
    pub acl: Vec<Acl<'static>>,
    /// The names of the children, sorted. If the list is many megabytes long, this is only its beginning. At the walk's
    /// greatest depth, it may be empty.
    pub children: Vec<String>,
    /// The znode's kind, if it was requested and the server reports it.
    pub kind: Option<Owner>,
    /// Whether `children` is the whole list.
    has_all_children: bool,
}

impl Visit {
    /// Returns the znode's kind. If the server hides containers and TTLs, they appear as persistent znodes.
    pub fn owner(&self) -> Owner {
        match self.stat.ephemeral_owner {
            0 => self.kind.unwrap_or(Owner::None),
            session => Owner::Session(session),
        }
    }

    /// Returns the name after which the next page of children begins, if there is one.
    pub fn next_after(&self) -> Option<String> {
        if self.has_all_children {
            None
        } else {
            self.children.last().cloned()
        }
    }

    /// Returns the number of children. If `children` is incomplete, the result is exact only if the walk reads stats.
    pub fn child_count(&self) -> usize {
        if self.has_all_children {
            return self.children.len();
        }
        let counted = self.stat.num_children.unsigned_abs() as usize;
        counted.max(self.children.len())
    }

    /// Creates a visit of which only the path is known.
    pub(super) fn at(path: String) -> Visit {
        Visit {
            path,
            ..Visit::default()
        }
    }

    /// Appends the next page of children.
    pub(super) fn add_page(&mut self, page: Page) {
        self.has_all_children = page.next_after.is_none();
        self.children.extend(page.names);
    }
}

//! A znode that a walk knows of but has not entered, and the children of a znode that have no entry yet.

use std::mem::take;
use std::vec::IntoIter;

use proto::record::Acl;

use super::plan::{Plan, Read};
use super::visit::Visit;
use crate::error::ClientError;
use crate::pages::Page;

/// The memory that a child's name is expected to need before it is listed. It is stored twice.
const NAME_BYTES_EXPECTED: usize = 2 * (size_of::<String>() + 16);

/// How far a znode has been read.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// Only its path is known.
    Unread,
    /// It needs its second round.
    Started,
    /// Everything has been read.
    Read,
    /// Like `Read`, and its [`Children`] have been created.
    Expanded,
    /// It has been deleted.
    Gone,
    /// A request has failed. The walk reports that when it reaches the znode, so that the znodes before it are visited.
    Failed(ClientError),
}

/// A znode that the walk has not entered yet.
pub(super) struct Entry {
    pub visit: Visit,
    pub depth: usize,
    pub stage: Stage,
    /// The memory of what has been read.
    held_bytes: usize,
    /// The memory that the entry is expected to need after its next round.
    expected_bytes: usize,
}

/// The children of one znode that have no entry yet.
pub(super) struct Children {
    pub parent: String,
    /// The depth of the children.
    pub depth: usize,
    /// The rest of the current page.
    names: IntoIter<String>,
    /// The name after which the next page begins, if it is to be visited.
    next_after: Option<String>,
}

impl Entry {
    /// Creates the entry of a znode that has not been read.
    pub(super) fn new(path: String, depth: usize) -> Entry {
        Entry {
            visit: Visit::at(path),
            depth,
            stage: Stage::Unread,
            held_bytes: 0,
            expected_bytes: 0,
        }
    }

    /// Returns the memory of what has been read.
    pub(super) fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// Returns the memory that the entry is expected to need after its next round.
    pub(super) fn expected_bytes(&self) -> usize {
        self.expected_bytes
    }

    /// Returns whether the znode needs another round.
    pub(super) fn needs_round(&self) -> bool {
        matches!(self.stage, Stage::Unread | Stage::Started)
    }

    /// Returns the requests of the znode's next round.
    pub(super) fn reads(&self, plan: &Plan) -> &'static [Read] {
        match self.stage {
            Stage::Unread => plan.first_reads(self.depth),
            Stage::Started => plan.second_reads(self.depth, &self.visit.stat),
            Stage::Read | Stage::Expanded | Stage::Gone | Stage::Failed(_) => &[],
        }
    }

    /// Moves to the next stage, after the replies of a round have been stored.
    pub(super) fn advance(&mut self, plan: &Plan) {
        let stat = &self.visit.stat;
        let remaining = match self.stage {
            Stage::Unread => plan.second_reads(self.depth, stat),
            _ => &[],
        };
        if self.needs_round() {
            self.stage = if remaining.is_empty() {
                Stage::Read
            } else {
                Stage::Started
            };
        }

        self.held_bytes = memory_of(&self.visit);
        self.expected_bytes = self.held_bytes;
        for read in remaining {
            let reply_bytes = match read {
                Read::Data => stat.data_length.unsigned_abs() as usize,
                Read::Children => NAME_BYTES_EXPECTED.saturating_mul(stat.num_children.unsigned_abs() as usize),
                Read::Stat | Read::Acl => 0,
            };
            self.expected_bytes = self.expected_bytes.saturating_add(reply_bytes);
        }
    }

    /// Drops what has been read. The expected memory stays, so that the znode is not read again before there is room.
    pub(super) fn forget(&mut self) {
        self.visit = Visit::at(take(&mut self.visit.path));
        self.stage = Stage::Unread;
        self.held_bytes = 0;
    }

    /// Returns whether the children can be read before the walk enters the znode. The rest of a long list is read only
    /// then, because a full page is large.
    pub(super) fn can_expand_early(&self) -> bool {
        self.stage == Stage::Read && !self.visit.children.is_empty() && self.visit.next_after().is_none()
    }

    /// Returns the children that the walk visits.
    pub(super) fn expand(&mut self, plan: &Plan) -> Children {
        self.stage = Stage::Expanded;
        let count_max = if self.depth < plan.depth_max {
            plan.children_max
        } else {
            0
        };
        let names: Vec<String> = self.visit.children.iter().take(count_max).cloned().collect();
        Children {
            parent: self.visit.path.clone(),
            depth: self.depth + 1,
            next_after: self.visit.next_after().filter(|_| names.len() < count_max),
            names: names.into_iter(),
        }
    }
}

impl Children {
    /// Returns whether the current page has names left.
    pub(super) fn has_names(&self) -> bool {
        self.names.len() > 0
    }

    /// Returns the name after which the next page begins, if there is one.
    pub(super) fn next_after(&self) -> Option<String> {
        self.next_after.clone()
    }

    /// Creates the entry of the next child in the current page.
    pub(super) fn next_entry(&mut self) -> Option<Entry> {
        let name = self.names.next()?;
        Some(Entry::new([self.parent.as_str(), "/", &name].concat(), self.depth))
    }

    /// Replaces the current page.
    pub(super) fn set_page(&mut self, page: Page) {
        self.names = page.names.into_iter();
        self.next_after = page.next_after;
    }
}

/// Estimates the memory of an entry with this visit. Its [`Children`] have a copy of the path and the names.
fn memory_of(visit: &Visit) -> usize {
    let name_bytes = |name: &String| size_of::<String>() + name.len();
    let acl_bytes = |acl: &Acl<'_>| size_of::<Acl<'_>>() + acl.id.id.as_deref().map_or(0, str::len);

    let names: usize = visit.children.iter().map(name_bytes).sum();
    let acl: usize = visit.acl.iter().map(acl_bytes).sum();
    let data = visit.data.as_ref().map_or(0, Vec::len);
    size_of::<Entry>() + 2 * (visit.path.len() + names) + acl + data
}

//! A member's history: a short log of writes and member lists.

use super::lists::{List, MemberSet, ORDINARY_WRITE, Position};

/// The capacity of a log.
const ENTRIES_MAX: usize = 3;

/// A transaction.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Entry {
    pub epoch: u8,
    /// Distinguishes the entries of two leaders that have chosen the same epoch.
    pub leader: u8,
    /// The new member list, or [`ORDINARY_WRITE`].
    pub voters: MemberSet,
}

/// A sequence of entries. Unused slots hold the default, so that equal logs have equal hashes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Log {
    slots: [Entry; ENTRIES_MAX],
    len: u8,
}

impl Log {
    /// Returns the number of entries.
    pub(crate) fn len(&self) -> u8 {
        self.len
    }

    /// Returns the entries, oldest first.
    pub(crate) fn entries(&self) -> &[Entry] {
        &self.slots[..self.len.into()]
    }

    /// Appends an entry. The log must not be full.
    pub(crate) fn push(&mut self, entry: Entry) {
        self.slots[usize::from(self.len)] = entry;
        self.len += 1;
    }

    /// Returns the first `len` entries.
    pub(crate) fn prefix(mut self, len: u8) -> Log {
        self.len = self.len.min(len);
        self.slots[self.len.into()..].fill(Entry::default());
        self
    }

    /// Returns whether `other` is a prefix of this log.
    pub(crate) fn starts_with(&self, other: &Log) -> bool {
        self.entries().starts_with(other.entries())
    }

    /// Returns the length of the longest common prefix.
    pub(crate) fn common_len(&self, other: &Log) -> u8 {
        self.entries()
            .iter()
            .zip(other.entries())
            .take_while(|(ours, theirs)| ours == theirs)
            .count() as u8
    }

    /// Returns the position of the last entry, or the default for an empty log.
    pub(crate) fn last(&self) -> Position {
        Position {
            epoch: self.entries().last().map_or(0, |entry| entry.epoch),
            counter: self.len,
        }
    }

    /// Returns the member list that the entry at `index` proposes, if any.
    pub(crate) fn list_at(&self, index: u8) -> Option<List> {
        let Entry { epoch, voters, .. } = self.entries()[usize::from(index)];
        if voters == ORDINARY_WRITE {
            return None;
        }
        let version = Position {
            epoch,
            counter: index + 1,
        };
        Some(List { version, voters })
    }

    /// Returns the member lists, newest first.
    pub(crate) fn lists(&self) -> impl Iterator<Item = List> {
        (0..self.len).rev().filter_map(|index| self.list_at(index))
    }

    /// Returns the newest list that recovery knows to be committed, because the log continues after it with another
    /// list or with an entry of a later epoch.
    pub(crate) fn last_known_committed_list(&self) -> Option<List> {
        let mut lists = self.lists();
        let newest = lists.next()?;
        if newest.version.epoch < self.last().epoch {
            Some(newest)
        } else {
            lists.next()
        }
    }
}

//! Holds the znodes that a walk has yet to enter, in depth-first order, and chooses those that a round reads.
//!
//! A round reads only within the first [`READ_AHEAD_BYTES`] of that order, so the znodes that are needed next never wait
//! for later ones. Their descendants push later znodes out of that range. Those are dropped if the buffer exceeds
//! [`HELD_BYTES_MAX`], and read again when there is room.
//!
//! Invariant: between rounds, the buffer holds at most [`HELD_BYTES_MAX`] and one znode, apart from one page of names
//! for each znode that has been entered and not left.

use super::entry::{Children, Entry, Stage};
use super::plan::Plan;
use super::visit::WalkStep;
use crate::error::ClientError;
use crate::pages::Page;

/// The most requests in one round, which leaves room for the session's other users.
const ROUND_REQUESTS_MAX: usize = 200;
/// How far a round reads ahead. It counts the znodes that have been read, and the expected size of the replies.
const READ_AHEAD_BYTES: usize = 16 << 20;
/// The memory above which znodes are dropped.
const HELD_BYTES_MAX: usize = 3 * READ_AHEAD_BYTES;

/// One position in the depth-first order.
enum Slot {
    Znode(Box<Entry>),
    /// The end of a znode's subtree. It follows the slots of the children that have an entry.
    Rest(Children),
}

/// The rest of a walk.
pub(super) struct Buffer {
    /// The slots in reverse order, so that the next one is the last.
    slots: Vec<Slot>,
    /// The memory that the entries in `slots` hold.
    held_bytes: usize,
    /// The number of znodes that have been entered and not left.
    open_count: usize,
}

impl Slot {
    fn depth(&self) -> usize {
        match self {
            Slot::Znode(entry) => entry.depth,
            Slot::Rest(children) => children.depth,
        }
    }

    fn entry(&self) -> Option<&Entry> {
        match self {
            Slot::Znode(entry) => Some(entry),
            Slot::Rest(_) => None,
        }
    }

    fn entry_mut(&mut self) -> Option<&mut Entry> {
        match self {
            Slot::Znode(entry) => Some(entry),
            Slot::Rest(_) => None,
        }
    }
}

impl Buffer {
    /// Creates the buffer of a walk that has not read its root.
    pub(super) fn with_root() -> Buffer {
        let root = Entry::new(String::new(), 0);
        Buffer {
            slots: vec![Slot::Znode(Box::new(root))],
            held_bytes: 0,
            open_count: 0,
        }
    }

    /// Returns whether the walk has ended.
    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Returns whether the next step needs a round.
    pub(super) fn needs_round(&self) -> bool {
        match self.slots.last() {
            Some(Slot::Znode(entry)) => entry.needs_round(),
            Some(Slot::Rest(children)) => children.has_names(),
            None => false,
        }
    }

    /// Returns the page of children that the next step needs, if it needs no round: the parent's path, and the name
    /// after which the page begins. A round reads only a short first page, so a visit gets a full one in addition.
    pub(super) fn missing_page(&self) -> Option<(&str, String)> {
        match self.slots.last()? {
            Slot::Znode(entry) if entry.stage == Stage::Read => Some((&entry.visit.path, entry.visit.next_after()?)),
            Slot::Znode(_) => None,
            Slot::Rest(children) => Some((&children.parent, children.next_after()?)),
        }
    }

    /// Stores the [missing page](Buffer::missing_page).
    pub(super) fn add_page(&mut self, page: Page) {
        match self.slots.last_mut() {
            Some(Slot::Znode(entry)) => entry.visit.add_page(page),
            Some(Slot::Rest(children)) => children.set_page(page),
            None => {}
        }
    }

    /// Takes the next step. Returns `None` if it needs a round, or if the next znode has been deleted.
    ///
    /// # Errors
    /// If the next znode could not be read.
    pub(super) fn take_step(&mut self, plan: &Plan) -> Result<Option<WalkStep>, ClientError> {
        if self.needs_round() {
            return Ok(None);
        }
        let mut entry = match self.pop() {
            Some(Slot::Znode(entry)) => entry,
            Some(Slot::Rest(children)) => {
                self.open_count -= 1;
                return Ok(Some(WalkStep::Leave(children.parent)));
            }
            None => return Ok(None),
        };

        match entry.stage {
            Stage::Gone => return Ok(None),
            Stage::Failed(error) => return Err(error),
            Stage::Read => self.push(Slot::Rest(entry.expand(plan))),
            Stage::Expanded => {}
            Stage::Unread | Stage::Started => unreachable!("the znode needs no round"),
        }
        self.open_count += 1;
        Ok(Some(WalkStep::Enter(Box::new(entry.visit))))
    }

    /// Drops the remaining descendants of the innermost znode that has been entered.
    pub(super) fn skip(&mut self) {
        while let Some(slot) = self.pop() {
            if let Slot::Rest(mut children) = slot
                && children.depth == self.open_count
            {
                children.set_page(Page::default());
                return self.push(Slot::Rest(children));
            }
        }
    }

    /// Creates the entries that the next round reads. Returns the index of the slot at which the round starts.
    pub(super) fn plan_round(&mut self, plan: &Plan) -> usize {
        let mut chosen = Vec::new();
        let mut request_count = 0;
        let mut bytes: usize = 0;
        while bytes < READ_AHEAD_BYTES
            && let Some(mut slot) = self.pop_with_entry()
        {
            if let Some(entry) = slot.entry_mut() {
                request_count += entry.reads(plan).len();
                if request_count > ROUND_REQUESTS_MAX {
                    self.push(slot);
                    break;
                }
                bytes = bytes.saturating_add(entry.expected_bytes());
                if entry.can_expand_early() {
                    self.push(Slot::Rest(entry.expand(plan)));
                }
            }
            chosen.push(slot);
        }

        let start = self.slots.len();
        self.put_back(chosen);
        start
    }

    /// Returns the entries that the round at `start` reads, in depth-first order.
    pub(super) fn entries(&self, start: usize) -> Vec<&Entry> {
        let entries = self.slots[start..].iter().rev().filter_map(Slot::entry);
        entries.filter(|entry| entry.needs_round()).collect()
    }

    /// Ends the round at `start`. `store` adds the replies to the round's [entries](Buffer::entries).
    pub(super) fn finish_round(&mut self, start: usize, plan: &Plan, store: impl FnOnce(&mut [&mut Entry])) {
        let entries = self.slots[start..].iter_mut().rev().filter_map(Slot::entry_mut);
        let mut entries: Vec<&mut Entry> = entries.filter(|entry| entry.needs_round()).collect();
        store(&mut entries);
        for entry in entries {
            self.held_bytes -= entry.held_bytes();
            entry.advance(plan);
            self.held_bytes += entry.held_bytes();
        }

        if self.held_bytes > HELD_BYTES_MAX && plan.bounds_memory() {
            self.forget_distant_znodes();
        }
    }

    /// Forgets the znodes after the first [`READ_AHEAD_BYTES`], and drops the slots of their descendants.
    fn forget_distant_znodes(&mut self) {
        let mut kept = Vec::new();
        let mut bytes = 0;
        while let Some(mut slot) = self.pop() {
            if let Some(entry) = slot.entry_mut() {
                if bytes >= READ_AHEAD_BYTES {
                    entry.forget();
                    while self.slots.last().is_some_and(|next| next.depth() > entry.depth) {
                        self.pop();
                    }
                }
                bytes += entry.held_bytes();
            }
            kept.push(slot);
        }
        self.put_back(kept);
    }

    /// Takes the next slot. If that has the name of another child, takes only an entry for the child.
    fn pop_with_entry(&mut self) -> Option<Slot> {
        if let Slot::Rest(children) = self.slots.last_mut()?
            && let Some(entry) = children.next_entry()
        {
            return Some(Slot::Znode(Box::new(entry)));
        }
        self.pop()
    }

    fn pop(&mut self) -> Option<Slot> {
        let slot = self.slots.pop()?;
        self.held_bytes -= slot.entry().map_or(0, Entry::held_bytes);
        Some(slot)
    }

    fn push(&mut self, slot: Slot) {
        self.held_bytes += slot.entry().map_or(0, Entry::held_bytes);
        self.slots.push(slot);
    }

    /// Puts slots that are in depth-first order before all others.
    fn put_back(&mut self, slots: Vec<Slot>) {
        for slot in slots.into_iter().rev() {
            self.push(slot);
        }
    }
}

#[cfg(test)]
mod tests;

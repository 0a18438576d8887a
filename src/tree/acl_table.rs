//! Stores each distinct ACL list once, under a reference-counted id that nodes refer to.
//!
//! Applying a create or setACL interns the new list and releases the old one. Snapshots write the table before the
//! nodes. Ids are local to one server.
//!
//! Invariant: an entry exists while it has references, or while a snapshot in progress may refer to it. Entry 0 is the
//! open list and is never freed.

use alloc::vec::Vec;

use hashbrown::HashTable;

use crate::acl::{Acl, AclEntry, AclList};
use crate::{hash, memory};

/// The id of the open list, which allows everything.
pub(crate) const OPEN: u32 = 0;

/// A list and the number of its users.
#[derive(Clone, Debug)]
struct Entry {
    /// `None` if the id is free.
    list: Option<AclList>,
    references: u32,
}

/// The interned ACL lists.
#[derive(Clone, Debug)]
pub(crate) struct AclTable {
    entries: Vec<Entry>,
    by_content: HashTable<u32>,
    /// The id that `intern` returned last, apart from [`OPEN`]. The next list is usually the same, and is then found
    /// without hashing it. The id may have been freed or reused since.
    last_interned: u32,
    free: Vec<u32>,
    seed: u64,
    /// Whether a snapshot is in progress. While set, no entry is freed and no id is reused, because the snapshot uses
    /// the ids as ACL keys, and emits nodes with the ACLs that they had when it began.
    is_held: bool,
    /// Entries that lost their last reference while `is_held` was set.
    unused_while_held: Vec<u32>,
    /// The estimated memory of the entries that have references, in bytes.
    bytes: u64,
}

impl AclTable {
    /// Creates a table with only the open list. `seed` keys the hash, because clients choose the lists.
    pub(crate) fn new(seed: u64) -> AclTable {
        let mut table = AclTable {
            entries: Vec::new(),
            by_content: HashTable::new(),
            last_interned: OPEN,
            free: Vec::new(),
            seed,
            is_held: false,
            unused_while_held: Vec::new(),
            bytes: 0,
        };
        let open = table.intern(&AclList::open());
        assert_eq!(open, OPEN);
        table
    }

    /// Returns the estimated memory of the lists that are in use.
    #[inline]
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the list with this id.
    pub(crate) fn list(&self, id: u32) -> &AclList {
        self.entries[id as usize]
            .list
            .as_ref()
            .expect("the caller holds a reference to this ACL id")
    }

    /// Returns whether `list` is the open list.
    pub(crate) fn is_open(&self, list: &AclList) -> bool {
        self.list(OPEN) == list
    }

    /// Returns the id of `list`, adding it if necessary. The caller owns one reference.
    pub(crate) fn intern(&mut self, list: &AclList) -> u32 {
        // Fast path: nearly every list is the open list, and prep returns the table's own copy of it.
        if let Some(open) = self.entries.first()
            && open.list.as_ref() == Some(list)
        {
            return OPEN;
        }

        if let Some(id) = self.find_id(list) {
            self.last_interned = id;
            let entry = &mut self.entries[id as usize];
            if entry.references == 0 {
                self.bytes += memory::of_acl(list);
            }
            entry.references += 1;
            return id;
        }

        self.bytes += memory::of_acl(list);
        let id = self.insert_entry(Entry {
            list: Some(list.clone()),
            references: 1,
        });
        let hash = self.hash_of(list.iter().map(Acl::as_entry));
        self.insert_by_content(hash, id);
        self.last_interned = id;
        id
    }

    /// Returns the id of the entry that equals `list`.
    fn find_id(&self, list: &AclList) -> Option<u32> {
        if self.get(self.last_interned) == Some(list) {
            return Some(self.last_interned);
        }
        let hash = self.hash_of(list.iter().map(Acl::as_entry));
        self.by_content.find(hash, |&id| self.list(id) == list).copied()
    }

    /// Stores an entry under a free id, or under a new one while a snapshot is in progress.
    fn insert_entry(&mut self, entry: Entry) -> u32 {
        if !self.is_held
            && let Some(id) = self.free.pop()
        {
            self.entries[id as usize] = entry;
            return id;
        }
        self.entries.push(entry);
        u32::try_from(self.entries.len() - 1).expect("fewer lists than nodes")
    }

    /// Adds the entry `id`, whose list has `hash`, to the index by content.
    fn insert_by_content(&mut self, hash: u64, id: u32) {
        let entries = &self.entries;
        let seed = self.seed;
        self.by_content.insert_unique(hash, id, |&other| {
            let list = entries[other as usize]
                .list
                .as_ref()
                .expect("only live entries are indexed");
            hash_entries(seed, list.iter().map(Acl::as_entry))
        });
    }

    /// Returns the interned list that equals the request's entries, if there is one.
    pub(crate) fn find(&self, request: &[AclEntry<'_>]) -> Option<&AclList> {
        let hash = self.hash_of(request.iter().copied());
        let is_same = |&id: &u32| self.list(id).has_entries(request);
        self.by_content.find(hash, is_same).map(|&id| self.list(id))
    }

    /// Returns whether any node uses `list`.
    pub(crate) fn is_used(&self, list: &AclList) -> bool {
        self.find_id(list)
            .is_some_and(|id| self.entries[id as usize].references > 0)
    }

    /// Adds a reference to the list `id`, to which the caller already holds one. Returns `id`.
    pub(crate) fn share(&mut self, id: u32) -> u32 {
        if id != OPEN {
            self.entries[id as usize].references += 1;
        }
        id
    }

    /// Drops one reference.
    pub(crate) fn release(&mut self, id: u32) {
        if id == OPEN {
            return;
        }
        let entry = &mut self.entries[id as usize];
        entry.references = entry
            .references
            .checked_sub(1)
            .expect("no more releases than references");
        if entry.references > 0 {
            return;
        }

        self.bytes -= memory::of_acl(self.list(id));
        if self.is_held {
            self.unused_while_held.push(id);
        } else {
            self.free_entry(id);
        }
    }

    /// Removes a list that has no references, and makes its id available again.
    fn free_entry(&mut self, id: u32) {
        let list = self.entries[id as usize]
            .list
            .take()
            .expect("the last reference frees once");
        let hash = self.hash_of(list.iter().map(Acl::as_entry));
        self.by_content
            .find_entry(hash, |&other| other == id)
            .expect("live entries are indexed")
            .remove();
        self.free.push(id);
    }

    /// Stops freeing entries until [`AclTable::release_hold`]. Returns an exclusive upper bound of the existing ids.
    pub(crate) fn hold(&mut self) -> u32 {
        assert!(!self.is_held, "one snapshot at a time");
        self.is_held = true;
        self.entries.len() as u32
    }

    /// Frees the entries that became unused since [`AclTable::hold`].
    pub(crate) fn release_hold(&mut self) {
        self.is_held = false;
        for id in core::mem::take(&mut self.unused_while_held) {
            let entry = &self.entries[id as usize];
            if entry.references == 0 && entry.list.is_some() {
                self.free_entry(id);
            }
        }
    }

    /// Returns the list with this id, or `None` if the id is free.
    pub(crate) fn get(&self, id: u32) -> Option<&AclList> {
        self.entries.get(id as usize)?.list.as_ref()
    }

    fn hash_of<'a>(&self, entries: impl Iterator<Item = AclEntry<'a>>) -> u64 {
        hash_entries(self.seed, entries)
    }
}

fn hash_entries<'a>(seed: u64, entries: impl Iterator<Item = AclEntry<'a>>) -> u64 {
    entries.fold(seed, |state, entry| {
        let state = hash::bytes(state ^ entry.perms as u64, entry.scheme.unwrap_or_default().as_bytes());
        hash::bytes(state, entry.id.unwrap_or_default().as_bytes())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::perms;
    use crate::fixture::{HASH_SEED, acl_entry};

    #[test]
    fn equal_lists_share_an_id_until_the_last_release() {
        let mut table = AclTable::new(HASH_SEED);
        assert_eq!(table.intern(&AclList::open()), OPEN);
        let first = table.intern(&AclList::anyone(perms::READ));
        assert_eq!(table.intern(&AclList::anyone(perms::READ)), first);

        table.release(first);
        assert!(table.get(first).is_some());
        table.release(first);
        assert!(table.get(first).is_none());
        assert_eq!(
            table.intern(&AclList::anyone(perms::WRITE)),
            first,
            "the freed id is reused"
        );
        assert!(table.find(&[acl_entry(perms::WRITE, "world", "anyone")]).is_some());
        assert!(table.find(&[acl_entry(perms::READ, "world", "anyone")]).is_none());
    }

    #[test]
    fn ids_are_not_freed_or_reused_during_a_snapshot() {
        let mut table = AclTable::new(HASH_SEED);
        let read = table.intern(&AclList::anyone(perms::READ));
        table.hold();
        table.release(read);
        assert!(table.get(read).is_some());
        assert_ne!(table.intern(&AclList::anyone(perms::WRITE)), read);
        assert_eq!(
            table.intern(&AclList::anyone(perms::READ)),
            read,
            "an unused list keeps its id during a snapshot"
        );

        table.release_hold();
        assert!(table.get(read).is_some());
        table.release(read);
        assert!(table.get(read).is_none());
    }
}

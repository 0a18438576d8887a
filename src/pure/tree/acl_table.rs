//! Stores each distinct ACL list once, under a reference-counted id that nodes refer to.
//!
//! Applying a create or setACL interns the new list and releases the old one. Snapshots write the table before the
//! nodes. Ids are local to one server.
//!
//! Invariant: an entry exists while it has references, or while a snapshot in progress may refer to it. Entry 0 is the
//! open list and is never freed.

use crate::acl::{Acl, AclEntry, AclList};
use crate::arena::Arena;
use crate::compaction::holes::Holes;
use crate::compaction::mover::Mover;
use crate::compaction::region::Region;
use crate::idset::IdSet;
use crate::memory::ACL_LIST_BYTES;
use crate::sharded_table::ShardedTable;
use crate::{hash, memory};

/// The id of the open list, which allows everything.
pub(crate) const OPEN: u32 = 0;

/// A list and the number of its users.
#[derive(Clone, Debug, Default)]
struct Entry {
    /// `None` only in a free slot.
    list: Option<AclList>,
    references: u32,
}

/// The changes since a snapshot has begun. It uses the ids as ACL keys, and emits nodes with the ACLs that they had
/// then, so no entry that existed then is freed meanwhile.
#[derive(Clone, Debug, Default)]
struct Hold {
    added: IdSet,
    /// The entries that have lost their last reference.
    unused: IdSet,
    /// The estimated memory of those entries.
    unused_bytes: u64,
}

/// The interned ACL lists.
#[derive(Clone, Debug)]
pub(crate) struct AclTable {
    entries: Arena<Entry>,
    by_content: ShardedTable,
    /// The list of [`OPEN`], which nearly every request needs.
    open: AclList,
    /// The id that `intern` returned last, apart from [`OPEN`]. The next list is usually the same, and is then found
    /// without hashing it. The id may have been freed or reused since.
    last_interned: u32,
    seed: u64,
    /// Set while a snapshot is in progress.
    hold: Option<Hold>,
    /// The estimated memory of the entries that have references, in bytes.
    bytes: u64,
    holes: Holes,
}

impl AclTable {
    /// Creates a table with only the open list. `seed` keys the hash, because clients choose the lists.
    pub(crate) fn new(seed: u64) -> AclTable {
        let mut table = AclTable {
            entries: Arena::new(),
            by_content: ShardedTable::new(),
            open: AclList::open(),
            last_interned: OPEN,
            seed,
            hold: None,
            bytes: 0,
            holes: Holes::new(),
        };
        let open = table.add(table.open.clone());
        assert_eq!(open, OPEN);
        table
    }

    /// Returns the estimated memory of the lists that are in use.
    #[inline]
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the list with this id.
    #[inline]
    pub(crate) fn list(&self, id: u32) -> &AclList {
        if id == OPEN {
            return &self.open;
        }
        self.entries[id].list()
    }

    /// Returns whether `list` is the open list.
    pub(crate) fn is_open(&self, list: &AclList) -> bool {
        self.open == *list
    }

    /// Returns the id of `list`, adding it if necessary. The caller owns one reference.
    pub(crate) fn intern(&mut self, list: &AclList) -> u32 {
        // Fast path: nearly every list is the open list, and prep returns the table's own copy of it.
        if self.is_open(list) {
            return OPEN;
        }

        let Some(id) = self.find_id(list) else {
            self.last_interned = self.add(list.clone());
            return self.last_interned;
        };
        self.last_interned = id;
        let entry = &mut self.entries[id];
        if entry.references == 0 {
            let hold = self.hold.as_mut().expect("only a snapshot keeps an unused list");
            hold.unused.remove(id);
            hold.unused_bytes -= memory::of_acl(list);
            self.bytes += memory::of_acl(list);
        }
        entry.references += 1;
        id
    }

    /// Returns the id of the entry that equals `list`.
    fn find_id(&self, list: &AclList) -> Option<u32> {
        if self.get(self.last_interned) == Some(list) {
            return Some(self.last_interned);
        }
        self.by_content
            .find(hash_list(self.seed, list), |id| self.list(id) == list)
    }

    /// Adds a new list with one reference, and returns its id.
    fn add(&mut self, list: AclList) -> u32 {
        self.bytes += memory::of_acl(&list);
        self.holes.take_slot(ACL_LIST_BYTES);
        for len in memory::acl_block_lens(&list) {
            self.holes.take_block(len);
        }

        let hash = hash_list(self.seed, &list);
        let id = self.entries.insert(Entry {
            list: Some(list),
            references: 1,
        });
        self.by_content
            .insert(hash, id, |other| hash_list(self.seed, self.entries[other].list()));
        if let Some(hold) = &mut self.hold {
            hold.added.insert(id);
        }
        id
    }

    /// Returns the interned list that equals the request's entries, if there is one.
    pub(crate) fn find(&self, request: &[AclEntry<'_>]) -> Option<&AclList> {
        let hash = hash_entries(self.seed, request.iter().copied());
        let id = self.by_content.find(hash, |id| self.list(id).has_entries(request))?;
        Some(self.list(id))
    }

    /// Returns whether any node uses `list`.
    pub(crate) fn is_used(&self, list: &AclList) -> bool {
        self.find_id(list).is_some_and(|id| self.entries[id].references > 0)
    }

    /// Adds a reference to the list `id`, to which the caller already holds one. Returns `id`.
    pub(crate) fn share(&mut self, id: u32) -> u32 {
        if id != OPEN {
            self.entries[id].references += 1;
        }
        id
    }

    /// Drops one reference.
    pub(crate) fn release(&mut self, id: u32) {
        if id == OPEN {
            return;
        }
        let entry = &mut self.entries[id];
        entry.references = entry
            .references
            .checked_sub(1)
            .expect("no more releases than references");
        if entry.references > 0 {
            return;
        }

        let list_bytes = memory::of_acl(self.list(id));
        self.bytes -= list_bytes;
        match &mut self.hold {
            Some(hold) if !hold.added.contains(id) => {
                hold.unused.insert(id);
                hold.unused_bytes += list_bytes;
            }
            _ => self.free_entry(id),
        }
    }

    /// Removes a list that has no references, and makes its id available again.
    fn free_entry(&mut self, id: u32) {
        let entry = self.entries.remove(id);
        self.by_content.remove(hash_list(self.seed, entry.list()), id);
        self.holes.free_slot(ACL_LIST_BYTES);
        for len in memory::acl_block_lens(entry.list()) {
            self.holes.free_block(len);
        }
    }

    /// Stops freeing entries until [`AclTable::release_hold`]. Returns an exclusive upper bound of the existing ids.
    pub(crate) fn hold(&mut self) -> u32 {
        assert!(self.hold.is_none(), "one snapshot at a time");
        self.hold = Some(Hold::default());
        self.entries.id_bound()
    }

    /// Frees the entries that became unused since [`AclTable::hold`].
    pub(crate) fn release_hold(&mut self) {
        for id in self.hold.take().unwrap_or_default().unused.iter_from(0) {
            self.free_entry(id);
        }
    }

    /// Returns the estimated memory of the lists that only a snapshot still needs.
    #[inline]
    pub(crate) fn held_bytes(&self) -> u64 {
        self.hold.as_ref().map_or(0, |hold| hold.unused_bytes)
    }

    /// Returns the list with this id, or `None` if the id is free.
    pub(crate) fn get(&self, id: u32) -> Option<&AclList> {
        self.entries.get(id).map(Entry::list)
    }

    /// Returns the list that had this id at [`AclTable::hold`], if there was one.
    pub(crate) fn get_held(&self, id: u32) -> Option<&AclList> {
        let is_newer = self.hold.as_ref().is_some_and(|hold| hold.added.contains(id));
        self.get(id).filter(|_| !is_newer)
    }
}

/// Compaction. Each step returns the number of bytes copied, or `None` after the last item.
impl AclTable {
    /// Returns the memory that earlier lists have left unused.
    #[inline]
    pub(crate) fn holes(&self) -> &Holes {
        &self.holes
    }

    /// Returns the holes, to record the start or the end of a compaction.
    pub(crate) fn holes_mut(&mut self) -> &mut Holes {
        &mut self.holes
    }

    /// Compacts a chunk of the entries.
    pub(crate) fn compact_chunk(&mut self, chunk: usize, region: Region) -> Option<usize> {
        self.entries.compact_chunk(chunk, region)
    }

    /// Compacts a shard of the index by content.
    pub(crate) fn compact_shard(&mut self, shard: usize, region: Region) -> Option<usize> {
        let hash_of = |id| hash_list(self.seed, self.entries[id].list());
        self.by_content.compact_shard(shard, region, hash_of)
    }

    /// Moves the list with this id, if there is one.
    pub(crate) fn move_list(&mut self, id: u32, mover: &mut Mover) -> Option<usize> {
        if id >= self.entries.id_bound() {
            return None;
        }
        match self.entries.get_mut(id) {
            Some(Entry { list: Some(list), .. }) if id != OPEN => Some(mover.move_list(list)),
            _ => Some(0),
        }
    }
}

impl Entry {
    fn list(&self) -> &AclList {
        self.list.as_ref().expect("an entry in use has a list")
    }
}

fn hash_list(seed: u64, list: &AclList) -> u64 {
    hash_entries(seed, list.iter().map(Acl::as_entry))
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
    fn a_snapshot_sees_the_lists_from_its_start() {
        let mut table = AclTable::new(HASH_SEED);
        let read = table.intern(&AclList::anyone(perms::READ));
        let freed = table.intern(&AclList::anyone(perms::ADMIN));
        table.release(freed);
        table.hold();
        table.release(read);
        assert!(table.get_held(read).is_some());
        assert_eq!(table.intern(&AclList::anyone(perms::WRITE)), freed);
        assert!(table.get_held(freed).is_none());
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

    /// Regression: a snapshot kept every list that was replaced meanwhile, uncounted, until the kernel killed the server.
    #[test]
    fn a_snapshot_keeps_only_earlier_lists_and_counts_them() {
        let mut table = AclTable::new(HASH_SEED);
        let earlier_list = AclList::anyone(perms::READ);
        let earlier = table.intern(&earlier_list);
        table.hold();

        let later = table.intern(&AclList::anyone(perms::WRITE));
        table.release(later);
        assert!(table.get(later).is_none());

        table.release(earlier);
        assert_eq!(table.held_bytes(), memory::of_acl(&earlier_list));
        table.intern(&earlier_list);
        assert_eq!(table.held_bytes(), 0);
    }
}

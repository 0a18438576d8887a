//! A sharded hash index from path to node.
//!
//! The top bits of the path's hash select a shard. The remaining bits select the entry's *home slot* in that shard,
//! where the entry is stored unless others have pushed it forward. A lookup scans forward from the home slot until it
//! meets an empty slot or a greater hash. It confirms a match by comparing names up the parent chain. A small tree uses
//! few shards, so that they fit in the CPU cache; they are split once, when the tree grows.
//!
//! Invariant: every node except the root is in exactly one shard, under its path's hash. Slots are sorted by hash, and
//! each entry is at its home slot or follows it without a gap. A hit or a miss therefore ends within one or two cache
//! lines, and touches no other memory until a hash matches.
//!
//! In a large tree a shard holds 1/4096 of the nodes (2,441 of 10 million), so growing one takes well under 1 ms. The
//! split at 16,384 nodes takes 0.8 ms on a slow machine.
//!
//! The index stores no paths, and cannot be iterated. Only compaction shrinks it.

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::compaction::region::Region;
use crate::path_cursor::PathCursor;
use crate::znode::{NONE, NodeId, ROOT, Slab};

/// The number of hash bits that select the shard, in a small tree and in a large one.
const SMALL_SHARD_BITS: u32 = 6;
const LARGE_SHARD_BITS: u32 = 12;

/// The maximum number of nodes in a small tree.
const SMALL_MAX: usize = 1 << 14;

/// The spare capacity after a shard's home slots, for the entries that overflow from the last of them.
const OVERFLOW_SLOTS: usize = 4;

/// The index from path hash to node id.
#[derive(Clone, Debug)]
pub(crate) struct Index {
    shards: Box<[Shard]>,
    shard_bits: u32,
    count: usize,
}

impl Index {
    /// Creates an empty index for a small tree.
    pub(crate) fn new() -> Index {
        Index::with_shard_bits(SMALL_SHARD_BITS)
    }

    fn with_shard_bits(shard_bits: u32) -> Index {
        Index {
            shards: (0..1 << shard_bits).map(|_| Shard::default()).collect(),
            shard_bits,
            count: 0,
        }
    }

    /// Reserves capacity for `nodes`, so that loading does not grow each shard repeatedly.
    pub(crate) fn reserve(&mut self, nodes: usize) {
        if nodes > SMALL_MAX {
            self.split();
        }
        for shard in &mut self.shards {
            shard.reserve(nodes >> self.shard_bits, self.shard_bits);
        }
    }

    /// Switches to the large number of shards, unless already done.
    fn split(&mut self) {
        if self.shard_bits == LARGE_SHARD_BITS {
            return;
        }
        let small = core::mem::replace(self, Index::with_shard_bits(LARGE_SHARD_BITS));
        // Leave spare capacity, so that few shards have to grow right after the split.
        self.reserve(small.count + small.count / 2);
        for shard in &small.shards {
            for slot in shard.slots.iter().filter(|slot| slot.id != NONE) {
                self.insert(slot.hash, slot.id);
            }
        }
    }

    fn shard_of(&self, hash: u32) -> usize {
        (hash >> (u32::BITS - self.shard_bits)) as usize
    }

    /// Finds the node at `path`, which has `hash` and is not the root. A candidate is confirmed by comparing names up
    /// to the root. For a long path the caller passes a `cursor`, and the comparison ends early at the cursor's node,
    /// whose path is known.
    pub(crate) fn find(&self, slab: &Slab, hash: u32, path: &str, cursor: Option<&PathCursor>) -> Option<NodeId> {
        let shard = &self.shards[self.shard_of(hash)];
        match cursor {
            None => shard.find(hash, self.shard_bits, |id| is_at(slab, id, path, |_, _| None)),
            Some(cursor) => shard.find(hash, self.shard_bits, |id| {
                is_at(slab, id, path, |id, path| cursor.is_at(id, path))
            }),
        }
    }

    /// Reads the home slot of `hash` to prefetch it. No further read depends on the result, so the CPU can overlap
    /// consecutive calls.
    pub(crate) fn peek(&self, hash: u32) -> u32 {
        let shard = &self.shards[self.shard_of(hash)];
        let home = shard.home(hash, self.shard_bits);
        shard.slots.get(home).map_or(0, |slot| slot.hash)
    }

    /// Returns a node with this hash without comparing paths. It is usually the right one.
    pub(crate) fn guess(&self, hash: u32) -> Option<NodeId> {
        self.shards[self.shard_of(hash)].find(hash, self.shard_bits, |_| true)
    }

    /// Adds a node under the [`short_hash`] of its path.
    pub(crate) fn insert(&mut self, hash: u32, id: NodeId) {
        if self.count == SMALL_MAX {
            self.split();
        }
        self.count += 1;
        self.shards[self.shard_of(hash)].insert(Slot { hash, id }, self.shard_bits);
    }

    /// Removes a node, which must be in the index under `hash`.
    pub(crate) fn remove(&mut self, hash: u32, id: NodeId) {
        self.shards[self.shard_of(hash)].remove(Slot { hash, id }, self.shard_bits);
        self.count -= 1;
    }

    /// Moves a shard out of `region`, and shrinks it to its entries. Returns the number of bytes read, or `None` if
    /// there are not that many shards.
    pub(crate) fn compact_shard(&mut self, shard: usize, region: Region) -> Option<usize> {
        let shard = self.shards.get_mut(shard)?;
        if !region.contains(&*shard.slots) {
            return Some(0);
        }
        let bytes = size_of_val(&*shard.slots);
        shard.resize(homes_for(shard.count as usize), self.shard_bits);
        Some(bytes)
    }

    /// Returns the number of slots.
    #[cfg(test)]
    pub(crate) fn capacity(&self) -> usize {
        self.shards.iter().map(|shard| shard.slots.len()).sum()
    }
}

/// Returns the number of home slots that hold `count` entries at a load of at most 7/8.
fn homes_for(count: usize) -> u32 {
    u32::try_from(count * 8 / 7 + 1).expect("fewer nodes than ids")
}

/// Returns the 32 bits of a path's hash that the index uses.
pub(crate) fn short_hash(path_hash: u64) -> u32 {
    (path_hash >> 32) as u32
}

/// Returns whether the names of `id` and its ancestors spell `path`.
///
/// `known` is called with each node on the way up and the path that this node must have. It ends the walk early by
/// returning whether the node has that path, or returns `None` if it does not know.
fn is_at(slab: &Slab, mut id: NodeId, path: &str, known: impl Fn(NodeId, &[u8]) -> Option<bool>) -> bool {
    let mut rest = path.as_bytes();
    while id != ROOT {
        if let Some(is_at) = known(id, rest) {
            return is_at;
        }
        let node = &slab[id];
        let Some(before_name) = rest.strip_suffix(node.name_bytes()) else {
            return false;
        };
        let Some(parent_path) = before_name.strip_suffix(b"/") else {
            return false;
        };
        rest = parent_path;
        id = node.parent;
    }
    rest.is_empty()
}

/// An index entry. The slot is empty if `id` is `NONE`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Slot {
    hash: u32,
    id: NodeId,
}

const EMPTY: Slot = Slot { hash: 0, id: NONE };

/// An ordered hash table with linear probing, for the hashes that share their top bits.
#[derive(Clone, Default, Debug)]
struct Shard {
    /// The home slots, followed by any entries that were pushed beyond the last home slot.
    slots: Vec<Slot>,
    /// The number of home slots.
    homes: u32,
    count: u32,
}

impl Shard {
    /// Returns the home slot, which increases with the hash. The top `shard_bits` bits are ignored, as they select the
    /// shard.
    fn home(&self, hash: u32, shard_bits: u32) -> usize {
        // Read the remaining bits as a fraction of 2^32, and take that fraction of the home slots.
        let fraction = u64::from(hash << shard_bits);
        ((fraction * u64::from(self.homes)) >> u32::BITS) as usize
    }

    fn find(&self, hash: u32, shard_bits: u32, is_match: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let from_home = self.slots.get(self.home(hash, shard_bits)..)?;
        let run = from_home.iter().take_while(|slot| slot.id != NONE && slot.hash <= hash);
        run.filter(|slot| slot.hash == hash)
            .map(|slot| slot.id)
            .find(|&id| is_match(id))
    }

    fn insert(&mut self, entry: Slot, shard_bits: u32) {
        // Keep the load at or below 7/8. That is 9.1 bytes per entry, or 11.4 right after growing.
        let is_overloaded = (self.count + 1) * 8 > self.homes * 7;
        if is_overloaded {
            // Grow by a quarter, and by a few slots more, so that an empty shard grows too.
            self.resize(self.homes + self.homes / 4 + 4, shard_bits);
        }
        self.count += 1;

        // Shift entries with greater hashes forward by one, up to the next empty slot.
        let home = self.home(entry.hash, shard_bits);
        let mut moving = entry;
        for slot in &mut self.slots[home..] {
            if slot.id == NONE {
                *slot = moving;
                return;
            }
            if slot.hash > moving.hash {
                core::mem::swap(slot, &mut moving);
            }
        }
        self.slots.push(moving);
    }

    fn remove(&mut self, entry: Slot, shard_bits: u32) {
        let home = self.home(entry.hash, shard_bits);
        let offset = self.slots[home..]
            .iter()
            .position(|&slot| slot == entry)
            .expect("every node is in the index");

        // Shift the following entries back, up to an empty slot or an entry in its home slot.
        let mut at = home + offset;
        while let Some(&next) = self.slots.get(at + 1)
            && next.id != NONE
            && self.home(next.hash, shard_bits) <= at
        {
            self.slots[at] = next;
            at += 1;
        }
        self.slots[at] = EMPTY;
        self.count -= 1;
    }

    /// Makes room for `count` entries.
    fn reserve(&mut self, count: usize, shard_bits: u32) {
        let homes = homes_for(count);
        if homes > self.homes {
            self.resize(homes, shard_bits);
        }
    }

    /// Rebuilds the shard in a new allocation, with this number of home slots.
    fn resize(&mut self, homes: u32, shard_bits: u32) {
        self.homes = homes;

        let old = core::mem::take(&mut self.slots);
        self.slots.reserve_exact(homes as usize + OVERFLOW_SLOTS);
        for &entry in old.iter().filter(|slot| slot.id != NONE) {
            // Entries are sorted by hash, so each goes to its home slot or right after the previous entry.
            let position = self.slots.len().max(self.home(entry.hash, shard_bits));
            self.slots.resize(position, EMPTY);
            self.slots.push(entry);
        }
        self.slots.resize(self.slots.len().max(homes as usize), EMPTY);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Shard {
        fn check(&self, shard_bits: u32) {
            let entries = || self.slots.iter().enumerate().filter(|(_, slot)| slot.id != NONE);
            assert_eq!(entries().count(), self.count as usize);
            assert!(entries().map(|(_, slot)| slot.hash).is_sorted());

            for (at, slot) in entries() {
                let home = self.home(slot.hash, shard_bits);
                assert!(
                    self.slots[home..=at].iter().all(|slot| slot.id != NONE),
                    "{slot:?} at {at}, home {home}"
                );
            }
        }
    }

    /// Uses few distinct hashes to force collisions, including the highest value, so that the last slot overflows.
    #[test]
    fn a_shard_matches_the_model_after_inserts_and_removes() {
        let mut shard = Shard::default();
        let mut model: Vec<Slot> = Vec::new();
        for step in 0..20_000_u32 {
            let random = crate::hash::number(step.into());
            // Separate bits of `random` choose the hash, the operation and the entry to remove. The hashes have only
            // the 20 bits that do not select the shard.
            let hashes = [0x000f_ffff, 0x000f_fff0, 0x0007_0000, random as u32 & 0x000f_ffff];
            let hash = hashes[(random >> 32) as usize % hashes.len()];

            // The shard grows in the first half of the steps, and shrinks in the second.
            let inserts_of_16 = if step < 10_000 { 10 } else { 7 };
            let roll_of_16 = random >> 60;
            if roll_of_16 < inserts_of_16 || model.is_empty() {
                let entry = Slot { hash, id: step };
                shard.insert(entry, LARGE_SHARD_BITS);
                model.push(entry);
            } else {
                let entry = model.swap_remove((random >> 20) as usize % model.len());
                shard.remove(entry, LARGE_SHARD_BITS);
                assert_eq!(shard.find(entry.hash, LARGE_SHARD_BITS, |id| id == entry.id), None);
            }
            if step % 100 == 0 {
                shard.check(LARGE_SHARD_BITS);
                for slot in &model {
                    assert_eq!(
                        shard.find(slot.hash, LARGE_SHARD_BITS, |id| id == slot.id),
                        Some(slot.id)
                    );
                }
            }
        }

        assert!(shard.count > 100, "the removals must not have emptied the shard");
        assert_eq!(shard.count as usize, model.len());
    }

    #[test]
    fn a_tree_that_grows_keeps_its_index() {
        // An odd multiplier makes all hashes distinct.
        let hash = |id: NodeId| id.wrapping_mul(0x9e37_79b1);
        let mut index = Index::new();

        for count in [SMALL_MAX as u32, SMALL_MAX as u32 + 1, 2 * SMALL_MAX as u32] {
            for id in index.count as u32..count {
                index.insert(hash(id), id);
            }
            let is_large = count as usize > SMALL_MAX;
            assert_eq!(
                index.shard_bits,
                if is_large { LARGE_SHARD_BITS } else { SMALL_SHARD_BITS }
            );
            for shard in &index.shards {
                shard.check(index.shard_bits);
            }
            assert!((0..count).all(|id| index.guess(hash(id)) == Some(id)));
        }

        for id in 0..index.count as u32 {
            index.remove(hash(id), id);
        }
        assert_eq!(index.count, 0);
        assert!(index.shards.iter().all(|shard| shard.count == 0));
    }
}

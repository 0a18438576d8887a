//! The chunked slab that stores a tree's nodes.
//!
//! A chunk's memory is freed with its last node, and compaction packs a chunk that has lost many. After an operator has
//! deleted leaked nodes, their memory can therefore hold other data.
//!
//! Invariant: growing the slab copies no nodes, and free slots are marked. The id of a new node depends only on earlier
//! inserts and removals, never on compaction, so all clones of a tree assign the same ids.

mod chunk;
mod offsets;

use alloc::vec::Vec;
use core::ops::{Index, IndexMut};

use super::{NONE, Node, NodeId};
use crate::compaction::region::Region;
use chunk::Chunk;
use offsets::{CHUNK_NODES, Offsets};

/// All nodes.
#[derive(Clone, Debug)]
pub(crate) struct Slab {
    /// The slots of each chunk. Lookups read nothing else.
    chunks: Vec<Chunk>,
    usage: Vec<ChunkUsage>,
    /// The indexes of the chunks that are not full. The next node goes into the last of them.
    non_full: Vec<usize>,
    /// All ids that were ever assigned are below this.
    bound: NodeId,
    count: u32,
}

/// Which slots of a chunk have a node.
#[derive(Clone, Copy, Debug, Default)]
struct ChunkUsage {
    used: Offsets,
    /// Whether the chunk has been full since it was last freed.
    was_full: bool,
}

impl Slab {
    /// Creates a slab without allocating.
    pub(crate) fn new() -> Slab {
        Slab {
            chunks: Vec::new(),
            usage: Vec::new(),
            non_full: Vec::new(),
            bound: 0,
            count: 0,
        }
    }

    /// Returns the number of nodes.
    pub(crate) fn len(&self) -> u32 {
        self.count
    }

    /// Returns one more than the greatest id ever assigned.
    pub(crate) fn id_bound(&self) -> NodeId {
        self.bound
    }

    /// Stores a node in a free slot, and returns its id.
    pub(crate) fn insert(&mut self, node: Node) -> NodeId {
        assert!(!node.is_free());
        let chunk = self.chunk_with_room();
        let usage = &mut self.usage[chunk];
        let offset = usage.used.insert_lowest();
        if usage.used.is_full() {
            usage.was_full = true;
            self.non_full.pop();
        }

        let id = u32::try_from(chunk * CHUNK_NODES + offset).unwrap_or(NONE);
        assert!(id < NONE, "node ids are exhausted");
        let slot = self.slot_mut(id);
        assert!(slot.is_free(), "slot {id} is in use");
        *slot = node;

        self.bound = self.bound.max(id + 1);
        self.count += 1;
        id
    }

    /// Frees a node's slot, and returns the node.
    pub(crate) fn remove(&mut self, id: NodeId) -> Node {
        let node = core::mem::replace(self.slot_mut(id), Node::free());
        assert!(!node.is_free(), "node {id} was already removed");

        let (chunk, offset) = position(id);
        let usage = &mut self.usage[chunk];
        if usage.used.is_full() {
            self.non_full.push(chunk);
        }
        usage.used.remove(offset);

        // Free an empty chunk only if all of its slots were used. Otherwise a single node that is created and deleted
        // repeatedly would allocate the chunk each time.
        if usage.used.len() == 0 && usage.was_full {
            self.chunks[chunk] = Chunk::Unallocated;
            usage.was_full = false;
        }
        self.count -= 1;
        node
    }

    /// Returns the ids of the children of `parent`, newest first.
    pub(crate) fn children(&self, parent: NodeId) -> impl Iterator<Item = NodeId> {
        let unless_none = |id: NodeId| (id != NONE).then_some(id);
        let first = unless_none(self[parent].first_child());
        core::iter::successors(first, move |&child| unless_none(self[child].next))
    }

    /// Returns the node, or `None` for a free slot.
    pub(crate) fn get(&self, id: NodeId) -> Option<&Node> {
        let (chunk, offset) = position(id);
        let node = self.chunks.get(chunk)?.slot(offset)?;
        (!node.is_free()).then_some(node)
    }

    /// Packs a chunk if it is sparse, and moves it out of `region`. Returns the number of bytes copied, or `None` if
    /// there are not that many chunks.
    pub(crate) fn compact_chunk(&mut self, chunk: usize, region: Region) -> Option<usize> {
        let usage = self.usage.get(chunk)?;
        Some(self.chunks[chunk].compact(&usage.used, region))
    }

    /// Returns the number of slots that have memory.
    #[cfg(test)]
    pub(crate) fn capacity(&self) -> usize {
        self.chunks.iter().map(Chunk::capacity).sum()
    }

    /// Returns a chunk that has a free slot, and memory for all of its slots.
    fn chunk_with_room(&mut self) -> usize {
        if self.non_full.is_empty() {
            self.non_full.push(self.chunks.len());
            self.chunks.push(Chunk::Unallocated);
            self.usage.push(ChunkUsage::default());
        }
        let chunk = self.non_full[self.non_full.len() - 1];
        self.chunks[chunk].make_whole();
        chunk
    }

    #[inline]
    fn slot_mut(&mut self, id: NodeId) -> &mut Node {
        #[cfg(test)]
        crate::tests::effort::visit();
        let (chunk, offset) = position(id);
        self.chunks[chunk].slot_mut(offset).expect("a node's slot has memory")
    }
}

impl Index<NodeId> for Slab {
    type Output = Node;

    #[inline]
    fn index(&self, id: NodeId) -> &Node {
        #[cfg(test)]
        crate::tests::effort::visit();
        let (chunk, offset) = position(id);
        let node = self.chunks[chunk].slot(offset).expect("a node's slot has memory");
        debug_assert!(!node.is_free(), "node {id} is free");
        node
    }
}

impl IndexMut<NodeId> for Slab {
    #[inline]
    fn index_mut(&mut self, id: NodeId) -> &mut Node {
        let node = self.slot_mut(id);
        debug_assert!(!node.is_free(), "node {id} is free");
        node
    }
}

/// Returns the chunk of an id, and its offset there.
#[inline]
fn position(id: NodeId) -> (usize, usize) {
    (id as usize / CHUNK_NODES, id as usize % CHUNK_NODES)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::stat::StatPersisted;

    /// Inserts nodes that have their own id as their version.
    fn fill(slab: &mut Slab, count: usize) -> Vec<NodeId> {
        let mut insert = || {
            let id = slab.insert(Node::new("x", None, None, &StatPersisted::default()));
            slab[id].version = id.cast_signed();
            id
        };
        (0..count).map(|_| insert()).collect()
    }

    fn compact(slab: &mut Slab) {
        for region in Region::all() {
            let mut chunk = 0;
            while slab.compact_chunk(chunk, region).is_some() {
                chunk += 1;
            }
        }
    }

    #[test]
    fn freed_slots_are_used_again() {
        let mut slab = Slab::new();
        let ids = fill(&mut slab, CHUNK_NODES + 2);
        slab.remove(ids[5]);
        slab.remove(ids[7]);
        assert!(slab.get(ids[5]).is_none());
        assert!(slab.get(NONE).is_none());
        let reused = fill(&mut slab, 3);
        let never_used = slab.id_bound() - 1;
        assert_eq!(reused, [ids[5], ids[7], never_used]);
        assert_eq!(slab.len() as usize, CHUNK_NODES + 3);
    }

    /// Regression: after many leaked nodes were deleted, their slots stayed allocated, in addition to the data that
    /// later filled the memory limit.
    #[test]
    fn empty_chunks_are_freed_and_their_ids_are_used_again() {
        let mut slab = Slab::new();
        let ids = fill(&mut slab, 4 * CHUNK_NODES);
        for &id in &ids[1..] {
            slab.remove(id);
        }
        assert_eq!(slab.capacity(), CHUNK_NODES);
        assert!(slab.get(ids[3 * CHUNK_NODES]).is_none());

        let mut again = fill(&mut slab, ids.len() - 1);
        again.sort_unstable();
        assert_eq!(again, ids[1..]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn compaction_frees_unused_slots_and_changes_no_id(
            phases in vec((0..3 * CHUNK_NODES, 0..=100_u64, any::<u64>()), 1..6),
        ) {
            let mut plain = Slab::new();
            let mut compacted = Slab::new();
            for (inserts, removed_percent, seed) in phases {
                prop_assert_eq!(fill(&mut compacted, inserts), fill(&mut plain, inserts));
                for id in 0..plain.id_bound() {
                    let is_chosen = crate::hash::number(seed ^ u64::from(id)) % 100 < removed_percent;
                    if is_chosen && plain.get(id).is_some() {
                        prop_assert_eq!(compacted.remove(id).version, plain.remove(id).version);
                    }
                }

                compact(&mut compacted);
                prop_assert!(compacted.capacity() * 7 <= compacted.len() as usize * 8);
                for id in 0..plain.id_bound() {
                    let version = |slab: &Slab| slab.get(id).map(|node| node.version);
                    prop_assert_eq!(version(&compacted), version(&plain));
                }
            }
        }
    }
}

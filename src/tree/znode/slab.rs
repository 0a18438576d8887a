//! The chunked slab that stores a tree's nodes.
//!
//! A chunk's memory is freed with its last node. After an operator has deleted many leaked nodes, their memory can
//! therefore hold other data.
//!
//! Invariant: growing the slab copies no nodes. A chunk reuses its ids in LIFO order, and free slots are marked.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::{Index, IndexMut};

use super::{NONE, Node, NodeId};

const CHUNK_NODES: usize = 1024;

type Slots = Box<[Node; CHUNK_NODES]>;

/// All nodes.
#[derive(Clone, Debug)]
pub(crate) struct Slab {
    /// The slots of each chunk, or `None` while it has no nodes. Lookups read nothing else.
    chunks: Vec<Option<Slots>>,
    usage: Vec<ChunkUsage>,
    /// The indexes of the chunks that are not full. The next node goes into the last of them.
    non_full: Vec<usize>,
    /// All ids that were ever assigned are below this.
    bound: NodeId,
    count: u32,
}

/// Which slots of a chunk have a node.
#[derive(Clone, Copy, Debug)]
struct ChunkUsage {
    /// The id of the most recently freed slot, or `NONE` if there is none. Each free slot links to the next.
    first_free: NodeId,
    /// The number of slots that were used since the chunk was allocated.
    used: usize,
    count: usize,
}

impl ChunkUsage {
    const UNUSED: ChunkUsage = ChunkUsage {
        first_free: NONE,
        used: 0,
        count: 0,
    };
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
        let mut usage = self.usage[chunk];

        let mut id = usage.first_free;
        if id == NONE {
            // No slot was freed, so take the first one that was never used.
            id = u32::try_from(chunk * CHUNK_NODES + usage.used).unwrap_or(NONE);
            assert!(id < NONE, "node ids are exhausted");
            usage.used += 1;
        }

        let slot = self.slot_mut(id);
        assert!(slot.is_free(), "slot {id} is in use");
        // In a free slot, `parent` is the next free slot.
        usage.first_free = slot.parent;
        *slot = node;

        usage.count += 1;
        if usage.count == CHUNK_NODES {
            self.non_full.pop();
        }

        self.usage[chunk] = usage;
        self.bound = self.bound.max(id + 1);
        self.count += 1;
        id
    }

    /// Frees a node's slot, and returns the node.
    pub(crate) fn remove(&mut self, id: NodeId) -> Node {
        let chunk = id as usize / CHUNK_NODES;
        let mut usage = self.usage[chunk];
        let node = core::mem::replace(self.slot_mut(id), Node::free(usage.first_free));
        assert!(!node.is_free(), "node {id} was already removed");
        if usage.count == CHUNK_NODES {
            self.non_full.push(chunk);
        }

        usage.first_free = id;
        usage.count -= 1;
        // Free an empty chunk only if all of its slots were used. Otherwise a single node that is created and deleted
        // repeatedly would allocate the chunk each time.
        if usage.count == 0 && usage.used == CHUNK_NODES {
            self.chunks[chunk] = None;
            usage = ChunkUsage::UNUSED;
        }
        self.usage[chunk] = usage;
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
        let slots = self.chunks.get(id as usize / CHUNK_NODES)?.as_ref()?;
        let node = &slots[id as usize % CHUNK_NODES];
        (!node.is_free()).then_some(node)
    }

    /// Returns an allocated chunk that has a free slot.
    fn chunk_with_room(&mut self) -> usize {
        if self.non_full.is_empty() {
            self.non_full.push(self.chunks.len());
            self.chunks.push(None);
            self.usage.push(ChunkUsage::UNUSED);
        }
        let chunk = self.non_full[self.non_full.len() - 1];
        self.chunks[chunk].get_or_insert_with(free_slots);
        chunk
    }

    fn slot_mut(&mut self, id: NodeId) -> &mut Node {
        #[cfg(test)]
        crate::tests::effort::visit();
        let slots = self.chunks[id as usize / CHUNK_NODES]
            .as_mut()
            .expect("the chunk of a node is allocated");
        &mut slots[id as usize % CHUNK_NODES]
    }
}

impl Index<NodeId> for Slab {
    type Output = Node;

    #[inline]
    fn index(&self, id: NodeId) -> &Node {
        #[cfg(test)]
        crate::tests::effort::visit();
        let slots = self.chunks[id as usize / CHUNK_NODES]
            .as_ref()
            .expect("the chunk of a node is allocated");
        let node = &slots[id as usize % CHUNK_NODES];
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

#[cold]
fn free_slots() -> Slots {
    let slots: Box<[Node]> = (0..CHUNK_NODES).map(|_| Node::free(NONE)).collect();
    slots.try_into().expect("the chunk has CHUNK_NODES slots")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stat::StatPersisted;

    fn fill(slab: &mut Slab, count: usize) -> Vec<NodeId> {
        (0..count)
            .map(|_| slab.insert(Node::new("x", None, None, &StatPersisted::default())))
            .collect()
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
        assert_eq!(reused, [ids[7], ids[5], never_used]);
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
        assert_eq!(slab.chunks.iter().flatten().count(), 1);
        assert!(slab.get(ids[3 * CHUNK_NODES]).is_none());

        let mut again = fill(&mut slab, ids.len() - 1);
        again.sort_unstable();
        assert_eq!(again, ids[1..]);
    }
}

//! The changes to a store that compaction makes. They only reallocate memory.

use bytes::Bytes;

use super::NodeStore;
use crate::compaction::holes::Holes;
use crate::compaction::mover::Mover;
use crate::compaction::{Compact, Round};
use crate::znode::{Data, NodeId};

/// The allocator gives a larger value a page of its own, so moving it gains nothing.
const MOVED_VALUE_LEN_MAX: usize = 512 << 10;

/// A store during one step of a compaction.
struct CompactedStore<'a> {
    store: &'a mut NodeStore,
    is_being_sent: &'a dyn Fn(&[u8]) -> bool,
}

#[derive(Clone, Copy)]
enum Part {
    SlabChunks,
    IndexShards,
    Nodes,
    AclChunks,
    AclShards,
    AclLists,
}

impl NodeStore {
    /// Does one step of `round`. Returns false once the round has finished with this store.
    pub(crate) fn compaction_step(&mut self, round: &mut Round, is_being_sent: &dyn Fn(&[u8]) -> bool) -> bool {
        round.step(&mut CompactedStore {
            store: self,
            is_being_sent,
        })
    }

    /// Replaces a node's large value with an equal one.
    fn replace_large_value(&mut self, id: NodeId, value: &Bytes) {
        self.before_dropping_data(id);
        let node = self.nodes.node_mut(id);
        node.set_data(Some(value), Some(value));
        self.lent.on_stored(node.data());
    }
}

impl Compact for CompactedStore<'_> {
    type Part = Part;

    const PARTS: &'static [Part] = &[
        Part::SlabChunks,
        Part::IndexShards,
        Part::Nodes,
        Part::AclChunks,
        Part::AclShards,
        Part::AclLists,
    ];

    fn compact_item(&mut self, part: Part, item: u32, mover: &mut Mover) -> Option<usize> {
        let NodeStore { nodes, acls, .. } = self.store;
        let region = mover.region();
        match part {
            Part::SlabChunks => nodes.compact_slab_chunk(item as usize, region),
            Part::IndexShards => nodes.compact_index_shard(item as usize, region),
            Part::Nodes => (item < nodes.slab().id_bound()).then(|| self.move_node(item, mover)),
            Part::AclChunks => acls.compact_chunk(item as usize, region),
            Part::AclShards => acls.compact_shard(item as usize, region),
            Part::AclLists => acls.move_list(item, mover),
        }
    }

    fn change_holes(&mut self, change: fn(&mut Holes)) {
        change(self.store.sizes.holes_mut());
        change(self.store.acls.holes_mut());
    }
}

impl CompactedStore<'_> {
    /// Moves the allocations of a node, if it exists. A large value stays while a reply or a read view has it. Returns
    /// the number of bytes copied.
    fn move_node(&mut self, id: NodeId, mover: &mut Mover) -> usize {
        let store = &mut *self.store;
        let Some(node) = store.nodes.slab().get(id) else {
            return 0;
        };
        let mut value_len = 0;
        if let Some(Data::Shared(value)) = node.data()
            && value.len() <= MOVED_VALUE_LEN_MAX
            && mover.region().contains(&value[..])
            && !store.views.has_value(value)
            && !(self.is_being_sent)(value)
        {
            let copy = mover.copy_value(value);
            value_len = copy.len();
            store.replace_large_value(id, &copy);
        }
        value_len + store.nodes.node_mut(id).move_out_of(mover.region())
    }
}

//! The changes to a store that compaction makes. They only reallocate memory.

use bytes::Bytes;

use super::NodeStore;
use crate::compaction::holes::Holes;
use crate::compaction::region::Region;
use crate::znode::{Data, NodeId};

/// The allocator gives a larger value a page of its own, so moving it gains nothing.
const MOVED_VALUE_LEN_MAX: usize = 512 << 10;

impl NodeStore {
    /// Returns the estimate of the holes, to record the start or the end of a compaction.
    pub(crate) fn holes_mut(&mut self) -> &mut Holes {
        self.sizes.holes_mut()
    }

    /// Compacts a chunk of the slab. Returns the number of bytes copied, or `None` after the last chunk.
    pub(crate) fn compact_slab_chunk(&mut self, chunk: usize, region: Region) -> Option<usize> {
        self.nodes.compact_slab_chunk(chunk, region)
    }

    /// Compacts a shard of the index. Returns the number of bytes copied, or `None` after the last shard.
    pub(crate) fn compact_index_shard(&mut self, shard: usize, region: Region) -> Option<usize> {
        self.nodes.compact_index_shard(shard, region)
    }

    /// Moves the allocations of a node out of `region`, if the node exists. `copy` copies a large value, unless it
    /// must stay. So does one that a read view has. Returns the number of bytes copied.
    pub(crate) fn move_node(
        &mut self,
        id: NodeId,
        region: Region,
        copy: impl FnOnce(&Bytes) -> Option<Bytes>,
    ) -> usize {
        let Some(node) = self.nodes.slab().get(id) else {
            return 0;
        };
        let mut value_len = 0;
        if let Some(Data::Shared(value)) = node.data()
            && value.len() <= MOVED_VALUE_LEN_MAX
            && region.contains(&value[..])
            && !self.views.has_value(value)
            && let Some(value) = copy(value)
        {
            value_len = value.len();
            self.replace_large_value(id, &value);
        }
        value_len + self.nodes.node_mut(id).move_out_of(region)
    }

    /// Replaces a node's large value with an equal one.
    fn replace_large_value(&mut self, id: NodeId, value: &Bytes) {
        self.before_dropping_data(id);
        let node = self.nodes.node_mut(id);
        node.set_data(Some(value), Some(value));
        self.lent.on_stored(node.data());
    }
}

//! A cursor that caches one node's path, so that a nearby node's path can be derived without walking to the root.
//!
//! Call `move_to` when a node is visited or created. `find` and `is_at` then answer from the cached path. Lookups of
//! short paths do not use the cursor, because walking a few levels is cheaper.
//!
//! Invariant: the cached path belongs to the cached node. Call `leave` before removing a node.

use alloc::string::String;

use crate::path;
use crate::znode::{NONE, NodeId, ROOT, Slab, write_path};

/// The minimum path length for which lookups use the cursor. Shorter paths have few levels to walk.
pub(crate) const DEEP_PATH_LEN: usize = 256;

/// A node and its path.
#[derive(Clone, Debug)]
pub(crate) struct PathCursor {
    id: NodeId,
    path: String,
}

impl Default for PathCursor {
    fn default() -> PathCursor {
        PathCursor {
            id: NONE,
            path: String::new(),
        }
    }
}

impl PathCursor {
    /// Moves to `id` and returns its path. This takes one step from the parent or a sibling, and otherwise walks to the
    /// root.
    pub(crate) fn move_to(&mut self, slab: &Slab, id: NodeId) -> &str {
        if self.id == id {
            return &self.path;
        }

        let parent = slab[id].parent;
        // A step appends a slash and a name to the parent's path. That does not work next to the root, whose path
        // already ends with a slash.
        let can_step = id != ROOT && parent != ROOT && self.id != NONE && self.id != ROOT;
        let is_at_sibling = can_step && self.id != parent && slab[self.id].parent == parent;
        if is_at_sibling {
            self.path.truncate(path::parent(&self.path).len());
            self.id = parent;
        }

        if can_step && self.id == parent {
            self.path.push('/');
            self.path.push_str(slab[id].name());
        } else {
            write_path(slab, id, &mut self.path);
        }
        self.id = id;
        &self.path
    }

    /// Moves to the parent if the cursor is at `id`. Call this before removing the leaf `id`.
    pub(crate) fn leave(&mut self, slab: &Slab, id: NodeId) {
        if self.id == id {
            self.path.truncate(path::parent(&self.path).len());
            self.id = slab[id].parent;
        }
    }

    /// Returns the node at `node_path` if it is the cursor's node or its parent.
    pub(crate) fn find(&self, slab: &Slab, node_path: &str) -> Option<NodeId> {
        if self.id == NONE {
            return None;
        }

        let rest = self.path.strip_prefix(node_path)?;
        if rest.is_empty() {
            return Some(self.id);
        }

        let name = rest.strip_prefix('/')?;
        let is_parent = !name.contains('/');
        is_parent.then(|| slab[self.id].parent)
    }

    /// Returns whether `node_path` is the path of `id`, or `None` if the cursor is at another node.
    pub(crate) fn is_at(&self, id: NodeId, node_path: &[u8]) -> Option<bool> {
        (self.id == id).then(|| self.path.as_bytes() == node_path)
    }
}

//! Consistency check: recomputes the tree's sums, counts and links and compares them with the maintained values.
//!
//! It takes time proportional to the tree's size, so only tests and the simulator call it.

use alloc::vec::Vec;

use crate::store::NodeStore;
use crate::store::hierarchy::Hierarchy;
use crate::store::sizes::java_len;
use crate::znode::{Data, NONE, NodeId, ROOT};
use crate::{digest, memory};

/// Asserts that all incrementally maintained values of `store` match a full recomputation.
pub(crate) fn check_store(store: &NodeStore) {
    let mut count = 0;
    let mut digest = 0u64;
    let mut java_size = 0;

    let mut stack = Vec::from([ROOT]);
    while let Some(id) = stack.pop() {
        let node_path = store.nodes().path_of(id);
        count += 1;
        digest = digest.wrapping_add(store.digest_of(id).into());
        java_size += java_len(&node_path) + store.node(id).data_len() as u64;

        check_node(store, id, &node_path);
        check_children(store.nodes(), id, &mut stack);
    }

    let slab = store.nodes().slab();
    assert_eq!(count, slab.len());
    assert_eq!(digest, store.digest());
    assert_eq!(java_size, store.sizes().java_size());

    let nodes = (0..slab.id_bound()).filter_map(|id| slab.get(id));
    let memory_bytes: u64 = nodes.map(memory::of_node).sum();
    assert_eq!(memory_bytes, store.sizes().memory_bytes());

    let owned_by_sessions: usize = store.owned().by_session().map(|(_, ids)| ids.len()).sum();
    assert_eq!(owned_by_sessions, store.owned().ephemerals().len());
}

/// Checks a node's index entry, ACL and cached checksum.
fn check_node(store: &NodeStore, id: NodeId, path: &str) {
    let node = store.node(id);
    assert_eq!(store.nodes().find(path), Some(id), "{path} is in the index");
    assert_eq!(node.is_outside_digest(), digest::is_excluded(path), "{path}");
    assert!(store.acls().get(node.acl).is_some(), "{path} has an ACL");

    if store.options().digest && !node.is_outside_digest() {
        let data = node.data().map(Data::into_slice);
        assert_eq!(node.content_crc, store.digester().content_crc(path, data), "{path}");
    }
}

/// Checks the links and counts of a node's children, and pushes the children onto `stack`.
fn check_children(nodes: &Hierarchy, id: NodeId, stack: &mut Vec<NodeId>) {
    let slab = nodes.slab();
    let mut children = 0;
    let mut descendants = 0;
    let mut prev = NONE;

    for child in slab.children(id) {
        assert_eq!(slab[child].parent, id);
        assert_eq!(slab[child].prev, prev);
        children += 1;
        descendants += 1 + nodes.descendants(child);
        stack.push(child);
        prev = child;
    }

    assert_eq!(children, slab[id].child_count(), "{}", nodes.path_of(id));
    assert_eq!(descendants, nodes.descendants(id), "{}", nodes.path_of(id));
}

//! Precomputed node hashes, which save `apply` from computing them and from looking nodes up again.
//!
//! A new node's hashes depend only on the node, so any thread can compute them in advance. Get a `NodeHasher` from
//! `Tree::hasher`, call `node` or `txn`, and pass the `NodeHashes` to the tree along with the node. `Prep::hashes`
//! returns the hashes computed while preparing a create or setData, along with the id and the digests of the node that
//! it changes.
//!
//! Invariant: the tree attaches every node with a `NodeHashes`, computing it on the spot if necessary, so there is one
//! code path.

use crate::options::TreeOptions;
use crate::stat::StatPersisted;
use crate::txn::{Txn, TxnOp};
use crate::znode::NodeId;
use crate::{digest, hash};

/// Computes [`NodeHashes`] for one tree.
#[derive(Clone, Copy, Debug)]
pub struct NodeHasher {
    /// The seed of the path hash.
    pub(crate) seed: u64,
    pub(crate) options: TreeOptions,
}

/// The hashes that the tree needs to add or change one node.
#[derive(Clone, Copy, Debug)]
pub struct NodeHashes {
    pub(crate) path_hash: u64,
    /// The CRC of path and data, or 0 if digests are disabled or exclude the node.
    pub(crate) content_crc: u32,
    /// The node's share of the tree's digest, which is 0 in the same cases.
    pub(crate) digest: u32,
    /// The existing node that the transaction changes, if prep found it in the tree.
    pub(crate) changed: Option<ChangedNode>,
}

/// The existing node that a transaction changes: the target of a setData, or the parent of a create.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChangedNode {
    /// Its id in the tree that the transaction was prepared against. Clones of that tree have the same ids, because
    /// they apply the same transactions in the same order.
    pub(crate) id: NodeId,
    /// The hash of its path, as the index stores it. The tree compares it to confirm that `id` still refers to this
    /// node.
    pub(crate) hash: u32,
    pub(crate) digests: DigestChange,
}

/// A node's share of the tree's digest before a transaction, and after it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DigestChange {
    pub(crate) before: u32,
    pub(crate) after: u32,
}

impl NodeHasher {
    /// Hashes a node with this path, data and stat.
    pub fn node(self, node_path: &str, data: Option<&[u8]>, stat: &StatPersisted) -> NodeHashes {
        let path_hash = hash::bytes(self.seed, node_path.as_bytes());
        if !self.options.digest || digest::is_excluded(node_path) {
            return NodeHashes {
                path_hash,
                content_crc: 0,
                digest: 0,
                changed: None,
            };
        }

        let digester = digest::Digester::default();
        let content_crc = digester.content_crc(node_path, data);
        NodeHashes {
            path_hash,
            content_crc,
            digest: digester.node(content_crc, stat),
            changed: None,
        }
    }

    /// Hashes the node that `txn` creates. Returns `None` for other transactions, including multis.
    pub fn txn(self, txn: &Txn) -> Option<NodeHashes> {
        match &txn.op {
            TxnOp::Create(create) => {
                let stat = create.stat(self.options.owners, txn.session, txn.zxid.to_wire(), txn.time);
                Some(self.node(&create.path, create.data.as_deref(), &stat))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::effects::Effects;
    use crate::fixture::{Server, create, delete, set};
    use crate::request::ANY_VERSION;

    #[test]
    fn an_id_is_used_only_if_it_belongs_to_the_same_node() {
        let mut server = Server::new();
        let mut other = Server::new();
        // Freeing different slots gives equal trees with different ids.
        for (server, freed_first, freed_second) in [(&mut server, "/x", "/y"), (&mut other, "/y", "/x")] {
            server.create_all(&["/x", "/y"]);
            server.ok(&delete(freed_first, ANY_VERSION));
            server.ok(&create("/a"));
            server.ok(&delete(freed_second, ANY_VERSION));
            server.ok(&create("/b"));
        }

        assert_eq!(server.id_of("/a"), other.id_of("/b"));
        for request in [set("/a", "x", ANY_VERSION), create("/a/child")] {
            let txn = server.prepare(&request);
            let hashes = server.prep.hashes();
            let changed = server.tree.store().changed_node(hashes).unwrap();
            assert_eq!(changed.id, server.id_of("/a"));
            other.tree.apply_hashed(&txn, hashes, &mut Effects::new());
        }

        assert_eq!(other.text("/a"), "x");
        assert_eq!(other.stat("/a").num_children, 1);
        assert_eq!(other.stat("/b").num_children, 0);
    }
}

//! The tree digest (version 2, ZooKeeper's `DigestCalculator`), updated with every change.
//!
//! A node's digest is the CRC-32 of its path ("" for the root), its data (nothing for null) and the 60 bytes of its
//! stat. Nodes below /zookeeper contribute 0. The tree's digest is the sum over all nodes, modulo 2^64. As in
//! ZooKeeper, ACLs and child lists are not covered.

use ids::Zxid;

use crate::path;
use crate::stat::StatPersisted;

/// The digest version stored with each digest in transactions and snapshots.
pub const VERSION: i32 = 2;

/// The result of the latest comparison of a tree's digest with the one in a transaction, which is the leader's.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DigestCheck {
    /// The transaction's zxid, or zero if there has been no comparison.
    pub zxid: Zxid,
    /// The tree's digest minus the transaction's, modulo 2^64. The digest is a sum, so trees that differ from the
    /// leader's in the same nodes keep the same difference while other nodes change.
    pub difference: u64,
    /// The zxid since which the difference has had this value.
    pub since: Zxid,
}

impl DigestCheck {
    /// Records the comparison for the transaction `zxid`.
    pub(crate) fn record(&mut self, zxid: Zxid, difference: u64) {
        if difference != self.difference {
            self.difference = difference;
            self.since = zxid;
        }
        self.zxid = zxid;
    }
}

/// Returns the CRC of path and data, which is unaffected by changes to the stat.
pub(crate) fn content_crc(node_path: &str, data: Option<&[u8]>) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    if node_path != path::ROOT {
        crc.update(node_path.as_bytes());
    }
    crc.update(data.unwrap_or_default());
    crc.finalize()
}

/// Returns a node's digest, given its content CRC and stat.
pub(crate) fn node(content_crc: u32, stat: &StatPersisted) -> u64 {
    let mut crc = crc32fast::Hasher::new_with_initial(content_crc);
    crc.update(&stat.digest_bytes());
    u64::from(crc.finalize())
}

/// Returns whether the node at `node_path` is excluded from the digest.
pub(crate) fn is_excluded(node_path: &str) -> bool {
    node_path.starts_with("/zookeeper/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_tree_has_the_known_digest() {
        let zero = StatPersisted::default();
        let root = node(content_crc("/", Some(b"")), &zero);
        let zookeeper = node(content_crc("/zookeeper", Some(b"")), &zero);
        assert_eq!(root + zookeeper, 0x51c6_d660, "as captured from a Java server");
    }
}

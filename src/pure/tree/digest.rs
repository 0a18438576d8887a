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

/// A path and data of up to this total length are copied together, which costs less than a second call of the hasher.
const JOINED_LEN_MAX: usize = 192;

/// The length of a CRC's state, in bytes.
const REGISTER_LEN: usize = size_of::<u32>();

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

/// Computes the CRCs of nodes. Creating one detects the CPU's features, so a tree keeps one for all its changes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Digester {
    /// A hasher without input. Each CRC starts with a clone of it.
    empty: crc32fast::Hasher,
}

impl Digester {
    /// Returns the CRC of path and data, which is unaffected by changes to the stat.
    pub(crate) fn content_crc(&self, node_path: &str, data: Option<&[u8]>) -> u32 {
        let name = if node_path == path::ROOT { "" } else { node_path };
        let data = data.unwrap_or_default();
        let mut crc = self.empty.clone();

        let mut buffer = [0; JOINED_LEN_MAX];
        if let Some(joined) = buffer.get_mut(..name.len() + data.len()) {
            let (name_part, data_part) = joined.split_at_mut(name.len());
            name_part.copy_from_slice(name.as_bytes());
            data_part.copy_from_slice(data);
            crc.update(joined);
        } else {
            crc.update(name.as_bytes());
            crc.update(data);
        }
        crc.finalize()
    }

    /// Returns a node's digest: its content CRC, continued over its stat.
    pub(crate) fn node(&self, content_crc: u32, stat: &StatPersisted) -> u32 {
        // A CRC combines its register with the next four bytes of input by XOR. The register of an empty hasher is all
        // ones, so four such bytes clear it. The register that continues `content_crc` is its complement, which is then
        // passed in with the stat's first bytes. This needs no new hasher, and the input is four whole 16-byte blocks.
        let mut input = [u8::MAX; REGISTER_LEN + StatPersisted::DIGEST_LEN];
        input[REGISTER_LEN..].copy_from_slice(&stat.digest_bytes());
        let register = (!content_crc).to_le_bytes();
        for (byte, register_byte) in input[REGISTER_LEN..].iter_mut().zip(register) {
            *byte ^= register_byte;
        }

        let mut crc = self.empty.clone();
        crc.update(&input);
        crc.finalize()
    }
}

/// Returns whether the node at `node_path` is excluded from the digest.
pub(crate) fn is_excluded(node_path: &str) -> bool {
    node_path.starts_with("/zookeeper/")
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn empty_tree_has_the_known_digest() {
        let zero = StatPersisted::default();
        let digester = Digester::default();
        let root = digester.node(digester.content_crc("/", Some(b"")), &zero);
        let zookeeper = digester.node(digester.content_crc("/zookeeper", Some(b"")), &zero);
        let sum = u64::from(root) + u64::from(zookeeper);
        assert_eq!(sum, 0x51c6_d660, "as captured from a Java server");
    }

    #[test]
    fn a_digest_is_the_plain_crc_of_path_data_and_stat() {
        let digester = Digester::default();
        for data_len in 0..2 * JOINED_LEN_MAX {
            let data: Vec<u8> = (0..data_len).map(|at| (at * 7) as u8).collect();
            let number = crate::hash::number(data_len as u64).cast_signed();
            let stat = StatPersisted {
                czxid: number,
                mzxid: number / 3,
                ctime: number / 5,
                mtime: number / 7,
                version: 1,
                cversion: -2,
                aversion: 3,
                ephemeral_owner: number / 11,
                pzxid: number / 13,
            };

            for (node_path, hashed_path) in [("/", ""), ("/a/b", "/a/b")] {
                let input = [hashed_path.as_bytes(), &data, &stat.digest_bytes()].concat();
                let digest = digester.node(digester.content_crc(node_path, Some(&data)), &stat);
                assert_eq!(digest, crc32fast::hash(&input), "{node_path}, {data_len}");
            }
        }
    }
}

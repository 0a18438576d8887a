//! Decides whether a server's log continues a stored snapshot, for a timeline that has no transaction to compare.
//!
//! A server has a snapshot but no log after an import, and after it has received its leader's snapshot. Its later
//! transactions carry the digest of its tree. If they produce that digest from the stored snapshot, both have the same
//! znodes.
//!
//! Invariant: whatever cannot be checked counts as another history, which costs only a new timeline.

use std::fs;
use std::path::Path;

use codec::java_dir::load;
use codec::java_file::RecordedDigest;
use codec::txn;
use ids::Zxid;
use tree::effects::Effects;
use tree::owner::OwnerRules;
use tree::tree::TreeOptions;
use tree::txn::Txn;

use crate::timeline::entries;

/// A snapshot is loaded only if the process may use this many times its length in memory. A tree is larger than its
/// snapshot, and a backup job often has a small memory limit, or shares its host with a server.
const MEMORY_PER_SNAPSHOT_BYTE: u64 = 8;

/// Returns whether `log`, a chunk of the server's log after `zxid`, continues the snapshot of `zxid` at `path`.
/// `memory_bytes` is the memory limit of the process.
pub(crate) fn continues_snapshot(path: &Path, zxid: Zxid, log: &[u8], memory_bytes: u64) -> bool {
    let Some(txns) = up_to_first_digest(log) else {
        return false;
    };
    let fits_in_memory = fs::metadata(path).is_ok_and(|file| file.len() <= memory_bytes / MEMORY_PER_SNAPSHOT_BYTE);
    if !fits_in_memory {
        tracing::warn!(
            "there is too little memory to check that the server's log continues {}",
            path.display()
        );
        return false;
    }

    // `extended_types` allows TTL znodes, and has no effect if the snapshot contains none.
    let owners = OwnerRules {
        extended_types: true,
        ..OwnerRules::default()
    };
    let Ok((mut tree, recorded)) = load(path, zxid, TreeOptions { owners, digest: true }) else {
        return false;
    };
    // A snapshot of ZooKeeper can contain parts of later transactions, and is then not the state at `zxid`.
    let is_fuzzy = |recorded: RecordedDigest| recorded.zxid != zxid || recorded.digest != tree.digest();
    if recorded.is_some_and(is_fuzzy) || txns.iter().any(|txn| txn.zxid <= zxid) {
        return false;
    }

    let mut effects = Effects::without_changes();
    for txn in &txns {
        tree.apply(txn, &mut effects);
    }
    effects.digest_mismatch().is_none()
}

/// Returns the transactions of `log` up to the first that has a digest, or `None` if none has one. A rejected write and
/// a resumed session have no digest.
fn up_to_first_digest(log: &[u8]) -> Option<Vec<Txn>> {
    let mut txns: Vec<Txn> = Vec::new();
    let mut has_digest = false;
    let read = entries(log, |entry| {
        if !has_digest && let Ok(txn) = txn::decode(&entry.bytes, None) {
            has_digest = txn.digest.is_some();
            txns.push(txn);
        }
        Ok(())
    });
    (read.is_ok() && has_digest).then_some(txns)
}

#[cfg(test)]
mod tests {
    use codec::java_file::{SnapshotFile, log_header, push_log_entry};
    use codec::snapshot::Encoder;
    use ids::{SessionId, Xid};
    use tree::stat::StatPersisted;
    use tree::txn::TxnOp;

    use super::*;

    const SNAPSHOT_ZXID: Zxid = Zxid::from_u64(5);

    /// Writes the snapshot of a tree that has only the root, and returns the tree's digest.
    fn write_snapshot(path: &Path, recorded: Option<RecordedDigest>) -> u64 {
        const OPEN_ACL: i64 = -1;
        let mut body = Encoder::new(0);
        body.node("", None, OPEN_ACL, &StatPersisted::default());
        body.end();
        let mut file = SnapshotFile::begin(Vec::new()).unwrap();
        file.write(body.bytes()).unwrap();
        fs::write(path, file.finish(recorded).unwrap()).unwrap();

        let owners = OwnerRules::default();
        let (tree, _) = load(path, SNAPSHOT_ZXID, TreeOptions { owners, digest: true }).unwrap();
        tree.digest()
    }

    /// Returns a log after the snapshot, with a transaction that changes no znode for each of `digests`.
    fn log(digests: &[Option<u64>]) -> Vec<u8> {
        let mut log = log_header().to_vec();
        for (position, digest) in (1..).zip(digests) {
            let txn = Txn {
                session: SessionId::new(position),
                cxid: Xid::new(0),
                zxid: Zxid::from_u64(SNAPSHOT_ZXID.to_u64() + position.unsigned_abs()),
                time: 0,
                op: TxnOp::CreateSession {
                    timeout_ms: 1,
                    password_hash: None,
                },
                digest: *digest,
            };
            let mut entry = Vec::new();
            txn::encode(&txn, &mut entry);
            push_log_entry(&entry, &mut log);
        }
        log
    }

    #[test]
    fn a_log_continues_a_snapshot_only_if_its_first_digest_proves_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("snapshot.5");
        let digest = write_snapshot(&path, None);
        let continues = |digests: &[_], memory| continues_snapshot(&path, SNAPSHOT_ZXID, &log(digests), memory);

        let enough_bytes = fs::metadata(&path).unwrap().len() * MEMORY_PER_SNAPSHOT_BYTE;
        assert!(continues(&[None, Some(digest)], enough_bytes));
        assert!(!continues(&[Some(digest)], enough_bytes - 1));
        assert!(!continues(&[Some(digest ^ 1), Some(digest)], enough_bytes));
        assert!(!continues(&[None], enough_bytes));

        let fuzzy_until = Zxid::from_u64(8);
        write_snapshot(&path, RecordedDigest::of(fuzzy_until, 1));
        assert!(!continues(&[Some(digest)], u64::MAX));
    }
}

//! Builds a tree from a snapshot and the log after it, and checks it against the digests that the server recorded.
//!
//! Invariant: `verify`, `restore` and `cli --backup` all build their trees here, so they accept the same backups.

use std::collections::HashSet;
use std::path::PathBuf;

use codec::java_dir::load;
use codec::java_file::RecordedDigest;
use ids::{SessionId, Xid, Zxid};
use tree::effects::Effects;
use tree::tree::{Tree, TreeOptions};
use tree::txn::{Txn, TxnOp};
use tuning::shell::quoted;

use crate::catalog::{BackupFile, TimelineFiles};
use crate::damage::DamagedFile;
use crate::log_reader::LogReader;
use crate::manifest::SnapshotRecord;

/// Timeout for a session that is missing from a fuzzy snapshot: ZooKeeper's default maximum.
const UNKNOWN_SESSION_TIMEOUT_MS: i32 = 40_000;

/// A tree, and the position in the log from which the replay continues.
pub(crate) struct Replay<'l> {
    pub tree: Tree,
    pub snapshot: PathBuf,
    /// The last transaction that was applied and passed its check.
    pub reached: Zxid,
    /// Number of transactions applied.
    pub txns: u64,
    /// Number of digests compared.
    pub compared: u64,
    /// The time of the last transaction, in ms since 1970.
    pub last_time: Option<i64>,
    /// While this is set, the tree may already hold parts of the transactions up to this zxid, so digests are not
    /// compared. Such a *fuzzy* tree comes from a snapshot of ZooKeeper, which keeps applying writes while it writes
    /// one.
    pub fuzzy_until: Option<Zxid>,
    listing: &'l TimelineFiles,
    reader: LogReader<'l>,
    /// A transaction that was read but not applied, because it is after the requested zxid.
    peeked: Option<Txn>,
    effects: Effects,
}

impl<'l> Replay<'l> {
    /// Loads a snapshot of a timeline.
    pub(crate) fn load(
        listing: &'l TimelineFiles,
        snapshot: &BackupFile<SnapshotRecord>,
        options: TreeOptions,
    ) -> Result<Replay<'l>, DamagedFile> {
        let BackupFile { zxid, path, record } = snapshot;
        if record.is_some() {
            snapshot.check()?;
        }
        let options = TreeOptions {
            digest: true,
            ..options
        };
        let (tree, recorded) = load(path, *zxid, options).map_err(|error| DamagedFile::new(path, error))?;
        let is_exact = |recorded: &RecordedDigest| recorded.zxid == *zxid && recorded.digest == tree.digest();
        let fuzzy_until = recorded
            .filter(|recorded| !is_exact(recorded))
            .map(|recorded| recorded.zxid);
        // The recorded digest is for this very zxid, but does not match the tree. That is acceptable in a ZooKeeper
        // snapshot, which can contain part of one more transaction. But a timeline with a log comes from Ringkeeper,
        // whose snapshots are exact, so there the mismatch is damage.
        if fuzzy_until == Some(*zxid) && !listing.logs.is_empty() {
            let problem = "its tree does not have the digest that the server recorded";
            return Err(DamagedFile::new(path, problem));
        }

        let is_compared = recorded.is_some() && fuzzy_until.is_none();
        Ok(Replay {
            snapshot: path.clone(),
            reached: *zxid,
            txns: 0,
            compared: u64::from(is_compared),
            last_time: None,
            fuzzy_until,
            tree,
            listing,
            reader: LogReader::after(listing, *zxid),
            peeked: None,
            effects: Effects::without_changes(),
        })
    }

    /// Also reads the logs that come before the snapshot. Must be called before the first [`advance`](Replay::advance).
    pub(crate) fn include_earlier_logs(&mut self) {
        self.reader = LogReader::from_file(self.listing, 0, self.reached);
    }

    /// Applies the transactions up to `upto`. Returns false if the log ends before that.
    pub(crate) fn advance(&mut self, upto: Zxid) -> Result<bool, DamagedFile> {
        self.advance_with(upto, |_, _| {})
    }

    /// Like [`advance`](Replay::advance). Calls `observe` with each transaction, and the tree before it.
    pub(crate) fn advance_with(
        &mut self,
        upto: Zxid,
        mut observe: impl FnMut(&Tree, &Txn),
    ) -> Result<bool, DamagedFile> {
        while self.reached < upto {
            let next = match self.peeked.take() {
                Some(txn) => Some(txn),
                None => self.reader.next_txn()?,
            };
            match next {
                None => return Ok(false),
                // The log skips `upto`, because that zxid's epoch ended before it. Keep the transaction for the next
                // call.
                Some(txn) if txn.zxid > upto => {
                    self.peeked = Some(txn);
                    break;
                }
                Some(txn) => {
                    observe(&self.tree, &txn);
                    self.apply(&txn)?;
                }
            }
        }
        Ok(true)
    }

    /// Applies a transaction, and compares the digests unless the tree is still fuzzy.
    fn apply(&mut self, txn: &Txn) -> Result<(), DamagedFile> {
        self.tree.apply(txn, &mut self.effects);
        if self.fuzzy_until.is_some_and(|until| txn.zxid >= until) {
            self.fuzzy_until = None;
        }
        let has_digest_mismatch = self.fuzzy_until.is_none() && self.effects.digest_mismatch().is_some();
        self.effects.clear();
        if has_digest_mismatch {
            let problem = format!(
                "after transaction {} the tree does not have the digest that the server recorded. Either an earlier \
                 log is missing, or the server's tree was inconsistent (`ringkeeper import {} zoo.cfg` skips this \
                 check)",
                txn.zxid,
                quoted(&self.listing.dir)
            );
            let log = &self.listing.logs[self.reader.position().index];
            return Err(DamagedFile::new(&log.path, problem));
        }

        if txn.digest.is_some() && self.fuzzy_until.is_none() {
            self.compared += 1;
        }
        self.reached = txn.zxid;
        self.txns += 1;
        self.last_time = Some(txn.time);
        Ok(())
    }

    /// Returns the warnings that an operator should see about the tree in its current state.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let snapshot = self.snapshot.display();
        let mut warnings = Vec::new();
        if let Some(until) = self.fuzzy_until {
            warnings.push(format!(
                "{snapshot} was taken by ZooKeeper during writes. It has every transaction up to {}, and parts of \
                 later ones (up to {until}), so a multi from that time may be incomplete. Its digest cannot be checked",
                self.reached
            ));
        }
        if self.tree.lacks_acls() {
            warnings.push(format!(
                "{snapshot} lacks the ACLs of some nodes that changed while it was taken. Only a superuser can \
                 access them: set their ACLs again after a restore"
            ));
        }
        if self.reader.is_torn && self.listing.record.is_none() {
            let dir = self.listing.dir.display();
            warnings.push(format!(
                "the log of {dir} ends with an incomplete transaction: the backup was interrupted, or the file is \
                 truncated"
            ));
        }
        warnings
    }

    /// Adds the sessions that own ephemeral znodes but are not in the tree. ZooKeeper writes sessions before znodes, so
    /// a fuzzy snapshot can lack them, and their znodes would never expire.
    pub(crate) fn add_missing_sessions(&mut self) {
        let known: HashSet<SessionId> = self.tree.sessions().map(|(session, _)| session).collect();
        let owners = self.tree.ephemeral_owners().map(|(session, _)| session);
        let missing: Vec<SessionId> = owners.filter(|session| !known.contains(session)).collect();
        for session in missing {
            let op = TxnOp::CreateSession {
                timeout_ms: UNKNOWN_SESSION_TIMEOUT_MS,
                password_hash: None,
            };
            let txn = Txn {
                session,
                cxid: Xid::new(0),
                zxid: self.reached,
                time: 0,
                op,
                digest: None,
            };
            self.tree.apply(&txn, &mut Effects::without_changes());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tree::owner::OwnerRules;
    use tree::stat::StatPersisted;

    use super::*;
    use codec::java_file::SnapshotFile;
    use codec::snapshot::Encoder;

    #[test]
    fn an_ephemeral_node_of_a_fuzzy_snapshot_gets_a_session_that_can_expire() {
        const OPEN_ACL: i64 = -1;
        // The snapshot started at zxid 5 and ended at 8. In between, a session that it lacks created a znode.
        let owner = 0x1234;
        let ephemeral = StatPersisted {
            czxid: 7,
            ephemeral_owner: owner,
            ..StatPersisted::default()
        };
        let mut body = Encoder::new(0);
        body.node("", None, OPEN_ACL, &StatPersisted::default());
        body.node("/lock", None, OPEN_ACL, &ephemeral);
        body.end();

        let mut file = SnapshotFile::begin(Vec::new()).unwrap();
        file.write(body.bytes()).unwrap();
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("version-2")).unwrap();
        let bytes = file.finish(RecordedDigest::of(Zxid::from_u64(8), 1)).unwrap();
        fs::write(dir.path().join("version-2/snapshot.5"), bytes).unwrap();

        let listing = TimelineFiles::read(dir.path(), None).unwrap();
        let options = TreeOptions {
            owners: OwnerRules::default(),
            digest: true,
        };
        let mut replay = Replay::load(&listing, &listing.snapshots[0], options).unwrap();
        replay.add_missing_sessions();

        let sessions: Vec<_> = replay.tree.sessions().collect();
        assert_eq!(sessions, [(SessionId::new(owner), UNKNOWN_SESSION_TIMEOUT_MS)]);
        assert_eq!(replay.tree.last_zxid(), Zxid::from_u64(5));
        assert_eq!(replay.warnings().len(), 1);
    }
}

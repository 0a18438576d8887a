//! Truncates the log, and the state with it, when a new leader does not have the last transactions of this member.
//!
//! 1. Sync everything that was appended.
//! 2. Check that the truncation is possible, and load the tree that will remain.
//! 3. Save the transactions that will be removed (`tails`).
//! 4. Durably remove the snapshots beyond the truncation point.
//! 5. Truncate the log.
//!
//! A log is not truncated below its commit point. The member then fetches the leader's state, and keeps its own (`kept`).
//!
//! Invariant: nothing is changed until it is certain what will remain. Later snapshots are removed before the log is
//! truncated, because they contain the removed transactions and would bring them back (ZOOKEEPER-1549).

use std::io;
use std::path::PathBuf;

use ids::Zxid;
use output::cause::with_cause;
use probe::Probe;
use process::error::RunError;
use storage::snapshot::remove_durably;
use storage::{Disk, DiskMap, LoadError, Log, PurgeError, ReadError, SnapshotError, SnapshotReader, TruncateError};
use tree::tree::Tree;

use super::generations::SnapshotEntry;
use super::own_writes::last_committed;
use super::{MemberStore, MemberStoreError, YIELD_PAUSE, tails};
use crate::recovery::load;
use crate::recovery::replay::{CatchUpError, catch_up};

/// The result of a successful truncation.
#[derive(Debug)]
pub struct Truncation {
    /// The last zxid that remains in the log.
    pub kept: Zxid,
    /// The tree at that zxid, if it was requested.
    pub tree: Option<Box<Tree>>,
}

/// Why the log was not truncated. Snapshots beyond the truncation point may have been removed.
#[derive(Debug, thiserror::Error)]
pub(super) enum CannotTruncate {
    /// Another state is staged, and its log is the active one.
    #[error("another state is staged")]
    Staged,
    /// The leader lacks committed transactions, or has not applied them yet.
    #[error("its transactions up to {committed} were committed")]
    Committed {
        /// The last of them.
        committed: Zxid,
    },
    /// The log has no record with that zxid, or does not reach back that far.
    #[error("the log has no such record; the previous one is {floor:#x}")]
    NoSuchRecord {
        /// The highest seq at or below the requested one.
        floor: u64,
    },
    /// No usable snapshot would remain, and the log does not reach back to the beginning.
    #[error("there is no earlier snapshot from which the log continues")]
    NoBaseSnapshot,
    /// The remaining state would end at a different zxid.
    #[error("the remaining state would end at {at}")]
    WrongEnd {
        /// The zxid at which it would end.
        at: Zxid,
    },
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    CatchUp(CatchUpError),
    #[error("cannot list {path}: {source}")]
    List { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Remove(#[from] PurgeError),
    #[error(transparent)]
    Log(TruncateError),
    #[error(transparent)]
    Identity(RunError),
}

impl<D: Disk> MemberStore<D> {
    /// Truncates the log after `last` and removes every later snapshot. If `reload` is set, also loads the tree at
    /// `last`.
    ///
    /// Returns `None` if the log cannot be truncated exactly there. Later snapshots may then be gone. No snapshot may
    /// be written or purged during the call.
    ///
    /// # Errors
    /// It is unknown how much of the log is durable, or which end the identity records. The process must exit.
    pub async fn truncate(&self, last: Zxid, reload: bool) -> Result<Option<Truncation>, MemberStoreError> {
        let sync_guard = self.log().syncing.lock().await;
        self.log().sync_locked(&sync_guard).await?;
        let _purging = self.log().purging.lock().await;
        match self.try_truncate(last, reload).await {
            Ok(tree) => Ok(Some(Truncation {
                kept: last,
                tree: tree.map(Box::new),
            })),
            Err(CannotTruncate::Log(TruncateError::Sync(error))) => Err(error.into()),
            Err(CannotTruncate::Identity(error)) if !error.is_out_of_space() => Err(MemberStoreError::Identity(error)),
            Err(error) => {
                tracing::warn!(%last, "cannot truncate the log: {}", with_cause(&error));
                Ok(None)
            }
        }
    }

    async fn try_truncate(&self, last: Zxid, reload: bool) -> Result<Option<Tree>, CannotTruncate> {
        if self.generations.is_staging() {
            return Err(CannotTruncate::Staged);
        }
        let log = self.log().log();
        let committed = last_committed(&log).await?;
        if committed > last {
            self.generations
                .on_refused_truncation(Zxid::from_u64(log.durable_seq()));
            return Err(CannotTruncate::Committed { committed });
        }
        let floor = log.locate_async(last.to_u64()).await?.at_or_below;
        if floor != last.to_u64() {
            return Err(CannotTruncate::NoSuchRecord { floor });
        }
        let snapshots = self
            .generations
            .snapshots()
            .await
            .map_err(|source| CannotTruncate::List {
                path: self.paths().snapshots(),
                source,
            })?;
        let tree = self.check_remaining_state(&log, last, &snapshots, reload).await?;

        // Lower the recorded end of the log first. If the log were truncated first, a crash in between would leave a
        // log that ends before the recorded zxid, which the next start treats as damage.
        let recording = self.log_end.lock().await;
        self.record_reached(last, &recording)
            .await
            .map_err(CannotTruncate::Identity)?;
        tails::save(&self.disk, &self.paths().truncated(), &log, last)
            .await
            .map_err(|error| CannotTruncate::Log(TruncateError::Sync(error)))?;
        // Cancel pending purges of the log. A purge assumes that a snapshot covers the purged segments, and that
        // snapshot may be one of those that are removed below.
        self.log().cancel_purges();
        self.generations.readers().clear();
        self.remove_above(last, &snapshots).await?;

        let _preparing = self.log().finish_preparing().await;
        let truncated = log.truncate_after(last.to_u64()).await;
        // A read during the waits above may have cached entries that are now removed.
        self.generations.readers().clear();
        let truncated = truncated.map_err(CannotTruncate::Log)?;
        assert_eq!(
            truncated.last_seq,
            last.to_u64(),
            "`locate` found a record with this seq"
        );
        Ok(tree)
    }

    /// Checks that a usable state will remain after the truncation. Returns its tree if `reload` is set.
    async fn check_remaining_state(
        &self,
        log: &Log<D>,
        last: Zxid,
        snapshots: &[SnapshotEntry],
        reload: bool,
    ) -> Result<Option<Tree>, CannotTruncate> {
        let Some(mut tree) = self.find_base(log, last, snapshots, reload).await? else {
            return Ok(None);
        };

        let yield_now = async || self.disk.rest(YIELD_PAUSE).await;
        catch_up(log, &mut tree, last, yield_now)
            .await
            .map_err(CannotTruncate::CatchUp)?;
        let at = tree.last_zxid();
        if at != last {
            return Err(CannotTruncate::WrongEnd { at });
        }
        Ok(Some(tree))
    }

    /// Finds the state from which the remaining log continues: the newest intact snapshot up to `last`, or the empty
    /// state if the log is complete and no snapshot remains. Returns its tree if `reload` is set.
    async fn find_base(
        &self,
        log: &Log<D>,
        last: Zxid,
        snapshots: &[SnapshotEntry],
        reload: bool,
    ) -> Result<Option<Tree>, CannotTruncate> {
        let remaining: Vec<u64> = snapshots
            .iter()
            .map(|snapshot| snapshot.seq)
            .filter(|seq| *seq <= last.to_u64())
            .collect();
        let is_log_complete = log.oldest() == 0;
        if remaining.is_empty() && is_log_complete {
            return Ok(reload.then(|| Tree::new(self.options.seed, self.options.tree)));
        }

        // The newest snapshot comes first. Stop at the first one whose following log has been purged.
        for seq in remaining {
            if seq < log.oldest() {
                break;
            }
            Probe::TruncationRebuildsTree.reach_if(reload);
            match self.check_snapshot(seq, reload).await {
                Ok(tree) => return Ok(tree),
                Err(error) => tracing::error!("{}; falling back to the previous snapshot", with_cause(&error)),
            }
        }
        Err(CannotTruncate::NoBaseSnapshot)
    }

    /// Verifies a snapshot, and returns its tree if `reload` is set.
    async fn check_snapshot(&self, seq: u64, reload: bool) -> Result<Option<Tree>, SnapshotError> {
        let path = self.paths().snapshots().join(storage::snapshot::name(seq));
        let failed = |action, source| SnapshotError::Io {
            action,
            path: path.clone(),
            source,
        };
        let map = self
            .disk
            .map_async(&path)
            .await
            .map_err(|source| failed("map", source))?;

        if !reload {
            let path = path.clone();
            let verify = move || read_to_end(SnapshotReader::new(map, &path)?);
            return match self.disk.unblock(verify).await {
                Ok(Ok(())) => Ok(None),
                Ok(Err(damage)) => Err(damage),
                Err(source) => Err(failed("read", source)),
            };
        }

        // Load the tree on this thread, not on the disk's thread pool as above, because a tree must be allocated by the
        // thread that keeps it (see `read_ahead`).
        let mut reader = SnapshotReader::new(map, &path)?;
        let options = &self.options;
        let loaded = load::load(
            &mut reader,
            options.seed,
            options.tree,
            options.threads,
            |_done, _total| (),
        );
        let tree = loaded.map_err(|error| match error {
            LoadError::Read(error) => error,
            LoadError::Refused(source) => SnapshotError::Refused { path, source },
        })?;
        read_to_end(reader)?;
        Ok(Some(tree))
    }

    /// Durably removes the snapshots that contain transactions after `last`.
    async fn remove_above(&self, last: Zxid, snapshots: &[SnapshotEntry]) -> Result<(), CannotTruncate> {
        let dir = self.paths().snapshots();
        let seqs = snapshots.iter().map(|snapshot| snapshot.seq);
        let later = seqs.filter(|seq| *seq > last.to_u64());
        // A snapshot that is still held would be restored.
        self.own.release_snapshots_above(&dir, last);
        remove_durably(&self.disk, &dir, later).await?;
        self.own.guard().retain_snapshots(&dir, |seq| seq <= last.to_u64());
        Ok(())
    }
}

/// Verifies the chunks of a snapshot that have not been read yet.
fn read_to_end<M: DiskMap>(mut reader: SnapshotReader<M>) -> Result<(), SnapshotError> {
    while reader.next_chunk()?.is_some() {}
    Ok(())
}

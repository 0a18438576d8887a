//! Stages another member's state, a snapshot and the log after it, next to the current state until it is adopted.
//!
//! 1. `begin_state` creates the empty directories of the next generation.
//! 2. `add_state` writes the snapshot in pieces.
//! 3. `end_state` makes the snapshot durable and creates an empty log after it, which receives all further entries.
//! 4. `MemberStore::save` with `adopt` makes it the current state.
//!
//! Invariant: while a state is staged, the current state is not changed and its log is not written.

use std::rc::Rc;

use ids::Zxid;
use output::cause::with_cause;
use runtime::mutex::MutexGuard;
use storage::{Disk, GenerationError, Log, LogOptions, OpenError, SnapshotError, SnapshotWriter, prepare_generation};

use super::{Generations, remove};
use crate::member_store::kept::{self, LOST_HISTORIES_MAX};
use crate::member_store::{Comparison, MemberStoreError, OwnWrites};
use crate::recovery::data_paths::DataPaths;
use crate::snapshot;

/// How far a state has been staged.
pub(super) enum Stage<D: Disk> {
    /// No state is staged, or a step that writes its snapshot is running.
    Empty,
    /// Its snapshot is being written.
    Writing { zxid: Zxid, writer: Box<SnapshotWriter<D>> },
    /// Its snapshot is complete and durable, and new entries go to its log.
    Ready {
        /// The current generation's log. It becomes active again if the staged state is discarded.
        parked: Rc<Log<D>>,
        /// What the snapshot has of the writes in `parked`. It proves nothing until the replica has compared them.
        comparison: Comparison,
    },
}

/// Why a state could not be staged.
#[derive(Debug, thiserror::Error)]
enum StageError {
    #[error(transparent)]
    Generation(#[from] GenerationError),
    /// Files of the previous generation are still there.
    #[error("cannot remove an older generation")]
    Stale,
    #[error(
        "this member already keeps {LOST_HISTORIES_MAX} states with lost writes: move its lost-N directories elsewhere"
    )]
    TooManyLost,
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Open(OpenError),
}

impl<D: Disk> Generations<D> {
    /// Starts staging another member's snapshot at `zxid`, discarding any previously staged state. A failure to write
    /// it is reported by `end_state`.
    ///
    /// # Errors
    /// A sync failed. The process must exit.
    pub async fn begin_state(&self, zxid: Zxid) -> Result<(), MemberStoreError> {
        let sync_guard = self.log.syncing.lock().await;
        self.log.sync_locked(&sync_guard).await?;
        self.drop_staged(&sync_guard).await;
        drop(sync_guard);

        match self.create_snapshot(zxid).await {
            Ok(writer) => {
                let writer = Box::new(writer);
                self.stage.replace(Stage::Writing { zxid, writer });
            }
            Err(error) => tracing::error!("cannot write the leader's state: {}", with_cause(&error)),
        }
        Ok(())
    }

    /// Creates the directories of the next generation, and the snapshot file in them.
    async fn create_snapshot(&self, zxid: Zxid) -> Result<SnapshotWriter<D>, StageError> {
        self.remove_stale().await;
        if !self.stale.borrow().is_empty() {
            return Err(StageError::Stale);
        }
        let lost_histories = self.lost_histories().await;
        if lost_histories.is_ok_and(|count| count >= LOST_HISTORIES_MAX) {
            return Err(StageError::TooManyLost);
        }

        let next = self.next_paths();
        prepare_generation(&self.disk, &next.snapshots()).await?;
        if next.log() != next.snapshots() {
            prepare_generation(&self.disk, &next.log()).await?;
        }
        Ok(SnapshotWriter::create(self.disk.clone(), &next.snapshots(), zxid.to_u64()).await?)
    }

    /// Adds a piece of the snapshot's body. If this fails, or staging was not started, `end_state` reports it.
    pub async fn add_state(&self, bytes: &[u8]) {
        let Stage::Writing { zxid, mut writer } = self.stage.replace(Stage::Empty) else {
            return;
        };
        match writer.write(bytes).await {
            Ok(()) => {
                self.stage.replace(Stage::Writing { zxid, writer });
            }
            Err(error) => {
                tracing::error!("cannot write the leader's state: {}", with_cause(&error));
                writer.abandon().await;
                self.remove_staged_files().await;
            }
        }
    }

    /// Completes the snapshot and directs new entries to an empty log after it. Returns whether the state is now
    /// staged. After `false`, its files are removed and the current state stays in use.
    ///
    /// # Errors
    /// A sync failed. The process must exit.
    pub async fn end_state(&self, metadata: &[u8]) -> Result<bool, MemberStoreError> {
        let Stage::Writing { zxid, writer } = self.stage.replace(Stage::Empty) else {
            return Ok(false);
        };
        let log = match self.finish_snapshot(zxid, *writer, metadata).await {
            Ok(log) => log,
            Err(error) => {
                tracing::error!("cannot write the leader's state: {}", with_cause(&error));
                self.remove_staged_files().await;
                return Ok(false);
            }
        };
        let sync_guard = self.log.syncing.lock().await;
        self.log.sync_locked(&sync_guard).await?;

        let _purging = self.log.purging.lock().await;
        let parked = self.switch(Rc::new(log), &sync_guard);
        let comparison = Comparison::default();
        self.stage.replace(Stage::Ready { parked, comparison });
        Ok(true)
    }

    /// Makes the snapshot durable, and opens an empty log after it.
    async fn finish_snapshot(
        &self,
        zxid: Zxid,
        writer: SnapshotWriter<D>,
        metadata: &[u8],
    ) -> Result<Log<D>, StageError> {
        let options = LogOptions {
            may_create_after_snapshot: true,
            ..self.options.log_at(&self.next_paths())
        };
        let dir = self.next_paths().snapshots();
        let guard = self.own.guard();
        guard.forget(&dir);
        guard.watch(&dir, options.salt);
        let metadata = snapshot::register(&guard, &dir, zxid.to_u64(), metadata);
        writer.finish(&metadata).await?;

        // The log is new, so there is nothing to replay.
        let ignore_record = |_, _: &[u8]| Ok(());
        let ignore_progress = |_done, _total| ();
        let opened = Log::open(
            self.disk.clone(),
            options,
            zxid.to_u64(),
            ignore_record,
            ignore_progress,
        )
        .await;
        let (log, _) = opened.map_err(StageError::Open)?;
        Ok(log)
    }

    /// Returns the writes that the staged state would replace.
    ///
    /// # Panics
    /// If no state is staged.
    pub async fn own_writes(&self) -> OwnWrites {
        OwnWrites::of(&self.parked().expect("a state is staged")).await
    }

    /// Records how the snapshot of the staged state compares with the [`own_writes`](Generations::own_writes).
    pub fn set_comparison(&self, new: Comparison) {
        if let Stage::Ready { comparison, .. } = &mut *self.stage.borrow_mut() {
            *comparison = new;
        }
    }

    /// Records that a leader has asked to truncate committed transactions of the log that ends at `last`.
    pub(crate) fn on_refused_truncation(&self, last: Zxid) {
        self.refused_truncation.set(Some(last));
    }

    /// Marks the current generation (`kept`), unless the staged state is known to have all of its writes. The staged
    /// log must be durable.
    pub(crate) async fn mark_if_needed(&self) -> Result<(), MemberStoreError> {
        let comparison = match &mut *self.stage.borrow_mut() {
            Stage::Ready { comparison, .. } => std::mem::take(comparison),
            _ => panic!("a state must be completely staged before it is adopted"),
        };
        let evidence = comparison.with_log(&self.log.log()).await;
        match evidence.reason_to_keep(self.refused_truncation.take(), self.is_damaged()) {
            Some(reason) => kept::mark(&self.disk, &self.paths(), reason, evidence.last()).await,
            None => Ok(()),
        }
    }

    /// Returns whether a state is staged, completely or in part.
    pub(crate) fn is_staging(&self) -> bool {
        !matches!(*self.stage.borrow(), Stage::Empty)
    }

    /// Returns the paths and the log of the current generation, and then those of the staged one if it has a log.
    pub(crate) fn with_logs(&self) -> Vec<(DataPaths, Rc<Log<D>>)> {
        match self.parked() {
            Some(parked) => vec![(self.paths(), parked), (self.next_paths(), self.log.log())],
            None => vec![(self.paths(), self.log.log())],
        }
    }

    fn parked(&self) -> Option<Rc<Log<D>>> {
        match &*self.stage.borrow() {
            Stage::Ready { parked, .. } => Some(Rc::clone(parked)),
            Stage::Empty | Stage::Writing { .. } => None,
        }
    }

    /// Discards the staged state, if any. New entries go to the current state's log again.
    pub(super) async fn drop_staged(&self, sync_guard: &MutexGuard<'_>) {
        match self.stage.replace(Stage::Empty) {
            Stage::Empty => return,
            Stage::Writing { writer, .. } => writer.abandon().await,
            Stage::Ready { parked, .. } => drop(self.switch(parked, sync_guard)),
        }
        self.remove_staged_files().await;
    }

    /// Returns the paths of the generation in which a state is staged.
    fn next_paths(&self) -> DataPaths {
        self.paths().with_generation(self.registered() + 1)
    }

    /// Removes the staged files. Any that remain are removed when another state is staged, or at the next start.
    async fn remove_staged_files(&self) {
        if let Err(error) = remove(&self.disk, &self.next_paths()).await {
            tracing::warn!("cannot remove a state that was not adopted: {}", with_cause(&error));
        }
    }
}

//! The disk operations of an ensemble member: saving epochs, reading the log back, truncating it, and adopting a
//! leader's state.
//!
//! This is plain async code over any [`Disk`], so both the log role and the simulator can run it. After `open`, the
//! operations `save`, `truncate`, `begin_state` to `end_state`, and `reload` run one at a time, in the order requested.
//! `locate` and `read` run concurrently with everything else.
//!
//! A *generation* is one complete state on disk: a log and its snapshots. The *register* is a small file, replaced
//! atomically, that holds the epochs and the number of the current generation. A leader's state is first *staged*, that
//! is, written as the next generation, and is *adopted* when the register names that generation.
//!
//! Invariant: a single write to the register changes both the epochs and the generation, and only after the data that
//! they refer to is durable. A crash therefore leaves either the old epochs with the old state, or the new epochs with
//! the new state.
//!
//! Appending and syncing belong to `ServerLog` and continue between these operations. An operation that needs exclusive
//! access locks the mutexes of `ServerLog`.

mod base_dirs;
mod contents;
mod damaged;
mod kept;
mod members;
mod needed;
mod own_snapshots;
mod own_writes;
mod reached;
mod reading;
mod replacing;
mod restoring;
mod stage;
mod tails;
#[cfg(test)]
mod tests;
mod texts;
mod truncate;

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use ids::Zxid;
use output::cause::with_cause;
use process::error::RunError;
use runtime::mutex::{Mutex, MutexGuard};
use storage::held::HeldFiles;
use storage::{Disk, Log, Register, RegisterError, SyncError, remove_generation};
use tree::tree::Tree;
use zab::outbox::Epochs;

use crate::recovery::data_paths::{DataPaths, EMPTY_GENERATION};
use crate::recovery::epochs::{EpochRecord, open_register};
use crate::recovery::generation::{self, Generation, RecoveryStats, StoreOptions};
use crate::recovery::identity::IdentityFile;
use crate::server_log::ServerLog;
use base_dirs::BaseDirs;
use contents::Contents;
use members::KnownLists;
use reading::Readers;
use restoring::Restoration;
use stage::Staged;
use texts::KeptTexts;

pub(super) use members::peek_members;
pub use own_writes::{Comparison, OwnWrites};
pub use reading::BACKUP_LINK;
pub use replacing::Replacement;
pub use restoring::FileStatus;
pub use truncate::Truncation;

/// How long lengthy operations sleep to let other tasks run.
const YIELD_PAUSE: Duration = Duration::from_micros(1);

/// A member's durable state: its log, snapshots and epochs. Runs one operation at a time, except for reads.
pub struct MemberStore<D: Disk> {
    disk: D,
    /// The paths of the state in use: the current generation, or the empty one if that cannot be read.
    paths: RefCell<DataPaths>,
    options: StoreOptions,
    log: Rc<ServerLog<D>>,
    /// The file that stores the epochs and the generation. `None` if it does not exist yet: the first save creates it.
    register: RefCell<Option<Rc<Register<D>>>>,
    /// The epochs and the generation that the register holds, or will hold after the first save.
    record: Cell<EpochRecord>,
    /// Whether the files of the register's generation are damaged.
    is_damaged: Cell<bool>,
    lists: RefCell<KnownLists>,
    /// The file in which the store records the durable end of the log (see `reached`). `None` before `keep_identity` is
    /// called, and while the file is being written.
    identity: RefCell<Option<IdentityFile<D>>>,
    /// Held while `identity` is written, and during a truncation.
    recording: Mutex,
    /// A state received from another member, stored next to the current one.
    staged: RefCell<Option<Staged<D>>>,
    /// The current generation's log, which is kept here while new entries go to the staged state's log. Nothing is
    /// written to it, and it becomes active again if the staged state is discarded.
    parked: RefCell<Option<Rc<Log<D>>>>,
    /// What the staged snapshot has of the current generation's writes, once the replica has compared them.
    comparison: Cell<Option<Comparison>>,
    /// The end of the log when a leader last asked to truncate committed transactions, until its state is adopted.
    refused_truncation: Cell<Option<Zxid>>,
    /// Generations that still have to be removed. Unless a removal fails, these are at most the previous generation and
    /// [`EMPTY_GENERATION`].
    stale: RefCell<Vec<u64>>,
    /// Held while stale generations are removed.
    removing: Mutex,
    readers: Readers<D>,
    /// The needed files other than segments, which the logs hold themselves.
    held: HeldFiles,
    contents: Contents,
    texts: KeptTexts,
    bases: BaseDirs,
    restoration: Restoration,
}

/// A snapshot file of the current generation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SnapshotEntry {
    /// The last zxid that the snapshot contains.
    seq: u64,
    len: u64,
}

/// A failure of the [`MemberStore`] after which the server cannot continue.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MemberStoreError {
    /// A sync failed, so it is unknown how much of the log is durable.
    #[error(transparent)]
    Sync(#[from] SyncError),
    /// Saving the register failed, so it is unknown which epochs are durable.
    #[error(transparent)]
    Register(RegisterError),
    /// Saving the identity failed, so it is unknown which end of the log it records.
    #[error(transparent)]
    Identity(RunError),
    /// Saving the committed member list failed, so it is unknown which list is durable.
    #[error("cannot save the member list in {path}")]
    Members {
        /// The file.
        path: PathBuf,
        /// The error from the operating system.
        source: io::Error,
    },
    /// Adopting the leader's state would destroy the last copy of committed writes.
    #[error("the leader lacks committed writes, and {path} cannot be created to keep them")]
    Keep {
        /// The directory.
        path: PathBuf,
        /// The error from the operating system.
        source: io::Error,
    },
    /// The state on disk could not be loaded again.
    #[error(
        "cannot reload the state from disk. First start this member again, which heals damaged files. The cause: {0}"
    )]
    Reload(#[source] RunError),
}

impl<D: Disk> MemberStore<D>
where
    D::Map: Send,
{
    /// Loads the state from disk. The caller must hold the directory locks.
    ///
    /// # Errors
    /// If no tree can be built from the files, or the epochs cannot be read.
    pub async fn open(
        disk: D,
        paths: DataPaths,
        options: StoreOptions,
    ) -> Result<(MemberStore<D>, Tree, RecoveryStats), RunError> {
        MemberStore::open_generation(disk, paths, options, None).await
    }

    /// Loads the epochs, and the state of the generation that the register names. If `generation_override` is set,
    /// that generation is loaded instead.
    async fn open_generation(
        disk: D,
        paths: DataPaths,
        options: StoreOptions,
        generation_override: Option<u64>,
    ) -> Result<(MemberStore<D>, Tree, RecoveryStats), RunError> {
        let SavedEpochs { register, record } = open_and_repair_register(&disk, &paths).await?;
        let paths = paths.with_generation(record.map_or(0, |record| record.generation));
        let stale = remove_leftovers(&disk, &paths).await;

        let paths = paths.with_generation(generation_override.unwrap_or(paths.generation));
        let Generation {
            tree,
            log,
            stats,
            committed_members,
            snapshots,
        } = generation::read(&disk, &paths, &options).await?;
        let record = record.unwrap_or(EpochRecord::first(tree.last_zxid(), tree.digest()));

        let store = MemberStore {
            disk,
            paths: RefCell::new(paths),
            options,
            log: Rc::new(ServerLog::new(log)),
            register: RefCell::new(register.map(Rc::new)),
            record: Cell::new(record),
            is_damaged: Cell::new(false),
            lists: RefCell::new(KnownLists::new(committed_members)),
            identity: RefCell::default(),
            recording: Mutex::default(),
            staged: RefCell::default(),
            parked: RefCell::default(),
            comparison: Cell::default(),
            refused_truncation: Cell::default(),
            stale: RefCell::new(stale),
            removing: Mutex::default(),
            readers: Readers::default(),
            held: HeldFiles::default(),
            contents: Contents::default(),
            texts: KeptTexts::default(),
            bases: BaseDirs::default(),
            restoration: Restoration::new(snapshots),
        };
        Ok((store, tree, stats))
    }

    /// Returns the log. The underlying log is replaced when a state is staged, adopted or reloaded.
    pub fn log(&self) -> &Rc<ServerLog<D>> {
        &self.log
    }

    /// Returns the epochs that this member has promised.
    pub fn epochs(&self) -> Epochs {
        self.record.get().epochs
    }

    /// Returns the paths of the current generation.
    pub fn paths(&self) -> DataPaths {
        self.paths.borrow().clone()
    }

    /// Syncs the log, then saves the epochs.
    ///
    /// If `adopt` is set, the same write makes the staged state the current one, and the new snapshot directory is
    /// returned. The caller should then call [`remove_stale`](MemberStore::remove_stale).
    ///
    /// # Errors
    /// The epochs and the current generation on disk are unknown. The process must exit.
    ///
    /// # Panics
    /// If `adopt` is set and no state is staged.
    pub async fn save(&self, epochs: Epochs, adopt: bool) -> Result<Option<PathBuf>, MemberStoreError> {
        self.log.sync().await?;
        let old_generation = self.record.get().generation;
        assert!(
            !adopt || self.is_staged(),
            "a state must be completely staged before it is adopted"
        );

        if adopt {
            self.mark_if_needed().await?;
        }
        let generation = if adopt { old_generation + 1 } else { old_generation };
        let record = EpochRecord { epochs, generation };
        let write = async {
            let register = self.open_or_create_register().await?;
            register
                .save(&record.encode())
                .await
                .map_err(MemberStoreError::Register)
        };
        self.contents.change(&self.paths().register(), write).await?;
        self.record.set(record);

        if !adopt {
            return Ok(None);
        }
        self.replace_generation(old_generation, generation).await;
        Ok(Some(self.paths.borrow().snapshots()))
    }

    /// Like [`save`](MemberStore::save), but never adopts a staged state.
    ///
    /// # Errors
    /// The same as for `save`.
    pub async fn save_epochs(&self, epochs: Epochs) -> Result<(), MemberStoreError> {
        self.save(epochs, false).await?;
        Ok(())
    }

    /// Makes the staged generation the one in use, once the register names it, and marks the old one for removal.
    async fn replace_generation(&self, old_generation: u64, new_generation: u64) {
        self.staged.take();
        self.parked.take();
        self.guard().forget(&self.paths().snapshots());
        let used_generation = std::mem::replace(&mut self.paths.borrow_mut().generation, new_generation);
        tracing::info!(generation = new_generation, "adopted the leader's state");

        let was_damaged = self.is_damaged.replace(false);
        if was_damaged {
            self.set_aside(old_generation).await;
        }
        self.stale.borrow_mut().push(old_generation);
        if used_generation != old_generation {
            // A member that started with damaged files has used the empty generation.
            self.stale.borrow_mut().push(used_generation);
        }
    }

    /// Returns the register of the epochs, and creates it on first use.
    async fn open_or_create_register(&self) -> Result<Rc<Register<D>>, MemberStoreError> {
        let open = self.register.borrow().clone();
        if let Some(register) = open {
            return Ok(register);
        }

        let path = self.paths.borrow().register();
        let (register, _) = Register::open(&self.disk, &path)
            .await
            .map_err(MemberStoreError::Register)?;
        let register = Rc::new(register);
        self.register.replace(Some(Rc::clone(&register)));
        Ok(register)
    }

    /// Discards any staged state and loads the current state from disk, as at startup.
    ///
    /// # Errors
    /// The state cannot be loaded, or a sync failed. The process must exit.
    pub async fn reload(&self) -> Result<Tree, MemberStoreError> {
        let sync_guard = self.log.syncing.lock().await;
        self.log.sync_locked(&sync_guard).await?;
        let _purging = self.log.purging.lock().await;
        self.drop_staged(&sync_guard).await;
        // Only one log at a time may create segments in a directory.
        let _preparing = self.log.stop_preparing().await;
        self.readers.clear();
        let paths = self.paths();
        let Generation { tree, log, .. } = generation::read(&self.disk, &paths, &self.options)
            .await
            .map_err(MemberStoreError::Reload)?;
        self.switch(Rc::new(log), &sync_guard);
        Ok(tree)
    }

    /// Removes generations that have been replaced. A failed removal is retried before another state is staged, and at
    /// the next start.
    pub async fn remove_stale(&self) {
        let _removing = self.removing.lock().await;
        let stale = self.stale.borrow().clone();
        for generation in stale {
            match remove(&self.disk, &self.paths().with_generation(generation)).await {
                Ok(()) => self.stale.borrow_mut().retain(|&other| other != generation),
                Err(error) => tracing::warn!(
                    generation,
                    "cannot remove a replaced generation: {}",
                    with_cause(&error)
                ),
            }
        }
    }

    /// Returns the snapshots of the current generation, newest first.
    async fn snapshots(&self) -> io::Result<Vec<SnapshotEntry>> {
        let dir = self.paths.borrow().snapshots();
        let mut snapshots = Vec::new();
        for entry in self.disk.list(&dir).await? {
            if let Some(seq) = storage::snapshot::seq_of(&entry.name) {
                snapshots.push(SnapshotEntry { seq, len: entry.len });
            }
        }
        snapshots.sort_unstable_by_key(|&snapshot| Reverse(snapshot));
        Ok(snapshots)
    }

    /// Directs new entries and reads to `log`, and returns the previous log.
    fn switch(&self, log: Rc<Log<D>>, sync_guard: &MutexGuard<'_>) -> Rc<Log<D>> {
        self.readers.clear();
        self.log.switch(log, sync_guard)
    }
}

/// The register and its value, as found at startup.
struct SavedEpochs<D: Disk> {
    /// `None` if this server has never been a member.
    register: Option<Register<D>>,
    /// `None` if there is no register, or if it has no value yet.
    record: Option<EpochRecord>,
}

/// Opens the register of the epochs, if it exists, and rewrites a damaged slot.
async fn open_and_repair_register<D: Disk>(disk: &D, paths: &DataPaths) -> Result<SavedEpochs<D>, RunError> {
    let opened = open_register(disk, paths)
        .await
        .map_err(|error| RunError::Recovery(error.into()))?;
    let Some((register, record)) = opened else {
        return Ok(SavedEpochs {
            register: None,
            record: None,
        });
    };

    register
        .restore_redundancy()
        .await
        .map_err(|error| RunError::Recovery(error.into()))?;
    Ok(SavedEpochs {
        register: Some(register),
        record,
    })
}

/// Removes the generations that a crash may have left next to the current one, and returns those that remain.
async fn remove_leftovers<D: Disk>(disk: &D, current: &DataPaths) -> Vec<u64> {
    let mut leftovers = vec![current.generation + 1, EMPTY_GENERATION];
    if let Some(previous) = current.generation.checked_sub(1) {
        leftovers.insert(0, previous);
    }

    let mut remaining = Vec::new();
    for generation in leftovers {
        if let Err(error) = remove(disk, &current.with_generation(generation)).await {
            tracing::warn!(
                generation,
                "cannot remove a leftover generation: {}",
                with_cause(&error)
            );
            remaining.push(generation);
        }
    }
    remaining
}

/// Removes a generation durably, or moves it aside if it is marked (`kept`). Succeeds if it does not exist.
async fn remove<D: Disk>(disk: &D, paths: &DataPaths) -> Result<(), storage::GenerationError> {
    kept::move_if_marked(disk, paths).await?;

    // The snapshots and the log may share a directory.
    let mut dirs = vec![paths.snapshots(), paths.log()];
    dirs.dedup();
    for dir in &dirs {
        let listing = disk.list(dir).await;
        if listing.is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
            continue;
        }

        remove_generation(disk, dir).await?;
        let parent = dir.parent().unwrap_or(Path::new("/"));
        let fail = |source| storage::GenerationError {
            action: "sync the directory",
            path: parent.to_owned(),
            source,
        };
        disk.sync_dir(parent).await.map_err(fail)?;
    }
    Ok(())
}

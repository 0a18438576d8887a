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
//!
//! The store only orders the steps that involve several of its parts. Each part owns its state: [`Generations`], the
//! register (`epoch_file`), the recorded end of the log (`reached`), the held files (`own_files`) and [`FileWatch`].

mod base_dirs;
mod epoch_file;
mod generations;
mod kept;
mod members;
mod needed;
mod own_files;
mod own_writes;
mod reached;
mod reading;
mod restoring;
mod tails;
#[cfg(test)]
mod tests;
mod texts;
mod truncate;

use std::cell::{Cell, RefCell};
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use ids::Zxid;
use probe::Probe;
use process::error::RunError;
use runtime::mutex::MutexGuard;
use storage::{Disk, RegisterError, SyncError};
use tree::tree::Tree;
use zab::message::LinkId;
use zab::outbox::Epochs;
use zab::sync::LogLookup;

use crate::recovery::data_paths::{DataPaths, EMPTY_GENERATION};
use crate::recovery::epochs::EpochRecord;
use crate::recovery::generation::{self, Generation, RecoveryStats, StoreOptions};
use crate::recovery::identity::{IdentityFile, LogId};
use crate::recovery::load_error::LoadError;
use crate::recovery::stamp;
use crate::server_log::ServerLog;
use epoch_file::EpochFile;
use members::KnownLists;
use own_files::OwnFiles;
use reached::LogEnd;
use reading::Entries;

pub use generations::Generations;
pub use kept::LOST_HISTORIES_MAX;
pub(super) use members::peek_members;
pub use own_writes::{Comparison, OwnWrites};
pub use reading::BACKUP_LINK;
pub use restoring::{ChangeMarks, FileStatus, FileWatch, Replacement};
pub use truncate::Truncation;

/// How long lengthy operations sleep to let other tasks run.
const YIELD_PAUSE: Duration = Duration::from_micros(1);

/// A member's durable state: its log, snapshots and epochs. Runs one operation at a time, except for reads.
pub struct MemberStore<D: Disk> {
    disk: D,
    options: StoreOptions,
    generations: Rc<Generations<D>>,
    epochs: Rc<EpochFile<D>>,
    log_end: Rc<LogEnd<D>>,
    lists: RefCell<KnownLists>,
    own: Rc<OwnFiles<D>>,
    files: FileWatch<D>,
    /// Whether the files were a copy when they were opened, and no leader's history has been adopted since.
    is_copy: Cell<bool>,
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

impl<D: Disk> MemberStore<D> {
    /// Loads the state from disk. The caller must hold the directory locks.
    ///
    /// # Errors
    /// If no tree can be built from the files, or the epochs cannot be read.
    pub async fn open(
        disk: D,
        paths: DataPaths,
        options: StoreOptions,
    ) -> Result<(MemberStore<D>, Tree, RecoveryStats), LoadError> {
        MemberStore::open_generation(disk, paths, options, None).await
    }

    /// Like [`open`](MemberStore::open), but loads only the epochs. The state is empty, and must not be appended to.
    ///
    /// # Errors
    /// If the epochs cannot be read, or an empty log cannot be created.
    pub(crate) async fn open_damaged(
        disk: D,
        paths: DataPaths,
        options: StoreOptions,
    ) -> Result<(MemberStore<D>, Tree, RecoveryStats), LoadError> {
        let opened = MemberStore::open_generation(disk, paths, options, Some(EMPTY_GENERATION)).await?;
        Probe::MemberStartsDamaged.reach();
        Ok(opened)
    }

    /// Loads the epochs, and the state of the generation that the register names. If `generation_override` is set,
    /// that generation is loaded instead.
    async fn open_generation(
        disk: D,
        paths: DataPaths,
        options: StoreOptions,
        generation_override: Option<u64>,
    ) -> Result<(MemberStore<D>, Tree, RecoveryStats), LoadError> {
        let (register, record) = epoch_file::open_and_repair(&disk, &paths).await?;
        let paths = paths.with_generation(record.map_or(0, |record| record.generation));
        let stale = generations::remove_leftovers(&disk, &paths).await;

        let paths = paths.with_generation(generation_override.unwrap_or(paths.generation));
        let Generation {
            tree,
            log,
            stats,
            committed_members,
            snapshots,
        } = generation::read(&disk, &paths, &options).await?;
        let record = record.unwrap_or(EpochRecord::first(tree.last_zxid(), tree.digest()));

        let is_copy = Cell::new(stamp::is_copied(&disk, &paths));
        let own = Rc::new(OwnFiles::new(disk.clone(), snapshots));
        let epochs = Rc::new(EpochFile::new(paths.register(), register, record.epochs));
        let log_end = Rc::new(LogEnd::new(disk.clone(), paths.identity()));
        let generations = Rc::new(Generations::new(
            disk.clone(),
            options.clone(),
            Rc::clone(&own),
            log,
            paths,
            record.generation,
            stale,
        ));
        let files = FileWatch::new(
            disk.clone(),
            Rc::clone(&generations),
            Rc::clone(&own),
            Rc::clone(&epochs),
            Rc::clone(&log_end),
        );
        let store = MemberStore {
            disk,
            options,
            generations,
            epochs,
            log_end,
            lists: RefCell::new(KnownLists::new(committed_members)),
            is_copy,
            own,
            files,
        };
        Ok((store, tree, stats))
    }

    /// Returns the log. The underlying log is replaced when a state is staged, adopted or reloaded.
    pub fn log(&self) -> &Rc<ServerLog<D>> {
        self.generations.log()
    }

    /// Returns the epochs that this member has promised.
    pub fn epochs(&self) -> Epochs {
        self.epochs.epochs()
    }

    /// Returns the paths of the current generation.
    pub fn paths(&self) -> DataPaths {
        self.generations.paths()
    }

    /// Returns whether the current generation is damaged.
    pub fn is_damaged(&self) -> bool {
        self.generations.is_damaged()
    }

    /// Returns the part that stages, reloads and removes states.
    pub fn generations(&self) -> &Generations<D> {
        &self.generations
    }

    /// Returns the part that restores the files that another program removes.
    pub fn files(&self) -> &FileWatch<D> {
        &self.files
    }

    /// Finds the last zxid in the log at or below `zxid`, and the first one above it. Also reports whether the log
    /// after `zxid` is so long that a snapshot is cheaper to send.
    pub async fn locate(&self, zxid: Zxid) -> LogLookup {
        let snapshot_len = async || Some(self.generations.snapshots().await.ok()?.first()?.len);
        self.generations.readers().locate(zxid, snapshot_len).await
    }

    /// Returns the entries after `after`, up to and including `upto`. The result is limited to `part_max_bytes`, but
    /// has at least one entry if any is available.
    ///
    /// Returns `None` if the log no longer reaches back that far, cannot be read there, or was truncated or replaced
    /// during the call.
    pub async fn read(&self, link: LinkId, after: Zxid, upto: Zxid) -> Option<Entries> {
        self.generations.readers().read(link, after, upto).await
    }

    /// Syncs the log, then saves the epochs.
    ///
    /// If `adopt` is set, the same write makes the staged state the current one, and the new snapshot directory is
    /// returned. The caller should then call [`remove_stale`](Generations::remove_stale).
    ///
    /// # Errors
    /// The epochs and the current generation on disk are unknown. The process must exit.
    ///
    /// # Panics
    /// If `adopt` is set and no state is staged.
    pub async fn save(&self, epochs: Epochs, adopt: bool) -> Result<Option<PathBuf>, MemberStoreError> {
        self.log().sync().await?;
        if adopt {
            self.generations.mark_if_needed().await?;
        }
        let generation = self.generations.registered() + u64::from(adopt);
        let saved = self
            .epochs
            .save(&self.disk, &self.own, EpochRecord { epochs, generation })
            .await;
        saved.map_err(MemberStoreError::Register)?;
        if epochs.are_adopted() && self.is_copy.take() {
            stamp::write(&self.disk, &self.paths()).await;
        }

        if !adopt {
            return Ok(None);
        }
        self.generations.adopt().await;
        self.files.on_adopted();
        Ok(Some(self.paths().snapshots()))
    }

    /// Like [`save`](MemberStore::save), but never adopts a staged state.
    ///
    /// # Errors
    /// The same as for `save`.
    pub async fn save_epochs(&self, epochs: Epochs) -> Result<(), MemberStoreError> {
        self.save(epochs, false).await?;
        Ok(())
    }

    /// Makes this the store of a server, which records the end of its log in `identity`.
    pub(crate) fn keep_identity(&self, identity: IdentityFile<D>) {
        self.log_end.keep(identity);
    }

    /// Renews the stamp of a server that stops, so that a copy from this run is noticed if it overwrites the files.
    pub async fn renew_stamp(&self) {
        if !self.is_copy.get() {
            stamp::write(&self.disk, &self.paths()).await;
        }
    }

    /// Records the durable end of the log, if that has changed and the disk has space.
    ///
    /// # Errors
    /// The disk has failed. The process must exit.
    pub async fn record_durable_end(&self) -> Result<(), RunError> {
        let recording = self.log_end.lock().await;
        // The recorded zxid must describe the log of the generation that the register names. A damaged member uses an
        // empty log instead, and a member with a staged state uses that state's log.
        if self.generations.awaits_adoption() || !self.log_end.may_record(self.epochs.exists()) {
            return Ok(());
        }
        let durable_end = Zxid::from_u64(self.log().log().stable_seq());
        match self.record_reached(durable_end, &recording).await {
            // The older record is still true, and the next call tries again.
            Err(error) if error.is_out_of_space() => Ok(()),
            recorded => recorded,
        }
    }

    /// Records that the current generation's log reaches `reached`.
    async fn record_reached(&self, reached: Zxid, recording: &MutexGuard<'_>) -> Result<(), RunError> {
        let paths = self.paths();
        let current = LogId {
            generation: paths.generation,
            salt: self.options.log_at(&paths).salt,
        };
        self.log_end.record(current, reached, &self.own, recording).await
    }
}

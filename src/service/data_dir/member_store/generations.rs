//! The states on disk: the generation that is in use, the one that is staged (`stage`), and those that were replaced.
//!
//! A member whose state is damaged uses [`EMPTY_GENERATION`] until it adopts a leader's.
//!
//! Invariant: the generation that the register names is unchanged while it is damaged or another is staged. A restart
//! therefore finds the damage again, and `repair` can still use the files if no other member has the data.

mod stage;

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::io;
use std::path::Path;
use std::rc::Rc;

use ids::Zxid;
use output::cause::with_cause;
use runtime::mutex::{Mutex, MutexGuard};
use storage::{Disk, Log, remove_generation};
use tree::tree::Tree;

use super::own_files::OwnFiles;
use super::reading::Readers;
use super::{MemberStoreError, kept};
use crate::recovery::data_paths::{DataPaths, EMPTY_GENERATION};
use crate::recovery::generation::{self, Generation, StoreOptions};
use crate::server_log::ServerLog;
use stage::Stage;

/// The generations of a store, and the log that receives new entries.
pub struct Generations<D: Disk> {
    disk: D,
    options: StoreOptions,
    own: Rc<OwnFiles<D>>,
    log: Rc<ServerLog<D>>,
    readers: Readers<D>,
    /// The paths of the state in use: the registered generation, or the empty one if that cannot be read.
    paths: RefCell<DataPaths>,
    /// The generation that the register names.
    registered: Cell<u64>,
    /// Whether the files of that generation are damaged.
    is_damaged: Cell<bool>,
    stage: RefCell<Stage<D>>,
    /// The end of the log when a leader last asked to truncate committed transactions, until a state is adopted. It
    /// outlasts any staged state that is discarded.
    refused_truncation: Cell<Option<Zxid>>,
    /// Generations that still have to be removed. Unless a removal fails, these are at most the previous generation and
    /// [`EMPTY_GENERATION`].
    stale: RefCell<Vec<u64>>,
    /// Held while stale generations are removed.
    removing: Mutex,
}

/// A snapshot file of the current generation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SnapshotEntry {
    /// The last zxid that the snapshot contains.
    pub seq: u64,
    pub len: u64,
}

impl<D: Disk> Generations<D> {
    /// Begins with the state in `paths` and its `log`, while the register names the generation `registered`.
    pub(super) fn new(
        disk: D,
        options: StoreOptions,
        own: Rc<OwnFiles<D>>,
        log: Log<D>,
        paths: DataPaths,
        registered: u64,
        stale: Vec<u64>,
    ) -> Generations<D> {
        let log = Rc::new(ServerLog::new(log));
        Generations {
            readers: Readers::new(disk.clone(), Rc::clone(&log), &options),
            disk,
            options,
            own,
            log,
            is_damaged: Cell::new(paths.generation != registered),
            paths: RefCell::new(paths),
            registered: Cell::new(registered),
            stage: RefCell::new(Stage::Empty),
            refused_truncation: Cell::default(),
            stale: RefCell::new(stale),
            removing: Mutex::default(),
        }
    }

    /// Returns the log that receives new entries.
    pub(super) fn log(&self) -> &Rc<ServerLog<D>> {
        &self.log
    }

    /// Returns the readers of that log.
    pub(super) fn readers(&self) -> &Readers<D> {
        &self.readers
    }

    /// Returns the paths of the generation in use.
    pub(super) fn paths(&self) -> DataPaths {
        self.paths.borrow().clone()
    }

    /// Returns the generation that the register names.
    pub(super) fn registered(&self) -> u64 {
        self.registered.get()
    }

    /// Returns whether the files of the registered generation are damaged.
    pub(super) fn is_damaged(&self) -> bool {
        self.is_damaged.get()
    }

    /// Records that the current generation is damaged, so that its files are kept when it is replaced.
    pub fn mark_damaged(&self) {
        self.is_damaged.set(true);
    }

    /// Returns whether the current generation is damaged, or another one is staged.
    pub(super) fn awaits_adoption(&self) -> bool {
        self.is_damaged() || self.is_staging()
    }

    /// Returns how many states are kept because they have committed writes that a leader lacked.
    ///
    /// # Errors
    /// If a directory cannot be listed.
    pub async fn lost_histories(&self) -> io::Result<usize> {
        kept::lost_histories(&self.disk, &self.paths()).await
    }

    /// Makes the staged generation the one in use, once the register names it, and marks the old one for removal.
    pub(super) async fn adopt(&self) {
        let old_generation = self.registered.get();
        let new_generation = old_generation + 1;
        self.registered.set(new_generation);
        self.stage.replace(Stage::Empty);
        self.own.guard().forget(&self.paths().snapshots());
        let used_generation = std::mem::replace(&mut self.paths.borrow_mut().generation, new_generation);
        tracing::info!(generation = new_generation, "adopted the leader's state");

        let was_damaged = self.is_damaged.replace(false);
        if was_damaged {
            kept::set_damaged_aside(&self.disk, &self.paths().with_generation(old_generation)).await;
        }
        self.stale.borrow_mut().push(old_generation);
        if used_generation != old_generation {
            // A member that started with damaged files has used the empty generation.
            self.stale.borrow_mut().push(used_generation);
        }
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
            .map_err(|error| MemberStoreError::Reload(error.into()))?;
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
    pub(super) async fn snapshots(&self) -> io::Result<Vec<SnapshotEntry>> {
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

/// Removes the generations that a crash may have left next to the current one, and returns those that remain.
pub(super) async fn remove_leftovers<D: Disk>(disk: &D, current: &DataPaths) -> Vec<u64> {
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

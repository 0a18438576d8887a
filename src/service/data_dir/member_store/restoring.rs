//! Restores the needed files that another program has removed or replaced, and sets aside those that it has added.
//!
//! 1. Stop syncing the log, so that nothing more is acknowledged.
//! 2. Lock and create the directories again.
//! 3. Copy each file back from the descriptor that holds it (`storage::held`), and write to the copy from then on.
//!    A small file is written from memory instead, which also repairs one that was overwritten.
//! 4. Search again, and resume syncing when everything is in place.
//!
//! Invariant: the restored files are equal to the lost ones, including what was written to those after their removal.
//! The server therefore keeps its generation, its promises and its uncommitted transactions, and needs no other member.
//!
//! A snapshot or segment that cannot be copied is replaced instead (`replacing`).

mod replacing;

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use output::cause::with_cause;
use runtime::mutex::Mutex;
use shared::file_guard::FileGuard;
use storage::Disk;
use storage::disk::ChangeMark;
use storage::held::{COPY_NAME, RestoreError, set_aside};

use super::epoch_file::EpochFile;
use super::generations::Generations;
use super::needed::{Kind, NeededFile, NeededFiles};
use super::own_files::OwnFiles;
use super::reached::LogEnd;
use super::texts::KeptTexts;
use crate::recovery::stamp;

pub use replacing::Replacement;

/// The polling interval of a task that waits for a [`Replacement`].
const REPLACEMENT_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The delay before a failed restoration is retried. It is short, because a removal that is still in progress makes an
/// attempt fail too.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Whether the needed files are in place.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum FileStatus {
    /// No loss is known that a copy can repair.
    #[default]
    InPlace,
    /// Files are being restored.
    Restoring,
    /// An attempt to restore them has failed, and the next has not begun.
    Failed,
}

/// The state of the examined files at one time. If two are equal, a search would find nothing new.
#[derive(PartialEq, Eq, Debug)]
pub struct ChangeMarks {
    /// The mark of each path, or `None` if nothing has that name.
    pub marks: Vec<Option<ChangeMark>>,
}

/// Keeps the files of a running server in place. Its locks come before those of the log, in the order of the fields.
pub struct FileWatch<D: Disk> {
    disk: D,
    generations: Rc<Generations<D>>,
    own: Rc<OwnFiles<D>>,
    epochs: Rc<EpochFile<D>>,
    log_end: Rc<LogEnd<D>>,
    needed: NeededFiles<D>,
    texts: KeptTexts,
    /// Held while lost files are searched for or restored, and during [`FileWatch::change_files`].
    searching: Mutex,
    /// Held from before a restoration locks `syncing`. That mutex is not fair, so a busy log would never release it.
    pausing: Mutex,
    status: Cell<FileStatus>,
    /// What has to replace the lost files that cannot be restored, if there are any.
    replacement: Cell<Option<Replacement>>,
}

impl<D: Disk> FileWatch<D> {
    /// Creates a watch over the files of these parts of a store.
    pub(super) fn new(
        disk: D,
        generations: Rc<Generations<D>>,
        own: Rc<OwnFiles<D>>,
        epochs: Rc<EpochFile<D>>,
        log_end: Rc<LogEnd<D>>,
    ) -> FileWatch<D> {
        FileWatch {
            needed: NeededFiles::new(
                disk.clone(),
                Rc::clone(&generations),
                Rc::clone(&own),
                Rc::clone(&epochs),
            ),
            disk,
            generations,
            own,
            epochs,
            log_end,
            texts: KeptTexts::default(),
            searching: Mutex::default(),
            pausing: Mutex::default(),
            status: Cell::default(),
            replacement: Cell::default(),
        }
    }

    /// Registers the snapshots that recovery has found with `guard`, and uses that from now on. Call this before any
    /// operation of a running server.
    pub fn share_snapshots(&self, guard: Arc<FileGuard>) {
        let dir = self.generations.paths().snapshots();
        self.own.share_snapshots(guard, &dir, &self.generations.log().log());
    }

    /// Holds the newest snapshot instead of older ones, whose removal would free no space while they are open. It does
    /// not wait for a restoration, which may need that space. The caller must keep truncations from running meanwhile.
    pub async fn release_old_snapshots(&self) {
        let (paths, log) = self.generations.with_logs().swap_remove(0);
        self.own.release_old_snapshots(&paths.snapshots(), &log).await;
    }

    /// Sets the times of the needed files and directories to the present, so that a job that removes old files spares
    /// them.
    pub async fn touch_files(&self) {
        self.needed.touch().await;
    }

    /// Returns the marks of what [`restore_files`](FileWatch::restore_files) examines, or `None` if they are unknown.
    pub async fn change_marks(&self) -> Option<ChangeMarks> {
        let mut paths = self.needed.paths();
        paths.extend(self.texts.paths());
        let marks = self.disk.change_marks(paths).await.ok()?;
        Some(ChangeMarks { marks })
    }

    /// Records the directories and holds the files, for [`restore_files`](FileWatch::restore_files). Also removes the
    /// copy that an interrupted restoration has left. Call [`share_snapshots`](FileWatch::share_snapshots) first.
    pub async fn begin_watching(&self) {
        let _searching = self.searching.lock().await;
        let paths = self.generations.paths();
        self.needed.begin_watching().await;
        self.try_to_hold_files().await;
        self.texts.refresh(&self.disk, &paths).await;

        for dir in [paths.snapshots(), paths.log(), paths.base, paths.log_base] {
            let copy = dir.join(COPY_NAME);
            if self.disk.metadata_async(&copy).await.is_ok()
                && let Err(error) = self.disk.remove(&copy).await
            {
                tracing::warn!("cannot remove {}: {error}", copy.display());
            }
        }
    }

    /// Reads the kept texts again.
    pub async fn refresh_texts(&self) {
        let _searching = self.searching.lock().await;
        if self.needed.bases().check_volumes(&self.disk).await.is_ok() {
            self.texts.refresh(&self.disk, &self.generations.paths()).await;
        }
    }

    /// Restores the needed files that are lost, and returns when they are in place. If some cannot be copied, returns
    /// what has to replace them. The caller must then call this again, until it returns `None`.
    pub async fn restore_files(&self) -> Option<Replacement> {
        let _searching = self.searching.lock().await;
        let replacement = &self.replacement;
        let was_waiting = replacement.get().is_some();
        self.try_to_hold_files().await;
        self.restore_lost_files().await;
        self.texts
            .set_aside_other_id(&self.disk, &self.generations.paths())
            .await;
        self.texts.restore_missing(&self.disk, self.needed.bases()).await;

        if replacement.get() == Some(Replacement::Segment) && self.leave_lost_segment().await {
            self.restore_lost_files().await;
        }
        if was_waiting && replacement.get().is_none() {
            self.set_overwritten_aside().await;
        }
        replacement.get()
    }

    /// Runs an operation of this store that reads, replaces or removes needed files. It finds them in place, and its
    /// changes are not mistaken for a loss.
    pub async fn change_files<T>(&self, operation: impl Future<Output = T>) -> T {
        let _searching = self.searching.lock().await;
        Box::pin(self.restore_lost_files()).await;
        let result = Box::pin(operation).await;
        self.try_to_hold_files().await;
        result
    }

    /// Waits while files are being restored or replaced. Call this before each sync that may acknowledge writes, except
    /// in the operations with which a member joins a leader.
    pub async fn wait_for_restoration(&self) {
        loop {
            drop(self.pausing.lock().await);
            if !self.awaits_replacement() {
                return;
            }
            runtime::sleep(REPLACEMENT_POLL_INTERVAL).await;
        }
    }

    /// Returns whether files are being restored.
    pub fn file_status(&self) -> FileStatus {
        self.status.get()
    }

    /// Holds the needed files. After a failure, such as a lack of descriptors, a later call holds the rest.
    async fn try_to_hold_files(&self) {
        if let Err(error) = self.needed.hold(&self.log_end).await {
            tracing::debug!("cannot open the files that a restart needs: {error}");
        }
    }

    /// Restores what can be copied, and notes what has to replace the other lost files. If the files cannot be
    /// examined, nothing changes.
    async fn restore_lost_files(&self) {
        let Ok(lost) = self.needed.lost_files().await else {
            return;
        };
        let Some(first) = lost.iter().find(|file| file.can_be_restored()) else {
            let is_new_loss = !lost.is_empty() && self.replacement.get().is_none();
            if !is_new_loss {
                return self.note_replacement(&lost);
            }
            // Let the writes in flight end, so that none is acknowledged after the loss is logged.
            let _pausing = self.pausing.lock().await;
            let _syncing = self.generations.log().syncing.lock().await;
            return self.note_replacement(&lost);
        };
        let finding = match first.kind {
            Kind::Foreign => "was added by another program, and a restart would read it",
            _ if first.is_overwritten => "was overwritten, but a restart needs it",
            _ => "was removed or replaced, but a restart needs it",
        };
        tracing::error!(
            files = lost.len(),
            "{} {finding}: no writes are acknowledged until the server has restored its files. Look for a job that \
             removes or copies files, and disable it",
            first.path.display()
        );

        self.status.set(FileStatus::Restoring);
        let _pausing = self.pausing.lock().await;
        let _syncing = self.generations.log().syncing.lock().await;
        let started = runtime::now();
        let remaining = self.restore_with_retries().await;
        self.texts.on_files_restored();
        // The stamp cannot be copied back, because it contains its own creation time.
        stamp::write(&self.disk, &self.generations.paths()).await;
        self.status.set(FileStatus::InPlace);
        self.note_replacement(&remaining);
        if !self.awaits_replacement() {
            tracing::info!(took = ?runtime::since(started), "restored the files; writes are acknowledged again");
        }
    }

    /// Retries until the files are restored. Exiting instead would destroy what may be the only copy of the data.
    async fn restore_with_retries(&self) -> Vec<NeededFile<D>> {
        let mut logged = None;
        loop {
            let error = match self.restore_until_done().await {
                Ok(remaining) => return remaining,
                Err(error) => error,
            };
            let cause = Some(error.source.kind());
            if logged != cause {
                logged = cause;
                tracing::error!(
                    "cannot restore the files: {}; retrying. Remove the cause, and do not stop the server, because it \
                     may have the only copy of its data",
                    with_cause(&error)
                );
            }

            self.status.set(FileStatus::Failed);
            self.disk.rest(RETRY_DELAY).await;
            self.status.set(FileStatus::Restoring);
        }
    }

    /// Restores files until a search finds none that can be copied, because their removal may still be in progress.
    async fn restore_until_done(&self) -> Result<Vec<NeededFile<D>>, RestoreError> {
        let _purging = self.generations.log().purging.lock().await;
        let _recording = self.log_end.lock().await;
        let _preparing = self.generations.log().stop_preparing().await;
        loop {
            // What a search finds in a bare mount point is wrong even if the volume has returned since.
            let was_mounted = self.needed.bases().check_volumes(&self.disk).await;
            let lost = self.needed.lost_files().await;
            let lost = lost.map_err(RestoreError::io("examine the files in", &self.generations.paths().base))?;
            if !lost.iter().any(NeededFile::can_be_restored) {
                return Ok(lost);
            }
            was_mounted?;
            self.needed.bases().check_volumes(&self.disk).await?;
            for file in lost.iter().filter(|file| file.can_be_restored()) {
                self.restore(file).await?;
            }
        }
    }

    async fn restore(&self, file: &NeededFile<D>) -> Result<(), RestoreError> {
        let disk = &self.disk;
        let path = &file.path;
        match &file.kind {
            Kind::Lock => self.needed.bases().lock_again(disk, path).await,
            Kind::Directory => {
                let created = disk.create_dir(path).await;
                created.map_err(RestoreError::io("create the directory", path))
            }
            Kind::Identity => {
                self.own
                    .restore_small_file(path, async || self.log_end.reopen().await)
                    .await
            }
            Kind::Epochs => {
                self.own
                    .restore_small_file(path, async || self.epochs.reopen(disk).await)
                    .await
            }
            Kind::Record => self.own.restore_small_file(path, async || Ok(())).await,
            Kind::Snapshot { .. } => self.own.held().restore(disk, path, async || Ok(())).await,
            Kind::Segment { log, segment } => log.restore_segment(segment.index).await,
            Kind::Foreign => set_aside(disk, path).await,
        }
    }
}

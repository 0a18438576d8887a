//! Restores the needed files that another program has removed or replaced.
//!
//! 1. Stop syncing the log, so that nothing more is acknowledged.
//! 2. Lock and create the directories again.
//! 3. Copy each file back from the descriptor that holds it (`storage::held`), and write to the copy from then on.
//! 4. Search again, and resume syncing when everything is in place.
//!
//! Invariant: the restored files are equal to the lost ones, including what was written to those after their removal.
//! The server therefore keeps its generation, its promises and its uncommitted transactions, and needs no other member.
//!
//! A file that is not held, or can no longer be read, is replaced like a damaged one: by a snapshot, which the caller
//! requests. Syncing continues meanwhile, because a member's snapshot may have to wait for a commit.

use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use ids::Zxid;
use output::cause::with_cause;
use runtime::mutex::Mutex;
use storage::Disk;
use storage::held::{COPY_NAME, RestoreError};

use super::MemberStore;
use super::needed::{Kind, NeededFile};
use crate::recovery::stamp;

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

/// The locks and the progress of a restoration. The locks come before those of the log, in the order of the fields.
#[derive(Default)]
pub(super) struct Restoration {
    /// Held while lost files are searched for or restored, and during [`MemberStore::change_files`].
    searching: Mutex,
    /// Held from before a restoration locks `syncing`. That mutex is not fair, so a busy log would never release it.
    pausing: Mutex,
    status: Cell<FileStatus>,
    /// Whether a loss that needs a snapshot has been logged, and still exists.
    awaits_snapshot: Cell<bool>,
}

impl<D: Disk> MemberStore<D>
where
    D::Map: Send,
{
    /// Records the directories and holds the files, for [`restore_files`](MemberStore::restore_files). Also removes the
    /// copy that an interrupted restoration has left.
    pub async fn begin_watching(&self) {
        let _searching = self.restoration.searching.lock().await;
        let paths = self.paths();
        self.bases.add(&self.disk, &paths.base).await;
        self.bases.add(&self.disk, &paths.log_base).await;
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

    /// Holds the newest snapshot, and releases the files that it has made unnecessary. Also reads the kept texts again.
    pub async fn update_held_files(&self) {
        let _searching = self.restoration.searching.lock().await;
        self.try_to_hold_files().await;
        self.texts.refresh(&self.disk, &self.paths()).await;
    }

    /// Restores the needed files that are lost, and returns when they are in place. If some cannot be copied, returns
    /// the zxid from which a snapshot replaces them.
    pub async fn restore_files(&self) -> Option<Zxid> {
        let _searching = self.restoration.searching.lock().await;
        let remaining = self.restore_lost_files().await?;
        self.texts.restore_missing(&self.disk, &self.bases).await;
        self.prepare_for_snapshot(&remaining).await
    }

    /// Runs an operation of this store that reads, replaces or removes needed files. It finds them in place, and its
    /// changes are not mistaken for a loss.
    pub async fn change_files<T>(&self, operation: impl Future<Output = T>) -> T {
        let _searching = self.restoration.searching.lock().await;
        Box::pin(self.restore_lost_files()).await;
        let result = Box::pin(operation).await;
        self.try_to_hold_files().await;
        result
    }

    /// Waits while files are being restored. The task that syncs the log must call this before each sync.
    pub async fn wait_for_restoration(&self) {
        drop(self.restoration.pausing.lock().await);
    }

    /// Returns whether files are being restored.
    pub fn file_status(&self) -> FileStatus {
        self.restoration.status.get()
    }

    /// Holds the needed files. After a failure, such as a lack of descriptors, a later call holds the rest.
    async fn try_to_hold_files(&self) {
        if let Err(error) = self.hold_needed_files().await {
            tracing::debug!("cannot open the files that a restart needs: {error}");
        }
    }

    /// Restores what can be copied, and returns the other lost files. Returns `None` if the files cannot be examined.
    async fn restore_lost_files(&self) -> Option<Vec<NeededFile<D>>> {
        let lost = self.lost_files().await.ok()?;
        let Some(first) = lost.iter().find(|file| file.can_be_restored()) else {
            return Some(lost);
        };
        tracing::error!(
            files = lost.len(),
            "{} was removed or replaced, but a restart needs it: no writes are acknowledged until the server has \
             restored its files. Look for a cleanup job, and disable it",
            first.path.display()
        );

        self.restoration.status.set(FileStatus::Restoring);
        let _pausing = self.restoration.pausing.lock().await;
        let _syncing = self.log.syncing.lock().await;
        let started = runtime::now();
        let remaining = self.restore_with_retries().await;
        // The stamp cannot be copied back, because it contains its own creation time.
        stamp::write(&self.disk, &self.paths()).await;
        self.restoration.status.set(FileStatus::InPlace);
        tracing::info!(took = ?runtime::since(started), "restored the files; writes are acknowledged again");
        Some(remaining)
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

            self.restoration.status.set(FileStatus::Failed);
            self.disk.rest(RETRY_DELAY).await;
            self.restoration.status.set(FileStatus::Restoring);
        }
    }

    /// Restores files until a search finds none that can be copied, because their removal may still be in progress.
    async fn restore_until_done(&self) -> Result<Vec<NeededFile<D>>, RestoreError> {
        let _purging = self.log.purging.lock().await;
        let _recording = self.recording.lock().await;
        let _preparing = self.log.stop_preparing().await;
        loop {
            let lost = self.lost_files().await;
            let lost = lost.map_err(RestoreError::io("examine the files in", &self.paths().base))?;
            if !lost.iter().any(NeededFile::can_be_restored) {
                return Ok(lost);
            }
            self.bases.check_volumes(&self.disk).await?;
            for file in &lost {
                self.restore(file).await?;
            }
        }
    }

    async fn restore(&self, file: &NeededFile<D>) -> Result<(), RestoreError> {
        let disk = &self.disk;
        let path = &file.path;
        match &file.kind {
            Kind::Lock => self.bases.lock_again(disk, path).await,
            Kind::Directory => {
                let created = disk.create_dir(path).await;
                created.map_err(RestoreError::io("create the directory", path))
            }
            Kind::Identity => {
                self.held
                    .restore(disk, path, async || self.reopen_identity().await)
                    .await
            }
            Kind::Epochs => self.held.restore(disk, path, async || self.reopen_epochs().await).await,
            Kind::Record | Kind::Snapshot { .. } => self.held.restore(disk, path, async || Ok(())).await,
            Kind::Segment { log, index, .. } => log.restore_segment(*index).await,
        }
    }

    async fn reopen_identity(&self) -> io::Result<()> {
        let Some(mut file) = self.identity.take() else {
            return Ok(());
        };
        let reopened = file.reopen(&self.disk).await;
        self.identity.replace(Some(file));
        reopened
    }

    async fn reopen_epochs(&self) -> io::Result<()> {
        let register = self.register.borrow().clone();
        if let Some(register) = register {
            let reopened = register.reopened(&self.disk).await?;
            self.register.replace(Some(Rc::new(reopened)));
        }
        Ok(())
    }

    /// Moves the log away from the `lost` segments, and returns the zxid from which a snapshot replaces the `lost`
    /// files. A segment that is closed here is included in the result of the next call.
    async fn prepare_for_snapshot(&self, lost: &[NeededFile<D>]) -> Option<Zxid> {
        let was_waiting = self.restoration.awaits_snapshot.replace(!lost.is_empty());
        match lost.first() {
            Some(first) if !was_waiting => tracing::error!(
                "{} or a file that replaces it is missing, and cannot be copied back: writing a new snapshot from \
                 memory. Do not stop the server before that is done",
                first.path.display()
            ),
            None if was_waiting => tracing::info!("a restart no longer needs the missing files"),
            _ => {}
        }

        let mut covered = None;
        for file in lost {
            match &file.kind {
                Kind::Snapshot { seq }
                | Kind::Segment {
                    last_seq: Some(seq), ..
                } => covered = covered.max(Some(*seq)),
                Kind::Segment { log, index, .. } => {
                    let _pausing = self.restoration.pausing.lock().await;
                    let sync_guard = self.log.syncing.lock().await;
                    log.abandon_segment(*index);
                    // If the sync fails, the log's own tasks get the same error and stop the server.
                    let _ = self.log.sync_locked(&sync_guard).await;
                }
                _ => {}
            }
        }
        covered.map(Zxid::from_u64)
    }
}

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

use std::cell::{Cell, RefCell};
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use output::cause::with_cause;
use runtime::mutex::Mutex;
use shared::file_guard::FileGuard;
use storage::Disk;
use storage::held::{COPY_NAME, RestoreError, set_aside};

use super::needed::{Kind, NeededFile};
use super::{MemberStore, Replacement};
use crate::recovery::generation::FoundSnapshots;
use crate::recovery::stamp;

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

/// The locks and the progress of a restoration. The locks come before those of the log, in the order of the fields.
#[derive(Default)]
pub(super) struct Restoration {
    /// Held while lost files are searched for or restored, and during [`MemberStore::change_files`].
    searching: Mutex,
    /// Held from before a restoration locks `syncing`. That mutex is not fair, so a busy log would never release it.
    pub pausing: Mutex,
    status: Cell<FileStatus>,
    /// What has to replace the lost files that cannot be restored, if there are any.
    pub replacement: Cell<Option<Replacement>>,
    /// The state that is shared with the snapshot writer. It is a private one until the files are watched.
    guard: RefCell<Arc<FileGuard>>,
    /// The snapshots that recovery has found, until the files are watched.
    found_snapshots: RefCell<Option<FoundSnapshots>>,
    /// Whether the server's own files are known, so that all others are foreign.
    is_watching: Cell<bool>,
}

impl Restoration {
    /// Creates the state of a store that has found these snapshots.
    pub(super) fn new(found_snapshots: FoundSnapshots) -> Restoration {
        Restoration {
            found_snapshots: RefCell::new(Some(found_snapshots)),
            ..Restoration::default()
        }
    }

    /// Returns whether the server's own files are known.
    pub(super) fn is_watching(&self) -> bool {
        self.is_watching.get()
    }
}

impl<D: Disk> MemberStore<D>
where
    D::Map: Send,
{
    /// Registers the snapshots that recovery has found with `guard`, and uses that from now on. Call this before any
    /// operation of a running server.
    pub fn share_snapshots(&self, guard: Arc<FileGuard>) {
        let dir = self.paths().snapshots();
        let found = self.restoration.found_snapshots.take().unwrap_or_default();
        for seq in found.seqs {
            guard.register(&dir, seq, None);
        }
        if let Some((seq, metadata)) = found.loaded {
            guard.register(&dir, seq, Some(&metadata));
        }
        guard.watch(&dir, self.log.log().salt());
        self.restoration.guard.replace(guard);
    }

    /// Records the directories and holds the files, for [`restore_files`](MemberStore::restore_files). Also removes the
    /// copy that an interrupted restoration has left. Call [`share_snapshots`](MemberStore::share_snapshots) first.
    pub async fn begin_watching(&self) {
        let _searching = self.restoration.searching.lock().await;
        let paths = self.paths();
        self.bases.add(&self.disk, &paths.base).await;
        self.bases.add(&self.disk, &paths.log_base).await;
        self.find_small_files().await;
        self.restoration.is_watching.set(true);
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
        let _searching = self.restoration.searching.lock().await;
        if self.bases.check_volumes(&self.disk).await.is_ok() {
            self.texts.refresh(&self.disk, &self.paths()).await;
        }
    }

    /// Restores the needed files that are lost, and returns when they are in place. If some cannot be copied, returns
    /// what has to replace them. The caller must then call this again, until it returns `None`.
    pub async fn restore_files(&self) -> Option<Replacement> {
        let _searching = self.restoration.searching.lock().await;
        let replacement = &self.restoration.replacement;
        let was_waiting = replacement.get().is_some();
        self.try_to_hold_files().await;
        self.restore_lost_files().await;
        self.texts.set_aside_other_id(&self.disk, &self.paths()).await;
        self.texts.restore_missing(&self.disk, &self.bases).await;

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
        let _searching = self.restoration.searching.lock().await;
        Box::pin(self.restore_lost_files()).await;
        let result = Box::pin(operation).await;
        self.try_to_hold_files().await;
        result
    }

    /// Waits while files are being restored or replaced. Call this before each sync that may acknowledge writes, except
    /// in the operations with which a member joins a leader.
    pub async fn wait_for_restoration(&self) {
        loop {
            drop(self.restoration.pausing.lock().await);
            if !self.awaits_replacement() {
                return;
            }
            runtime::sleep(REPLACEMENT_POLL_INTERVAL).await;
        }
    }

    /// Returns the state that is shared with the snapshot writer.
    pub(super) fn guard(&self) -> Arc<FileGuard> {
        Arc::clone(&self.restoration.guard.borrow())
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

    /// Restores what can be copied, and notes what has to replace the other lost files. If the files cannot be
    /// examined, nothing changes.
    async fn restore_lost_files(&self) {
        let Ok(lost) = self.lost_files().await else { return };
        let Some(first) = lost.iter().find(|file| file.can_be_restored()) else {
            let is_new_loss = !lost.is_empty() && self.restoration.replacement.get().is_none();
            if !is_new_loss {
                return self.note_replacement(&lost);
            }
            // Let the writes in flight end, so that none is acknowledged after the loss is logged.
            let _pausing = self.restoration.pausing.lock().await;
            let _syncing = self.log.syncing.lock().await;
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

        self.restoration.status.set(FileStatus::Restoring);
        let _pausing = self.restoration.pausing.lock().await;
        let _syncing = self.log.syncing.lock().await;
        let started = runtime::now();
        let remaining = self.restore_with_retries().await;
        self.texts.on_files_restored();
        // The stamp cannot be copied back, because it contains its own creation time.
        stamp::write(&self.disk, &self.paths()).await;
        self.restoration.status.set(FileStatus::InPlace);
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
            // What a search finds in a bare mount point is wrong even if the volume has returned since.
            let was_mounted = self.bases.check_volumes(&self.disk).await;
            let lost = self.lost_files().await;
            let lost = lost.map_err(RestoreError::io("examine the files in", &self.paths().base))?;
            if !lost.iter().any(NeededFile::can_be_restored) {
                return Ok(lost);
            }
            was_mounted?;
            self.bases.check_volumes(&self.disk).await?;
            for file in lost.iter().filter(|file| file.can_be_restored()) {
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
                self.restore_small_file(path, async || self.reopen_identity().await)
                    .await
            }
            Kind::Epochs => self.restore_small_file(path, async || self.reopen_epochs().await).await,
            Kind::Record => self.restore_small_file(path, async || Ok(())).await,
            Kind::Snapshot { .. } => self.held.restore(disk, path, async || Ok(())).await,
            Kind::Segment { log, segment } => log.restore_segment(segment.index).await,
            Kind::Foreign => set_aside(disk, path).await,
        }
    }

    async fn restore_small_file(
        &self,
        path: &Path,
        reopen: impl AsyncFnOnce() -> io::Result<()>,
    ) -> Result<(), RestoreError> {
        match self.contents.get(path) {
            Some(contents) => self.held.restore_from(&self.disk, path, &contents.bytes, reopen).await,
            None => self.held.restore(&self.disk, path, reopen).await,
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
}

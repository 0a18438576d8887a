//! Records in the `identity` file how far the log has reached.
//!
//! A log whose end was overwritten looks like a valid, shorter log. A standalone server would serve that log, and a
//! member could win an election with it, although it has lost acknowledged transactions. The end of the log is therefore
//! recorded in a separate file, and the next start compares the two.
//!
//! Invariant: the recorded zxid is durable in the log of the recorded generation. It is lowered before a truncation.

use std::cell::{Cell, RefCell};
use std::io;
use std::path::PathBuf;

use ids::Zxid;
use process::error::RunError;
use runtime::mutex::{Mutex, MutexGuard};
use storage::Disk;

use super::own_files::OwnFiles;
use crate::recovery::identity::{Identity, IdentityFile, LogId};

/// The record of how far the log has reached.
pub(super) struct LogEnd<D: Disk> {
    disk: D,
    path: PathBuf,
    writer: Cell<Writer>,
    /// `None` for [`Writer::Command`], and while the holder of `recording` writes the file.
    identity: RefCell<Option<IdentityFile<D>>>,
    recording: Mutex,
}

/// What uses the store.
#[derive(Clone, Copy)]
enum Writer {
    /// A command that works on the data of a stopped server. It records nothing.
    Command,
    Standalone,
    Member,
}

impl<D: Disk> LogEnd<D> {
    /// Creates the record in the file at `path`. Nothing is recorded before [`keep`](LogEnd::keep).
    pub(super) fn new(disk: D, path: PathBuf) -> LogEnd<D> {
        LogEnd {
            disk,
            path,
            writer: Cell::new(Writer::Command),
            identity: RefCell::default(),
            recording: Mutex::default(),
        }
    }

    /// Begins to record in `file`, for the server that it names.
    pub(super) fn keep(&self, file: IdentityFile<D>) {
        self.writer.set(match file.identity {
            Some(Identity { member: None, .. }) => Writer::Standalone,
            _ => Writer::Member,
        });
        self.identity.replace(Some(file));
    }

    /// Keeps other tasks from writing the file.
    pub(super) async fn lock(&self) -> MutexGuard<'_> {
        self.recording.lock().await
    }

    /// Returns whether the end may be recorded. A member records nothing before it has epochs, because the next start
    /// would conclude from the recorded zxid that they were lost.
    pub(super) fn may_record(&self, has_epochs: bool) -> bool {
        match self.writer.get() {
            Writer::Command => false,
            Writer::Standalone => true,
            Writer::Member => has_epochs,
        }
    }

    /// Records that the log of the generation of `current` reaches `reached`. `current` is the id that this process
    /// gives that log if it creates it.
    pub(super) async fn record(
        &self,
        current: LogId,
        reached: Zxid,
        own: &OwnFiles<D>,
        _recording: &MutexGuard<'_>,
    ) -> Result<(), RunError> {
        let Some(mut file) = self.identity.take() else {
            return Ok(());
        };
        let known = file.identity.clone().unwrap_or_default();
        // If the identity names another generation, this process has created the current log.
        let recorded_log = known.log.filter(|log| log.generation == current.generation);
        let identity = Identity {
            log: recorded_log.or(Some(current)),
            reached,
            is_repaired: false,
            ..known
        };
        let is_unchanged = file.identity.as_ref() == Some(&identity);
        let saved = if is_unchanged {
            file.save(&self.disk, identity).await
        } else {
            own.change(&self.path, file.save(&self.disk, identity)).await
        };
        self.identity.replace(Some(file));
        // After a failure, the next search reads the file.
        let _ = own.read_small_file(&self.path, || None).await;
        saved
    }

    /// Continues with the copy that has replaced the file. The caller holds the lock.
    pub(super) async fn reopen(&self) -> io::Result<()> {
        let Some(mut file) = self.identity.take() else {
            return Ok(());
        };
        let reopened = file.reopen(&self.disk).await;
        self.identity.replace(Some(file));
        reopened
    }
}

//! Stores the committed member list with the data, because the configuration may be stale at the next start.
//!
//! Invariant: the stored list was committed, or was the configured one. It is not part of a generation, so it survives
//! a truncation, a repair, and the replacement of a damaged state.
//!
//! The replica decides when a list is saved, and `member_list` whether an edit replaces it.

use std::io;
use std::sync::Arc;

use process::error::RunError;
use storage::Disk;
use storage::mirrored::{self, Contents};
use zab::config::EnsembleConfig;

use super::MemberStore;
use crate::recovery::data_paths::{COMMITTED_MEMBERS, DataPaths};
use crate::snapshot::parse_list;

/// What a store knows about committed member lists.
#[derive(Default)]
pub(super) struct KnownLists {
    /// The list that is known to be durable in both copies in the file, so that it need not be saved again. `None` if
    /// the file's contents are not known to be complete and durable.
    saved: Option<Arc<EnsembleConfig>>,
    /// The newest list that the replayed log shows to be committed.
    logged: Option<Arc<EnsembleConfig>>,
}

/// The list in the file.
struct StoredList {
    list: Arc<EnsembleConfig>,
    /// Whether both of its copies are intact.
    is_redundant: bool,
}

impl KnownLists {
    /// Starts with the list that recovery found committed in the log, if any.
    pub(super) fn new(logged: Option<Arc<EnsembleConfig>>) -> KnownLists {
        KnownLists { saved: None, logged }
    }
}

impl<D: Disk> MemberStore<D> {
    /// Returns the newest member list that the data shows to be committed. Call this before any list is saved.
    ///
    /// # Errors
    /// The stored list exists, but cannot be read.
    pub async fn committed_members(&self) -> Result<Option<Arc<EnsembleConfig>>, RunError> {
        let paths = self.paths();
        let stored = read_stored(&self.disk, &paths)?;
        if let Some(StoredList {
            list,
            is_redundant: true,
        }) = &stored
        {
            // Sync the directory before the list is treated as saved. The previous process may have died after it
            // renamed the file but before it synced the directory, and a power failure could then still undo the
            // rename.
            self.disk
                .sync_dir(&paths.base)
                .await
                .map_err(|error| cannot("sync", &paths, &error))?;
            self.lists.borrow_mut().saved = Some(Arc::clone(list));
        }

        let logged = self.lists.borrow().logged.clone();
        let newest = match (logged, stored) {
            (Some(logged), Some(stored)) if logged.version() > stored.list.version() => Some(logged),
            (_, Some(stored)) => Some(stored.list),
            (logged, None) => logged,
        };
        Ok(newest)
    }

    /// Makes `list` the stored list, durably. Writes nothing if it is stored already.
    pub async fn save_members(&self, list: &Arc<EnsembleConfig>) -> io::Result<()> {
        if self.lists.borrow().saved.as_ref() == Some(list) {
            return Ok(());
        }
        self.lists.borrow_mut().saved = None;
        // The save replaces the file.
        let paths = self.paths();
        self.own.held().release(&paths.committed_members());
        let text = list.to_text();
        let write = mirrored::save(&self.disk, &paths.base, COMMITTED_MEMBERS, text.as_bytes());
        self.own.change(&paths.committed_members(), write).await?;
        self.lists.borrow_mut().saved = Some(Arc::clone(list));
        Ok(())
    }

    /// Removes the stored list, durably, for a member that runs without reconfiguration. The operator may change the
    /// members in the configuration during that time, so the outdated list must not take effect if reconfiguration is
    /// enabled again.
    pub async fn remove_members(&self) -> Result<(), RunError> {
        let paths = self.paths();
        let removed = match self.disk.remove(&paths.committed_members()).await {
            Ok(()) => self.disk.sync_dir(&paths.base).await,
            // If an earlier process has removed it, opening the register has synced the directory.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        };
        removed.map_err(|error| cannot("remove", &paths, &error))
    }
}

/// Returns the stored list of a server, which may be running, or `None` if the list is missing or unreadable.
pub(crate) fn peek_members<D: Disk>(disk: &D, paths: &DataPaths) -> Option<Arc<EnsembleConfig>> {
    let stored = read_stored(disk, paths).ok().flatten()?;
    Some(stored.list)
}

/// Reads the stored list, if there is one.
fn read_stored<D: Disk>(disk: &D, paths: &DataPaths) -> Result<Option<StoredList>, RunError> {
    let path = paths.committed_members();
    let problem = match mirrored::read(disk, &path).map_err(|error| cannot("read", paths, &error))? {
        Contents::Missing => return Ok(None),
        Contents::Value { value, is_redundant } => match parse_list(&value) {
            Some(list) => return Ok(Some(StoredList { list, is_redundant })),
            None => "has a member list that this release cannot read: use a newer release".to_owned(),
        },
        Contents::Version(version) => format!("has format version {version}, which is unknown: use a newer release"),
        Contents::Damaged => {
            "is damaged in both of its copies, so the member list in effect is unknown: copy that file from a member \
             that is serving, or let this server rejoin with empty directories"
                .to_owned()
        }
    };
    Err(RunError::DataDirectory(format!("{} {problem}", path.display()).into()))
}

fn cannot(action: &str, paths: &DataPaths, error: &io::Error) -> RunError {
    let path = paths.committed_members();
    RunError::Fatal(format!(
        "cannot {action} {}: {error}; check the disk and the file's owner",
        path.display()
    ))
}

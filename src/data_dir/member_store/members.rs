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

/// What a store knows about committed member lists.
#[derive(Default)]
pub(super) struct KnownLists {
    /// The list that both copies in the file are known to hold.
    saved: Option<Arc<EnsembleConfig>>,
    /// The list before the last one that recovery replayed.
    logged: Option<Arc<EnsembleConfig>>,
}

impl KnownLists {
    pub(super) fn new(logged: Option<Arc<EnsembleConfig>>) -> KnownLists {
        KnownLists { saved: None, logged }
    }
}

impl<D: Disk> MemberStore<D>
where
    D::Map: Send,
{
    /// Returns the newest member list that the data shows to be committed. Call this before any list is saved.
    ///
    /// # Errors
    /// The stored list exists, but cannot be read.
    pub async fn committed_members(&self) -> Result<Option<Arc<EnsembleConfig>>, RunError> {
        let paths = self.paths();
        let stored = read_stored(&self.disk, &paths)?;
        if let Some((list, true)) = &stored {
            // The previous process may have died between its rename and the directory sync.
            self.disk
                .sync_dir(&paths.base)
                .await
                .map_err(|error| cannot("sync", &paths, &error))?;
            self.lists.borrow_mut().saved = Some(Arc::clone(list));
        }
        let logged = self.lists.borrow().logged.clone();
        Ok(logged
            .into_iter()
            .chain(stored.map(|(list, _)| list))
            .max_by_key(|list| list.version()))
    }

    /// Makes `list` the stored list, durably. Writes nothing if it is stored already.
    pub async fn save_members(&self, list: &Arc<EnsembleConfig>) -> io::Result<()> {
        if self.lists.borrow().saved.as_ref() == Some(list) {
            return Ok(());
        }
        self.lists.borrow_mut().saved = None;
        mirrored::save(
            &self.disk,
            &self.paths().base,
            COMMITTED_MEMBERS,
            list.to_text().as_bytes(),
        )
        .await?;
        self.lists.borrow_mut().saved = Some(Arc::clone(list));
        Ok(())
    }

    /// Removes the stored list, durably, for a server that runs without reconfiguration. Its members may change in
    /// other ways, and the list must not return if reconfiguration is enabled again.
    pub async fn remove_members(&self) -> Result<(), RunError> {
        let paths = self.paths();
        match self.disk.remove(&paths.committed_members()).await {
            Ok(()) => self.disk.sync_dir(&paths.base).await,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        }
        .map_err(|error| cannot("remove", &paths, &error))
    }
}

/// Returns the stored list of a server, which may be running, or `None` if there is none that can be read.
pub(crate) fn peek_members<D: Disk>(disk: &D, paths: &DataPaths) -> Option<Arc<EnsembleConfig>> {
    read_stored(disk, paths).ok().flatten().map(|(list, _)| list)
}

/// Returns the stored list, and whether both of its copies are intact.
fn read_stored<D: Disk>(disk: &D, paths: &DataPaths) -> Result<Option<(Arc<EnsembleConfig>, bool)>, RunError> {
    let path = paths.committed_members();
    let problem = match mirrored::read(disk, &path).map_err(|error| cannot("read", paths, &error))? {
        Contents::Missing => return Ok(None),
        Contents::Value { value, is_redundant } => {
            match str::from_utf8(&value)
                .ok()
                .and_then(|text| EnsembleConfig::parse(text).ok())
            {
                Some(list) => return Ok(Some((Arc::new(list), is_redundant))),
                None => "has a member list that this release cannot read: use a newer release".to_owned(),
            }
        }
        Contents::Version(version) => format!("has format version {version}, which is unknown: use a newer release"),
        Contents::Damaged => {
            "is damaged in both of its copies, so the member list in effect is unknown: copy that file \
                              from a member that is serving, or let this server rejoin with empty directories"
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

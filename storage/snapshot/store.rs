//! A directory of snapshots: selects the one to start from, and the ones to retain.
//!
//! At startup the files are examined newest first:
//!
//! ```text
//! file                           result
//! <name>.tmp                     removed, because its write was interrupted
//! unreadable or undecodable      reported, and the previous one is tried; the log must reach back to that one
//! readable                       the state to start from
//! no snapshot exists             no state: the log is read from its beginning
//! no snapshot is readable        an error, because starting empty would silently lose everything
//! ```

use std::path::{Path, PathBuf};

use super::{OTHER_SEQ, SnapshotReader, is_left_over, name, seq_of};
use crate::disk::{Disk, ignore_not_found};
use crate::error::{PurgeError, SnapshotError, VisitError};

/// The snapshots in one directory.
#[derive(Debug)]
pub struct Snapshots<D: Disk> {
    disk: D,
    dir: PathBuf,
    /// Oldest first.
    seqs: Vec<u64>,
}

/// The newest state that could be read.
#[derive(Debug)]
pub struct Loaded<T> {
    /// Its seq.
    pub seq: u64,
    /// The state that the caller built from it.
    pub state: T,
    /// The errors of newer snapshots that could not be read, newest first. They should be reported to the operator.
    pub unreadable: Vec<SnapshotError>,
}

impl<D: Disk> Snapshots<D> {
    /// Lists the snapshots in `dir`, creating it if necessary, and removes the files of interrupted writes.
    ///
    /// # Errors
    /// If a system call fails.
    pub async fn open(disk: D, dir: &Path) -> Result<Snapshots<D>, SnapshotError> {
        disk.create_dir(dir)
            .await
            .map_err(SnapshotError::io("create the directory", dir))?;

        let mut seqs = Vec::new();
        for entry in disk.list(dir).await.map_err(SnapshotError::io("list", dir))? {
            if is_left_over(&entry.name) {
                let path = dir.join(&entry.name);
                // The owner of a spool file may be removing it at the same time.
                let removed = ignore_not_found(disk.remove(&path).await);
                removed.map_err(SnapshotError::io("remove", &path))?;
            }
            if let Some(seq) = seq_of(&entry.name) {
                seqs.push(seq);
            }
        }
        seqs.sort_unstable();
        Ok(Snapshots {
            disk,
            dir: dir.to_owned(),
            seqs,
        })
    }

    /// Returns the seqs of the snapshots, oldest first.
    pub fn seqs(&self) -> &[u64] {
        &self.seqs
    }

    /// Returns the path of the snapshot at `seq`.
    pub fn path(&self, seq: u64) -> PathBuf {
        self.dir.join(name(seq))
    }

    /// Loads the newest readable snapshot, or returns `None` if there are no snapshots. `load` is tried with each one,
    /// newest first, and must read it to the end.
    ///
    /// # Errors
    /// If snapshots exist, but none can be read.
    pub fn load<T>(
        &self,
        mut load: impl FnMut(&mut SnapshotReader<D::Map>) -> Result<T, LoadError>,
    ) -> Result<Option<Loaded<T>>, SnapshotError> {
        let mut unreadable = Vec::new();
        for &seq in self.seqs.iter().rev() {
            match self.load_one(seq, &mut load) {
                Ok(state) => return Ok(Some(Loaded { seq, state, unreadable })),
                Err(error) => unreadable.push(error),
            }
        }
        if unreadable.is_empty() {
            return Ok(None);
        }
        Err(SnapshotError::NoneReadable {
            dir: self.dir.clone(),
            causes: unreadable,
        })
    }

    fn load_one<T>(
        &self,
        seq: u64,
        load: &mut impl FnMut(&mut SnapshotReader<D::Map>) -> Result<T, LoadError>,
    ) -> Result<T, SnapshotError> {
        let path = self.path(seq);
        let mut reader = SnapshotReader::open(&self.disk, &path)?;
        if reader.seq() != seq {
            return Err(OTHER_SEQ.in_file(&path));
        }

        let state = load(&mut reader).map_err(|error| match error {
            LoadError::Read(error) => error,
            LoadError::Refused(source) => SnapshotError::Refused {
                path: path.clone(),
                source,
            },
        })?;

        // Also verify the chunks that the caller did not read, or the state might be incomplete.
        while reader.next_chunk()?.is_some() {}
        Ok(state)
    }

    /// Registers a snapshot that was completed after this directory was opened.
    pub fn add(&mut self, seq: u64) {
        if let Err(at) = self.seqs.binary_search(&seq) {
            self.seqs.insert(at, seq);
        }
    }

    /// Removes all but the `keep` newest snapshots, oldest first. At least one is kept.
    ///
    /// Returns the seq of the oldest remaining snapshot. Log records below it are no longer needed.
    ///
    /// # Errors
    /// Some snapshots may have been removed, but none that should be kept.
    pub async fn purge(&mut self, keep: usize) -> Result<Option<u64>, PurgeError> {
        while self.seqs.len() > keep.max(1) {
            let path = self.path(self.seqs[0]);
            let removed = ignore_not_found(self.disk.remove_large(&path).await);
            removed.map_err(PurgeError::io("remove", &path))?;
            self.seqs.remove(0);
        }
        self.sync_dir().await?;
        Ok(self.seqs.first().copied())
    }

    async fn sync_dir(&self) -> Result<(), PurgeError> {
        let synced = self.disk.sync_dir(&self.dir).await;
        synced.map_err(PurgeError::io("sync the directory", &self.dir))
    }
}

/// Durably removes the snapshots in `dir` that have these seqs.
///
/// Remove the snapshots above a seq before truncating the log there, because they contain the truncated records.
///
/// # Errors
/// Some snapshots may have been removed. Retry, and do not truncate the log until this succeeds.
pub async fn remove_durably<D: Disk>(
    disk: &D,
    dir: &Path,
    seqs: impl IntoIterator<Item = u64>,
) -> Result<(), PurgeError> {
    for seq in seqs {
        let path = dir.join(name(seq));
        disk.remove(&path).await.map_err(PurgeError::io("remove", &path))?;
    }

    // Always sync, because an earlier attempt may have failed or been killed between a removal and its sync.
    let synced = disk.sync_dir(dir).await;
    synced.map_err(PurgeError::io("sync the directory", dir))
}

/// Why a caller could not load a snapshot.
#[derive(Debug)]
pub enum LoadError {
    /// The reader returned an error.
    Read(SnapshotError),
    /// The bytes are intact, but the caller cannot decode them.
    Refused(VisitError),
}

impl From<SnapshotError> for LoadError {
    fn from(error: SnapshotError) -> LoadError {
        LoadError::Read(error)
    }
}

//! What the file guard on the log's executor shares with the snapshot writer on the replica's: which snapshots are the
//! server's own, and whether writes are waiting for the next one.
//!
//! Invariant: a snapshot is registered before it gets its name, so the guard never mistakes it for a foreign one.

mod handshake;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

pub use handshake::{ExitStatus, SnapshotHandshake};

/// The file guard's shared state.
#[derive(Debug, Default)]
pub struct FileGuard {
    dirs: Mutex<BTreeMap<PathBuf, SnapshotDir>>,
    /// The progress of a snapshot that replaces lost files.
    pub handshake: SnapshotHandshake,
}

/// The server's own snapshots in one directory.
#[derive(Debug, Default)]
struct SnapshotDir {
    /// The salt of the log that continues them. `None` until the guard watches the directory.
    log_salt: Option<u64>,
    /// For each seq, the metadata of the snapshots that the server has loaded or written. There is none for a snapshot
    /// that it has only found at its start.
    snapshots: BTreeMap<u64, Vec<Vec<u8>>>,
}

/// What the server knows about the snapshot with some name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Origin {
    /// It has neither found it at its start, nor written it.
    Foreign,
    /// It has found it at its start, and has not read it.
    Found,
    /// It has loaded or written it. The file must have one of these values as its metadata.
    Own(Vec<Vec<u8>>),
}

impl FileGuard {
    /// Records that the guard watches `dir`, whose snapshots are continued by the log with `log_salt`.
    pub fn watch(&self, dir: &Path, log_salt: u64) {
        self.dirs().entry(dir.to_owned()).or_default().log_salt = Some(log_salt);
    }

    /// Returns the salt of the log that continues the snapshots in `dir`, if the guard watches it.
    pub fn log_salt(&self, dir: &Path) -> Option<u64> {
        self.dirs().get(dir)?.log_salt
    }

    /// Registers the snapshot at `seq` in `dir`, with its metadata if the server has loaded it or is writing it.
    pub fn register(&self, dir: &Path, seq: u64, metadata: Option<&[u8]>) {
        let mut dirs = self.dirs();
        let snapshots = &mut dirs.entry(dir.to_owned()).or_default().snapshots;
        let known = snapshots.entry(seq).or_default();
        if let Some(metadata) = metadata
            && !known.iter().any(|other| other == metadata)
        {
            known.push(metadata.to_vec());
        }
    }

    /// Returns what is known about the snapshot at `seq` in `dir`.
    pub fn origin(&self, dir: &Path, seq: u64) -> Origin {
        match self.dirs().get(dir).and_then(|dir| dir.snapshots.get(&seq)) {
            None => Origin::Foreign,
            Some(known) if known.is_empty() => Origin::Found,
            Some(known) => Origin::Own(known.clone()),
        }
    }

    /// Forgets the snapshots in `dir` whose seq `is_kept` rejects.
    pub fn retain_snapshots(&self, dir: &Path, is_kept: impl Fn(u64) -> bool) {
        if let Some(dir) = self.dirs().get_mut(dir) {
            dir.snapshots.retain(|&seq, _| is_kept(seq));
        }
    }

    /// Forgets a directory that the server no longer uses.
    pub fn forget(&self, dir: &Path) {
        self.dirs().remove(dir);
    }

    fn dirs(&self) -> MutexGuard<'_, BTreeMap<PathBuf, SnapshotDir>> {
        self.dirs.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

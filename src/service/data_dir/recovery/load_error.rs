//! Why a state could not be loaded, and whether that is damage.

use process::error::RunError;
use rustix::io::Errno;
use storage::{OpenError, SnapshotError};

use super::continuity::MixedFiles;

/// Why no tree could be built from a generation's files.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// No snapshot can be read.
    #[error(transparent)]
    Snapshots(#[from] SnapshotError),
    /// The log cannot be opened.
    #[error(transparent)]
    Log(#[from] OpenError),
    /// The log does not continue the snapshot.
    #[error(transparent)]
    Mixed(#[from] MixedFiles),
    /// Anything else, which no leader's state would resolve.
    #[error(transparent)]
    Other(#[from] RunError),
}

impl LoadError {
    /// Describes the damaged or missing files, without advice. Returns `None` for errors that need an operator, such as
    /// wrong permissions or a newer format.
    pub(crate) fn damage(&self) -> Option<String> {
        match self {
            LoadError::Snapshots(error) => damaged_snapshots(error),
            LoadError::Log(error) => damaged_log(error),
            LoadError::Mixed(mixed) => Some(mixed.summary()),
            LoadError::Other(_) => None,
        }
    }

    /// Returns whether the log ends before the newest snapshot.
    pub(crate) fn ends_before_snapshot(&self) -> bool {
        matches!(self, LoadError::Log(error) if error.ends_before_snapshot())
    }
}

impl From<LoadError> for RunError {
    fn from(error: LoadError) -> RunError {
        match error {
            LoadError::Snapshots(error) => RunError::Recovery(error.into()),
            LoadError::Log(error) => RunError::Recovery(error.into()),
            LoadError::Mixed(error) => RunError::Recovery(error.into()),
            LoadError::Other(error) => error,
        }
    }
}

fn damaged_log(error: &OpenError) -> Option<String> {
    Some(match error {
        OpenError::Corrupt { path, offset, reason } => format!("{} at byte {offset}: {reason}", path.display()),
        OpenError::Missing { path } => format!("{} is missing", path.display()),
        OpenError::Gap { dir, .. } => format!("the log in {} begins after the newest readable snapshot", dir.display()),
        _ => return None,
    })
}

fn damaged_snapshots(error: &SnapshotError) -> Option<String> {
    match error {
        SnapshotError::NoneReadable { causes, .. } => {
            let texts: Option<Vec<String>> = causes.iter().map(damaged_snapshots).collect();
            Some(texts?.join("; "))
        }
        SnapshotError::Io { source, .. } if Errno::from_io_error(source) == Some(Errno::IO) => Some(error.to_string()),
        SnapshotError::Damaged { .. } | SnapshotError::Refused { .. } => Some(error.to_string()),
        _ => None,
    }
}

//! The error for a missing or damaged backup file, with advice on how to recover.

use std::io;
use std::path::{Path, PathBuf};

use ids::Zxid;
use tuning::shell::quoted;

/// A file of a backup is missing, unreadable or damaged.
#[derive(Debug, thiserror::Error)]
#[error("{}: {problem}", path.display())]
pub struct DamagedFile {
    /// The file or directory.
    pub path: PathBuf,
    /// What is wrong with the file, and what to do about it.
    pub problem: String,
}

impl DamagedFile {
    /// Creates the error for `path`. `problem` refers to the file as "it".
    pub(super) fn new(path: &Path, problem: impl ToString) -> DamagedFile {
        DamagedFile {
            path: path.to_owned(),
            problem: problem.to_string(),
        }
    }

    /// Creates the error for a file that is missing or cannot be read.
    pub(super) fn io(path: &Path, error: &io::Error) -> DamagedFile {
        match error.kind() {
            io::ErrorKind::NotFound => DamagedFile::new(path, "it is missing"),
            _ => DamagedFile::new(path, format!("cannot read it: {error}")),
        }
    }

    /// Appends a sentence to the message.
    pub(super) fn with_note(self, sentence: &str) -> DamagedFile {
        DamagedFile {
            problem: format!("{}. {sentence}", self.problem),
            ..self
        }
    }

    /// Appends the next steps for a restore. `intact` is the last state of `timeline` before the damage.
    pub(super) fn with_advice(self, timeline: &Path, intact: Option<Zxid>) -> DamagedFile {
        let otherwise = match intact {
            Some(zxid) => format!("the last intact state: {}", restore_command(timeline, zxid)),
            None => "a state that does not need it (`ringkeeper verify` lists the intact timelines)".to_owned(),
        };
        let advice = format!("Replace it from another copy of the backup, or restore {otherwise}");
        self.with_note(&advice)
    }
}

/// Returns the command that restores one exact state. It names the timeline, because a zxid can occur in several.
pub(super) fn restore_command(timeline: &Path, zxid: Zxid) -> String {
    format!("`ringkeeper restore --at {zxid} {} zoo.cfg`", quoted(timeline))
}

/// Converts damage to an I/O error of the kind `InvalidData`.
pub(super) fn invalid(damage: DamagedFile) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, damage)
}

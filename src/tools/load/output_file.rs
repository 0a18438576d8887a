//! A file for a result.
//!
//! Invariant: nothing changes at its path until there is a result. A benchmark that fails or is killed therefore leaves
//! no empty file, and an earlier result stays.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

/// A path that is known to be writable.
#[derive(Debug)]
pub struct OutputFile {
    path: PathBuf,
    /// The file, if it exists already. It stays open, because closing a named pipe would end its reader.
    existing: Option<File>,
}

impl OutputFile {
    /// Checks that `path` can be written, so that a mistake does not waste a whole run.
    ///
    /// # Errors
    /// If the file can neither be opened nor created.
    pub fn check(path: &Path) -> io::Result<OutputFile> {
        let existing = match File::options().write(true).open(path) {
            Ok(file) => Some(file),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                File::create(path)?;
                remove(path)?;
                None
            }
            Err(error) => return Err(error),
        };
        let path = path.to_owned();
        Ok(OutputFile { path, existing })
    }

    /// Returns the path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Replaces the file's contents.
    ///
    /// # Errors
    /// If writing fails. A new file is then removed.
    pub fn write(&self, text: &str) -> io::Result<()> {
        let written = self.open()?.write_all(text.as_bytes());
        if written.is_err() && self.existing.is_none() {
            // The error of the write is the one to report.
            let _ = remove(&self.path);
        }
        written
    }

    /// Creates or empties the file, and returns it.
    pub(crate) fn open(&self) -> io::Result<File> {
        let Some(file) = &self.existing else {
            return File::create(&self.path);
        };
        if file.metadata()?.is_file() {
            file.set_len(0)?;
        }
        file.try_clone()
    }
}

/// Removes the file at `path`, but not a symbolic link to it.
fn remove(path: &Path) -> io::Result<()> {
    fs::remove_file(path.canonicalize()?)
}

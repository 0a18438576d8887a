//! Keeps files open, compares them with what they must contain, and copies them back if another program removes or
//! replaces them.
//!
//! An open file keeps its contents when it loses its name, including everything that is written to it later. Linux
//! cannot give such a file a name again, so it is copied.
//!
//! Invariant: a copy gets its name only when it is complete and durable. It never overwrites another file.
//!
//! The caller decides which files to hold, notices their removal, and keeps them unchanged during a copy.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use crate::disk::{Disk, DiskFile, HeldFile, OpenMode, Strategy, write_padded};

/// The name of a copy that is being written.
pub const COPY_NAME: &str = "restoring.tmp";

/// The prefix that is added to the name of a file that another program has written.
const SET_ASIDE_PREFIX: &str = "replaced.";

/// The number of bytes that are copied at a time.
const PIECE_LEN: u64 = 1 << 20;

/// Held files, by the path that they should have.
#[derive(Default)]
pub struct HeldFiles {
    files: RefCell<BTreeMap<PathBuf, Rc<HeldFile>>>,
}

/// Bytes that a file must contain.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Sample {
    /// Their offset in the file.
    pub offset: u64,
    /// The bytes.
    pub bytes: Vec<u8>,
}

impl Sample {
    /// Creates a sample from a copy of `bytes`.
    pub fn new(offset: u64, bytes: &[u8]) -> Sample {
        let bytes = bytes.to_vec();
        Sample { offset, bytes }
    }

    /// Reads all of a small file.
    ///
    /// # Errors
    /// The file cannot be read, or has become shorter.
    pub async fn of_whole(disk: &impl Disk, held: &HeldFile) -> io::Result<Sample> {
        let bytes = disk.read_held(held, 0..held.len).await?;
        Ok(Sample { offset: 0, bytes })
    }
}

/// A held file, and bytes that it must contain.
pub struct Expected {
    /// The file.
    pub file: Rc<HeldFile>,
    /// The bytes.
    pub samples: Vec<Sample>,
}

/// Why a held file was not restored.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action} {path}")]
pub struct RestoreError {
    /// The operation that failed, as a verb.
    pub action: &'static str,
    /// The affected file or directory.
    pub path: PathBuf,
    /// The underlying error.
    pub source: io::Error,
}

impl RestoreError {
    /// Returns a function for `map_err`.
    pub fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> RestoreError + use<> {
        let path = path.to_owned();
        move |source| RestoreError { action, path, source }
    }
}

impl HeldFiles {
    /// Returns the file that is held for `path`.
    pub fn get(&self, path: &Path) -> Option<Rc<HeldFile>> {
        self.files.borrow().get(path).cloned()
    }

    /// Returns the paths of all held files, sorted.
    pub fn paths(&self) -> Vec<PathBuf> {
        self.files.borrow().keys().cloned().collect()
    }

    /// Holds `file` for `path`, instead of any other.
    pub fn insert(&self, path: &Path, file: HeldFile) {
        self.files.borrow_mut().insert(path.to_owned(), Rc::new(file));
    }

    /// Holds the file at `path`, if there is one and none is held for that path yet.
    ///
    /// # Errors
    /// The file exists, but cannot be opened.
    pub async fn hold_if_new(&self, disk: &impl Disk, path: &Path) -> io::Result<()> {
        if self.get(path).is_some() {
            return Ok(());
        }
        let file = match disk.hold(path).await {
            Err(error) if is_missing(&error) => return Ok(()),
            file => file?,
        };
        // Another task may have inserted a newer file meanwhile.
        if self.get(path).is_none() {
            self.insert(path, file);
        }
        Ok(())
    }

    /// Closes the file that is held for `path`, if any.
    pub fn release(&self, path: &Path) {
        self.files.borrow_mut().remove(path);
    }

    /// Closes the files whose paths `is_needed` rejects.
    pub fn retain(&self, is_needed: impl Fn(&Path) -> bool) {
        self.files.borrow_mut().retain(|path, _| is_needed(path));
    }

    /// Copies the file that is held for `path` to that path, calls `reopen`, and then holds the copy instead. `reopen`
    /// must direct all further writes to the copy.
    ///
    /// # Errors
    /// The call can be retried. If the held file could not be read, it has been released.
    pub async fn restore<D: Disk>(
        &self,
        disk: &D,
        path: &Path,
        reopen: impl AsyncFnOnce() -> io::Result<()>,
    ) -> Result<(), RestoreError> {
        let Some(held) = self.get(path) else { return Ok(()) };
        let temporary = path.with_file_name(COPY_NAME);
        if let Err(error) = self.copy(disk, &held, path, &temporary).await {
            // If the removal fails, the next attempt or the next start cleans up.
            let _ = disk.remove(&temporary).await;
            return Err(error);
        }

        self.install(disk, &temporary, path, reopen).await
    }

    /// Like [`restore`](HeldFiles::restore), but writes `bytes` instead of the held file's contents.
    ///
    /// # Errors
    /// The call can be retried.
    pub async fn restore_from<D: Disk>(
        &self,
        disk: &D,
        path: &Path,
        bytes: &[u8],
        reopen: impl AsyncFnOnce() -> io::Result<()>,
    ) -> Result<(), RestoreError> {
        let temporary = path.with_file_name(COPY_NAME);
        let written = async {
            let file = disk.open(&temporary, OpenMode::Fresh, Strategy::Buffered).await?;
            write_padded(&file, bytes, 0).await?;
            file.sync().await?;
            file.close().await
        };
        written.await.map_err(RestoreError::io("write", &temporary))?;
        self.install(disk, &temporary, path, reopen).await
    }

    /// Gives the durable file `temporary` the name `path`, calls `reopen`, and holds the file.
    async fn install<D: Disk>(
        &self,
        disk: &D,
        temporary: &Path,
        path: &Path,
        reopen: impl AsyncFnOnce() -> io::Result<()>,
    ) -> Result<(), RestoreError> {
        let copy = disk.hold(temporary).await;
        let copy = copy.map_err(RestoreError::io("open", temporary))?;
        set_aside(disk, path).await?;
        rename_durably(disk, temporary, path).await?;
        reopen().await.map_err(RestoreError::io("open", path))?;
        self.insert(path, copy);
        Ok(())
    }

    /// Writes a durable copy of `held`, which belongs at `path`, to `temporary`.
    async fn copy<D: Disk>(
        &self,
        disk: &D,
        held: &HeldFile,
        path: &Path,
        temporary: &Path,
    ) -> Result<(), RestoreError> {
        let failed = |action| RestoreError::io(action, temporary);
        let file = disk.open(temporary, OpenMode::Fresh, Strategy::Direct).await;
        let file = file.map_err(failed("create"))?;
        file.reserve(held.len).await.map_err(failed("allocate"))?;

        for start in (0..held.len).step_by(PIECE_LEN as usize) {
            let end = held.len.min(start + PIECE_LEN);
            let bytes = match disk.read_held(held, start..end).await {
                Ok(bytes) => bytes,
                Err(source) => {
                    self.release(path);
                    return Err(RestoreError::io("read the removed file", path)(source));
                }
            };
            write_padded(&file, &bytes, start).await.map_err(failed("write"))?;
        }
        file.sync().await.map_err(failed("sync"))?;
        file.close().await.map_err(failed("close"))
    }
}

/// Returns whether `error` means that nothing has the path, also because a file has replaced one of its directories.
pub fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

/// Returns for each of the `files` whether it has its samples, and is as long as when it was opened.
///
/// # Errors
/// The files could not be examined. A file that cannot be read is no error, and does not have its samples.
pub async fn compare(disk: &impl Disk, files: &[Expected]) -> io::Result<Vec<bool>> {
    let mut parts = Vec::new();
    for Expected { file, samples } in files {
        let last_byte = file.len.saturating_sub(1)..file.len;
        parts.push((&**file, last_byte));
        for sample in samples {
            parts.push((&**file, sample.offset..sample.offset + sample.bytes.len() as u64));
        }
    }

    let mut results = disk.read_held_parts(parts).await?.into_iter();
    let mut next = || results.next().expect("there is a result for each part");
    let mut are_intact = Vec::new();
    for expected in files {
        let mut is_intact = next().is_ok();
        for sample in &expected.samples {
            is_intact &= next().is_ok_and(|bytes| bytes == sample.bytes);
        }
        are_intact.push(is_intact);
    }
    Ok(are_intact)
}

/// Returns the name under which [`set_aside`] keeps the file at `path`.
pub fn aside_path(path: &Path) -> PathBuf {
    let name = path.file_name().expect("a file has a name").to_string_lossy();
    path.with_file_name(format!("{SET_ASIDE_PREFIX}{name}"))
}

/// Durably renames the file at `path`, if there is one, so that the server never reads it.
///
/// # Errors
/// The call can be retried.
pub async fn set_aside(disk: &impl Disk, path: &Path) -> Result<(), RestoreError> {
    if disk.metadata_async(path).await.is_err() {
        return Ok(());
    }
    let aside = aside_path(path);
    rename_durably(disk, path, &aside).await?;
    tracing::warn!(path = %aside.display(), "set aside a file that another program has written");
    Ok(())
}

async fn rename_durably(disk: &impl Disk, from: &Path, to: &Path) -> Result<(), RestoreError> {
    disk.rename(from, to).await.map_err(RestoreError::io("rename", from))?;
    let dir = to.parent().expect("a file is in a directory");
    let synced = disk.sync_dir(dir).await;
    synced.map_err(RestoreError::io("sync the directory", dir))
}

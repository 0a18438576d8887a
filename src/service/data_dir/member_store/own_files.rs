//! The server's own files other than segments, which it holds open, and what they must contain. The store can thus
//! notice when one is removed or overwritten in place, and restore it.
//!
//! A small file is remembered completely, and can be written again from memory. Of a snapshot, only the trailer is.
//!
//! Invariant: a small file is the server's own only if it existed at the start, or the store has written it since. It
//! is not compared while the store writes it.

mod snapshots;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use shared::file_guard::FileGuard;
use storage::Disk;
use storage::held::{HeldFiles, RestoreError, Sample};

use crate::recovery::generation::FoundSnapshots;

/// The files that the server has found at its start, or has written since.
pub(super) struct OwnFiles<D> {
    disk: D,
    held: HeldFiles,
    /// The expected contents, by path.
    files: RefCell<BTreeMap<PathBuf, State>>,
    /// The state that is shared with the snapshot writer. It is a private one until the snapshots are shared.
    guard: RefCell<Arc<FileGuard>>,
    /// The snapshots that recovery has found, until they are shared.
    found_snapshots: RefCell<FoundSnapshots>,
}

enum State {
    /// The store is writing the file.
    Changing,
    /// The file has to be read.
    Unread,
    Known(Rc<Sample>),
}

impl<D: Disk> OwnFiles<D> {
    /// Begins with the snapshots that recovery has found. No file is held yet.
    pub(super) fn new(disk: D, found_snapshots: FoundSnapshots) -> OwnFiles<D> {
        OwnFiles {
            disk,
            held: HeldFiles::default(),
            files: RefCell::default(),
            guard: RefCell::default(),
            found_snapshots: RefCell::new(found_snapshots),
        }
    }

    /// Returns the descriptors that keep the files' data after a removal.
    pub(super) fn held(&self) -> &HeldFiles {
        &self.held
    }

    /// Returns whether the server has found or written a file at `path`.
    pub(super) fn is_own(&self, path: &Path) -> bool {
        self.files.borrow().contains_key(path)
    }

    /// Returns whether the file at `path` is the server's own, and its contents are yet to be read.
    pub(super) fn is_unread(&self, path: &Path) -> bool {
        matches!(self.files.borrow().get(path), Some(State::Unread))
    }

    /// Returns what the file at `path` must contain, if that is known.
    pub(super) fn sample(&self, path: &Path) -> Option<Rc<Sample>> {
        match self.files.borrow().get(path)? {
            State::Known(sample) => Some(Rc::clone(sample)),
            State::Changing | State::Unread => None,
        }
    }

    /// Records what the file at `path` must contain.
    fn set(&self, path: &Path, sample: Sample) {
        self.set_state(path, State::Known(Rc::new(sample)));
    }

    /// Records that the server has found a file at `path`, unless it already knows one.
    pub(super) fn add(&self, path: &Path) {
        self.files.borrow_mut().entry(path.to_owned()).or_insert(State::Unread);
    }

    /// Runs an operation that writes the file at `path`.
    pub(super) async fn change<T>(&self, path: &Path, write: impl Future<Output = T>) -> T {
        self.set_state(path, State::Changing);
        let result = write.await;
        self.set_state(path, State::Unread);
        result
    }

    /// Holds a small file that the server has just found or written, and remembers its contents. They are read from the
    /// file, unless `known_contents` returns them.
    pub(super) async fn read_small_file(
        &self,
        path: &Path,
        known_contents: impl FnOnce() -> Option<Vec<u8>>,
    ) -> io::Result<()> {
        if !self.is_unread(path) {
            return Ok(());
        }
        self.held.hold_if_new(&self.disk, path).await?;
        let Some(held) = self.held.get(path) else { return Ok(()) };
        let sample = match known_contents() {
            Some(bytes) => Sample::new(0, &bytes),
            None => Sample::of_whole(&self.disk, &held).await?,
        };
        if self.is_unread(path) {
            self.set(path, sample);
        }
        Ok(())
    }

    /// Writes a small file again, from memory if its contents are known.
    pub(super) async fn restore_small_file(
        &self,
        path: &Path,
        reopen: impl AsyncFnOnce() -> io::Result<()>,
    ) -> Result<(), RestoreError> {
        match self.sample(path) {
            Some(contents) => self.held.restore_from(&self.disk, path, &contents.bytes, reopen).await,
            None => self.held.restore(&self.disk, path, reopen).await,
        }
    }

    /// Forgets the contents of the files whose paths `is_kept` rejects.
    pub(super) fn retain(&self, is_kept: impl Fn(&Path) -> bool) {
        self.files.borrow_mut().retain(|path, _| is_kept(path));
    }

    fn set_state(&self, path: &Path, state: State) {
        self.files.borrow_mut().insert(path.to_owned(), state);
    }
}

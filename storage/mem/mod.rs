//! An in-memory disk that simulates torn writes, lost writes and I/O errors. It runs on any executor.
//!
//! Every operation is recorded. [`MemDisk::images`] replays a recorded run and produces every disk that a crash at any
//! operation could have left. [`MemDisk::crash_with`] simulates one power failure, with the outcome chosen by the
//! caller.
//!
//! Faults are injected with [`MemDisk::fail`] (I/O errors), [`MemDisk::set_free`] (a full disk), [`MemDisk::corrupt`]
//! (damage), [`MemDisk::lose_page`] (an unreadable page) and [`MemDisk::hold_syncs`] (a slow disk).
//!
//! No executor is needed: every future is ready when first polled, except for held syncs. [`block_on`] and
//! [`poll_once`] run them.
//!
//! A failed sync loses the data that it should have made durable, and the next sync succeeds without it. Linux behaves
//! the same way, which is why a failed sync must never be retried.

mod drive;
mod file;
mod held;
mod holds;
mod image;
mod map;
mod metadata;
mod space;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use crate::disk::{Disk, DiskFile, Entry, FreeSpace, HeldFile, Metadata, OpenMode, Strategy, block_down, write_padded};
use crate::scrub::ScrubTarget;

pub use drive::{block_on, poll_once};
pub use file::MemFile;
use image::Durable;
pub use image::{Image, SECTOR};
pub use map::MemMap;
pub use space::Quota;

/// Identifies a file independently of its name, like an inode number.
type FileId = usize;

/// A recorded operation.
#[derive(Clone, Debug)]
pub(crate) enum Op {
    Create {
        file: FileId,
        path: PathBuf,
    },
    Write {
        file: FileId,
        offset: u64,
        data: Rc<[u8]>,
    },
    Allocate {
        file: FileId,
        len: u64,
    },
    Sync {
        file: FileId,
    },
    /// The file's unsynced writes are lost for good.
    Lose {
        file: FileId,
    },
    /// Only the unsynced write at this offset becomes durable.
    SyncWrite {
        file: FileId,
        offset: u64,
    },
    /// Only the unsynced write at this offset is lost for good.
    LoseWrite {
        file: FileId,
        offset: u64,
    },
    Rename {
        file: FileId,
        from: PathBuf,
        to: PathBuf,
    },
    Remove {
        path: PathBuf,
    },
    /// Durable immediately, as `Disk::create_dir` guarantees.
    CreateDir {
        dir: PathBuf,
    },
    RemoveDir {
        dir: PathBuf,
    },
    SyncDir {
        dir: PathBuf,
    },
    /// A marker set by the test: this value was acknowledged.
    Note(u64),
}

/// The kind of call that an injected fault applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    /// Creating a directory.
    CreateDir,
    /// Removing a directory.
    RemoveDir,
    /// Listing a directory.
    List,
    /// Opening or creating a file.
    Open,
    /// A write, including that of `write_durable`.
    Write,
    /// Allocating space.
    Allocate,
    /// A sync of a file, including that of `write_durable`.
    Sync,
    /// Renaming a file.
    Rename,
    /// Removing a file.
    Remove,
    /// A sync of a directory.
    SyncDir,
    /// Mapping a file.
    Map,
}

/// A planned fault.
#[derive(Clone, Copy, Debug)]
struct Fault {
    call: Call,
    /// The number of matching calls that still succeed first.
    skip: usize,
    error: io::ErrorKind,
    /// The number of matching calls that then fail.
    times: usize,
}

/// An in-memory disk with fault injection. Clones refer to the same disk.
#[derive(Clone, Default)]
pub struct MemDisk {
    inner: Rc<RefCell<Inner>>,
}

#[derive(Default)]
struct Inner {
    dirs: BTreeSet<PathBuf>,
    names: BTreeMap<PathBuf, FileId>,
    files: Vec<Vec<u8>>,
    /// The durable state when this disk was created, with the same file ids. `history` applies on top of it.
    base: Durable,
    history: Vec<Op>,
    /// Whether operations are applied directly to `base`, leaving `history` empty.
    is_without_history: bool,
    faults: Vec<Fault>,
    /// The unreadable blocks, each as its file and its offset.
    lost: BTreeSet<(FileId, u64)>,
    /// For each file that has been held, the token of which each [`HeldFile`] has a clone.
    hold_tokens: BTreeMap<FileId, Arc<()>>,
    /// The paths whose times have been set.
    touched: BTreeSet<PathBuf>,
    /// Bytes that may still be allocated, or `None` for no limit.
    free: Option<u64>,
    /// The limit on the total length of the files.
    capacity: Option<u64>,
    /// The kind of quota that sets `capacity`, or `None` if the size of the volume does.
    quota: Option<Quota>,
    /// Whether overwriting also needs free space (copy-on-write).
    is_copy_on_write: bool,
    /// How many more syncs complete before syncs are held, or `None` if none are held.
    syncs_until_hold: Option<usize>,
    /// The overlapping writes in flight, oldest first.
    overlapping: Vec<holds::OverlappingWrite>,
    /// The tasks that wait for a held sync or for free space.
    waiting: Vec<Waker>,
}

impl MemDisk {
    /// Creates an empty disk.
    pub fn new() -> MemDisk {
        MemDisk::default()
    }

    /// Creates an empty disk that does not record its operations, for long runs such as simulations.
    ///
    /// It can crash at any time, but has no [`images`](MemDisk::images) of earlier points. The disk that a crash
    /// returns does not record either.
    pub fn without_history() -> MemDisk {
        let disk = MemDisk::new();
        disk.inner.borrow_mut().is_without_history = true;
        disk
    }

    /// After `skip` more calls of this kind, the next `times` fail with `error`.
    pub fn fail(&self, call: Call, skip: usize, times: usize, error: io::ErrorKind) {
        self.inner.borrow_mut().faults.push(Fault {
            call,
            skip,
            error,
            times,
        });
    }

    /// Cancels all planned faults.
    pub fn clear_faults(&self) {
        self.inner.borrow_mut().faults.clear();
    }

    /// Sets the bytes that may still be allocated, or `None` for no limit. Removing a file frees its space.
    pub fn set_free(&self, free: Option<u64>) {
        self.inner.borrow_mut().free = free;
        self.wake_writers();
    }

    /// Changes the bytes of a file directly, without recording an operation.
    ///
    /// # Panics
    /// If there is no such file.
    pub fn corrupt(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
        let inner = &mut *self.inner.borrow_mut();
        let file = inner.names[path];
        change(&mut inner.files[file]);
    }

    /// Makes the page at `offset` unreadable until it is written again. It is readable on the disk that a crash
    /// returns.
    ///
    /// # Panics
    /// If there is no such file.
    pub fn lose_page(&self, path: &Path, offset: u64) {
        let inner = &mut *self.inner.borrow_mut();
        inner.lost.insert((inner.names[path], block_down(offset)));
    }

    /// Returns the bytes of a file, or `None` if it does not exist.
    pub fn bytes(&self, path: &Path) -> Option<Vec<u8>> {
        let inner = self.inner.borrow();
        inner.names.get(path).map(|&file| inner.files[file].clone())
    }

    /// Returns the paths of all files, sorted.
    pub fn paths(&self) -> Vec<PathBuf> {
        self.inner.borrow().names.keys().cloned().collect()
    }

    /// Swaps the contents of two files.
    ///
    /// # Panics
    /// If either does not exist.
    pub fn swap(&self, first: &Path, second: &Path) {
        let inner = &mut *self.inner.borrow_mut();
        let first_file = inner.names[first];
        let second_file = inner.names[second];
        inner.names.insert(first.to_owned(), second_file);
        inner.names.insert(second.to_owned(), first_file);
    }

    /// Removes a file directly, without recording an operation.
    ///
    /// # Panics
    /// If it does not exist.
    pub fn remove_unrecorded(&self, path: &Path) {
        self.inner.borrow_mut().names.remove(path).expect("a file to remove");
    }

    /// Makes the next call of this kind fail with `error`.
    #[cfg(test)]
    pub(crate) fn fail_next(&self, call: Call, error: io::ErrorKind) {
        self.fail_after(call, 0, error);
    }

    /// Makes one call of this kind fail with `error`, after `skip` others have succeeded.
    #[cfg(test)]
    pub(crate) fn fail_after(&self, call: Call, skip: usize, error: io::ErrorKind) {
        self.fail(call, skip, 1, error);
    }

    /// Returns the number of operations recorded so far.
    pub fn recorded(&self) -> usize {
        self.inner.borrow().history.len()
    }

    /// Records that the test has seen `value` acknowledged.
    pub fn note(&self, value: u64) {
        self.record(Op::Note(value));
    }

    /// Returns an independent disk with the same files, all durable, as after a clean shutdown.
    #[must_use]
    pub fn copy(&self) -> MemDisk {
        let inner = self.inner.borrow();
        let dirs = inner.dirs.clone();
        let names = inner.names.clone();
        let copy = MemDisk::from_durable(dirs, names, inner.files.clone(), inner.is_without_history);
        copy.inner.borrow_mut().lost.clone_from(&inner.lost);
        copy
    }

    /// Like [`copy`](MemDisk::copy), but the copy records its operations in any case.
    #[cfg(test)]
    pub(crate) fn copy_with_history(&self) -> MemDisk {
        let copy = self.copy();
        copy.inner.borrow_mut().is_without_history = false;
        copy
    }

    fn from_durable(
        dirs: BTreeSet<PathBuf>,
        names: BTreeMap<PathBuf, FileId>,
        files: Vec<Vec<u8>>,
        is_without_history: bool,
    ) -> MemDisk {
        let base = Durable::all(&dirs, &names, &files);
        let inner = Inner {
            dirs,
            names,
            files,
            base,
            is_without_history,
            ..Inner::default()
        };
        MemDisk {
            inner: Rc::new(RefCell::new(inner)),
        }
    }

    /// Counts a call towards the planned faults, and returns the error of the first one that is due.
    fn inject_fault(&self, call: Call) -> io::Result<()> {
        let inner = &mut *self.inner.borrow_mut();
        for (at, fault) in inner.faults.iter_mut().enumerate() {
            if fault.call != call {
                continue;
            }
            if fault.skip > 0 {
                fault.skip -= 1;
                continue;
            }
            let error = fault.error;
            fault.times -= 1;
            if fault.times == 0 {
                inner.faults.remove(at);
            }
            return Err(error.into());
        }
        Ok(())
    }

    fn record(&self, op: Op) {
        self.inner.borrow_mut().record(op);
    }
}

impl Inner {
    fn record(&mut self, op: Op) {
        if self.is_without_history {
            self.base.record(&op);
        } else {
            self.history.push(op);
        }
    }

    /// Returns whether there is a file or directory below `dir`.
    fn is_used(&self, dir: &Path) -> bool {
        self.all_paths().any(|path| path != dir && path.starts_with(dir))
    }

    /// Returns the paths of all files, and then of all directories.
    fn all_paths(&self) -> impl Iterator<Item = &PathBuf> {
        self.names.keys().chain(&self.dirs)
    }

    /// Creates an empty file, which replaces any other at `path`.
    fn create(&mut self, path: &Path) -> io::Result<FileId> {
        if path.parent().is_none_or(|dir| !self.dirs.contains(dir)) {
            return Err(io::ErrorKind::NotFound.into());
        }
        if self.free == Some(0) {
            return Err(io::ErrorKind::StorageFull.into());
        }

        let file = self.files.len();
        self.files.push(Vec::new());
        self.names.insert(path.to_owned(), file);
        self.record(Op::Create {
            file,
            path: path.to_owned(),
        });
        Ok(file)
    }
}

impl Disk for MemDisk {
    type File = MemFile;
    type Map = MemMap;

    async fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.inject_fault(Call::CreateDir)?;
        let inner = &mut *self.inner.borrow_mut();
        for dir in dir.ancestors() {
            if inner.dirs.insert(dir.to_owned()) {
                inner.record(Op::CreateDir { dir: dir.to_owned() });
            }
        }
        Ok(())
    }

    async fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.inject_fault(Call::RemoveDir)?;
        let inner = &mut *self.inner.borrow_mut();
        if !inner.dirs.contains(dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        if inner.is_used(dir) {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
        inner.dirs.remove(dir);
        inner.record(Op::RemoveDir { dir: dir.to_owned() });
        Ok(())
    }

    async fn list(&self, dir: &Path) -> io::Result<Vec<Entry>> {
        self.inject_fault(Call::List)?;
        let inner = self.inner.borrow();
        if !inner.dirs.contains(dir) {
            return Err(io::ErrorKind::NotFound.into());
        }

        let mut entries = Vec::new();
        for (path, &file) in &inner.names {
            if path.parent() == Some(dir) {
                let name = path.file_name().expect("files have names");
                entries.push(Entry {
                    name: name.to_string_lossy().into_owned(),
                    len: inner.files[file].len() as u64,
                });
            }
        }
        Ok(entries)
    }

    async fn open(&self, path: &Path, open: OpenMode, _strategy: Strategy) -> io::Result<MemFile> {
        self.inject_fault(Call::Open)?;
        let inner = &mut *self.inner.borrow_mut();
        let file = match open {
            OpenMode::Existing => *inner.names.get(path).ok_or(io::ErrorKind::NotFound)?,
            OpenMode::Fresh => inner.create(path)?,
        };
        Ok(MemFile {
            disk: self.clone(),
            file,
        })
    }

    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inject_fault(Call::Rename)?;
        let inner = &mut *self.inner.borrow_mut();
        let file = inner.names.remove(from).ok_or(io::ErrorKind::NotFound)?;
        inner.names.insert(to.to_owned(), file);
        inner.record(Op::Rename {
            file,
            from: from.to_owned(),
            to: to.to_owned(),
        });
        Ok(())
    }

    async fn remove_large(&self, path: &Path) -> io::Result<()> {
        // The real implementation syncs the directory, so this call can be held too.
        self.wait_if_held().await;
        self.remove(path).await
    }

    async fn remove(&self, path: &Path) -> io::Result<()> {
        self.inject_fault(Call::Remove)?;
        let inner = &mut *self.inner.borrow_mut();
        let file = inner.names.remove(path).ok_or(io::ErrorKind::NotFound)?;
        let len = inner.files[file].len() as u64;
        inner.free = inner.free.map(|free| free + len);
        inner.record(Op::Remove { path: path.to_owned() });
        Ok(())
    }

    async fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.inject_fault(Call::SyncDir)?;
        self.record(Op::SyncDir { dir: dir.to_owned() });
        Ok(())
    }

    fn free(&self, _dir: &Path) -> Option<FreeSpace> {
        self.free_space()
    }

    async fn may_have_quota(&self, _dir: &Path) -> bool {
        self.quota() == Some(Quota::Listed)
    }

    async fn allocatable(&self, _dir: &Path, wanted_bytes: u64) -> Option<u64> {
        self.measure(wanted_bytes)
    }

    fn supports_overlap(&self, _dir: &Path) -> bool {
        true
    }

    /// Returns immediately, because nothing else uses this disk.
    async fn rest(&self, _time: Duration) {}

    fn map(&self, path: &Path) -> io::Result<MemMap> {
        self.inject_fault(Call::Map)?;
        let inner = self.inner.borrow();
        let file = *inner.names.get(path).ok_or(io::ErrorKind::NotFound)?;
        let lost: Vec<usize> = inner
            .lost
            .iter()
            .filter(|(other, _)| *other == file)
            .map(|(_, offset)| *offset as usize)
            .collect();
        MemMap::new(&inner.files[file], &lost)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.metadata_of(path)
    }

    async fn touch(&self, path: &Path) -> io::Result<()> {
        self.touch_path(path)
    }

    async fn hold(&self, path: &Path) -> io::Result<HeldFile> {
        self.hold_file(path)
    }

    async fn read_held(&self, held: &HeldFile, range: Range<u64>) -> io::Result<Vec<u8>> {
        self.read_held_file(held, range)
    }

    fn names(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.inject_fault(Call::List)?;
        self.metadata(dir)?;
        let inner = self.inner.borrow();
        let inside = inner.all_paths().filter(|path| path.parent() == Some(dir));
        let names = inside.filter_map(|path| path.file_name());
        Ok(names.map(|name| name.to_string_lossy().into_owned()).collect())
    }

    /// Removes the zeros that fill the last block.
    fn read_text(&self, path: &Path) -> io::Result<Vec<u8>> {
        let mut bytes = self.bytes(path).ok_or(io::ErrorKind::NotFound)?;
        let text_len = bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
        bytes.truncate(text_len);
        Ok(bytes)
    }

    /// Overwrites the old text with zeros, because a file here cannot shrink.
    async fn write_text(&self, path: &Path, text: &str) -> io::Result<()> {
        let old_len = self.bytes(path).map(|old| old.len());
        let mode = if old_len.is_some() {
            OpenMode::Existing
        } else {
            OpenMode::Fresh
        };
        let file = self.open(path, mode, Strategy::Buffered).await?;
        let mut bytes = text.as_bytes().to_vec();
        bytes.resize(bytes.len().max(old_len.unwrap_or(0)), 0);
        write_padded(&file, &bytes, 0).await?;
        file.sync().await
    }

    fn scrub_target(&self, path: &Path) -> ScrubTarget {
        ScrubTarget::in_memory(path, self.bytes(path))
    }
}

//! The base directories of a running server: the volume that each is on, and the lock in it.
//!
//! Invariant: files are restored only into directories that this process has locked, on the volumes on which it has
//! started. Files on another volume would be hidden when the right one is mounted again, and with them the writes that
//! were acknowledged in the meantime.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use storage::disk::Metadata;
use storage::held::{RestoreError, is_missing};
use storage::lock::LOCK_NAME;
use storage::{DirLock, Disk};

/// The base directories, as the server found them at its start.
#[derive(Default)]
pub(super) struct BaseDirs {
    volumes: RefCell<BTreeMap<PathBuf, Volume>>,
    /// The lock files that were locked before recovery, by their path. The process keeps them open.
    first_locks: RefCell<BTreeMap<PathBuf, Metadata>>,
    /// The locks that have replaced those.
    new_locks: RefCell<BTreeMap<PathBuf, (Metadata, DirLock)>>,
}

/// Identifies the volume that a directory is on, also after it has been mounted again.
#[derive(Clone, Copy)]
struct Volume {
    device: u64,
    /// Its top directory, if that is known. It tells a bind mount from other parts of the same file system.
    root: Option<Metadata>,
}

impl Volume {
    /// Returns the volume of `dir`, or of its closest ancestor that exists.
    async fn of(disk: &impl Disk, dir: &Path) -> io::Result<Volume> {
        for ancestor in dir.ancestors() {
            // The last ancestor of a relative path is empty.
            let ancestor = if ancestor.as_os_str().is_empty() {
                Path::new(".")
            } else {
                ancestor
            };
            let device = match disk.metadata_async(ancestor).await {
                Err(error) if is_missing(&error) => continue,
                found => found?.device,
            };
            let root = disk.mount_root(ancestor).await?;
            return Ok(Volume { device, root });
        }
        Err(io::ErrorKind::NotFound.into())
    }

    fn is_same(&self, other: &Volume) -> bool {
        let has_same_root = self
            .root
            .zip(other.root)
            .is_none_or(|(root, other)| root.is_same_file(&other));
        self.device == other.device && has_same_root
    }
}

impl BaseDirs {
    /// Records a directory that the server has just started in, and its lock file if it has one.
    pub(super) async fn add(&self, disk: &impl Disk, dir: &Path) {
        if let Ok(found) = disk.metadata_async(dir).await {
            let volume = Volume {
                device: found.device,
                root: disk.mount_root(dir).await.ok().flatten(),
            };
            self.volumes.borrow_mut().insert(dir.to_owned(), volume);
        }
        let lock = dir.join(LOCK_NAME);
        if let Ok(found) = disk.metadata_async(&lock).await {
            self.first_locks.borrow_mut().insert(lock, found);
        }
    }

    /// Returns the paths of the lock files.
    pub(super) fn lock_paths(&self) -> Vec<PathBuf> {
        self.first_locks.borrow().keys().cloned().collect()
    }

    /// Returns whether this process has locked `file`.
    pub(super) fn has_locked(&self, file: &Metadata) -> bool {
        let is_first = self.first_locks.borrow().values().any(|lock| lock.is_same_file(file));
        is_first
            || self
                .new_locks
                .borrow()
                .values()
                .any(|(lock, _)| lock.is_same_file(file))
    }

    /// Creates and locks the file at `path`, unless another process has locked it.
    pub(super) async fn lock_again(&self, disk: &impl Disk, path: &Path) -> Result<(), RestoreError> {
        // The two base directories may be the same one.
        if disk.metadata_async(path).await.is_ok_and(|file| self.has_locked(&file)) {
            return Ok(());
        }

        let dir = path.parent().expect("a lock is in a directory").to_owned();
        let locked = async {
            let taken = disk.unblock(move || DirLock::take_without_waiting(&dir)).await?;
            let lock = taken.map_err(io::Error::other)?;
            Ok((disk.metadata_async(path).await?, lock))
        };
        let lock = locked.await.map_err(RestoreError::io("lock", path))?;
        self.new_locks.borrow_mut().insert(path.to_owned(), lock);
        Ok(())
    }

    /// Checks that each directory is still on its volume, or would be created there.
    pub(super) async fn check_volumes(&self, disk: &impl Disk) -> Result<(), RestoreError> {
        let volumes = self.volumes.borrow().clone();
        for (dir, volume) in volumes {
            let failed = RestoreError::io("use", &dir);
            match Volume::of(disk, &dir).await {
                Ok(found) if found.is_same(&volume) => {}
                Ok(_) => {
                    // The kind differs from that of other failures, so that this one is logged after them.
                    let text = "its volume is not mounted there any more";
                    return Err(failed(io::Error::new(io::ErrorKind::CrossesDevices, text)));
                }
                Err(error) => return Err(failed(error)),
            }
        }
        Ok(())
    }
}

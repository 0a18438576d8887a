//! What the in-memory disk knows about a file besides its contents.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::MemDisk;
use crate::disk::Metadata;

/// The disk has no clock, so the creation times of its files are this time plus their ids.
const FIRST_CREATION: Duration = Duration::from_secs(1_800_000_000);

impl MemDisk {
    /// Returns the paths that were [touched](crate::Disk::touch) since the last call.
    pub fn take_touched(&self) -> BTreeSet<PathBuf> {
        std::mem::take(&mut self.inner.borrow_mut().touched)
    }

    /// Implements [`Disk::touch`](crate::Disk::touch).
    pub(super) fn touch_path(&self, path: &Path) -> io::Result<()> {
        self.metadata_of(path)?;
        self.inner.borrow_mut().touched.insert(path.to_owned());
        Ok(())
    }

    /// Implements [`Disk::metadata`](crate::Disk::metadata).
    pub(super) fn metadata_of(&self, path: &Path) -> io::Result<Metadata> {
        let inner = self.inner.borrow();
        let file = inner.names.get(path);
        if file.is_none() && !inner.dirs.contains(path) {
            return Err(io::ErrorKind::NotFound.into());
        }

        // There is only one device, and directories have no inode numbers.
        Ok(Metadata {
            is_dir: file.is_none(),
            device: 0,
            inode: file.map_or(0, |&file| file as u64),
            created: file.map(|&file| FIRST_CREATION + Duration::from_nanos(file as u64)),
        })
    }
}

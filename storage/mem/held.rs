//! Held files of the in-memory disk. A file keeps its bytes when it loses its name, and its inode number is its id.

use std::io;
use std::ops::Range;
use std::path::Path;

use super::{FileId, MemDisk};
use crate::disk::{Disk, HeldFile};

impl MemDisk {
    /// Implements [`Disk::hold`].
    pub(super) fn hold_file(&self, path: &Path) -> io::Result<HeldFile> {
        let metadata = self.metadata(path)?;
        if metadata.is_dir {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        let len = self.inner.borrow().files[metadata.inode as FileId].len();
        Ok(HeldFile {
            metadata,
            len: len as u64,
            file: None,
        })
    }

    /// Implements [`Disk::read_held`].
    pub(super) fn read_held_file(&self, held: &HeldFile, range: Range<u64>) -> io::Result<Vec<u8>> {
        let inner = self.inner.borrow();
        let bytes = &inner.files[held.metadata.inode as FileId];
        let part = bytes.get(range.start as usize..range.end as usize);
        Ok(part.ok_or(io::ErrorKind::UnexpectedEof)?.to_vec())
    }
}

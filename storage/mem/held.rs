//! Held files of the in-memory disk. A file keeps its bytes when it loses its name, and its inode number is its id.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::{FileId, MemDisk};
use crate::disk::{Disk, HeldFile, Metadata};

impl MemDisk {
    /// Returns whether a file is [held](Disk::hold), so that its removal would free no space on a real disk.
    pub fn is_held(&self, file: &Metadata) -> bool {
        let inner = self.inner.borrow();
        let token = inner.hold_tokens.get(&(file.inode as FileId));
        token.is_some_and(|token| Arc::strong_count(token) > 1)
    }

    /// Implements [`Disk::hold`].
    pub(super) fn hold_file(&self, path: &Path) -> io::Result<HeldFile> {
        let metadata = self.metadata(path)?;
        if metadata.is_dir {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        let inner = &mut *self.inner.borrow_mut();
        let file = metadata.inode as FileId;
        let len = inner.files[file].len();
        let token = Arc::clone(inner.hold_tokens.entry(file).or_default());
        Ok(HeldFile {
            metadata,
            len: len as u64,
            file: None,
            _token: Some(token),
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

//! Temporary files that each hold one piece of a snapshot, until a slow receiver is ready for it.
//!
//! A file has only the piece's bytes and is never synced, because it is useless after a crash. Its length and checksum
//! stay in memory. It is named like an interrupted snapshot, so the next start removes it, in every release.

use std::io;
use std::path::{Path, PathBuf};

use super::{TMP_SUFFIX, name};
use crate::disk::{Disk, DiskFile, DiskMap, OpenMode, Strategy, write_padded};

/// A piece on disk. If it is dropped, its file stays until the next purge or start.
#[derive(Debug)]
pub struct SpoolFile {
    path: PathBuf,
    len: usize,
    crc: u32,
}

impl SpoolFile {
    /// Writes `bytes` to the spool file with this `number` in the snapshot directory `dir`.
    ///
    /// # Errors
    /// The file cannot be created or written. It is removed.
    pub async fn write<D: Disk>(disk: &D, dir: &Path, number: u64, bytes: &[u8]) -> io::Result<SpoolFile> {
        // No snapshot has a seq in this range.
        let seq = u64::MAX - number;
        let file = SpoolFile {
            path: dir.join(format!("{}{TMP_SUFFIX}", name(seq))),
            len: bytes.len(),
            crc: crc32fast::hash(bytes),
        };
        if let Err(error) = write_file(disk, &file.path, bytes).await {
            file.remove(disk).await;
            return Err(error);
        }
        Ok(file)
    }

    /// Reads the piece, and removes its file.
    ///
    /// # Errors
    /// The file cannot be read, or has changed.
    pub async fn take<D: Disk>(self, disk: &D) -> io::Result<Vec<u8>> {
        let piece = self.read(disk).await;
        self.remove(disk).await;
        piece
    }

    /// Removes the file.
    pub async fn remove<D: Disk>(self, disk: &D) {
        // If the removal fails, the next purge or start removes the file.
        let _ = disk.remove(&self.path).await;
    }

    async fn read<D: Disk>(&self, disk: &D) -> io::Result<Vec<u8>> {
        let SpoolFile { len, crc, .. } = *self;
        let map = disk.map_async(&self.path).await?;
        let copy = move || {
            let piece = map.get(..len)?.to_vec();
            (map.lost().is_none() && crc32fast::hash(&piece) == crc).then_some(piece)
        };
        let damaged = || io::Error::other(format!("{} is damaged", self.path.display()));
        disk.unblock(copy).await?.ok_or_else(damaged)
    }
}

async fn write_file<D: Disk>(disk: &D, path: &Path, bytes: &[u8]) -> io::Result<()> {
    // Bypass the page cache, because dirty pages would delay the syncs of the log.
    let file = disk.open(path, OpenMode::Fresh, Strategy::Direct).await?;
    let written = write_padded(&file, bytes, 0).await;
    let closed = file.close().await;
    written.and(closed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mem::{MemDisk, block_on};
    use crate::snapshot::Snapshots;

    fn spool(disk: &MemDisk) -> io::Result<SpoolFile> {
        let dir = Path::new("/snapshots");
        block_on(disk.create_dir(dir)).unwrap();
        block_on(SpoolFile::write(disk, dir, 0, b"piece"))
    }

    #[test]
    fn a_piece_is_returned_only_if_it_is_intact() {
        let disk = MemDisk::new();
        assert_eq!(block_on(spool(&disk).unwrap().take(&disk)).unwrap(), b"piece");

        let file = spool(&disk).unwrap();
        disk.corrupt(&file.path, |bytes| bytes[2] ^= 1);
        let error = block_on(file.take(&disk)).unwrap_err();
        assert!(error.to_string().ends_with(".tmp is damaged"), "{error}");
        assert!(disk.paths().is_empty());
    }

    #[test]
    fn no_file_remains_after_a_failed_write_or_a_restart() {
        let disk = MemDisk::new();
        drop(spool(&disk).unwrap());
        block_on(Snapshots::open(disk.clone(), Path::new("/snapshots"))).unwrap();
        assert!(disk.paths().is_empty());

        disk.set_free(Some(0));
        assert_eq!(spool(&disk).unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert!(disk.paths().is_empty());
    }
}

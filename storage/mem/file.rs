//! An open file of the in-memory disk. Its writes change the visible bytes at once, and are recorded as unsynced.

use std::io;
use std::rc::Rc;

use super::{Call, FileId, MemDisk, Op};
use crate::disk::{BLOCK, DiskFile, Wait};

/// A file of a [`MemDisk`].
pub struct MemFile {
    pub(super) disk: MemDisk,
    pub(super) file: FileId,
}

impl MemFile {
    /// Makes only the unsynced write at `offset` durable, as the end of an overlapping write does.
    ///
    /// # Errors
    /// An injected fault of a sync. That write is then lost.
    pub fn sync_write(&self, offset: u64) -> io::Result<()> {
        let file = self.file;
        if let Err(error) = self.disk.inject_fault(Call::Sync) {
            self.disk.record(Op::LoseWrite { file, offset });
            return Err(error);
        }
        self.disk.record(Op::SyncWrite { file, offset });
        Ok(())
    }
}

impl DiskFile for MemFile {
    type Buffer = Vec<u8>;

    fn buffer(&self, len: usize) -> Vec<u8> {
        // Non-zero, to expose code that writes bytes it has not initialised.
        vec![0xA5; len.next_multiple_of(BLOCK)]
    }

    async fn write(&self, buffer: Vec<u8>, len: usize, offset: u64) -> io::Result<()> {
        assert!(
            len.is_multiple_of(BLOCK) && offset.is_multiple_of(BLOCK as u64),
            "writes are whole blocks"
        );
        self.disk.inject_fault(Call::Write)?;
        self.disk.check_copy_space(self.file, offset, len)?;
        self.disk.grow(self.file, offset + len as u64)?;

        let inner = &mut *self.disk.inner.borrow_mut();
        let at = usize::try_from(offset).expect("the file has grown to this offset");
        inner.files[self.file][at..at + len].copy_from_slice(&buffer[..len]);
        let written = offset..offset + len as u64;
        inner
            .lost
            .retain(|(file, lost_at)| *file != self.file || !written.contains(lost_at));
        inner.record(Op::Write {
            file: self.file,
            offset,
            data: Rc::from(&buffer[..len]),
        });
        Ok(())
    }

    async fn write_durable(&self, buffer: Vec<u8>, len: usize, offset: u64, _wait: Wait) -> io::Result<()> {
        self.disk.wait_for_copy_space(self.file, offset, len).await;
        self.write(buffer, len, offset).await?;
        self.sync().await
    }

    async fn write_overlapping(&self, buffer: Vec<u8>, len: usize, offset: u64) -> io::Result<()> {
        self.disk.wait_for_copy_space(self.file, offset, len).await;
        let data = Rc::from(&buffer[..len]);
        self.write(buffer, len, offset).await?;
        self.disk.wait_for_release(self.file, offset, data).await;
        let synced = self.sync_write(offset);
        self.disk
            .repeat_writes_in_flight(self.file, offset..offset + len as u64);
        synced
    }

    fn can_overlap(&self) -> bool {
        true
    }

    async fn allocate(&self, len: u64) -> io::Result<()> {
        self.disk.inject_fault(Call::Allocate)?;
        self.disk.grow(self.file, len)?;
        self.disk.record(Op::Allocate { file: self.file, len });
        Ok(())
    }

    async fn sync(&self) -> io::Result<()> {
        self.disk.wait_if_held().await;
        if let Err(error) = self.disk.inject_fault(Call::Sync) {
            self.disk.record(Op::Lose { file: self.file });
            return Err(error);
        }
        self.disk.record(Op::Sync { file: self.file });
        Ok(())
    }

    async fn close(self) -> io::Result<()> {
        Ok(())
    }
}

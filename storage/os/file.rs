//! An open file on the real disk, and its buffers. The file's [`Strategy`] decides how it is written and synced.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};
use std::{fs, io, mem};

use runtime::file::File;
use rustix::fs::{FallocateFlags, fallocate};

use super::space::{self, SpaceTracker};
use crate::disk::{BLOCK, DiskFile, Strategy, Wait, block_up, write_zeros};
use crate::error::is_no_space;
use crate::sys::map::WriteMap;

/// The most buffers that a file keeps for reuse. The log fills one while another is being written.
const SPARE_BUFFERS_MAX: usize = 2;

/// Longer buffers are not kept, so that the batch after a disk stall does not hold its memory on a quiet server.
const SPARE_LEN_MAX_BYTES: usize = 4 << 20;

/// A write can block its thread on the file system's journal, even through io_uring. It therefore starts on the executor only
/// within `FAST_FOR` of a sync that took at most `FAST_SYNC_MAX`.
const FAST_SYNC_MAX: Duration = Duration::from_millis(20);
const FAST_FOR: Duration = Duration::from_secs(1);

/// An open file.
pub struct OsFile {
    file: File,
    path: PathBuf,
    strategy: Strategy,
    /// The map of [`Strategy::Mapped`]. It is created on the first write, when the file has its full length.
    map: RefCell<Option<WriteMap>>,
    /// The memory of earlier writes.
    spare: RefCell<Vec<Vec<u8>>>,
    space: Rc<SpaceTracker>,
    /// When the last sync began, if it was fast.
    fast_at: Cell<Option<Instant>>,
}

/// A buffer to write from.
pub enum OsBuffer {
    /// Ordinary heap memory.
    Heap(Vec<u8>),
    /// Aligned for O_DIRECT.
    Direct(AlignedBuffer),
}

/// Heap memory whose address and length are multiples of [`BLOCK`].
pub struct AlignedBuffer {
    memory: Vec<u8>,
    aligned: Range<usize>,
}

impl OsFile {
    pub(super) fn new(file: fs::File, path: &Path, strategy: Strategy, space: Rc<SpaceTracker>) -> io::Result<OsFile> {
        let (file, path) = (File::new(file)?, path.to_owned());
        Ok(OsFile {
            file,
            path,
            strategy,
            map: RefCell::default(),
            spare: RefCell::default(),
            space,
            fast_at: Cell::new(None),
        })
    }

    fn is_direct(&self) -> bool {
        matches!(self.strategy, Strategy::Direct | Strategy::DirectDsync)
    }

    /// Writes `memory[range]` at `offset`.
    async fn put(&self, memory: &mut Vec<u8>, range: Range<usize>, offset: u64, wait: Wait) -> io::Result<()> {
        let len = range.len();
        let is_fast = || self.fast_at.get().is_some_and(|at| at.elapsed() < FAST_FOR);
        let written;
        if self.strategy == Strategy::Mapped {
            written = self.store(&memory[range], offset);
        } else if wait == Wait::Async && !is_fast() {
            (*memory, written) = self.file.write_on_thread(mem::take(memory), range, offset).await;
        } else if wait == Wait::Async && self.is_direct() {
            (*memory, written) = self.file.write_at(mem::take(memory), range, offset).await;
        } else {
            written = self.file.as_std().write_at(&memory[range], offset);
        }
        // A short write means that the disk filled up during the write.
        if written? == len { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
    }

    /// Stores `bytes` into the file's map, creating the map on the first write.
    fn store(&self, bytes: &[u8], offset: u64) -> io::Result<usize> {
        let mut slot = self.map.borrow_mut();
        let map = match &mut *slot {
            Some(map) => map,
            None => slot.insert(WriteMap::open(&self.path)?),
        };
        let at = usize::try_from(offset).map_err(io::Error::other)?;
        let target = map.get_mut(at..at + bytes.len()).ok_or_else(|| io::Error::from(io::ErrorKind::WriteZero))?;
        target.copy_from_slice(bytes);
        map.check()?;
        Ok(bytes.len())
    }

    /// Keeps the memory of a write for a later one.
    fn keep(&self, memory: Vec<u8>) {
        let mut spare = self.spare.borrow_mut();
        if spare.len() < SPARE_BUFFERS_MAX && memory.len() <= SPARE_LEN_MAX_BYTES {
            spare.push(memory);
        }
    }
}

impl DiskFile for OsFile {
    type Buffer = OsBuffer;

    fn buffer(&self, len: usize) -> OsBuffer {
        let padding = if self.is_direct() { BLOCK } else { 0 };
        let len = len.next_multiple_of(BLOCK) + padding;
        let memory = self.spare.borrow_mut().pop().filter(|memory| memory.len() >= len).unwrap_or_else(|| vec![0; len]);
        if !self.is_direct() {
            return OsBuffer::Heap(memory);
        }
        let start = memory.as_ptr().addr().next_multiple_of(BLOCK) - memory.as_ptr().addr();
        OsBuffer::Direct(AlignedBuffer { aligned: start..start + memory.len() - padding, memory })
    }

    async fn write(&self, buffer: OsBuffer, len: usize, offset: u64) -> io::Result<()> {
        let (mut memory, range) = buffer.into_prefix(len);
        self.put(&mut memory, range, offset, Wait::Async).await?;
        self.keep(memory);
        Ok(())
    }

    async fn write_durable(&self, buffer: OsBuffer, len: usize, offset: u64, wait: Wait) -> io::Result<()> {
        let (mut memory, range) = buffer.into_prefix(len);
        let write_syncs = self.strategy == Strategy::DirectDsync;
        let (began, mut waiting) = (Instant::now(), None);
        while let Err(error) = self.put(&mut memory, range.clone(), offset, wait).await {
            // A write that also syncs is not retried: it is unknown which of the two ran out of space.
            if write_syncs || !is_no_space(&error) {
                return Err(error);
            }
            self.space.wait(&mut waiting, &self.path, &error).await;
        }
        drop(waiting);
        self.keep(memory);
        match wait {
            _ if write_syncs => {}
            Wait::Blocking => self.file.as_std().sync_data()?,
            Wait::Async => self.sync().await?,
        }
        self.fast_at.set((began.elapsed() <= FAST_SYNC_MAX).then_some(began));
        Ok(())
    }

    async fn allocate(&self, len: u64) -> io::Result<()> {
        if self.reserve(len).await? {
            return Ok(());
        }
        let has_len = self.file.unblock(fs::File::metadata).await?.len();
        write_zeros(self, block_up(has_len), len).await
    }

    async fn reserve(&self, len: u64) -> io::Result<bool> {
        let path = self.path.clone();
        let reserve = move |file: &fs::File| {
            space::overwrite_in_place(&path);
            Ok(fallocate(file, FallocateFlags::empty(), 0, len)?)
        };
        match self.file.unblock(reserve).await {
            // The arguments are valid, so either error means that the file system does not support `fallocate`.
            Err(error) if matches!(error.kind(), io::ErrorKind::Unsupported | io::ErrorKind::InvalidInput) => Ok(false),
            reserved => reserved.map(|()| true),
        }
    }

    async fn sync(&self) -> io::Result<()> {
        self.file.sync_data().await
    }

    async fn close(self) -> io::Result<()> {
        self.file.close().await
    }
}

impl OsBuffer {
    /// Returns the buffer's memory, and the position of the buffer's first `len` bytes in it.
    fn into_prefix(self, len: usize) -> (Vec<u8>, Range<usize>) {
        match self {
            OsBuffer::Heap(memory) => (memory, 0..len),
            OsBuffer::Direct(AlignedBuffer { memory, aligned }) => (memory, aligned.start..aligned.start + len),
        }
    }
}

impl AsRef<[u8]> for OsBuffer {
    fn as_ref(&self) -> &[u8] {
        match self {
            OsBuffer::Heap(memory) => memory,
            OsBuffer::Direct(AlignedBuffer { memory, aligned }) => &memory[aligned.clone()],
        }
    }
}

impl AsMut<[u8]> for OsBuffer {
    fn as_mut(&mut self) -> &mut [u8] {
        match self {
            OsBuffer::Heap(memory) => memory,
            OsBuffer::Direct(AlignedBuffer { memory, aligned }) => &mut memory[aligned.clone()],
        }
    }
}

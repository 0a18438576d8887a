//! An open file on the real disk, and its buffers. The file's [`Strategy`] decides how it is written and synced.
//!
//! Invariant: with [`Wait::Async`], the executor's thread neither writes nor syncs, and a durable write is one job for
//! another thread. Only [`Strategy::Mapped`] stores on the executor's thread.
//!
//! Overlapping writes are direct under every strategy. Through the page cache, each sync would wait for the pages of the
//! other writes, and could consume their errors.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io, mem};

use runtime::file::{DroppedOnThread, File};
use rustix::fs::{FallocateFlags, OFlags, fallocate, fcntl_setfl};
use rustix::io::Errno;

use super::direct::ignores_direct_flag;
use super::{OsDisk, quota, space};
use crate::disk::{BLOCK, DiskFile, Strategy, Wait, block_up, write_zeros};
use crate::error::is_no_space;
use crate::lock::segments::SegmentLock;
use crate::sys::map::WriteMap;

/// The most buffers that a file keeps for reuse. The log fills one while another is being written.
const SPARE_BUFFERS_MAX: usize = 2;

/// The length of the longest buffer that is kept for reuse. A disk stall can produce one very long batch, whose memory
/// would otherwise stay allocated on a quiet server.
const SPARE_LEN_MAX_BYTES: usize = 4 << 20;

/// The maximum number of retries of a write that fails with EAGAIN or EINTR. With `RETRY_DELAY` between them, they take
/// about a second.
const RETRIES_MAX: u32 = 100;
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// An open file.
pub struct OsFile {
    /// The lock that makes the next process wait for this file's writes. `None` if the file is not a segment, or could
    /// not be locked.
    lock: DroppedOnThread<Option<SegmentLock>>,
    file: File,
    path: PathBuf,
    strategy: Strategy,
    direct_flag: Cell<DirectFlag>,
    /// The map of [`Strategy::Mapped`]. It is created on the first write, when the file has its full length.
    map: RefCell<Option<WriteMap>>,
    /// The buffers of completed writes, kept for reuse.
    spare: RefCell<Vec<Vec<u8>>>,
    disk: OsDisk,
}

/// A buffer to write from. Its address and length are multiples of [`BLOCK`], as O_DIRECT requires.
pub struct OsBuffer {
    memory: Vec<u8>,
    aligned: Range<usize>,
}

/// The state of a file's O_DIRECT flag.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DirectFlag {
    Clear,
    /// It is set, and no write has succeeded since.
    Untried,
    /// It is set, and the disk accepts direct writes.
    Working,
    /// It is clear, and was `Working` before.
    Suspended,
    /// It stays clear, because the file system or the disk has rejected it.
    Rejected,
}

impl DirectFlag {
    fn is_set(self) -> bool {
        matches!(self, DirectFlag::Untried | DirectFlag::Working)
    }
}

/// Whether a write must be followed by a separate sync.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Then {
    Return,
    Sync,
}

/// The result of one attempt to write.
struct Attempt {
    /// The number of bytes written.
    written: io::Result<usize>,
    /// The result of the sync. There is one only after a complete write.
    synced: io::Result<()>,
}

impl OsFile {
    /// Wraps a file that was opened for `strategy`.
    pub(super) fn new(
        file: fs::File,
        lock: Option<SegmentLock>,
        path: &Path,
        strategy: Strategy,
        disk: OsDisk,
    ) -> OsFile {
        let direct_flag = if is_direct(strategy) {
            DirectFlag::Untried
        } else {
            DirectFlag::Clear
        };
        OsFile {
            lock: DroppedOnThread::new(lock),
            file: File::new(file),
            path: path.to_owned(),
            strategy,
            direct_flag: Cell::new(direct_flag),
            map: RefCell::default(),
            spare: RefCell::default(),
            disk,
        }
    }

    /// Calls [`write_with_retries`](OsFile::write_with_retries), and repeats it if the measurement of a quota can have
    /// taken its space.
    async fn write_despite_measurements(
        &self,
        memory: &mut Vec<u8>,
        range: Range<usize>,
        offset: u64,
        wait: Wait,
        then: Then,
    ) -> io::Result<io::Result<()>> {
        // With O_DSYNC, the error may come from the sync.
        let may_repeat = self.strategy != Strategy::DirectDsync;
        let mut exclusion = None;
        loop {
            match self.write_with_retries(memory, range.clone(), offset, wait, then).await {
                Err(error) if may_repeat && exclusion.is_none() && quota::may_have_caused(&error) => {}
                outcome => return outcome,
            }
            exclusion = Some(quota::exclude_measurements().await);
        }
    }

    /// Writes `memory[range]` at `offset`. Returns the error of the write, or else the result of its sync.
    ///
    /// Retrying a write is safe, although retrying a sync is not. A retry writes all bytes again, and with O_DSYNC also
    /// syncs them again, so its result does not depend on any earlier attempt.
    async fn write_with_retries(
        &self,
        memory: &mut Vec<u8>,
        range: Range<usize>,
        offset: u64,
        wait: Wait,
        then: Then,
    ) -> io::Result<io::Result<()>> {
        if self.strategy == Strategy::Mapped {
            self.store(&memory[range], offset)?;
            return Ok(match (then, wait) {
                (Then::Return, _) => Ok(()),
                (Then::Sync, Wait::Blocking) => self.file.as_std().sync_data(),
                (Then::Sync, Wait::Async) => self.sync().await,
            });
        }

        let mut was_short = false;
        let mut retries = 0;
        loop {
            let was_direct = self.direct_flag.get().is_set();
            let write = self.write_once(memory, range.clone(), offset, wait, then);
            let Attempt { written, synced } = match &*self.lock {
                Some(lock) => lock.during(write).await,
                None => write.await,
            };
            match written {
                Ok(len) if len == range.len() => return Ok(synced),
                // Retry the first short write, which a signal can cause. Treat a second one as a full disk.
                Ok(_) if was_short => return Err(io::ErrorKind::StorageFull.into()),
                Ok(_) => was_short = true,
                Err(error) => match Errno::from_io_error(&error) {
                    Some(Errno::AGAIN | Errno::INTR) if retries < RETRIES_MAX => {
                        retries += 1;
                        runtime::sleep(RETRY_DELAY).await;
                    }
                    Some(Errno::INVAL) if was_direct => self.give_up_direct_io()?,
                    _ => return Err(error),
                },
            }
        }
    }

    /// Makes one attempt to write `memory[range]`.
    async fn write_once(
        &self,
        memory: &mut Vec<u8>,
        range: Range<usize>,
        offset: u64,
        wait: Wait,
        then: Then,
    ) -> Attempt {
        if wait == Wait::Blocking {
            return Attempt::run(self.file.as_std(), &memory[range], offset, then);
        }

        let buffer = mem::take(memory);
        // A write through io_uring can outlive this process. Use the ring only if the file holds a segment lock, which
        // makes the next process wait for that write.
        let uses_ring =
            self.strategy == Strategy::DirectDsync && self.direct_flag.get().is_set() && self.lock.is_some();
        if uses_ring {
            let (buffer, written) = self.file.write_at(buffer, range, offset).await;
            *memory = buffer;
            return Attempt::without_sync(written);
        }

        let job = move |file: &fs::File| {
            let attempt = Attempt::run(file, &buffer[range], offset, then);
            Ok((buffer, attempt))
        };
        match self.file.unblock(job).await {
            Ok((buffer, attempt)) => {
                *memory = buffer;
                attempt
            }
            Err(error) => Attempt::without_sync(Err(error)),
        }
    }

    /// Switches to the page cache, for a disk that rejects direct writes of single blocks. O_DSYNC stays set.
    fn give_up_direct_io(&self) -> io::Result<()> {
        fcntl_setfl(self.file.as_std(), OFlags::empty())?;
        self.direct_flag.set(DirectFlag::Rejected);
        self.disk.warn_no_direct_io(&self.path);
        Ok(())
    }

    /// Sets O_DIRECT for overlapping writes, if the file system allows it.
    fn set_direct_flag(&self) {
        let wanted = match self.direct_flag.get() {
            DirectFlag::Clear if self.strategy != Strategy::Mapped => DirectFlag::Untried,
            DirectFlag::Suspended => DirectFlag::Working,
            _ => return,
        };
        let flag = match fcntl_setfl(self.file.as_std(), OFlags::DIRECT) {
            Ok(()) => wanted,
            Err(_) => DirectFlag::Rejected,
        };
        self.direct_flag.set(flag);
    }

    /// Clears O_DIRECT if only overlapping writes have needed it.
    fn restore_direct_flag(&self) -> io::Result<()> {
        let cleared = match self.direct_flag.get() {
            _ if is_direct(self.strategy) => return Ok(()),
            DirectFlag::Untried => DirectFlag::Clear,
            DirectFlag::Working => DirectFlag::Suspended,
            _ => return Ok(()),
        };
        fcntl_setfl(self.file.as_std(), OFlags::empty())?;
        self.direct_flag.set(cleared);
        Ok(())
    }

    /// Writes the first `len` bytes of `buffer` at `offset`, and makes them durable.
    async fn write_batch(&self, buffer: OsBuffer, len: usize, offset: u64, wait: Wait, then: Then) -> io::Result<()> {
        let (mut memory, range) = buffer.into_prefix(len);
        let write_syncs = self.strategy == Strategy::DirectDsync;
        let then = if write_syncs { Then::Return } else { then };

        let mut waiting = None;
        let synced = loop {
            let write = self.write_despite_measurements(&mut memory, range.clone(), offset, wait, then);
            match write.await {
                Ok(synced) => break synced,
                // Wait for space and retry only if the write is separate from the sync. With O_DSYNC the error may come
                // from the sync, and a failed sync must not be retried.
                Err(error) if write_syncs || !is_no_space(&error) => return Err(error),
                Err(error) => self.disk.space.wait(&mut waiting, &self.path, &error).await,
            }
        };
        self.recycle(memory);
        synced
    }

    /// Stores `bytes` into the file's map, creating the map on the first write.
    fn store(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut slot = self.map.borrow_mut();
        let map = match &mut *slot {
            Some(map) => map,
            None => slot.insert(WriteMap::open(&self.path)?),
        };
        let at = usize::try_from(offset).map_err(io::Error::other)?;
        let target = map
            .get_mut(at..at + bytes.len())
            .ok_or_else(|| io::Error::from(io::ErrorKind::WriteZero))?;
        target.copy_from_slice(bytes);
        map.check()
    }

    /// Keeps the memory of a write for a later one.
    fn recycle(&self, memory: Vec<u8>) {
        let mut spare = self.spare.borrow_mut();
        if spare.len() < SPARE_BUFFERS_MAX && memory.len() <= SPARE_LEN_MAX_BYTES {
            spare.push(memory);
        }
    }
}

impl Attempt {
    /// Writes `bytes` at `offset`, and blocks this thread meanwhile.
    fn run(file: &fs::File, bytes: &[u8], offset: u64, then: Then) -> Attempt {
        let written = file.write_at(bytes, offset);
        let is_complete = written.as_ref().is_ok_and(|len| *len == bytes.len());
        if !is_complete || then == Then::Return {
            return Attempt::without_sync(written);
        }
        Attempt {
            written,
            synced: file.sync_data(),
        }
    }

    fn without_sync(written: io::Result<usize>) -> Attempt {
        Attempt {
            written,
            synced: Ok(()),
        }
    }
}

impl DiskFile for OsFile {
    type Buffer = OsBuffer;

    fn buffer(&self, len: usize) -> OsBuffer {
        // An extra block leaves room to move the start to an aligned address.
        let len = len.next_multiple_of(BLOCK) + BLOCK;
        let spare = self.spare.borrow_mut().pop();
        let memory = spare
            .filter(|memory| memory.len() >= len)
            .unwrap_or_else(|| vec![0; len]);

        let address = memory.as_ptr().addr();
        let start = address.next_multiple_of(BLOCK) - address;
        let aligned = start..start + memory.len() - BLOCK;
        OsBuffer { memory, aligned }
    }

    async fn write(&self, buffer: OsBuffer, len: usize, offset: u64) -> io::Result<()> {
        let (mut memory, range) = buffer.into_prefix(len);
        self.write_despite_measurements(&mut memory, range, offset, Wait::Async, Then::Return)
            .await??;
        self.recycle(memory);
        Ok(())
    }

    async fn write_cached(&self, buffer: OsBuffer, len: usize, offset: u64, wait: Wait) -> io::Result<()> {
        self.write_batch(buffer, len, offset, wait, Then::Return).await
    }

    async fn write_durable(&self, buffer: OsBuffer, len: usize, offset: u64, wait: Wait) -> io::Result<()> {
        self.restore_direct_flag()?;
        self.write_batch(buffer, len, offset, wait, Then::Sync).await
    }

    async fn write_overlapping(&self, buffer: OsBuffer, len: usize, offset: u64) -> io::Result<()> {
        self.set_direct_flag();
        self.write_batch(buffer, len, offset, Wait::Async, Then::Sync).await?;
        if self.direct_flag.get() != DirectFlag::Untried {
            return Ok(());
        }
        if self.file.unblock(|file| Ok(ignores_direct_flag(file))).await? {
            return self.give_up_direct_io();
        }
        self.direct_flag.set(DirectFlag::Working);
        Ok(())
    }

    fn can_overlap(&self) -> bool {
        self.direct_flag.get() == DirectFlag::Working
    }

    async fn allocate(&self, len: u64) -> io::Result<()> {
        if self.reserve(len).await? {
            return Ok(());
        }
        let file_len = self.file.unblock(fs::File::metadata).await?.len();
        write_zeros(self, block_up(file_len), len).await
    }

    async fn reserve(&self, len: u64) -> io::Result<bool> {
        let reserve = || {
            let path = self.path.clone();
            self.file.unblock(move |file: &fs::File| {
                space::overwrite_in_place(&path);
                Ok(fallocate(file, FallocateFlags::empty(), 0, len)?)
            })
        };
        match quota::despite_measurements(reserve).await {
            // The arguments are valid, so either error means that the file system does not support `fallocate`.
            Err(error) if matches!(error.kind(), io::ErrorKind::Unsupported | io::ErrorKind::InvalidInput) => Ok(false),
            reserved => reserved.map(|()| true),
        }
    }

    async fn sync(&self) -> io::Result<()> {
        self.file.sync_data().await
    }

    async fn close(self) -> io::Result<()> {
        self.lock.drop_and_wait().await?;
        self.file.close().await
    }
}

impl OsBuffer {
    /// Returns the buffer's memory, and the position of the buffer's first `len` bytes in it.
    fn into_prefix(self, len: usize) -> (Vec<u8>, Range<usize>) {
        (self.memory, self.aligned.start..self.aligned.start + len)
    }
}

impl AsRef<[u8]> for OsBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.memory[self.aligned.clone()]
    }
}

impl AsMut<[u8]> for OsBuffer {
    fn as_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.aligned.clone()]
    }
}

/// Returns whether a strategy opens its files with O_DIRECT.
pub(super) fn is_direct(strategy: Strategy) -> bool {
    matches!(strategy, Strategy::Direct | Strategy::DirectDsync)
}

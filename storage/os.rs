//! The real disk. Calls that may wait go through the executor's io_uring, so that they do not block other tasks. It
//! must be used inside a glommio executor.
//!
//! These operations use plain system calls instead:
//!
//! - Writes of the buffered strategy. ext4 hands a buffered write from the ring to a worker thread, which costs more
//!   than the copy into the page cache. Such a write may occasionally wait for the journal.
//! - Syncs with [`Wait::Blocking`], which is used when no other task would be delayed. A worker thread and its two
//!   wake-ups cost a third of a sync.
//! - Creating, listing and removing a directory, and mapping a file. These happen at startup, once per snapshot, and
//!   when a member catches up.
//!
//! There are fallbacks for file systems that lack a feature:
//!
//! - Some network and overlay file systems reject O_DIRECT, and glommio panics if sysfs has no queue for the device.
//!   Both cases are detected when a file is opened. The page cache is then used, with one warning.
//! - Without `fallocate` (ext3, ramfs, NFS before 4.2, many FUSE file systems), zeros are written instead.
//! - Copy-on-write file systems always use a separate write and sync. On a full disk, a store into a map would kill the
//!   process, and a combined write and sync could not be retried.

use std::cell::{Cell, RefCell};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::{LazyLock, mpsc};
use std::time::Duration;
use std::{fs, io, thread};

use glommio::GlommioError;
use glommio::io::{BufferedFile, Directory, DmaBuffer, DmaFile, OpenOptions};

use crate::disk::{BLOCK, Disk, DiskFile, Entry, FreeSpace, OpenMode, Strategy, Wait, write_zeros};
use crate::error::is_no_space;
use crate::sys::map::{ReadMap, WriteMap};
use space::SpaceTracker;

/// The space of a removed large file is freed in steps of this size, at the interval below: 400 MB/s.
const RECLAIM_STEP_BYTES: u64 = 4 << 20;
const RECLAIM_INTERVAL: Duration = Duration::from_millis(10);

/// The operating system's file system, accessed through io_uring.
#[derive(Clone, Default)]
pub struct OsDisk {
    warned: Rc<Cell<bool>>,
    space: Rc<SpaceTracker>,
}

impl OsDisk {
    /// Creates a disk for use on the current executor.
    pub fn new() -> OsDisk {
        OsDisk::default()
    }

    async fn open_direct(&self, path: &Path, open: OpenMode, flags: i32) -> io::Result<Option<DmaFile>> {
        if !sysfs_knows_queue(path) {
            return Ok(None);
        }
        // Open write-only, which keeps the file off the polled ring. glommio 0.9 polls a disk permanently if one polled
        // read of its first file succeeds, and a read of an empty file succeeds on any disk. The executor would then
        // spin during each write, and a disk without poll queues may reject the write (EOPNOTSUPP).
        match options(open).read(false).custom_flags(flags).dma_open(path).await.map_err(into_io_error) {
            Ok(file) => Ok(Some(file)),
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn open_by(&self, path: &Path, open: OpenMode, strategy: Strategy) -> io::Result<Access> {
        let flags = match strategy {
            Strategy::Direct => Some(0),
            Strategy::DirectDsync => Some(rustix::fs::OFlags::DSYNC.bits() as i32),
            Strategy::Buffered | Strategy::Mapped => None,
        };
        if let Some(flags) = flags {
            if let Some(file) = self.open_direct(path, open, flags).await? {
                return Ok(Access::Direct { file, dsync: strategy == Strategy::DirectDsync });
            }
            self.warn_indirect(path);
        }
        let file = options(open).buffered_open(path).await.map_err(into_io_error)?;
        Ok(match strategy {
            Strategy::Mapped => Access::Mapped { file, path: path.to_owned(), map: RefCell::new(None) },
            _ => Access::Buffered {
                file,
                direct: fs::OpenOptions::new().write(true).open(path)?,
                spare: RefCell::new(None),
            },
        })
    }

    fn warn_indirect(&self, path: &Path) {
        if !self.warned.replace(true) {
            tracing::warn!(path = %path.display(), "O_DIRECT is not available: writing through the page cache, which is slower");
        }
    }
}

impl Disk for OsDisk {
    type File = OsFile;
    type Map = ReadMap;

    async fn create_dir(&self, dir: &Path) -> io::Result<()> {
        let missing: Vec<&Path> = dir.ancestors().take_while(|dir| !dir.exists()).collect();
        fs::create_dir_all(dir)?;
        missing.iter().try_for_each(|made| sync_parent(made))?;
        match sync_parent(dir) {
            // The parent is not accessible to us, so the creator of `dir` is responsible for syncing it.
            Err(error) if missing.is_empty() && error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
            synced => synced,
        }
    }

    async fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        fs::remove_dir(dir)
    }

    async fn list(&self, dir: &Path) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let metadata = entry.metadata()?;
            if let (true, Ok(name)) = (metadata.is_file(), entry.file_name().into_string()) {
                entries.push(Entry { name, len: metadata.len() });
            }
        }
        entries.sort();
        Ok(entries)
    }

    async fn open(&self, path: &Path, open: OpenMode, strategy: Strategy) -> io::Result<OsFile> {
        let strategy = match strategy {
            Strategy::DirectDsync if space::is_copy_on_write(path) => Strategy::Direct,
            Strategy::Mapped if space::is_copy_on_write(path) => Strategy::Buffered,
            strategy => strategy,
        };
        Ok(OsFile { access: self.open_by(path, open, strategy).await?, space: Rc::clone(&self.space) })
    }

    fn free(&self, dir: &Path) -> Option<FreeSpace> {
        self.space.free(dir)
    }

    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        glommio::io::rename(from, to).await.map_err(into_io_error)
    }

    async fn remove(&self, path: &Path) -> io::Result<()> {
        glommio::io::remove(path).await.map_err(into_io_error)
    }

    async fn remove_large(&self, path: &Path) -> io::Result<()> {
        // While the file is open, it keeps its blocks.
        let file = fs::OpenOptions::new().write(true).open(path)?;
        self.remove(path).await?;
        // Otherwise a crash could bring the file back with only part of its content.
        self.sync_dir(path.parent().unwrap_or(path)).await?;
        // If the thread is unavailable or its queue is full, closing the file frees all its space at once.
        let _ = RECLAIM_QUEUE.try_send(file);
        Ok(())
    }

    async fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let dir = Directory::open(dir).await.map_err(into_io_error)?;
        dir.sync().await.map_err(into_io_error)?;
        dir.close().await.map_err(into_io_error)
    }

    async fn rest(&self, time: Duration) {
        glommio::timer::sleep(time).await;
    }

    fn map(&self, path: &Path) -> io::Result<ReadMap> {
        ReadMap::open(path)
    }
}

/// The maximum number of files queued for the thread that frees their space. Further files are freed at once.
const RECLAIM_QUEUE_LEN_MAX: usize = 64;

/// The queue of the thread that frees the space of removed files.
static RECLAIM_QUEUE: LazyLock<mpsc::SyncSender<fs::File>> = LazyLock::new(|| {
    let (sender, files) = mpsc::sync_channel(RECLAIM_QUEUE_LEN_MAX);
    let _ = thread::Builder::new()
        .name("room".to_owned())
        .spawn(move || files.iter().for_each(|file| reclaim_gradually(&file)));
    sender
});

/// Shrinks an unlinked file step by step. With the `discard` mount option, freeing a whole snapshot or several segments
/// at once delayed the log's syncs by 30 to 60 ms.
fn reclaim_gradually(file: &fs::File) {
    let mut len = file.metadata().map_or(0, |metadata| metadata.len());
    while len > 0 {
        len = len.saturating_sub(RECLAIM_STEP_BYTES);
        if file.set_len(len).is_err() {
            return;
        }
        thread::sleep(RECLAIM_INTERVAL);
    }
}

/// An open file.
pub struct OsFile {
    access: Access,
    space: Rc<SpaceTracker>,
}

/// The handles of a file, by the strategy that it was opened with.
enum Access {
    /// Through the page cache.
    Buffered {
        /// Used for the operations that go through io_uring.
        file: BufferedFile,
        /// Used for plain system calls: writes and blocking syncs.
        direct: fs::File,
        /// The buffer of the last write, kept for reuse.
        spare: RefCell<Option<Vec<u8>>>,
    },
    /// With O_DIRECT, bypassing the page cache.
    Direct {
        /// The file.
        file: DmaFile,
        /// Whether a write is durable when it completes.
        dsync: bool,
    },
    /// Through a memory map.
    Mapped {
        /// The file.
        file: BufferedFile,
        /// The file's path, because the map needs its own descriptor.
        path: PathBuf,
        /// Created on the first write, when the file has its full length.
        map: RefCell<Option<WriteMap>>,
    },
}

/// A buffer to write from. Direct buffers come from the memory registered with the ring, and return to it.
pub enum OsBuffer {
    /// Ordinary heap memory.
    Heap(Vec<u8>),
    /// Aligned for O_DIRECT, and registered with the ring if registered memory was available.
    Direct(DmaBuffer),
}

impl AsRef<[u8]> for OsBuffer {
    fn as_ref(&self) -> &[u8] {
        match self {
            OsBuffer::Heap(bytes) => bytes,
            OsBuffer::Direct(buffer) => buffer.as_bytes(),
        }
    }
}

impl AsMut<[u8]> for OsBuffer {
    fn as_mut(&mut self) -> &mut [u8] {
        match self {
            OsBuffer::Heap(bytes) => bytes,
            OsBuffer::Direct(buffer) => buffer.as_bytes_mut(),
        }
    }
}

/// A filled buffer that survives a failed write, so that the write can be retried when the disk has space.
enum Filled {
    Heap(Vec<u8>),
    Direct(Rc<DmaBuffer>),
}

impl Filled {
    fn of(buffer: OsBuffer, len: usize) -> Filled {
        match buffer {
            OsBuffer::Heap(bytes) => Filled::Heap(bytes),
            OsBuffer::Direct(mut buffer) => {
                buffer.trim_to_size(len);
                Filled::Direct(Rc::new(buffer))
            }
        }
    }
}

impl OsFile {
    async fn put(&self, filled: &Filled, len: usize, offset: u64) -> io::Result<()> {
        let written = match (&self.access, filled) {
            (Access::Direct { file, .. }, Filled::Direct(buffer)) => {
                file.write_rc_at(Rc::clone(buffer), offset).await.map_err(into_io_error)?
            }
            (Access::Buffered { direct, .. }, Filled::Heap(bytes)) => direct.write_at(&bytes[..len], offset)?,
            (Access::Mapped { path, map, .. }, Filled::Heap(bytes)) => store(path, map, &bytes[..len], offset)?,
            (_, Filled::Heap(_) | Filled::Direct(_)) => unreachable!("a file is written from its own buffers"),
        };
        // A short write means that the disk filled up during the write.
        if written == len { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
    }

    /// Keeps the buffer of a write for the next one.
    fn keep(&self, filled: Filled) {
        if let (Access::Buffered { spare, .. }, Filled::Heap(bytes)) = (&self.access, filled) {
            spare.replace(Some(bytes));
        }
    }

    fn path(&self) -> Option<PathBuf> {
        let path = match &self.access {
            Access::Direct { file, .. } => file.path(),
            Access::Buffered { file, .. } | Access::Mapped { file, .. } => file.path(),
        };
        path.map(|path| path.to_owned())
    }
}

impl DiskFile for OsFile {
    type Buffer = OsBuffer;

    fn buffer(&self, len: usize) -> OsBuffer {
        let len = len.next_multiple_of(BLOCK);
        match &self.access {
            Access::Direct { file, .. } => OsBuffer::Direct(file.alloc_dma_buffer(len)),
            Access::Buffered { spare, .. } => match spare.take().filter(|bytes| bytes.len() >= len) {
                Some(bytes) => OsBuffer::Heap(bytes),
                None => OsBuffer::Heap(vec![0; len]),
            },
            Access::Mapped { .. } => OsBuffer::Heap(vec![0; len]),
        }
    }

    async fn write(&self, buffer: OsBuffer, len: usize, offset: u64) -> io::Result<()> {
        let filled = Filled::of(buffer, len);
        self.put(&filled, len, offset).await?;
        self.keep(filled);
        Ok(())
    }

    async fn write_durable(&self, buffer: OsBuffer, len: usize, offset: u64, wait: Wait) -> io::Result<()> {
        if let Access::Direct { dsync: true, .. } = self.access {
            // Do not retry: it is unknown whether the write or the sync ran out of space.
            return self.write(buffer, len, offset).await;
        }
        let filled = Filled::of(buffer, len);
        let mut waiting = None;
        while let Err(error) = self.put(&filled, len, offset).await {
            if !is_no_space(&error) {
                return Err(error);
            }
            self.space.wait(&mut waiting, &self.path().unwrap_or_default(), &error).await;
        }
        drop(waiting);
        self.keep(filled);
        match &self.access {
            Access::Buffered { direct, .. } if wait == Wait::Blocking => direct.sync_data(),
            _ => self.sync().await,
        }
    }

    async fn allocate(&self, len: u64) -> io::Result<()> {
        if self.reserve(len).await? {
            return Ok(());
        }
        let has_len = match &self.access {
            Access::Direct { file, .. } => file.file_size().await,
            Access::Buffered { file, .. } | Access::Mapped { file, .. } => file.file_size().await,
        };
        write_zeros(self, has_len.map_err(into_io_error)?.next_multiple_of(BLOCK as u64), len).await
    }

    async fn reserve(&self, len: u64) -> io::Result<bool> {
        if let Some(path) = self.path() {
            space::overwrite_in_place(&path);
        }
        let reserved = match &self.access {
            Access::Direct { file, .. } => file.pre_allocate(len, false).await,
            Access::Buffered { file, .. } | Access::Mapped { file, .. } => file.pre_allocate(len, false).await,
        };
        match reserved.map_err(into_io_error) {
            // The arguments are valid, so either error means that the file system does not support `fallocate`.
            Err(error) if matches!(error.kind(), io::ErrorKind::Unsupported | io::ErrorKind::InvalidInput) => Ok(false),
            reserved => reserved.map(|()| true),
        }
    }

    async fn sync(&self) -> io::Result<()> {
        match &self.access {
            Access::Direct { file, .. } => file.fdatasync().await.map_err(into_io_error),
            Access::Buffered { file, .. } | Access::Mapped { file, .. } => {
                file.fdatasync().await.map_err(into_io_error)
            }
        }
    }

    async fn close(self) -> io::Result<()> {
        match self.access {
            Access::Direct { file, .. } => file.close().await.map_err(into_io_error),
            Access::Buffered { file, .. } | Access::Mapped { file, .. } => file.close().await.map_err(into_io_error),
        }
    }
}

/// Makes the directory entry of `dir` durable, even if an earlier process created it without syncing.
fn sync_parent(dir: &Path) -> io::Result<()> {
    match dir.parent() {
        Some(parent) if parent.as_os_str().is_empty() => fs::File::open(".")?.sync_all(),
        Some(parent) => fs::File::open(parent)?.sync_all(),
        None => Ok(()),
    }
}

/// Stores `bytes` into the file's map, creating the map on the first write.
fn store(path: &Path, map: &RefCell<Option<WriteMap>>, bytes: &[u8], offset: u64) -> io::Result<usize> {
    let mut slot = map.borrow_mut();
    if slot.is_none() {
        *slot = Some(WriteMap::open(path)?);
    }
    let map = slot.as_mut().expect("made above");
    let at = usize::try_from(offset).map_err(io::Error::other)?;
    let target = map.get_mut(at..at + bytes.len()).ok_or_else(|| io::Error::from(io::ErrorKind::WriteZero))?;
    target.copy_from_slice(bytes);
    map.check()?;
    Ok(bytes.len())
}

fn options(open: OpenMode) -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).write(true).mode(0o640);
    if open == OpenMode::Fresh {
        options.create(true).truncate(true);
    }
    options
}

/// Extracts the I/O error from a glommio error, preserving the OS error code.
fn into_io_error<T>(error: GlommioError<T>) -> io::Error {
    match error {
        GlommioError::IoError(source) | GlommioError::EnhancedIoError { source, .. } => source,
        other => other.into(),
    }
}

/// Returns whether sysfs has the request queue where glommio 0.9 looks for it.
///
/// glommio assumes that minor 0 of the device's major is the whole disk, and panics if that is a partition. If the
/// entry does not exist at all, it uses defaults, which is fine.
fn sysfs_knows_queue(path: &Path) -> bool {
    let Some(dir) = path.parent() else { return false };
    let Ok(stat) = rustix::fs::stat(dir) else { return true };
    let device = PathBuf::from(format!("/sys/dev/block/{}:0", rustix::fs::major(stat.st_dev)));
    !device.exists() || (device.join("queue/rotational").exists() && device.join("slaves").exists())
}

mod space;
#[cfg(test)]
mod tests;

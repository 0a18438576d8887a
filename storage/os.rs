//! The kernel's disk: every call that may wait goes through the executor's io_uring, so that nobody else waits with it.
//!
//! Two exceptions. The buffered strategy writes with a plain call: ext4 hands a buffered write from the ring to a worker
//! thread, which costs more than the copy into the page cache; it may wait for the journal now and then. The blocking
//! strategy syncs with one, too, because nobody is there who would wait: a worker and its two wake-ups cost a third of
//! a sync.
//!
//! Must run inside a glommio executor. Making, listing and removing a directory and mapping a file are plain calls: they
//! happen at start, once per snapshot, and when a member catches up.
//!
//! O_DIRECT isn't everywhere (some network and overlay file systems refuse it), and glommio panics where sysfs has no
//! queue for the device. Both are found when a file is opened, and the page cache is taken instead, with one warning. Some
//! have no `fallocate` (ext3, ramfs, NFS before 4.2, many in user space): writing zeros does the same there. Where blocks are
//! copied on write, a store into a map would end the process when there is no room, and a write that syncs, too, can't be
//! tried again: writes and syncs are apart there.

mod room;

use std::cell::{Cell, RefCell};
use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::{LazyLock, mpsc};
use std::thread;
use std::time::Duration;

use glommio::GlommioError;
use glommio::io::{BufferedFile, Directory, DmaBuffer, DmaFile, OpenOptions};

use crate::disk::{BLOCK, Disk, DiskFile, Entry, Free, Open, Strategy, Wait, write_zeros};
use crate::error::is_no_space;
use crate::sys::map::{ReadMap, WriteMap};
use room::Room;

/// What a large file that was removed gives back at a time, and how often: 400 MB/s.
const GIVEN_BACK_BYTES: u64 = 4 << 20;
const GIVEN_BACK_EVERY: Duration = Duration::from_millis(10);

/// The kernel's disk.
#[derive(Clone, Default)]
pub struct OsDisk {
    warned: Rc<Cell<bool>>,
    room: Rc<Room>,
}

impl OsDisk {
    /// The disk of this executor.
    pub fn new() -> OsDisk {
        OsDisk::default()
    }

    async fn open_direct(&self, path: &Path, open: Open, flags: i32) -> io::Result<Option<DmaFile>> {
        if !sysfs_knows_queue(path) {
            return Ok(None);
        }
        // Write-only, which keeps it off the polled ring. glommio 0.9 polls a disk for good if one polled read of its first file
        // succeeds, and that of an empty file does on any disk. Then the executor spins during each write, and a disk without queues
        // for polling may refuse it (EOPNOTSUPP).
        match options(open).read(false).custom_flags(flags).dma_open(path).await.map_err(plain) {
            Ok(file) => Ok(Some(file)),
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn open_by(&self, path: &Path, open: Open, strategy: Strategy) -> io::Result<Access> {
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
        let file = options(open).buffered_open(path).await.map_err(plain)?;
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
            tracing::warn!(path = %path.display(), "no O_DIRECT here: writing through the page cache, which is slower");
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
            // It isn't ours, so whoever made `dir` there has to answer for it.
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

    async fn open(&self, path: &Path, open: Open, strategy: Strategy) -> io::Result<OsFile> {
        let strategy = match strategy {
            Strategy::DirectDsync if room::copies(path) => Strategy::Direct,
            Strategy::Mapped if room::copies(path) => Strategy::Buffered,
            strategy => strategy,
        };
        Ok(OsFile { access: self.open_by(path, open, strategy).await?, room: Rc::clone(&self.room) })
    }

    fn free(&self, dir: &Path) -> Option<Free> {
        self.room.free(dir)
    }

    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        glommio::io::rename(from, to).await.map_err(plain)
    }

    async fn remove(&self, path: &Path) -> io::Result<()> {
        glommio::io::remove(path).await.map_err(plain)
    }

    async fn remove_large(&self, path: &Path) -> io::Result<()> {
        // Held open, the file keeps its blocks.
        let file = fs::OpenOptions::new().write(true).open(path)?;
        self.remove(path).await?;
        // Or a crash could bring the name back, with a part of what it stood for.
        self.sync_dir(path.parent().unwrap_or(path)).await?;
        // Without the thread everything is given back at once, when the file is closed.
        let _ = GIVER_BACK.try_send(file);
        Ok(())
    }

    async fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let dir = Directory::open(dir).await.map_err(plain)?;
        dir.sync().await.map_err(plain)?;
        dir.close().await.map_err(plain)
    }

    async fn rest(&self, time: Duration) {
        glommio::timer::sleep(time).await;
    }

    fn map(&self, path: &Path) -> io::Result<ReadMap> {
        ReadMap::open(path)
    }
}

/// Files that wait for the one thread that gives their room back; what comes beyond gives it back at once.
const GIVING_BACK_MAX: usize = 64;

/// To that thread.
static GIVER_BACK: LazyLock<mpsc::SyncSender<fs::File>> = LazyLock::new(|| {
    let (sender, files) = mpsc::sync_channel(GIVING_BACK_MAX);
    let _ =
        thread::Builder::new().name("room".to_owned()).spawn(move || files.iter().for_each(|file| give_back(&file)));
    sender
});

/// Shortens a file without a name step by step. Where the disk is told of every block that is free again (the mount option
/// `discard`), those of a snapshot or of several segments held up the log's syncs for 30 to 60 ms.
fn give_back(file: &fs::File) {
    let mut len = file.metadata().map_or(0, |metadata| metadata.len());
    while len > 0 {
        len = len.saturating_sub(GIVEN_BACK_BYTES);
        if file.set_len(len).is_err() {
            return;
        }
        thread::sleep(GIVEN_BACK_EVERY);
    }
}

/// An open file.
pub struct OsFile {
    access: Access,
    room: Rc<Room>,
}

/// A file by the strategy that it was opened with.
enum Access {
    /// Through the page cache.
    Buffered {
        /// For what waits.
        file: BufferedFile,
        /// For writes, see [`write`](DiskFile::write).
        direct: fs::File,
        /// The buffer of the last write, to be used again.
        spare: RefCell<Option<Vec<u8>>>,
    },
    /// Past the page cache.
    Direct {
        /// The file.
        file: DmaFile,
        /// Whether a write is durable when it completes.
        dsync: bool,
    },
    /// By stores into memory.
    Mapped {
        /// The file.
        file: BufferedFile,
        /// Where it is, as a map is made from a descriptor of its own.
        path: PathBuf,
        /// Made with the first write, when the file has its length.
        map: RefCell<Option<WriteMap>>,
    },
}

/// Memory to write from. Direct memory comes from the part that is registered with the ring, and goes back to it.
pub enum OsBuffer {
    /// Anywhere.
    Heap(Vec<u8>),
    /// Aligned, and registered if there was room.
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

/// Bytes on their way to the disk, which are still there when it had no room for them.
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
                file.write_rc_at(Rc::clone(buffer), offset).await.map_err(plain)?
            }
            (Access::Buffered { direct, .. }, Filled::Heap(bytes)) => direct.write_at(&bytes[..len], offset)?,
            (Access::Mapped { path, map, .. }, Filled::Heap(bytes)) => store(path, map, &bytes[..len], offset)?,
            (_, Filled::Heap(_) | Filled::Direct(_)) => unreachable!("a file is written from its own buffers"),
        };
        // The kernel writes less than it was given when the disk fills up in the middle.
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
            // Which half of it had no room isn't known.
            return self.write(buffer, len, offset).await;
        }
        let filled = Filled::of(buffer, len);
        let mut waiting = None;
        while let Err(error) = self.put(&filled, len, offset).await {
            if !is_no_space(&error) {
                return Err(error);
            }
            self.room.wait(&mut waiting, &self.path().unwrap_or_default(), &error).await;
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
        write_zeros(self, has_len.map_err(plain)?.next_multiple_of(BLOCK as u64), len).await
    }

    async fn reserve(&self, len: u64) -> io::Result<bool> {
        if let Some(path) = self.path() {
            room::overwrite_in_place(&path);
        }
        let reserved = match &self.access {
            Access::Direct { file, .. } => file.pre_allocate(len, false).await,
            Access::Buffered { file, .. } | Access::Mapped { file, .. } => file.pre_allocate(len, false).await,
        };
        match reserved.map_err(plain) {
            // What is asked for is valid: whatever the kernel calls it, the file system can't.
            Err(error) if matches!(error.kind(), io::ErrorKind::Unsupported | io::ErrorKind::InvalidInput) => Ok(false),
            reserved => reserved.map(|()| true),
        }
    }

    async fn sync(&self) -> io::Result<()> {
        match &self.access {
            Access::Direct { file, .. } => file.fdatasync().await.map_err(plain),
            Access::Buffered { file, .. } | Access::Mapped { file, .. } => file.fdatasync().await.map_err(plain),
        }
    }

    async fn close(self) -> io::Result<()> {
        match self.access {
            Access::Direct { file, .. } => file.close().await.map_err(plain),
            Access::Buffered { file, .. } | Access::Mapped { file, .. } => file.close().await.map_err(plain),
        }
    }
}

/// Makes the name of `dir` durable, also one that a process before has made and not synced.
fn sync_parent(dir: &Path) -> io::Result<()> {
    match dir.parent() {
        Some(parent) if parent.as_os_str().is_empty() => fs::File::open(".")?.sync_all(),
        Some(parent) => fs::File::open(parent)?.sync_all(),
        None => Ok(()),
    }
}

/// Stores `bytes` into the file's map, which is made now if this is the first write.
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

fn options(open: Open) -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).write(true).mode(0o640);
    if open == Open::Fresh {
        options.create(true).truncate(true);
    }
    options
}

/// The io error inside glommio's, with the kernel's number where there is one.
fn plain<T>(error: GlommioError<T>) -> io::Error {
    match error {
        GlommioError::IoError(source) | GlommioError::EnhancedIoError { source, .. } => source,
        other => other.into(),
    }
}

/// Whether sysfs has the request queue where glommio 0.9 looks for it: it takes minor 0 of the device's major for the
/// whole disk, and panics if that is a partition. Absent altogether is fine, then it takes defaults.
fn sysfs_knows_queue(path: &Path) -> bool {
    let Some(dir) = path.parent() else { return false };
    let Ok(stat) = rustix::fs::stat(dir) else { return true };
    let device = PathBuf::from(format!("/sys/dev/block/{}:0", rustix::fs::major(stat.st_dev)));
    !device.exists() || (device.join("queue/rotational").exists() && device.join("slaves").exists())
}

#[cfg(test)]
mod tests;

//! The disk interface: the few operations that the log and the snapshots need, and their guarantees.
//!
//! It is implemented by [`OsDisk`](crate::os::OsDisk) (real files) and [`MemDisk`](crate::mem::MemDisk) (in memory,
//! with fault injection).
//!
//! - `write_durable` and `sync` make a file's contents durable, but not its name. `sync_dir` makes names durable, but
//!   not contents.
//! - Unsynced writes may survive a crash completely, partly or not at all, and in any order.
//! - After a failed `write_durable` or `sync`, the state of the file's unsynced bytes is permanently unknown.
//!
//! The log and the snapshots are read through memory maps. Locking is in [`lock`](crate::lock), and all policy is left
//! to the callers.

use std::future::Future;
use std::ops::{Deref, Range};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use std::{fs, io};

use runtime::blocking::ThreadPool;

/// The unit of every write, in bytes. It is the smallest page size, and at least the physical block size of any suitable disk.
///
/// Disks with 512-byte logical blocks mostly emulate them. A write of less than a physical block would force a
/// read-modify-write.
pub const BLOCK: usize = 4096;

/// The number of bytes of zeros in one write. It is small because a concurrent sync of the log may have to wait for
/// such a write.
const ZEROS_LEN: u64 = 64 * 1024;

/// How a batch is written to disk. All strategies are correct everywhere; `benches/log_append` measures their speed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Strategy {
    /// A write through the page cache, then fdatasync.
    #[default]
    Buffered,
    /// An O_DIRECT write, then fdatasync, which only flushes the disk's cache because no page is dirty.
    Direct,
    /// One O_DIRECT write to a file that was opened with O_DSYNC.
    DirectDsync,
    /// A store into a shared memory map of the segment, then fdatasync.
    Mapped,
}

impl Strategy {
    /// All strategies, in the order used by the documentation.
    pub const ALL: [Strategy; 4] = [
        Strategy::Buffered,
        Strategy::Direct,
        Strategy::DirectDsync,
        Strategy::Mapped,
    ];
}

/// Whether a sync blocks only the task or the whole thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Wait {
    /// Only the task waits. Other tasks on the executor keep running.
    #[default]
    Async,
    /// The thread blocks in a plain system call. This saves two thread wake-ups, but nothing else runs in the meantime.
    ///
    /// On an in-memory disk, it behaves like `Async`.
    Blocking,
}

/// How a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// The file must exist.
    Existing,
    /// The file is created, or emptied if it exists.
    Fresh,
}

/// A directory entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// The file name. Names that are not UTF-8 do not belong to this crate and are not listed.
    pub name: String,
    /// Length of the file, in bytes.
    pub len: u64,
}

/// Identifies a file or directory. A file that replaces another under the same name has different metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Metadata {
    /// Whether it is a directory.
    pub is_dir: bool,
    /// Identifies the file system.
    pub device: u64,
    /// The inode number.
    pub inode: u64,
    /// When it was created, as the time since 1970, if the file system records that.
    pub created: Option<Duration>,
}

impl Metadata {
    /// Returns whether both describe the same file. The result is certain only while one of the files is open, because
    /// inode numbers are reused.
    pub fn is_same_file(&self, other: &Metadata) -> bool {
        self.device == other.device && self.inode == other.inode
    }
}

/// A value that changes when a file or directory is replaced or written to. A directory's changes with its names.
///
/// Two writes within the resolution of the file system's clock can leave the same mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeMark {
    pub(crate) metadata: Metadata,
    pub(crate) len: u64,
    /// The inode's time of change, in seconds and nanoseconds. Unlike the other times, no program can set it.
    pub(crate) changed_at: (i64, i64),
}

/// A file that is open for reading, so that its contents outlast its name. [`Disk::hold`] returns it.
#[derive(Debug)]
pub struct HeldFile {
    /// Identifies the file.
    pub metadata: Metadata,
    /// Its length when it was opened, in bytes.
    pub(crate) len: u64,
    /// `None` on a disk in memory, which finds the file by its inode number.
    pub(crate) file: Option<Arc<fs::File>>,
    /// On a disk in memory, lets that disk tell when the file is closed.
    pub(crate) _token: Option<Arc<()>>,
}

/// The thread that closes held files. Closing a removed file frees its blocks, and so waits for the disk.
static CLOSER: LazyLock<ThreadPool> = LazyLock::new(|| ThreadPool::serial_bounded("close", CLOSE_QUEUE_LEN_MAX));

/// The most files that wait for [`CLOSER`]. Further ones are closed in place.
const CLOSE_QUEUE_LEN_MAX: usize = 256;

impl Drop for HeldFile {
    fn drop(&mut self) {
        if let Some(file) = self.file.take() {
            // If the queue is full or no thread can be started, the call is dropped here, and the file with it.
            let _ = CLOSER.spawn(move || drop(file));
        }
    }
}

/// The reason given in error messages for an unreadable page of a mapped file.
pub(crate) const UNREADABLE: &str = "the disk cannot read this page (see the kernel log), or the file was truncated";

/// The contents of a whole file, mapped into memory.
///
/// A page that the disk cannot read, or that is gone because another process truncated the file, reads as zeros from
/// the first access on. This can happen to any page at any time, even to one that was read before. Zeros can be
/// mistaken for the end of a log, so anything derived from the bytes is valid only if a later call to
/// [`lost`](DiskMap::lost) returns `None`.
pub trait DiskMap: Deref<Target = [u8]> {
    /// Returns the offset of the first page that was accessed and could not be read. This call is very cheap.
    fn lost(&self) -> Option<u64>;
}

/// A plain slice has no unreadable pages.
impl DiskMap for &[u8] {
    fn lost(&self) -> Option<u64> {
        None
    }
}

/// The free space of a disk, as returned by [`Disk::free`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FreeSpace {
    /// Bytes that can still be written.
    pub bytes: u64,
    /// The size of the file system.
    pub total_bytes: u64,
    /// Whether overwriting existing blocks needs free space (copy-on-write).
    pub is_copy_on_write: bool,
}

/// A file system. Cloning is cheap, and clones refer to the same disk.
pub trait Disk: Clone + 'static {
    /// An open file.
    type File: DiskFile;
    /// The contents of a whole file, for reading.
    type Map: DiskMap + Send + Sync;

    /// Creates `dir` and its missing parents durably. Succeeds if it already exists.
    fn create_dir(&self, dir: &Path) -> impl Future<Output = io::Result<()>>;
    /// Removes an empty directory. Durable after [`sync_dir`](Disk::sync_dir) of its parent.
    fn remove_dir(&self, dir: &Path) -> impl Future<Output = io::Result<()>>;
    /// Lists the files in `dir`, sorted by name. Subdirectories are left out.
    fn list(&self, dir: &Path) -> impl Future<Output = io::Result<Vec<Entry>>>;
    /// Opens a file for writing with `strategy`, or with the closest strategy that the file system supports.
    fn open(&self, path: &Path, open: OpenMode, strategy: Strategy) -> impl Future<Output = io::Result<Self::File>>;
    /// Renames a file, replacing any file at `to`. Durable after [`sync_dir`](Disk::sync_dir).
    fn rename(&self, from: &Path, to: &Path) -> impl Future<Output = io::Result<()>>;
    /// Removes a file. Durable after [`sync_dir`](Disk::sync_dir).
    fn remove(&self, path: &Path) -> impl Future<Output = io::Result<()>>;
    /// Removes a large file that is no longer being read. Its name is gone when this returns. Its space is freed
    /// gradually, so that the disk never has to discard many blocks at once.
    fn remove_large(&self, path: &Path) -> impl Future<Output = io::Result<()>> {
        self.remove(path)
    }
    /// Returns whether the space of a file that [`remove_large`](Disk::remove_large) has removed is still being freed.
    fn is_reclaiming(&self) -> bool {
        false
    }
    /// Makes the names in `dir` durable.
    fn sync_dir(&self, dir: &Path) -> impl Future<Output = io::Result<()>>;
    /// Returns the free space of the file system that holds `dir`, or `None` if it is unknown or unlimited.
    fn free(&self, _dir: &Path) -> Option<FreeSpace> {
        None
    }
    /// Like [`free`](Disk::free), but only the calling task waits for the file system.
    fn free_async(&self, dir: &Path) -> impl Future<Output = Option<FreeSpace>> {
        async { self.free(dir) }
    }
    /// Returns whether there are signs that a quota limits `dir`, which [`free`](Disk::free) does not reflect.
    fn may_have_quota(&self, _dir: &Path) -> impl Future<Output = bool> {
        async { false }
    }
    /// Returns how many of `wanted_bytes` can be allocated in `dir`, or `None` if that cannot be tested. The test takes
    /// the space for a moment, so other allocations can fail meanwhile.
    fn allocatable(&self, _dir: &Path, _wanted_bytes: u64) -> impl Future<Output = Option<u64>> {
        async { None }
    }
    /// Returns whether writing to allocated blocks below `dir` never needs free space. `dir` need not exist yet.
    fn overwrites_in_place(&self, _dir: &Path) -> bool {
        false
    }
    /// Returns whether [overlapping writes](DiskFile::write_overlapping) below `dir` are independent of each other, and
    /// each reports its own errors. `dir` need not exist yet.
    fn supports_overlap(&self, _dir: &Path) -> bool {
        false
    }
    /// Sleeps, so that other tasks can use the disk.
    fn rest(&self, time: Duration) -> impl Future<Output = ()>;
    /// Maps a whole file for reading. This crate never truncates a mapped file; see [`DiskMap`] for what happens if
    /// another process does.
    fn map(&self, path: &Path) -> io::Result<Self::Map>;
    /// Like [`map`](Disk::map), but only the calling task waits for the disk, and dropping the map does not wait for
    /// it.
    fn map_async(&self, path: &Path) -> impl Future<Output = io::Result<Self::Map>> {
        async { self.map(path) }
    }
    /// Runs a call that accesses a map, and so may wait for the disk, without blocking other tasks. A disk in memory
    /// runs it in place, which keeps the simulator deterministic.
    fn unblock<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = io::Result<T>> {
        async { Ok(call()) }
    }
    /// Returns the metadata of a file or directory.
    fn metadata(&self, path: &Path) -> io::Result<Metadata>;
    /// Like [`metadata`](Disk::metadata), but only the calling task waits for the disk.
    fn metadata_async(&self, path: &Path) -> impl Future<Output = io::Result<Metadata>> {
        async { self.metadata(path) }
    }
    /// Like [`metadata_async`](Disk::metadata_async) for each of `paths`, at the cost of one call.
    fn metadata_of_all(&self, paths: Vec<PathBuf>) -> impl Future<Output = io::Result<Vec<io::Result<Metadata>>>> {
        async move { Ok(paths.iter().map(|path| self.metadata(path)).collect()) }
    }
    /// Returns the mark of each of `paths`, or `None` for one that is missing, at the cost of one call.
    ///
    /// Fails if a path cannot be examined, or the disk records no times.
    fn change_marks(&self, _paths: Vec<PathBuf>) -> impl Future<Output = io::Result<Vec<Option<ChangeMark>>>> {
        async { Err(io::ErrorKind::Unsupported.into()) }
    }
    /// Sets the access and modification times of a file or directory to the present, if the disk records times.
    fn touch(&self, _path: &Path) -> impl Future<Output = io::Result<()>> {
        async { Ok(()) }
    }
    /// Opens a file for [`read_held`](Disk::read_held).
    fn hold(&self, path: &Path) -> impl Future<Output = io::Result<HeldFile>>;
    /// Reads a part of a held file, which may have lost its name. Fails if the file ends before the end of `range`.
    fn read_held(&self, held: &HeldFile, range: Range<u64>) -> impl Future<Output = io::Result<Vec<u8>>>;
    /// Like [`read_held`](Disk::read_held) for each of `parts`, at the cost of one call that no sync waits for.
    fn read_held_parts(
        &self,
        parts: Vec<(&HeldFile, Range<u64>)>,
    ) -> impl Future<Output = io::Result<Vec<io::Result<Vec<u8>>>>> {
        async move {
            let mut results = Vec::new();
            for (held, range) in parts {
                results.push(self.read_held(held, range).await);
            }
            Ok(results)
        }
    }
    /// Returns the top directory of the mounted volume that has `dir`, or `None` if that is unknown.
    fn mount_root(&self, _dir: &Path) -> impl Future<Output = io::Result<Option<Metadata>>> {
        async { Ok(None) }
    }
    /// Returns whether a file or directory is known to exist.
    fn exists(&self, path: &Path) -> bool {
        self.metadata(path).is_ok()
    }
    /// Returns whether a directory is known to exist.
    fn is_dir(&self, path: &Path) -> bool {
        self.metadata(path).is_ok_and(|metadata| metadata.is_dir)
    }
    /// Returns the names of the files and directories in `dir`, in any order.
    fn names(&self, dir: &Path) -> io::Result<Vec<String>>;
    /// Like [`names`](Disk::names), but only the calling task waits for the disk.
    fn names_async(&self, dir: &Path) -> impl Future<Output = io::Result<Vec<String>>> {
        async { self.names(dir) }
    }
    /// Reads a small file that [`write_text`](Disk::write_text) has written. After a crash, it may hold anything.
    fn read_text(&self, path: &Path) -> io::Result<Vec<u8>>;
    /// Like [`read_text`](Disk::read_text), but only the calling task waits for the disk.
    fn read_text_async(&self, path: &Path) -> impl Future<Output = io::Result<Vec<u8>>> {
        async { self.read_text(path) }
    }
    /// Creates a small file or overwrites it in place, and makes its contents durable.
    fn write_text(&self, path: &Path, text: &str) -> impl Future<Output = io::Result<()>>;
    /// Returns a file for the scrubber to verify on another thread.
    fn scrub_target(&self, path: &Path) -> ScrubTarget;
}

/// A file that is open for writing.
pub trait DiskFile: 'static {
    /// A buffer from which this file can be written without a copy.
    type Buffer: AsRef<[u8]> + AsMut<[u8]>;

    /// Returns a buffer of at least `len` bytes, rounded up to a multiple of [`BLOCK`]. Its content is arbitrary.
    fn buffer(&self, len: usize) -> Self::Buffer;
    /// Writes the first `len` bytes of `buffer` at `offset` (both multiples of [`BLOCK`]), without making them durable.
    fn write(&self, buffer: Self::Buffer, len: usize, offset: u64) -> impl Future<Output = io::Result<()>>;
    /// Like [`write`](DiskFile::write), but waits for space like [`write_durable`](DiskFile::write_durable).
    fn write_cached(
        &self,
        buffer: Self::Buffer,
        len: usize,
        offset: u64,
        _wait: Wait,
    ) -> impl Future<Output = io::Result<()>> {
        self.write(buffer, len, offset)
    }
    /// Like [`write`](DiskFile::write), but on return these and all earlier writes to this file are durable.
    ///
    /// If overwriting allocated blocks needs free space and there is none, it waits for space. That is safe, because
    /// nothing has been acknowledged yet.
    fn write_durable(
        &self,
        buffer: Self::Buffer,
        len: usize,
        offset: u64,
        wait: Wait,
    ) -> impl Future<Output = io::Result<()>>;
    /// Like [`write_durable`](DiskFile::write_durable), but makes only these bytes durable, and never blocks the thread.
    ///
    /// While [`can_overlap`](DiskFile::can_overlap) is true, several of these calls may be in progress, for different
    /// blocks or with the same bytes. No other write may be in progress meanwhile.
    fn write_overlapping(&self, buffer: Self::Buffer, len: usize, offset: u64) -> impl Future<Output = io::Result<()>>;
    /// Returns whether another [`write_overlapping`](DiskFile::write_overlapping) may start while one is in progress.
    fn can_overlap(&self) -> bool;
    /// Allocates the first `len` bytes, extending the file if necessary. New bytes read as zero.
    fn allocate(&self, len: u64) -> impl Future<Output = io::Result<()>>;
    /// Like [`allocate`](DiskFile::allocate), but only if that is possible without writing. Returns false otherwise:
    /// nothing is reserved, and the caller must fill the file.
    fn reserve(&self, len: u64) -> impl Future<Output = io::Result<bool>> {
        async move {
            match self.allocate(len).await {
                Err(error) if error.kind() == io::ErrorKind::Unsupported => Ok(false),
                allocated => allocated.map(|()| true),
            }
        }
    }
    /// Makes all bytes of this file durable.
    fn sync(&self) -> impl Future<Output = io::Result<()>>;
    /// Closes the file, without reporting errors of unsynced writes. Dropping it also closes it, but may block the
    /// thread.
    fn close(self) -> impl Future<Output = io::Result<()>>;
}

/// Rounds `len` up to a multiple of [`BLOCK`].
pub(crate) const fn block_up(len: u64) -> u64 {
    len.next_multiple_of(BLOCK as u64)
}

/// Rounds `len` down to a multiple of [`BLOCK`].
pub(crate) const fn block_down(len: u64) -> u64 {
    len - len % BLOCK as u64
}

/// Writes `bytes` at `offset`, padded with zeros to whole blocks, through one of the file's buffers.
///
/// # Errors
/// If the write fails.
pub async fn write_padded<F: DiskFile>(file: &F, bytes: &[u8], offset: u64) -> io::Result<()> {
    if bytes.is_empty() {
        return Ok(());
    }
    let (buffer, len) = padded(file, bytes);
    file.write(buffer, len, offset).await
}

/// Makes `bytes`, which were read at `offset`, durable by writing them again. On a full copy-on-write file system, this
/// waits for space.
///
/// A sync alone is not enough if the previous process exited because its own sync had failed. Linux then keeps the
/// unwritten pages in the page cache, where they can be read, but marks them clean, so a later sync skips them.
pub(crate) async fn rewrite<F: DiskFile>(file: &F, bytes: &[u8], offset: u64) -> io::Result<()> {
    let (buffer, len) = padded(file, bytes);
    file.write_durable(buffer, len, offset, Wait::Async).await
}

/// Returns a buffer with `bytes` and zeros up to the end of a block, and that length.
fn padded<F: DiskFile>(file: &F, bytes: &[u8]) -> (F::Buffer, usize) {
    let len = block_up(bytes.len() as u64) as usize;
    let mut buffer = file.buffer(len);
    buffer.as_mut()[..bytes.len()].copy_from_slice(bytes);
    buffer.as_mut()[bytes.len()..len].fill(0);
    (buffer, len)
}

/// Fills `from..to` (multiples of [`BLOCK`]) with zeros, in small slices so that other I/O is not delayed for long.
///
/// # Errors
/// If a write fails.
pub(crate) async fn write_zeros<F: DiskFile>(file: &F, from: u64, to: u64) -> io::Result<()> {
    write_zeros_while(file, from, to, never_stop).await
}

/// A `should_continue` callback with which all zeros are written, without a pause.
pub(crate) async fn never_stop(_offset: u64) -> bool {
    true
}

/// Like [`write_zeros`], but stops when `should_continue` returns false. It is called after each slice with the
/// offset reached, and may sleep.
///
/// # Errors
/// If a write fails.
pub(crate) async fn write_zeros_while<F: DiskFile>(
    file: &F,
    from: u64,
    to: u64,
    should_continue: impl AsyncFn(u64) -> bool,
) -> io::Result<()> {
    let mut at = from;
    while at < to {
        let len = ZEROS_LEN.min(to - at) as usize;
        let mut buffer = file.buffer(len);
        buffer.as_mut()[..len].fill(0);
        file.write(buffer, len, at).await?;
        at += len as u64;
        if !should_continue(at).await {
            break;
        }
    }
    Ok(())
}

/// Treats a missing file as successfully removed. An earlier attempt may have removed the file and still returned an
/// error, and every later purge would otherwise fail on that file.
pub(crate) fn ignore_not_found(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// A file to verify, as [`Disk::scrub_target`] returns it.
#[derive(Debug)]
pub struct ScrubTarget {
    pub(crate) path: PathBuf,
    pub(crate) contents: Contents,
}

/// Where the bytes of a [`ScrubTarget`] come from.
#[derive(Debug)]
pub(crate) enum Contents {
    /// The file is opened when it is verified.
    OnDisk,
    InMemory(Vec<u8>),
    Missing,
}

impl ScrubTarget {
    /// Creates a target for a real file, without opening it yet.
    pub(crate) fn on_disk(path: &Path) -> ScrubTarget {
        ScrubTarget {
            path: path.to_owned(),
            contents: Contents::OnDisk,
        }
    }

    /// Creates a target that holds a copy of a file's bytes. `None` means that the file does not exist.
    pub(crate) fn in_memory(path: &Path, bytes: Option<Vec<u8>>) -> ScrubTarget {
        ScrubTarget {
            path: path.to_owned(),
            contents: bytes.map_or(Contents::Missing, Contents::InMemory),
        }
    }
}

//! The real disk. Calls that may wait go through the runtime, so that they do not block other tasks. It must be used on
//! an executor.
//!
//! These operations use plain system calls instead:
//!
//! - Stores into the map of [`Strategy::Mapped`].
//! - Writes and syncs with `Wait::Blocking`, which is used when no other task would be delayed. A worker thread and
//!   its two wake-ups cost a third of a sync.
//! - `map`, `free` and the other methods that are not async. A server that is serving uses the async ones.
//!
//! There are fallbacks for file systems that lack a feature:
//!
//! - Some network and overlay file systems reject O_DIRECT when a file is opened, and a disk whose sectors are larger
//!   than a block rejects the writes. The page cache is then used, with one warning.
//! - Without `fallocate` (ext3, ramfs, NFS before 4.2, many FUSE file systems), zeros are written instead.
//! - Copy-on-write file systems always use a separate write and sync. On a full disk, a store into a map would kill the
//!   process, and a combined write and sync could not be retried.

mod direct;
mod file;
mod quota;
mod space;
#[cfg(test)]
mod tests;
mod volume;

use std::cell::Cell;
use std::io::Write as _;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, mpsc};
use std::time::Duration;
use std::{fs, io, thread};

use runtime::file::{unblock, unblock_read};
use rustix::fs::{Advice, AtFlags, CWD, OFlags, Timespec, Timestamps, UTIME_NOW, fadvise, statfs, utimensat};

use crate::disk::{ChangeMark, Disk, Entry, FreeSpace, HeldFile, Metadata, OpenMode, Strategy};
use crate::lock::segments::SegmentLock;
use crate::scrub::ScrubTarget;
use crate::sys::map::ReadMap;
pub(crate) use file::OsFile;
use file::is_direct;
use space::SpaceTracker;

/// The space of a removed large file is freed in steps of this size, with the pause below: at most 420 MB/s.
///
/// With the `discard` mount option, a step can occupy the disk for a millisecond per MiB, and a sync of the log waits
/// for it. The steps are therefore small and frequent.
const RECLAIM_STEP_BYTES: u64 = 512 << 10;
const RECLAIM_INTERVAL: Duration = Duration::from_micros(1_250);

/// The permissions of a new file: only its owner has access, because it may hold data that an ACL protects.
const FILE_MODE: u32 = 0o600;

/// The operating system's file system.
#[derive(Clone, Default)]
pub struct OsDisk {
    /// Whether the lack of O_DIRECT has been logged.
    warned: Rc<Cell<bool>>,
    space: Rc<SpaceTracker>,
}

impl OsDisk {
    /// Creates a disk for use on the current executor.
    pub fn new() -> OsDisk {
        OsDisk::default()
    }

    fn warn_no_direct_io(&self, path: &Path) {
        if !self.warned.get() {
            self.warned.set(true);
            tracing::warn!(
                path = %path.display(),
                "O_DIRECT is not available: writing through the page cache, which is slower"
            );
        }
    }
}

impl Disk for OsDisk {
    type File = OsFile;
    type Map = ReadMap;

    async fn create_dir(&self, dir: &Path) -> io::Result<()> {
        unblock_at(dir, create_dir_durably).await
    }

    async fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        unblock_at(dir, |dir| fs::remove_dir(dir)).await
    }

    async fn list(&self, dir: &Path) -> io::Result<Vec<Entry>> {
        unblock_at(dir, list_files).await
    }

    async fn open(&self, path: &Path, open: OpenMode, strategy: Strategy) -> io::Result<OsFile> {
        let is_copy_on_write = async || unblock_at(path, |path| Ok(space::is_copy_on_write(path))).await;
        let mut strategy = match strategy {
            Strategy::DirectDsync if is_copy_on_write().await? => Strategy::Direct,
            Strategy::Mapped if is_copy_on_write().await? => Strategy::Buffered,
            strategy => strategy,
        };

        let open_with = |strategy| quota::despite_measurements(move || open_file(path, open, strategy));
        let mut opened = open_with(strategy).await;
        let is_rejected = matches!(&opened, Err(error) if error.kind() == io::ErrorKind::InvalidInput);
        if is_rejected && is_direct(strategy) {
            self.warn_no_direct_io(path);
            strategy = Strategy::Buffered;
            opened = open_with(strategy).await;
        }
        let (file, lock) = opened?;
        Ok(OsFile::new(file, lock, path, strategy, self.clone()))
    }

    fn free(&self, dir: &Path) -> Option<FreeSpace> {
        self.space.free(&statfs(dir).ok()?)
    }

    async fn free_async(&self, dir: &Path) -> Option<FreeSpace> {
        let statistics = unblock_at(dir, |dir| Ok(statfs(dir)?)).await.ok()?;
        self.space.free(&statistics)
    }

    async fn may_have_quota(&self, dir: &Path) -> bool {
        unblock_at(dir, quota::may_apply).await.unwrap_or(false)
    }

    async fn allocatable(&self, dir: &Path, wanted_bytes: u64) -> Option<u64> {
        quota::measure(dir, wanted_bytes).await.ok()
    }

    fn overwrites_in_place(&self, dir: &Path) -> bool {
        space::never_shares_blocks(dir)
    }

    fn supports_overlap(&self, dir: &Path) -> bool {
        space::has_independent_direct_writes(dir)
    }

    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let rename = || {
            let from = from.to_owned();
            let to = to.to_owned();
            unblock(move || fs::rename(from, to))
        };
        quota::despite_measurements(rename).await
    }

    async fn remove(&self, path: &Path) -> io::Result<()> {
        unblock_at(path, |path| fs::remove_file(path)).await
    }

    async fn remove_large(&self, path: &Path) -> io::Result<()> {
        unblock_at(path, remove_and_reclaim).await
    }

    fn is_reclaiming(&self) -> bool {
        RECLAIMING.load(Ordering::Relaxed) > 0
    }

    async fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        unblock_at(dir, |dir| fs::File::open(dir)?.sync_all()).await
    }

    async fn rest(&self, time: Duration) {
        runtime::sleep(time).await;
    }

    fn map(&self, path: &Path) -> io::Result<ReadMap> {
        ReadMap::open(path)
    }

    async fn map_async(&self, path: &Path) -> io::Result<ReadMap> {
        let path = path.to_owned();
        unblock_read(move || ReadMap::open(&path))
            .await
            .map(ReadMap::unmapped_in_background)
    }

    async fn unblock<T: Send + 'static>(&self, call: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
        unblock_read(move || Ok(call())).await
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        metadata(path)
    }

    async fn metadata_async(&self, path: &Path) -> io::Result<Metadata> {
        unblock_at(path, metadata).await
    }

    async fn metadata_of_all(&self, paths: Vec<PathBuf>) -> io::Result<Vec<io::Result<Metadata>>> {
        unblock(move || Ok(paths.iter().map(|path| metadata(path)).collect())).await
    }

    async fn change_marks(&self, paths: Vec<PathBuf>) -> io::Result<Vec<Option<ChangeMark>>> {
        unblock(move || paths.iter().map(|path| change_mark(path)).collect()).await
    }

    async fn touch(&self, path: &Path) -> io::Result<()> {
        unblock_at(path, touch).await
    }

    async fn hold(&self, path: &Path) -> io::Result<HeldFile> {
        unblock_at(path, hold).await
    }

    async fn read_held(&self, held: &HeldFile, range: Range<u64>) -> io::Result<Vec<u8>> {
        let file = Arc::clone(held.file.as_ref().expect("this disk has opened the file"));
        unblock(move || read_range(&file, range)).await
    }

    async fn read_held_parts(&self, parts: Vec<(&HeldFile, Range<u64>)>) -> io::Result<Vec<io::Result<Vec<u8>>>> {
        let mut reads = Vec::new();
        for (held, range) in parts {
            let file = Arc::clone(held.file.as_ref().expect("this disk has opened the file"));
            reads.push((file, range));
        }
        let read_all = move || {
            reads
                .into_iter()
                .map(|(file, range)| read_range(&file, range))
                .collect()
        };
        unblock_read(move || Ok(read_all())).await
    }

    async fn mount_root(&self, dir: &Path) -> io::Result<Option<Metadata>> {
        unblock_at(dir, volume::mount_root).await
    }

    fn names(&self, dir: &Path) -> io::Result<Vec<String>> {
        names(dir)
    }

    async fn names_async(&self, dir: &Path) -> io::Result<Vec<String>> {
        unblock_at(dir, names).await
    }

    fn read_text(&self, path: &Path) -> io::Result<Vec<u8>> {
        fs::read(path)
    }

    async fn read_text_async(&self, path: &Path) -> io::Result<Vec<u8>> {
        unblock_at(path, |path| fs::read(path)).await
    }

    async fn write_text(&self, path: &Path, text: &str) -> io::Result<()> {
        let write = || {
            let path = path.to_owned();
            let text = text.to_owned();
            unblock(move || {
                let mut options = fs::OpenOptions::new();
                options.write(true).create(true).truncate(true).mode(FILE_MODE);
                let mut file = options.open(path)?;
                file.write_all(text.as_bytes())?;
                Ok(file)
            })
        };
        let file = quota::despite_measurements(write).await?;
        unblock(move || file.sync_all()).await
    }

    fn scrub_target(&self, path: &Path) -> ScrubTarget {
        ScrubTarget::on_disk(path)
    }
}

fn metadata(path: &Path) -> io::Result<Metadata> {
    Ok(convert_metadata(&fs::metadata(path)?))
}

fn change_mark(path: &Path) -> io::Result<Option<ChangeMark>> {
    let found = match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        found => found?,
    };
    Ok(Some(ChangeMark {
        metadata: convert_metadata(&found),
        len: found.len(),
        changed_at: (found.ctime(), found.ctime_nsec()),
    }))
}

fn convert_metadata(found: &fs::Metadata) -> Metadata {
    let created = found
        .created()
        .ok()
        .and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
    Metadata {
        is_dir: found.is_dir(),
        device: found.dev(),
        inode: found.ino(),
        created,
    }
}

fn touch(path: &Path) -> io::Result<()> {
    // Unlike any explicit time, this value is also allowed for a user who may write the file but does not own it.
    let now = Timespec {
        tv_sec: 0,
        tv_nsec: UTIME_NOW,
    };
    let times = Timestamps {
        last_access: now,
        last_modification: now,
    };
    Ok(utimensat(CWD, path, &times, AtFlags::empty())?)
}

fn hold(path: &Path) -> io::Result<HeldFile> {
    let file = fs::File::open(path)?;
    let found = file.metadata()?;
    // Reading ahead would fill the page cache with blocks that the log is about to write. It is only a hint.
    let _ = fadvise(&file, 0, None, Advice::Random);
    Ok(HeldFile {
        metadata: convert_metadata(&found),
        len: found.len(),
        file: Some(Arc::new(file)),
        _token: None,
    })
}

fn read_range(file: &fs::File, range: Range<u64>) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; (range.end - range.start) as usize];
    file.read_exact_at(&mut bytes, range.start)?;
    Ok(bytes)
}

fn names(dir: &Path) -> io::Result<Vec<String>> {
    fs::read_dir(dir)?
        .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
        .collect()
}

/// Runs a blocking call for `path` on a file thread.
async fn unblock_at<T: Send + 'static>(path: &Path, call: fn(&Path) -> io::Result<T>) -> io::Result<T> {
    let path = path.to_owned();
    unblock(move || call(&path)).await
}

/// Creates `dir` and its missing parents, and syncs their names.
pub(crate) fn create_dir_durably(dir: &Path) -> io::Result<()> {
    let missing: Vec<&Path> = dir.ancestors().take_while(|dir| !dir.exists()).collect();
    fs::create_dir_all(dir)?;
    let synced = sync_parents(&missing).and_then(|()| sync_parent(dir));
    match synced {
        // `dir` already existed, and this process may not open its parent. The process that created `dir` must
        // sync its name.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied && missing.is_empty() => Ok(()),
        // This process created `dir` in a parent that it may write but not read. Such a parent cannot be opened for a
        // sync, so sync the whole file system instead.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            let opened = fs::File::open(dir)?;
            Ok(rustix::fs::syncfs(opened)?)
        }
        synced => synced,
    }
}

/// Makes the directory entry of each of `dirs` durable.
fn sync_parents(dirs: &[&Path]) -> io::Result<()> {
    for dir in dirs {
        sync_parent(dir)?;
    }
    Ok(())
}

/// Lists the regular files in `dir` whose names are UTF-8, sorted by name.
fn list_files(dir: &Path) -> io::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let metadata = match entry.metadata() {
            // Another task has renamed or removed the file since the directory was read.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            metadata => metadata?,
        };
        if metadata.is_file()
            && let Ok(name) = entry.file_name().into_string()
        {
            entries.push(Entry {
                name,
                len: metadata.len(),
            });
        }
    }
    entries.sort();
    Ok(entries)
}

/// Removes a file durably, and queues it for the thread that frees its space.
fn remove_and_reclaim(path: &Path) -> io::Result<()> {
    // Keep the file open, so that removing its name does not free all its blocks at once.
    let file = fs::OpenOptions::new().write(true).open(path)?;
    fs::remove_file(path)?;
    // Make the removal durable before the file is shrunk. Otherwise a crash could bring the file back with only part of
    // its content.
    sync_parent(path)?;

    // If the thread is unavailable or its queue is full, closing the file frees all its space at once.
    RECLAIMING.fetch_add(1, Ordering::Relaxed);
    if RECLAIM_QUEUE.try_send(file).is_err() {
        RECLAIMING.fetch_sub(1, Ordering::Relaxed);
    }
    Ok(())
}

/// The maximum number of files queued for the thread that frees their space. Further files are freed at once.
const RECLAIM_QUEUE_LEN_MAX: usize = 64;

/// The number of files that are queued for that thread, or are being freed by it.
static RECLAIMING: AtomicUsize = AtomicUsize::new(0);

/// The queue of the thread that frees the space of removed files.
static RECLAIM_QUEUE: LazyLock<mpsc::SyncSender<fs::File>> = LazyLock::new(|| {
    let (sender, files) = mpsc::sync_channel(RECLAIM_QUEUE_LEN_MAX);
    let reclaim = move || {
        for file in files {
            reclaim_gradually(&file);
            RECLAIMING.fetch_sub(1, Ordering::Relaxed);
        }
    };
    // If the thread cannot start, the receiver is dropped, and `remove_and_reclaim` frees each file at once.
    let _ = thread::Builder::new().name("room".to_owned()).spawn(reclaim);
    sender
});

/// Shrinks an unlinked file step by step. With the `discard` mount option, freeing a whole snapshot or several segments
/// at once delays the log's syncs by 30 to 60 ms.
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

/// Makes the directory entry of `dir` durable, even if an earlier process created it without syncing.
fn sync_parent(dir: &Path) -> io::Result<()> {
    match dir.parent() {
        Some(parent) if parent.as_os_str().is_empty() => fs::File::open(".")?.sync_all(),
        Some(parent) => fs::File::open(parent)?.sync_all(),
        None => Ok(()),
    }
}

/// Opens a file for writing, and locks it if it is a segment.
async fn open_file(path: &Path, open: OpenMode, strategy: Strategy) -> io::Result<(fs::File, Option<SegmentLock>)> {
    let path = path.to_owned();
    let is_created = open == OpenMode::Fresh;
    let mut options = fs::OpenOptions::new();
    options
        .read(true)
        .write(true)
        .create(is_created)
        .truncate(is_created)
        .mode(FILE_MODE);
    options.custom_flags(flags(strategy).bits().cast_signed());

    unblock(move || {
        let file = options.open(&path)?;
        let lock = SegmentLock::take(&file, &path);
        Ok((file, lock))
    })
    .await
}

/// Returns the flags with which a strategy opens its files.
fn flags(strategy: Strategy) -> OFlags {
    match strategy {
        Strategy::Direct => OFlags::DIRECT,
        // rustix's `DSYNC` has the value of O_SYNC, which would also flush the file's timestamps.
        Strategy::DirectDsync => OFlags::DIRECT | OFlags::from_bits_retain(libc::O_DSYNC.cast_unsigned()),
        Strategy::Buffered | Strategy::Mapped => OFlags::empty(),
    }
}

//! Keeps the next owner of a directory from using the log while a write of the previous owner is in flight.
//!
//! A direct write through io_uring can still be in flight after its process has exited and the directory's lock is
//! free. If that write reached the disk after the next owner had written the same block, acknowledged records would be
//! lost. The write keeps its file open, so a lock on that open file lasts as long as the write, and the next owner
//! waits for that lock.
//!
//! Invariant: only a file with a [`SegmentLock`] is written through io_uring.
//!
//! The lock is shared, and covers one byte far beyond the end of the file, so it does not hinder a program that copies
//! the file. The byte's offset is derived from the directory's inode, so a hard link in another directory does not
//! appear locked.

use std::cell::Cell;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use rustix::fs::{FallocateFlags, fallocate};

use crate::segment;
use crate::sys::byte_lock::{self, Extent};

/// The lowest offset of a locked byte. The highest is the last one that a file can have.
const OFFSET_MIN: i64 = 1 << 62;

/// The number of segments, newest first, for which [`wait_for_direct_io`] is called. Older ones cannot be open for
/// writing: the log keeps open only the prepared segment, the active one, and full ones whose last batch is not durable
/// yet.
const OPEN_SEGMENTS_MAX: usize = 4;

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A wait is logged after this time, and then at the interval below. Even on a healthy disk, the kernel may need tens
/// of milliseconds to release the requests of a killed process.
const LOG_AFTER: Duration = Duration::from_millis(500);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The lock on a segment that is open for writing. Dropping it releases the lock, unless a write may be in flight.
#[derive(Debug)]
pub(crate) struct SegmentLock {
    /// A second descriptor of the open file that is written.
    file: File,
    offset: i64,
    /// The number of writes that have started and are not known to have ended.
    writes: Cell<usize>,
}

impl SegmentLock {
    /// Locks `file`, which was opened at `path`. Returns `None` if it is not a segment, or cannot be locked.
    pub(crate) fn take(file: &File, path: &Path) -> Option<SegmentLock> {
        if !is_segment(path) {
            return None;
        }
        SegmentLock::lock(file, path)
            .inspect_err(|error| tracing::debug!(path = %path.display(), %error, "cannot lock the segment"))
            .ok()
    }

    fn lock(file: &File, path: &Path) -> io::Result<SegmentLock> {
        let file = file.try_clone()?;
        let offset = offset_for(path)?;
        byte_lock::lock(&file, offset)?;

        // From here on, an error drops the lock and so releases it.
        let lock = SegmentLock {
            file,
            offset,
            writes: Cell::new(0),
        };
        match byte_lock::oldest(&lock.file, offset)? {
            Some(Extent::Wider) => Err(io::Error::other("the lock of another program would hide ours")),
            Some(Extent::Byte) | None => Ok(lock),
        }
    }

    /// Runs a write to the locked file. If it is cancelled, the lock lasts until the kernel has released the file.
    pub(crate) async fn during<T>(&self, write: impl Future<Output = T>) -> T {
        self.writes.set(self.writes.get() + 1);
        let result = write.await;
        self.writes.set(self.writes.get() - 1);
        result
    }
}

impl Drop for SegmentLock {
    /// Releases the lock explicitly if no write is in flight. Closing the file would not be enough, because a forked
    /// child may share the open file.
    fn drop(&mut self) {
        if self.writes.get() == 0 {
            // If this fails, the kernel releases the lock when the file's last descriptor is closed.
            let _ = byte_lock::unlock(&self.file, self.offset);
        }
    }
}

/// Blocks until no write to a segment in a subdirectory of `base` is in flight. The caller must hold the lock on
/// `base`.
///
/// There is no time limit, because it is never safe to continue earlier. Files that cannot be opened are skipped: they
/// cannot be written either, and recovery reports them.
pub(super) fn wait_for_writes(base: &Path) {
    let logs: Vec<Vec<PathBuf>> = entries(base).map(|dir| segments_in(&dir)).collect();
    if logs.iter().all(Vec::is_empty) {
        return;
    }

    let (waiting, ended) = mpsc::channel();
    thread::scope(|scope| {
        // Ignore a failure to spawn the thread, because it only logs the wait.
        let _ = thread::Builder::new()
            .name("lock-wait".to_owned())
            .spawn_scoped(scope, move || log_wait(base, &ended));
        for segments in &logs {
            wait_for_log(segments);
        }
        drop(waiting);
    });
}

/// Waits for the writes to the segments of one log, which are sorted by index.
fn wait_for_log(segments: &[PathBuf]) {
    for path in segments {
        while is_locked(path) {
            thread::sleep(POLL_INTERVAL);
        }
    }
    for path in segments.iter().rev().take(OPEN_SEGMENTS_MAX) {
        if let Err(error) = wait_for_direct_io(path) {
            tracing::debug!(path = %path.display(), %error, "cannot wait for writes that hold no lock");
        }
    }
}

/// Logs a warning periodically, until the sender of `ended` is dropped.
fn log_wait(base: &Path, ended: &Receiver<()>) {
    let mut delay = LOG_AFTER;
    while ended.recv_timeout(delay) == Err(RecvTimeoutError::Timeout) {
        tracing::warn!(
            dir = %base.display(),
            "waiting for the disk to complete the previous process's writes to the log; if this continues, check the \
             disk and the kernel log"
        );
        delay = LOG_INTERVAL;
    }
}

/// Returns whether the segment at `path` has a [`SegmentLock`]. The locks of other programs are ignored.
fn is_locked(path: &Path) -> bool {
    let probe = || byte_lock::oldest(&File::open(path)?, offset_for(path)?);
    match probe() {
        Ok(oldest) => oldest == Some(Extent::Byte),
        Err(error) => {
            tracing::warn!(
                path = %path.display(),
                %error,
                "cannot check for unfinished writes of the previous process"
            );
            false
        }
    }
}

/// Waits for direct writes whose lock cannot be found, as when the segments were moved to another directory. ext4 and
/// XFS complete all direct I/O on a file before they allocate space in it. The first byte is already allocated, so the
/// file's contents do not change.
fn wait_for_direct_io(path: &Path) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    let modified = file.metadata()?.modified()?;
    fallocate(&file, FallocateFlags::KEEP_SIZE, 0, 1)?;
    file.set_modified(modified)
}

/// Returns the offset of the byte that is locked in the segment at `path`.
fn offset_for(path: &Path) -> io::Result<i64> {
    let inode = fs::metadata(path.with_file_name("."))?.ino();
    // There are as many offsets from `OFFSET_MIN` to `i64::MAX` as there are below it.
    let offset_count = OFFSET_MIN;
    Ok(OFFSET_MIN + inode.cast_signed().rem_euclid(offset_count))
}

/// Returns the segments in `dir`, sorted by index.
fn segments_in(dir: &Path) -> Vec<PathBuf> {
    let mut segments: Vec<PathBuf> = entries(dir).filter(|path| is_segment(path) && path.is_file()).collect();
    segments.sort();
    segments
}

fn is_segment(path: &Path) -> bool {
    let name = path.file_name().and_then(OsStr::to_str);
    name.and_then(segment::index_of).is_some()
}

/// Returns the paths in `dir`, or none if it is not a readable directory.
fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir)
        .into_iter()
        .flatten()
        .map_while(Result::ok)
        .map(|entry| entry.path())
}

#[cfg(test)]
mod tests;

//! Writes the files of one timeline: its snapshots, and the log from the first snapshot on.
//!
//! Invariant: a snapshot gets its final name only when it is complete on disk, and is never replaced. A log is only
//! ever truncated to remove an incomplete write, either when the timeline is opened or right after a write fails.
//!
//! No file stays open between calls, because SMB refuses to rename a directory with an open file.
//!
//! The manifest is maintained by `store`, and damage is handled by `repair`.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, Read, Write};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use codec::java_dir::{LOG, SNAPSHOT, VERSION_DIR, files, open};
use codec::java_file::{FileError, HEADER_LEN, LogFile, read_snapshot};
use codec::txn;
use ids::Zxid;
use user_file::durable::sync_dir;

use crate::manifest::LogRecord;
use crate::private;
use crate::start::StartState;
use crate::torn_write::{ENTRY_OVERHEAD, ExpectedLen, is_torn_write};

/// The temporary name of a file or timeline until it is complete.
pub(super) const RECEIVING: &str = "receiving";
const BUFFER_BYTES: usize = 1 << 20;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// A timeline that is open for writing.
pub(crate) struct Timeline {
    /// The subdirectory that holds the files.
    dir: PathBuf,
    /// The zxid of the last snapshot.
    snapshot: Zxid,
    /// See [`snapshot_ms`](Timeline::snapshot_ms).
    snapshot_ms: i64,
    tail: Option<Tail>,
    /// Whether the next append starts a new log file.
    needs_new_log: bool,
}

/// The log file that is being appended to.
struct Tail {
    path: PathBuf,
    len: u64,
    last: TimelineEntry,
}

/// A transaction as it is stored in the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct TimelineEntry {
    /// The transaction's zxid.
    pub zxid: Zxid,
    /// The transaction's time, in ms since 1970.
    pub time: i64,
    /// The encoded transaction.
    pub bytes: Vec<u8>,
}

/// Returns the error for data that cannot be decoded.
fn damaged(error: impl Into<FileError>) -> io::Error {
    invalid_data(error.into().to_string())
}

fn invalid_data(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}

/// Visits the entries of a log file. Returns the offset at which the last complete entry ends, and whether an
/// incomplete one follows.
///
/// # Errors
/// An entry is damaged, or `visit` fails.
pub(crate) fn entries(
    source: impl Read,
    mut visit: impl FnMut(TimelineEntry) -> io::Result<()>,
) -> io::Result<(u64, bool)> {
    let mut log = match LogFile::open(source) {
        Err(FileError::Truncated) => {
            // Even the header is incomplete, so the file is torn at its start.
            return Ok((0, true));
        }
        log => log.map_err(damaged)?,
    };
    let mut previous = Zxid::ZERO;
    while let Some(bytes) = log.next_entry().map_err(damaged)? {
        let txn = txn::decode(bytes, None).map_err(damaged)?;
        if txn.zxid <= previous {
            let message = format!("transaction {} is out of order: it follows {previous}", txn.zxid);
            return Err(invalid_data(message));
        }
        previous = txn.zxid;
        visit(TimelineEntry {
            zxid: txn.zxid,
            time: txn.time,
            bytes: bytes.to_vec(),
        })?;
    }
    Ok((log.end(), log.is_torn))
}

/// Lists the first zxid and the path of each log file of a timeline, oldest first.
///
/// # Errors
/// The directory cannot be read.
pub(crate) fn logs(dir: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    files(dir, LOG)
}

/// Lists the zxid and the path of each snapshot of a timeline, oldest first.
///
/// # Errors
/// The directory cannot be read.
pub(crate) fn snapshots(dir: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    files(dir, SNAPSHOT)
}

/// Opens a file for buffered reading.
///
/// # Errors
/// It cannot be opened.
pub(crate) fn buffered(path: &Path) -> io::Result<BufReader<File>> {
    Ok(BufReader::with_capacity(BUFFER_BYTES, File::open(path)?))
}

/// Reads the snapshot at `path` to verify its embedded checksums. The extension of `name` determines the compression.
pub(super) fn verify_snapshot(path: &Path, name: &Path) -> Result<(), FileError> {
    let file = open(path, &compression_suffix(name))?;
    read_snapshot(file, |_| Ok(()))?;
    Ok(())
}

/// Returns the extension of a snapshot's name with its dot, by which [`open`] chooses the decompression.
pub(super) fn compression_suffix(name: &Path) -> String {
    match name.extension() {
        Some(extension) => format!(".{}", extension.display()),
        None => String::new(),
    }
}

impl Timeline {
    /// Creates a timeline in the new directory `dir`. `fetch` writes its first snapshot.
    ///
    /// # Errors
    /// The snapshot cannot be fetched or written.
    pub(crate) async fn begin<E: From<io::Error>>(
        dir: &Path,
        fetch: impl AsyncFnOnce(&mut File) -> Result<StartState, E>,
    ) -> Result<Timeline, E> {
        let version_dir = dir.join(VERSION_DIR);
        private::create_dir(&version_dir)?;
        let snapshot = receive(&version_dir, fetch).await?;
        sync_dir(dir)?;
        Ok(Timeline {
            dir: version_dir,
            snapshot: snapshot.zxid,
            snapshot_ms: snapshot.time_ms,
            tail: None,
            needs_new_log: true,
        })
    }

    /// Opens an existing timeline to continue it. `snapshot_ms` is when its last snapshot was fetched.
    ///
    /// # Errors
    /// The log is damaged, or cannot be read.
    pub(crate) fn open(dir: &Path, snapshot_ms: i64) -> io::Result<Timeline> {
        let dir = dir.join(VERSION_DIR);
        // Remove what an interrupted transfer has left. Usually there is no such file.
        let _ = fs::remove_file(dir.join(RECEIVING));
        let snapshot = snapshots(&dir)?
            .last()
            .map_or(Zxid::ZERO, |(zxid, _)| Zxid::from_u64(*zxid));
        let mut timeline = Timeline {
            dir,
            snapshot,
            snapshot_ms,
            tail: None,
            needs_new_log: false,
        };
        for (_, path) in logs(&timeline.dir)?.iter().rev() {
            timeline.tail = open_tail(path)?;
            if timeline.tail.is_some() {
                break;
            }
            // A crash left the file without a transaction.
            fs::remove_file(path)?;
        }
        // The previous process may have died before it synced the name of a new file.
        sync_dir(&timeline.dir)?;
        Ok(timeline)
    }

    /// Updates the timeline's path after its directory was renamed to `dir`.
    #[must_use]
    pub(crate) fn moved(mut self, dir: &Path) -> Timeline {
        self.dir = dir.join(VERSION_DIR);
        if let Some(tail) = &mut self.tail {
            tail.path = self.dir.join(tail.path.file_name().unwrap_or_default());
        }
        self
    }

    /// Returns the last transaction in the log.
    pub(crate) fn last(&self) -> Option<&TimelineEntry> {
        self.tail.as_ref().map(|tail| &tail.last)
    }

    /// Returns the timeline's directory.
    pub(super) fn root(&self) -> &Path {
        self.dir.parent().expect("the files are in a subdirectory")
    }

    /// Returns the log file that is being appended to, with its durable length and last zxid.
    pub(super) fn open_log(&self) -> Option<(&Path, LogRecord)> {
        let tail = self.tail.as_ref()?;
        let record = LogRecord {
            len: tail.len,
            last_zxid: tail.last.zxid.to_u64(),
        };
        Some((&tail.path, record))
    }

    /// Returns whether the last snapshot still exists and the open log still has the length that was written.
    pub(super) fn is_in_place(&self) -> bool {
        let Ok(snapshots) = snapshots(&self.dir) else {
            return false;
        };
        if !snapshots.iter().any(|(zxid, _)| *zxid == self.snapshot.to_u64()) {
            return false;
        }
        match &self.tail {
            Some(tail) => fs::metadata(&tail.path).is_ok_and(|file| file.len() == tail.len),
            None => true,
        }
    }

    /// Returns the zxid of the last state.
    pub(crate) fn end(&self) -> Zxid {
        self.last().map_or(Zxid::ZERO, |last| last.zxid).max(self.snapshot)
    }

    /// Returns the zxid of the last snapshot.
    pub(crate) fn snapshot(&self) -> Zxid {
        self.snapshot
    }

    /// Lists the zxid and the path of each snapshot, oldest first.
    pub(super) fn snapshots(&self) -> io::Result<Vec<(u64, PathBuf)>> {
        snapshots(&self.dir)
    }

    /// Returns when the last snapshot was fetched, or the time of its state if that is a past one, in ms since 1970.
    pub(crate) fn snapshot_ms(&self) -> i64 {
        self.snapshot_ms
    }

    /// Adds a snapshot. The next append starts a new log file, so that the earlier ones can be pruned.
    ///
    /// # Errors
    /// The snapshot cannot be fetched or written. The timeline is unchanged.
    pub(crate) async fn add_snapshot<E: From<io::Error>>(
        &mut self,
        fetch: impl AsyncFnOnce(&mut File) -> Result<StartState, E>,
    ) -> Result<Zxid, E> {
        let snapshot = receive(&self.dir, fetch).await?;
        self.snapshot = snapshot.zxid;
        self.snapshot_ms = snapshot.time_ms;
        self.needs_new_log = true;
        Ok(self.snapshot)
    }

    /// Appends the new transactions of a server's response durably, and returns their number.
    ///
    /// # Errors
    /// The file is damaged, or cannot be written. The log is unchanged.
    pub(crate) fn append(&mut self, file: &[u8]) -> io::Result<u64> {
        let last = self.last().map_or(Zxid::ZERO, |last| last.zxid);
        let mut first = None;
        let mut newest = None;
        let mut count = 0;
        // The length of the header and of the entries that the log already has.
        let mut known_len = HEADER_LEN;
        let (end, is_torn) = entries(file, |entry| {
            if entry.zxid <= last {
                known_len += entry.bytes.len() + ENTRY_OVERHEAD;
            } else {
                first.get_or_insert(entry.zxid);
                count += 1;
                newest = Some(entry);
            }
            Ok(())
        })?;
        if is_torn || end != file.len() as u64 {
            return Err(invalid_data("a chunk of the log arrived incomplete"));
        }
        let (Some(first), Some(newest)) = (first, newest) else {
            return Ok(0);
        };

        let new_entries = &file[known_len..];
        match &mut self.tail {
            Some(tail) if !self.needs_new_log => tail.add(new_entries, newest)?,
            _ => self.start_log(first, &file[..HEADER_LEN], new_entries, newest)?,
        }
        Ok(count)
    }

    /// Starts a new log file with `entries`, which go from the transaction `first` to `last`.
    fn start_log(&mut self, first: Zxid, header: &[u8], entries: &[u8], last: TimelineEntry) -> io::Result<()> {
        let path = self.dir.join(format!("{LOG}.{:x}", first.to_u64()));
        let tail = create_tail(&path, header, entries, last);
        if tail.is_err() {
            // A file without a transaction would be removed by the next `open` anyway.
            let _ = fs::remove_file(&path);
        }
        self.tail = Some(tail?);
        sync_dir(&self.dir)?;
        self.needs_new_log = false;
        Ok(())
    }
}

impl Tail {
    /// Appends encoded entries durably. `last` is the last of them.
    fn add(&mut self, bytes: &[u8], last: TimelineEntry) -> io::Result<()> {
        let file = OpenOptions::new().write(true).open(&self.path)?;
        let written = file.write_all_at(bytes, self.len).and_then(|()| file.sync_data());
        if let Err(error) = written {
            // After a failed sync, the file's content is unknown. Truncate it, so that the data is written again.
            file.set_len(self.len)?;
            return Err(error);
        }
        self.len += bytes.len() as u64;
        self.last = last;
        Ok(())
    }
}

/// Creates a log file with its header and first entries, and syncs it.
fn create_tail(path: &Path, header: &[u8], bytes: &[u8], last: TimelineEntry) -> io::Result<Tail> {
    let mut file = private::create_file(path)?;
    file.write_all(header)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    Ok(Tail {
        path: path.to_owned(),
        len: (header.len() + bytes.len()) as u64,
        last,
    })
}

/// Opens a log for appending, and truncates a torn write. Returns `None` if the log has no transaction.
fn open_tail(path: &Path) -> io::Result<Option<Tail>> {
    let mut last = None;
    let read = entries(buffered(path)?, |entry| {
        last = Some(entry);
        Ok(())
    });
    let (end, _) = read.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))?;
    let len = fs::metadata(path)?.len();
    let is_torn = is_torn_write(path, end, len, ExpectedLen::Known)?;
    let has_header = end > 0;
    if has_header && !is_torn {
        return Err(invalid_data(format!("{} is damaged at byte {end}", path.display())));
    }

    let Some(last) = last else { return Ok(None) };
    let file = OpenOptions::new().write(true).open(path)?;
    file.set_len(end)?;
    file.sync_all()?;
    Ok(Some(Tail {
        path: path.to_owned(),
        len: end,
        last,
    }))
}

/// Fetches a snapshot, checks it, and renames it to its final name.
async fn receive<E: From<io::Error>>(
    dir: &Path,
    fetch: impl AsyncFnOnce(&mut File) -> Result<StartState, E>,
) -> Result<StartState, E> {
    let path = dir.join(RECEIVING);
    let mut file = private::create_file(&path)?;
    let fetch_and_finish = async {
        let state = fetch(&mut file).await?;
        file.sync_all()?;
        drop(file);
        finish(dir, &path, state.zxid)?;
        Ok(state)
    };
    let finished: Result<StartState, E> = fetch_and_finish.await;
    if finished.is_err() {
        // If the removal fails too, the next `open` tries again.
        let _ = fs::remove_file(&path);
    }
    finished
}

/// Verifies the received snapshot at `path`, and gives it its final name in `dir`.
fn finish(dir: &Path, path: &Path, zxid: Zxid) -> io::Result<()> {
    let mut magic = [0; 2];
    File::open(path)?.read_exact(&mut magic)?;
    // ZooKeeper sends a snapshot compressed if it stores it that way.
    let suffix = match &magic {
        b"ZK" => "",
        &GZIP_MAGIC => ".gz",
        _ => ".snappy",
    };
    let name = dir.join(format!("{SNAPSHOT}.{:x}{suffix}", zxid.to_u64()));
    verify_snapshot(path, &name).map_err(damaged)?;
    // If a snapshot with this zxid exists, nothing has changed since then. The manifest has that file's checksum, so
    // keep the file.
    if snapshots(dir)?.iter().any(|(known, _)| *known == zxid.to_u64()) {
        fs::remove_file(path)?;
    } else {
        fs::rename(path, name)?;
    }
    // Always sync, because an earlier attempt may have failed between its rename and its sync.
    sync_dir(dir)
}

/// Removes an incomplete timeline from the backup in `root`, and returns its path.
pub(crate) fn clear_receiving(root: &Path) -> io::Result<PathBuf> {
    let dir = root.join(RECEIVING);
    match fs::remove_dir_all(&dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(dir),
    }
}

#[cfg(test)]
mod tests;

//! Reads the transactions of a timeline in order, and fails if any are missing.
//!
//! ZooKeeper treats zeros or a corrupt entry as the end of a log. A backup's logs have no padding, so here both are
//! reported as damage. The only exception is a torn write: one incomplete entry at the end of the last file, after
//! everything that the manifest records.

use std::fs::{self, File};
use std::io::{BufReader, Read as _, Take};
use std::path::Path;

use codec::java_dir::{LOG, VERSION_DIR};
use codec::java_file::{FileError, LogFile};
use codec::txn;
use ids::Zxid;
use jiff::Timestamp;
use tree::txn::Txn;

use crate::catalog::{BackupFile, TimelineFiles};
use crate::damage::DamagedFile;
use crate::manifest::{DAMAGED, LogRecord, SnapshotRecord};
use crate::start::StartState;
use crate::timeline::buffered;
use crate::torn_write::{ExpectedLen, is_torn_write};

/// Reads the log files of a timeline as one sequence of transactions.
pub(crate) struct LogReader<'l> {
    listing: &'l TimelineFiles,
    /// The file being read, or the next one to be opened.
    index: usize,
    file: Option<OpenLog>,
    /// Transactions up to this one are checked but not returned.
    base: Zxid,
    /// The last transaction that was read, or `base`.
    last: Zxid,
    /// Number of bytes at the start of the current file that are known to be intact.
    intact_len: u64,
    /// Whether the last file ended with a torn write.
    pub is_torn: bool,
}

/// A position in a timeline's log. After an error, this is where the damage starts.
pub(crate) struct LogPosition {
    /// The index of the file.
    pub index: usize,
    /// Number of bytes at the start of that file that are known to be intact.
    pub intact_len: u64,
}

/// The log file that is being read.
struct OpenLog {
    /// Stops at `len`, even if a running backup appends more.
    entries: LogFile<Take<BufReader<File>>>,
    len: u64,
    /// The last transaction that was read from this file, or zero.
    last: Zxid,
}

/// How a log file ends, after all its complete entries have been read.
struct FileEnd {
    /// The offset after the last complete entry.
    entries_end: u64,
    /// The length of the file.
    len: u64,
    /// The zxid of the last complete entry, or zero.
    last: Zxid,
}

impl<'l> LogReader<'l> {
    /// Reads the transactions after `base`, starting with the file that holds the first of them.
    pub(crate) fn after(listing: &'l TimelineFiles, base: Zxid) -> LogReader<'l> {
        let next = base.to_u64().saturating_add(1);
        let index = listing.logs.iter().rposition(|log| log.zxid.to_u64() <= next);
        LogReader::from_file(listing, index.unwrap_or(0), base)
    }

    /// Reads the transactions after `base`, starting with the file at `index`.
    pub(crate) fn from_file(listing: &'l TimelineFiles, index: usize, base: Zxid) -> LogReader<'l> {
        LogReader {
            listing,
            index,
            file: None,
            base,
            last: base,
            intact_len: 0,
            is_torn: false,
        }
    }

    /// Reads all transactions from the file at `index` on.
    pub(crate) fn at_file(listing: &'l TimelineFiles, index: usize) -> LogReader<'l> {
        let first = listing.logs.get(index).map_or(0, |log| log.zxid.to_u64());
        LogReader::from_file(listing, index, Zxid::from_u64(first.saturating_sub(1)))
    }

    /// Returns how far the log has been read.
    pub(crate) fn position(&self) -> LogPosition {
        LogPosition {
            index: self.index,
            intact_len: self.intact_len,
        }
    }

    /// Returns the zxid of the last transaction that was read.
    pub(crate) fn last(&self) -> Zxid {
        self.last
    }

    /// Returns the next transaction, or `None` at the end of the log. Fails if the log ends earlier than the manifest
    /// records.
    pub(crate) fn next_txn(&mut self) -> Result<Option<Txn>, DamagedFile> {
        while let Some(log) = self.listing.logs.get(self.index) {
            match self.read_from(log)? {
                Some(txn) if txn.zxid <= self.base => {}
                Some(txn) => return Ok(Some(txn)),
                None => {
                    self.index += 1;
                    self.file = None;
                    self.intact_len = 0;
                }
            }
        }
        let reached = self.last.max(self.listing.last_snapshot());
        let recorded = self.listing.recorded_end();
        if reached < recorded {
            Err(self.incomplete(recorded))
        } else {
            Ok(None)
        }
    }

    /// Reads to the end.
    pub(crate) fn finish(&mut self) -> Result<(), DamagedFile> {
        while self.next_txn()?.is_some() {}
        Ok(())
    }

    /// Returns the next transaction of `log`, which is the current file, or `None` at its end.
    fn read_from(&mut self, log: &BackupFile<LogRecord>) -> Result<Option<Txn>, DamagedFile> {
        let damage = |error| file_damage(&log.path, error);
        let file = match &mut self.file {
            Some(file) => file,
            None => match OpenLog::open(&log.path) {
                Ok(file) => self.file.insert(file),
                Err(FileError::Truncated) if log.record.is_none() && self.is_last_file() => {
                    self.is_torn = true;
                    return Ok(None);
                }
                Err(error) => return Err(damage(error)),
            },
        };

        let Some(bytes) = file.entries.next_entry().map_err(damage)? else {
            let file_end = FileEnd {
                entries_end: file.entries.end(),
                len: file.len,
                last: file.last,
            };
            self.check_end(log, file_end)?;
            return Ok(None);
        };
        let txn = txn::decode(bytes, None).map_err(|error| damage(error.into()))?;

        // Zxids must increase within a file, and from one returned transaction to the next. Transactions up to `base`
        // are not returned, so they may occur in several files.
        let last_returned = if self.last > self.base { self.last } else { Zxid::ZERO };
        if txn.zxid <= file.last.max(last_returned) {
            let problem = format!("transaction {} is out of order", txn.zxid);
            return Err(DamagedFile::new(&log.path, problem));
        }
        file.last = txn.zxid;

        if has_gap(self.last, txn.zxid) {
            return Err(missing(self.listing, self.last, txn.zxid));
        }
        self.last = self.last.max(txn.zxid);
        self.intact_len = file.entries.end();
        Ok(Some(txn))
    }

    /// Checks that `log` has everything that its record lists, and that only a torn write follows its last entry.
    fn check_end(&mut self, log: &BackupFile<LogRecord>, file_end: FileEnd) -> Result<(), DamagedFile> {
        let FileEnd { entries_end, len, last } = file_end;
        let fail = |problem: String| Err(DamagedFile::new(&log.path, problem));
        let fail_at_end = || fail(format!("it is damaged at byte {entries_end} of {len}"));

        if let Some(record) = log.record {
            if len < record.len {
                return fail(format!("it has {len} bytes instead of {}", record.len));
            }
            if entries_end < record.len {
                return fail_at_end();
            }
            let recorded = Zxid::from_u64(record.last_zxid);
            if last < recorded {
                return fail(format!("it ends with {last} instead of {recorded}"));
            }
        }
        if entries_end == len {
            return Ok(());
        }

        // Bytes follow the last complete entry. Only a torn write in the last file may leave them.
        let expected_len = match log.record {
            Some(_) => ExpectedLen::Known,
            None => ExpectedLen::Unknown,
        };
        let is_torn = is_torn_write(&log.path, entries_end, len, expected_len)
            .map_err(|error| DamagedFile::io(&log.path, &error))?;
        self.is_torn = is_torn && self.is_last_file();
        if self.is_torn { Ok(()) } else { fail_at_end() }
    }

    fn is_last_file(&self) -> bool {
        self.index + 1 == self.listing.logs.len()
    }

    /// Returns the error for logs that are intact but end before the recorded zxid, because a damaged part was set
    /// aside.
    fn incomplete(&self, recorded: Zxid) -> DamagedFile {
        let path = self.listing.logs.last().map_or(&self.listing.dir, |log| &log.path);
        let damaged = self.listing.dir.with_file_name(DAMAGED);
        let problem = format!(
            "the log ends with {}, but the backup had reached {recorded}. The rest was missing or was set aside in \
             {}, and `ringkeeper backup` has not fetched it again yet",
            self.last,
            damaged.display()
        );
        DamagedFile::new(path, problem)
    }
}

/// Returns whether transactions are missing between `last` and `next`. If the two are in different epochs, it returns
/// false, because zxids do not reveal how many transactions an epoch had.
fn has_gap(last: Zxid, next: Zxid) -> bool {
    next.epoch() == last.epoch() && next.to_u64() > last.to_u64().saturating_add(1)
}

/// Returns the error for a gap between `last` and `next`, whose log file no manifest lists. The error names the file
/// that would start after `last`.
pub(crate) fn missing(listing: &TimelineFiles, last: Zxid, next: Zxid) -> DamagedFile {
    let name = format!("{LOG}.{:x}", last.to_u64().saturating_add(1));
    let problem = format!("the log with the transactions between {last} and {next} is missing");
    DamagedFile::new(&listing.dir.join(VERSION_DIR).join(name), problem)
}

/// Converts an error from reading the log file at `path`.
fn file_damage(path: &Path, error: FileError) -> DamagedFile {
    match error {
        FileError::Io(error) => DamagedFile::io(path, &error),
        error => DamagedFile::new(path, error),
    }
}

impl OpenLog {
    fn open(path: &Path) -> Result<OpenLog, FileError> {
        let file = buffered(path)?;
        let len = file.get_ref().metadata()?.len();
        Ok(OpenLog {
            entries: LogFile::open(file.take(len))?,
            len,
            last: Zxid::ZERO,
        })
    }
}

/// Returns the transaction `zxid`, unless the timeline's log lacks it or is damaged there.
pub(crate) fn txn_at(listing: &TimelineFiles, zxid: Zxid) -> Option<Txn> {
    let previous = Zxid::from_u64(zxid.to_u64().checked_sub(1)?);
    let txn = LogReader::after(listing, previous).next_txn().ok()??;
    (txn.zxid == zxid).then_some(txn)
}

/// Returns the state in a snapshot of `listing`.
pub(crate) fn snapshot_state(listing: &TimelineFiles, snapshot: &BackupFile<SnapshotRecord>) -> StartState {
    let time_ms = match txn_at(listing, snapshot.zxid) {
        Some(txn) => txn.time,
        None => snapshot_taken_ms(listing, snapshot),
    };
    StartState {
        zxid: snapshot.zxid,
        time_ms,
    }
}

/// Returns a time at which the server had reached the state of `snapshot`, in ms since 1970. Without a record, that is
/// the time of its last transaction, or of the next one in the log, or else the present. It is never too early.
pub(crate) fn snapshot_taken_ms(listing: &TimelineFiles, snapshot: &BackupFile<SnapshotRecord>) -> i64 {
    if let Some(record) = snapshot.record {
        return record.taken_ms;
    }
    let previous = Zxid::from_u64(snapshot.zxid.to_u64().saturating_sub(1));
    match LogReader::after(listing, previous).next_txn() {
        Ok(Some(txn)) => txn.time,
        Ok(None) | Err(_) => Timestamp::now().as_millisecond(),
    }
}

/// Returns the newest zxid of a timeline. Damage is not reported here, but when that state is read.
pub(crate) fn end_of(listing: &TimelineFiles) -> Zxid {
    for (index, log) in listing.logs.iter().enumerate().rev() {
        if is_fully_recorded(log) {
            break;
        }
        let mut reader = LogReader::at_file(listing, index);
        let has_entries = matches!(reader.next_txn(), Ok(Some(_)));
        // After damage, the reader stays at the last intact transaction.
        _ = reader.finish();
        if has_entries {
            return reader.last().max(listing.recorded_end());
        }
    }
    listing.recorded_end()
}

/// Returns whether `log` has a record, and has not grown beyond it.
fn is_fully_recorded(log: &BackupFile<LogRecord>) -> bool {
    let Some(record) = log.record else {
        return false;
    };
    let has_grown = fs::metadata(&log.path).is_ok_and(|file| file.len() > record.len);
    !has_grown
}

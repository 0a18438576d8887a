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
use tree::txn::Txn;

use crate::catalog::{BackupFile, TimelineFiles};
use crate::damage::DamagedFile;
use crate::manifest::{DAMAGED, LogRecord};
use crate::timeline::buffered;
use crate::torn_write::is_torn_write;

/// Reads the log files of a timeline as one sequence of transactions.
pub struct LogReader<'l> {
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

struct OpenLog {
    /// Stops at `len`, even if a running backup appends more.
    entries: LogFile<Take<BufReader<File>>>,
    len: u64,
    last: Zxid,
}

impl<'l> LogReader<'l> {
    /// Reads the transactions after `base`, starting with the file that holds the first of them.
    pub fn after(listing: &'l TimelineFiles, base: Zxid) -> LogReader<'l> {
        let index = listing
            .logs
            .iter()
            .rposition(|log| log.zxid.to_u64() <= base.to_u64().saturating_add(1));
        LogReader::from_file(listing, index.unwrap_or(0), base)
    }

    /// Reads the transactions after `base`, starting with the file at `index`.
    pub fn from_file(listing: &'l TimelineFiles, index: usize, base: Zxid) -> LogReader<'l> {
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
    pub fn at_file(listing: &'l TimelineFiles, index: usize) -> LogReader<'l> {
        let first = listing.logs.get(index).map_or(0, |log| log.zxid.to_u64());
        LogReader::from_file(listing, index, Zxid::from_u64(first.saturating_sub(1)))
    }

    /// Returns the index of the current file and the number of its intact bytes. After an error, this is where the
    /// damage starts.
    pub fn position(&self) -> (usize, u64) {
        (self.index, self.intact_len)
    }

    /// Returns the zxid of the last transaction that was read.
    pub fn last(&self) -> Zxid {
        self.last
    }

    /// Returns the next transaction, or `None` at the end of the log. Fails if the log ends earlier than the manifest
    /// records.
    pub fn next_txn(&mut self) -> Result<Option<Txn>, DamagedFile> {
        while let Some(log) = self.listing.logs.get(self.index) {
            match self.read_from(log)? {
                Some(txn) if txn.zxid <= self.base => {}
                Some(txn) => return Ok(Some(txn)),
                None => (self.index, self.file, self.intact_len) = (self.index + 1, None, 0),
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
    pub fn finish(&mut self) -> Result<(), DamagedFile> {
        while self.next_txn()?.is_some() {}
        Ok(())
    }

    fn read_from(&mut self, log: &BackupFile<LogRecord>) -> Result<Option<Txn>, DamagedFile> {
        let broken = |error| match error {
            FileError::Io(error) => DamagedFile::io(&log.path, &error),
            error => DamagedFile::new(&log.path, error),
        };
        let file = match &mut self.file {
            Some(file) => file,
            None => match OpenLog::open(&log.path) {
                Ok(file) => self.file.insert(file),
                Err(FileError::Truncated) if log.record.is_none() && self.is_last_file() => {
                    self.is_torn = true;
                    return Ok(None);
                }
                Err(error) => return Err(broken(error)),
            },
        };
        let Some(bytes) = file.entries.next_entry().map_err(broken)? else {
            let end = file.entries.end();
            let len = file.len;
            let last = file.last;
            return self.check_end(log, end, len, last).map(|()| None);
        };
        let txn = txn::decode(bytes, None).map_err(|error| broken(error.into()))?;
        if txn.zxid
            <= file
                .last
                .max(if self.last > self.base { self.last } else { Zxid::ZERO })
        {
            return Err(DamagedFile::new(
                &log.path,
                format!("transaction {} is out of order", txn.zxid),
            ));
        }
        file.last = txn.zxid;
        let end = file.entries.end();
        if txn.zxid.epoch() == self.last.epoch() && txn.zxid.to_u64() > self.last.to_u64().saturating_add(1) {
            return Err(missing(self.listing, self.last, txn.zxid));
        }
        self.last = self.last.max(txn.zxid);
        self.intact_len = end;
        Ok(Some(txn))
    }

    /// Checks the end of a file of `len` bytes, whose last complete entry has the zxid `last` and ends at offset `end`.
    fn check_end(&mut self, log: &BackupFile<LogRecord>, end: u64, len: u64, last: Zxid) -> Result<(), DamagedFile> {
        let broken = |problem: String| Err(DamagedFile::new(&log.path, problem));
        let damaged = || broken(format!("it is damaged at byte {end} of {len}"));
        match log.record {
            Some(record) if len < record.len => broken(format!("it has {len} bytes instead of {}", record.len)),
            Some(record) if end < record.len => damaged(),
            Some(record) if last.to_u64() < record.last_zxid => broken(format!(
                "it ends with {last} instead of {}",
                Zxid::from_u64(record.last_zxid)
            )),
            _ if end == len => Ok(()),
            record => {
                let is_torn = is_torn_write(&log.path, end, len, record.is_none());
                self.is_torn = is_torn.map_err(|error| DamagedFile::io(&log.path, &error))? && self.is_last_file();
                if self.is_torn { Ok(()) } else { damaged() }
            }
        }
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
            "the log ends with {}, but the backup had reached {recorded}. The rest was missing or was set aside in {}, and \
             `ringkeeper backup` has not fetched it again yet",
            self.last,
            damaged.display()
        );
        DamagedFile::new(path, problem)
    }
}

/// Returns the error for a missing log that no manifest lists. It names the file that would start after `last`.
pub fn missing(listing: &TimelineFiles, last: Zxid, next: Zxid) -> DamagedFile {
    let name = format!("{LOG}.{:x}", last.to_u64().saturating_add(1));
    let problem = format!("the log with the transactions between {last} and {next} is missing");
    DamagedFile::new(&listing.dir.join(VERSION_DIR).join(name), problem)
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

/// Returns the newest zxid of a timeline. Damage is not reported here, but when that state is read.
pub fn end_of(listing: &TimelineFiles) -> Zxid {
    let is_recorded = |log: &BackupFile<LogRecord>| {
        log.record
            .is_some_and(|record| fs::metadata(&log.path).map_or(true, |file| file.len() <= record.len))
    };
    let unrecorded = (0..listing.logs.len())
        .rev()
        .take_while(|&index| !is_recorded(&listing.logs[index]));
    let last_of = |index| {
        let mut reader = LogReader::at_file(listing, index);
        let has_entries = matches!(reader.next_txn(), Ok(Some(_)));
        _ = reader.finish();
        has_entries.then(|| reader.last())
    };
    unrecorded
        .into_iter()
        .find_map(last_of)
        .unwrap_or_default()
        .max(listing.recorded_end())
}

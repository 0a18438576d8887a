//! ZooKeeper's files in a server's own directories, and the three files that keep either program from serving stale
//! data there.
//!
//! - The *record* lists ZooKeeper's log files and epochs, and the end of its log, as they were at the last import or
//!   export. Anything beyond that shows that ZooKeeper has run since.
//! - The *export mark* exists while ZooKeeper's files have everything that our data has.
//! - The *guard* exists while they do not. ZooKeeper 3.6 and later take it for their newest log file, cannot read it,
//!   and exit.
//!
//! Nothing here depends on file times, which a copy of the directories may change, or on the length of a log file,
//! which ZooKeeper preallocates.

mod record;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use codec::java_dir::{self, ACCEPTED_EPOCH, CURRENT_EPOCH, LOG, VERSION_DIR};
use config::Config;
use ids::Zxid;
use storage::{OsDisk, snapshot};
use user_file::durable;

use super::data_paths::DataPaths;
use super::identity::Identity;
use record::LogPosition;
pub(crate) use record::Record;
pub use record::fuzz_zookeeper_files;

/// The name of the marker in an export, which ZooKeeper ignores. See `offline::export`.
pub(crate) const EXPORT_MARKER: &str = "ringkeeper-export";
const RECORD: &str = "zookeeper-files";
const EXPORT_MARK: &str = "exported";
/// ZooKeeper ignores what follows the zxid, and prints the name in its error.
const GUARD: &str = "log.7fffffffffffffff.ringkeeper-has-newer-data";
const GUARD_TEXT: &str = "Ringkeeper has newer data than ZooKeeper's files here, and this file keeps ZooKeeper from \
    serving those.\nTo go back to ZooKeeper, start Ringkeeper with RINGKEEPER_MIGRATE=to-zookeeper, and stop it.\n";

/// The directories that both programs use.
pub(crate) struct ZooKeeperFiles {
    /// The directory with ZooKeeper's snapshots and epochs.
    pub snapshot_dir: PathBuf,
    /// The directory with ZooKeeper's log.
    pub log_dir: PathBuf,
    /// Our own directory in `snapshot_dir`.
    base: PathBuf,
}

impl ZooKeeperFiles {
    /// Returns the files in the configured directories.
    pub(crate) fn new(config: &Config) -> ZooKeeperFiles {
        ZooKeeperFiles {
            snapshot_dir: config.local.data_dir.join(VERSION_DIR),
            log_dir: config.local.data_log_dir.join(VERSION_DIR),
            base: DataPaths::new(config).base,
        }
    }

    /// Returns the path of the record.
    pub(crate) fn record(&self) -> PathBuf {
        self.base.join(RECORD)
    }

    /// Returns the path of the guard.
    pub(crate) fn guard(&self) -> PathBuf {
        self.log_dir.join(GUARD)
    }

    /// Returns whether the export mark exists.
    pub(crate) fn is_exported(&self) -> bool {
        self.base.join(EXPORT_MARK).exists()
    }

    /// Returns whether ZooKeeper has written a transaction or joined a leader since the record was written. Without a
    /// record, that is not known, and the result is false.
    pub(crate) fn have_changed(&self) -> io::Result<bool> {
        let Some(record) = self.read_record()? else {
            return Ok(false);
        };
        if self.differ_from(&record)? {
            return Ok(true);
        }
        if record.log_end.is_some() {
            return Ok(false);
        }
        self.is_log_ahead_of_import()
    }

    /// Returns whether the files have anything that `record` lacks. Removed files are no change: ZooKeeper purges them
    /// even if it cannot start, and so may an operator.
    pub(crate) fn differ_from(&self, record: &Record) -> io::Result<bool> {
        if !self.listing()?.is_subset(&record.listing) || self.has_other_first_entry(record)? {
            return Ok(true);
        }
        let Some(end) = record.log_end else { return Ok(false) };
        let has_entry = if_readable(java_dir::has_entry_at(&self.log_file(end.file), end.offset_bytes))?;
        Ok(has_entry == Some(true))
    }

    /// Returns the log files that have entries which `record` lacks, each with the offset at which those begin.
    pub(super) fn logs_beyond(&self, record: &Record) -> io::Result<Vec<(PathBuf, u64)>> {
        let mut beyond = Vec::new();
        for first_zxid in self.logs()? {
            let path = self.log_file(first_zxid);
            let is_listed = record.listing.contains(&format!("{LOG}.{first_zxid:x}"));
            if !is_listed || (first_zxid == 1 && self.has_other_first_entry(record)?) {
                beyond.push((path, 0));
            } else if let Some(end) = record.log_end
                && end.file == first_zxid
                && java_dir::has_entry_at(&path, end.offset_bytes)?
            {
                beyond.push((path, end.offset_bytes));
            }
        }
        Ok(beyond)
    }

    /// Returns whether the files are an export, or a finished import, that ZooKeeper may have continued. They are not
    /// if its log begins before the end of the export: it was then already running, on the files that were replaced.
    pub(crate) fn continue_export(&self) -> io::Result<bool> {
        if !self.is_exported() {
            return Ok(false);
        }
        let Some(export) = self.read_record()?.and_then(|record| record.export) else {
            return Ok(true);
        };
        Ok(self.logs()?.iter().all(|first| *first > export.to_u64()))
    }

    /// Returns a record of the files as they are now. This reads the newest log file.
    pub(crate) fn observe(&self) -> io::Result<Record> {
        // List first. A log file that is created in between then counts as a change.
        let listing = self.listing()?;
        let log_end = self.log_end()?.map(|(position, _)| position);
        Ok(Record {
            listing,
            log_end,
            first_checksum: self.first_checksum()?,
            export: None,
        })
    }

    /// Reads the record, if there is one.
    pub(crate) fn read_record(&self) -> io::Result<Option<Record>> {
        let text = if_exists(fs::read_to_string(self.record()))?;
        Ok(text.as_deref().map(Record::parse))
    }

    /// Creates or replaces the record.
    pub(crate) fn save_record(&self, record: &Record) -> io::Result<()> {
        write_record(&self.base, record)
    }

    /// Marks ZooKeeper's files as stale. Call this before our data can get ahead of them.
    pub(crate) fn mark_stale(&self) -> io::Result<()> {
        if !self.guard().exists() {
            fs::create_dir_all(&self.log_dir)?;
            write_durably(&self.guard(), GUARD_TEXT)?;
        }
        remove_durably(&self.base.join(EXPORT_MARK))
    }

    /// Marks ZooKeeper's files as an export of all our data, which ends at `last`, and lets ZooKeeper start.
    pub(crate) fn mark_exported(&self, last: Zxid) -> io::Result<()> {
        let mut record = self.observe()?;
        record.export = Some(last);
        // An export has no log. One that has appeared already is a write of ZooKeeper's.
        record.listing.retain(|line| !line.starts_with(LOG));
        self.save_record(&record)?;
        write_export_mark(&self.base)?;
        self.remove_guard()
    }

    /// Lets ZooKeeper start. Its files must have everything that our data has.
    pub(crate) fn remove_guard(&self) -> io::Result<()> {
        remove_durably(&self.guard())
    }

    /// Removes the record, so that a change of ZooKeeper's files is not attributed to ZooKeeper.
    pub(crate) fn remove_record(&self) -> io::Result<()> {
        remove_durably(&self.record())
    }

    /// Returns whether ZooKeeper's log reaches beyond our oldest snapshot, which is the import until it is purged. This
    /// replaces the end of the log in a record of version 0.4.0.
    fn is_log_ahead_of_import(&self) -> io::Result<bool> {
        let Some((_, logged)) = self.log_end()? else {
            return Ok(false);
        };
        let paths = DataPaths::in_one(self.base.clone());
        // A restored state may be older than ZooKeeper's on purpose. It continues in a later epoch.
        let identity = Identity::peek(&OsDisk::new(), &paths.identity()).unwrap_or_default();
        if identity.reached.max(identity.skip_to).epoch() > logged.epoch() {
            return Ok(false);
        }
        Ok(oldest_snapshot(&paths)?.is_some_and(|imported| imported < logged))
    }

    /// Returns the end of the newest log file, and the last transaction in it.
    fn log_end(&self) -> io::Result<Option<(LogPosition, Zxid)>> {
        let Some(file) = self.logs()?.pop() else {
            return Ok(None);
        };
        let Some(end) = if_readable(java_dir::log_end(&self.log_file(file)))? else {
            return Ok(None);
        };
        let offset_bytes = end.offset_bytes;
        Ok(Some((LogPosition { file, offset_bytes }, end.last)))
    }

    /// Returns whether `log.1` is not the recorded one, because ZooKeeper has begun again without data.
    fn has_other_first_entry(&self, record: &Record) -> io::Result<bool> {
        let Some(recorded) = record.first_checksum else {
            return Ok(false);
        };
        Ok(self.first_checksum()?.is_some_and(|found| found != recorded))
    }

    fn first_checksum(&self) -> io::Result<Option<u32>> {
        let first_zxid = 1;
        Ok(if_readable(java_dir::first_checksum(&self.log_file(first_zxid)))?.flatten())
    }

    /// Returns a line for each log file and each epoch.
    fn listing(&self) -> io::Result<BTreeSet<String>> {
        let mut lines = BTreeSet::new();
        for first_zxid in self.logs()? {
            lines.insert(format!("{LOG}.{first_zxid:x}"));
        }
        for name in [ACCEPTED_EPOCH, CURRENT_EPOCH] {
            if let Some(epoch) = if_exists(fs::read_to_string(self.snapshot_dir.join(name)))? {
                lines.insert(format!("{name} {}", epoch.trim()));
            }
        }
        Ok(lines)
    }

    /// Returns the zxids in the names of the log files, oldest first.
    fn logs(&self) -> io::Result<Vec<u64>> {
        let logs = if_exists(java_dir::files(&self.log_dir, LOG))?.unwrap_or_default();
        Ok(logs.into_iter().map(|(first_zxid, _)| first_zxid).collect())
    }

    fn log_file(&self, first_zxid: u64) -> PathBuf {
        self.log_dir.join(format!("{LOG}.{first_zxid:x}"))
    }
}

/// Writes the record into `base`, which is our directory or will replace it.
pub(crate) fn write_record(base: &Path, record: &Record) -> io::Result<()> {
    write_durably(&base.join(RECORD), &record.to_string())
}

/// Returns the zxid of our own oldest snapshot.
pub(crate) fn oldest_snapshot(paths: &DataPaths) -> io::Result<Option<Zxid>> {
    let mut seqs = Vec::new();
    for entry in if_exists(fs::read_dir(paths.snapshots()))?.into_iter().flatten() {
        seqs.extend(snapshot::seq_of(&entry?.file_name().to_string_lossy()));
    }
    Ok(seqs.into_iter().min().map(Zxid::from_u64))
}

/// Writes the export mark into `base`, which is our directory or will replace it.
pub(crate) fn write_export_mark(base: &Path) -> io::Result<()> {
    write_durably(&base.join(EXPORT_MARK), "")
}

/// Turns the error for a missing file or directory into `None`.
pub(crate) fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Like [`if_exists`], for a log file. After root has imported it, the server's user need not be allowed to read it.
fn if_readable<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(None),
        result => if_exists(result),
    }
}

/// Creates or replaces a file atomically. ZooKeeper would delete an empty guard.
pub(super) fn write_durably(path: &Path, text: &str) -> io::Result<()> {
    let unfinished = path.with_file_name("ringkeeper.tmp");
    let file = File::create(&unfinished)?;
    durable::replace(path, &unfinished, file, text.as_bytes())
}

fn remove_durably(path: &Path) -> io::Result<()> {
    match if_exists(fs::remove_file(path))? {
        Some(()) => durable::sync_parent(path),
        None => Ok(()),
    }
}

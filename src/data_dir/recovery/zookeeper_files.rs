//! ZooKeeper's files in a server's own directories, and the three files that keep either program from serving stale
//! data there.
//!
//! - The *record* lists ZooKeeper's log files and epochs as they were at the last import or export. ZooKeeper begins a
//!   new log file for its first write after a start, so anything that is not listed shows that it has run since.
//! - The *export mark* exists while ZooKeeper's files have everything that our data has.
//! - The *guard* exists while they do not. ZooKeeper 3.6 and later take it for their newest log file, cannot read it,
//!   and exit.
//!
//! Nothing here depends on file times, which a copy of the directories may change.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use codec::java_dir::{self, ACCEPTED_EPOCH, CURRENT_EPOCH, LOG, VERSION_DIR};
use config::Config;

use super::data_paths::DataPaths;

const RECORD: &str = "zookeeper-files";
const EXPORT_MARK: &str = "exported";
/// ZooKeeper ignores what follows the zxid, and prints the name in its error.
const GUARD: &str = "log.7fffffffffffffff.ringkeeper-has-newer-data";
const GUARD_TEXT: &str = "Ringkeeper has newer data than ZooKeeper's files here, and this file keeps ZooKeeper from \
    serving those.\nTo go back to ZooKeeper, start Ringkeeper with RINGKEEPER_MIGRATE=to-zookeeper, and stop it.\n";

/// The directories that both programs use.
pub struct ZooKeeperFiles {
    /// The directory with ZooKeeper's snapshots and epochs.
    pub snapshot_dir: PathBuf,
    /// The directory with ZooKeeper's log.
    pub log_dir: PathBuf,
    /// Our own directory in `snapshot_dir`.
    base: PathBuf,
}

impl ZooKeeperFiles {
    /// Returns the files in the configured directories.
    pub fn new(config: &Config) -> ZooKeeperFiles {
        ZooKeeperFiles {
            snapshot_dir: config.local.data_dir.join(VERSION_DIR),
            log_dir: config.local.data_log_dir.join(VERSION_DIR),
            base: DataPaths::new(config).base,
        }
    }

    /// Returns the path of the record.
    pub fn record(&self) -> PathBuf {
        self.base.join(RECORD)
    }

    /// Returns the path of the guard.
    pub fn guard(&self) -> PathBuf {
        self.log_dir.join(GUARD)
    }

    /// Returns whether the export mark exists.
    pub fn is_exported(&self) -> bool {
        self.base.join(EXPORT_MARK).exists()
    }

    /// Returns whether ZooKeeper has written a transaction or joined a leader since the record was written. Without a
    /// record, that is not known, and the result is false.
    pub fn have_changed(&self) -> io::Result<bool> {
        let Some(record) = if_exists(fs::read_to_string(self.record()))? else {
            return Ok(false);
        };
        // Removed files are no change: ZooKeeper purges them even if it cannot start, and so may an operator.
        let is_recorded = |entry: &str| record.lines().any(|line| line == entry);
        Ok(!self.listing()?.lines().all(is_recorded))
    }

    /// Writes the record into `base`, which is our directory or will replace it.
    pub fn write_record(&self, base: &Path) -> io::Result<()> {
        write_durably(&base.join(RECORD), &self.listing()?)
    }

    /// Marks ZooKeeper's files as stale. Call this before our data can get ahead of them.
    pub fn mark_stale(&self) -> io::Result<()> {
        if !self.guard().exists() {
            fs::create_dir_all(&self.log_dir)?;
            write_durably(&self.guard(), GUARD_TEXT)?;
        }
        remove_durably(&self.base.join(EXPORT_MARK))
    }

    /// Marks ZooKeeper's files as an export of all our data, and lets ZooKeeper start.
    pub fn mark_exported(&self) -> io::Result<()> {
        self.write_record(&self.base)?;
        write_export_mark(&self.base)?;
        remove_durably(&self.guard())
    }

    /// Removes the record, so that a change of ZooKeeper's files is not attributed to ZooKeeper.
    pub fn remove_record(&self) -> io::Result<()> {
        remove_durably(&self.record())
    }

    /// Returns a line for each log file and each epoch.
    fn listing(&self) -> io::Result<String> {
        let mut text = String::new();
        let logs = if_exists(java_dir::files(&self.log_dir, LOG))?;
        for (first_zxid, _) in logs.unwrap_or_default() {
            text += &format!("{LOG}.{first_zxid:x}\n");
        }
        for name in [ACCEPTED_EPOCH, CURRENT_EPOCH] {
            if let Some(epoch) = if_exists(fs::read_to_string(self.snapshot_dir.join(name)))? {
                text += &format!("{name} {}\n", epoch.trim());
            }
        }
        Ok(text)
    }
}

/// Writes the export mark into `base`, which is our directory or will replace it.
pub fn write_export_mark(base: &Path) -> io::Result<()> {
    write_durably(&base.join(EXPORT_MARK), "")
}

/// Turns the error for a missing file or directory into `None`.
pub fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Makes the names in a directory durable.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Creates or replaces a file atomically. ZooKeeper would delete an empty guard.
fn write_durably(path: &Path, text: &str) -> io::Result<()> {
    let unfinished = path.with_file_name("ringkeeper.tmp");
    let mut file = File::create(&unfinished)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&unfinished, path)?;
    sync_parent(path)
}

fn remove_durably(path: &Path) -> io::Result<()> {
    match if_exists(fs::remove_file(path))? {
        Some(()) => sync_parent(path),
        None => Ok(()),
    }
}

fn sync_parent(path: &Path) -> io::Result<()> {
    sync_dir(path.parent().expect("it is below a data directory"))
}

//! Notices at startup that ZooKeeper has written again in the directories from which our data was imported, if those
//! are not the server's own. `zookeeper_files` covers shared directories.
//!
//! The target of an export is checked in the same way, but only until the next start. Once our server has continued,
//! the export is a copy.
//!
//! An import or an export leaves this record:
//!
//! ```text
//! dataDir <path>
//! dataLogDir <path>
//! zxid <the last imported transaction, in hex>
//! <ZooKeeper's files before the import, as in `zookeeper_files::record`>
//! ```
//!
//! Invariant: those directories are only read, and a server starts if it cannot read them. Only a client's change of
//! a znode counts as a write, because a ZooKeeper that is merely started changes its epochs and expires sessions.
//!
//! A running server does not look at the directories, which may belong to a separate service by now.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{self, Path, PathBuf};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use codec::java_dir::{self, LOG, SNAPSHOT, version_dir};
use codec::java_file::{FileError, LogFile};
use config::Config;
use ids::Zxid;
use process::error::RunError;
use tree::txn::TxnOp;
use tuning::shell::quoted;

use super::advice::DirAdvice;
use super::data_paths::{DataPaths, is_same_dir};
use super::zookeeper_files::{EXPORT_MARKER, Record, ZooKeeperFiles, if_exists, write_durably};

/// How long a start waits for the directories, which may be on a file server that no longer exists.
const CHECK_TIME_MAX: Duration = Duration::from_secs(5);

/// How our data and ZooKeeper's came to be the same.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Transfer {
    Import,
    Export,
}

impl Transfer {
    fn record_name(self) -> &'static str {
        match self {
            Transfer::Import => "imported-from",
            Transfer::Export => "exported-to",
        }
    }

    fn record(self, config: &Config) -> PathBuf {
        DataPaths::new(config).base.join(self.record_name())
    }

    /// Completes a message after "since".
    fn event(self) -> &'static str {
        match self {
            Transfer::Import => "its data was imported",
            Transfer::Export => "the export",
        }
    }
}

/// Writes that ZooKeeper has made since a transfer.
struct LaterWrites {
    transfer: Transfer,
    source: ImportSource,
    description: String,
}

/// Fails if ZooKeeper has written in the directories of the import or of an export. Changes nothing.
///
/// # Errors
/// A message with the ways to continue.
pub fn refuse_later_writes(config: &Config) -> Result<(), RunError> {
    let Some(writes) = find_later_writes(config) else {
        return Ok(());
    };
    let source = &writes.source;
    let paths = &DataPaths::new(config);
    let advice = DirAdvice { config, paths };
    let import = format!("import {} --log {}", quoted(&source.data_dir), quoted(&source.log_dir));
    let text = format!(
        "{}. Choose one side, the same on all members; the files of the other are kept, but its writes are not \
         served. To keep Ringkeeper's data, or if that ZooKeeper is now a separate service, run `rm {}`. To import \
         ZooKeeper's data again, stop it, and run: {} && {}",
        writes.description,
        quoted(writes.transfer.record(config)),
        advice.move_data_aside(),
        advice.command(&import)
    );
    Err(RunError::DataDirectory(text.into()))
}

/// Logs a warning if ZooKeeper has written in the directories of the import or of an export.
pub fn warn_of_later_writes(config: &Config) {
    if let Some(writes) = find_later_writes(config) {
        tracing::warn!("{}", writes.description);
    }
}

/// Ends the check of an export's directory, because the server starts. Its directories must be locked.
pub fn forget_export(config: &Config) {
    let record = Transfer::Export.record(config);
    if let Err(error) = if_exists(fs::remove_file(&record)) {
        tracing::warn!("cannot remove {}: {error}", record.display());
    }
}

/// ZooKeeper's directories and files, as they were at an import.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ImportSource {
    data_dir: PathBuf,
    log_dir: PathBuf,
    /// The last imported transaction. Zero until the source is saved.
    last: Zxid,
    files: Record,
}

impl ImportSource {
    /// Notes the files in ZooKeeper's directories. Call this before they are read, so that the result never includes a
    /// write that the import lacks.
    ///
    /// # Errors
    /// If they cannot be read, or the record cannot hold their names.
    pub fn observe(config: &Config, data_dir: &Path, log_dir: &Path) -> io::Result<ImportSource> {
        let mut source = ImportSource {
            data_dir: resolve(data_dir)?,
            log_dir: resolve(log_dir)?,
            last: Zxid::ZERO,
            files: Record::default(),
        };
        source.files = source.current_files(config).observe()?;
        Ok(source)
    }

    /// Writes the record into `base`, which will become our directory. The import ends with `last`.
    pub(crate) fn save(self, config: &Config, base: &Path, last: Zxid) -> io::Result<()> {
        let source = ImportSource { last, ..self };
        write_durably(&base.join(Transfer::Import.record_name()), &source.to_string())?;
        if !source.is_shared(config) {
            tracing::info!(
                "the server will refuse to start if ZooKeeper writes in {} again. If that ZooKeeper continues as a \
                 separate service, run: rm {}",
                source.log_dir.display(),
                quoted(Transfer::Import.record(config))
            );
        }
        Ok(())
    }

    /// Writes the record of an export that ends with `last`. It does not replace that of an export with later writes,
    /// which must still stop the next start.
    pub(crate) fn save_as_export(self, config: &Config, last: Zxid) -> io::Result<()> {
        if writes_since(config, Transfer::Export).is_some() {
            return Ok(());
        }
        let target = ImportSource { last, ..self };
        write_durably(&Transfer::Export.record(config), &target.to_string())
    }

    fn parse(text: &str) -> Option<ImportSource> {
        let mut parts = text.splitn(4, '\n');
        let data_dir = parts.next()?.strip_prefix("dataDir ")?;
        let log_dir = parts.next()?.strip_prefix("dataLogDir ")?;
        let last = u64::from_str_radix(parts.next()?.strip_prefix("zxid ")?, 16).ok()?;
        Some(ImportSource {
            data_dir: data_dir.into(),
            log_dir: log_dir.into(),
            last: Zxid::from_u64(last),
            files: Record::parse(parts.next()?),
        })
    }

    fn current_files(&self, config: &Config) -> ZooKeeperFiles {
        let mut files = ZooKeeperFiles::new(config);
        files.snapshot_dir = version_dir(&self.data_dir);
        files.log_dir = version_dir(&self.log_dir);
        files
    }

    /// Returns whether ZooKeeper's log is in the server's own directory. That can change if our data is moved.
    fn is_shared(&self, config: &Config) -> bool {
        is_same_dir(&version_dir(&self.log_dir), &ZooKeeperFiles::new(config).log_dir)
    }

    /// Describes the writes that ZooKeeper has made since `transfer`, if there are any.
    fn later_writes(&self, config: &Config, transfer: Transfer) -> Result<Option<String>, FileError> {
        if self.is_shared(config) {
            return Ok(None);
        }
        let files = self.current_files(config);
        for (path, offset_bytes) in files.logs_beyond(&self.files)? {
            if has_write(&path, offset_bytes)? {
                return Ok(Some(format!(
                    "ZooKeeper has written to {} since {}, and Ringkeeper's data lacks those writes",
                    path.display(),
                    transfer.event()
                )));
            }
        }

        if !self.is_continuation_purged(&files)? {
            return Ok(None);
        }
        Ok(Some(format!(
            "ZooKeeper has run in {} since {}, and has purged log files that may have had writes \
             which Ringkeeper's data lacks",
            self.data_dir.display(),
            transfer.event()
        )))
    }

    /// Returns whether all of ZooKeeper's snapshots are beyond the import, and its log no longer begins there. An
    /// export of our data looks the same, and is recognized by its marker.
    fn is_continuation_purged(&self, files: &ZooKeeperFiles) -> io::Result<bool> {
        let begins_after = |dir: &Path, kind, zxid: u64| -> io::Result<bool> {
            let found = if_exists(java_dir::files(dir, kind))?.unwrap_or_default();
            Ok(found.first().is_some_and(|(oldest, _)| *oldest > zxid))
        };
        let last = self.last.to_u64();
        Ok(begins_after(&files.log_dir, LOG, last.saturating_add(1))?
            && begins_after(&files.snapshot_dir, SNAPSHOT, last)?
            && !files.snapshot_dir.join(EXPORT_MARKER).exists())
    }
}

impl fmt::Display for ImportSource {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "dataDir {}", self.data_dir.display())?;
        writeln!(out, "dataLogDir {}", self.log_dir.display())?;
        writeln!(out, "zxid {:x}", self.last.to_u64())?;
        write!(out, "{}", self.files)
    }
}

/// Returns ZooKeeper's writes since the last export, or else since the import.
fn find_later_writes(config: &Config) -> Option<LaterWrites> {
    writes_since(config, Transfer::Export).or_else(|| writes_since(config, Transfer::Import))
}

/// Returns ZooKeeper's writes since `transfer`. Logs a warning if they cannot be checked.
fn writes_since(config: &Config, transfer: Transfer) -> Option<LaterWrites> {
    let record = transfer.record(config);
    if !record.exists() {
        return None;
    }
    check_in_time(config, transfer).unwrap_or_else(|error| {
        tracing::warn!(
            "cannot check whether ZooKeeper has written since {}: {error}. To end this check, run: rm {}",
            transfer.event(),
            quoted(&record)
        );
        None
    })
}

/// Reads the record, and checks its directories for at most [`CHECK_TIME_MAX`].
fn check_in_time(config: &Config, transfer: Transfer) -> io::Result<Option<LaterWrites>> {
    let text = fs::read_to_string(transfer.record(config))?;
    let source = ImportSource::parse(&text).ok_or_else(|| io::Error::other("its record is damaged"))?;

    let (sender, receiver) = mpsc::channel();
    let thread_source = source.clone();
    let thread_config = config.clone();
    // The thread is not joined, because it may wait for ever.
    thread::Builder::new()
        .name("import-source".to_owned())
        .spawn(move || _ = sender.send(thread_source.later_writes(&thread_config, transfer)))?;

    let problem = match receiver.recv_timeout(CHECK_TIME_MAX) {
        Ok(Ok(None)) => return Ok(None),
        Ok(Ok(Some(description))) => {
            return Ok(Some(LaterWrites {
                transfer,
                source,
                description,
            }));
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("it was not read within {} s", CHECK_TIME_MAX.as_secs()),
    };
    Err(io::Error::other(format!("{}: {problem}", source.log_dir.display())))
}

/// Returns the absolute path of a directory, without symbolic links if it exists.
fn resolve(dir: &Path) -> io::Result<PathBuf> {
    let resolved = dir.canonicalize().or_else(|_| path::absolute(dir))?;
    if resolved.to_str().is_none_or(|text| text.contains('\n')) {
        return Err(io::Error::other("a directory's name has a line break, or is not UTF-8"));
    }
    Ok(resolved)
}

/// Returns whether a log file has a client's write at or after `offset_bytes`.
fn has_write(path: &Path, offset_bytes: u64) -> Result<bool, FileError> {
    let mut log = match LogFile::open(BufReader::new(File::open(path)?)) {
        // ZooKeeper was killed when it created the file.
        Err(FileError::Truncated) => return Ok(false),
        log => log?,
    };
    loop {
        let is_new = log.end() >= offset_bytes;
        let Some(entry) = log.next_entry()? else {
            return Ok(false);
        };
        if is_new && is_write(&codec::txn::decode(entry, None).map_err(FileError::Damaged)?.op) {
            return Ok(true);
        }
    }
}

/// Returns whether a client has changed a znode. Our server expires the imported sessions, containers and TTL znodes
/// too.
fn is_write(op: &TxnOp) -> bool {
    match op {
        TxnOp::Create(_) | TxnOp::Delete { .. } | TxnOp::SetData(_) | TxnOp::Reconfig(_) | TxnOp::SetAcl { .. } => true,
        TxnOp::Multi(ops) => ops.iter().any(is_write),
        TxnOp::CreateSession { .. }
        | TxnOp::CloseSession { .. }
        | TxnOp::DeleteContainer { .. }
        | TxnOp::Check { .. }
        | TxnOp::Error(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_read_as_it_was_written_and_a_cut_header_is_rejected() {
        let header = "dataDir /old data \ndataLogDir /old/log\nzxid 10000002a\n";
        let text = format!("{header}log.100000001\nend log.100000001 77\n");
        let source = ImportSource::parse(&text).unwrap();
        assert_eq!(source.data_dir, Path::new("/old data "));
        assert_eq!(source.to_string(), text);

        for len in 0..header.len() {
            assert_eq!(ImportSource::parse(&header[..len]), None);
        }
    }

    #[test]
    fn a_multi_is_a_write_only_if_it_has_changed_a_znode() {
        let check = TxnOp::Check {
            path: "/a".into(),
            version: 1,
        };
        let delete = TxnOp::Delete { path: "/a".into() };
        assert!(!is_write(&TxnOp::Multi(vec![TxnOp::Error(0), TxnOp::Error(-101)])));
        assert!(!is_write(&TxnOp::Multi(vec![check.clone()])));
        assert!(is_write(&TxnOp::Multi(vec![check, delete])));
    }
}

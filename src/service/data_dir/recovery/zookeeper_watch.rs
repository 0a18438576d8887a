//! Notices if ZooKeeper writes in the directories of a running server. The server must then stop, because it lacks
//! writes that ZooKeeper has acknowledged.

use std::io;

use config::Config;
use ids::Zxid;
use process::error::{RunError, directory_error};

use super::data_paths::DataPaths;
use super::foreign::{self, guard_export, refuse_foreign_data};
use super::zookeeper_files::{Record, ZooKeeperFiles};

/// The record of ZooKeeper's files, held in memory, because a cleanup job may remove its file.
pub struct ZooKeeperWatch {
    config: Config,
    files: ZooKeeperFiles,
    record: Record,
}

impl ZooKeeperWatch {
    /// Loads the record, and adds what it lacks. Returns `None` if the directories are not shared with ZooKeeper. They
    /// must be locked.
    ///
    /// # Errors
    /// If ZooKeeper's data is newer than ours, or its files cannot be read.
    pub fn begin(config: &Config) -> Result<Option<ZooKeeperWatch>, RunError> {
        let files = ZooKeeperFiles::new(config);
        let unreadable = |error| foreign::unreadable(&files, error);
        let saved = files.read_record().map_err(unreadable)?;
        let record = match saved.clone() {
            Some(record) if record.log_end.is_some() => record,
            Some(record) => Record {
                listing: record.listing,
                export: record.export,
                ..files.observe().map_err(unreadable)?
            },
            None if files.guard().exists() || files.is_exported() => files.observe().map_err(unreadable)?,
            None => return Ok(None),
        };

        // Check after observing, so that the record never includes a write that our data lacks.
        refuse_foreign_data(config, &DataPaths::new(config))?;
        let watch = ZooKeeperWatch {
            config: config.clone(),
            files,
            record,
        };
        if saved.as_ref() != Some(&watch.record) {
            watch.save();
        }
        Ok(Some(watch))
    }

    /// Returns the reason to stop, if ZooKeeper has written a transaction or joined a leader.
    ///
    /// # Errors
    /// If its files cannot be read.
    pub fn check(&self) -> io::Result<Option<String>> {
        if !self.files.differ_from(&self.record)? {
            return Ok(None);
        }
        // The next start must reach the same result.
        if !self.files.record().exists() {
            self.save();
        }
        Ok(Some(foreign::describe_change(&self.config)))
    }

    /// Saves the record. A failure is no error, because a server must also start on a full disk.
    fn save(&self) {
        if let Err(error) = self.files.save_record(&self.record) {
            tracing::warn!(
                "cannot write {}: {error}; the next start may not notice that ZooKeeper has run here",
                self.files.record().display()
            );
        }
    }
}

/// Keeps ZooKeeper from starting on files that are about to become stale. Call this when our data has been loaded up to
/// `last`, and before it changes. A start that fails earlier therefore leaves ZooKeeper able to start.
///
/// # Errors
/// If ZooKeeper has run meanwhile, or a directory cannot be written.
pub fn claim_from_zookeeper(config: &Config, last: Zxid) -> Result<(), RunError> {
    let files = ZooKeeperFiles::new(config);
    let record = files.read_record();
    let Some(mut record) = record.map_err(|error| foreign::unreadable(&files, error))? else {
        return guard_export(config);
    };
    refuse_foreign_data(config, &DataPaths::new(config))?;
    guard_export(config)?;

    let Some(export) = record.export.take() else {
        return Ok(());
    };
    // After a repair, the export may be the only copy of some writes. A standalone server is then in a new epoch.
    let continues_export = last >= export && (config.membership.is_some() || last.epoch() == export.epoch());
    if continues_export {
        return Ok(());
    }
    let saved = files.save_record(&record).or_else(|_| files.remove_record());
    saved.map_err(|error| directory_error(format!("write {}", files.record().display()), error))
}

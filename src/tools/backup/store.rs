//! Write access to a backup directory: its timelines and its manifest.
//!
//! Invariant: a timeline gets its final name only when its first snapshot is complete. Only one process writes at a
//! time.

use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use codec::java_dir::VERSION_DIR;
use ids::Zxid;
use jiff::{Timestamp, ToSpan as _};
use storage::{DirLock, LockError};
use user_file::durable;

use crate::catalog::{Catalog, TimelineFiles, file_name};
pub use crate::catalog::{TimelineDir, is_timeline, timelines};
use crate::damage::{DamagedFile, invalid};
use crate::log_reader::{end_of, snapshot_state};
use crate::manifest::{self, Manifest, TIMELINE_NAME};
use crate::start::StartState;
use crate::timeline::{Timeline, clear_receiving};
use crate::{history, private, prune, repair};

/// The resolution of timeline names.
const NAME_RESOLUTION_MS: i64 = 1000;

/// A backup directory that is locked for writing.
pub struct BackupStore {
    dir: PathBuf,
    _lock: DirLock,
}

impl BackupStore {
    /// Opens and locks the directory, and creates it if it is missing.
    ///
    /// # Errors
    /// Another process is writing to the directory, or it cannot be used.
    pub fn open(dir: &Path) -> Result<BackupStore, LockError> {
        // If the directory cannot be created, taking the lock reports the reason.
        _ = private::create_dir(dir);
        let lock = DirLock::take(dir)?;
        // The lock contains only a process id.
        _ = private::restrict(&dir.join("lock"));
        Ok(BackupStore {
            dir: dir.to_owned(),
            _lock: lock,
        })
    }

    /// Returns the temporary path for a new timeline, after removing anything that an interrupted run left there.
    ///
    /// # Errors
    /// The leftover files cannot be removed.
    pub(crate) fn clear_receiving(&self) -> io::Result<PathBuf> {
        clear_receiving(&self.dir)
    }

    /// Renames a received timeline to its final name, and returns the new path.
    ///
    /// # Errors
    /// The directory cannot be read or changed. The timeline then keeps its temporary name.
    pub(crate) fn rename_received(&self, received: &Path) -> io::Result<PathBuf> {
        let manifest = Manifest::read(&self.dir).map_err(io::Error::other)?.unwrap_or_default();
        let newest_recorded = manifest.0.keys().next_back().and_then(|name| manifest::begun_ms(name));
        let newest_on_disk = self.newest()?.map(|timeline| timeline.begun_ms);
        let newest = newest_on_disk.max(newest_recorded).unwrap_or(i64::MIN);

        let mut begun = Timestamp::now();
        // Names must increase even if the clock is set back.
        if begun.as_millisecond() < newest.saturating_add(NAME_RESOLUTION_MS) {
            begun = Timestamp::from_millisecond(newest).unwrap_or(begun) + 1.second();
        }
        let dir = self.dir.join(begun.strftime(TIMELINE_NAME).to_string());
        durable::rename(received, &dir)?;
        Ok(dir)
    }

    /// Returns the newest timeline on disk.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn newest(&self) -> io::Result<Option<TimelineDir>> {
        Ok(timelines(&self.dir)?.pop())
    }

    /// Removes the files that are not needed for any state since `horizon`, and returns their paths. The newest state
    /// is always kept.
    ///
    /// # Errors
    /// The files of the newest state are damaged, in which case nothing is removed, or a file cannot be removed.
    pub fn prune(&self, horizon: SystemTime) -> io::Result<Vec<PathBuf>> {
        let horizon_ms = Timestamp::try_from(horizon).map_or(i64::MIN, Timestamp::as_millisecond);
        prune::prune(&self.dir, horizon_ms)
    }

    /// Moves a timeline, or one of its files, to `damaged/` and removes it from the manifest. Older files that are
    /// useless without that file are moved too. Returns the new paths.
    ///
    /// `path` is `TIMELINE` or `TIMELINE/version-2/FILE`, optionally prefixed with the backup directory.
    ///
    /// # Errors
    /// There is no such timeline or file, the timeline's last state needs the file, or it cannot be moved.
    pub fn set_aside(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        let mut catalog = self.catalog()?;
        catalog
            .check_manifest()
            .map_err(|damage| invalid(damage.with_note("Run `ringkeeper backup` first")))?;

        let timeline_of_file = match path.parent() {
            Some(parent) if parent.ends_with(VERSION_DIR) => parent.parent(),
            _ => None,
        };
        let timeline = timeline_of_file.unwrap_or(path);
        let name = file_name(timeline);
        self.check_contains(timeline, path)?;
        let Some(index) = catalog.timelines.iter().position(|listing| listing.name == name) else {
            let text = format!("{} has no timeline {name:?}", self.dir.display());
            return Err(io::Error::other(text));
        };

        let moved = if timeline_of_file.is_some() {
            repair::give_up_file(&self.dir, &mut catalog.timelines[index], &file_name(path))?
        } else {
            let listing = catalog.timelines.remove(index);
            Vec::from_iter(repair::move_aside(&self.dir, &listing.dir)?)
        };
        catalog.manifest().write(&self.dir)?;
        Ok(moved)
    }

    /// Fails unless `timeline` is a bare name, or is directly in the backup directory. The error names `path`.
    fn check_contains(&self, timeline: &Path, path: &Path) -> io::Result<()> {
        let prefix = timeline.parent().unwrap_or(timeline);
        if prefix == Path::new("") || prefix.canonicalize().ok() == Some(self.dir.canonicalize()?) {
            return Ok(());
        }
        let path = path.display();
        let dir = self.dir.display();
        let text = format!("{path} is not a timeline or file of {dir}: pass TIMELINE or TIMELINE/{VERSION_DIR}/FILE");
        Err(io::Error::other(text))
    }

    /// Returns the zxid of the newest state in the backup, or `None` if there is no timeline.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn end(&self) -> io::Result<Option<Zxid>> {
        Ok(self.catalog()?.timelines.last().map(end_of))
    }

    /// Returns the first state of the newest timeline, from which the backup has no gap.
    pub(super) fn start(&self) -> io::Result<Option<StartState>> {
        let Some(newest) = self.catalog()?.timelines.pop() else {
            return Ok(None);
        };
        Ok(newest.snapshots.first().map(|first| snapshot_state(&newest, first)))
    }

    /// Returns the backup directory.
    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Lists the timelines and files that the backup has now.
    pub(super) fn catalog(&self) -> io::Result<Catalog> {
        Catalog::read_all(&self.dir).map_err(invalid)
    }

    /// Records in the manifest what has been written to a timeline. `synced_at` is a time at which the timeline
    /// contained every acknowledged write.
    pub(super) fn record(&self, timeline: &Timeline, synced_at: Option<i64>) -> io::Result<()> {
        let Some(mut manifest) = Manifest::read(&self.dir).map_err(io::Error::other)? else {
            let path = self.dir.join(manifest::FILE);
            return Err(invalid(DamagedFile::new(&path, "the manifest is missing")));
        };
        let name = file_name(timeline.root());
        let listing = TimelineFiles::read(timeline.root(), manifest.0.remove(&name)).map_err(invalid)?;
        let mut record = repair::extended_record(&listing, Some(timeline))?;
        record.is_unconfirmed = false;
        if synced_at.is_some() {
            record.end_at_last_file();
            record.complete_until_ms = synced_at;
        }
        if listing.record.as_ref() == Some(&record) {
            return Ok(());
        }

        if listing.record.is_none() {
            // Transactions that were lost to damage can no longer be fetched again once a newer timeline exists.
            for earlier in manifest.0.values_mut() {
                earlier.end_at_last_file();
            }
            let mut earlier = self.catalog()?.timelines;
            earlier.retain(|other| other.name < name);
            record.history = history::classify(&listing, &earlier);
        }
        // A server has now confirmed where the backup ends, which also settles the earlier timelines.
        for record in manifest.0.values_mut() {
            record.is_unconfirmed = false;
        }
        manifest.0.insert(name, record);
        manifest.write(&self.dir)?;
        repair::mark_recorded(&listing)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn timeline_names_increase_even_if_the_clock_goes_back() {
        let dir = tempfile::tempdir().unwrap();
        let store = BackupStore::open(dir.path()).unwrap();
        fs::create_dir(dir.path().join("20990101T000000Z")).unwrap();
        let received = store.clear_receiving().unwrap();
        fs::create_dir(&received).unwrap();
        assert!(store.rename_received(&received).unwrap().ends_with("20990101T000001Z"));
    }

    #[test]
    fn a_backup_has_one_writer_at_a_time() {
        let dir = tempfile::tempdir().unwrap();
        let _store = BackupStore::open(dir.path()).unwrap();
        assert!(BackupStore::open(dir.path()).is_err());
    }
}

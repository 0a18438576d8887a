//! Removes the files that are not needed to restore any state after a given time, the horizon.
//!
//! Invariant: nothing is removed unless the files that replace it have just been checked. These are the files of the
//! newest state, and the snapshot that becomes the first of its timeline.

use std::path::{Path, PathBuf};
use std::{fs, io};

use user_file::durable::sync_dir;

use crate::catalog::{Catalog, TimelineFiles, file_name};
use crate::damage::invalid;
use crate::log_reader::snapshot_taken_ms;
use crate::manifest::Manifest;
use crate::repair::check_last_state;
use crate::timeline::clear_receiving;

/// Prunes the backup, and returns the paths of the removed files and timelines.
pub(crate) fn prune(root: &Path, horizon_ms: i64) -> io::Result<Vec<PathBuf>> {
    let catalog = Catalog::read_all(root).map_err(invalid)?;
    catalog.check_manifest().map_err(invalid)?;
    let Some(newest) = catalog.timelines.last() else {
        return Ok(Vec::new());
    };
    // Do not prune while the newest timeline has no record. Its history is unknown until then, and it might come from a
    // server that lost its data.
    if newest.record.is_none() && catalog.timelines.len() > 1 {
        return Ok(Vec::new());
    }

    let expired = Expired::find(&catalog.timelines, newest, horizon_ms);
    if expired.timelines.is_empty() && expired.files.is_empty() {
        return Ok(Vec::new());
    }
    check_last_state(newest).map_err(|damage| invalid(damage.with_note("No older files were removed")))?;

    let mut manifest = catalog.manifest();
    expired.unrecord(&mut manifest);
    // An interrupted prune leaves unlisted files, which the next run records and prunes again.
    let written = if manifest == catalog.manifest() {
        // Only unrecorded files have expired.
        Ok(())
    } else {
        manifest.write(root)
    };
    match written {
        Ok(()) => expired.delete(root)?,
        // On a full disk, the files must be deleted first. If that is interrupted, they are reported as missing until
        // the next prune.
        Err(error) if is_full(&error) => {
            expired.delete(root)?;
            manifest.write(root)?;
        }
        Err(error) => return Err(error),
    }
    Ok(expired.into_paths())
}

/// The parts of a backup that no state after the horizon needs.
struct Expired<'c> {
    timelines: Vec<&'c TimelineFiles>,
    /// The timeline that was current at the horizon, or the first one.
    oldest_kept: &'c TimelineFiles,
    /// Files of `oldest_kept`.
    files: Vec<PathBuf>,
}

impl<'c> Expired<'c> {
    /// Selects the expired parts of `timelines`, of which `newest` is the last.
    fn find(timelines: &'c [TimelineFiles], newest: &TimelineFiles, horizon_ms: i64) -> Expired<'c> {
        // A timeline expires only if the next one began before the horizon. Otherwise the older timeline's last state
        // is still the latest known state at the horizon.
        let begun_count = timelines.partition_point(|listing| listing.begun_ms <= horizon_ms);
        let (older, kept) = timelines.split_at(begun_count.saturating_sub(1));
        // If the histories differ or zxids went backwards, the newer timeline may come from a server that lost its
        // data. The older timeline is then kept.
        let is_replaced =
            |old: &&TimelineFiles| old.history() == newest.history() && old.recorded_end() <= newest.recorded_end();
        Expired {
            timelines: older.iter().filter(is_replaced).collect(),
            oldest_kept: &kept[0],
            files: expired_files(&kept[0], horizon_ms),
        }
    }

    /// Removes the records of the expired parts.
    fn unrecord(&self, manifest: &mut Manifest) {
        for listing in &self.timelines {
            manifest.0.remove(&listing.name);
        }
        if let Some(record) = manifest.0.get_mut(&self.oldest_kept.name) {
            for path in &self.files {
                let name = file_name(path);
                record.snapshots.remove(&name);
                record.logs.remove(&name);
            }
        }
    }

    /// Deletes those expired parts that still exist in the backup directory `root`.
    fn delete(&self, root: &Path) -> io::Result<()> {
        for listing in self.timelines.iter().filter(|listing| listing.dir.exists()) {
            // Rename first, so that a partly deleted timeline never has a valid name.
            let temporary = clear_receiving(root)?;
            fs::rename(&listing.dir, temporary)?;
            sync_dir(root)?;
            clear_receiving(root)?;
        }
        for path in self.files.iter().filter(|path| path.exists()) {
            fs::remove_file(path)?;
        }
        Ok(())
    }

    fn into_paths(self) -> Vec<PathBuf> {
        let dirs = self.timelines.iter().map(|listing| listing.dir.clone());
        dirs.chain(self.files).collect()
    }
}

/// Returns whether a write failed for lack of space.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Returns the files that precede the newest intact snapshot taken before the horizon, in the order in which to delete
/// them. Snapshots come first, so that an interrupted prune never leaves a snapshot without its log, which would look
/// like damage.
fn expired_files(listing: &TimelineFiles, horizon_ms: i64) -> Vec<PathBuf> {
    let is_base = |&index: &usize| {
        let snapshot = &listing.snapshots[index];
        snapshot_taken_ms(listing, snapshot) <= horizon_ms && snapshot.check().is_ok()
    };
    // `base` is the snapshot that becomes the first. The current first snapshot needs no check, because choosing it
    // removes no other snapshot.
    let base = (1..listing.snapshots.len()).rfind(is_base).unwrap_or(0);
    let Some(base_snapshot) = listing.snapshots.get(base) else {
        return Vec::new();
    };

    let mut files = Vec::new();
    for snapshot in &listing.snapshots[..base] {
        files.push(snapshot.path.clone());
    }
    // A log has expired if the next log starts at or before the base snapshot, because all transactions of a log
    // precede the first transaction of the next one.
    for pair in listing.logs.windows(2) {
        if pair[1].zxid <= base_snapshot.zxid {
            files.push(pair[0].path.clone());
        }
    }
    files
}

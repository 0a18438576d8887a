//! Removes the files that are not needed to restore any state after a given time, the horizon.
//!
//! Invariant: nothing is removed unless the files that replace it have just been checked. These are the files of the
//! newest state, and the snapshot that becomes the first of its timeline.

use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::catalog::{Catalog, TimelineFiles, file_name};
use crate::damage::invalid;
use crate::repair::check_last_state;
use crate::timeline::clear_receiving;

/// Prunes the backup, and returns the paths of the removed files and timelines.
pub fn prune(root: &Path, horizon_ms: i64) -> io::Result<Vec<PathBuf>> {
    let catalog = Catalog::read_all(root).map_err(invalid)?;
    catalog.check_manifest().map_err(invalid)?;
    // The history of a timeline is unknown until it is recorded.
    let is_classified = |newest: &&TimelineFiles| newest.record.is_some() || catalog.timelines.len() == 1;
    let Some(newest) = catalog.timelines.last().filter(is_classified) else {
        return Ok(Vec::new());
    };
    let mut manifest = catalog.manifest();
    // A timeline expires only when the next one began before the horizon. Until then, its last state is the latest
    // known one.
    let expired = catalog
        .timelines
        .partition_point(|listing| listing.begun_ms <= horizon_ms)
        .saturating_sub(1);
    let (timelines, kept) = catalog.timelines.split_at(expired);
    // If the histories differ or zxids went backwards, the newer timeline may come from a server that lost its data.
    let is_replaced =
        |old: &&TimelineFiles| old.history() == newest.history() && old.recorded_end() <= newest.recorded_end();
    let timelines: Vec<&TimelineFiles> = timelines.iter().filter(is_replaced).collect();
    let files = expired_files(&kept[0], horizon_ms);
    if timelines.is_empty() && files.is_empty() {
        return Ok(files);
    }
    check_last_state(newest).map_err(|broken| invalid(broken.with_note("No older files were removed")))?;
    for listing in timelines.iter() {
        _ = manifest.0.remove(&listing.name);
    }
    if let Some(record) = manifest.0.get_mut(&kept[0].name) {
        for name in files.iter().map(|path| file_name(path)) {
            record.snapshots.remove(&name);
            record.logs.remove(&name);
        }
    }
    // An interrupted prune leaves unlisted files, which the next run records and prunes again.
    let written = if manifest == catalog.manifest() {
        Ok(())
    } else {
        manifest.write(root)
    };
    // On a full disk, the files must be deleted first. If that is interrupted, they are reported as missing until the
    // next prune.
    let is_deferred = written.as_ref().is_err_and(is_full);
    if !is_deferred {
        written?;
    }
    for listing in timelines.iter().filter(|listing| listing.dir.exists()) {
        // Rename first, so that a partly deleted timeline never has a valid name.
        fs::rename(&listing.dir, clear_receiving(root)?)?;
        clear_receiving(root)?;
    }
    files
        .iter()
        .filter(|path| path.exists())
        .try_for_each(fs::remove_file)?;
    if is_deferred {
        manifest.write(root)?;
    }
    Ok(timelines
        .iter()
        .map(|listing| listing.dir.clone())
        .chain(files)
        .collect())
}

/// Returns whether a write failed for lack of space.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Returns the files that precede the newest intact snapshot taken before the horizon. Snapshots are listed first,
/// because a snapshot without its log would look like damage.
fn expired_files(listing: &TimelineFiles, horizon_ms: i64) -> Vec<PathBuf> {
    let is_base = |&index: &usize| {
        let snapshot = &listing.snapshots[index];
        snapshot.taken_ms() <= horizon_ms && snapshot.check().is_ok()
    };
    let base = (1..listing.snapshots.len()).rfind(is_base).unwrap_or(0);
    let Some(begins) = listing.snapshots.get(base).map(|snapshot| snapshot.zxid) else {
        return Vec::new();
    };
    // All transactions of a log precede the first transaction of the next log.
    let logs = listing
        .logs
        .windows(2)
        .filter(|pair| pair[1].zxid <= begins)
        .map(|pair| &pair[0].path);
    listing.snapshots[..base]
        .iter()
        .map(|snapshot| &snapshot.path)
        .chain(logs)
        .cloned()
        .collect()
}

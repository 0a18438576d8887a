//! Replaces ZooKeeper's files with an export of our data, in the same directories.
//!
//! Invariant: the guard exists until the export is complete. The replaced files are moved aside. They are deleted only
//! if they are an earlier export that our data continues, and that ZooKeeper has not written to.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use codec::java_dir::{self, LOG, SNAPSHOT};
use ids::Zxid;
use user_file::durable::sync_dir;

use super::export::zookeeper_files;
use super::running::wait_until_closed;
use crate::recovery::advice::unused_sibling;
use crate::recovery::data_paths::is_same_dir;
use crate::recovery::zookeeper_files::{EXPORT_MARKER, ZooKeeperFiles};

/// How long a ZooKeeper that is starting gets to read its stale snapshot.
const READ_WAIT_MAX: Duration = Duration::from_secs(60);
/// How long it then gets to list its log files, among which it finds the guard.
const LIST_PAUSE: Duration = Duration::from_millis(200);

/// Replaces ZooKeeper's files with those in `export_dir`, which end at `last`. The directories must be locked.
pub(super) fn replace_files(files: &ZooKeeperFiles, export_dir: &Path, last: Zxid) -> io::Result<()> {
    // The guard may have been removed by hand.
    files.mark_stale()?;
    let is_redundant = are_earlier_export(files)?;
    files.remove_record()?;
    let mut asides = Vec::from_iter(move_aside(&files.snapshot_dir)?);
    if !is_same_dir(&files.snapshot_dir, &files.log_dir) {
        asides.extend(move_aside(&files.log_dir)?);
    }

    for entry in fs::read_dir(export_dir)? {
        let entry = entry?;
        fs::rename(entry.path(), files.snapshot_dir.join(entry.file_name()))?;
    }
    sync_dir(&files.snapshot_dir)?;
    wait_for_readers(&asides)?;
    files.mark_exported(last)?;

    if is_redundant {
        for aside in asides {
            if let Err(error) = fs::remove_dir_all(&aside) {
                tracing::warn!("cannot remove the earlier export in {}: {error}", aside.display());
            }
        }
    }
    Ok(())
}

/// Returns whether ZooKeeper's files are only the snapshot of an export that our data continues.
fn are_earlier_export(files: &ZooKeeperFiles) -> io::Result<bool> {
    let Some(export) = files.read_record()?.and_then(|record| record.export) else {
        return Ok(false);
    };
    let mut found = Vec::new();
    for dir in [&files.snapshot_dir, &files.log_dir] {
        for kind in [SNAPSHOT, LOG] {
            found.extend(java_dir::files(dir, kind)?);
        }
    }
    let name = format!("{SNAPSHOT}.{:x}", export.to_u64());
    Ok(found.iter().all(|(_, path)| path.ends_with(&name)))
}

/// Moves ZooKeeper's files in `dir` to a new subdirectory, and returns that if there are any. A log that stayed would
/// have a gap, which ZooKeeper could pass on to its followers.
fn move_aside(dir: &Path) -> io::Result<Option<PathBuf>> {
    let mut paths = zookeeper_files(dir)?;
    if paths.is_empty() {
        return Ok(None);
    }
    paths.extend(Some(dir.join(EXPORT_MARKER)).filter(|marker| marker.exists()));

    let aside = unused_sibling(&dir.join("zookeeper"));
    fs::create_dir(&aside)?;
    for path in paths {
        let name = path.file_name().expect("it was listed in a directory");
        fs::rename(&path, aside.join(name))?;
    }
    sync_dir(&aside)?;
    sync_dir(dir)?;
    Ok(Some(aside))
}

/// Waits for a ZooKeeper that was started too early. It looks for the guard only after it has read its snapshot, and
/// would serve that stale snapshot if the guard were gone by then.
fn wait_for_readers(asides: &[PathBuf]) -> io::Result<()> {
    let deadline = Instant::now() + READ_WAIT_MAX;
    for aside in asides {
        for path in zookeeper_files(aside)? {
            if !wait_until_closed(&path, deadline) {
                return Err(io::Error::other(format!(
                    "another process, probably ZooKeeper, has {} open. Stop it, and then start and stop Ringkeeper again",
                    path.display()
                )));
            }
        }
    }
    thread::sleep(LIST_PAUSE);
    Ok(())
}

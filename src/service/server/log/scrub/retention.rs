//! Keeps damaged and foreign snapshots from displacing intact ones when old snapshots are purged.
//!
//! Invariant: a damaged snapshot is set aside only after a new one is durable. If a read error was temporary and the
//! server crashes first, recovery still finds the file.

use std::io;
use std::path::{Path, PathBuf};

use runtime::blocking::ThreadPool;
use shared::file_guard::{FileGuard, Origin};
use shared::scrubbing::{Scrubbing, SnapshotFile};
use storage::Disk;
use storage::scrub::verify_snapshot;

/// The file name that a damaged snapshot gets when it is set aside. Each such snapshot replaces the previous one, so at
/// most one of them uses disk space.
const SET_ASIDE_NAME: &str = "damaged-snapshot";

/// Returns the seq and path of each snapshot in `dir`, newest first.
pub(crate) async fn list(disk: &impl Disk, dir: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let listed = disk.list(dir).await;
    let entries = listed.map_err(|error| io::Error::other(format!("cannot list {}: {error}", dir.display())))?;

    let mut snapshots = Vec::new();
    for entry in entries.iter().rev() {
        if let Some(seq) = storage::snapshot::seq_of(&entry.name) {
            snapshots.push((seq, dir.join(&*entry.name)));
        }
    }
    Ok(snapshots)
}

/// Renames the snapshots that the scrubber has found damaged. Call it after a new snapshot was written, while no other
/// is written or purged. A failure is logged, and retried after the next snapshot.
pub(crate) async fn set_aside_damaged(disk: &impl Disk, scrubbing: &Scrubbing) {
    let damaged = scrubbing.damaged_snapshots().clone();
    for file in damaged {
        match set_aside(disk, &file).await {
            Ok(()) => scrubbing.damaged_snapshots().retain(|other| *other != file),
            Err(error) => tracing::warn!("cannot set the damaged snapshot {} aside: {error}", file.path.display()),
        }
    }
}

async fn set_aside(disk: &impl Disk, file: &SnapshotFile) -> io::Result<()> {
    // There is nothing to rename if the file is no longer there. The new snapshot has overwritten it if both have the
    // same zxid.
    if !file.is_in_place(disk).await {
        return Ok(());
    }
    let Some(dir) = file.path.parent() else { return Ok(()) };
    let target = dir.join(SET_ASIDE_NAME);
    disk.rename(&file.path, &target).await?;
    tracing::info!(from = %file.path.display(), to = %target.display(), "set a damaged snapshot aside");
    disk.sync_dir(dir).await
}

/// Returns whether `dir` is missing, or has snapshots that the file guard has yet to set aside. A purge would keep those
/// instead of the server's own, or create the directory in a bare mount point.
pub(crate) async fn has_foreign_snapshots(disk: &impl Disk, dir: &Path, guard: &FileGuard) -> bool {
    let is_watched = guard.log_salt(dir).is_some();
    match disk.names_async(dir).await {
        Ok(names) => {
            let mut seqs = names.iter().filter_map(|name| storage::snapshot::seq_of(name));
            is_watched && seqs.any(|seq| guard.origin(dir, seq) == Origin::Foreign)
        }
        Err(error) => storage::held::is_missing(&error),
    }
}

/// Returns whether an intact snapshot remains if only the newest `kept` snapshots in `dir` are retained.
///
/// The retained snapshots are verified only if a purge would remove older ones. Recovery may have loaded such an older
/// snapshot because the newer ones are unreadable.
pub(crate) async fn is_purge_safe(disk: &impl Disk, dir: &Path, kept: usize) -> bool {
    let Ok(snapshots) = list(disk, dir).await else {
        return false;
    };
    if snapshots.len() <= kept {
        return true;
    }

    let targets: Vec<_> = snapshots[..kept]
        .iter()
        .map(|(seq, path)| (*seq, disk.scrub_target(path)))
        .collect();
    let verify = move || {
        targets
            .iter()
            .any(|(seq, target)| verify_snapshot(target, *seq, &mut |_| ()).is_ok())
    };
    ThreadPool::serial("scrub").run(verify).await.unwrap_or(false)
}

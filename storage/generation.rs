//! Generations: each complete state has its own directory for snapshots and log, so that another state can replace it
//! atomically.
//!
//! ```text
//! <base>/...               generation 0: the base itself
//! <base>/history-<n>/...   generation n
//! ```
//!
//! When a leader sends a complete state:
//!
//! 1. Call [`prepare_generation`] for n + 1.
//! 2. Write a snapshot and an empty log into it, both durably.
//! 3. Save n + 1 with `Register::save`.
//! 4. Call [`remove_generation`] for n.
//!
//! Invariant: the register names a complete generation, and only that one is ever read.
//!
//! A crash can leave only two other generations on the disk: the one before the register's and the one after it,
//! because the numbers increase by one. Startup therefore removes those two without searching for others, before it
//! does anything else.

use std::io;
use std::path::{Path, PathBuf};

use crate::disk::Disk;
use crate::error::GenerationError;
use crate::segment::HeaderStatus;
use crate::{segment, snapshot};

/// Returns the directory of generation `number` under `base`.
pub fn generation_dir(base: &Path, number: u64) -> PathBuf {
    match number {
        0 => base.to_owned(),
        number => base.join(format!("history-{number}")),
    }
}

/// Creates `dir` for a new generation, and durably removes anything that an earlier attempt left in it.
///
/// # Errors
/// If a system call fails. The call can be retried.
pub async fn prepare_generation<D: Disk>(disk: &D, dir: &Path) -> Result<(), GenerationError> {
    remove_generation(disk, dir).await?;
    disk.create_dir(dir)
        .await
        .map_err(GenerationError::io("create the directory", dir))
}

/// Removes the segments and snapshots in `dir`, and `dir` itself if it is then empty. The lock, registers and files
/// saved by a repair remain.
///
/// Succeeds if `dir` does not exist. After a crash some files may reappear, and the caller must call this again.
///
/// # Errors
/// If a system call fails. The call can be retried.
pub async fn remove_generation<D: Disk>(disk: &D, dir: &Path) -> Result<(), GenerationError> {
    let entries = match disk.list(dir).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(GenerationError::io("list", dir))?,
    };
    for entry in entries.iter().filter(|entry| is_state(&entry.name)) {
        let path = dir.join(&entry.name);
        disk.remove(&path).await.map_err(GenerationError::io("remove", &path))?;
    }

    // Make the removals durable now. Startup cleans only the two generations next to the current one, so files that
    // reappeared here after further generations would never be removed.
    disk.sync_dir(dir)
        .await
        .map_err(GenerationError::io("sync the directory", dir))?;

    match disk.remove_dir(dir).await {
        Err(error) if is_still_in_use(&error) => Ok(()),
        removed => removed.map_err(GenerationError::io("remove the directory", dir)),
    }
}

/// Durably moves the segments and snapshots in `dir` to the existing directory `to`, on the same file system.
///
/// # Errors
/// If a system call fails. Some files may have been moved.
pub async fn move_generation<D: Disk>(disk: &D, dir: &Path, to: &Path) -> Result<(), GenerationError> {
    let entries = match disk.list(dir).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(GenerationError::io("list", dir))?,
    };
    for entry in entries.iter().filter(|entry| is_state(&entry.name)) {
        let path = dir.join(&entry.name);
        disk.rename(&path, &to.join(&entry.name))
            .await
            .map_err(GenerationError::io("move", &path))?;
    }

    disk.sync_dir(to)
        .await
        .map_err(GenerationError::io("sync the directory", to))
}

/// Removes the files that loading a replaced generation does not read: all snapshots but the newest, the segments before
/// that one, and spare segments.
///
/// # Errors
/// If a system call fails. The call can be retried.
pub async fn trim_generation<D: Disk>(disk: &D, snapshot_dir: &Path, log_dir: &Path) -> Result<(), GenerationError> {
    let list = async |dir: &Path| disk.list(dir).await.map_err(GenerationError::io("list", dir));
    let snapshots = list(snapshot_dir).await?;
    let segments = list(log_dir).await?;
    let newest_seq = snapshots.iter().filter_map(|entry| snapshot::seq_of(&entry.name)).max();

    let mut unneeded = Vec::new();
    for entry in &snapshots {
        if snapshot::seq_of(&entry.name).is_some_and(|seq| Some(seq) < newest_seq) {
            unneeded.push(snapshot_dir.join(&entry.name));
        }
    }

    let mut has_found_first = false;
    for entry in segments.iter().rev() {
        let path = log_dir.join(&entry.name);
        let is_segment = segment::index_of(&entry.name).is_some();
        if segment::spare_number_of(&entry.name).is_some() || (is_segment && has_found_first) {
            unneeded.push(path);
        } else if is_segment {
            let map = disk.map_async(&path).await.map_err(GenerationError::io("map", &path))?;
            let status = disk.unblock(move || segment::mapped_header(&map)).await;
            has_found_first = matches!(status, Ok(HeaderStatus::Header(header)) if Some(header.prev_seq) < newest_seq);
        }
    }

    for path in unneeded {
        disk.remove(&path).await.map_err(GenerationError::io("remove", &path))?;
    }
    Ok(())
}

/// Returns whether a directory could not be removed because it holds other files or is a mount point.
fn is_still_in_use(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::DirectoryNotEmpty | io::ErrorKind::ResourceBusy
    )
}

/// Returns whether a file with this name belongs to a log or its snapshots.
fn is_state(name: &str) -> bool {
    let is_log = segment::index_of(name).is_some()
        || segment::new_number_of(name).is_some()
        || segment::spare_number_of(name).is_some();
    let is_snapshot = snapshot::seq_of(name).is_some() || snapshot::is_left_over(name);
    is_log || is_snapshot
}

#[cfg(test)]
mod tests;

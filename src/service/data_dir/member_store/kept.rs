//! Keeps the files of a replaced generation for the operator, if they may have the last copy of a write.
//!
//! A generation is *marked* by creating the directories that will keep it, before the register names its successor. Its
//! removal then moves the files there. After a crash, the next start repeats that.
//!
//! Invariant: only the operator removes writes that are known to exist nowhere else. Of the generations that are kept in
//! doubt, only the last one stays.

use std::io;
use std::path::Path;

use ids::Zxid;
use output::cause::with_cause;
use storage::{Disk, GenerationError, move_generation, prepare_generation, remove_generation, trim_generation};

use super::MemberStoreError;
use crate::recovery::data_paths::{DataPaths, KeptFor};

/// A member that keeps this many states with lost writes accepts no further state from a leader.
pub const LOST_HISTORIES_MAX: usize = 8;

/// Returns how many states other than that in `paths` are kept because they have committed writes that a leader lacked.
pub(super) async fn lost_histories<D: Disk>(disk: &D, paths: &DataPaths) -> io::Result<usize> {
    let mut generations = kept_generations(disk, paths, KeptFor::LostWrites).await?;
    // A generation that is marked has not been replaced if the member has crashed in between.
    generations.retain(|generation| *generation != paths.generation);
    Ok(generations.len())
}

/// Marks a generation whose log ends at `last`.
pub(super) async fn mark<D: Disk>(
    disk: &D,
    paths: &DataPaths,
    reason: KeptFor,
    last: Zxid,
) -> Result<(), MemberStoreError> {
    let dirs = paths.kept_files(reason);
    for path in dirs.clone() {
        match disk.create_dir(&path).await {
            Ok(()) => {}
            Err(source) if reason == KeptFor::LostWrites => return Err(MemberStoreError::Keep { path, source }),
            Err(error) => {
                tracing::warn!("cannot keep the replaced files in {}: {error}", path.display());
                return Ok(());
            }
        }
    }
    log_mark(reason, &dirs[0], last);
    Ok(())
}

/// Moves the files of a replaced generation to the `damaged` directories, where the operator can examine them.
/// Files that were set aside earlier are removed. If the move fails, the generation is removed like any replaced
/// one.
pub(super) async fn set_damaged_aside<D: Disk>(disk: &D, paths: &DataPaths) {
    // Those files go to directories of their own, when the generation is removed.
    if reason(disk, paths).await.is_some() {
        return;
    }

    let [snapshots, log] = paths.set_aside();
    let moved: Result<(), GenerationError> = async {
        prepare_generation(disk, &snapshots).await?;
        prepare_generation(disk, &log).await?;
        move_generation(disk, &paths.snapshots(), &snapshots).await?;
        move_generation(disk, &paths.log(), &log).await
    }
    .await;

    match moved {
        Ok(()) => {
            tracing::info!(snapshots = %snapshots.display(), log = %log.display(), "set the damaged files aside");
        }
        Err(error) => tracing::warn!("cannot set the damaged files aside: {}", with_cause(&error)),
    }
}

/// Returns why a generation is marked, if it is.
async fn reason<D: Disk>(disk: &D, paths: &DataPaths) -> Option<KeptFor> {
    for reason in KeptFor::ALL {
        let [snapshots, _] = paths.kept_files(reason);
        // Any other error must not lead to a removal.
        let metadata = disk.metadata_async(&snapshots).await;
        if !metadata.is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
            return Some(reason);
        }
    }
    None
}

/// Moves the files of a replaced generation aside, if it is marked.
pub(super) async fn move_if_marked<D: Disk>(disk: &D, paths: &DataPaths) -> Result<(), GenerationError> {
    let Some(reason) = reason(disk, paths).await else {
        return Ok(());
    };
    let [snapshots, log] = paths.kept_files(reason);
    // Only one of two directories may have been created.
    disk.create_dir(&log).await.map_err(|source| GenerationError {
        action: "create the directory",
        path: log.clone(),
        source,
    })?;
    move_generation(disk, &paths.snapshots(), &snapshots).await?;
    move_generation(disk, &paths.log(), &log).await?;

    if reason == KeptFor::Doubt
        && let Err(error) = limit_doubtful(disk, paths).await
    {
        tracing::warn!("cannot remove superseded files: {}", with_cause(&error));
    }
    Ok(())
}

/// Removes all that is kept in doubt, except for what it takes to load the generation of `newest`.
async fn limit_doubtful<D: Disk>(disk: &D, newest: &DataPaths) -> Result<(), GenerationError> {
    let generations = kept_generations(disk, newest, KeptFor::Doubt).await;
    for generation in generations.unwrap_or_default() {
        if generation < newest.generation {
            // The directory of the snapshots is the one that is listed, so it goes last.
            for dir in newest
                .with_generation(generation)
                .kept_files(KeptFor::Doubt)
                .iter()
                .rev()
            {
                remove_generation(disk, dir).await?;
            }
        }
    }
    let [snapshots, log] = newest.kept_files(KeptFor::Doubt);
    trim_generation(disk, &snapshots, &log).await
}

async fn kept_generations<D: Disk>(disk: &D, paths: &DataPaths, reason: KeptFor) -> io::Result<Vec<u64>> {
    let names = disk.names_async(&paths.base).await?;
    Ok(names.iter().filter_map(|name| reason.generation_in(name)).collect())
}

fn log_mark(reason: KeptFor, dir: &Path, last: Zxid) {
    let dir = dir.display();
    if reason == KeptFor::LostWrites {
        tracing::error!(
            "the ensemble has lost committed writes, for example because an older copy has replaced a member's files. \
             This member had them, and keeps its state up to zxid {last} in {dir}. To get them back, see \
             docs/operating/lost-writes.md"
        );
    } else {
        tracing::info!(%last, %dir, "keeping the replaced state, because the leader's is not known to include it");
    }
}

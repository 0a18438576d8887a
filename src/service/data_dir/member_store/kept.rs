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
use storage::{Disk, GenerationError, move_generation, remove_generation, trim_generation};

use super::own_writes::{Comparison, Inclusion};
use super::{MemberStore, MemberStoreError};
use crate::recovery::data_paths::{DataPaths, KeptFor};

/// A member that keeps this many states with lost writes accepts no further state from a leader.
pub(super) const LOST_HISTORIES_MAX: usize = 8;

impl<D: Disk> MemberStore<D>
where
    D::Map: Send,
{
    /// Returns how many states are kept because they have committed writes that a leader lacked.
    ///
    /// # Errors
    /// If a directory cannot be listed.
    pub async fn lost_histories(&self) -> io::Result<usize> {
        let paths = self.paths();
        let mut generations = kept_generations(&self.disk, &paths, KeptFor::LostWrites).await?;
        // A generation that is marked has not been replaced if the member has crashed in between.
        generations.retain(|generation| *generation != paths.generation);
        Ok(generations.len())
    }

    /// Marks the current generation, unless the staged state is known to have all of its writes.
    pub(super) async fn mark_if_needed(&self) -> Result<(), MemberStoreError> {
        let comparison = self.compare_with_staged().await;
        let reason = match comparison {
            Comparison {
                has_committed: Inclusion::Missing,
                ..
            } => KeptFor::LostWrites,
            // A member that was marked as damaged with a readable log had another tree than its quorum. That is damage
            // only if both have the same history.
            _ if self.is_damaged() && comparison.may_have_forked() => KeptFor::LostWrites,
            Comparison {
                has_last: Inclusion::Present,
                ..
            } => return Ok(()),
            // The files of a damaged state are kept anyway.
            _ if self.is_damaged() => return Ok(()),
            _ => KeptFor::Doubt,
        };

        let dirs = self.paths().kept_files(reason);
        for path in dirs.clone() {
            match self.disk.create_dir(&path).await {
                Ok(()) => {}
                Err(source) if reason == KeptFor::LostWrites => return Err(MemberStoreError::Keep { path, source }),
                Err(error) => {
                    tracing::warn!("cannot keep the replaced files in {}: {error}", path.display());
                    return Ok(());
                }
            }
        }
        log_mark(reason, &dirs[0], comparison.last);
        Ok(())
    }
}

/// Returns why a generation is marked, if it is.
pub(super) async fn reason<D: Disk>(disk: &D, paths: &DataPaths) -> Option<KeptFor> {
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

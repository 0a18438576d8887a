//! The store of a member whose state is damaged, until it adopts a leader's.
//!
//! Invariant: the damaged files are unchanged, and the register names them, until the new state is durable. A restart
//! therefore finds the damage again, and `repair` can still use the files if no other member has the data.

use output::cause::with_cause;
use probe::Probe;
use process::error::RunError;
use storage::{Disk, GenerationError, move_generation, prepare_generation};
use tree::tree::Tree;

use super::{MemberStore, kept};
use crate::recovery::data_paths::{DataPaths, EMPTY_GENERATION};
use crate::recovery::generation::{RecoveryStats, StoreOptions};

impl<D: Disk> MemberStore<D>
where
    D::Map: Send,
{
    /// Like [`open`](MemberStore::open), but loads only the epochs. The state is empty, and must not be appended to.
    ///
    /// # Errors
    /// If the epochs cannot be read, or an empty log cannot be created.
    pub(crate) async fn open_damaged(
        disk: D,
        paths: DataPaths,
        options: StoreOptions,
    ) -> Result<(MemberStore<D>, Tree, RecoveryStats), RunError> {
        let (store, tree, stats) = MemberStore::open_generation(disk, paths, options, Some(EMPTY_GENERATION)).await?;
        Probe::MemberStartsDamaged.reach();
        store.mark_damaged();
        Ok((store, tree, stats))
    }

    /// Returns whether the current generation is damaged.
    pub fn is_damaged(&self) -> bool {
        self.is_damaged.get()
    }

    /// Records that the current generation is damaged, so that its files are kept when it is replaced.
    pub fn mark_damaged(&self) {
        self.is_damaged.set(true);
    }

    /// Moves the files of a replaced generation to the `damaged` directories, where the operator can examine them.
    /// Files that were set aside earlier are removed. If the move fails, the generation is removed like any replaced
    /// one.
    pub(super) async fn set_aside(&self, generation: u64) {
        let paths = self.paths().with_generation(generation);
        // Those files go to directories of their own, when the generation is removed.
        if kept::reason(&self.disk, &paths).await.is_some() {
            return;
        }

        let [snapshots, log] = paths.set_aside();
        let moved: Result<(), GenerationError> = async {
            prepare_generation(&self.disk, &snapshots).await?;
            prepare_generation(&self.disk, &log).await?;
            move_generation(&self.disk, &paths.snapshots(), &snapshots).await?;
            move_generation(&self.disk, &paths.log(), &log).await
        }
        .await;

        match moved {
            Ok(()) => {
                tracing::info!(snapshots = %snapshots.display(), log = %log.display(), "set the damaged files aside");
            }
            Err(error) => tracing::warn!("cannot set the damaged files aside: {}", with_cause(&error)),
        }
    }
}

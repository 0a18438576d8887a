//! Old names of renamed methods and variants, which must keep compiling. New code uses the current names.

use std::path::PathBuf;

use ids::Zxid;
use runtime::mutex::MutexGuard;
use storage::{Disk, SyncError};

use crate::recovery::data_paths::DataPaths;
use crate::server_log::{ServerLog, Synced};

#[doc(hidden)]
impl DataPaths {
    pub fn are_two(&self) -> bool {
        self.has_separate_log_dir()
    }

    pub fn of(&self, generation: u64) -> DataPaths {
        self.with_generation(generation)
    }

    pub fn unfinished(&self) -> PathBuf {
        self.import_dir()
    }
}

#[doc(hidden)]
impl<D: Disk> ServerLog<D> {
    pub fn take(&self, zxid: Zxid, entry: &[u8]) {
        self.append_or_queue(zxid, entry);
    }

    pub fn take_waiting(&self) {
        self.append_queued();
    }

    pub fn want_purge(&self, oldest: u64) {
        self.request_purge(oldest);
    }

    pub fn forget_purges(&self) {
        self.cancel_purges();
    }

    pub async fn end_preparing(&self) -> MutexGuard<'_> {
        self.finish_preparing().await
    }

    pub async fn sync_within(&self, _pass: &MutexGuard<'_>) -> Result<Synced, SyncError> {
        self.sync_locked(_pass).await
    }
}

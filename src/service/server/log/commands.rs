//! Executes the commands, other than appends, that a member's replica sends to the log role.
//!
//! Each `ToLog` command is passed to the `MemberStore`, and its result is returned as a `FromLog` report. Commands run
//! one at a time and in order, except for reads, each of which runs as a separate task.

use std::io::ErrorKind;
use std::rc::Rc;
use std::sync::Arc;

use data_dir::member_store::MemberStoreError;
use ids::Zxid;
use storage::{Disk, Wait};
use zab::config::EnsembleConfig;
use zab::outbox::Epochs;

use super::{LogTasks, NO_SPACE_PAUSE, file_watch};
use crate::mailbox::messages::{FromLog, ToLog};

impl<D: Disk> LogTasks<D>
where
    D::Map: Send,
{
    /// Executes a command and reports its result.
    ///
    /// # Errors
    /// The server cannot continue.
    pub(super) async fn execute(&self, command: ToLog) -> Result<(), MemberStoreError> {
        let store = &self.store;
        match command {
            ToLog::Save { epochs, adopt } => self.save_epochs(epochs, adopt).await?,
            ToLog::SaveMembers { list, is_required } => self.save_members(&list, is_required).await?,
            ToLog::Truncate { last, reload } => self.truncate(last, reload).await?,
            ToLog::BeginState { zxid } => {
                self.sync_and_report().await?;
                store
                    .files()
                    .change_files(store.generations().begin_state(zxid))
                    .await?;
            }
            ToLog::State(bytes) => store.generations().add_state(&bytes).await,
            ToLog::EndState { metadata } => {
                self.sync_and_report().await?;
                let is_ready = store
                    .files()
                    .change_files(store.generations().end_state(&metadata))
                    .await?;
                let replaced = if is_ready {
                    Some(store.generations().own_writes().await)
                } else {
                    None
                };
                self.report(FromLog::StateReady { replaced });
            }
            ToLog::Compared(comparison) => store.generations().set_comparison(*comparison),
            ToLog::Reload => {
                self.sync_and_report().await?;
                let reload = store.files().change_files(store.generations().reload());
                let tree = Box::new(self.shared.replica_progress.while_loading(reload).await?);
                self.report(FromLog::Reloaded { tree });
            }
            ToLog::Damaged => store.generations().mark_damaged(),
            ToLog::Locate { link, zxid } => {
                let this = self.clone();
                self.report_when_done(async move {
                    let located = this.store.locate(zxid).await;
                    FromLog::Located { link, located }
                });
            }
            ToLog::Read { link, after, upto } => {
                let this = self.clone();
                self.report_when_done(async move {
                    let entries = this.store.read(link, after, upto).await;
                    FromLog::Read { link, entries }
                });
            }
            ToLog::Entry { .. } | ToLog::Entries(_) | ToLog::PurgeBefore(_) | ToLog::RequireSync | ToLog::End => {
                unreachable!("the caller handles these")
            }
        }
        Ok(())
    }

    /// Saves the epochs. With `adopt`, the staged generation becomes current, and the old one is removed.
    async fn save_epochs(&self, epochs: Epochs, adopt: bool) -> Result<(), MemberStoreError> {
        self.sync_and_report().await?;
        let snapshot_dir = self.store.files().change_files(self.store.save(epochs, adopt)).await?;
        if snapshot_dir.is_some() {
            let store = Rc::clone(&self.store);
            let shared = Arc::clone(&self.shared);
            let clean_up = async move {
                store.generations().remove_stale().await;
                file_watch::count_lost_histories(&store, &shared).await;
            };
            runtime::spawn(clean_up).detach();
        }
        self.report(FromLog::Saved { snapshot_dir });
        Ok(())
    }

    /// Truncates the log after `last`. With `reload`, the report includes the tree at that zxid.
    async fn truncate(&self, last: Zxid, reload: bool) -> Result<(), MemberStoreError> {
        self.sync_and_report().await?;
        let truncation = self.store.files().change_files(self.store.truncate(last, reload));
        let (kept, tree) = match self.shared.replica_progress.while_loading(truncation).await? {
            Some(truncation) => (Some(truncation.kept), truncation.tree),
            None => (None, None),
        };
        self.report(FromLog::Truncated { kept, tree });
        Ok(())
    }

    /// Stores the committed member list. A full disk delays a required save, and skips any other.
    async fn save_members(&self, list: &Arc<EnsembleConfig>, is_required: bool) -> Result<(), MemberStoreError> {
        let mut is_logged = false;
        while let Err(source) = self.store.files().change_files(self.store.save_members(list)).await {
            let path = self.store.paths().committed_members();
            if !matches!(source.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) {
                return Err(MemberStoreError::Members { path, source });
            }

            if !is_logged {
                is_logged = true;
                let effect = if is_required {
                    "the log waits"
                } else {
                    "the next change of members will wait"
                };
                tracing::error!(
                    "cannot save the member list in {}: {source}; {effect} for free space",
                    path.display()
                );
            }

            if !is_required {
                break;
            }
            runtime::sleep(NO_SPACE_PAUSE).await;
        }
        Ok(())
    }

    /// Syncs and reports all appended entries, so that no later report refers to a log that has been replaced.
    async fn sync_and_report(&self) -> Result<(), MemberStoreError> {
        let started = runtime::now();
        self.note_commits();
        self.log.sync().await?;
        self.report_synced(runtime::since(started), Wait::Async);
        Ok(())
    }

    /// Spawns a task that awaits `answer` and reports it, so that later commands need not wait.
    fn report_when_done(&self, answer: impl Future<Output = FromLog> + 'static) {
        let this = self.clone();
        runtime::spawn(async move { this.report(answer.await) }).detach();
    }
}

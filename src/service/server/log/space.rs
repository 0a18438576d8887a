//! The log role's use of disk space: it prepares segments, watches the free space, and purges on request.
//!
//! Invariant: when space is short, a segment is created only after `executor/space_keeper.rs` has agreed. Writes wait
//! meanwhile. They are refused only if that task can free nothing.

use futures_lite::future;
use output::cause::with_cause;
use status::refusal::WriteRefusal;
use storage::{Disk, PrepareError};

use super::{LogTasks, NO_SPACE_PAUSE};
use crate::mailbox::messages::FromLog;

/// Why there is no next segment.
#[derive(Debug, thiserror::Error)]
enum NoSegment {
    #[error(transparent)]
    Failed(#[from] PrepareError),
    #[error("the remaining space is kept for the snapshot that can free the disk")]
    Reserved,
}

impl<D: Disk> LogTasks<D>
where
    D::Map: Send,
{
    /// Spawns the tasks that prepare segments, purge on request, and watch the free space if it is limited.
    pub(super) fn spawn_space_tasks(&self) {
        let is_limited = self.log.log().check_free_space();
        self.publish_floor();
        runtime::spawn(self.clone().prepare_segments()).detach();
        runtime::spawn(self.clone().serve_urgent_purges()).detach();
        if is_limited {
            runtime::spawn(self.clone().watch_disk()).detach();
        }
    }

    /// Publishes how much free space the log needs in addition to its segments.
    fn publish_floor(&self) {
        let bytes = self.log.log().free_bytes_wanted();
        self.shared.disk_space.set_log_floor_bytes(bytes);
    }

    /// Checks the free space periodically, because other processes also fill and free the disk.
    async fn watch_disk(self) {
        let mut is_short = false;
        loop {
            self.log.log().check_free_space_async().await;
            self.publish_floor();
            self.publish_room();

            let was_short = is_short;
            is_short = self.log.log().is_low_on_space();
            if is_short {
                self.shared.disk_space.report_log_failure();
            }
            if is_short && !was_short {
                tracing::error!(
                    "the log disk is nearly full: writes are rejected, reads continue; free some space, and \
                         writes resume automatically"
                );
            } else if was_short && !is_short {
                tracing::info!("the log disk has free space again; writes are accepted");
            }
            runtime::sleep(NO_SPACE_PAUSE).await;
        }
    }

    /// Purges the log when the space keeper requests it.
    async fn serve_urgent_purges(self) {
        loop {
            let request = self.shared.disk_space.purges.next().await;
            // The space keeper may remove them next.
            self.store.files().release_old_snapshots().await;
            let purged = self.log.purge_urgently(request.body).await;
            // The requester is gone if the server is stopping.
            _ = request.reply.send(purged);
        }
    }

    /// Prepares each next segment ahead of use. If the disk is full, logs that once and retries until there is space.
    async fn prepare_segments(self) {
        let mut is_full = false;
        loop {
            let mut prepared = self.prepare_segment().await;
            // The space keeper now knows that the reported free space is wrong, and may make room at once.
            if !is_full && matches!(prepared, Some(Err(NoSegment::Failed(PrepareError::NoSpace { .. })))) {
                prepared = self.prepare_segment().await;
            }
            let Some(prepared) = prepared else { continue };

            let was_full = is_full;
            is_full = prepared.is_err();
            match prepared {
                Ok(()) if was_full => tracing::info!("the log disk has free space again; writes are accepted"),
                Err(error) if !was_full => self.log_no_segment(&error),
                Ok(()) | Err(_) => {}
            }

            self.log.set_disk_full(is_full);
            self.publish_room();
            // Report unconditionally: a writer may have started to wait for this segment after the last check.
            self.report(FromLog::Room);
            if is_full {
                runtime::sleep(NO_SPACE_PAUSE).await;
            }
        }
    }

    /// Waits until the next segment is needed, and creates it. Returns `None` if the log was replaced or preparation
    /// was stopped in the meantime.
    async fn prepare_segment(&self) -> Option<Result<(), NoSegment>> {
        self.log.until_next_wanted().await?;
        if !self.may_allocate().await {
            return Some(Err(NoSegment::Reserved));
        }
        let prepared = self.log.prepare_next().await?;
        if let Err(PrepareError::NoSpace { .. }) = prepared {
            self.shared.disk_space.report_log_failure();
        }
        Some(prepared.map_err(NoSegment::from))
    }

    /// Returns whether the next segment may be created. The space keeper is always informed of the space that the
    /// segment needs, but its answer is awaited only if space is short.
    async fn may_allocate(&self) -> bool {
        let bytes = self.log.log().next_allocation_bytes();
        let free = match self.log.log().free_space().await {
            Some(free) if bytes > 0 => free,
            _ => return true,
        };
        let segments = self.shared.disk_space.segments.clone();
        let answer = async move { segments.request(bytes).await.unwrap_or(true) };
        if self.shared.disk_space.is_ample(free.bytes.saturating_sub(bytes)) {
            runtime::spawn(answer).detach();
            return true;
        }

        // The space keeper runs on the replica's executor, which ends before this one. Once the server is stopping, an
        // answer may therefore never arrive.
        let stopping = async {
            self.stop.wait().await;
            true
        };
        future::or(stopping, answer).await
    }

    fn log_no_segment(&self, error: &NoSegment) {
        let advice = self.shared.disk_space.obstacle().map(WriteRefusal::text);
        tracing::error!(
            advice,
            "{}; once the current segment is full, writes are rejected and reads continue",
            with_cause(error)
        );
    }
}

//! Keeps several batches of the log in flight, so that an entry does not wait for the previous write of a slow disk.
//!
//! The log's `Window` keeps the order, and the [`Pacer`] decides when a write starts.
//!
//! Invariant: a task that waits for `ServerLog::syncing` gets it as soon as the writes in flight have ended.

use std::time::Instant;

use data_dir::server_log::AppendTotals;
use futures_lite::future;
use storage::disk::FreeSpace;
use storage::{Disk, SyncError, Wait, Window, Written};

use super::LogTasks;
use super::pacer::Pacer;

/// Gaps can make the log twenty times as long. Writes therefore overlap only while the free space is this many times the
/// ample amount, and at least the volume's size divided by the second number.
const FREE_PER_AMPLE_BYTE: u64 = 2;
const VOLUME_DIVISOR: u64 = 4;

/// The start of a batch's write.
struct Start {
    at: Instant,
    /// The entries of this batch.
    batch: AppendTotals,
    /// All entries up to the end of this batch.
    taken: AppendTotals,
    /// Whether an earlier write was in flight.
    overlaps: bool,
}

impl<D: Disk> LogTasks<D>
where
    D::Map: Send,
{
    /// Returns whether the pending entries should be written by [`write_overlapping`](LogTasks::write_overlapping). If
    /// only the segment's format prevents that, the log moves on to the next segment.
    pub(super) fn prepare_overlap(&self, pacer: &Pacer) -> bool {
        if !self.is_overlap_wanted(pacer) {
            return false;
        }
        let log = self.log.log();
        log.leave_dense_segment();
        log.suits_window()
    }

    fn is_overlap_wanted(&self, pacer: &Pacer) -> bool {
        let has_space_for_gaps = |free: FreeSpace| {
            let is_ample = self.shared.disk_space.is_ample(free.bytes / FREE_PER_AMPLE_BYTE);
            is_ample && free.bytes >= free.total_bytes / VOLUME_DIVISOR
        };
        pacer.allows_overlap() && self.log.log().checked_space().is_none_or(has_space_for_gaps)
    }

    /// Writes and reports batches until none is in flight, and no further one can start.
    pub(super) async fn write_overlapping(&self, pacer: &mut Pacer) -> Result<(), SyncError> {
        let guard = self.log.syncing.lock().await;
        let log = self.log.log();
        let mut window = log.window();
        let mut taken = self.log.synced().taken;
        if window.can_start() {
            self.start_batch(&mut window, &mut taken, pacer);
        }

        while window.in_flight() > 0 {
            let next_start = self.next_start(&window, pacer);
            if let Some(written) = self.next_written(&mut window, next_start).await? {
                self.log.note_written(&written, written.tag.taken, &guard);
                self.on_written(&written.tag, pacer);
            }
            if self.next_start(&window, pacer).is_some_and(|at| at <= runtime::now()) {
                self.start_batch(&mut window, &mut taken, pacer);
            }
        }

        let is_contended = self.log.syncing.is_contended();
        drop(window);
        drop(guard);
        if is_contended {
            // The mutex is not fair.
            runtime::yield_now().await;
        }
        Ok(())
    }

    /// Returns when the next write may start, or `None` if something else has to happen first.
    fn next_start(&self, window: &Window<'_, D, Start>, pacer: &Pacer) -> Option<Instant> {
        let may_continue = window.can_start() && !self.log.syncing.is_contended() && self.is_overlap_wanted(pacer);
        if !may_continue {
            return None;
        }
        pacer.next_start(window.in_flight(), runtime::now())
    }

    /// Starts the write of the pending entries. `taken` holds the totals up to the end of the last started batch.
    fn start_batch(&self, window: &mut Window<'_, D, Start>, taken: &mut AppendTotals, pacer: &mut Pacer) {
        let start = Start {
            at: runtime::now(),
            batch: self.log.taken().since(*taken),
            taken: self.log.taken(),
            overlaps: window.in_flight() > 0,
        };
        *taken = start.taken;
        pacer.on_start(start.at);
        window.start(start);
    }

    /// Waits for the oldest batch. Returns `None` at `next_start`, or without that, when entries have arrived.
    async fn next_written(
        &self,
        window: &mut Window<'_, D, Start>,
        next_start: Option<Instant>,
    ) -> Result<Option<Written<Start>>, SyncError> {
        let written = async { window.next_written().await.map(Some) };
        let may_start = async {
            match next_start {
                Some(at) => runtime::sleep_until(at).await,
                None => self.log.work.wait().await,
            }
            Ok(None)
        };
        future::or(written, may_start).await
    }

    fn on_written(&self, start: &Start, pacer: &mut Pacer) {
        let now = runtime::now();
        let took = now.saturating_duration_since(start.at);
        if start.overlaps {
            pacer.on_overlapping_write(took, now);
        } else {
            pacer.on_lone_write(start.batch, took, now);
        }
        self.on_synced(took, Wait::Async);
    }
}

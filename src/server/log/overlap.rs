//! Keeps several batches of the log in flight, so that an entry does not wait for the previous write of a slow disk.
//!
//! The log's `Window` keeps the order, and the [`Pacer`] decides when a write starts.
//!
//! Invariant: a task that waits for `ServerLog::syncing` gets it as soon as the writes in flight have ended.

use std::time::Instant;

use data_dir::server_log::AppendTotals;
use futures_lite::future;
use runtime::mutex::MutexGuard;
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

/// Starts and reports the batches of one window.
struct Writer<'a, D: Disk> {
    tasks: &'a LogTasks<D>,
    pacer: &'a mut Pacer,
    window: Window<'a, D, Start>,
    /// All entries up to the end of the last started batch.
    taken: AppendTotals,
}

/// Returns whether the pending entries should be written by [`write()`]. If only the segment's format prevents that, the
/// log moves on to the next segment.
pub(super) fn prepare<D: Disk>(tasks: &LogTasks<D>, pacer: &Pacer) -> bool {
    if !is_wanted(tasks, pacer) {
        return false;
    }
    let log = tasks.log.log();
    log.leave_dense_segment();
    log.suits_window()
}

/// Writes and reports batches until none is in flight, and no further one can start.
pub(super) async fn write<D: Disk>(tasks: &LogTasks<D>, pacer: &mut Pacer) -> Result<(), SyncError> {
    let guard = tasks.log.syncing.lock().await;
    let log = tasks.log.log();
    let writer = Writer {
        tasks,
        pacer,
        window: log.window(),
        taken: tasks.log.synced().taken,
    };
    writer.run(&guard).await?;

    let is_contended = tasks.log.syncing.is_contended();
    drop(guard);
    if is_contended {
        // The mutex is not fair.
        runtime::yield_now().await;
    }
    Ok(())
}

fn is_wanted<D: Disk>(tasks: &LogTasks<D>, pacer: &Pacer) -> bool {
    let has_space_for_gaps = |free: FreeSpace| {
        let is_ample = tasks.shared.disk_space.is_ample(free.bytes / FREE_PER_AMPLE_BYTE);
        is_ample && free.bytes >= free.total_bytes / VOLUME_DIVISOR
    };
    pacer.allows_overlap() && tasks.log.log().checked_space().is_none_or(has_space_for_gaps)
}

impl<D: Disk> Writer<'_, D> {
    async fn run(mut self, guard: &MutexGuard<'_>) -> Result<(), SyncError> {
        if self.window.can_start() {
            self.start_batch();
        }
        while self.window.in_flight() > 0 {
            if let Some(written) = self.next_written().await? {
                self.tasks.log.note_written(&written, written.tag.taken, guard);
                self.on_written(&written.tag);
            }
            if self.next_start().is_some_and(|at| at <= runtime::now()) {
                self.start_batch();
            }
        }
        Ok(())
    }

    /// Returns when the next write may start, or `None` if something else has to happen first.
    fn next_start(&self) -> Option<Instant> {
        let is_contended = self.tasks.log.syncing.is_contended();
        if is_contended || !self.window.can_start() || !is_wanted(self.tasks, self.pacer) {
            return None;
        }
        self.pacer.next_start(self.window.in_flight(), runtime::now())
    }

    /// Starts the write of the pending entries.
    fn start_batch(&mut self) {
        let taken = self.tasks.log.taken();
        let start = Start {
            at: runtime::now(),
            batch: taken.since(self.taken),
            taken,
            overlaps: self.window.in_flight() > 0,
        };
        self.taken = taken;
        self.pacer.on_start(start.at);
        self.window.start(start);
    }

    /// Waits for the oldest batch. Returns `None` earlier, when another write may be able to start.
    async fn next_written(&mut self) -> Result<Option<Written<Start>>, SyncError> {
        let next_start = self.next_start();
        let written = async { self.window.next_written().await.map(Some) };
        let may_start = async {
            match next_start {
                Some(at) => runtime::sleep_until(at).await,
                None => self.tasks.log.work.wait().await,
            }
            Ok(None)
        };
        future::or(written, may_start).await
    }

    fn on_written(&mut self, start: &Start) {
        let now = runtime::now();
        let took = now.saturating_duration_since(start.at);
        if start.overlaps {
            self.pacer.on_overlapping_write(took, now);
        } else {
            self.pacer.on_lone_write(start.batch, took, now);
        }
        self.tasks.on_synced(took, Wait::Async);
    }
}

//! Keeps several batches of the log in flight, so that an entry does not wait for the previous write of a slow disk.
//!
//! The log's `Window` keeps the order, and the [`Pacer`] decides when a write starts, and when a late one is sent
//! again.
//!
//! Invariant: a task that waits for `ServerLog::syncing` gets it as soon as the writes in flight have ended.

use std::time::Instant;

use data_dir::server_log::GapNeed;
use futures_lite::future;
use runtime::mutex::MutexGuard;
use storage::disk::FreeSpace;
use storage::pacer::{AppendTotals, Pacer, StoredBatch};
use storage::{Disk, SyncError, Wait, Window, WindowEvent, WrittenBy};

use super::LogTasks;

/// Gaps can make the log twenty times as long. Writes therefore overlap only while the free space is this many times the
/// ample amount, and at least the volume's size divided by the second number.
const FREE_PER_AMPLE_BYTE: u64 = 2;
const VOLUME_DIVISOR: u64 = 4;

/// The start of a batch's write.
#[derive(Clone, Copy)]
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
        while !self.window.is_empty() {
            match self.next_event().await? {
                Some(WindowEvent::Stored(start, by)) => {
                    self.on_stored(start, by);
                    // The batch may be durable now. That is reported first.
                    continue;
                }
                Some(WindowEvent::Durable(written)) => {
                    self.tasks.log.note_written(&written, written.tag.taken, guard);
                    self.tasks.on_synced(runtime::since(written.tag.at), Wait::Async);
                }
                // Its batch was not delayed, but later ones may have waited for the window to end.
                Some(WindowEvent::StragglerEnded(start)) => self.tasks.warn_if_slow(runtime::since(start.at)),
                None => {}
            }

            let now = runtime::now();
            if self.next_resend().is_some_and(|at| at <= now) {
                self.pacer.on_resend(now);
                self.window.resend();
            }
            if self.next_start(now).is_some_and(|at| at <= now) {
                self.start_batch();
            }
        }
        Ok(())
    }

    /// Returns when the next write may start, or `None` if something else has to happen first.
    fn next_start(&self, now: Instant) -> Option<Instant> {
        let is_contended = self.tasks.log.syncing.is_contended();
        if is_contended || !self.window.can_start() || !is_wanted(self.tasks, self.pacer) {
            return None;
        }
        if !self.window.is_empty() && !self.may_leave_gap() {
            return None;
        }
        self.pacer.next_start(self.window.in_flight(), now)
    }

    fn may_leave_gap(&self) -> bool {
        let need = match self.window.oldest() {
            Some(_) => GapNeed::Overlap,
            None => GapNeed::Straggler,
        };
        !self.tasks.shared.disk_space.are_gaps_rationed() || self.tasks.log.has_gap_allowance(need)
    }

    /// Returns when the oldest write is to be sent again, if it can be.
    fn next_resend(&self) -> Option<Instant> {
        let oldest = self.window.oldest().filter(|_| self.window.can_resend())?;
        self.pacer.next_resend(oldest.at)
    }

    /// Starts the write of the pending entries.
    fn start_batch(&mut self) {
        self.tasks.note_commits();
        let taken = self.tasks.log.taken();
        let start = Start {
            at: runtime::now(),
            batch: taken.since(self.taken),
            taken,
            overlaps: self.window.in_flight() > 0,
        };
        self.taken = taken;
        self.tasks.shared.polling.on_write(start.at);
        self.pacer.on_start(start.at);
        self.window.start(start);
    }

    /// Waits for the window's next event. Returns `None` earlier, when another write or a copy may be able to start.
    async fn next_event(&mut self) -> Result<Option<WindowEvent<Start>>, SyncError> {
        let next_start = self.next_start(runtime::now());
        // While other writes are in flight, their ends come soon enough to notice a late one, and need no timer.
        let next_resend = self.next_resend().filter(|_| self.window.in_flight() == 1);
        let deadline = next_start.into_iter().chain(next_resend).min();
        let event = async { self.window.next_event().await.map(Some) };
        let timer = async {
            match deadline {
                Some(at) => runtime::sleep_until(at).await,
                None => future::pending().await,
            }
        };
        let work = async {
            match next_start {
                Some(_) => future::pending().await,
                None => self.tasks.log.work.wait().await,
            }
        };
        let may_start = async {
            future::or(timer, work).await;
            Ok(None)
        };
        future::or(event, may_start).await
    }

    fn on_stored(&mut self, start: Start, by: WrittenBy) {
        let batch = StoredBatch {
            size: start.batch,
            started: start.at,
            overlaps: start.overlaps,
            by,
            oldest_started: self.window.oldest().map_or(start.at, |oldest| oldest.at),
        };
        self.pacer.on_stored(batch, runtime::now());
    }
}

//! Decides how many writes of the log are in flight, when each one starts, and when a late one is sent again.
//!
//! The code is pure: the caller supplies the time.

mod allowance;
mod depth;
mod resends;
mod write_time;

use std::time::{Duration, Instant};

use crate::WrittenBy;

pub use depth::CommitPath;
use depth::{Depth, Progress};
use resends::Resends;
use write_time::WriteTime;

/// The shortest time between two starts. It keeps the log below 3,000 operations per second, the limit of common small
/// volumes.
const SPACING_MIN: Duration = Duration::from_micros(350);

/// The pace of the log's writes.
#[derive(Debug)]
pub struct Pacer {
    /// If set, each write starts at once, up to this depth. The simulator uses it.
    fixed_depth: Option<usize>,
    time: WriteTime,
    depth: Depth,
    resends: Resends,
    last_start: Option<Instant>,
    last_end: Option<Instant>,
}

/// A number of entries that were appended to a log, and their length.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct AppendTotals {
    /// The number of entries.
    pub entries: u64,
    /// Their total length.
    pub bytes: u64,
}

impl AppendTotals {
    /// Returns what was appended after the `earlier` totals.
    #[must_use]
    pub fn since(self, earlier: AppendTotals) -> AppendTotals {
        AppendTotals {
            entries: self.entries - earlier.entries,
            bytes: self.bytes - earlier.bytes,
        }
    }
}

/// A batch that has reached the disk, whether or not the earlier ones have.
#[derive(Clone, Copy, Debug)]
pub struct StoredBatch {
    /// Its size.
    pub size: AppendTotals,
    /// When its first write has started.
    pub started: Instant,
    /// Whether the write of another batch was in flight when it started.
    pub overlaps: bool,
    /// Which of its writes has ended first.
    pub by: WrittenBy,
    /// When the oldest batch that is not durable yet has started. That may be this batch.
    pub oldest_started: Instant,
}

impl StoredBatch {
    /// Describes a batch that was written once, while nothing else was in flight.
    pub fn lone(size: AppendTotals, started: Instant) -> StoredBatch {
        StoredBatch {
            size,
            started,
            overlaps: false,
            by: WrittenBy::OnlyWrite,
            oldest_started: started,
        }
    }
}

impl Pacer {
    /// Creates a pacer with a fixed depth, or one that adapts.
    pub fn new(fixed_depth: Option<usize>, path: CommitPath) -> Pacer {
        Pacer {
            fixed_depth,
            time: WriteTime::default(),
            depth: Depth::new(path),
            resends: Resends::default(),
            last_start: None,
            last_end: None,
        }
    }

    /// Returns whether more than one write may be in flight.
    pub fn allows_overlap(&self) -> bool {
        match self.fixed_depth {
            Some(depth) => depth > 1,
            None => self.time.is_slow() && self.depth.limit() > 1,
        }
    }

    /// Returns when a write may start while `in_flight` others are, or `None` if one of them must end first.
    pub fn next_start(&self, in_flight: usize, now: Instant) -> Option<Instant> {
        let limit = self.fixed_depth.unwrap_or(self.depth.limit());
        if in_flight >= limit {
            return None;
        }
        if in_flight == 0 || self.fixed_depth.is_some() {
            return Some(now);
        }
        let spacing = SPACING_MIN.max(self.time.usual() / limit as u32);
        Some(self.last_start.map_or(now, |last| last + spacing))
    }

    /// Returns when a write that has `started` should be sent again, or `None` if no copy may be sent.
    pub fn next_resend(&self, started: Instant) -> Option<Instant> {
        self.resends.earliest(started + self.time.late()?)
    }

    /// Records the start of a write that others may overlap.
    pub fn on_start(&mut self, now: Instant) {
        self.last_start = Some(now);
    }

    /// Records the start of a copy. It takes the next write's turn, because it is an operation too.
    pub fn on_resend(&mut self, now: Instant) {
        let turn = self.last_start.map_or(now, |last| now.max(last + SPACING_MIN));
        self.last_start = Some(turn);
        self.resends.on_sent(now);
    }

    /// Records the end of a batch's write.
    pub fn on_stored(&mut self, batch: StoredBatch, now: Instant) {
        let took = now.saturating_duration_since(batch.started);
        let previous_end = self.last_end.replace(now).unwrap_or(now);
        let since_previous = now.saturating_duration_since(previous_end);
        if !batch.overlaps {
            self.time.add_sample(batch.size, took);
        }
        let Some(late) = self.time.late() else { return };
        self.resends.on_stored(batch.by, late, now);

        let in_writes = |time: Duration| time.div_duration_f64(self.time.usual());
        if batch.overlaps {
            let overlap = took.saturating_sub(since_previous);
            self.depth
                .on_overlapping_write(in_writes(took), in_writes(overlap), now);
        }
        // After this time, a copy of a late write would have ended too.
        let is_overdue = |since: Instant| now > since + 2 * late;
        let progress = Progress {
            elapsed: in_writes(since_previous),
            has_stalled: is_overdue(batch.oldest_started.max(previous_end)),
            is_held: batch.oldest_started < batch.started && is_overdue(batch.oldest_started),
        };
        self.depth.on_progress(progress, now);
    }
}

#[cfg(test)]
mod tests;

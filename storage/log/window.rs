//! Overlapping writes: a window keeps several batches in flight, for a disk that serves many writes at once.
//!
//! Invariants:
//!
//! - The durable position advances only over batches that are durable together with all earlier ones.
//! - No two batches with a write in flight share a block, and all are in one segment, whose header is durable.
//! - A late write may get one *copy*: the same bytes for the same blocks. The first of the two to succeed counts. The
//!   other is a *straggler*, and stays in the window until it ends.
//! - A window excludes every sync, so rollovers, marks and truncations find nothing in flight.
//! - The failure of any write closes the log, also that of a straggler.
//!
//! The caller decides when to start each write and each copy, and how many may be in flight.

mod batch;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::task::{Context, Poll};

use probe::Probe;

use super::Log;
use super::state::ChunkKind;
use crate::disk::{Disk, DiskFile};
use crate::error::SyncError;
use crate::segment::Format;
pub use batch::WrittenBy;
use batch::{Batch, Write};

/// The most stragglers in flight. Each may occupy a thread.
const STRAGGLERS_MAX: usize = 3;

/// The batches of a log that are being written. Each carries a tag of the caller's choice.
///
/// Dropping a window that is not empty closes the log, as cancelling a sync does.
pub struct Window<'a, D: Disk, T> {
    log: &'a Log<D>,
    /// The batches that are not durable yet, oldest first.
    batches: VecDeque<Batch<'a, D::File, T>>,
    /// Each with the tag of its batch.
    stragglers: Vec<(Write<'a>, T)>,
}

/// A step in the writing of a window's batches.
#[derive(Debug)]
pub enum WindowEvent<T> {
    /// The batch with this tag is on the disk. Earlier ones may not be, so it must not be acknowledged yet.
    Stored(T, WrittenBy),
    /// The oldest batch is durable. It has been reported as stored before.
    Durable(Written<T>),
    /// The straggler of the batch with this tag has ended.
    StragglerEnded(T),
}

/// A batch that is durable, together with all earlier ones.
#[derive(Debug)]
pub struct Written<T> {
    /// The highest durable seq.
    pub durable_seq: u64,
    /// The number of bytes that were left unused before the batch.
    pub gap_bytes: u64,
    /// Which write has stored it.
    pub by: WrittenBy,
    /// The value that was passed to [`Window::start`].
    pub tag: T,
}

impl<D: Disk> Log<D> {
    /// Returns whether a new [`Window`] could write the pending records. Otherwise they need a [`sync`](Log::sync).
    pub fn suits_window(&self) -> bool {
        self.state.borrow().chunk_for_window().is_some()
    }

    /// Changes a dense log to the format with gaps, if its options allow that. It continues in the next segment, and the
    /// pending records need a [`sync`](Log::sync).
    ///
    /// The active segment stays in use until the next one is prepared. Hurrying that would make every write to it slower.
    pub fn leave_dense_segment(&self) {
        let state = &mut *self.state.borrow_mut();
        let changes_format = state.active_format() == Format::Dense && self.options.format == Format::Gapped;
        if changes_format && state.failed.is_none() && !self.truncating.get() {
            state.next_format = Format::Gapped;
            state.roll(self.next_len.get());
        }
    }

    /// Opens an empty window. No sync may run until it is dropped.
    ///
    /// # Panics
    /// If a sync is in progress, or another window is open.
    pub fn window<T>(&self) -> Window<'_, D, T> {
        assert!(!self.syncing.get(), "one sync at a time");
        self.syncing.set(true);
        self.is_overlapping.set(true);
        Window {
            log: self,
            batches: VecDeque::new(),
            stragglers: Vec::new(),
        }
    }
}

impl<D: Disk, T: Copy> Window<'_, D, T> {
    /// Returns whether every batch is durable, and every straggler has ended.
    pub fn is_empty(&self) -> bool {
        self.batches.is_empty() && self.stragglers.is_empty()
    }

    /// Returns the number of batches that are not stored yet.
    pub fn in_flight(&self) -> usize {
        self.batches.iter().filter(|batch| batch.written_by().is_none()).count()
    }

    /// Returns the tag of the oldest batch that is not durable yet.
    pub fn oldest(&self) -> Option<T> {
        self.batches.front().map(|batch| batch.tag)
    }

    /// Returns whether records are pending that can be written now.
    pub fn can_start(&self) -> bool {
        let state = self.log.state.borrow();
        let Some(chunk) = state.chunk_for_window() else {
            return false;
        };
        self.is_empty() || (chunk.file.can_overlap() && state.fits_after_gap(chunk))
    }

    /// Takes all pending records as one batch. Its write begins when [`next_event`](Window::next_event) is polled.
    ///
    /// # Panics
    /// Unless [`can_start`](Window::can_start) is true.
    pub fn start(&mut self, tag: T) {
        assert!(self.can_start(), "the caller has checked that a write can start");
        let state = &mut *self.log.state.borrow_mut();
        if !self.is_empty() {
            Probe::BatchOverlaps.reach();
            Probe::BatchAvoidsStraggler.reach_if(self.batches.is_empty());
            state.insert_gap();
        }

        let (chunk, write_len) = state.take(ChunkKind::Open).expect("a chunk is open");
        self.batches.push_back(Batch::start(chunk, write_len, tag));
    }

    /// Returns whether the [oldest](Window::oldest) batch can get a copy of its write.
    pub fn can_resend(&self) -> bool {
        self.stragglers.len() < STRAGGLERS_MAX && self.batches.front().is_some_and(Batch::can_resend)
    }

    /// Sends the write of the oldest batch again. The copy begins when [`next_event`](Window::next_event) is polled.
    ///
    /// # Panics
    /// Unless [`can_resend`](Window::can_resend) is true.
    pub fn resend(&mut self) {
        assert!(self.can_resend(), "the caller has checked that a copy can start");
        self.batches[0].resend();
    }

    /// Drives all writes until one ends, or a batch becomes durable.
    ///
    /// # Errors
    /// A write has failed. As after a failed [`sync`](Log::sync), the log is closed and the process must exit.
    ///
    /// # Panics
    /// If the window is empty.
    ///
    /// # Cancel safety
    /// Cancel safe: the writes belong to the window.
    pub async fn next_event(&mut self) -> Result<WindowEvent<T>, SyncError> {
        if let Some(error) = &self.log.state.borrow().failed {
            return Err(error.clone());
        }
        assert!(!self.is_empty(), "a write is in flight");
        if let Some(written) = self.take_durable() {
            return Ok(WindowEvent::Durable(written));
        }

        let ended = poll_fn(|context| self.poll_writes(context)).await;
        ended.map_err(|source| self.fail("write and sync", source))
    }

    /// Removes the oldest batch if it is stored.
    fn take_durable(&mut self) -> Option<Written<T>> {
        let by = self.batches.front()?.written_by()?;
        let batch = self.batches.pop_front()?;
        self.log.state.borrow_mut().on_durable(batch.extent);
        Some(Written {
            durable_seq: batch.extent.last_seq,
            gap_bytes: batch.gap_bytes,
            by,
            tag: batch.tag,
        })
    }

    /// Polls the writes, oldest first, until one has ended.
    fn poll_writes(&mut self, context: &mut Context<'_>) -> Poll<io::Result<WindowEvent<T>>> {
        if let Poll::Ready(tag) = self.poll_stragglers(context)? {
            return Poll::Ready(Ok(WindowEvent::StragglerEnded(tag)));
        }
        for (position, batch) in self.batches.iter_mut().enumerate() {
            if let Poll::Ready((by, straggler)) = batch.poll(context)? {
                Probe::LaterBatchCompletesFirst.reach_if(position > 0);
                self.stragglers.extend(straggler.map(|write| (write, batch.tag)));
                return Poll::Ready(Ok(WindowEvent::Stored(batch.tag, by)));
            }
        }
        Poll::Pending
    }

    /// Polls the stragglers, and removes the first that has ended. Returns its tag.
    fn poll_stragglers(&mut self, context: &mut Context<'_>) -> Poll<io::Result<T>> {
        for position in 0..self.stragglers.len() {
            if let Poll::Ready(result) = self.stragglers[position].0.as_mut().poll(context) {
                let (_, tag) = self.stragglers.remove(position);
                return Poll::Ready(result.map(|()| tag));
            }
        }
        Poll::Pending
    }
}

impl<D: Disk, T> Window<'_, D, T> {
    /// Closes the log. All writes of a window are in the segment that holds the durable position.
    fn fail(&self, action: &'static str, source: io::Error) -> SyncError {
        let index = self.log.state.borrow().durable.index;
        self.log.fail(action, index, source)
    }
}

impl<D: Disk, T> Drop for Window<'_, D, T> {
    fn drop(&mut self) {
        if !self.batches.is_empty() || !self.stragglers.is_empty() {
            self.fail("finish the sync of", io::ErrorKind::Interrupted.into());
        }
        self.log.syncing.set(false);
    }
}

#[cfg(test)]
mod tests;

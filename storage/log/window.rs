//! Overlapping writes: a window keeps several batches in flight, for a disk that serves many writes at once.
//!
//! Invariants:
//!
//! - The durable position advances only over batches that are durable together with all earlier ones.
//! - No two batches in flight share a block, and all are in one segment, whose header is durable.
//! - A window excludes every sync, so rollovers, marks and truncations find nothing in flight.
//! - The failure of any write closes the log.
//!
//! The caller decides when to start each write, and how many may be in flight.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use probe::Probe;

use super::Log;
use super::chunk::Extent;
use super::state::ChunkKind;
use crate::disk::{Disk, DiskFile};
use crate::error::SyncError;
use crate::segment::{Format, WINDOW_LEN};

/// The batches of a log that are being written, oldest first. Each carries a tag of the caller's choice.
///
/// Dropping a window that is not empty closes the log, as cancelling a sync does.
pub struct Window<'a, D: Disk, T> {
    log: &'a Log<D>,
    batches: VecDeque<InFlight<'a, T>>,
}

/// A batch that is durable, together with all earlier ones.
#[derive(Debug)]
pub struct Written<T> {
    /// The highest durable seq.
    pub durable_seq: u64,
    /// The number of bytes that were left unused before the batch.
    pub gap_bytes: u64,
    /// The value that was passed to [`Window::start`].
    pub tag: T,
}

struct InFlight<'a, T> {
    /// The write, or `None` once it has succeeded.
    write: Option<Write<'a>>,
    write_len: usize,
    extent: Extent,
    gap_bytes: u64,
    tag: T,
}

type Write<'a> = Pin<Box<dyn Future<Output = io::Result<()>> + 'a>>;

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
        }
    }
}

impl<D: Disk, T> Window<'_, D, T> {
    /// Returns the number of batches that have been started, and not returned by
    /// [`next_written`](Window::next_written).
    pub fn in_flight(&self) -> usize {
        self.batches.len()
    }

    /// Returns whether records are pending that can be written now.
    pub fn can_start(&self) -> bool {
        let state = self.log.state.borrow();
        let Some(chunk) = state.chunk_for_window() else {
            return false;
        };
        if self.batches.is_empty() {
            return true;
        }
        let in_flight_bytes: usize = self.batches.iter().map(|batch| batch.write_len).sum();
        in_flight_bytes < WINDOW_LEN && chunk.file.can_overlap() && state.fits_after_gap(chunk)
    }

    /// Takes all pending records as one batch. Its write begins when [`next_written`](Window::next_written) is polled.
    ///
    /// # Panics
    /// Unless [`can_start`](Window::can_start) is true.
    pub fn start(&mut self, tag: T) {
        assert!(self.can_start(), "the caller has checked that a write can start");
        let state = &mut *self.log.state.borrow_mut();
        if !self.batches.is_empty() {
            Probe::BatchOverlaps.reach();
            state.insert_gap();
        }

        let (chunk, write_len) = state.take(ChunkKind::Open).expect("a chunk is open");
        let extent = chunk.extent();
        let gap_bytes = chunk.gap();
        let write = async move {
            let file = chunk.file;
            file.write_overlapping(chunk.buffer, write_len, chunk.file_offset).await
        };
        self.batches.push_back(InFlight {
            write: Some(Box::pin(write)),
            write_len,
            extent,
            gap_bytes,
            tag,
        });
    }

    /// Drives all writes until the oldest batch is durable, and returns that batch.
    ///
    /// # Errors
    /// A write has failed. As after a failed [`sync`](Log::sync), the log is closed and the process must exit.
    ///
    /// # Panics
    /// If the window is empty.
    ///
    /// # Cancel safety
    /// Cancel safe: the writes belong to the window.
    pub async fn next_written(&mut self) -> Result<Written<T>, SyncError> {
        poll_fn(|context| self.poll_oldest(context)).await?;
        let batch = self.batches.pop_front().expect("the oldest batch is durable");
        self.log.state.borrow_mut().on_durable(batch.extent);
        Ok(Written {
            durable_seq: batch.extent.last_seq,
            gap_bytes: batch.gap_bytes,
            tag: batch.tag,
        })
    }

    /// Polls every write, and returns whether the oldest has succeeded, or any has failed.
    fn poll_oldest(&mut self, context: &mut Context<'_>) -> Poll<Result<(), SyncError>> {
        if let Some(error) = &self.log.state.borrow().failed {
            return Poll::Ready(Err(error.clone()));
        }
        assert!(!self.batches.is_empty(), "a batch is in flight");

        let mut is_waiting = false;
        for batch in &mut self.batches {
            let Some(write) = &mut batch.write else { continue };
            match write.as_mut().poll(context) {
                Poll::Pending => is_waiting = true,
                Poll::Ready(Ok(())) => {
                    Probe::LaterBatchCompletesFirst.reach_if(is_waiting);
                    batch.write = None;
                }
                Poll::Ready(Err(source)) => {
                    let error = self.log.fail("write and sync", batch.extent.end.index, source);
                    return Poll::Ready(Err(error));
                }
            }
        }

        match self.batches[0].write {
            None => Poll::Ready(Ok(())),
            Some(_) => Poll::Pending,
        }
    }
}

impl<D: Disk, T> Drop for Window<'_, D, T> {
    fn drop(&mut self) {
        if let Some(oldest) = self.batches.front() {
            let source = io::Error::from(io::ErrorKind::Interrupted);
            self.log.fail("finish the sync of", oldest.extent.end.index, source);
        }
        self.log.syncing.set(false);
    }
}

#[cfg(test)]
mod tests;

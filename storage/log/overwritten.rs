//! Finds segments that another program has overwritten or added, and continues the log without them.
//!
//! Invariant: a segment that was found overwritten stays so, because the other program may still be writing to it.
//!
//! Only a few bytes of each segment are compared (see `landmarks`). Other damage is left to the scrubber.

use std::io;
use std::path::{Path, PathBuf};

use super::{Log, segment_len_for};
use crate::disk::{BLOCK, Disk};
use crate::held::{Expected, RestoreError, Sample, compare, set_aside};
use crate::segment::{self, HeaderStatus};

/// The number of bytes at the start of a prepared segment that are compared with zeros.
const UNUSED_SAMPLE_LEN: usize = 16;

/// Which files a search for foreign ones examines.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Search {
    /// Those that a restart would prefer to the server's own.
    Newest,
    /// All of them.
    All,
}

impl<D: Disk> Log<D> {
    /// Compares the held [needed segments](Log::needed_segments) with what the log has written. Those that differ are
    /// reported as overwritten from then on.
    ///
    /// # Errors
    /// The files could not be examined.
    pub async fn compare_segments(&self, from_seq: u64) -> io::Result<()> {
        let last_sampled = self.state.borrow().landmarks.last_sampled();
        let mut segments = Vec::new();
        let mut expected = Vec::new();
        for segment in self.needed_segments(from_seq) {
            if let Some(file) = segment.held.clone() {
                let samples = self.samples_of(segment.index);
                expected.push(Expected { file, samples });
                segments.push(segment);
            }
        }
        let are_intact = compare(&self.disk, &expected).await?;

        let state = &mut *self.state.borrow_mut();
        for (segment, is_intact) in segments.iter().zip(are_intact) {
            // The log itself may have begun or purged the segment meanwhile.
            let is_in_same_use = if segment.is_prepared {
                state.is_prepared(segment.index)
            } else {
                state.segments.iter().any(|info| info.index == segment.index)
            };
            // The file may have been shortened before it was held, while it was being prepared.
            let len_min = if state.is_prepared(segment.index) {
                self.next_len.get()
            } else if segment.index == state.active.segment_id.index {
                state.active.segment_len
            } else {
                0
            };
            let is_short = segment.held.as_ref().is_some_and(|held| held.len < len_min);
            if is_in_same_use && (is_short || !is_intact) {
                state.overwritten.insert(segment.index);
            }
        }

        if let Some(landmark) = last_sampled {
            state.landmarks.settle(landmark);
        }
        let oldest = state.segments.front().expect("a log has a segment").index;
        state.landmarks.forget_before(oldest);
        Ok(())
    }

    /// Returns the segment files in the log's directory that this log has not written.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub async fn foreign_segments(&self, search: Search) -> io::Result<Vec<PathBuf>> {
        let names = self.disk.names_async(self.dir()).await?;
        let mut foreign = Vec::new();
        for index in names.iter().filter_map(|name| segment::index_of(name)) {
            if search == Search::Newest && !self.is_unused(index) {
                continue;
            }
            let path = self.segment_path(index);
            let is_foreign = match self.read_header(&path).await {
                Ok(HeaderStatus::Header(header)) => self.is_unused(index) || header.segment_id.salt != self.salt(),
                Ok(HeaderStatus::Version(_)) => true,
                Ok(HeaderStatus::Empty | HeaderStatus::Damaged | HeaderStatus::Unreadable) | Err(_) => false,
            };
            if is_foreign {
                foreign.push(path);
            }
        }
        Ok(foreign)
    }

    /// Ends the log after its durable records, and moves the pending ones to the prepared segment. Once they are synced,
    /// recovery from a snapshot of the durable records reads no earlier segment.
    ///
    /// Returns false if no suitable segment is prepared yet. The caller must then try again.
    ///
    /// # Panics
    /// If a sync or a truncation is in progress.
    pub fn continue_in_next_segment(&self) -> bool {
        assert!(
            !self.syncing.get() && !self.truncating.get(),
            "the log leaves a segment between other operations"
        );
        let state = &mut *self.state.borrow_mut();
        if state.failed.is_some() || !self.is_next_ready(state, segment_len_for(state.pending_len)) {
            return false;
        }
        self.requested_segment_len.set(0);
        state.move_pending_to_next(self.next_len.get());
        true
    }

    /// Sets the overwritten segments aside, so that no cursor reads them. A restart must no longer need them, and no
    /// purge may be in progress.
    ///
    /// # Errors
    /// Some of them are still in place.
    pub async fn set_overwritten_aside(&self) -> Result<(), RestoreError> {
        let overwritten = self.state.borrow().overwritten.clone();
        let durable_index = self.state.borrow().durable.index;
        for &index in overwritten.range(..durable_index) {
            set_aside(&self.disk, &self.segment_path(index)).await?;
            self.state.borrow_mut().overwritten.remove(&index);
        }
        Ok(())
    }

    /// Returns the random number that identifies this log.
    pub fn salt(&self) -> u64 {
        self.state.borrow().active.segment_id.salt
    }

    /// Returns bytes that segment `index` must contain.
    fn samples_of(&self, index: u64) -> Vec<Sample> {
        let state = self.state.borrow();
        if state.is_prepared(index) {
            return vec![Sample::new(0, &[0; UNUSED_SAMPLE_LEN])];
        }

        let mut samples = Vec::new();
        if index <= state.durable.index {
            samples.push(Sample::new(segment::SALT_AT, &self.salt().to_le_bytes()));
        }
        for landmark in state.landmarks.in_segment(index) {
            samples.push(Sample::new(landmark.at.offset, &landmark.bytes));
        }
        samples
    }

    /// Returns whether the log has neither begun nor prepared segment `index`.
    fn is_unused(&self, index: u64) -> bool {
        let state = self.state.borrow();
        index > state.active.segment_id.index && !state.is_prepared(index)
    }

    async fn read_header(&self, path: &Path) -> io::Result<HeaderStatus> {
        let file = self.disk.hold(path).await?;
        let block = self.disk.read_held(&file, 0..BLOCK as u64).await?;
        Ok(segment::header(&block))
    }
}

#[cfg(test)]
mod tests;

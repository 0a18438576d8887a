//! The segments that recovery needs, which the log holds open so that it can restore them after their removal.
//!
//! Invariant: a restored segment has every durable batch, and receives all later ones, including those that are already
//! waiting for a sync.

use std::io;
use std::path::PathBuf;
use std::rc::Rc;

use super::Log;
use crate::disk::{Disk, HeldFile, OpenMode};
use crate::held::RestoreError;

/// The most segments that are held. By default, a snapshot is due before the log has grown by this many.
const HELD_SEGMENTS_MAX: usize = 66;

/// A segment that recovery would read, or that is prepared for the next records.
#[derive(Clone)]
pub struct NeededSegment {
    /// Its index.
    pub index: u64,
    /// The path that it must have.
    pub path: PathBuf,
    /// Its file, if the log holds it.
    pub held: Option<Rc<HeldFile>>,
    /// The seq from which a snapshot makes it unnecessary. `None` until a later segment is durable.
    pub last_seq: Option<u64>,
    /// Whether it is the prepared segment, which has no records yet.
    pub is_prepared: bool,
    /// Whether [a comparison](Log::compare_segments) has shown that another program has changed the held file.
    pub is_overwritten: bool,
}

impl<D: Disk> Log<D> {
    /// Returns the segments that are needed in addition to a snapshot at `from_seq`, oldest first.
    pub fn needed_segments(&self, from_seq: u64) -> Vec<NeededSegment> {
        let state = self.state.borrow();
        let mut needed = Vec::new();
        if let Some(next) = &state.next {
            needed.push(self.needed_segment(next.index, None));
        }

        let mut last_seq = None;
        for info in state.readable().rev() {
            needed.push(self.needed_segment(info.index, last_seq));
            let is_durable = info.index <= state.durable.index;
            if is_durable && info.prev_seq <= from_seq {
                break;
            }
            last_seq = is_durable.then_some(info.prev_seq);
        }
        needed.reverse();
        needed
    }

    /// Holds the newest of the [needed segments](Log::needed_segments) that exist, and releases all other segments.
    ///
    /// # Errors
    /// A segment exists, but cannot be opened.
    pub async fn hold_segments(&self, from_seq: u64) -> io::Result<()> {
        let mut needed = self.needed_segments(from_seq);
        needed.reverse();
        needed.truncate(HELD_SEGMENTS_MAX);
        self.held
            .retain(|path| needed.iter().any(|segment| segment.path == path));
        for segment in needed {
            self.held.hold_if_new(&self.disk, &segment.path).await?;
        }
        Ok(())
    }

    /// Copies a held segment back to its path, and writes to the copy from now on.
    ///
    /// The caller must keep syncs, truncations and the preparation of segments from running meanwhile. Records may be
    /// appended.
    ///
    /// # Errors
    /// See [`HeldFiles::restore`](crate::held::HeldFiles::restore).
    pub async fn restore_segment(&self, index: u64) -> Result<(), RestoreError> {
        let path = self.segment_path(index);
        let reopen = async || {
            if !self.state.borrow().is_writable(index) {
                return Ok(());
            }
            let file = self.disk.open(&path, OpenMode::Existing, self.options.strategy).await?;
            assert!(!self.syncing.get(), "a segment is restored between syncs");
            self.state.borrow_mut().replace_file(index, &Rc::new(file));
            Ok(())
        };
        self.held.restore(&self.disk, &path, reopen).await
    }

    /// Has segment `index` prepared again if it is the prepared one, and returns whether it was.
    pub fn abandon_prepared(&self, index: u64) -> bool {
        let state = &mut *self.state.borrow_mut();
        if state.next.take_if(|next| next.index == index).is_none() {
            return false;
        }
        if let Some(waiter) = state.next_waiter.take() {
            waiter.wake();
        }
        true
    }

    /// Holds a segment that has just been prepared. If that fails, [`hold_segments`](Log::hold_segments) tries again.
    pub(crate) async fn hold_new_segment(&self, index: u64) {
        let path = self.segment_path(index);
        self.state.borrow_mut().overwritten.remove(&index);
        match self.disk.hold(&path).await {
            Ok(file) => self.held.insert(&path, file),
            Err(_) => self.held.release(&path),
        }
        for path in self.held.paths().iter().rev().skip(HELD_SEGMENTS_MAX) {
            self.held.release(path);
        }
    }

    fn needed_segment(&self, index: u64, last_seq: Option<u64>) -> NeededSegment {
        let path = self.segment_path(index);
        let state = self.state.borrow();
        NeededSegment {
            index,
            is_prepared: state.is_prepared(index),
            is_overwritten: state.overwritten.contains(&index),
            held: self.held.get(&path),
            path,
            last_seq,
        }
    }
}

#[cfg(test)]
mod tests;

//! Truncation: removes the end of the log, because the ensemble has continued from an earlier record.
//!
//! 1. Sync the log, find the truncation point, and prepare a new segment.
//! 2. Write and sync that segment's header with an empty batch. The header names the previous segment and the offset at
//!    which it ends. This write is the truncation.
//! 3. Write one more batch, which proves that the first was durable.
//! 4. Remove the dropped segments.
//!
//! Invariant: a single write decides. Before it is durable the log is the old one, and afterwards the truncated one.
//! The bytes after the truncation point are never read again, and never changed.
//!
//! Files are not shortened or overwritten, because that would take several steps, each of which recovery would have to
//! recognise.

use super::read::Scan;
use super::{InProgress, Log};
use crate::disk::{Disk, Wait, ignore_not_found};
use crate::error::{PurgeError, ReadError, TruncateError};
use crate::segment;

/// The result of a truncation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Truncated {
    /// The last remaining seq, which is the highest at or below the requested one. Appends continue above it.
    pub last_seq: u64,
    /// Whether anything was removed.
    pub removed: bool,
}

impl<D: Disk> Log<D> {
    /// Removes every record above `seq`, durable or pending, and returns once the removal is durable.
    ///
    /// Snapshots above `seq` must be durably removed first
    /// ([`remove_durably`](crate::snapshot::remove_durably)), because they contain the removed records.
    /// Existing cursors return [`ReadError::Truncated`] afterwards.
    ///
    /// # Errors
    /// See [`TruncateError`]. Nothing was changed unless the error is `Sync`. The log cannot be truncated below
    /// [`oldest`](Log::oldest).
    ///
    /// # Panics
    /// If it overlaps with an append, a sync, the preparation of a segment, a purge or another truncation.
    ///
    /// # Cancel safety
    /// The log is either the old one or the truncated one. Dropping the future during a write closes the log, as for a
    /// sync.
    pub async fn truncate_after(&self, seq: u64) -> Result<Truncated, TruncateError> {
        assert!(!self.purging.get(), "nothing is truncated while the log is purged");
        let _in_progress = InProgress::begin(&self.truncating, "one truncation at a time");
        if seq < self.oldest() {
            return Err(ReadError::Purged { oldest: self.oldest() }.into());
        }

        // Sync first, which is simpler than removing pending records from their chunks and segments. Truncation is
        // rare.
        self.sync().await?;
        let Some((index, end)) = self.truncation_point(seq).await? else {
            return Ok(Truncated {
                last_seq: self.last_seq(),
                removed: false,
            });
        };

        self.hurry();
        self.prepare_next().await?;
        {
            let state = &mut *self.state.borrow_mut();
            let dropped_segments = state.truncate(index, end, self.options.segment_len);
            state.dropped_segments.extend(dropped_segments);
        }
        self.sync().await?;

        // Write a second batch, which proves that the new header was durable. Without it, recovery would take a lost
        // header for an unused segment, and would silently bring back the truncated records.
        self.state.borrow_mut().needs_proof = true;
        self.mark().await?;
        if let Err(error) = self.remove_dropped_segments().await {
            // The next purge retries, and so does the next start.
            tracing::warn!(%error, "cannot remove the truncated log segments");
        }
        Ok(Truncated {
            last_seq: end.last_seq,
            removed: true,
        })
    }

    /// Returns the segment that holds the last record at or below `seq`, and the position after that record. Returns
    /// `None` if that is the end of the log.
    async fn truncation_point(&self, seq: u64) -> Result<Option<(u64, segment::Cursor)>, ReadError> {
        let (scan, above) = Scan::after(&self.view(), seq, Wait::Async).await?;
        Ok(above.map(|_| (scan.index(), scan.at())))
    }

    /// Removes the segments that truncations have dropped. If they reappear after a crash, recovery ignores and removes
    /// them.
    pub(crate) async fn remove_dropped_segments(&self) -> Result<(), PurgeError> {
        while let Some(index) = self.first_dropped() {
            let path = self.segment_path(index);
            ignore_not_found(self.disk.remove(&path).await).map_err(PurgeError::io("remove", &path))?;
            self.state.borrow_mut().dropped_segments.retain(|&other| other != index);
        }
        Ok(())
    }

    fn first_dropped(&self) -> Option<u64> {
        self.state.borrow().dropped_segments.first().copied()
    }
}

#[cfg(test)]
mod tests;

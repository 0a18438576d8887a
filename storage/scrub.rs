//! Verifies snapshots and log segments as they are on the disk, while the log is in use.
//!
//! The checks are those of recovery, and run in the same code. Only the source of the bytes differs: recovery maps a
//! file, and this module reads it in small pieces past the page cache (`direct`).
//!
//! The calls block, and take no lock. A file that is purged during a call may be shortened or reused, and then looks
//! damaged. The log removes a file from its segment table or its directory before it does either. After a failed
//! verification, the caller must therefore check that the file is still in use before it reports damage.
//!
//! The schedule, and the response to damage, are left to the caller.

mod direct;
mod error;
mod target;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

pub use crate::disk::ScrubTarget;
use crate::disk::{BLOCK, Disk, block_up};
use crate::log::Log;
use crate::record::{BATCH_HEADER_LEN, Batch, SegmentId};
use crate::segment::{self, Cursor, Format, Header, HeaderStatus, Next};
use crate::snapshot::{self, ChunkScan, DamageAt, TAIL_LEN_MAX};
pub use error::VerifyError;
use error::damaged;
use target::Reader;

/// The durable part of a segment, as the log has it in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DurableSegment {
    /// The segment's file.
    pub path: PathBuf,
    /// The log's salt and the segment's index.
    pub id: SegmentId,
    /// The highest seq up to its end. Once the segment is closed, recovery from a snapshot at this seq does not read
    /// it.
    pub last_seq: u64,
    /// Its format.
    pub format: Format,
    /// The offset at which the durable data ends, if this is the last durable segment. `None` for an earlier segment.
    open_end: Option<u64>,
    /// The offset at which the segment ends, if it was truncated.
    cut_at: Option<u64>,
}

impl<D: Disk> Log<D> {
    /// Returns the segments that have durable data, oldest first.
    pub fn durable_segments(&self) -> Vec<DurableSegment> {
        let state = self.state.borrow();
        let mut successors = state.readable().skip(1);
        let mut segments = Vec::new();
        for info in state.readable().take_while(|info| info.index <= state.durable.index) {
            let is_open = info.index == state.durable.index;
            let last_seq = match successors.next() {
                Some(successor) if !is_open => successor.prev_seq,
                _ => state.durable_seq,
            };
            segments.push(DurableSegment {
                path: self.segment_path(info.index),
                id: SegmentId {
                    index: info.index,
                    ..state.active.segment_id
                },
                last_seq,
                format: info.format,
                open_end: is_open.then_some(state.durable.offset),
                cut_at: info.cut_at,
            });
        }
        segments
    }
}

impl DurableSegment {
    /// Returns whether this is the last durable segment, which recovery always reads.
    pub fn is_open(&self) -> bool {
        self.open_end.is_some()
    }

    /// Verifies the segment in `target`, and returns its end. `previous` is the end of the segment before it, if that
    /// is known.
    ///
    /// `on_read` is called with the length of each read, and may sleep. One batch at a time is held in memory.
    ///
    /// # Errors
    /// See [`VerifyError`].
    pub fn verify(
        &self,
        target: &ScrubTarget,
        previous: Option<Cursor>,
        on_read: &mut dyn FnMut(u64),
    ) -> Result<Cursor, VerifyError> {
        let end = self.cut_at.or(self.open_end);
        let mut file = target.open(end, on_read)?;
        let header = self.verify_header(&mut file, previous)?;

        let mut cursor = Cursor::start(&header);
        let limit = end.unwrap_or(header.segment_len);
        while end.is_none_or(|end| cursor.offset < end) {
            let bytes = self.read_batch(&mut file, cursor.offset, limit)?;
            match segment::next_in(self.id, bytes, &cursor, self.cut_at) {
                Next::Batch { batch, after, .. } => {
                    cursor = after;
                    if batch.closes_segment() {
                        break;
                    }
                }
                Next::Nothing => return Err(damaged(&self.path, cursor.offset, "corrupt batch")),
                Next::Broken { bad_offset, .. } => return Err(damaged(&self.path, bad_offset, "corrupt record")),
            }
        }

        if cursor.last_seq != self.last_seq {
            return Err(damaged(
                &self.path,
                cursor.offset,
                "it ends with other records than were written",
            ));
        }
        Ok(cursor)
    }

    /// Reads from `offset` to the end of the next batch, but no bytes at or after `limit`. Returns no bytes if there is
    /// no valid batch header.
    fn read_batch<'f>(&self, file: &'f mut Reader<'_>, offset: u64, limit: u64) -> Result<&'f [u8], VerifyError> {
        // The block after the last batch may be unreadable, so look there only if no batch starts at `offset`.
        for header_at in [offset, block_up(offset)] {
            let bytes = file.read(offset..limit.min(header_at + BATCH_HEADER_LEN as u64))?;
            if let Some(batch) = Batch::following(self.id, offset, bytes) {
                let end = batch.records_at(offset) + u64::from(batch.len);
                return file.read(offset..limit.min(end));
            }
        }
        Ok(&[])
    }

    fn verify_header(&self, file: &mut Reader<'_>, previous: Option<Cursor>) -> Result<Header, VerifyError> {
        let header = match segment::header(file.read(0..BLOCK as u64)?) {
            HeaderStatus::Header(header) if header.segment_id == self.id => header,
            _ => return Err(damaged(&self.path, 0, "the segment header is missing or corrupt")),
        };
        if file.file_len() < header.segment_len {
            return Err(damaged(&self.path, file.file_len(), direct::TOO_SHORT));
        }
        if previous.is_some_and(|previous| previous != header.prev_cursor()) {
            return Err(damaged(&self.path, 0, "it does not follow the segment before it"));
        }
        Ok(header)
    }
}

/// Verifies every byte of the snapshot at `seq`, which is stored in `target`. The payload is not decoded.
///
/// `on_read` is called with the length of each read, and may sleep. One chunk at a time is held in memory.
///
/// # Errors
/// See [`VerifyError`].
pub fn verify_snapshot(target: &ScrubTarget, seq: u64, on_read: &mut dyn FnMut(u64)) -> Result<(), VerifyError> {
    let to_error = |damage: DamageAt| damaged(&target.path, damage.offset as u64, damage.reason);
    let mut file = target.open(None, on_read)?;
    let len = file.file_len();
    let head = file.read(0..len.min(BLOCK as u64))?.to_vec();
    let tail = file.read(len.saturating_sub(TAIL_LEN_MAX as u64)..len)?;

    let mut scan = ChunkScan::new(&head, tail, len as usize).map_err(to_error)?;
    if scan.seq() != seq {
        return Err(to_error(snapshot::OTHER_SEQ));
    }
    while let Some(range) = scan.next_range() {
        let chunk = file.read(range.start as u64..range.end as u64)?;
        scan.check(chunk).map_err(to_error)?;
    }
    Ok(())
}

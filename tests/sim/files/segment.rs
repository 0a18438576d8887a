//! Reads the batches of one log segment.
//!
//! The batches form a chain that ends at the first missing one. A batch that was written while an earlier one was in
//! flight starts at the next block boundary, and its header has the *gap* since the end of that earlier batch.

use std::ops::Range;

use storage::disk::BLOCK;

use super::layout::{batch, record, segment};
use super::{RecordedEnd, u32_at, u64_at};
use crate::model::Zxid;

/// A log segment that is in use.
#[derive(Clone, Copy)]
pub struct Segment<'a> {
    pub(super) bytes: &'a [u8],
}

/// Identifies a segment among those of all logs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct SegmentId {
    salt: u64,
    index: u64,
}

impl<'a> Segment<'a> {
    /// The offset of the checksum in a segment's header.
    pub const CHECKSUM_AT: usize = segment::CRC;

    /// Returns `None` unless `bytes` start with a segment's header.
    pub fn open(bytes: &'a [u8]) -> Option<Segment<'a>> {
        (bytes.len() >= BLOCK && bytes.starts_with(b"ringklog")).then_some(Segment { bytes })
    }

    /// Returns whether its format allows batches to overlap.
    pub fn allows_overlap(self) -> bool {
        u32_at(self.bytes, segment::VERSION) == segment::VERSION_WITH_GAPS
    }

    /// Returns the position of each batch before the first missing one.
    pub fn batches(self) -> impl Iterator<Item = Range<usize>> {
        std::iter::successors(self.batch_after(BLOCK), move |batch| self.batch_after(batch.end))
    }

    /// Returns the batches that a later one proves to have been durable. Any other may have been in flight at a crash.
    pub fn proven_batches(self) -> Vec<Range<usize>> {
        self.proven_among(self.batches().collect())
    }

    /// Returns the batches whose proof is itself proven, so that no crash can take it away.
    pub fn settled_batches(self) -> Vec<Range<usize>> {
        self.proven_among(self.proven_batches())
    }

    /// Returns the offset of the first whole batch with records that starts on a block after the one at `block_offset`.
    /// It need not belong to the chain.
    pub fn first_records_after(self, block_offset: usize) -> Option<usize> {
        let has_whole_records = |position: &Range<usize>| {
            let bytes = &self.bytes[position.clone()];
            u32_at(bytes, batch::RECORD_COUNT) > 0 && self.is_whole(position)
        };
        let boundaries = (block_offset + BLOCK..self.bytes.len()).step_by(BLOCK);
        let mut batches = boundaries.filter_map(|offset| self.batch_at(offset));
        batches.find(has_whole_records).map(|position| position.start)
    }

    /// Returns whether writing `blocks` at `offset` would add a batch, and not only repeat or wipe some.
    pub fn is_extended_by(self, blocks: &[u8], offset: usize) -> bool {
        let is_new_header = |at: usize| {
            let header = &blocks[at..at + batch::HEADER_LEN];
            let present = self.bytes.get(offset + at..).unwrap_or_default();
            self.owns(header) && !present.starts_with(header)
        };
        let last_start = blocks.len() - batch::HEADER_LEN;
        (0..=last_start).step_by(record::ALIGNMENT).any(is_new_header)
    }

    /// Returns whether its header has the right checksum.
    pub fn has_intact_header(self) -> bool {
        let mut checksum = crc32fast::Hasher::new();
        checksum.update(&self.bytes[segment::VERSION..segment::CRC]);
        checksum.update(&self.bytes[segment::INDEX..segment::HEADER_LEN]);
        checksum.finalize() == u32_at(self.bytes, segment::CRC)
    }

    /// Returns whether its last batch is intact, and says that the log continues in the next segment.
    pub fn is_closed(self) -> bool {
        let Some(position) = self.batches().last() else {
            return false;
        };
        self.is_whole(&position) && u32_at(self.bytes, position.start + batch::FLAGS) & batch::CLOSES_SEGMENT != 0
    }

    /// Returns the offset of the batch with the transaction at `end`, if this segment has it.
    pub fn offset_of(self, end: RecordedEnd) -> Option<usize> {
        if self.id().salt != end.salt || self.previous_zxid() >= end.reached {
            return None;
        }
        let reaches_end = |batch: &Range<usize>| last_zxid_of_batch(&self.bytes[batch.clone()], 0) >= Some(end.reached);
        self.batches().find(reaches_end).map(|batch| batch.start)
    }

    /// Returns the zxid of the last transaction before this segment.
    pub fn previous_zxid(self) -> Zxid {
        u64_at(self.bytes, segment::PREVIOUS_ZXID)
    }

    /// Returns the salt and the index in its header.
    pub(super) fn id(self) -> SegmentId {
        SegmentId {
            salt: u64_at(self.bytes, segment::SALT),
            index: u64_at(self.bytes, segment::INDEX),
        }
    }

    /// Returns the length that its file should have.
    pub(super) fn planned_len(self) -> u64 {
        u64_at(self.bytes, segment::FILE_LEN)
    }

    /// Returns the position of the batch that follows the one which ends at `end`.
    pub(super) fn batch_after(self, end: usize) -> Option<Range<usize>> {
        let starting_at = |start: usize| {
            let position = self.batch_at(start)?;
            let gap = u32_at(self.bytes, start + batch::GAP) as usize;
            (gap == start - end).then_some(position)
        };
        let adjacent = starting_at(end);
        if adjacent.is_some() || !self.allows_overlap() {
            return adjacent;
        }
        starting_at(end.next_multiple_of(BLOCK))
    }

    /// Returns the position of the batch at `offset`, if one of this segment starts there.
    fn batch_at(self, offset: usize) -> Option<Range<usize>> {
        let header = self.bytes.get(offset..offset + batch::HEADER_LEN)?;
        if !self.owns(header) {
            return None;
        }

        let end = offset + batch::HEADER_LEN + u32_at(header, batch::RECORDS_LEN) as usize;
        (end <= self.bytes.len()).then_some(offset..end)
    }

    /// Returns whether `header` is that of a batch of this segment.
    fn owns(self, header: &[u8]) -> bool {
        let owner = SegmentId {
            salt: u64_at(header, batch::SALT),
            index: u64_at(header, batch::SEGMENT_INDEX),
        };
        header.starts_with(b"RKB1") && owner == self.id()
    }

    /// Returns whether the header and the records of a batch have the right checksums.
    fn is_whole(self, position: &Range<usize>) -> bool {
        self.has_intact_batch_header(position) && last_zxid_of_batch(&self.bytes[position.clone()], 0).is_some()
    }

    /// Returns whether the header of the batch at `position` has the right checksum.
    pub(super) fn has_intact_batch_header(self, position: &Range<usize>) -> bool {
        let header = &self.bytes[position.start..];
        let mut checksum = crc32fast::Hasher::new();
        checksum.update(&(position.start as u64).to_le_bytes());
        checksum.update(&header[batch::SALT..batch::HEADER_LEN]);
        checksum.finalize() == u32_at(header, batch::CRC)
    }

    /// Keeps those of `batches` that were durable when one of the others was written.
    fn proven_among(self, mut batches: Vec<Range<usize>>) -> Vec<Range<usize>> {
        let durable_offsets = batches.iter().filter_map(|position| self.durable_offset(position));
        let durable_offset = durable_offsets.max().unwrap_or(0);
        batches.retain(|position| position.end <= durable_offset);
        batches
    }

    /// Returns how much of this segment was durable when a batch was written, if its header records that.
    fn durable_offset(self, position: &Range<usize>) -> Option<usize> {
        let header = &self.bytes[position.start..];
        let is_in_segment = u64_at(header, batch::DURABLE_INDEX) == self.id().index;
        let is_known = is_in_segment && self.has_intact_batch_header(position);
        is_known.then(|| u64_at(header, batch::DURABLE_OFFSET) as usize)
    }
}

/// Returns the last zxid of a batch, or `before` if it is empty. Returns `None` if it is torn.
pub(super) fn last_zxid_of_batch(batch: &[u8], before: Zxid) -> Option<Zxid> {
    let mut records = &batch[batch::HEADER_LEN..];
    let mut chain = u32_at(batch, batch::PREVIOUS_CRC);
    let mut last = before;
    for _ in 0..u32_at(batch, batch::RECORD_COUNT) {
        let header = records.get(..record::HEADER_LEN)?;
        let len = u32_at(header, record::PAYLOAD_LEN) as usize;
        last = u64_at(header, record::ZXID);

        let mut checksum = crc32fast::Hasher::new_with_initial(chain);
        checksum.update(&header[..record::CRC]);
        checksum.update(records.get(record::ZXID..record::HEADER_LEN + len)?);
        chain = checksum.finalize();

        records = records.get(record::HEADER_LEN + len.next_multiple_of(record::ALIGNMENT)..)?;
    }
    (chain == u32_at(batch, batch::LAST_CRC)).then_some(last)
}

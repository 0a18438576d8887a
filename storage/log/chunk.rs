//! A chunk: one batch in memory. Records are encoded directly into the buffer that is written to disk.
//!
//! Writes cover whole blocks, so the buffer starts at a block boundary of the file. The bytes that earlier batches
//! wrote to that block are copied in front of this batch, and are written again with it. They are unchanged, so those
//! batches are intact whether the old or the new write of the block survives a crash.
//!
//! Two writes in flight must not share a block. A batch that overlaps an earlier one therefore moves to the next block.

use std::rc::Rc;

use super::Landmark;
use crate::disk::{BLOCK, DiskFile, block_down, block_up};
use crate::record::{self, BATCH_HEADER_LEN, Batch, Position, SegmentId};
use crate::segment::{BATCHES_AT, Cursor, Header};

/// The initial size of a chunk's buffer, in bytes. It doubles as needed.
const BUFFER_LEN: usize = 32 * 1024;

/// One batch that is waiting to be written to its segment.
pub(super) struct Chunk<F: DiskFile> {
    pub file: Rc<F>,
    pub segment_id: SegmentId,
    pub buffer: F::Buffer,
    /// The file offset of the buffer's first byte; a multiple of [`BLOCK`].
    pub file_offset: u64,
    /// The position of the batch header in the buffer. It is preceded by the earlier bytes of its first block.
    batch_at: usize,
    /// The number of unused bytes between the previous batch and this one.
    gap: u32,
    /// The length of the buffer's filled part.
    used: usize,
    /// The number of records.
    pub count: u32,
    pub flags: u32,
    /// The CRC of the record before this batch.
    pub chain_before: u32,
    /// The CRC of the last record so far.
    pub chain: u32,
    /// The highest seq before this batch.
    prev_seq: u64,
    pub last_seq: u64,
    /// Whether the write also covers the next block, and stores a *witness* there: a copy of this empty batch. The
    /// witness still proves that the preceding records were durable if the block that they share with this batch is
    /// lost.
    pub has_witness: bool,
}

/// How far a batch extends the log.
#[derive(Clone, Copy)]
pub(super) struct Extent {
    pub end: Position,
    /// The highest seq up to `end`.
    pub last_seq: u64,
    pub has_records: bool,
    pub landmark: Landmark,
}

impl<F: DiskFile> Chunk<F> {
    /// Starts an empty batch at the end of the active segment. The first batch of a segment also carries the segment's
    /// `header`. The buffer has room for at least `room_len` bytes of records.
    pub(crate) fn open(active: &Active<F>, header: Option<Header>, room_len: usize) -> Chunk<F> {
        let (file_offset, batch_at) = match header {
            Some(_) => (0, BATCHES_AT as usize),
            None => (block_down(active.cursor.offset), active.tail.len()),
        };

        let needed = batch_at + BATCH_HEADER_LEN + room_len;
        let mut buffer = active.file.buffer(needed.max(BUFFER_LEN).next_multiple_of(BLOCK));
        match header {
            Some(header) => header.encode(buffer.as_mut()),
            None => buffer.as_mut()[..batch_at].copy_from_slice(&active.tail),
        }

        Chunk {
            file: Rc::clone(&active.file),
            segment_id: active.segment_id,
            buffer,
            file_offset,
            batch_at,
            gap: 0,
            used: batch_at + BATCH_HEADER_LEN,
            count: 0,
            flags: 0,
            chain_before: active.cursor.chain,
            chain: active.cursor.chain,
            prev_seq: active.cursor.last_seq,
            last_seq: active.cursor.last_seq,
            has_witness: false,
        }
    }

    /// Starts a batch that gets no records, at the end of a segment whose header is already part of an earlier batch.
    pub(crate) fn open_empty(active: &Active<F>) -> Chunk<F> {
        Chunk::open(active, None, 0)
    }

    /// Makes space for `len` more bytes, at least doubling the buffer if it must grow.
    fn reserve(&mut self, len: usize) {
        let needed = self.used + len;
        let capacity = self.buffer.as_ref().len();
        if needed <= capacity {
            return;
        }
        let mut larger = self.file.buffer(needed.max(2 * capacity).next_multiple_of(BLOCK));
        larger.as_mut()[..self.used].copy_from_slice(&self.buffer.as_ref()[..self.used]);
        self.buffer = larger;
    }

    /// Encodes a record at the end of the batch. `len` is its encoded length.
    pub(crate) fn push(&mut self, seq: u64, parts: &[&[u8]], len: usize) {
        self.reserve(len);
        let room = &mut self.buffer.as_mut()[self.used..self.used + len];
        self.chain = record::encode_record(self.chain, seq, parts, room);
        self.used += len;
        self.count += 1;
        self.last_seq = seq;
    }

    /// Returns the number of bytes between the start of the batch and the next block boundary.
    pub(crate) fn distance_to_block(&self) -> u64 {
        block_up(self.batch_at as u64) - self.batch_at as u64
    }

    /// Moves the batch to the next block boundary, so that its write covers no byte of an earlier batch.
    pub(crate) fn move_to_block(&mut self) {
        let gap = self.distance_to_block();
        self.buffer.as_mut().copy_within(self.batch_at..self.used, 0);
        self.file_offset += self.batch_at as u64 + gap;
        self.used -= self.batch_at;
        self.batch_at = 0;
        self.gap = gap as u32;
    }

    /// Returns the number of unused bytes between the previous batch and this one.
    pub(crate) fn gap(&self) -> u64 {
        self.gap.into()
    }

    /// Returns what the log has to record once the batch is durable. The batch must be sealed.
    pub(crate) fn extent(&self) -> Extent {
        let end = Position {
            index: self.segment_id.index,
            offset: self.end(),
        };
        let start = Position {
            offset: self.start(),
            ..end
        };
        Extent {
            end,
            landmark: Landmark::new(start, &self.buffer.as_ref()[self.batch_at..]),
            last_seq: self.last_seq,
            has_records: self.count > 0,
        }
    }

    /// Returns the file offset at which the batch starts.
    pub(crate) fn start(&self) -> u64 {
        self.file_offset + self.batch_at as u64
    }

    /// Returns the file offset at which the batch ends.
    pub(crate) fn end(&self) -> u64 {
        self.file_offset + self.used as u64
    }

    /// Completes the header and pads the last block. Returns the number of bytes to write, a multiple of [`BLOCK`].
    pub(crate) fn seal(&mut self, durable: Position, committed_seq: u64) -> usize {
        let batch = Batch {
            segment_id: self.segment_id,
            durable,
            len: u32::try_from(self.records_len()).expect("a segment is at most 1 GiB"),
            count: self.count,
            flags: self.flags | record::commit_flags(self.prev_seq, committed_seq),
            chain: self.chain_before,
            end_chain: self.chain,
            gap: self.gap,
        };

        let witness_len = if self.has_witness { BLOCK } else { 0 };
        let len = block_up(self.used as u64) as usize + witness_len;

        let bytes = self.buffer.as_mut();
        batch.encode(self.file_offset + self.batch_at as u64, &mut bytes[self.batch_at..]);
        bytes[self.used..len].fill(0);
        if self.has_witness {
            // Store the witness at the very end of its block, so that a scan never takes it for the next batch. A later
            // batch that enters this block overwrites the whole block, so the witness is gone before the log can reach
            // its offset.
            let witness_at = len - BATCH_HEADER_LEN;
            batch.encode(self.file_offset + witness_at as u64, &mut bytes[witness_at..]);
        }
        len
    }

    /// Returns its encoded records.
    pub(crate) fn records(&self) -> &[u8] {
        &self.buffer.as_ref()[self.batch_at + BATCH_HEADER_LEN..self.used]
    }

    /// Returns the length of its records, in bytes.
    pub(crate) fn records_len(&self) -> usize {
        self.used - self.batch_at - BATCH_HEADER_LEN
    }

    /// Returns the bytes of its last, partial block, which the next batch shares.
    pub(crate) fn tail(&self) -> &[u8] {
        &self.buffer.as_ref()[block_down(self.used as u64) as usize..self.used]
    }
}

/// The segment that is appended to.
pub(crate) struct Active<F: DiskFile> {
    pub file: Rc<F>,
    pub segment_id: SegmentId,
    pub segment_len: u64,
    /// The position after the last appended record, durable or not.
    pub cursor: Cursor,
    /// Whether the segment is closed to further batches.
    pub closed: bool,
    /// The bytes of the log's last, partial block, from the start of that block up to `cursor.offset`. The next chunk
    /// writes them again in front of its batch. They are up to date only while no chunk is open.
    pub tail: Vec<u8>,
}

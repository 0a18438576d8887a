//! A segment is one file of the log. This module defines its name, its header and the scan over its batches. It does no
//! I/O.
//!
//! ```text
//! header, alone in block 0     0 magic "ringklog"    8 version u32    12 crc u32    16 index u64    24 segment_len u64
//!                             32 salt u64    40 prev_seq u64    48 prev_end u64    56 link u32    60 cut u32
//! batches from BATCHES_AT on, each after the previous one at the next multiple of 8, or in version 2 at the next block
//! ```
//!
//! `link` is the CRC of the last record before this segment, `prev_seq` is its seq, and `prev_end` is the end of the
//! previous segment. Each header thus describes how the previous segment must end. A header is written with the
//! segment's first batch, after everything before it is durable. A valid header therefore proves that the previous
//! segment was complete.
//!
//! `cut` is 0 unless this segment follows a truncation. In that case the previous segment is `cut` indices lower and
//! ends at `prev_end`, whatever bytes follow there. The segments in between are not part of the log. A truncation takes
//! effect when this one header is durable, and no index is ever used twice.
//!
//! File names:
//!
//! - `segment.<index>` (16 hex digits) belongs to the log. If its header is empty, it is prepared but unused.
//! - `new.<number>` is being created.
//! - `spare.<number>` was purged and may be reused.
//! - `cut.*` was saved by a repair.

use crate::disk::{BLOCK, DiskMap};
pub use crate::record::fuzz_record;
use crate::record::{self, BATCH_HEADER_LEN, Batch, Position, SegmentId};

const MAGIC: &[u8; 8] = b"ringklog";
const HEADER_LEN: usize = 64;
const ZEROS: [u8; BLOCK] = [0; BLOCK];

/// The offset of the first batch. The header has its own block, so later batches never rewrite it.
pub const BATCHES_AT: u64 = BLOCK as u64;
/// The minimum length of a segment, in bytes. Below it, rolling over would cost more than writing.
pub(crate) const SEGMENT_LEN_MIN: u64 = 64 * 1024;
/// The maximum length of a segment, in bytes. A batch's length must fit into a `u32`.
pub const SEGMENT_LEN_MAX: u64 = 1 << 30;
/// Every batch in flight starts less than this many bytes after the block that holds the durable end of the log. It is
/// part of [`Format::Gapped`], because recovery relies on it.
pub(crate) const WINDOW_LEN: usize = 256 * 1024;

/// The format of a segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Format {
    /// Version 1: each batch directly follows the previous one, and was written after that one was durable.
    #[default]
    Dense,
    /// Version 2: a batch may start at the next block instead, and is then written together with earlier ones.
    /// Ringkeeper 0.3.0 refuses it.
    Gapped,
}

impl Format {
    fn version(self) -> u32 {
        match self {
            Format::Dense => 1,
            Format::Gapped => 2,
        }
    }

    fn of_version(version: u32) -> Option<Format> {
        let all = [Format::Dense, Format::Gapped];
        all.into_iter().find(|format| format.version() == version)
    }
}

/// The offset of the salt in a segment header.
pub(crate) const SALT_AT: u64 = 32;

/// A segment header, which describes the segment and the end of the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// Whether the segment may have gaps.
    pub format: Format,
    /// The log's salt and this segment's index.
    pub segment_id: SegmentId,
    /// Length of the file, in bytes.
    pub segment_len: u64,
    /// The highest seq before this segment.
    pub prev_seq: u64,
    /// The offset at which the previous segment ends, or 0 if there is none.
    pub prev_end: u64,
    /// Crc of the last record before this segment.
    pub link: u32,
    /// After a truncation, the difference between this index and the previous segment's. Otherwise 0, and the previous
    /// index is one lower.
    pub cut: u32,
}

impl Header {
    /// Returns the header of a log's first segment, which has no predecessor.
    pub(crate) fn first(segment_id: SegmentId, segment_len: u64, prev_seq: u64) -> Header {
        Header {
            format: Format::default(),
            segment_id,
            segment_len,
            prev_seq,
            prev_end: 0,
            link: 0,
            cut: 0,
        }
    }

    /// Returns the position at which the previous segment must end.
    pub(crate) fn prev_cursor(&self) -> Cursor {
        Cursor {
            offset: self.prev_end,
            chain: self.link,
            last_seq: self.prev_seq,
        }
    }

    /// Returns the index of the previous segment.
    pub(crate) fn prev_index(&self) -> u64 {
        let distance = if self.cut == 0 { 1 } else { self.cut };
        self.segment_id.index.saturating_sub(u64::from(distance))
    }

    /// Returns the offset at which the previous segment was truncated, if it was.
    pub fn cut_at(&self) -> Option<u64> {
        (self.cut > 0).then_some(self.prev_end)
    }

    /// Writes the header into the first block of a segment.
    pub fn encode(&self, block: &mut [u8]) {
        block[..BLOCK].fill(0);
        block[0..8].copy_from_slice(MAGIC);
        block[8..12].copy_from_slice(&self.format.version().to_le_bytes());
        block[16..24].copy_from_slice(&self.segment_id.index.to_le_bytes());
        block[24..32].copy_from_slice(&self.segment_len.to_le_bytes());
        block[32..40].copy_from_slice(&self.segment_id.salt.to_le_bytes());
        block[40..48].copy_from_slice(&self.prev_seq.to_le_bytes());
        block[48..56].copy_from_slice(&self.prev_end.to_le_bytes());
        block[56..60].copy_from_slice(&self.link.to_le_bytes());
        block[60..64].copy_from_slice(&self.cut.to_le_bytes());
        let crc = header_crc(block);
        block[12..16].copy_from_slice(&crc.to_le_bytes());
    }
}

/// Computes the CRC of the version and of all header fields after the CRC.
fn header_crc(block: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&block[8..12]);
    hasher.update(&block[16..HEADER_LEN]);
    hasher.finalize()
}

/// The result of decoding a segment header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeaderStatus {
    /// A header with a valid CRC.
    Header(Header),
    /// A header with an unknown format version.
    Version(u32),
    /// Only zeros, or less than a block. Either no batch was ever durable here, or the header is lost.
    Empty,
    /// A torn or damaged header.
    Damaged,
    /// The disk cannot read the block, so it is unknown whether it has a header.
    Unreadable,
}

/// Reads the header of a segment file that is mapped.
pub(crate) fn mapped_header(map: &impl DiskMap) -> HeaderStatus {
    let found = header(map);
    if map.lost().is_some() {
        HeaderStatus::Unreadable
    } else {
        found
    }
}

/// Reads the header of a segment file.
pub fn header(bytes: &[u8]) -> HeaderStatus {
    let Some(block) = bytes.get(..BLOCK) else {
        return HeaderStatus::Empty;
    };
    if block.iter().all(|&byte| byte == 0) {
        return HeaderStatus::Empty;
    }
    if &block[0..8] != MAGIC || record::u32_at(block, 12) != header_crc(block) {
        return HeaderStatus::Damaged;
    }
    let version = record::u32_at(block, 8);
    match Format::of_version(version) {
        Some(format) => HeaderStatus::Header(Header {
            format,
            segment_id: SegmentId {
                salt: record::u64_at(block, 32),
                index: record::u64_at(block, 16),
            },
            segment_len: record::u64_at(block, 24),
            prev_seq: record::u64_at(block, 40),
            prev_end: record::u64_at(block, 48),
            link: record::u32_at(block, 56),
            cut: record::u32_at(block, 60),
        }),
        None => HeaderStatus::Version(version),
    }
}

/// The position of a scan in a segment, after a valid batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    /// The offset after the last valid batch, in bytes.
    pub offset: u64,
    /// Crc of the last record.
    pub chain: u32,
    /// The seq of the last record.
    pub last_seq: u64,
}

impl Cursor {
    /// Returns the position before the first batch of the segment with this header.
    pub fn start(header: &Header) -> Cursor {
        Cursor {
            offset: BATCHES_AT,
            chain: header.link,
            last_seq: header.prev_seq,
        }
    }
}

/// What the scan found at its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next<'a> {
    /// A valid batch.
    Batch {
        /// Its header.
        batch: Batch,
        /// Its records.
        records: &'a [u8],
        /// The position after it.
        after: Cursor,
    },
    /// No valid batch header of this segment. Either nothing was written here, or the header is damaged.
    Nothing,
    /// A valid batch header with invalid records.
    Broken {
        /// The offset of the first invalid record.
        bad_offset: u64,
        /// The end of the batch according to its header, limited to the end of the file.
        end: u64,
    },
}

/// Reads the batch after `cursor`. If the segment was truncated at `cut_at`, only the records before that offset are
/// checked and returned.
pub fn next<'a>(segment_id: SegmentId, bytes: &'a [u8], cursor: &Cursor, cut_at: Option<u64>) -> Next<'a> {
    let at = usize::try_from(cursor.offset).expect("offsets within a file that is mapped");
    match bytes.get(at..) {
        Some(rest) => next_in(segment_id, rest, cursor, cut_at),
        None => Next::Nothing,
    }
}

/// Like [`next`], but `rest` holds only the bytes from `cursor` on.
pub(crate) fn next_in<'a>(segment_id: SegmentId, rest: &'a [u8], cursor: &Cursor, cut_at: Option<u64>) -> Next<'a> {
    let Some(batch) = Batch::following(segment_id, cursor.offset, rest) else {
        return Next::Nothing;
    };

    let begin = batch.records_at(cursor.offset);
    let body = &rest[(begin - cursor.offset) as usize..];
    let whole_end = begin + u64::from(batch.len);
    // A truncation point inside the batch ends its records early.
    let end = match cut_at {
        Some(cut_at) => cut_at.clamp(begin, whole_end),
        None => whole_end,
    };
    let Some(records) = body.get(..(end - begin) as usize) else {
        return Next::Broken {
            bad_offset: begin,
            end: cursor.offset + rest.len() as u64,
        };
    };
    if batch.chain != cursor.chain {
        return Next::Broken {
            bad_offset: cursor.offset,
            end,
        };
    }

    let checked = if end == whole_end {
        record::check_records(&batch, records, cursor.last_seq)
    } else {
        record::check_first_records(&batch, records, cursor.last_seq)
    };
    match checked {
        Ok(last) => {
            let after = Cursor {
                offset: end,
                chain: last.chain,
                last_seq: last.last_seq,
            };
            Next::Batch { batch, records, after }
        }
        Err(bad) => Next::Broken {
            bad_offset: begin + bad.offset as u64,
            end,
        },
    }
}

/// What a segment holds after the position at which its scan has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Beyond {
    /// No batch with records, and no proof.
    Nothing,
    /// Batches with records that were in flight when the log ended. The last one ends at this offset.
    Stale { end: u64 },
    /// A batch at this position proves that the log was durable beyond the stop.
    Proof(Position),
}

/// Searches for batches at or after `stop`. `salt` is the log's salt. If it is unknown, any salt matches.
pub(crate) fn beyond(bytes: &[u8], salt: Option<u64>, stop: Position) -> Beyond {
    let mut found = Beyond::Nothing;
    for (offset, batch) in headers_from(bytes, stop.offset) {
        let is_of_segment =
            batch.segment_id.index == stop.index && salt.is_none_or(|salt| salt == batch.segment_id.salt);
        if !is_of_segment {
            continue;
        }
        if batch.durable > stop {
            return Beyond::Proof(Position { offset, ..stop });
        }
        if batch.count > 0 {
            let end = offset + BATCH_HEADER_LEN as u64 + u64::from(batch.len);
            let end = end.min(bytes.len() as u64);
            found = Beyond::Stale { end };
        }
    }
    found
}

/// Searches after `damage` for a batch that proves that the damaged position was durable. `salt` is the log's salt. If
/// it is unknown, any salt matches.
pub(crate) fn proof_of_loss(bytes: &[u8], salt: Option<u64>, damage: Position) -> Option<Position> {
    match beyond(bytes, salt, damage) {
        Beyond::Proof(position) => Some(position),
        Beyond::Nothing | Beyond::Stale { .. } => None,
    }
}

/// Returns the valid batch headers at or after the offset `from`, with their offsets.
///
/// Every multiple of 8 is tried, because damage may have hit the length that leads to the next batch.
fn headers_from(bytes: &[u8], from: u64) -> impl Iterator<Item = (u64, Batch)> {
    let from = usize::try_from(from).expect("offsets within a file that is mapped");
    (from / BLOCK * BLOCK..bytes.len())
        .step_by(BLOCK)
        .map(|block_at| block_at..bytes.len().min(block_at + BLOCK))
        // No header starts in a block of zeros, and most of the range was never written.
        .filter(|block| bytes[block.clone()] != ZEROS[..block.len()])
        .flat_map(|block| block.step_by(record::ALIGN))
        .filter(move |&at| at >= from)
        .filter_map(|at| Batch::decode(at as u64, &bytes[at..]).map(|batch| (at as u64, batch)))
}

/// Returns the file name of the segment with this index.
pub fn name(index: u64) -> String {
    format!("segment.{index:016x}")
}

/// Returns the file name of a purged segment that is kept for reuse.
pub(crate) fn spare_name(number: u64) -> String {
    format!("spare.{number:016x}")
}

/// Returns the file name of a segment that is being created. A leftover one can be removed.
pub(crate) fn new_name(number: u64) -> String {
    format!("new.{number:016x}")
}

/// Returns the index in the name of a segment, or `None` for any other file.
pub fn index_of(name: &str) -> Option<u64> {
    number_after(name, "segment.")
}

/// Returns the number in the name of a spare, or `None` for any other file.
pub(crate) fn spare_number_of(name: &str) -> Option<u64> {
    number_after(name, "spare.")
}

/// Returns the number in the name of a segment that is being created, or `None` for any other file.
pub(crate) fn new_number_of(name: &str) -> Option<u64> {
    number_after(name, "new.")
}

/// Parses the 16 hex digits after `prefix`. Only the exact form that this crate writes is accepted, so that no two
/// names have the same number.
pub(crate) fn number_after(name: &str, prefix: &str) -> Option<u64> {
    let digits = name.strip_prefix(prefix)?;
    let is_lower_hex = digits.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    if digits.len() != 16 || !is_lower_hex {
        return None;
    }
    u64::from_str_radix(digits, 16).ok()
}

/// Fuzz entry point: parses arbitrary bytes as a segment, both unchanged and with corrected CRCs. It must terminate
/// without panicking.
pub fn fuzz_segment(bytes: &[u8]) {
    fuzz_walk(bytes);

    // Put the bytes after a valid segment header, and correct each batch's identity and CRCs, so that the scan gets
    // beyond those checks. The fuzzer still chooses each batch's length, count, flags, gap and durable position.
    let segment_id = SegmentId { salt: 1, index: 1 };
    let mut image = vec![0; BLOCK];
    Header::first(segment_id, bytes.len() as u64, 0).encode(&mut image);
    image.extend_from_slice(bytes);

    let mut at = BLOCK;
    let mut chain = 0;
    while let Some(fields) = image.get(at..at + BATCH_HEADER_LEN) {
        let len = record::u32_at(fields, 48);
        let count = record::u32_at(fields, 52);
        let flags = record::u32_at(fields, 56);
        let gap = record::u32_at(fields, 60);
        let durable = Position {
            index: record::u64_at(fields, 24),
            offset: record::u64_at(fields, 32),
        };

        let begin = at + BATCH_HEADER_LEN;
        let end = image.len().min(begin + len as usize);
        let end_chain = record::fuzz_seal(chain, &mut image[begin..end]);
        let batch = Batch {
            segment_id,
            durable,
            len,
            count,
            flags,
            chain,
            end_chain,
            gap,
        };
        batch.encode(at as u64, &mut image[at..]);
        at = end.next_multiple_of(record::ALIGN);
        if image.get(at) == Some(&0) {
            at = at.next_multiple_of(BLOCK);
        }
        chain = end_chain;
    }
    fuzz_walk(&image);
}

/// Scans a segment as recovery does, and again with each batch truncated after its first record.
fn fuzz_walk(bytes: &[u8]) {
    let HeaderStatus::Header(head) = header(bytes) else {
        proof_of_loss(bytes, None, Position { index: 1, offset: 0 });
        return;
    };
    let mut cursor = Cursor::start(&head);
    let mut truncations = Vec::new();
    while let Next::Batch { batch, records, after } = next(head.segment_id, bytes, &cursor, None) {
        if let Some((_, first)) = record::records(records).next() {
            let cut_at = batch.records_at(cursor.offset) + record::record_len(first.len()) as u64;
            truncations.push((cursor, cut_at));
        }

        let seqs: Vec<u64> = record::records(records).map(|(seq, _)| seq).collect();
        assert!(
            seqs.is_sorted() && seqs.len() == batch.count as usize,
            "checked records are sorted and match the count"
        );
        assert!(after.offset > cursor.offset, "the scan advances");
        cursor = after;
    }

    for (before, cut_at) in truncations {
        let Next::Batch { records, after, .. } = next(head.segment_id, bytes, &before, Some(cut_at)) else {
            panic!("a prefix of a valid batch is valid");
        };
        assert!(
            record::records(records).count() == 1 && after.offset == cut_at,
            "the batch is truncated after its first record"
        );
    }

    let end = Position {
        index: head.segment_id.index,
        offset: cursor.offset,
    };
    proof_of_loss(bytes, Some(head.segment_id.salt), end);
}

#[cfg(test)]
mod tests;

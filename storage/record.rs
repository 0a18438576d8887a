//! The byte format of batches and records. A batch is what one sync made durable; it is recovered completely or not at
//! all.
//!
//! ```text
//! batch   0 magic u32   4 crc u32          8 salt u64          16 segment index u64
//!        24 durable segment index u64     32 durable offset u64
//!           (everything before that position was durable when this batch was written)
//!        40 chain u32 (crc of the record before)    44 end chain u32 (crc of its last record)
//!        48 len u32 (of its records)      52 count u32        56 flags u32
//!        60 gap u32 (unused bytes between the previous batch and this one)
//! record  0 len u32 (of the payload)  4 crc u32  8 seq u64  16 payload, padded with zeros to 8 bytes
//! ```
//!
//! Numbers are little-endian, and a batch starts at a multiple of 8. A batch's CRC covers its offset in the segment and
//! bytes 8..64, so a header is valid only at one offset of one segment of one log.
//!
//! A record's CRC continues the CRC of the previous record, so a record is valid only after its original predecessor.
//! This *chain* detects missing, swapped and recycled records. The header's `end chain` is the CRC of the batch's last
//! record. It ties the header to its records, so a new header cannot claim records that a torn batch left at the same
//! offset.
//!
//! Invariant: no length is trusted before it is checked against the available bytes.

use crate::disk::block_up;

/// `RKB1`, as a little-endian number.
const MAGIC: u32 = u32::from_le_bytes(*b"RKB1");
/// The length of a batch header, in bytes.
pub const BATCH_HEADER_LEN: usize = 64;
/// The length of a record header, in bytes.
pub(crate) const RECORD_HEADER_LEN: usize = 16;
/// The alignment of batches and records, in bytes.
pub const ALIGN: usize = 8;

/// Marks the last batch of a segment. The log continues in the next segment.
pub(crate) const FLAG_CLOSES: u32 = 1;
/// The position of the *commit distance* in the flags. It is 1 if every record before the batch was known to be
/// committed, 1 more for each seq that the commit point was behind, and 0 if that point is unknown or too far behind.
const COMMIT_DISTANCE_SHIFT: u32 = 1;

/// A position in the log: a segment index and an offset. Positions compare in log order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Position {
    /// Index of the segment.
    pub index: u64,
    /// Offset in the segment's file, in bytes.
    pub offset: u64,
}

/// Identifies one segment of one log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentId {
    /// The log's random salt, so that no payload can be crafted to look like a batch.
    pub salt: u64,
    /// The segment's index, so that the old content of a recycled file is not mistaken for new content.
    pub index: u64,
}

/// The fields of a batch header, without its magic and crc.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The segment that the batch belongs to.
    pub segment_id: SegmentId,
    /// Everything before this position was durable when the batch was written.
    pub durable: Position,
    /// Length of the records, in bytes.
    pub len: u32,
    /// Number of records.
    pub count: u32,
    /// [`FLAG_CLOSES`], and the commit distance.
    pub flags: u32,
    /// Crc of the record before this batch.
    pub chain: u32,
    /// Crc of its last record, or `chain` if it has none.
    pub end_chain: u32,
    /// The number of unused bytes before this batch. It is 0 unless the batch was moved to the start of the next block,
    /// because the previous one was still being written.
    pub gap: u32,
}

impl Batch {
    /// Finds the batch of a segment that follows the position `end`. `rest` holds the segment's bytes from there on.
    ///
    /// That batch starts at `end`, or at the next block if it records exactly that gap.
    pub(crate) fn following(segment_id: SegmentId, end: u64, rest: &[u8]) -> Option<Batch> {
        let after_gap = |gap: u64| {
            let batch = Batch::decode(end + gap, rest.get(gap as usize..)?)?;
            (batch.segment_id == segment_id && u64::from(batch.gap) == gap).then_some(batch)
        };
        after_gap(0).or_else(|| after_gap(block_up(end) - end))
    }

    /// Returns the offset of its records, if the previous batch ends at `previous_end`.
    pub(crate) fn records_at(&self, previous_end: u64) -> u64 {
        previous_end + u64::from(self.gap) + BATCH_HEADER_LEN as u64
    }

    /// Returns whether this is the last batch of its segment.
    pub(crate) fn closes_segment(&self) -> bool {
        self.flags & FLAG_CLOSES != 0
    }

    /// Returns the seq up to which records were known to be committed when this batch was written, or 0. `prev_seq` is
    /// the highest seq before the batch.
    pub(crate) fn committed_seq(&self, prev_seq: u64) -> u64 {
        match self.flags >> COMMIT_DISTANCE_SHIFT {
            0 => 0,
            distance => prev_seq.saturating_sub(u64::from(distance - 1)),
        }
    }

    /// Writes the header of a batch that starts at `offset` of its segment.
    pub fn encode(&self, offset: u64, out: &mut [u8]) {
        assert!(offset.is_multiple_of(ALIGN as u64), "batch at {offset}");
        out[0..4].copy_from_slice(&MAGIC.to_le_bytes());
        out[8..16].copy_from_slice(&self.segment_id.salt.to_le_bytes());
        out[16..24].copy_from_slice(&self.segment_id.index.to_le_bytes());
        out[24..32].copy_from_slice(&self.durable.index.to_le_bytes());
        out[32..40].copy_from_slice(&self.durable.offset.to_le_bytes());
        out[40..44].copy_from_slice(&self.chain.to_le_bytes());
        out[44..48].copy_from_slice(&self.end_chain.to_le_bytes());
        out[48..52].copy_from_slice(&self.len.to_le_bytes());
        out[52..56].copy_from_slice(&self.count.to_le_bytes());
        out[56..60].copy_from_slice(&self.flags.to_le_bytes());
        out[60..64].copy_from_slice(&self.gap.to_le_bytes());
        let crc = header_crc(offset, &out[8..BATCH_HEADER_LEN]);
        out[4..8].copy_from_slice(&crc.to_le_bytes());
    }

    /// Decodes the header in `bytes`, which were read at `offset`. Returns `None` if its magic or CRC is invalid for
    /// that offset.
    pub fn decode(offset: u64, bytes: &[u8]) -> Option<Batch> {
        let bytes = bytes.get(..BATCH_HEADER_LEN)?;
        if u32_at(bytes, 0) != MAGIC || u32_at(bytes, 4) != header_crc(offset, &bytes[8..]) {
            return None;
        }
        Some(Batch {
            segment_id: SegmentId {
                salt: u64_at(bytes, 8),
                index: u64_at(bytes, 16),
            },
            durable: Position {
                index: u64_at(bytes, 24),
                offset: u64_at(bytes, 32),
            },
            len: u32_at(bytes, 48),
            count: u32_at(bytes, 52),
            flags: u32_at(bytes, 56),
            chain: u32_at(bytes, 40),
            end_chain: u32_at(bytes, 44),
            gap: u32_at(bytes, 60),
        })
    }
}

/// Returns the flags with which a batch after `prev_seq` records the commit point `committed_seq`.
pub(crate) fn commit_flags(prev_seq: u64, committed_seq: u64) -> u32 {
    if committed_seq == 0 {
        return 0;
    }
    let distance = prev_seq.saturating_sub(committed_seq) + 1;
    match u32::try_from(distance) {
        Ok(distance) if distance <= u32::MAX >> COMMIT_DISTANCE_SHIFT => distance << COMMIT_DISTANCE_SHIFT,
        _ => 0,
    }
}

fn header_crc(offset: u64, rest: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&offset.to_le_bytes());
    hasher.update(rest);
    hasher.finalize()
}

/// Returns the encoded length of a record with a payload of `payload_len` bytes.
pub const fn record_len(payload_len: usize) -> usize {
    RECORD_HEADER_LEN + payload_len.next_multiple_of(ALIGN)
}

/// Encodes a record whose payload is the concatenation of `parts`. Returns its CRC, which the next record continues.
///
/// # Panics
/// If the length of `out` is not [`record_len`].
#[inline]
pub fn encode_record(chain: u32, seq: u64, parts: &[&[u8]], out: &mut [u8]) -> u32 {
    let payload_len: usize = parts.iter().map(|part| part.len()).sum();
    assert_eq!(
        out.len(),
        record_len(payload_len),
        "the output must have the record's length"
    );
    let stored_len = u32::try_from(payload_len).expect("the log refuses longer records");

    // The padding is within the last word. Clearing all of it first takes one store.
    let last_word_at = out.len() - ALIGN;
    out[last_word_at..].fill(0);
    out[0..4].copy_from_slice(&stored_len.to_le_bytes());
    out[8..16].copy_from_slice(&seq.to_le_bytes());

    let mut at = RECORD_HEADER_LEN;
    for part in parts {
        out[at..at + part.len()].copy_from_slice(part);
        at += part.len();
    }

    // With a copy of the length in the CRC's own field, the input of `record_crc` is contiguous, and takes one call.
    out[4..8].copy_from_slice(&stored_len.to_le_bytes());
    let mut hasher = crc32fast::Hasher::new_with_initial(chain);
    hasher.update(&out[4..at]);
    let crc = hasher.finalize();
    out[4..8].copy_from_slice(&crc.to_le_bytes());
    crc
}

fn record_crc(chain: u32, len: &[u8], seq_and_payload: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(chain);
    hasher.update(len);
    hasher.update(seq_and_payload);
    hasher.finalize()
}

/// A record that was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// Its sequence number.
    pub seq: u64,
    /// Its payload.
    pub payload: &'a [u8],
    /// Its crc, which the next record's crc continues.
    pub chain: u32,
}

/// Decodes the record at the start of `bytes`. Returns `None` if it is incomplete, damaged or does not continue
/// `chain`.
pub(crate) fn decode_record(chain: u32, bytes: &[u8]) -> Option<Record<'_>> {
    let header = bytes.get(..RECORD_HEADER_LEN)?;
    let payload_len = u32_at(header, 0) as usize;
    let payload = bytes.get(RECORD_HEADER_LEN..)?.get(..payload_len)?;
    let padding = bytes.get(RECORD_HEADER_LEN + payload_len..record_len(payload_len))?;

    let crc = record_crc(chain, &header[0..4], &bytes[8..RECORD_HEADER_LEN + payload_len]);
    if crc != u32_at(header, 4) || padding.iter().any(|&byte| byte != 0) {
        return None;
    }
    Some(Record {
        seq: u64_at(header, 8),
        payload,
        chain: crc,
    })
}

/// The location of the first invalid record in a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BadRecord {
    /// Offset from the start of the batch's records.
    pub offset: usize,
}

/// The end of a batch's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchEnd {
    /// Crc of the last record, or of the one before the batch if it has none.
    pub chain: u32,
    /// The highest seq, or the one before the batch if it has no records.
    pub last_seq: u64,
}

/// Checks that the records of a batch are intact and chained, have increasing seqs, and match the header's count.
///
/// # Errors
/// The offset of the first invalid record.
pub(crate) fn check_records(batch: &Batch, bytes: &[u8], last_seq: u64) -> Result<BatchEnd, BadRecord> {
    let mut end = BatchEnd {
        chain: batch.chain,
        last_seq,
    };
    let mut at = 0;
    for _ in 0..batch.count {
        (end, at) = check_record(end, bytes, at)?;
    }
    if at == bytes.len() && end.chain == batch.end_chain {
        Ok(end)
    } else {
        Err(BadRecord { offset: at })
    }
}

/// Checks that the records that a truncation has left of a batch are intact and chained, and have increasing seqs. Only
/// the next segment's header can verify where they end.
///
/// # Errors
/// The offset of the first invalid record.
pub(crate) fn check_first_records(batch: &Batch, bytes: &[u8], last_seq: u64) -> Result<BatchEnd, BadRecord> {
    let mut end = BatchEnd {
        chain: batch.chain,
        last_seq,
    };
    let mut at = 0;
    while at < bytes.len() {
        (end, at) = check_record(end, bytes, at)?;
    }
    Ok(end)
}

/// Checks the record at offset `at`, which must follow `before`. Returns its end, and the offset after it.
fn check_record(before: BatchEnd, bytes: &[u8], at: usize) -> Result<(BatchEnd, usize), BadRecord> {
    let bad = BadRecord { offset: at };
    let rest = bytes.get(at..).ok_or(bad)?;
    let record = decode_record(before.chain, rest).ok_or(bad)?;
    if record.seq <= before.last_seq {
        return Err(bad);
    }

    let end = BatchEnd {
        chain: record.chain,
        last_seq: record.seq,
    };
    Ok((end, at + record_len(record.payload.len())))
}

/// Iterates over the records of a batch that has passed [`check_records`].
pub fn records(bytes: &[u8]) -> impl Iterator<Item = (u64, &[u8])> {
    let mut rest = bytes;
    std::iter::from_fn(move || {
        let header = rest.get(..RECORD_HEADER_LEN)?;
        let payload_len = u32_at(header, 0) as usize;
        let payload = rest.get(RECORD_HEADER_LEN..RECORD_HEADER_LEN + payload_len)?;
        rest = rest.get(record_len(payload_len)..)?;
        Some((u64_at(header, 8), payload))
    })
}

/// Recomputes the CRC of each record in `bytes`, whatever length it claims, and returns the last CRC.
pub(crate) fn fuzz_seal(mut chain: u32, mut bytes: &mut [u8]) -> u32 {
    while bytes.len() >= RECORD_HEADER_LEN {
        let payload_len = u32_at(bytes, 0) as usize;
        if bytes.len() < record_len(payload_len) {
            break;
        }
        let (record, rest) = bytes.split_at_mut(record_len(payload_len));
        chain = record_crc(chain, &record[0..4], &record[8..RECORD_HEADER_LEN + payload_len]);
        record[4..8].copy_from_slice(&chain.to_le_bytes());
        bytes = rest;
    }
    chain
}

/// Fuzz entry point: parses arbitrary bytes as records, both unchanged and with corrected CRCs. It must terminate
/// without panicking.
pub fn fuzz_record(bytes: &[u8]) {
    let Some((count, bytes)) = bytes.split_first() else {
        return;
    };
    let mut sealed = bytes.to_vec();
    let end_chain = fuzz_seal(0, &mut sealed);
    let segment_id = SegmentId { salt: 1, index: 1 };
    let len = bytes.len() as u32;
    let count = u32::from(*count);
    let batch = Batch {
        segment_id,
        durable: Position::default(),
        len,
        count,
        flags: 0,
        chain: 0,
        end_chain,
        gap: 0,
    };

    // Any result is acceptable for arbitrary bytes.
    let _ = check_records(&batch, bytes, 0);
    if check_records(&batch, &sealed, 0).is_ok() {
        assert_eq!(
            records(&sealed).count(),
            count as usize,
            "both walks see the same records"
        );
    }
}

/// Reads a little-endian `u32` at `at`.
pub(crate) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

/// Reads a little-endian `u64` at `at`.
pub(crate) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}

#[cfg(test)]
mod tests;

//! Distinguishes a write that a crash has interrupted from damage to a log file.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::Path;

/// Length of the checksum and length fields that precede each entry.
const ENTRY_HEAD_LEN: usize = 12;

/// Length of the checksum field.
const CHECKSUM_LEN: usize = 8;
/// The byte that follows each entry.
const END_MARKER: u8 = b'B';
/// The bytes that the log adds to each transaction: the head and the end marker.
pub(crate) const ENTRY_OVERHEAD: usize = ENTRY_HEAD_LEN + 1;

/// Upper bound on the length of an entry. A longer remainder of a file cannot be a torn write.
const TORN_LEN_MAX: u64 = 128 << 20;

/// Whether the caller can tell how long a log file should be, as it can from a manifest record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExpectedLen {
    Known,
    Unknown,
}

/// Returns whether the bytes from `end` to `len` can be the start of a single entry whose write was interrupted.
///
/// An entry with a damaged length field also appears to extend beyond the file, but complete entries follow it. If the
/// expected length of the file is unknown, the bytes are therefore searched for such entries.
pub(crate) fn is_torn_write(path: &Path, end: u64, len: u64, expected_len: ExpectedLen) -> io::Result<bool> {
    if len - end > TORN_LEN_MAX {
        return Ok(false);
    }
    let mut file = File::open(path)?;
    let mut rest = Vec::new();
    file.seek(SeekFrom::Start(end))?;
    file.take(len - end).read_to_end(&mut rest)?;

    let is_incomplete = rest.len() < ENTRY_HEAD_LEN || entry_end(&rest).is_some_and(|end| end >= rest.len());
    if !is_incomplete {
        return Ok(false);
    }
    match expected_len {
        ExpectedLen::Known => Ok(true),
        ExpectedLen::Unknown => {
            let has_later_entry = (1..rest.len()).any(|start| starts_with_entry(&rest[start..]));
            Ok(!has_later_entry)
        }
    }
}

/// Returns whether `bytes` start with a complete entry. Its checksum is not verified.
fn starts_with_entry(bytes: &[u8]) -> bool {
    entry_end(bytes).is_some_and(|end| bytes.get(end) == Some(&END_MARKER))
}

/// Returns the offset of the end marker, if `bytes` start like an entry: a 32-bit checksum stored in 64 bits, then a
/// length.
fn entry_end(bytes: &[u8]) -> Option<usize> {
    let checksum = u64::from_be_bytes(*bytes.first_chunk()?);
    let len = u32::from_be_bytes(*bytes[CHECKSUM_LEN..].first_chunk()?);
    let is_checksum = (1..=u64::from(u32::MAX)).contains(&checksum);
    if !is_checksum || len == 0 {
        return None;
    }
    Some(ENTRY_HEAD_LEN + len as usize)
}

//! Distinguishes a write that a crash has interrupted from damage to a log file.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::Path;

/// Length of the checksum and length fields that precede each entry.
const ENTRY_HEAD_LEN: usize = 12;

/// Upper bound on the length of an entry. A longer remainder of a file cannot be a torn write.
const TORN_LEN_MAX: u64 = 128 << 20;

/// Returns whether the bytes from `end` to `len` can be the start of a single entry.
///
/// A damaged length field looks the same, except that complete entries follow it. With `is_suspect`, the bytes are
/// searched for such entries. This is needed when no manifest record gives the expected length of the file.
pub fn is_torn_write(path: &Path, end: u64, len: u64, is_suspect: bool) -> io::Result<bool> {
    if len - end > TORN_LEN_MAX {
        return Ok(false);
    }
    let mut file = File::open(path)?;
    let mut rest = Vec::new();
    file.seek(SeekFrom::Start(end))?;
    file.take(len - end).read_to_end(&mut rest)?;
    let is_incomplete = rest.len() < ENTRY_HEAD_LEN || entry_end(&rest).is_some_and(|end| end >= rest.len());
    let is_entry = |bytes: &[u8]| entry_end(bytes).is_some_and(|end| bytes.get(end) == Some(&b'B'));
    Ok(is_incomplete && !(is_suspect && (1..rest.len()).any(|start| is_entry(&rest[start..]))))
}

/// Returns the offset of the end marker, if `bytes` start like an entry: a 32-bit checksum stored in 64 bits, then a
/// length.
fn entry_end(bytes: &[u8]) -> Option<usize> {
    let checksum = u64::from_be_bytes(bytes.get(..8)?.try_into().ok()?);
    let len = u32::from_be_bytes(bytes.get(8..ENTRY_HEAD_LEN)?.try_into().ok()?);
    ((1..=u64::from(u32::MAX)).contains(&checksum) && len > 0).then_some(ENTRY_HEAD_LEN + len as usize)
}

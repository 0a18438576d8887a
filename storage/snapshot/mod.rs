//! Snapshots: one file per state, named after its seq. A snapshot is written while the server runs, and loaded at
//! startup.
//!
//! ```text
//! block 0   0 magic "ringsnap"   8 version u32   12 crc u32   16 seq u64   24 chunk_len u32   28 zero
//! chunk k   at BLOCK + k * chunk_len:   0 crc u32   4 len u32   8 number u32   12 flags u32 (1: the last)   16 payload
//! trailer   at the next block after the last chunk's payload:
//!           0 magic "ringtail"   8 crc u32   12 chain u32   16 payload_len u64   24 chunks u64
//!          32 metadata_len u32   36 metadata
//! footer    the last 16 bytes of the trailer's last block:
//!           0 magic "ringfoot"   8 blocks of the trailer u32   12 crc u32
//! ```
//!
//! Numbers are little-endian. Each chunk's CRC continues that of the previous chunk, and the first continues the
//! header's. `chain` is the last chunk's CRC. Every byte of the file is covered by a CRC or must be zero.
//!
//! A snapshot is written chunk by chunk to `<name>.tmp`, synced and renamed, and then the directory is synced. A file
//! without `.tmp` is therefore complete. It is read through a memory map, and each chunk is verified before it is
//! returned. [`Snapshots`] selects the one to load, and retains the newest ones.

mod read;
mod spool;
mod store;
mod write;

pub(crate) use read::{ChunkScan, DamageAt, OTHER_SEQ, TAIL_LEN_MAX};
pub use read::{SnapshotReader, Trailer, fuzz_snapshot};
pub use spool::SpoolFile;
pub use store::{LoadError, Loaded, Snapshots, remove_durably};
pub use write::SnapshotWriter;

use crate::disk::BLOCK;
use crate::segment::number_after;

const MAGIC: &[u8; 8] = b"ringsnap";
const TRAILER_MAGIC: &[u8; 8] = b"ringtail";
const FOOTER_MAGIC: &[u8; 8] = b"ringfoot";
const VERSION: u32 = 1;
/// The length of a chunk with its header, in bytes. Each write is one chunk, which bounds the delay for other I/O.
pub const CHUNK_LEN: usize = 256 * 1024;
const CHUNK_HEADER_LEN: usize = 16;
const CHUNK_LAST: u32 = 1;
const TRAILER_HEADER_LEN: usize = 36;
const FOOTER_LEN: usize = 16;
/// The most metadata a caller may attach, in bytes.
pub const METADATA_LEN_MAX: usize = 64 * 1024;

const PREFIX: &str = "snapshot.";
const TMP_SUFFIX: &str = ".tmp";

/// Returns the file name of the snapshot at `seq`.
pub fn name(seq: u64) -> String {
    format!("{PREFIX}{seq:016x}")
}

/// Returns the seq in the name of a complete snapshot, or `None` for any other file.
pub fn seq_of(name: &str) -> Option<u64> {
    number_after(name, PREFIX)
}

/// Returns whether this file was left by an interrupted write.
pub(crate) fn is_left_over(name: &str) -> bool {
    name.strip_suffix(TMP_SUFFIX).is_some_and(|name| seq_of(name).is_some())
}

/// Returns the number of blocks of a trailer with this much metadata.
const fn trailer_blocks(metadata_len: usize) -> usize {
    (TRAILER_HEADER_LEN + metadata_len + FOOTER_LEN).div_ceil(BLOCK)
}

/// Computes a chunk's CRC over the rest of its header and its payload, continuing `chain`.
fn chunk_crc(chain: u32, header_rest: &[u8], payload: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(chain);
    hasher.update(header_rest);
    hasher.update(payload);
    hasher.finalize()
}

#[cfg(test)]
mod tests;

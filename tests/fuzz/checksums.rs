//! Recomputes a snapshot file's checksums after a mutation. Without this, a fuzzer would test only the checksum
//! validation.
//!
//! The length fields in the mutated bytes determine which checksums are recomputed. Only checksum fields change;
//! everything else stays as the fuzzer produced it. The storage crate's own writer cannot be used, because it writes
//! only valid files. `fuzz_segment` and `fuzz_record` fix the log's checksums themselves.
//!
//! The layout is that of `storage/snapshot/mod.rs`. If that changes, the only symptom here is lower coverage.

use std::ops::Range;

const BLOCK: usize = 4096;
const CHUNK_LEN: usize = 256 * 1024;
const CHUNK_HEADER_LEN: usize = 16;
const TRAILER_HEADER_LEN: usize = 36;
const FOOTER_LEN: usize = 16;

/// The offset of the header's checksum, and the bytes that it covers.
const HEADER_CRC_AT: usize = 12;
const HEADER_COVERED: Range<usize> = 16..32;
/// The offsets of a chunk's fields. The checksum covers everything after itself.
const CHUNK_CRC_AT: usize = 0;
const CHUNK_PAYLOAD_LEN_AT: usize = 4;
/// The offsets of the trailer's fields. The checksum covers everything after itself.
const TRAILER_CRC_AT: usize = 8;
const TRAILER_CHAIN_AT: usize = 12;
const TRAILER_METADATA_LEN_AT: usize = 32;
/// The offsets of the footer's fields. The checksum covers everything before itself.
const FOOTER_TRAILER_BLOCKS_AT: usize = 8;
const FOOTER_CRC_AT: usize = 12;

/// Returns whether to fix the input that was mutated with `seed`. One in eight keeps its broken checksums, so that
/// those are tested too.
pub fn should_fix(seed: u32) -> bool {
    !seed.is_multiple_of(8)
}

/// Fixes the checksums of a snapshot file's header, chunks, trailer and footer.
pub fn fix_snapshot_file(bytes: &mut [u8]) {
    let Some(header) = bytes.get_mut(..BLOCK) else { return };
    let header_crc = crc(0, &[&header[HEADER_COVERED]]);
    put(header, HEADER_CRC_AT, header_crc);
    if bytes.len() < BLOCK + FOOTER_LEN {
        return;
    }

    let footer_at = bytes.len() - FOOTER_LEN;
    let footer = &mut bytes[footer_at..];
    let footer_crc = crc(0, &[&footer[..FOOTER_CRC_AT]]);
    put(footer, FOOTER_CRC_AT, footer_crc);

    let trailer_len = (u32_at(footer, FOOTER_TRAILER_BLOCKS_AT) as usize).saturating_mul(BLOCK);
    let trailer_at = bytes.len().saturating_sub(trailer_len);
    if (BLOCK..footer_at).contains(&trailer_at) {
        let chain = fix_chunks(&mut bytes[BLOCK..trailer_at], header_crc);
        fix_trailer(&mut bytes[trailer_at..footer_at], chain);
    }
}

/// Fixes the chunks up to the first incomplete one. Each checksum continues `chain`, and the last one is returned.
fn fix_chunks(chunks: &mut [u8], mut chain: u32) -> u32 {
    for chunk in chunks.chunks_mut(CHUNK_LEN) {
        let Some((header, rest)) = chunk.split_at_mut_checked(CHUNK_HEADER_LEN) else {
            break;
        };
        let payload_len = u32_at(header, CHUNK_PAYLOAD_LEN_AT) as usize;
        let Some(payload) = rest.get(..payload_len) else {
            break;
        };
        chain = crc(chain, &[&header[CHUNK_PAYLOAD_LEN_AT..], payload]);
        put(header, CHUNK_CRC_AT, chain);
    }
    chain
}

/// Stores the last checksum of the chunks in the trailer, and fixes the trailer's own.
fn fix_trailer(trailer: &mut [u8], chain: u32) {
    if trailer.len() < TRAILER_HEADER_LEN {
        return;
    }
    put(trailer, TRAILER_CHAIN_AT, chain);
    let metadata_len = u32_at(trailer, TRAILER_METADATA_LEN_AT) as usize;
    if let Some(covered) = trailer.get(TRAILER_CHAIN_AT..TRAILER_HEADER_LEN.saturating_add(metadata_len)) {
        let trailer_crc = crc(0, &[covered]);
        put(trailer, TRAILER_CRC_AT, trailer_crc);
    }
}

fn crc(chain: u32, parts: &[&[u8]]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(chain);
    for part in parts {
        hasher.update(part);
    }
    hasher.finalize()
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

fn put(bytes: &mut [u8], at: usize, value: u32) {
    bytes[at..at + 4].copy_from_slice(&value.to_le_bytes());
}

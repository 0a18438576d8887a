//! Recomputes a snapshot file's checksums after a mutation. Without this, a fuzzer would test only the checksum
//! validation.
//!
//! The length fields in the mutated bytes determine which checksums are recomputed. Only checksum fields change;
//! everything else stays as the fuzzer produced it. The storage crate's own writer cannot be used, because it writes
//! only valid files. `fuzz_segment` and `fuzz_record` fix the log's checksums themselves.
//!
//! The layout is that of `storage/snapshot/mod.rs`. If that changes, the only symptom here is lower coverage.

const BLOCK: usize = 4096;
const CHUNK_LEN: usize = 256 * 1024;
const CHUNK_HEADER_LEN: usize = 16;
const TRAILER_HEADER_LEN: usize = 36;
const FOOTER_LEN: usize = 16;

/// Returns whether to fix the input that was mutated with `seed`. One in eight keeps its broken checksums, so that
/// those are tested too.
pub fn should_fix(seed: u32) -> bool {
    !seed.is_multiple_of(8)
}

/// Fixes the checksums of a snapshot file's header, chunks, trailer and footer.
pub fn fix_snapshot_file(bytes: &mut [u8]) {
    let Some(header) = bytes.get_mut(..BLOCK) else { return };
    put(header, 12, crc(0, &[&header[16..32]]));
    let mut chain = u32_at(header, 12);
    let Some(footer_at) = bytes.len().checked_sub(FOOTER_LEN).filter(|at| *at >= BLOCK) else {
        return;
    };
    let footer = &mut bytes[footer_at..];
    put(footer, 12, crc(0, &[&footer[..12]]));
    let trailer_len = (u32_at(footer, 8) as usize).saturating_mul(BLOCK);
    let Some(trailer_at) = bytes
        .len()
        .checked_sub(trailer_len)
        .filter(|at| (BLOCK..footer_at).contains(at))
    else {
        return;
    };
    for chunk in bytes[BLOCK..trailer_at].chunks_mut(CHUNK_LEN) {
        let Some((header, payload)) = chunk.split_at_mut_checked(CHUNK_HEADER_LEN) else {
            break;
        };
        let Some(payload) = payload.get(..u32_at(header, 4) as usize) else {
            break;
        };
        chain = crc(chain, &[&header[4..], payload]);
        put(header, 0, chain);
    }
    let trailer = &mut bytes[trailer_at..footer_at];
    if trailer.len() >= TRAILER_HEADER_LEN {
        put(trailer, 12, chain);
        let metadata_len = u32_at(trailer, 32) as usize;
        let Some(covered) = trailer.get(12..TRAILER_HEADER_LEN.saturating_add(metadata_len)) else {
            return;
        };
        put(trailer, 8, crc(0, &[covered]));
    }
}

fn crc(chain: u32, parts: &[&[u8]]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(chain);
    for part in parts.iter() {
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

//! Determines whether a server's snapshots and log segments are intact, and whether it keeps too many.
//!
//! It misses damage to the header of a batch, and to the trailer of a snapshot. What it reports is certainly damage.

use storage::MemDisk;
use storage::disk::BLOCK;

use super::{FileReader, Segment, complete_snapshot, last_record, u32_at};
use crate::model::Zxid;

/// `autopurge.snapRetainCount`.
const RETAINED_SNAPSHOTS: usize = 3;
const CHUNK_LEN: usize = 256 << 10;
const CHUNK_HEADER_LEN: usize = 16;

/// What recovery needs to know of a segment.
struct SegmentState {
    previous_zxid: Zxid,
    is_intact: bool,
}

impl FileReader {
    /// Returns the first file that the server should have removed: one of an earlier generation, or a snapshot too many.
    pub fn first_superfluous(&self, disk: &MemDisk, generation: u64) -> Option<String> {
        let paths = disk.paths();
        let names = |generation| paths.iter().filter_map(move |path| self.name_in(path, generation));
        let is_state = |name: &&str| is_snapshot(name) || name.starts_with("segment.");
        let snapshots = names(generation).filter(|name| is_snapshot(name));
        let oldest_snapshot = snapshots
            .clone()
            .min()
            .filter(|_| snapshots.count() > RETAINED_SNAPSHOTS);
        (0..generation)
            .flat_map(names)
            .find(is_state)
            .or(oldest_snapshot)
            .map(str::to_owned)
    }

    /// Returns whether a snapshot of this generation is damaged, or a part of the log that the newest snapshot does not cover.
    pub fn needs_repair(&self, disk: &MemDisk, generation: u64) -> bool {
        let mut newest = 0;
        let mut segments = Vec::new();
        for path in disk.paths() {
            let Some(name) = self.name_in(&path, generation) else {
                continue;
            };
            let bytes = disk.bytes(&path).expect("it was just listed");
            if is_snapshot(name) {
                let Some(zxid) = intact_snapshot(name, &bytes) else {
                    return true;
                };
                newest = newest.max(zxid);
            } else if let Some(segment) = Segment::open(&bytes).filter(|_| name.starts_with("segment.")) {
                let previous_zxid = segment.previous_zxid();
                segments.push(SegmentState {
                    previous_zxid,
                    is_intact: is_intact(segment),
                });
            }
        }
        let Some(first) = segments.iter().rposition(|segment| segment.previous_zxid <= newest) else {
            return false;
        };
        segments[first..].iter().any(|segment| !segment.is_intact)
    }
}

/// Returns whether a file has the name of a complete snapshot.
pub(super) fn is_snapshot(name: &str) -> bool {
    name.starts_with("snapshot.") && !name.ends_with(".tmp")
}

/// Returns the zxid of a snapshot, if its header and its chunks have the right checksums.
pub(super) fn intact_snapshot(name: &str, bytes: &[u8]) -> Option<Zxid> {
    let zxid = complete_snapshot(name, bytes)?;
    let mut chain = crc32fast::hash(bytes.get(16..32)?);
    if chain != u32_at(bytes, 12) {
        return None;
    }
    for chunk in bytes.get(BLOCK..)?.chunks(CHUNK_LEN) {
        let len = u32_at(chunk.get(..CHUNK_HEADER_LEN)?, 4) as usize;
        let mut checksum = crc32fast::Hasher::new_with_initial(chain);
        checksum.update(chunk.get(4..CHUNK_HEADER_LEN + len)?);
        chain = checksum.finalize();
        if chain != u32_at(chunk, 0) {
            return None;
        }
        if u32_at(chunk, 12) == 1 {
            return Some(zxid);
        }
    }
    None
}

/// The last batch may still be on its way to the disk.
fn is_intact(segment: Segment<'_>) -> bool {
    let mut batches: Vec<_> = segment.batches().collect();
    batches.pop();
    segment.0.len() as u64 >= segment.planned_len()
        && batches
            .into_iter()
            .all(|batch| last_record(&segment.0[batch], 0).is_some())
}

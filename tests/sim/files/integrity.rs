//! Determines whether a server's snapshots and log segments are intact, and whether it keeps too many.
//!
//! This module does not detect damage to the header of a batch, or to the trailer of a snapshot. It has no false
//! positives: whatever it reports is damage.

use std::path::PathBuf;

use storage::MemDisk;
use storage::disk::BLOCK;

use super::layout::{chunk, snapshot};
use super::{FileReader, RETAINED_SNAPSHOTS, Segment, complete_snapshot, last_zxid_of_batch, u32_at, zxid_in_name};
use crate::model::Zxid;

/// The state of a server's snapshots and log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Integrity {
    /// No damage was found.
    Intact,
    /// The log has damage or a gap, but only in the part that the newest snapshot covers.
    HasCoveredDamage,
    /// A snapshot is damaged, or the part of the log that a restart reads.
    NeedsRepair,
}

/// What recovery needs to know of a segment.
struct SegmentState {
    previous_zxid: Zxid,
    /// The last zxid in its batches, or `None` if one of them is torn.
    last_zxid: Option<Zxid>,
    is_intact: bool,
}

impl FileReader {
    /// Returns the first file that the server should have removed: a file of an earlier generation, the remains of an
    /// interrupted snapshot that a later one has followed, or the oldest snapshot if there are too many.
    pub fn first_superfluous(&self, disk: &MemDisk, generation: u64) -> Option<String> {
        let paths = disk.paths();
        let names = |generation| {
            paths
                .iter()
                .filter_map(move |path| self.name_in_generation(path, generation))
        };
        let is_state = |name: &&str| is_snapshot(name) || name.starts_with("segment.");
        if let Some(outdated) = (0..generation).flat_map(names).find(is_state) {
            return Some(outdated.to_owned());
        }

        let snapshots: Vec<&str> = names(generation).filter(|name| is_snapshot(name)).collect();
        // The names are ordered like their zxids.
        let is_abandoned = |name: &&str| name.starts_with("snapshot.") && !is_snapshot(name);
        let is_followed = |name: &&str| snapshots.iter().any(|snapshot| snapshot > name);
        if let Some(remains) = names(generation).filter(is_abandoned).find(is_followed) {
            return Some(remains.to_owned());
        }
        if snapshots.len() <= RETAINED_SNAPSHOTS {
            return None;
        }
        snapshots.into_iter().min().map(str::to_owned)
    }

    /// Returns the oldest segment of this generation, if it ends before the oldest snapshot. A purge keeps the segment
    /// with that snapshot's last transaction.
    pub fn superfluous_segment(&self, disk: &MemDisk, generation: u64) -> Option<PathBuf> {
        let mut snapshots = Vec::new();
        let mut segments = Vec::new();
        for path in disk.paths() {
            match self.name_in_generation(&path, generation) {
                Some(name) if is_snapshot(name) => snapshots.extend(zxid_in_name(name)),
                Some(name) if name.starts_with("segment.") => segments.push(path),
                _ => {}
            }
        }

        let oldest_snapshot = snapshots.into_iter().min()?;
        let second = disk.bytes(segments.get(1)?).expect("it was just listed");
        let end_of_first = Segment::open(&second)?.previous_zxid();
        (end_of_first < oldest_snapshot).then(|| segments.swap_remove(0))
    }

    /// Returns the worst damage in the files of this generation.
    pub fn integrity(&self, disk: &MemDisk, generation: u64) -> Integrity {
        let mut newest = 0;
        let mut segments = Vec::new();
        for path in disk.paths() {
            let Some(name) = self.name_in_generation(&path, generation) else {
                continue;
            };
            let bytes = disk.bytes(&path).expect("it was just listed");
            if is_snapshot(name) {
                let Some(zxid) = intact_snapshot(name, &bytes) else {
                    return Integrity::NeedsRepair;
                };
                newest = newest.max(zxid);
            } else if name.starts_with("segment.")
                && let Some(segment) = Segment::open(&bytes)
            {
                segments.push(SegmentState {
                    previous_zxid: segment.previous_zxid(),
                    last_zxid: last_zxid(segment),
                    is_intact: is_intact(segment),
                });
            }
        }

        // Recovery starts with the last segment that begins at or before the newest snapshot.
        match segments.iter().rposition(|segment| segment.previous_zxid <= newest) {
            Some(first) if has_damage(&segments[first..]) => Integrity::NeedsRepair,
            Some(_) if has_damage(&segments) => Integrity::HasCoveredDamage,
            _ => Integrity::Intact,
        }
    }
}

/// Returns whether one of these consecutive segments is damaged, or one is missing between them.
fn has_damage(segments: &[SegmentState]) -> bool {
    let has_gap = |pair: &[SegmentState]| pair[0].last_zxid.is_some_and(|last| last < pair[1].previous_zxid);
    segments.iter().any(|segment| !segment.is_intact) || segments.windows(2).any(has_gap)
}

/// Returns whether a file has the name of a complete snapshot.
pub(super) fn is_snapshot(name: &str) -> bool {
    name.starts_with("snapshot.") && !name.ends_with(".tmp")
}

/// Returns the zxid of a snapshot, if its header and its chunks have the right checksums.
pub(super) fn intact_snapshot(name: &str, bytes: &[u8]) -> Option<Zxid> {
    let zxid = complete_snapshot(name, bytes)?;
    let mut chain = crc32fast::hash(bytes.get(snapshot::CHECKED)?);
    if chain != u32_at(bytes, snapshot::CRC) {
        return None;
    }

    for chunk in bytes.get(BLOCK..)?.chunks(chunk::LEN) {
        let header = chunk.get(..chunk::HEADER_LEN)?;
        let len = u32_at(header, chunk::PAYLOAD_LEN) as usize;
        let mut checksum = crc32fast::Hasher::new_with_initial(chain);
        checksum.update(chunk.get(chunk::PAYLOAD_LEN..chunk::HEADER_LEN + len)?);
        chain = checksum.finalize();

        if chain != u32_at(header, chunk::CRC) {
            return None;
        }
        if u32_at(header, chunk::FLAGS) == chunk::IS_LAST {
            return Some(zxid);
        }
    }
    None
}

/// Returns whether a segment has its full length and no torn batch. Its last batches are exempt, because a crash may
/// have interrupted their writes.
fn is_intact(segment: Segment<'_>) -> bool {
    let has_full_length = segment.bytes.len() as u64 >= segment.planned_len();
    let is_whole = |batch| last_zxid_of_batch(&segment.bytes[batch], 0).is_some();
    has_full_length && segment.proven_batches().into_iter().all(is_whole)
}

/// Returns the last zxid in the batches of a segment, or `None` if one of them is torn.
fn last_zxid(segment: Segment<'_>) -> Option<Zxid> {
    let advance = |last, batch| last_zxid_of_batch(&segment.bytes[batch], last);
    segment.batches().try_fold(segment.previous_zxid(), advance)
}

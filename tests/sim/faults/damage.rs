//! Damage to a server's snapshots, log and epochs.
//!
//! Invariant: a server can detect the damage, or does not need the damaged part. The last batches of a log are
//! therefore only lost with all of it: damage there looks like a write that a crash has interrupted. A member that has
//! never joined an ensemble is spared, because it leaves damage to the operator: its data may exist nowhere else.

use std::path::{Path, PathBuf};

use storage::MemDisk;
use storage::disk::BLOCK;
use support::random::Random;

use crate::files::{self, Segment};

/// The number of batches at the end of a log that are spared. The last one may be torn, and then proves nothing.
const TAIL_BATCHES: usize = 2;
/// The number of batches before those among which one is damaged.
const RECENT_BATCHES: usize = 20;
/// The number of segments at the end of a log that may hold its last batch. The very last one can still be empty.
const TAIL_SEGMENTS: usize = 2;

/// One in this many damaged bytes may be padding.
const ANY_BYTE_PERIOD: u32 = 5;

/// A kind of damage. A `u16` selects one of the files or batches that exist at the time, and a `u32` selects a byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Damage {
    /// A byte of a snapshot or segment changes.
    WrongByte(u16, u32),
    /// A byte changes in one of the newest batches of the log.
    WrongRecentByte(u16, u32),
    /// A byte changes in the segment before the newest one.
    WrongEarlierByte(u32),
    /// A byte changes in one slot of the epochs: the second if this is true, and otherwise the first.
    WrongSlot(bool),
    /// A byte changes in the newest snapshot, if an older one can replace it.
    WrongNewestSnapshot(u32),
    /// A byte changes in every snapshot.
    WrongSnapshots(u32),
    /// A snapshot or segment loses its second half.
    ShortenedFile(u16),
    /// The segment before the newest one loses its last block.
    ShortenedRecentSegment,
    /// A snapshot or segment is deleted.
    DeletedFile(u16),
    /// The segment before the newest one is deleted.
    DeletedRecentSegment,
    /// All segments are deleted.
    DeletedLog,
}

impl Damage {
    /// Draws damage that a running server must survive, or any damage if the server `is_down`.
    pub fn draw(random: &mut Random, is_down: bool) -> Damage {
        let deleted_log_weight = if is_down { 1 } else { 0 };
        match random.weighted(&[6, 2, 1, 2, 1, deleted_log_weight]) {
            0 => Damage::draw_scrubbable(random),
            1 => Damage::DeletedFile(random.bits() as u16),
            2 => Damage::DeletedRecentSegment,
            3 => Damage::WrongSnapshots(random.bits() as u32),
            4 => Damage::ShortenedFile(random.bits() as u16),
            _ => Damage::DeletedLog,
        }
    }

    /// Draws damage that the scrubber finds.
    pub fn draw_scrubbable(random: &mut Random) -> Damage {
        let choice = random.bits() as u16;
        let offset = random.bits() as u32;
        match random.below(8) {
            0 | 1 => Damage::WrongByte(choice, offset),
            2 | 3 => Damage::WrongRecentByte(choice, offset),
            4 | 5 => Damage::WrongEarlierByte(offset),
            6 => Damage::ShortenedRecentSegment,
            _ => Damage::WrongSnapshots(offset),
        }
    }

    /// Draws damage despite which a server that is down recovers all its data.
    pub fn draw_harmless(random: &mut Random) -> Damage {
        if random.chance(30) {
            Damage::WrongSlot(random.chance(50))
        } else {
            Damage::WrongNewestSnapshot(random.bits() as u32)
        }
    }

    /// Returns whether a server that is down recovers all its data despite this damage.
    pub fn is_harmless(self) -> bool {
        matches!(self, Damage::WrongSlot(_) | Damage::WrongNewestSnapshot(_))
    }

    /// Damages `disk`, in another way if it has no such file. Returns the files that were changed or deleted.
    pub fn apply_or_substitute(self, disk: &MemDisk, random: &mut Random) -> Vec<PathBuf> {
        let changed = self.apply(disk);
        if !changed.is_empty() {
            return changed;
        }

        let substitute = if self.is_harmless() {
            Damage::WrongSlot(random.chance(50))
        } else {
            Damage::WrongRecentByte(random.bits() as u16, random.bits() as u32)
        };
        substitute.apply(disk)
    }

    /// Damages `disk`. Returns the files that were changed or deleted, of which there may be none.
    pub fn apply(self, disk: &MemDisk) -> Vec<PathBuf> {
        if !has_adopted_epoch(disk) {
            return Vec::new();
        }

        match self {
            Damage::DeletedLog => delete(disk, files_named(disk, "segment")),
            Damage::DeletedFile(file) => delete(disk, old_file(disk, file)),
            Damage::DeletedRecentSegment => delete(disk, recent_segment(disk)),
            Damage::ShortenedFile(file) => shorten(disk, old_file(disk, file), |len| len / 2),
            Damage::ShortenedRecentSegment => shorten(disk, recent_segment(disk), |len| len - BLOCK),
            Damage::WrongSnapshots(offset) => flip_in_each(disk, files_named(disk, "snapshot"), offset),
            Damage::WrongByte(file, offset) => flip_in_each(disk, old_file(disk, file), offset),
            Damage::WrongEarlierByte(offset) => flip_in_each(disk, recent_segment(disk), offset),
            Damage::WrongNewestSnapshot(offset) => flip_in_each(disk, redundant_snapshot(disk), offset),
            Damage::WrongRecentByte(batch, offset) => flip_at(disk, recent_byte(disk, batch, offset)),
            Damage::WrongSlot(is_second) => flip_at(disk, redundant_slot(disk, is_second)),
        }
    }
}

/// Returns whether the member with this disk has ever joined an ensemble.
pub fn has_adopted_epoch(disk: &MemDisk) -> bool {
    let read = |path: PathBuf| files::read_epochs(&disk.bytes(&path)?);
    files_named(disk, "epochs")
        .into_iter()
        .filter_map(read)
        .any(|epochs| epochs.current > 0)
}

/// Selects a byte of a file. Much of a file is padding, so that is usually the next one which is not zero.
fn select_byte(disk: &MemDisk, path: &Path, choice: u32) -> usize {
    let bytes = disk.bytes(path).expect("the file was just listed");
    let offset = choice as usize % bytes.len();
    if choice.is_multiple_of(ANY_BYTE_PERIOD) {
        return offset;
    }

    let padding_len = bytes[offset..].iter().position(|byte| *byte != 0);
    offset + padding_len.unwrap_or(0)
}

/// Changes the byte that `choice` selects in each file, and returns the files.
fn flip_in_each(disk: &MemDisk, paths: impl IntoIterator<Item = PathBuf>, choice: u32) -> Vec<PathBuf> {
    let paths = Vec::from_iter(paths);
    for path in &paths {
        flip(disk, path, select_byte(disk, path, choice));
    }
    paths
}

/// Changes the byte at this path and offset, if there is one, and returns its file.
fn flip_at(disk: &MemDisk, byte: Option<(PathBuf, usize)>) -> Vec<PathBuf> {
    let Some((path, offset)) = byte else {
        return Vec::new();
    };
    flip(disk, &path, offset);
    vec![path]
}

fn flip(disk: &MemDisk, path: &Path, offset: usize) {
    disk.corrupt(path, |bytes| bytes[offset] ^= 0x55);
}

fn shorten(disk: &MemDisk, path: Option<PathBuf>, new_len: impl Fn(usize) -> usize) -> Vec<PathBuf> {
    if let Some(path) = &path {
        disk.corrupt(path, |bytes| bytes.truncate(new_len(bytes.len())));
    }
    Vec::from_iter(path)
}

fn delete(disk: &MemDisk, paths: impl IntoIterator<Item = PathBuf>) -> Vec<PathBuf> {
    let paths = Vec::from_iter(paths);
    for path in &paths {
        disk.remove_unrecorded(path);
    }
    paths
}

/// Selects a snapshot, or a segment that cannot hold the end of its log.
fn old_file(disk: &MemDisk, choice: u16) -> Option<PathBuf> {
    let segments = files_named(disk, "segment");
    let logs = segments.chunk_by(|one, other| one.parent() == other.parent());
    let old = logs.flat_map(|log| &log[..log.len().saturating_sub(TAIL_SEGMENTS)]);
    let candidates: Vec<PathBuf> = old.cloned().chain(files_named(disk, "snapshot")).collect();
    candidates.get(usize::from(choice) % candidates.len().max(1)).cloned()
}

/// Selects the last but one of the segments in use, if the last one has enough batches to prove that it was durable.
fn recent_segment(disk: &MemDisk) -> Option<PathBuf> {
    let with_batches = |path: PathBuf| {
        let batches = Segment::open(&disk.bytes(&path)?)?.batches().count();
        Some((path, batches))
    };
    let mut in_use = files_named(disk, "segment").into_iter().rev().filter_map(with_batches);
    let (_, newest_batches) = in_use.next()?;
    if newest_batches <= TAIL_BATCHES {
        return None;
    }

    let (previous, _) = in_use.next()?;
    Some(previous)
}

/// Selects the newest snapshot, if its directory has an older one. The log is kept from the oldest one on.
fn redundant_snapshot(disk: &MemDisk) -> Option<PathBuf> {
    match &files_named(disk, "snapshot")[..] {
        [first, .., newest] if first.parent() == newest.parent() => Some(newest.clone()),
        _ => None,
    }
}

/// Selects a byte of a batch in the newest segment that is in use.
fn recent_byte(disk: &MemDisk, batch_choice: u16, offset: u32) -> Option<(PathBuf, usize)> {
    let with_batches = |path: PathBuf| {
        let bytes = disk.bytes(&path)?;
        let batches: Vec<_> = Segment::open(&bytes)?.batches().collect();
        Some((path, batches))
    };
    let (path, batches) = files_named(disk, "segment").into_iter().rev().find_map(with_batches)?;

    let candidates = &batches[..batches.len().saturating_sub(TAIL_BATCHES)];
    // Only recent batches are not covered by a snapshot.
    let age = usize::from(batch_choice) % candidates.len().clamp(1, RECENT_BATCHES);
    let batch = candidates.iter().rev().nth(age)?;
    Some((path, batch.start + offset as usize % batch.len()))
}

/// Selects a byte of the value in one slot of the epochs, if the other slot has the same value.
fn redundant_slot(disk: &MemDisk, is_second: bool) -> Option<(PathBuf, usize)> {
    let path = files_named(disk, "epochs")
        .into_iter()
        .find(|path| path.extension().is_none())?;
    let bytes = disk.bytes(&path)?;
    let (first, second) = bytes.split_at_checked(BLOCK)?;
    let is_redundant = files::read_epochs(first)? == files::read_epochs(second)?;
    let slot_start = if is_second { BLOCK } else { 0 };
    is_redundant.then_some((path, slot_start + files::SLOT_VALUE_AT + 1))
}

/// Returns the files that are named `<stem>.<number>`, in order, except for those that a member has set aside.
fn files_named(disk: &MemDisk, stem: &str) -> Vec<PathBuf> {
    let is_in_use = |path: &Path| !path.iter().any(|part| part == "damaged" || part == "history-empty");
    let mut paths = disk.paths();
    paths.retain(|path| path.file_stem() == Some(stem.as_ref()) && is_in_use(path));
    paths
}

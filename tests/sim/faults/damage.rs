//! Damage to a server's snapshots, log and epochs.
//!
//! Invariant: a server can detect the damage, or does not need the damaged part. Damage to the last batches of a log
//! looks like a write that a crash has interrupted, so these batches are lost only together with their file, with
//! the end of that file, or with the transaction that `identity` records. Single bytes change only in
//! [settled](Segment::settled_batches) batches. Without overlapping writes, those are all but the last two.
//!
//! A member that has never joined an ensemble is not damaged. Its data may exist nowhere else, so it would exit and
//! leave the repair to the operator.

use std::path::{Path, PathBuf};

use storage::disk::{BLOCK, OpenMode};
use storage::mem::block_on;
use storage::{Disk, MemDisk, Strategy, snapshot};
use support::random::Random;

use crate::choice::pick_weighted;
use crate::files::{self, Segment};

/// [`Damage::WrongRecentByte`] hits one of this many of the newest settled batches.
const RECENT_BATCHES: usize = 20;
/// The number of segments at the end of a log that may hold its last batch. The very last one can still be empty.
const TAIL_SEGMENTS: usize = 2;

/// In one of this many cases, damage hits the selected byte even if that byte is padding.
const ANY_BYTE_PERIOD: u32 = 5;

/// What is added to a damaged byte. With inverted bits instead, a second fault in the same byte would repair it.
const BYTE_ERROR: u8 = 0x55;

/// A kind of damage.
///
/// Damage is planned before any file exists. Each `*_choice` is therefore a random number, which is later reduced to
/// one of the files, batches or bytes on the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Damage {
    /// A byte of a snapshot or segment changes.
    WrongByte {
        /// Selects the file.
        file_choice: u16,
        /// Selects the byte in that file.
        byte_choice: u32,
    },
    /// A byte changes in one of the newest batches of the log.
    WrongRecentByte {
        /// Selects the batch.
        batch_choice: u16,
        /// Selects the byte in that batch.
        byte_choice: u32,
    },
    /// A byte changes in the segment before the newest one.
    WrongEarlierByte {
        /// Selects the byte.
        byte_choice: u32,
    },
    /// The checksum in the header of the newest segment changes, if its batches prove that it was in use.
    WrongLastHeader,
    /// A byte changes in one slot of the epochs.
    WrongSlot(Slot),
    /// A byte changes in the newest snapshot, if an older one can replace it.
    WrongNewestSnapshot {
        /// Selects the byte.
        byte_choice: u32,
    },
    /// A byte changes in every snapshot.
    WrongSnapshots {
        /// Selects the byte in each snapshot.
        byte_choice: u32,
    },
    /// A snapshot or segment loses its second half.
    ShortenedFile {
        /// Selects the file.
        file_choice: u16,
    },
    /// The segment before the newest one loses its last block.
    ShortenedRecentSegment,
    /// The newest segment in use loses the second half of its batches, and everything after them.
    ShortenedLastSegment,
    /// The newest segment in use has only zeros from the transaction on that `identity` records as its end. What
    /// remains is a valid, shorter log.
    ErasedEnd,
    /// A snapshot or segment is deleted.
    DeletedFile {
        /// Selects the file.
        file_choice: u16,
    },
    /// The segment before the newest one is deleted.
    DeletedRecentSegment,
    /// The newest segment in use is deleted, if the one before it shows that it has existed.
    DeletedLastSegment,
    /// All segments are deleted.
    DeletedLog,
    /// The newest segment in use has zeros instead of its newest settled batches. That remains of an older copy once
    /// the server has written the last block again.
    OlderCopy {
        /// Selects the first batch that is lost.
        batch_choice: u16,
    },
    /// A file appears that has the name of a newer snapshot, and the contents of the newest one.
    ForeignSnapshot,
}

/// One of the two blocks in which a member stores its epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Slot {
    /// The first block of the file.
    First,
    /// The second block of the file.
    Second,
}

impl Slot {
    fn draw(random: &mut Random) -> Slot {
        if random.chance(50) { Slot::Second } else { Slot::First }
    }

    /// Returns the offset of the slot in its file.
    fn offset(self) -> usize {
        match self {
            Slot::First => 0,
            Slot::Second => BLOCK,
        }
    }
}

/// What [`Damage::draw`] decides first, before it draws the details.
#[derive(Clone, Copy)]
enum Kind {
    Scrubbable,
    DeletedFile,
    WrongSnapshots,
    WrongLastHeader,
    ShortenedFile,
    ShortenedLastSegment,
    ErasedEnd,
    DeletedLastSegment,
    DeletedLog,
    OlderCopy,
    ForeignSnapshot,
}

impl Damage {
    /// Draws damage that a running server must survive, or any damage if the server `is_down`.
    pub fn draw(random: &mut Random, is_down: bool) -> Damage {
        let down_weight = if is_down { 1 } else { 0 };
        let running_weight = 1 - down_weight;
        let kinds = [
            (Kind::Scrubbable, 7),
            (Kind::DeletedFile, 2),
            (Kind::WrongSnapshots, 2),
            (Kind::WrongLastHeader, 4 * down_weight),
            (Kind::ShortenedFile, 1),
            (Kind::ShortenedLastSegment, 4 * down_weight),
            (Kind::ErasedEnd, 6 * down_weight),
            (Kind::DeletedLastSegment, 4 * down_weight),
            (Kind::DeletedLog, 2 * down_weight),
            (Kind::OlderCopy, 4 * running_weight),
            (Kind::ForeignSnapshot, 2 * running_weight),
        ];

        match pick_weighted(random, kinds) {
            Kind::Scrubbable => Damage::draw_scrubbable(random),
            Kind::DeletedFile => Damage::DeletedFile {
                file_choice: random.bits() as u16,
            },
            Kind::WrongSnapshots => Damage::WrongSnapshots {
                byte_choice: random.bits() as u32,
            },
            Kind::WrongLastHeader => Damage::WrongLastHeader,
            Kind::ShortenedFile => Damage::ShortenedFile {
                file_choice: random.bits() as u16,
            },
            Kind::ShortenedLastSegment => Damage::ShortenedLastSegment,
            Kind::ErasedEnd => Damage::ErasedEnd,
            Kind::DeletedLastSegment => Damage::DeletedLastSegment,
            Kind::DeletedLog => Damage::DeletedLog,
            Kind::OlderCopy => Damage::OlderCopy {
                batch_choice: random.bits() as u16,
            },
            Kind::ForeignSnapshot => Damage::ForeignSnapshot,
        }
    }

    /// Draws any damage, including those that only a stopped server can suffer.
    pub fn draw_for_stopped_server(random: &mut Random) -> Damage {
        Damage::draw(random, true)
    }

    /// Draws damage that the scrubber finds.
    pub fn draw_scrubbable(random: &mut Random) -> Damage {
        let file_or_batch_choice = random.bits() as u16;
        let byte_choice = random.bits() as u32;
        // Of eleven cases, the first three kinds get two each, and the last kind three.
        match random.below(11) {
            0 | 1 => Damage::WrongByte {
                file_choice: file_or_batch_choice,
                byte_choice,
            },
            2 | 3 => Damage::WrongRecentByte {
                batch_choice: file_or_batch_choice,
                byte_choice,
            },
            4 | 5 => Damage::WrongEarlierByte { byte_choice },
            6 => Damage::ShortenedRecentSegment,
            7 => Damage::DeletedRecentSegment,
            _ => Damage::WrongSnapshots { byte_choice },
        }
    }

    /// Draws damage to a snapshot and to the epochs. Together, they are still [harmless](Damage::is_harmless).
    pub fn draw_harmless(random: &mut Random) -> [Damage; 2] {
        let byte_choice = random.bits() as u32;
        let slot = Slot::draw(random);
        [Damage::WrongNewestSnapshot { byte_choice }, Damage::WrongSlot(slot)]
    }

    /// Returns whether the damage hits only redundant data, so that the server's next start recovers everything.
    pub fn is_harmless(self) -> bool {
        matches!(self, Damage::WrongSlot(_) | Damage::WrongNewestSnapshot { .. })
    }

    /// Damages `disk`. If the disk has no suitable file, other damage is drawn instead. Returns the files that were
    /// changed or deleted.
    pub fn apply_or_substitute(self, disk: &MemDisk, random: &mut Random) -> Vec<PathBuf> {
        let changed = self.apply(disk);
        if !changed.is_empty() {
            return changed;
        }

        let substitute = if self.is_harmless() {
            Damage::WrongSlot(Slot::draw(random))
        } else {
            Damage::WrongRecentByte {
                batch_choice: random.bits() as u16,
                byte_choice: random.bits() as u32,
            }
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
            Damage::DeletedFile { file_choice } => delete(disk, old_file(disk, file_choice)),
            Damage::DeletedRecentSegment => delete(disk, recent_segment(disk)),
            Damage::DeletedLastSegment => delete(disk, successor_of_closed_segment(disk)),
            Damage::ShortenedFile { file_choice } => shorten(disk, old_file(disk, file_choice), |len| len / 2),
            Damage::ShortenedRecentSegment => shorten(disk, recent_segment(disk), |len| len - BLOCK),
            Damage::ShortenedLastSegment => shorten_last_segment(disk),
            Damage::ErasedEnd => erase_end(disk),
            Damage::OlderCopy { batch_choice } => erase_settled_batches(disk, batch_choice),
            Damage::ForeignSnapshot => add_snapshot(disk),
            Damage::WrongSnapshots { byte_choice } => flip_in_each(disk, files_named(disk, "snapshot"), byte_choice),
            Damage::WrongByte {
                file_choice,
                byte_choice,
            } => flip_in_each(disk, old_file(disk, file_choice), byte_choice),
            Damage::WrongEarlierByte { byte_choice } => flip_in_each(disk, recent_segment(disk), byte_choice),
            Damage::WrongNewestSnapshot { byte_choice } => flip_in_each(disk, redundant_snapshot(disk), byte_choice),
            Damage::WrongRecentByte {
                batch_choice,
                byte_choice,
            } => flip_at(disk, recent_byte(disk, batch_choice, byte_choice)),
            Damage::WrongLastHeader => flip_at(disk, last_header_checksum(disk)),
            Damage::WrongSlot(slot) => flip_at(disk, redundant_slot(disk, slot)),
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

/// Returns the offset of the byte that `choice` selects in a file. Much of a file is padding, so the offset usually
/// moves on to the next byte that is not zero.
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
    disk.corrupt(path, |bytes| bytes[offset] = bytes[offset].wrapping_add(BYTE_ERROR));
}

fn shorten(disk: &MemDisk, path: Option<PathBuf>, new_len: impl Fn(usize) -> usize) -> Vec<PathBuf> {
    if let Some(path) = &path {
        disk.corrupt(path, |bytes| bytes.truncate(new_len(bytes.len())));
    }
    Vec::from_iter(path)
}

fn shorten_last_segment(disk: &MemDisk) -> Vec<PathBuf> {
    let Some((path, batches)) = read_last_segment(disk, |segment| Vec::from_iter(segment.batches())) else {
        return Vec::new();
    };
    let Some(middle) = batches.get(batches.len() / 2) else {
        return Vec::new();
    };
    shorten(disk, Some(path), |_| middle.start)
}

fn erase_end(disk: &MemDisk) -> Vec<PathBuf> {
    let Some((path, offset)) = recorded_batch(disk) else {
        return Vec::new();
    };
    disk.corrupt(&path, |bytes| bytes[offset..].fill(0));
    vec![path]
}

fn erase_settled_batches(disk: &MemDisk, batch_choice: u16) -> Vec<PathBuf> {
    let Some((path, settled)) = read_last_segment(disk, |segment| segment.settled_batches()) else {
        return Vec::new();
    };
    let Some(last) = settled.last() else { return Vec::new() };
    let first = &settled[usize::from(batch_choice) % settled.len()];
    disk.corrupt(&path, |bytes| bytes[first.start..last.end].fill(0));
    vec![path]
}

fn add_snapshot(disk: &MemDisk) -> Vec<PathBuf> {
    let with_seq = |path: PathBuf| Some((snapshot::seq_of(path.file_name()?.to_str()?)?, path));
    let Some((seq, newest)) = files_named(disk, "snapshot")
        .into_iter()
        .filter_map(with_seq)
        .next_back()
    else {
        return Vec::new();
    };
    let path = newest.with_file_name(snapshot::name(seq + 1));
    let contents = disk.bytes(&newest).expect("the file was just listed");
    // The disk may be full, or have another fault.
    if block_on(disk.open(&path, OpenMode::Fresh, Strategy::Buffered)).is_err() {
        return Vec::new();
    }
    disk.corrupt(&path, |bytes| *bytes = contents);
    vec![path]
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

    if candidates.is_empty() {
        return None;
    }
    Some(candidates[usize::from(choice) % candidates.len()].clone())
}

/// Selects the segment before the newest one in use. The newest one must have a settled batch, which proves that its
/// predecessor was durable.
fn recent_segment(disk: &MemDisk) -> Option<PathBuf> {
    let with_batches = |path: PathBuf| {
        let settled = Segment::open(&disk.bytes(&path)?)?.settled_batches();
        Some((path, settled))
    };
    let mut in_use = files_named(disk, "segment").into_iter().rev().filter_map(with_batches);
    let (_, newest_settled) = in_use.next()?;
    if newest_settled.is_empty() {
        return None;
    }

    let (previous, _) = in_use.next()?;
    Some(previous)
}

/// Selects the newest segment in use, if the one before it ends with the flag that the log continues.
fn successor_of_closed_segment(disk: &MemDisk) -> Option<PathBuf> {
    let (newest, ()) = read_last_segment(disk, |_| ())?;
    let is_earlier = |path: &PathBuf| path.parent() == newest.parent() && *path < newest;
    let previous = files_named(disk, "segment").into_iter().rfind(is_earlier)?;
    let bytes = disk.bytes(&previous)?;
    Segment::open(&bytes)?.is_closed().then_some(newest)
}

/// Selects the newest snapshot, if its directory has an older one. The older one can replace it, because the log is
/// kept from the oldest snapshot on.
fn redundant_snapshot(disk: &MemDisk) -> Option<PathBuf> {
    match &files_named(disk, "snapshot")[..] {
        [first, .., newest] if first.parent() == newest.parent() => Some(newest.clone()),
        _ => None,
    }
}

/// Returns the newest segment that is in use, and what `read` finds in it.
///
/// It returns nothing if the header of that segment is damaged. The batches are then the only proof of that damage.
fn read_last_segment<T>(disk: &MemDisk, read: impl FnOnce(Segment<'_>) -> T) -> Option<(PathBuf, T)> {
    for path in files_named(disk, "segment").into_iter().rev() {
        let bytes = disk.bytes(&path).expect("the file was just listed");
        if let Some(segment) = Segment::open(&bytes) {
            return segment.has_intact_header().then(|| (path, read(segment)));
        }
    }
    None
}

/// Selects a byte of a batch in the newest segment that is in use.
fn recent_byte(disk: &MemDisk, batch_choice: u16, byte_choice: u32) -> Option<(PathBuf, usize)> {
    let (path, candidates) = read_last_segment(disk, |segment| segment.settled_batches())?;
    if candidates.is_empty() {
        return None;
    }

    // A snapshot may cover the older batches, and recovery would then not read them.
    let recent_count = candidates.len().min(RECENT_BATCHES);
    let age = usize::from(batch_choice) % recent_count;
    let batch = candidates.iter().rev().nth(age)?;
    Some((path, batch.start + byte_choice as usize % batch.len()))
}

/// Selects the start of the batch that `identity` records as the end of the log, if it is in the newest segment.
fn recorded_batch(disk: &MemDisk) -> Option<(PathBuf, usize)> {
    let identity = disk.bytes(&register_named(disk, "identity")?)?;
    let end = files::read_recorded_end(&identity)?;
    let (path, offset) = read_last_segment(disk, |segment| segment.offset_of(end))?;
    Some((path, offset?))
}

/// Selects the checksum in the header of the newest segment that is in use. That segment must have a settled batch,
/// which proves that its header was durable.
fn last_header_checksum(disk: &MemDisk) -> Option<(PathBuf, usize)> {
    let (path, settled) = read_last_segment(disk, |segment| segment.settled_batches())?;
    (!settled.is_empty()).then_some((path, Segment::CHECKSUM_AT))
}

/// Selects a byte of the value in one slot of the epochs, if the other slot has the same value.
fn redundant_slot(disk: &MemDisk, slot: Slot) -> Option<(PathBuf, usize)> {
    let path = register_named(disk, "epochs")?;
    let bytes = disk.bytes(&path)?;
    let (first, second) = bytes.split_at_checked(BLOCK)?;
    let is_redundant = files::read_epochs(first)? == files::read_epochs(second)?;
    let second_byte_of_value = slot.offset() + files::SLOT_VALUE_AT + 1;
    is_redundant.then_some((path, second_byte_of_value))
}

/// Returns the path of a register, and not that of its temporary file.
fn register_named(disk: &MemDisk, name: &str) -> Option<PathBuf> {
    files_named(disk, name)
        .into_iter()
        .find(|path| path.extension().is_none())
}

/// Returns the files that are named `<stem>.<number>`, in order, except for those that a member has set aside.
fn files_named(disk: &MemDisk, stem: &str) -> Vec<PathBuf> {
    let is_in_use = |path: &Path| !files::is_set_aside(path) && !path.iter().any(|part| part == "history-empty");
    let mut paths = disk.paths();
    paths.retain(|path| path.file_stem() == Some(stem.as_ref()) && is_in_use(path));
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: two faults hit the same byte of a snapshot. It was then intact, but the checks took it for damaged.
    #[test]
    fn a_second_fault_does_not_repair_a_byte() {
        let disk = MemDisk::new();
        let path = Path::new("/data/snapshot");
        block_on(disk.create_dir(Path::new("/data"))).unwrap();
        block_on(disk.open(path, OpenMode::Fresh, Strategy::Buffered)).unwrap();
        disk.corrupt(path, |bytes| *bytes = vec![7]);

        for _ in 0..2 {
            flip(&disk, path, 0);
            assert_ne!(disk.bytes(path), Some(vec![7]));
        }
    }
}

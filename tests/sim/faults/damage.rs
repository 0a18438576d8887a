//! Damage to a server's snapshots and log.
//!
//! Invariant: a server can detect the damage, or does not need the damaged part. The end of a log is therefore only lost
//! with all of it: damage there looks like a write that a crash has interrupted. A member that has never joined an
//! ensemble is spared, because it leaves damage to the operator: its data may exist nowhere else.

use std::path::{Path, PathBuf};

use data_dir::recovery::epochs::EpochRecord;
use storage::MemDisk;
use support::random::Random;

/// The number of segments at the end of a log that may hold its last batch. The very last one can still be empty.
const TAIL_SEGMENTS: usize = 2;

/// A kind of damage. The numbers select a file and an offset, among those that exist at the time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Damage {
    /// A byte of a snapshot or segment changes.
    WrongByte(u16, u32),
    /// A snapshot or segment is deleted.
    DeletedFile(u16),
    /// All segments are deleted.
    DeletedLog,
}

impl Damage {
    /// Draws damage that a running server must survive, or any damage if the server `is_down`.
    pub fn draw(random: &mut Random, is_down: bool) -> Damage {
        match random.below(if is_down { 4 } else { 3 }) {
            0 | 1 => Damage::WrongByte(random.bits() as u16, random.bits() as u32),
            2 => Damage::DeletedFile(random.bits() as u16),
            _ => Damage::DeletedLog,
        }
    }

    /// Damages `disk`. Returns the files that were changed or deleted, of which there may be none.
    pub fn apply(self, disk: &MemDisk) -> Vec<PathBuf> {
        if !has_adopted_epoch(disk) {
            return Vec::new();
        }
        let segments = files(disk, "segment");
        let hit = match self {
            Damage::DeletedLog => segments,
            Damage::WrongByte(file, _) | Damage::DeletedFile(file) => {
                let in_directory = |run: &[PathBuf]| run[..run.len().saturating_sub(TAIL_SEGMENTS)].to_vec();
                let old = segments.chunk_by(|one, other| one.parent() == other.parent()).flat_map(in_directory);
                let candidates: Vec<PathBuf> = old.chain(files(disk, "snapshot")).collect();
                candidates.get(usize::from(file) % candidates.len().max(1)).cloned().into_iter().collect()
            }
        };
        for path in &hit {
            match self {
                Damage::WrongByte(_, offset) => disk.corrupt(path, |bytes| {
                    let offset = offset as usize % bytes.len();
                    bytes[offset] ^= 0x55;
                }),
                Damage::DeletedFile(_) | Damage::DeletedLog => disk.remove_unrecorded(path),
            }
        }
        hit
    }
}

/// Returns whether the member with this disk has ever joined an ensemble.
pub fn has_adopted_epoch(disk: &MemDisk) -> bool {
    let read = |path: PathBuf| EpochRecord::decode(&storage::register::peek(disk, &path).ok()??).ok();
    files(disk, "epochs").into_iter().filter_map(read).any(|record| record.epochs.current.to_u32() > 0)
}

/// Returns the files that are named `<stem>.<number>`, in order, except for those that a member has set aside.
fn files(disk: &MemDisk, stem: &str) -> Vec<PathBuf> {
    let is_in_use = |path: &Path| !path.iter().any(|part| part == "damaged" || part == "history-empty");
    disk.paths().into_iter().filter(|path| path.file_stem().is_some_and(|it| it == stem) && is_in_use(path)).collect()
}

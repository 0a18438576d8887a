//! Crash images: the disks that a crash at any point of a recorded run could have left.
//!
//! At a given point, an operation is durable if it was followed by a sync of its file, or of its directory for a name.
//! Each other operation may or may not have reached the disk, independently of the rest and so in any order. A write
//! may also be torn at sector boundaries. An image is one combination of these outcomes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::{FileId, Inner, MemDisk, Op};

/// The unit that a disk writes atomically, in bytes.
pub const SECTOR: usize = 512;

/// The maximum number of images for one point. Above it, torn writes are left out. If there are still too many, an
/// assertion fails.
const IMAGES_MAX: usize = 1024;

/// A disk as a crash could have left it.
pub struct Image {
    /// The number of operations issued before the crash.
    pub ops: usize,
    /// The last value that the test had noted before the crash.
    pub noted: u64,
    /// The disk, with an empty history.
    pub disk: MemDisk,
    /// The outcome of each unsynced operation, for failure messages.
    pub choice: String,
}

/// The outcome of one unsynced operation in a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Whole,
    Lost,
    FirstHalf,
    LastHalf,
    EverySecond,
}

impl Outcome {
    /// Returns whether this sector, of a write with `count` sectors, reaches the disk.
    fn keeps(self, sector: usize, count: usize) -> bool {
        match self {
            Outcome::Whole => true,
            Outcome::Lost => false,
            Outcome::FirstHalf => sector < count.div_ceil(2),
            Outcome::LastHalf => sector >= count.div_ceil(2),
            Outcome::EverySecond => sector % 2 == 1,
        }
    }
}

/// The durable state of a disk, and its unsynced operations.
#[derive(Clone, Default)]
pub(super) struct Durable {
    dirs: BTreeSet<PathBuf>,
    names: BTreeMap<PathBuf, FileId>,
    files: BTreeMap<FileId, Vec<u8>>,
    unsynced: Vec<Op>,
}

impl Durable {
    /// Returns the state of a disk on which everything is durable.
    pub(super) fn all(dirs: &BTreeSet<PathBuf>, names: &BTreeMap<PathBuf, FileId>, files: &[Vec<u8>]) -> Durable {
        let files = files.iter().cloned().enumerate().collect();
        Durable {
            dirs: dirs.clone(),
            names: names.clone(),
            files,
            unsynced: Vec::new(),
        }
    }

    /// Adds an operation to the unsynced ones. A sync instead makes those that it covers durable.
    pub(super) fn record(&mut self, op: &Op) {
        match op {
            Op::CreateDir { dir } => {
                self.make_durable(|op| dir_of(op) == dir.parent());
                self.dirs.insert(dir.clone());
            }
            Op::Sync { file } => self.make_durable(|op| file_of(op) == Some(*file)),
            Op::SyncDir { dir } => self.make_durable(|op| dir_of(op) == Some(dir.as_path())),
            Op::Lose { file } => self.unsynced.retain(|op| file_of(op) != Some(*file)),
            Op::SyncWrite { file, offset } => self.make_durable(|op| is_write_at(op, *file, *offset)),
            Op::LoseWrite { file, offset } => self.unsynced.retain(|op| !is_write_at(op, *file, *offset)),
            Op::Note(_) => {}
            op => self.unsynced.push(op.clone()),
        }
    }

    /// Applies the unsynced operations that a sync covers, in their order.
    fn make_durable(&mut self, is_covered: impl Fn(&Op) -> bool) {
        let (covered, rest): (Vec<Op>, Vec<Op>) = std::mem::take(&mut self.unsynced).into_iter().partition(is_covered);
        self.unsynced = rest;
        for op in &covered {
            self.apply(op, Outcome::Whole);
        }
    }

    fn apply(&mut self, op: &Op, outcome: Outcome) {
        if outcome == Outcome::Lost {
            return;
        }
        match op {
            Op::Create { file, path } => {
                self.names.insert(path.clone(), *file);
                self.files.entry(*file).or_default();
            }
            Op::Write { file, offset, data } => self.write(*file, *offset, data, outcome),
            Op::Allocate { file, len } => {
                let bytes = self.files.entry(*file).or_default();
                bytes.resize(bytes.len().max(*len as usize), 0);
            }
            Op::Rename { file, from, to } => {
                self.names.remove(from);
                self.names.insert(to.clone(), *file);
            }
            Op::Remove { path } => {
                self.names.remove(path);
            }
            Op::RemoveDir { dir } => {
                self.names.retain(|path, _| !path.starts_with(dir));
                self.dirs.remove(dir);
            }
            Op::CreateDir { .. }
            | Op::Sync { .. }
            | Op::SyncDir { .. }
            | Op::Lose { .. }
            | Op::SyncWrite { .. }
            | Op::LoseWrite { .. }
            | Op::Note(_) => {
                unreachable!("never unsynced")
            }
        }
    }

    fn write(&mut self, file: FileId, offset: u64, data: &[u8], outcome: Outcome) {
        let bytes = self.files.entry(file).or_default();
        let count = data.len().div_ceil(SECTOR);
        for (number, sector) in data.chunks(SECTOR).enumerate() {
            if outcome.keeps(number, count) {
                let at = offset as usize + number * SECTOR;
                bytes.resize(bytes.len().max(at + sector.len()), 0);
                bytes[at..at + sector.len()].copy_from_slice(sector);
            }
        }
    }

    /// Returns the state after all recorded operations.
    fn now(inner: &Inner) -> Durable {
        let mut durable = inner.base.clone();
        for op in &inner.history {
            durable.record(op);
        }
        durable
    }

    /// Builds a disk from the durable state. If one rename of a file was lost and the next was kept, the file has two
    /// names.
    fn disk(&self, inner: &Inner) -> MemDisk {
        // A file keeps its id, as it would keep its inode number.
        let mut files = vec![Vec::new(); inner.files.len()];
        for &file in self.names.values() {
            files[file] = self.files.get(&file).cloned().unwrap_or_default();
        }
        MemDisk::from_durable(self.dirs.clone(), self.names.clone(), files, inner.is_without_history)
    }
}

/// Returns the file whose sync makes `op` durable, if there is one.
fn file_of(op: &Op) -> Option<FileId> {
    match op {
        Op::Write { file, .. } | Op::Allocate { file, .. } => Some(*file),
        _ => None,
    }
}

/// Returns whether `op` is a write to `file` that starts at `offset`.
fn is_write_at(op: &Op, file: FileId, offset: u64) -> bool {
    matches!(op, Op::Write { file: written, offset: start, .. } if *written == file && *start == offset)
}

/// Returns the directory whose sync makes `op` durable, if there is one.
fn dir_of(op: &Op) -> Option<&Path> {
    match op {
        Op::Create { path, .. } | Op::Remove { path } => path.parent(),
        Op::Rename { to, .. } => to.parent(),
        Op::RemoveDir { dir } => dir.parent(),
        _ => None,
    }
}

/// Whether a crash can leave part of a write.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Writes {
    MayTear,
    Atomic,
}

/// Returns the possible outcomes of an operation.
fn outcomes(op: &Op, writes: Writes) -> &'static [Outcome] {
    match op {
        Op::Write { data, .. } if writes == Writes::MayTear && data.len() > SECTOR => &[
            Outcome::Whole,
            Outcome::Lost,
            Outcome::FirstHalf,
            Outcome::LastHalf,
            Outcome::EverySecond,
        ],
        _ => &[Outcome::Whole, Outcome::Lost],
    }
}

/// Returns every combination of outcomes for the operations.
fn choices(ops: &[Op]) -> Vec<Vec<Outcome>> {
    let image_count = |writes| ops.iter().map(|op| outcomes(op, writes).len()).product::<usize>();
    let writes = if image_count(Writes::MayTear) <= IMAGES_MAX {
        Writes::MayTear
    } else {
        Writes::Atomic
    };
    assert!(
        image_count(writes) <= IMAGES_MAX,
        "too many operations without a sync: {}",
        ops.len()
    );

    let mut combinations = vec![Vec::new()];
    for op in ops {
        let mut extended = Vec::new();
        for earlier in &combinations {
            for &outcome in outcomes(op, writes) {
                extended.push([earlier.as_slice(), &[outcome]].concat());
            }
        }
        combinations = extended;
    }
    combinations
}

impl MemDisk {
    /// Calls `visit` with every disk that a crash at any point of the recorded run could have left. For a disk without
    /// history, it covers only a crash at the present point.
    pub fn images(&self, mut visit: impl FnMut(Image)) {
        let inner = self.inner.borrow();
        let mut durable = inner.base.clone();
        let mut noted = 0;
        for ops in 0..=inner.history.len() {
            for choice in choices(&durable.unsynced) {
                let mut image = durable.clone();
                let unsynced = std::mem::take(&mut image.unsynced);
                for (op, &outcome) in unsynced.iter().zip(&choice) {
                    image.apply(op, outcome);
                }
                visit(Image {
                    ops,
                    noted,
                    disk: image.disk(&inner),
                    choice: format!("{choice:?}"),
                });
            }
            match inner.history.get(ops) {
                Some(Op::Note(value)) => noted = *value,
                Some(op) => durable.record(op),
                None => {}
            }
        }
    }

    /// Calls `visit` with the path and the bytes of each file as [`crash`](MemDisk::crash) would leave it, without a
    /// copy.
    ///
    /// # Panics
    /// If the disk has a history.
    pub fn visit_durable(&self, mut visit: impl FnMut(&Path, &[u8])) {
        let inner = self.inner.borrow();
        assert!(
            inner.is_without_history,
            "only a disk without history keeps its durable state current"
        );
        for (path, file) in &inner.base.names {
            visit(path, inner.base.files.get(file).map_or(&[], Vec::as_slice));
        }
    }

    /// Returns the disk after a crash now, in which all unsynced operations are lost.
    #[must_use]
    pub fn crash(&self) -> MemDisk {
        let inner = self.inner.borrow();
        Durable::now(&inner).disk(&inner)
    }

    /// Returns the disk after a crash now, in which `seed` determines the outcome of each unsynced operation.
    #[must_use]
    pub fn crash_by(&self, seed: u64) -> MemDisk {
        let mut random = seed;
        self.crash_with(|count| {
            // Knuth's multiplicative generator; its high bits are good enough to choose among five.
            random = random
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            (random >> 33) as usize % count
        })
    }

    /// Returns the disk after a power failure now.
    ///
    /// Each unsynced operation is kept, lost or, for a write of several sectors, torn. `choose(n)` selects the outcome
    /// by returning a number below `n`. The same choices produce the same disk.
    ///
    /// This disk is not changed, and files that are still open on it do not affect the new one.
    ///
    /// # Panics
    /// If `choose(n)` is not below `n`.
    #[must_use]
    pub(crate) fn crash_with(&self, mut choose: impl FnMut(usize) -> usize) -> MemDisk {
        let inner = self.inner.borrow();
        let mut durable = Durable::now(&inner);
        for op in std::mem::take(&mut durable.unsynced) {
            let outcomes = outcomes(&op, Writes::MayTear);
            durable.apply(&op, outcomes[choose(outcomes.len())]);
        }
        durable.disk(&inner)
    }
}

//! A copy of a stopped member's files, which a test writes back with one block damaged.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use support::random::Random;

/// The length of the unit in which files are damaged.
pub(crate) const BLOCK_LEN: usize = 4096;

/// What happens to a block.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    Zeros,
    Garbage,
    /// One bit changes, in a byte that is not zero if there is one.
    BitFlip,
    /// The block and all after it become zeros.
    ZerosToEnd,
}

/// A block, identified so that it can also be found on another member, whose files differ in name and number.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Block<'a> {
    /// The name of its file up to the first dot, such as `segment`.
    pub kind: &'a str,
    /// The number of newer files of that kind.
    age: usize,
    offset: usize,
    /// Whether this is one of the first two blocks of its file, the last written block, or a neighbour of that one.
    pub is_at_edge: bool,
}

/// The files below a directory, with their contents.
pub(crate) struct Image {
    dir: PathBuf,
    files: BTreeMap<PathBuf, Vec<u8>>,
}

impl Image {
    /// Reads all files below `dir`.
    pub(crate) fn of(dir: PathBuf) -> Image {
        let mut files = BTreeMap::new();
        // With an earlier stamp, the restored files would be a copy.
        for path in files_below(&dir).into_iter().filter(|path| kind_of(path) != "stamp") {
            let bytes = fs::read(&path).expect("the member has stopped");
            files.insert(path, bytes);
        }
        Image { dir, files }
    }

    /// Returns every block of every file.
    pub(crate) fn blocks(&self) -> Vec<Block<'_>> {
        let mut blocks = Vec::new();
        for (path, bytes) in &self.files {
            let kind = kind_of(path);
            let age = self.newest_first(kind).take_while(|(other, _)| *other != path).count();
            let last_written_byte = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
            let last_written = last_written_byte / BLOCK_LEN;
            for number in 0..bytes.len().div_ceil(BLOCK_LEN) {
                let is_at_start = number < 2;
                let is_at_end = number.abs_diff(last_written) <= 1;
                blocks.push(Block {
                    kind,
                    age,
                    offset: number * BLOCK_LEN,
                    is_at_edge: is_at_start || is_at_end,
                });
            }
        }
        blocks
    }

    /// Writes the files back, and removes all others. Existing files are overwritten in place, so that the server does
    /// not mistake its directory for a copy.
    pub(crate) fn restore(&self) {
        for path in files_below(&self.dir) {
            if !self.files.contains_key(&path) {
                fs::remove_file(path).expect("the file is ours");
            }
        }
        for (path, bytes) in &self.files {
            fs::create_dir_all(path.parent().expect("it is below a directory")).expect("the directory is ours");
            fs::write(path, bytes).expect("the file is ours");
        }
    }

    /// Damages a block of the restored files. Returns whether a file has changed.
    pub(crate) fn damage(&self, block: Block<'_>, fault: Fault) -> bool {
        let is_register_start = block.offset == 0 && ["epochs", "identity"].contains(&block.kind);
        // A register holds two copies of its value, and this fault would destroy both.
        if is_register_start && matches!(fault, Fault::ZerosToEnd) {
            return false;
        }
        let Some((path, original)) = self.newest_first(block.kind).nth(block.age) else {
            return false;
        };
        let mut bytes = original.clone();
        let Some(target) = bytes.chunks_mut(BLOCK_LEN).nth(block.offset / BLOCK_LEN) else {
            return false;
        };

        let mut random = Random::new((block.offset + block.age) as u64);
        match fault {
            Fault::Zeros => target.fill(0),
            Fault::ZerosToEnd => bytes[block.offset..].fill(0),
            Fault::Garbage => target.fill_with(|| random.bits() as u8),
            Fault::BitFlip => flip_bit(target, &mut random),
        }

        fs::write(path, &bytes).expect("the file is ours");
        bytes != *original
    }

    fn newest_first(&self, kind: &str) -> impl Iterator<Item = (&PathBuf, &Vec<u8>)> {
        self.files.iter().rev().filter(move |(path, _)| kind_of(path) == kind)
    }
}

/// Flips one bit, in a byte that is not zero if there is one.
fn flip_bit(block: &mut [u8], random: &mut Random) {
    let written: Vec<usize> = (0..block.len()).filter(|offset| block[*offset] != 0).collect();
    let offset = if written.is_empty() {
        random.below(block.len())
    } else {
        random.pick(&written)
    };
    block[offset] ^= 1 << random.below(8);
}

/// Returns the file's name without its extension, such as `segment`.
fn kind_of(path: &Path) -> &str {
    path.file_stem()
        .and_then(|stem| stem.to_str())
        .expect("the server chooses the names")
}

fn files_below(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).expect("the member has run") {
        let path = entry.expect("it is listed").path();
        if path.is_dir() {
            files.extend(files_below(&path));
        } else {
            files.push(path);
        }
    }
    files
}

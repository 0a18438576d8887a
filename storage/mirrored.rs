//! A mirrored file: a value of any length that is stored twice, and replaced atomically by a rename.
//!
//! ```text
//! copy n at n * (the file's length / 2), for n = 0 and 1
//!     0 magic "ringcopy"    8 version u32    12 crc u32    16 len u64    24 value, zeros to the end of the block
//! ```
//!
//! Numbers are little-endian. The CRC covers bytes 8..12, and those from 16 to the end of the value.
//!
//! Invariant: the copies are equal and share no block, so damage to one block loses nothing.
//!
//! Unlike a register, it needs free space for each save.

use std::io;
use std::path::Path;

use crate::disk::{BLOCK, Disk, DiskFile, OpenMode, Strategy, write_padded};
use crate::record::{u32_at, u64_at};

const MAGIC: &[u8; 8] = b"ringcopy";
const VERSION: u32 = 1;
const VALUE_AT: usize = 24;

/// What a mirrored file contains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Contents {
    /// There is no file.
    Missing,
    /// At least one copy is intact.
    Value {
        /// The value of the last save.
        value: Vec<u8>,
        /// Whether both copies are intact.
        is_redundant: bool,
    },
    /// Neither copy is intact.
    Damaged,
    /// The file has this format version, which is unknown.
    Version(u32),
}

/// Reads the file at `path`. Its name may not be durable yet, if a process was killed during a save.
///
/// # Errors
/// The file cannot be opened.
pub fn read<D: Disk>(disk: &D, path: &Path) -> io::Result<Contents> {
    match disk.map(path) {
        Ok(map) => Ok(decode(&map)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Contents::Missing),
        Err(error) => Err(error),
    }
}

/// Saves `value` durably as the file `name` in `dir`. The caller must hold the directory's lock.
///
/// # Errors
/// A system call failed. The file then holds this value or the previous one.
pub async fn save<D: Disk>(disk: &D, dir: &Path, name: &str, value: &[u8]) -> io::Result<()> {
    let tmp = dir.join(format!("{name}.tmp"));
    let bytes = encode(value);
    let file = disk.open(&tmp, OpenMode::Fresh, Strategy::Buffered).await?;
    file.allocate(bytes.len() as u64).await?;
    write_padded(&file, &bytes, 0).await?;
    file.sync().await?;
    drop(file);
    disk.rename(&tmp, &dir.join(name)).await?;
    disk.sync_dir(dir).await
}

/// Fuzz entry point: parses arbitrary bytes as a mirrored file, and stores them as a value.
///
/// # Panics
/// If the value does not survive a round trip, which is a bug.
pub fn fuzz_mirrored(bytes: &[u8]) {
    drop(decode(bytes));
    let expected = Contents::Value {
        value: bytes.to_vec(),
        is_redundant: true,
    };
    assert_eq!(decode(&encode(bytes)), expected);
}

/// Returns the contents of a file with two copies of `value`.
fn encode(value: &[u8]) -> Vec<u8> {
    let mut copy = vec![0; VALUE_AT];
    copy[0..8].copy_from_slice(MAGIC);
    copy[8..12].copy_from_slice(&VERSION.to_le_bytes());
    copy[16..24].copy_from_slice(&(value.len() as u64).to_le_bytes());
    copy.extend_from_slice(value);
    let crc = crc(&copy);
    copy[12..16].copy_from_slice(&crc.to_le_bytes());

    copy.resize(copy.len().next_multiple_of(BLOCK), 0);
    copy.repeat(2)
}

fn crc(copy: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&copy[8..12]);
    hasher.update(&copy[16..]);
    hasher.finalize()
}

fn decode(bytes: &[u8]) -> Contents {
    let first = decode_copy(bytes);
    let second = decode_copy(&bytes[bytes.len() / 2..]);
    let is_redundant = first == second;
    match first.or(second) {
        Some((VERSION, value)) => Contents::Value { value, is_redundant },
        Some((version, _)) => Contents::Version(version),
        None => Contents::Damaged,
    }
}

/// Returns the format version and the value of the copy at the start of `bytes`, if it is intact.
fn decode_copy(bytes: &[u8]) -> Option<(u32, Vec<u8>)> {
    let header = bytes.get(..VALUE_AT)?;
    let value_len = usize::try_from(u64_at(header, 16)).ok()?;
    let end = VALUE_AT.checked_add(value_len)?;

    // Copy before checking, because a mapped page can turn into zeros at any time.
    let mut copy = bytes.get(..end)?.to_vec();
    if !copy.starts_with(MAGIC) || u32_at(&copy, 12) != crc(&copy) {
        return None;
    }
    let version = u32_at(&copy, 8);
    Some((version, copy.split_off(VALUE_AT)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mem::{MemDisk, block_on};

    fn in_both_copies(value: &[u8]) -> Contents {
        Contents::Value {
            value: value.to_vec(),
            is_redundant: true,
        }
    }

    fn in_one_copy(value: &[u8]) -> Contents {
        Contents::Value {
            value: value.to_vec(),
            is_redundant: false,
        }
    }

    #[test]
    fn a_saved_value_survives_a_crash_and_a_failed_save() {
        let disk = MemDisk::new();
        let dir = Path::new("/data");
        let path = Path::new("/data/file");
        block_on(disk.create_dir(dir)).unwrap();
        assert_eq!(read(&disk, path).unwrap(), Contents::Missing);

        for value in [&[7; 3 * BLOCK][..], b"", b"short"] {
            block_on(save(&disk, dir, "file", value)).unwrap();
            assert_eq!(read(&disk.crash(), path).unwrap(), in_both_copies(value));
        }
        disk.set_free(Some(0));
        block_on(save(&disk, dir, "file", b"later")).unwrap_err();
        assert_eq!(read(&disk, path).unwrap(), in_both_copies(b"short"));
    }

    #[test]
    fn damage_to_any_one_block_loses_nothing() {
        let value = [7; BLOCK];
        let bytes = encode(&value);
        for at in (0..bytes.len()).step_by(BLOCK) {
            let mut zeroed = bytes.clone();
            let mut flipped = bytes.clone();
            zeroed[at..at + BLOCK].fill(0);
            flipped[at + 20] ^= 0x80;
            assert_eq!(decode(&zeroed), in_one_copy(&value));
            assert_eq!(decode(&flipped), in_one_copy(&value));
        }
        assert_eq!(decode(&bytes[..bytes.len() / 2]), in_one_copy(&value));
        assert_eq!(decode(&[]), Contents::Damaged);
        assert_eq!(decode(&vec![0; bytes.len()]), Contents::Damaged);
    }

    #[test]
    fn the_encoding_is_stable_and_a_later_version_is_reported() {
        let mut copy = encode(b"ab")[..VALUE_AT + 2].to_vec();
        assert_eq!(copy, *b"ringcopy\x01\0\0\0\x1e\x12\x1b\x97\x02\0\0\0\0\0\0\0ab");
        copy[8] = 2;
        let crc = crc(&copy);
        copy[12..16].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(decode(&copy), Contents::Version(2));
    }
}

//! A register: a small value that is replaced atomically. After any crash it holds the value from before or after the
//! last save.
//!
//! ```text
//! slot n at n * BLOCK, for n = 0 and 1
//!     0 magic "ringslot"    8 version u32    12 crc u32    16 number u64    24 len u32    28 zero
//!    32 value, zeros to 512
//! ```
//!
//! Numbers are little-endian. The CRC covers bytes 8..12 and 16..512. A slot fits into one 512-byte sector.
//!
//! Each write of a slot has a *number*, which increases by one, and the slot with the higher number holds the newest
//! value. A save writes and syncs the value twice, with the next two numbers: first in the slot that does not hold the
//! newest value, and then in the other one.
//!
//! Invariant: the newest durable value is never overwritten with another, and a value whose save has returned is in
//! both slots. Damage to one slot therefore loses nothing. Even numbers are in slot 0, and odd numbers in slot 1.
//!
//! The file is created under a temporary name, with number 0 meaning that nothing was saved. A save changes neither its
//! length nor its name, so the directory is synced only when the register is opened.

use std::cell::{Cell, RefCell};
use std::io;
use std::path::{Path, PathBuf};

use probe::Probe;

use crate::disk::{BLOCK, Disk, DiskFile, DiskMap, OpenMode, Strategy, Wait, rewrite, write_padded};
use crate::error::RegisterError;
use crate::record::{u32_at, u64_at};

/// The maximum length of a value, in bytes.
pub const VALUE_LEN_MAX: usize = 256;

const MAGIC: &[u8; 8] = b"ringslot";
const VERSION: u32 = 1;
/// The size of a sector, which a disk writes atomically.
const SLOT_LEN: usize = 512;
const SLOTS: usize = 2;
const VALUE_AT: usize = 32;
const TMP_SUFFIX: &str = ".tmp";

/// An open register.
pub struct Register<D: Disk> {
    file: D::File,
    path: PathBuf,
    /// The number of the newest value.
    number: Cell<u64>,
    /// Whether a save is in progress.
    saving: Cell<bool>,
    /// Whether the register rejects writes. It is set before each write and cleared when the write has succeeded, so it
    /// stays set after a failed or cancelled save.
    closed: Cell<bool>,
    /// A cached copy of the newest value.
    value: RefCell<Option<Vec<u8>>>,
    /// Whether both slots hold that value.
    is_redundant: Cell<bool>,
    /// Whether this process has written the newest slot, and so knows that it is on the disk.
    is_written: Cell<bool>,
}

impl<D: Disk> Register<D> {
    /// Opens the register at `path`, creating it if necessary. Also returns the last saved value, or `None` if there is
    /// none. The directory must exist, and the caller must hold its lock.
    ///
    /// The value is synced before it is returned, because it may have been in the page cache only. An existing
    /// register is not written. Its owner calls [`restore_redundancy`](Register::restore_redundancy) before it acts on
    /// the value.
    ///
    /// # Errors
    /// See [`RegisterError`]. A damaged register is not changed.
    pub async fn open(disk: &D, path: &Path) -> Result<(Register<D>, Option<Vec<u8>>), RegisterError> {
        let map = map_or_create(disk, path).await?;

        let slot = newest(&map, path)?;
        let holds_value =
            |slot_index| matches!(decode(&map, slot_index), SlotStatus::Slot(other) if other.value == slot.value);
        let is_redundant = holds_value(0) && holds_value(1);
        drop(map);

        let file = disk
            .open(path, OpenMode::Existing, Strategy::Buffered)
            .await
            .map_err(RegisterError::io("open", path))?;
        file.sync().await.map_err(RegisterError::io("sync", path))?;
        // The previous process may have died between its rename and the directory sync.
        disk.sync_dir(dir_of(path))
            .await
            .map_err(RegisterError::io("sync the directory of", path))?;

        let register = Register {
            file,
            path: path.to_owned(),
            number: Cell::new(slot.number),
            saving: Cell::new(false),
            closed: Cell::new(false),
            value: RefCell::new(slot.value.clone()),
            is_redundant: Cell::new(is_redundant),
            is_written: Cell::new(false),
        };
        Ok((register, slot.value))
    }

    /// Returns a register with the same state that writes to the file which now has this one's name. That file must be
    /// a durable copy of this one's.
    ///
    /// # Errors
    /// The file cannot be opened.
    pub async fn reopened(&self, disk: &D) -> io::Result<Register<D>> {
        let file = disk.open(&self.path, OpenMode::Existing, Strategy::Buffered).await?;
        assert!(!self.saving.get(), "a register is reopened between saves");
        Ok(Register {
            file,
            path: self.path.clone(),
            number: self.number.clone(),
            saving: Cell::new(false),
            closed: self.closed.clone(),
            value: self.value.clone(),
            is_redundant: self.is_redundant.clone(),
            is_written: self.is_written.clone(),
        })
    }

    /// Saves `value` durably in both slots, with two writes and two syncs.
    ///
    /// # Errors
    /// The register is permanently closed. When reopened, it holds this value or the previous one.
    ///
    /// # Panics
    /// If `value` is longer than [`VALUE_LEN_MAX`], or another save is in progress.
    ///
    /// # Cancel safety
    /// Not cancel safe: dropping the future before it completes closes the register, as an error does.
    pub async fn save(&self, value: &[u8]) -> Result<(), RegisterError> {
        assert!(value.len() <= VALUE_LEN_MAX, "a value of {} bytes", value.len());
        assert!(!self.saving.get(), "one save at a time");
        self.saving.set(true);
        let _guard = SaveGuard { saving: &self.saving };
        self.close_until_written()?;

        for _ in 0..SLOTS {
            let number = self.number.get() + 1;
            let mut buffer = self.file.buffer(BLOCK);
            encode(number, Some(value), &mut buffer.as_mut()[..BLOCK]);
            self.file
                .write_durable(buffer, BLOCK, offset_of(number), Wait::Async)
                .await
                .map_err(RegisterError::io("write and sync", &self.path))?;
            self.number.set(number);
        }

        self.is_redundant.set(true);
        self.is_written.set(true);
        self.value.replace(Some(value.to_vec()));
        self.closed.set(false);
        Ok(())
    }

    /// Makes both slots on the disk hold the value. One may be damaged, or a save may have been interrupted or have
    /// failed.
    ///
    /// # Errors
    /// As [`save`](Register::save).
    pub async fn restore_redundancy(&self) -> Result<(), RegisterError> {
        if !self.is_written.get() {
            self.rewrite_newest_slot().await?;
        }
        if !self.is_redundant.get()
            && let Some(value) = self.value()
        {
            Probe::RegisterSlotRepaired.reach();
            self.save(&value).await?;
        }
        Ok(())
    }

    /// Writes the newest slot again, because after a failed sync it may be in the page cache only.
    async fn rewrite_newest_slot(&self) -> Result<(), RegisterError> {
        self.close_until_written()?;

        let number = self.number.get();
        let mut block = vec![0; BLOCK];
        encode(number, self.value().as_deref(), &mut block);
        rewrite(&self.file, &block, offset_of(number))
            .await
            .map_err(RegisterError::io("rewrite", &self.path))?;

        self.is_written.set(true);
        self.closed.set(false);
        Ok(())
    }

    /// Closes the register before a write, or fails if it is already closed. The caller reopens it once the write has
    /// succeeded, so an error or a cancellation leaves it closed.
    fn close_until_written(&self) -> Result<(), RegisterError> {
        if self.closed.get() {
            return Err(RegisterError::Closed);
        }
        self.closed.set(true);
        Ok(())
    }

    /// Returns the bytes that the file has between two saves, once its redundancy has been restored. They are unknown
    /// after a failed save.
    pub fn contents(&self) -> Option<Vec<u8>> {
        if self.closed.get() {
            return None;
        }
        let mut bytes = vec![0; SLOTS * BLOCK];
        let newest = self.number.get();
        for number in newest.saturating_sub(1)..=newest {
            let slot = &mut bytes[offset_of(number) as usize..][..BLOCK];
            encode(number, self.value().as_deref(), slot);
        }
        Some(bytes)
    }

    /// Returns the last saved value, or `None` if there is none.
    pub fn value(&self) -> Option<Vec<u8>> {
        self.value.borrow().clone()
    }
}

/// Reads the value of the register at `path` without opening it for writing, for example that of another process.
///
/// # Errors
/// The file is missing, damaged or cannot be read.
pub fn peek<D: Disk>(disk: &D, path: &Path) -> Result<Option<Vec<u8>>, RegisterError> {
    let map = disk.map(path).map_err(RegisterError::io("map", path))?;
    Ok(newest(&map, path)?.value)
}

/// Clears the `saving` flag when a save ends or is cancelled.
struct SaveGuard<'a> {
    saving: &'a Cell<bool>,
}

impl Drop for SaveGuard<'_> {
    fn drop(&mut self) {
        self.saving.set(false);
    }
}

/// A valid slot.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Slot {
    number: u64,
    /// The stored value. `None` only for number 0, which means that nothing has been saved yet.
    value: Option<Vec<u8>>,
}

fn dir_of(path: &Path) -> &Path {
    path.parent()
        .filter(|dir| !dir.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

/// Returns the offset of the slot that holds the value with this number.
fn offset_of(number: u64) -> u64 {
    number % 2 * BLOCK as u64
}

/// Maps the register's file, after creating it if it does not exist.
async fn map_or_create<D: Disk>(disk: &D, path: &Path) -> Result<D::Map, RegisterError> {
    let mapped = match disk.map(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            create_empty(disk, path).await?;
            disk.map(path)
        }
        mapped => mapped,
    };
    mapped.map_err(RegisterError::io("map", path))
}

/// Creates an empty register. A crash leaves either the complete file or none. The caller syncs the directory.
async fn create_empty<D: Disk>(disk: &D, path: &Path) -> Result<(), RegisterError> {
    let dir = dir_of(path);
    let name = path.file_name().expect("a register has a name").to_string_lossy();
    let tmp = dir.join(format!("{name}{TMP_SUFFIX}"));
    let file = disk
        .open(&tmp, OpenMode::Fresh, Strategy::Buffered)
        .await
        .map_err(RegisterError::io("create", &tmp))?;

    let mut bytes = vec![0; SLOTS * BLOCK];
    encode(0, None, &mut bytes[..BLOCK]);
    file.allocate(bytes.len() as u64)
        .await
        .map_err(RegisterError::io("allocate", &tmp))?;
    write_padded(&file, &bytes, 0)
        .await
        .map_err(RegisterError::io("write", &tmp))?;

    file.sync().await.map_err(RegisterError::io("sync", &tmp))?;
    drop(file);
    disk.rename(&tmp, path).await.map_err(RegisterError::io("rename", &tmp))
}

fn encode(number: u64, value: Option<&[u8]>, block: &mut [u8]) {
    block.fill(0);
    let value = value.unwrap_or_default();
    block[0..8].copy_from_slice(MAGIC);
    block[8..12].copy_from_slice(&VERSION.to_le_bytes());
    block[16..24].copy_from_slice(&number.to_le_bytes());
    block[24..28].copy_from_slice(&(value.len() as u32).to_le_bytes());
    block[VALUE_AT..VALUE_AT + value.len()].copy_from_slice(value);
    let crc = slot_crc(block);
    block[12..16].copy_from_slice(&crc.to_le_bytes());
}

fn slot_crc(slot: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&slot[8..12]);
    hasher.update(&slot[16..SLOT_LEN]);
    hasher.finalize()
}

/// The result of decoding a slot.
enum SlotStatus {
    Slot(Slot),
    Version(u32),
    Nothing,
}

/// Decodes slot 0 or 1 of a register's file.
fn decode(bytes: &[u8], slot_index: usize) -> SlotStatus {
    let Some(slot) = bytes.get(slot_index * BLOCK..slot_index * BLOCK + SLOT_LEN) else {
        return SlotStatus::Nothing;
    };
    if &slot[0..8] != MAGIC || u32_at(slot, 12) != slot_crc(slot) {
        return SlotStatus::Nothing;
    }
    if u32_at(slot, 8) != VERSION {
        return SlotStatus::Version(u32_at(slot, 8));
    }

    let number = u64_at(slot, 16);
    let len = u32_at(slot, 24) as usize;
    let is_in_its_slot = number % 2 == slot_index as u64;
    if len > VALUE_LEN_MAX || !is_in_its_slot {
        return SlotStatus::Nothing;
    }
    let value = &slot[VALUE_AT..VALUE_AT + len];
    SlotStatus::Slot(Slot {
        number,
        value: (number > 0).then(|| value.to_vec()),
    })
}

/// Returns the valid slot with the highest number. An unreadable slot reads as zeros, which are invalid.
fn newest(bytes: &impl DiskMap, path: &Path) -> Result<Slot, RegisterError> {
    let mut newest_so_far: Option<Slot> = None;
    for slot_index in 0..SLOTS {
        match decode(bytes, slot_index) {
            SlotStatus::Slot(slot) => {
                let is_newer = newest_so_far.as_ref().is_none_or(|other| slot.number > other.number);
                if is_newer {
                    newest_so_far = Some(slot);
                }
            }
            SlotStatus::Nothing => {}
            SlotStatus::Version(version) => {
                return Err(RegisterError::Version {
                    path: path.to_owned(),
                    version,
                });
            }
        }
    }
    newest_so_far.ok_or_else(|| RegisterError::Damaged {
        path: path.to_owned(),
        unreadable: bytes.lost(),
    })
}

/// Fuzz entry point: parses arbitrary bytes as a register, both unchanged and with corrected CRCs. It must terminate
/// without panicking.
pub fn fuzz_register(bytes: &[u8]) {
    let path = Path::new("register");
    // Any result is acceptable for arbitrary bytes.
    let _ = newest(&bytes, path);

    let mut image = bytes.to_vec();
    image.resize(SLOTS * BLOCK, 0);
    for slot in image.chunks_mut(BLOCK) {
        slot[0..8].copy_from_slice(MAGIC);
        let crc = slot_crc(slot);
        slot[12..16].copy_from_slice(&crc.to_le_bytes());
    }

    let Ok(slot) = newest(&image.as_slice(), path) else {
        return;
    };
    let mut encoded = vec![0; SLOTS * BLOCK];
    let at = offset_of(slot.number) as usize;
    encode(slot.number, slot.value.as_deref(), &mut encoded[at..at + BLOCK]);
    let decoded = newest(&encoded.as_slice(), path).expect("an encoded slot is valid");
    assert_eq!(decoded, slot, "a slot survives a round trip");
}

#[cfg(test)]
mod tests;

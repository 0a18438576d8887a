//! Reads the registers `epochs` and `identity`. Each has two slots, and the newest valid one is in effect.

use std::cmp::Reverse;

use storage::disk::BLOCK;

use super::layout::{epochs, identity, slot};
use super::{u32_at, u64_at};
use crate::model::Zxid;

/// The offset of a register's value in its slot.
pub const SLOT_VALUE_AT: usize = 32;

/// The contents of the register `epochs`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Epochs {
    /// The last epoch that the member has promised to a leader.
    pub accepted: u32,
    /// The last epoch whose initial history the member has adopted.
    pub current: u32,
    /// How often a leader's snapshot has replaced the member's state.
    pub generation: u64,
}

/// How far a log has reached, according to the register `identity`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RecordedEnd {
    /// The generation of that log.
    pub generation: u64,
    /// Its salt.
    pub salt: u64,
    /// A zxid that was durable in it.
    pub reached: Zxid,
}

/// Returns the value of the newest valid slot of the register `epochs`.
pub fn read_epochs(register: &[u8]) -> Option<Epochs> {
    read_epoch_slots(register).next()
}

/// Returns the values of the valid slots of the register `epochs`, newest first.
pub(super) fn read_epoch_slots(register: &[u8]) -> impl Iterator<Item = Epochs> {
    values(register).map(|value| Epochs {
        accepted: u32_at(value, epochs::ACCEPTED),
        current: u32_at(value, epochs::CURRENT),
        generation: u64_at(value, epochs::GENERATION),
    })
}

/// Returns what the register `identity` records of a log, if it names one.
pub fn read_recorded_end(register: &[u8]) -> Option<RecordedEnd> {
    let value = values(register).next()?;
    let has_log = value[identity::HAS_LOG] != 0;
    has_log.then(|| RecordedEnd {
        generation: u64_at(value, identity::GENERATION),
        salt: u64_at(value, identity::SALT),
        reached: u64_at(value, identity::REACHED),
    })
}

/// Returns the values of a register's valid slots, newest first.
fn values(register: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut slots: Vec<&[u8]> = register.chunks(BLOCK).filter_map(valid_slot).collect();
    slots.sort_by_key(|bytes| Reverse(u64_at(bytes, slot::NUMBER)));
    slots.into_iter().map(|bytes| &bytes[SLOT_VALUE_AT..])
}

/// Returns the slot at the start of `block`, if it is valid.
fn valid_slot(block: &[u8]) -> Option<&[u8]> {
    let bytes = block.get(..slot::LEN)?;
    let is_valid = bytes.starts_with(b"ringslot") && slot_checksum(bytes) == u32_at(bytes, slot::CRC);
    is_valid.then_some(bytes)
}

fn slot_checksum(bytes: &[u8]) -> u32 {
    let mut checksum = crc32fast::Hasher::new();
    checksum.update(&bytes[slot::VERSION..slot::CRC]);
    checksum.update(&bytes[slot::NUMBER..]);
    checksum.finalize()
}

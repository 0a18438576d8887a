//! Tests that a register holds the value from before or after a save, whatever fails in between.

use std::io::ErrorKind;
use std::pin::pin;

use super::*;
use crate::log::tests::crash_point;
use crate::mem::{Call, MemDisk, block_on, poll_once};

const PATH: &str = "/data/register";

fn disk() -> MemDisk {
    let disk = MemDisk::new();
    block_on(disk.create_dir(Path::new("/data"))).unwrap();
    disk.copy()
}

fn open(disk: &MemDisk) -> Result<(Register<MemDisk>, Option<Vec<u8>>), RegisterError> {
    block_on(Register::open(disk, Path::new(PATH)))
}

/// Opens the register, and returns its value.
fn stored_value(disk: &MemDisk) -> Option<Vec<u8>> {
    let (_, value) = open(disk).unwrap();
    value
}

/// Returns the value for save number `number`.
fn value(number: u64) -> Vec<u8> {
    vec![number as u8; (number as usize * 61) % (VALUE_LEN_MAX + 1)]
}

/// Returns the save number of the value that was found, or 0 for none.
fn save_number(found: Option<&[u8]>, upto: u64) -> u64 {
    let Some(found) = found else { return 0 };
    (1..=upto)
        .rev()
        .find(|&number| value(number) == found)
        .expect("a value that was saved")
}

#[test]
fn saved_value_survives_a_crash() {
    let disk = disk();
    let (register, found) = open(&disk).unwrap();
    assert_eq!(found, None);
    assert_eq!(register.value(), None);
    assert_eq!(stored_value(&disk.crash()), None);

    for number in 1..=20 {
        block_on(register.save(&value(number))).unwrap();
        assert_eq!(register.value(), Some(value(number)));
        let (again, found) = open(&disk.crash()).unwrap();
        assert_eq!(found, Some(value(number)));
        assert_eq!(again.value(), Some(value(number)));
    }
    let (register, _) = open(&disk).unwrap();
    block_on(register.save(&[])).unwrap();
    assert_eq!(stored_value(&disk.crash()), Some(vec![]), "an empty value is a value");

    block_on(register.save(&[7; VALUE_LEN_MAX])).unwrap();
    assert_eq!(stored_value(&disk.crash()), Some(vec![7; VALUE_LEN_MAX]));
}

#[test]
fn save_is_two_writes_and_two_syncs() {
    let disk = disk();
    let (register, _) = open(&disk).unwrap();
    for number in 1..=5 {
        let before = disk.recorded();
        block_on(register.save(&value(number))).unwrap();
        assert_eq!(disk.recorded() - before, 4);
    }
}

#[test]
fn every_crash_leaves_the_value_before_or_after() {
    const LAST_SAVE: u64 = 4;
    const SAVE_AFTER_CRASH: u64 = LAST_SAVE + 1;
    let disk = disk();
    let (register, _) = open(&disk).unwrap();
    for number in 1..=LAST_SAVE {
        block_on(register.save(&value(number))).unwrap();
        disk.note(number);
    }
    let mut images = 0;
    disk.images(|image| {
        images += 1;
        let case = crash_point(&image);
        let (register, found) = open(&image.disk).unwrap_or_else(|error| panic!("{case}: {error}"));
        let found = save_number(found.as_deref(), LAST_SAVE);
        assert!(found >= image.noted, "{case}: {found} after {}", image.noted);
        assert!(found <= image.noted + 1, "{case}: {found} after {}", image.noted);

        // A value that was returned once must survive, and must be durable before the next save overwrites the other
        // slot.
        block_on(register.save(&value(SAVE_AFTER_CRASH))).unwrap();
        image.disk.images(|second| {
            let again = save_number(stored_value(&second.disk).as_deref(), SAVE_AFTER_CRASH);
            let was_returned = second.ops > 0 || image.noted > 0;
            let is_earlier_value = !was_returned && again <= found;
            assert!(
                again == found || again == SAVE_AFTER_CRASH || is_earlier_value,
                "{case}: {found}, then {again}"
            );
        });
    });
    assert!(images > 30, "{images}");
}

#[test]
fn unsynced_value_is_synced_before_it_is_returned() {
    let disk = disk();
    let (register, _) = open(&disk).unwrap();
    block_on(register.save(&value(1))).unwrap();
    disk.hold_syncs();
    assert!(poll_once(pin!(register.save(&value(2)))).is_pending());

    disk.release_syncs();
    drop(register);
    // The process was killed. The next one finds its write in the page cache.
    let (_, found) = open(&disk).unwrap();
    assert_eq!(found, Some(value(2)));
    assert_eq!(stored_value(&disk.crash()), Some(value(2)));
}

#[test]
fn a_save_whose_first_write_is_torn_at_any_byte_leaves_the_previous_value() {
    let disk = disk();
    let path = Path::new(PATH);
    let (register, _) = open(&disk).unwrap();
    for number in 1..=3 {
        let before = disk.copy();
        block_on(register.save(&value(number))).unwrap();
        let after = disk.bytes(path).unwrap();
        for len in 0..SLOT_LEN {
            let torn = before.copy();
            torn.corrupt(path, |bytes| {
                bytes[BLOCK..][..len].copy_from_slice(&after[BLOCK..][..len]);
            });

            let is_complete = torn.bytes(path).unwrap()[BLOCK..] == after[BLOCK..];
            let expected = match number {
                _ if is_complete => Some(value(number)),
                1 => None,
                _ => Some(value(number - 1)),
            };
            assert_eq!(stored_value(&torn), expected, "{len} bytes of number {number}");
        }
    }
}

/// Regression: damage to the newest slot brought back the previous epochs, and with them the previous generation.
#[test]
fn damage_to_one_slot_loses_nothing_and_is_repaired() {
    let disk = disk();
    let path = Path::new(PATH);
    let (register, _) = open(&disk).unwrap();
    block_on(register.save(&value(1))).unwrap();
    block_on(register.save(&value(2))).unwrap();

    for slot_index in 0..2 {
        for bit in 0..8 * SLOT_LEN {
            let damaged = disk.copy();
            damaged.corrupt(path, |bytes| bytes[slot_index * BLOCK + bit / 8] ^= 1 << (bit % 8));
            let (register, found) = open(&damaged).unwrap();
            assert_eq!(found, Some(value(2)), "bit {bit} of slot {slot_index}");

            block_on(register.restore_redundancy()).unwrap();
            damaged.corrupt(path, |bytes| bytes[(1 - slot_index) * BLOCK] ^= 1);
            assert_eq!(
                stored_value(&damaged),
                Some(value(2)),
                "bit {bit} of slot {slot_index}, and then the other"
            );
        }
    }
}

#[test]
fn both_slots_damaged_is_an_error_and_changes_nothing() {
    let disk = disk();
    let (register, _) = open(&disk).unwrap();
    block_on(register.save(&value(1))).unwrap();
    for damage in [
        |bytes: &mut Vec<u8>| bytes.fill(0),
        |bytes: &mut Vec<u8>| bytes.clear(),
        |bytes: &mut Vec<u8>| {
            bytes[40] ^= 1;
            bytes[BLOCK + 40] ^= 1;
        },
    ] {
        let damaged = disk.copy();
        damaged.corrupt(Path::new(PATH), damage);
        let error = open(&damaged).err().unwrap();
        assert!(matches!(error, RegisterError::Damaged { .. }), "{error}");
        assert_eq!(damaged.recorded(), 0);
    }
}

#[test]
fn slot_at_the_wrong_offset_is_ignored() {
    let disk = disk();
    let (register, _) = open(&disk).unwrap();
    block_on(register.save(&value(1))).unwrap();
    disk.corrupt(Path::new(PATH), |bytes| bytes.copy_within(BLOCK.., 0));
    assert_eq!(stored_value(&disk), Some(value(1)));
    disk.corrupt(Path::new(PATH), |bytes| bytes[BLOCK] ^= 1);
    assert!(matches!(open(&disk).err().unwrap(), RegisterError::Damaged { .. }));
}

#[test]
fn newer_format_is_named() {
    let disk = disk();
    open(&disk).unwrap();
    disk.corrupt(Path::new(PATH), |bytes| {
        bytes[8] = 9;
        let crc = slot_crc(bytes);
        bytes[12..16].copy_from_slice(&crc.to_le_bytes());
    });
    assert!(matches!(
        open(&disk).err().unwrap(),
        RegisterError::Version { version: 9, .. }
    ));
}

#[test]
fn failed_or_dropped_save_closes_it() {
    enum Interruption {
        Fails(Call),
        Dropped,
    }

    for interruption in [
        Interruption::Fails(Call::Write),
        Interruption::Fails(Call::Sync),
        Interruption::Dropped,
    ] {
        let disk = disk();
        let (register, _) = open(&disk).unwrap();
        block_on(register.save(&value(1))).unwrap();
        match interruption {
            Interruption::Fails(call) => {
                disk.fail_next(call, ErrorKind::Other);
                let saved = block_on(register.save(&value(2)));
                assert!(matches!(saved, Err(RegisterError::Io { .. })));
            }
            Interruption::Dropped => {
                disk.hold_syncs();
                assert!(poll_once(pin!(register.save(&value(2)))).is_pending());
                disk.release_syncs();
            }
        }

        assert!(matches!(block_on(register.save(&value(3))), Err(RegisterError::Closed)));
        assert_eq!(register.value(), Some(value(1)));

        for seed in 0..20 {
            let found = save_number(stored_value(&disk.crash_by(seed)).as_deref(), 3);
            assert!(found == 1 || found == 2, "{found}");
        }
    }
}

/// Regression: after two failed syncs, both slots had the new value in the page cache, and neither on the disk.
#[test]
fn value_found_after_failed_syncs_survives_a_power_failure() {
    let disk = disk();
    let (register, _) = open(&disk).unwrap();
    block_on(register.save(&value(1))).unwrap();
    disk.fail_next(Call::Sync, ErrorKind::Other);
    block_on(register.save(&value(2))).unwrap_err();
    let (register, _) = open(&disk).unwrap();
    disk.fail_next(Call::Sync, ErrorKind::Other);
    block_on(register.restore_redundancy()).unwrap_err();
    assert!(matches!(
        block_on(register.restore_redundancy()),
        Err(RegisterError::Closed)
    ));
    assert!(matches!(block_on(register.save(&value(3))), Err(RegisterError::Closed)));

    let (register, found) = open(&disk).unwrap();
    assert_eq!(found, Some(value(2)), "it is in the page cache");
    block_on(register.restore_redundancy()).unwrap();
    assert_eq!(stored_value(&disk.crash()), found);
}

/// `check-config` opens the registers of a running server.
#[test]
fn opening_an_existing_register_writes_nothing() {
    let disk = disk();
    let (register, _) = open(&disk).unwrap();
    block_on(register.save(&value(1))).unwrap();
    drop(register);

    disk.fail_next(Call::Write, ErrorKind::Other);
    assert_eq!(stored_value(&disk), Some(value(1)));
}

#[test]
fn failed_open_can_be_tried_again() {
    for call in [
        Call::Open,
        Call::Write,
        Call::Allocate,
        Call::Sync,
        Call::Rename,
        Call::SyncDir,
        Call::Map,
    ] {
        for skip in 0..3 {
            let disk = disk();
            disk.fail_after(call, skip, ErrorKind::Other);
            let first = open(&disk);
            disk.clear_faults();
            let (register, found) = match first {
                Ok(opened) => opened,
                Err(RegisterError::Io { .. }) => open(&disk).unwrap(),
                Err(error) => panic!("{error}"),
            };
            assert_eq!(found, None);

            block_on(register.save(&value(1))).unwrap();
            assert_eq!(stored_value(&disk.crash()), Some(value(1)), "{call:?} {skip}");
        }
    }
}

#[test]
fn any_bytes_can_be_read() {
    let disk = disk();
    let (register, _) = open(&disk).unwrap();
    block_on(register.save(&value(3))).unwrap();
    let bytes = disk.bytes(Path::new(PATH)).unwrap();
    fuzz_register(&bytes);
    fuzz_register(&[]);

    for at in 0..64 {
        for byte in [0, 1, 0x7F, 0xFF] {
            let mut damaged = bytes.clone();
            damaged[at] = byte;
            damaged[BLOCK + at] = byte;
            fuzz_register(&damaged);
            fuzz_register(&damaged[..BLOCK + at]);
        }
    }
}

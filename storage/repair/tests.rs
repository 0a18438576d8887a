//! Tests the repair of every kind of repairable damage, and the data that a repair saves.

use std::collections::HashSet;

use futures_lite::future::block_on;

use super::*;
use crate::log::tests::{crash_point, expected, open, open_from, options, path, replayed_from, write};
use crate::mem::MemDisk;

/// An offset among the records of a full segment.
const MID_SEGMENT: usize = 30_000;

/// An offset in a segment header that its CRC covers.
const IN_HEADER: usize = 20;

/// Returns a disk with a log of `count` records, one per batch.
fn written_log(count: u64) -> MemDisk {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    write(&log, 1..=count);
    disk.copy()
}

/// Repairs the log. Checks that it then opens, holds a prefix of the records and accepts appends, and that the saved
/// files exist.
fn check_repair(disk: &MemDisk, from_seq: u64) -> Repaired {
    assert!(open_from(disk, from_seq).is_err());
    let report = block_on(repair(disk, &options(), from_seq)).unwrap();
    assert!(!report.saved.is_empty());
    for saved in &report.saved {
        assert!(disk.bytes(saved).is_some(), "{}", saved.display());
    }

    let disk = disk.crash();
    let (log, recovered, records) = open_from(&disk, from_seq).unwrap();
    assert_eq!(records, expected(from_seq + 1..=recovered.last_seq));
    assert_eq!(recovered.last_seq, report.last_seq);

    write(&log, recovered.last_seq + 1..=recovered.last_seq + 200);
    assert_eq!(
        replayed_from(&disk.crash(), from_seq),
        expected(from_seq + 1..=recovered.last_seq + 200)
    );
    report
}

#[test]
fn undamaged_log_is_left_unchanged() {
    let disk = written_log(10);
    let before = disk.recorded();
    assert!(matches!(
        block_on(repair(&disk, &options(), 0)),
        Err(RepairError::NotDamaged)
    ));
    assert_eq!(disk.recorded(), before);
}

#[test]
fn damage_in_the_last_segment_is_truncated_and_saved() {
    let disk = written_log(10);
    let whole = disk.bytes(&path(1)).unwrap();
    let damage_at = 6000;
    disk.corrupt(&path(1), |bytes| bytes[damage_at] ^= 1);

    let report = check_repair(&disk, 0);
    let last_seq = report.last_seq;
    assert!((1..10).contains(&last_seq), "{last_seq}");
    let saved = disk.bytes(report.saved.last().unwrap()).unwrap();
    assert!(saved.len() > 50_000, "the rest of the segment is saved");
    assert!(
        saved[..] != whole[whole.len() - saved.len()..],
        "the damage is saved too"
    );
    let sample = &whole[damage_at + 100..damage_at + 200];
    assert!(
        saved.windows(sample.len()).any(|part| part == sample),
        "the bytes after the damage are saved"
    );
}

#[test]
fn damage_in_an_older_segment_sets_the_later_ones_aside() {
    let disk = written_log(400);
    disk.corrupt(&path(2), |bytes| bytes[MID_SEGMENT] ^= 1);
    let report = check_repair(&disk, 0);
    let last_seq = report.last_seq;
    assert!((100..300).contains(&last_seq), "{last_seq}");
    assert!(report.saved.len() >= 3, "{:?}", report.saved);
}

#[test]
fn missing_segment_ends_the_log_before_it() {
    let disk = written_log(400);
    disk.remove_unrecorded(&path(2));
    let last_seq = check_repair(&disk, 0).last_seq;
    assert!((50..200).contains(&last_seq), "{last_seq}");
}

#[test]
fn segment_with_a_lost_header_is_set_aside() {
    for index in [1, 2] {
        let disk = written_log(400);
        disk.corrupt(&path(index), |bytes| bytes[IN_HEADER] ^= 1);
        let last_seq = check_repair(&disk, 0).last_seq;
        assert_eq!(
            last_seq == 0,
            index == 1,
            "only the loss of the first segment empties the log"
        );
    }
}

#[test]
fn log_that_ends_before_the_snapshot_is_recreated_after_it() {
    let disk = written_log(10);
    let snapshot_seq = 10_000;
    let report = check_repair(&disk, snapshot_seq);
    assert_eq!(report.last_seq, snapshot_seq);
    assert!(matches!(report.damage, OpenError::Corrupt { .. }));
}

#[test]
fn missing_log_is_not_repaired_by_guessing() {
    let disk = MemDisk::new();
    block_on(disk.create_dir(Path::new("/log"))).unwrap();

    let error = block_on(repair(&disk, &options(), 5)).unwrap_err();

    assert!(
        matches!(error, RepairError::Hopeless(OpenError::NoLog { .. })),
        "{error}"
    );
}

#[test]
fn interrupted_repair_is_still_damaged_or_done() {
    let disk = written_log(400);
    disk.corrupt(&path(2), |bytes| bytes[MID_SEGMENT] ^= 1);
    let disk = disk.copy();
    let report = block_on(repair(&disk, &options(), 0)).unwrap();
    let completed = 1;
    disk.note(completed);
    let mut images = 0;
    disk.images(|image| {
        images += 1;
        match open_from(&image.disk, 0) {
            Ok((_, recovered, records)) => {
                assert_eq!(records, expected(1..=recovered.last_seq));
                assert_eq!(recovered.last_seq, report.last_seq);
            }
            Err(_) => {
                assert_ne!(image.noted, completed, "a completed repair is durable");
                let again = block_on(repair(&image.disk, &options(), 0)).unwrap();
                assert_eq!(again.last_seq, report.last_seq);
            }
        }
    });
    assert!(images > 10, "{images}");
}

#[test]
fn removed_data_survives_a_power_failure_at_any_point() {
    let disk = written_log(400);
    disk.corrupt(&path(2), |bytes| bytes[MID_SEGMENT] ^= 1);
    let disk = disk.copy();
    // The samples lie after the damage, and include several record headers so that they are unique.
    let mut samples = Vec::new();
    for index in 2..=disk.paths().len() as u64 {
        let sample = disk.bytes(&path(index)).unwrap()[MID_SEGMENT + 1000..MID_SEGMENT + 3000].to_vec();
        if sample.iter().any(|byte| *byte != 0) {
            samples.push(sample);
        }
    }
    assert!(samples.len() >= 2);

    block_on(repair(&disk, &options(), 0)).unwrap();
    let check = |disk: &MemDisk, case: &str| {
        let files: Vec<Vec<u8>> = disk.paths().iter().map(|path| disk.bytes(path).unwrap()).collect();
        for (number, sample) in samples.iter().enumerate() {
            let is_kept = files
                .iter()
                .any(|bytes| bytes.windows(sample.len()).any(|part| part == sample));
            assert!(is_kept, "{case}: of segment {}", number + 2);
        }
    };

    disk.images(|image| {
        let case = crash_point(&image);
        check(&image.disk, &case);
        // Part of the segment may be wiped. The next repair must not overwrite what the first one saved.
        if open_from(&image.disk, 0).is_err() {
            block_on(repair(&image.disk, &options(), 0)).unwrap();
            check(&image.disk, &case);
        }
    });
}

#[test]
fn second_repair_keeps_the_files_saved_by_the_first() {
    let disk = written_log(10);
    let mut kept: Vec<(PathBuf, Vec<u8>)> = Vec::new();
    let mut damaged_paths = HashSet::new();
    for _ in 0..3 {
        let mut segments = disk.paths();
        segments.retain(|path| path.to_string_lossy().contains("/segment."));
        let used = segments.first().unwrap();
        let newest = segments.last().unwrap();
        if newest != used {
            disk.remove_unrecorded(newest);
        }
        disk.corrupt(used, |bytes| bytes[IN_HEADER] ^= 1);
        let is_new_index = damaged_paths.insert(used.clone());
        assert!(
            is_new_index,
            "an index is never reused, so an old segment cannot replace a new one"
        );

        let report = block_on(repair(&disk, &options(), 0)).unwrap();
        for path in report.saved {
            let bytes = disk.bytes(&path).unwrap();
            kept.push((path, bytes));
        }
        let (log, ..) = open(&disk);
        write(&log, 1..=10);
    }

    assert!(kept.len() >= 3, "{kept:?}");
    for (path, bytes) in &kept {
        assert!(disk.bytes(path).as_ref() == Some(bytes), "nothing was overwritten");
    }
}

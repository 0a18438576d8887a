//! Tests that a crash at any point of a truncation leaves either the old log or the truncated one.

use std::path::Path;

use super::{newer, newer_records, write_newer, written_log};
use crate::log::tests::{crash_point, expected, open, open_from};
use crate::mem::{MemDisk, block_on};
use crate::snapshot::{SnapshotWriter, Snapshots, remove_durably};

/// Whether the next segment exists before the truncation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NextSegment {
    Prepared,
    Missing,
}

/// Truncates to `seq`, appends more, and checks every crash image. Each must hold the old log or the truncated one.
/// Once the truncation has returned, it must be the truncated one, with every record acknowledged since.
/// Returns the number of images.
fn check_crashes(before: &MemDisk, last: u64, seq: u64, next: NextSegment) -> usize {
    let disk = before.copy();
    let (log, ..) = open(&disk);
    if next == NextSegment::Prepared {
        block_on(log.prepare_next()).unwrap();
    }

    block_on(log.truncate_after(seq)).unwrap();
    disk.note(seq);
    for number in 1..=3 {
        block_on(log.prepare_next()).unwrap();
        log.append(seq + number, &newer(seq + number)).unwrap();
        disk.note(block_on(log.sync()).unwrap());
    }

    let mut images = 0;
    disk.images(|image| {
        images += 1;
        let case = format!("after {seq} of {last}, {}", crash_point(&image));
        let (log, recovered, records) = open_from(&image.disk, 0).unwrap_or_else(|error| panic!("{case}: {error}"));
        if image.noted == 0 && recovered.last_seq == last {
            assert_eq!(records, expected(1..=last), "{case}: the old log");
        } else {
            let found = recovered.last_seq;
            assert!(found >= seq.max(image.noted), "{case}: {found}");
            assert!(found <= seq + 3, "{case}: {found}");
            assert_eq!(
                records,
                [expected(1..=seq), newer_records(seq + 1..=found)].concat(),
                "{case}: the truncated log"
            );
        }

        write_newer(&log, [recovered.last_seq + 1]);
        // The records that one recovery has returned must survive a second crash, during or after that recovery.
        image.disk.images(|second| {
            let case = format!("{case}, then {}", crash_point(&second));
            let (.., again) = open_from(&second.disk, 0).unwrap_or_else(|error| panic!("{case}: {error}"));
            let with_new_record = [records.clone(), newer_records([recovered.last_seq + 1])].concat();
            // A truncation that had not returned may still be undone, until the first recovery has made it durable.
            let may_be_old = second.ops < image.disk.recorded() && image.noted == 0 && recovered.last_seq == seq;
            let is_old = may_be_old && again == expected(1..=last);
            assert!(again == records || again == with_new_record || is_old, "{case}");
        });
    });
    images
}

#[test]
fn every_crash_of_a_truncation_leaves_one_log_or_the_other() {
    let short = written_log(31);
    let long = written_log(300);
    let mut images = 0;
    for seq in [0, 1, 3, 14, 30] {
        images += check_crashes(&short, 31, seq, NextSegment::Missing);
        images += check_crashes(&short, 31, seq, NextSegment::Prepared);
    }

    for seq in [0, 40, 126, 200] {
        images += check_crashes(&long, 300, seq, NextSegment::Prepared);
    }
    images += check_crashes(&long, 300, 299, NextSegment::Missing);
    assert!(images > 500, "{images}");
}

#[test]
fn every_crash_of_a_truncation_into_a_recycled_segment_recovers() {
    // The log continues in a recycled segment that held other records of this log.
    const OLD_LAST_SEQ: u64 = 500;
    const TRUNCATED_SEQ: u64 = 450;
    const NEW_LAST_SEQ: u64 = TRUNCATED_SEQ + 3;
    let disk = written_log(OLD_LAST_SEQ);
    let (log, ..) = open(&disk);
    assert!(block_on(log.purge_before(300)).unwrap() > 0);

    block_on(log.prepare_next()).unwrap();
    let disk = disk.copy();
    let oldest = log.oldest();
    let (log, ..) = open_from(&disk, oldest).unwrap();

    block_on(log.truncate_after(TRUNCATED_SEQ)).unwrap();
    disk.note(TRUNCATED_SEQ);
    write_newer(&log, TRUNCATED_SEQ + 1..=NEW_LAST_SEQ);
    disk.note(NEW_LAST_SEQ);

    disk.images(|image| {
        let (_, recovered, records) = open_from(&image.disk, oldest).unwrap();
        let last = recovered.last_seq;
        let truncated = [
            expected(oldest + 1..=TRUNCATED_SEQ),
            newer_records(TRUNCATED_SEQ + 1..=last),
        ]
        .concat();
        let is_old = image.noted == 0 && records == expected(oldest + 1..=OLD_LAST_SEQ);
        let is_truncated = records == truncated && last >= image.noted;
        assert!(is_old || is_truncated, "operation {}: {last}", image.ops);
    });
}

#[test]
fn later_snapshots_are_removed_first_and_every_crash_leaves_a_consistent_state() {
    const OLD_LAST_SEQ: u64 = 300;
    const TRUNCATED_SEQ: u64 = 100;
    const KEPT_SNAPSHOT_SEQ: u64 = 50;
    const NEWEST_SNAPSHOT_SEQ: u64 = 250;
    let disk = written_log(OLD_LAST_SEQ);
    // Use a separate directory, so that the log's directory syncs do not make the removal of snapshots durable.
    let dir = Path::new("/snapshots");
    block_on(Snapshots::open(disk.clone(), dir)).unwrap();

    for seq in [KEPT_SNAPSHOT_SEQ, 150, NEWEST_SNAPSHOT_SEQ] {
        let writer = block_on(SnapshotWriter::create(disk.clone(), dir, seq)).unwrap();
        block_on(writer.finish(b"")).unwrap();
    }
    let disk = disk.copy();

    let (log, ..) = open_from(&disk, NEWEST_SNAPSHOT_SEQ).unwrap();
    block_on(remove_durably(&disk, dir, [NEWEST_SNAPSHOT_SEQ, 150])).unwrap();
    block_on(log.truncate_after(TRUNCATED_SEQ)).unwrap();
    disk.note(TRUNCATED_SEQ);

    // Append beyond the removed snapshots. If one came back, startup would succeed with the wrong state.
    for seq in TRUNCATED_SEQ + 1..=NEWEST_SNAPSHOT_SEQ + 10 {
        block_on(log.prepare_next()).unwrap();
        log.append(seq, &newer(seq)).unwrap();
        if seq % 20 == 0 {
            disk.note(block_on(log.sync()).unwrap());
        }
    }

    disk.images(|image| {
        let snapshots = block_on(Snapshots::open(image.disk.clone(), dir)).unwrap();
        let from = *snapshots.seqs().last().unwrap();
        let (.., records) = open_from(&image.disk, from).unwrap();
        let last = from + records.len() as u64;
        let is_old = image.noted == 0 && records == expected(from + 1..=OLD_LAST_SEQ);
        let truncated = [
            expected(KEPT_SNAPSHOT_SEQ + 1..=TRUNCATED_SEQ),
            newer_records(TRUNCATED_SEQ + 1..=last),
        ]
        .concat();
        let is_truncated = from == KEPT_SNAPSHOT_SEQ && records == truncated && last >= image.noted;
        assert!(is_old || is_truncated, "operation {}: {from} to {last}", image.ops);
    });
}

//! Tests of a log whose files another program overwrites.

use futures_lite::future::block_on;

use crate::log::Log;
use crate::log::tests::{expected, open, path, payload, replayed, replayed_from, write};
use crate::mem::MemDisk;

fn overwritten(log: &Log<MemDisk>) -> Vec<u64> {
    block_on(log.hold_segments(0)).unwrap();
    block_on(log.compare_segments(0)).unwrap();
    let needed = log.needed_segments(0).into_iter();
    needed
        .filter(|segment| segment.is_overwritten)
        .map(|segment| segment.index)
        .collect()
}

#[test]
fn an_older_copy_is_found_although_the_log_has_written_its_last_block_again() {
    for is_reopened in [false, true] {
        let disk = MemDisk::new();
        let (mut log, ..) = open(&disk);
        write(&log, 1..=3);
        let copy = disk.bytes(&path(1)).unwrap();
        for seq in 4..=40 {
            write(&log, [seq]);
        }
        if is_reopened {
            (log, ..) = open(&disk);
        }
        assert!(overwritten(&log).is_empty());

        disk.corrupt(&path(1), |bytes| *bytes = copy);
        write(&log, [41]);
        assert_eq!(overwritten(&log), [1]);
    }
}

#[test]
fn pending_records_move_to_a_segment_that_a_snapshot_of_the_durable_ones_reaches() {
    // The pending records end in the same segment, or in the next.
    for last in [103, 140] {
        let disk = MemDisk::new();
        let (log, ..) = open(&disk);
        write(&log, 1..=100);
        for seq in 101..=last {
            log.append(seq, &payload(seq)).unwrap();
        }
        block_on(log.prepare_next()).unwrap();
        assert!(log.continue_in_next_segment());
        block_on(log.sync()).unwrap();
        assert_eq!(replayed(&disk.crash()), expected(1..=last));

        disk.corrupt(&path(1), Vec::clear);
        assert_eq!(replayed_from(&disk.copy(), 100), expected(101..=last));
    }
}

#[test]
fn a_segment_that_was_shortened_before_it_was_held_is_found() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    write(&log, 1..=3);
    block_on(log.prepare_next()).unwrap();
    disk.corrupt(&path(2), |bytes| bytes.truncate(bytes.len() / 2));
    block_on(log.hold_new_segment(2));
    assert_eq!(overwritten(&log), [2]);
}

/// Regression: the last batch of a segment replaced its other landmarks, although they had not been compared again.
#[test]
fn an_older_copy_is_found_although_the_log_has_left_the_segment() {
    for is_compared_before in [false, true] {
        let disk = MemDisk::new();
        let (log, ..) = open(&disk);
        write(&log, 1..=3);
        let copy = disk.bytes(&path(1)).unwrap();
        for seq in 4..=40 {
            write(&log, [seq]);
        }
        if is_compared_before {
            assert!(overwritten(&log).is_empty());
        }

        disk.corrupt(&path(1), |bytes| *bytes = copy);
        for seq in 41..=400 {
            write(&log, [seq]);
        }
        assert_eq!(overwritten(&log), [1]);
    }
}

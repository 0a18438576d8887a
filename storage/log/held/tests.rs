//! Tests of a log whose files another program removes.

use futures_lite::future::block_on;

use super::HELD_SEGMENTS_MAX;
use crate::log::tests::{expected, open, payload, replayed, spares, write};
use crate::mem::MemDisk;

#[test]
fn restored_segments_receive_the_records_that_wait_for_a_sync() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    block_on(log.hold_segments(0)).unwrap();
    write(&log, 1..=100);
    for path in disk.paths() {
        disk.remove_unrecorded(&path);
    }

    // The pending records fill the first segment, and continue in the second.
    for seq in 101..=140 {
        log.append(seq, &payload(seq)).unwrap();
    }
    assert_eq!(log.state.borrow().sealed_count(), 1);
    for segment in log.needed_segments(0) {
        block_on(log.restore_segment(segment.index)).unwrap();
    }
    block_on(log.sync()).unwrap();

    assert_eq!(replayed(&disk.crash()), expected(1..=140));
}

#[test]
fn only_the_newest_segments_are_held() {
    let disk = MemDisk::without_history();
    let (log, ..) = open(&disk);
    for seq in 1..=HELD_SEGMENTS_MAX as u64 + 5 {
        write(&log, [seq]);
        let active = log.state.borrow().active.segment_id;
        log.close_segment(active);
    }
    assert_eq!(log.held.paths().len(), HELD_SEGMENTS_MAX);

    block_on(log.hold_segments(0)).unwrap();
    let needed = log.needed_segments(0);
    let first_held = needed.iter().position(|segment| segment.held.is_some());
    assert_eq!(first_held, Some(needed.len() - HELD_SEGMENTS_MAX));
}

#[test]
fn a_removed_spare_does_not_fail_the_next_segment() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    write(&log, 1..=200);
    block_on(log.purge_before(200)).unwrap();
    assert_eq!(spares(&disk), 1);
    let spare = disk.paths().pop().unwrap();
    disk.remove_unrecorded(&spare);
    assert_eq!(spares(&disk), 0);

    write(&log, 201..=400);
}

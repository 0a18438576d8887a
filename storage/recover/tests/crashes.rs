//! Tests of recovery from what a crash leaves: torn tails, and writes and names that were not synced.

use std::io;
use std::ops::RangeInclusive;

use futures_lite::future::{block_on, poll_once};

use super::segments_in_use;
use crate::disk::BLOCK;
use crate::log::tests::{crash_point, expected, open, path, payload, replayed, write};
use crate::mem::{Call, MemDisk};

/// Returns a disk with `count` durable records that crashed while it wrote the records `waiting`. `seed` decides which
/// sectors were written.
pub(super) fn crash_during_sync(count: u64, waiting: RangeInclusive<u64>, seed: u64) -> MemDisk {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    write(&log, 1..=count);
    for seq in waiting {
        log.append(seq, &payload(seq)).unwrap();
    }
    disk.hold_syncs();
    assert!(block_on(poll_once(log.sync())).is_none());
    disk.crash_by(seed)
}

#[test]
fn torn_tail_is_discarded() {
    let mut cuts = 0;
    for seed in 0..40 {
        let disk = crash_during_sync(10, 11..=30, seed);
        let (log, recovered, records) = open(&disk);
        if records.len() == 30 {
            continue; // The whole batch reached the disk.
        }
        assert_eq!(records, expected(1..=10));

        if recovered.cut.is_some() {
            cuts += 1;
        }
        // Reuse the same seqs with other payloads. The discarded records must not come back, now or after the next
        // start.
        log.append(11, b"eleven").unwrap();
        block_on(log.sync()).unwrap();
        let (_, recovered, records) = open(&disk.crash());
        assert_eq!(records.len(), 11);
        assert_eq!(records[10].1.as_slice(), b"eleven".as_slice());
        assert_eq!(recovered.cut, None);
    }
    assert!(cuts > 5, "{cuts}");
}

#[test]
fn torn_tail_is_wiped_on_disk() {
    let has_torn_tail = |disk: &MemDisk| {
        let (_, recovered, _) = open(&disk.copy());
        recovered.cut.is_some()
    };
    let disk = (0..40)
        .map(|seed| crash_during_sync(10, 11..=30, seed))
        .find(has_torn_tail)
        .unwrap();

    let (_, recovered, _) = open(&disk);

    let cut = recovered.cut.unwrap();
    let bytes = disk.crash().bytes(&cut.path).unwrap();
    let tail = &bytes[cut.offset as usize..][..cut.len as usize];
    assert!(tail.iter().all(|&byte| byte == 0));

    let (_, recovered, _) = open(&disk);
    assert_eq!(recovered.cut, None, "the tail is wiped only once");
}

#[test]
fn torn_first_batch_of_a_segment_does_not_come_back_under_the_next_header() {
    // If only the segment header is lost, its batch remains intact, and could become valid under the header of the next
    // attempt.
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    block_on(log.prepare_next()).unwrap();

    // These records leave too little space in the first segment for the next one.
    const FULL_SEQ: u64 = 13;
    const OLD_PAYLOAD: [u8; 3000] = [b'o'; 3000];
    const NEW_PAYLOAD: [u8; 3000] = [b'n'; 3000];
    for seq in 1..=FULL_SEQ {
        log.append(seq, &[1; 4500]).unwrap();
        block_on(log.sync()).unwrap();
    }

    let disk = disk.copy();
    let (log, ..) = open(&disk);
    log.append(FULL_SEQ + 1, &OLD_PAYLOAD).unwrap();
    assert_eq!(block_on(log.sync()).unwrap(), FULL_SEQ + 1);
    assert_eq!(segments_in_use(&disk), 2, "the log rolled over");

    let mut headless = Vec::new();
    disk.images(|image| {
        let bytes = image.disk.bytes(&path(2)).unwrap();
        let is_headless = bytes[..BLOCK].iter().all(|byte| *byte == 0) && bytes[BLOCK..].contains(&b'o');
        if is_headless {
            headless.push(image.disk);
        }
    });

    let mut images = 0;
    for disk in headless {
        let (log, _, records) = open(&disk);
        assert_eq!(records.len() as u64, FULL_SEQ);
        block_on(log.prepare_next()).unwrap();
        log.append(FULL_SEQ + 1, &NEW_PAYLOAD).unwrap();
        block_on(log.sync()).unwrap();

        disk.images(|image| {
            images += 1;
            let records = replayed(&image.disk);
            assert!(records.len() as u64 >= FULL_SEQ, "{}", crash_point(&image));
            if let Some((_, payload)) = records.get(FULL_SEQ as usize) {
                assert!(*payload == NEW_PAYLOAD, "{}", crash_point(&image));
            }
        });
    }
    assert!(images > 10, "{images}");
}

#[test]
fn name_that_a_killed_server_did_not_sync_is_made_durable_before_it_is_used() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    write(&log, 1..=5);
    let disk = disk.copy();
    disk.remove_unrecorded(&path(2));
    let disk = disk.copy();

    let (log, ..) = open(&disk);
    disk.fail_next(Call::SyncDir, io::ErrorKind::Other);
    assert!(block_on(log.prepare_next()).is_err());
    drop(log);

    let (log, ..) = open(&disk);
    for seq in 6..=200 {
        write(&log, [seq]);
        // Check immediately, because preparing the following segment syncs the directory anyway.
        let (_, recovered, _) = open(&disk.crash());
        assert_eq!(recovered.last_seq, seq);
    }
}

#[test]
fn lost_unsynced_writes_cost_nothing_that_was_acknowledged() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    write(&log, 1..=10);
    log.append(11, b"waits").unwrap();
    disk.hold_syncs();
    assert!(block_on(poll_once(log.sync())).is_none());
    assert_eq!(replayed(&disk.crash()), expected(1..=10));
}

#[test]
fn unsynced_records_of_a_killed_server_are_synced_during_recovery() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    write(&log, 1..=10);
    log.append(11, &payload(11)).unwrap();
    disk.hold_syncs();
    let mut sync = Box::pin(log.sync());
    assert!(block_on(poll_once(&mut sync)).is_none());

    // kill -9: the write is in the page cache, where the next process finds it.
    drop(sync);
    drop(log);
    disk.release_syncs();
    assert_eq!(replayed(&disk), expected(1..=11));
    // The power fails right after the new server has served record 11 to its clients.
    assert_eq!(replayed(&disk.crash()), expected(1..=11));
}

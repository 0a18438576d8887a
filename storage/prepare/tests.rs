//! Tests of special cases in space management: no preallocation, copy-on-write, and records longer than a segment.

use std::io;
use std::pin::pin;

use futures_lite::future::{block_on, poll_once};

use crate::error::{AppendError, PrepareError};
use crate::log::tests::{Records, SEGMENT_LEN, expected, open, open_with, options, payload, replayed, spares, write};
use crate::log::{Log, LogOptions};
use crate::mem::{Call, MemDisk};

/// A record length of ten normal segments.
const OVERSIZED_LEN: usize = 10 * SEGMENT_LEN as usize;

fn open_and_replay(disk: &MemDisk, options: LogOptions) -> (Log<MemDisk>, Records) {
    let (log, _, records) = open_with(disk, options, 0).expect("a log");
    (log, records)
}

/// Returns the records that recovery finds on `disk` with these options.
fn replayed_with(disk: &MemDisk, options: &LogOptions) -> Records {
    let (_, records) = open_and_replay(disk, options.clone());
    records
}

#[test]
fn segment_is_filled_to_its_end_where_nothing_can_be_allocated() {
    // Filling normally stops early when the segment is needed soon. Without preallocation, that would leave the file
    // too short.
    let options = LogOptions {
        segment_len: 16 * SEGMENT_LEN,
        ..options()
    };
    let disk = MemDisk::new();
    disk.fail(Call::Allocate, 0, usize::MAX, io::ErrorKind::Unsupported);
    let (log, _) = open_and_replay(&disk, options.clone());

    while log.state.borrow().active.cursor.offset < options.segment_len * 3 / 4 {
        log.append(log.last_seq() + 1, &payload(log.last_seq() + 1)).unwrap();
        block_on(log.sync()).unwrap();
    }

    block_on(log.prepare_next()).unwrap();
    assert_eq!(
        disk.bytes(&log.segment_path(2)).unwrap().len() as u64,
        options.segment_len
    );

    let last = log.last_seq() + 1000;
    write(&log, log.last_seq() + 1..=last);
    assert_eq!(log.state.borrow().active.segment_id.index, 2);
    assert_eq!(replayed_with(&disk.crash(), &options), expected(1..=last));
}

/// Regression: such a record waited until the whole next segment had been filled at the throttled rate.
#[test]
fn record_that_waits_for_the_next_segment_ends_the_throttled_fill() {
    let segment_len = 16 * SEGMENT_LEN;
    let options = LogOptions {
        segment_len,
        record_len_max: segment_len as usize,
        ..options()
    };
    let (log, _) = open_and_replay(&MemDisk::new(), options);
    log.append(1, &vec![1; segment_len as usize / 3]).unwrap();
    block_on(log.sync()).unwrap();
    assert!(block_on(log.pace_filling(0)));
    assert_eq!(
        log.append(2, &vec![2; segment_len as usize * 3 / 4]),
        Err(AppendError::NoSpace)
    );
    assert!(!block_on(log.pace_filling(0)));
}

/// Regression: the log had no room, so no record was appended that would have ended the throttled fill.
#[test]
fn active_segment_that_is_too_short_for_the_settings_ends_the_throttled_fill() {
    let disk = MemDisk::new();
    let (log, _) = open_and_replay(&disk, options());
    assert!(block_on(log.pace_filling(0)));

    let raised = LogOptions {
        segment_len: 16 * SEGMENT_LEN,
        record_len_max: SEGMENT_LEN as usize,
        ..options()
    };
    let (log, _) = open_and_replay(&disk.crash(), raised);
    assert!(!log.has_room());
    assert!(!block_on(log.pace_filling(0)));

    block_on(log.prepare_next()).unwrap();
    assert!(log.has_room());
}

#[test]
fn full_disk_is_found_before_a_segment_is_used_that_could_not_be_allocated() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    disk.fail(Call::Allocate, 0, usize::MAX, io::ErrorKind::Unsupported);
    disk.set_free(Some(SEGMENT_LEN - 1));
    let error = block_on(log.prepare_next()).unwrap_err();
    assert!(matches!(error, PrepareError::NoSpace { .. }), "{error}");
    assert_eq!(disk.paths().len(), 1, "{:?}", disk.paths());
}

#[test]
fn batch_waits_for_copy_on_write_space_and_further_writes_are_rejected() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    write(&log, 1..=3);
    disk.copy_on_write();
    disk.set_free(Some(options().pending_len_max as u64 - 1));
    assert!(log.check_free_space(), "the free space must be checked periodically");
    assert!(log.is_low_on_space(), "the maximum pending data would not fit");
    assert!(!log.has_room(), "the maximum pending data would not fit");

    // Another process fills the disk after the check.
    disk.set_free(Some(0));
    log.append(4, &payload(4)).unwrap();
    let mut sync = pin!(log.sync());
    assert!(block_on(poll_once(&mut sync)).is_none());
    assert_eq!(replayed(&disk.crash()), expected(1..=3), "nothing acknowledged is lost");
    assert!(block_on(poll_once(&mut sync)).is_none());

    disk.set_free(Some(SEGMENT_LEN));
    assert_eq!(block_on(sync).unwrap(), 4);
    assert!(log.has_room());
    write(&log, 5..=9);
    assert_eq!(replayed(&disk.crash()), expected(1..=9));
}

#[test]
fn oversized_record_gets_its_own_segment() {
    let options = LogOptions {
        record_len_max: OVERSIZED_LEN,
        ..options()
    };
    let disk = MemDisk::new();
    let (log, _) = open_and_replay(&disk, options.clone());
    write(&log, 1..=5);
    assert!(log.has_room(), "normal records are accepted");

    let mut records = expected(1..=5);
    // The oversized records follow each other directly, after a few normal ones, and after several normal segments.
    for seq in [6, 7, 20, 300] {
        let long = vec![seq as u8; OVERSIZED_LEN - seq as usize];
        write(&log, log.last_seq() + 1..seq);
        records.extend(expected(records.len() as u64 + 1..seq));
        block_on(log.prepare_next()).unwrap();

        assert_eq!(log.append(seq, &long), Err(AppendError::NoSpace));
        assert!(
            block_on(poll_once(log.next_wanted())).is_some(),
            "a longer segment is requested"
        );

        block_on(log.prepare_next()).unwrap();
        assert!(block_on(poll_once(log.next_wanted())).is_none());
        log.append(seq, &long).unwrap();
        assert_eq!(
            log.append(seq + 1, &[0; 100]),
            Err(AppendError::Busy),
            "no other record may be pending with it"
        );
        assert_eq!(block_on(log.sync()).unwrap(), seq);

        records.push((seq, long));
        assert!(replayed_with(&disk.crash(), &options) == records, "{seq}");
    }

    // Normal records can follow the last oversized one.
    write(&log, 301..=400);
    records.extend(expected(301..=400));
    for seed in 0..20 {
        assert!(replayed_with(&disk.crash_by(seed), &options) == records, "{seed}");
    }

    // A truncation removes the last oversized record, and a purge removes the segments of the others.
    block_on(log.truncate_after(299)).unwrap();
    write(&log, 300..=310);
    records.truncate(299);
    records.extend(expected(300..=310));
    assert!(replayed_with(&disk.crash(), &options) == records);
    assert!(block_on(log.purge_before(310)).unwrap() > 3);
    assert!(disk.paths().len() - spares(&disk) < 4, "{:?}", disk.paths());
}

#[test]
fn crash_around_an_oversized_record_keeps_acknowledged_records() {
    let options = LogOptions {
        record_len_max: OVERSIZED_LEN,
        ..options()
    };

    for seed in 0..100 {
        let disk = MemDisk::new();
        let (log, _) = open_and_replay(&disk, options.clone());
        write(&log, 1..=5);

        assert!(log.append(6, &[7; OVERSIZED_LEN]).is_err());
        let failing_syncs = if seed % 2 == 0 { 1 } else { 2 };
        disk.fail(Call::SyncDir, 0, failing_syncs, io::ErrorKind::Other);
        // The short prepared segment may have been replaced by now.
        assert!(block_on(log.prepare_next()).is_err());
        assert!(
            replayed_with(&disk.crash_by(seed), &options) == expected(1..=5),
            "{seed}"
        );

        disk.clear_faults();
        block_on(log.prepare_next()).unwrap();
        log.append(6, &[7; OVERSIZED_LEN]).unwrap();
        disk.hold_syncs();
        assert!(block_on(poll_once(log.sync())).is_none());

        let (_, records) = open_and_replay(&disk.crash_by(seed), options.clone());
        assert!(records[..5] == expected(1..=5), "{seed}");
        assert!(records.len() <= 6, "{seed}");
    }
}

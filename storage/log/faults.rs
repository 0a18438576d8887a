//! Tests of the log on a disk that fails or fills up: no acknowledged record is lost, and a failed sync is never
//! retried.

use std::io;
use std::pin::pin;

use futures_lite::future::block_on;

use super::tests::{SEGMENT_LEN, expected, open, open_without_replay, options, path, payload, replayed, write};
use crate::error::{AppendError, PrepareError};
use crate::mem::{Call, MemDisk, poll_once};

#[test]
fn failed_sync_is_permanent_and_never_retried() {
    for call in [Call::Sync, Call::Write] {
        let disk = MemDisk::new();
        let (log, ..) = open(&disk);
        write(&log, 1..=3);
        log.append(4, b"four").unwrap();

        disk.fail_next(call, io::ErrorKind::Other);
        let error = block_on(log.sync()).unwrap_err();
        assert!(error.to_string().contains(&path(1).display().to_string()), "{error}");

        let before = disk.recorded();
        assert!(block_on(log.sync()).is_err());
        assert!(block_on(log.mark()).is_err());
        assert_eq!(disk.recorded(), before, "the disk must not be accessed again");
        assert_eq!(log.append(5, b"five"), Err(AppendError::Failed));
        assert!(!log.has_room());
        assert_eq!(log.durable_seq(), 3, "nothing more is acknowledged");
        assert_eq!(replayed(&disk.crash())[..3], expected(1..=3));
    }
}

/// Regression: the next process found the failed batch in the page cache, and appended to it. Its sync skipped those
/// pages, so the log on the disk had a hole before acknowledged records.
#[test]
fn records_found_after_a_failed_sync_survive_a_power_failure() {
    // The batches span blocks. At the end of a segment, one sync closes it and a second begins the next.
    for batches in 0..20 {
        for good_syncs in [0, 1] {
            check_restart_after_failed_sync(batches, good_syncs);
        }
    }
}

/// Writes `batches` batches, and then one more, of whose syncs only `good_syncs` succeed. Checks that the records that
/// the next process finds, and those that it appends, survive a power failure.
fn check_restart_after_failed_sync(batches: usize, good_syncs: usize) {
    const RECORDS_PER_BATCH: usize = 12;
    let case = format!("{batches}, {good_syncs}");
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    let mut seqs = 1..;
    let mut append_batch = || {
        block_on(log.prepare_next()).unwrap();
        for seq in seqs.by_ref().take(RECORDS_PER_BATCH) {
            log.append(seq, &payload(seq)).unwrap();
        }
    };

    for _ in 0..batches {
        append_batch();
        while log.pending() > 0 {
            block_on(log.sync()).unwrap();
        }
    }

    append_batch();
    disk.fail_after(Call::Sync, good_syncs, io::ErrorKind::Other);
    while log.pending() > 0 {
        if block_on(log.sync()).is_err() {
            break;
        }
    }
    disk.clear_faults();

    let (log, recovered, _) = open(&disk);
    assert_eq!(replayed(&disk.crash()), expected(1..=recovered.last_seq), "{case}");

    let last = recovered.last_seq + 2;
    write(&log, recovered.last_seq + 1..=last);
    assert_eq!(replayed(&disk.crash()), expected(1..=last), "{case}");
}

#[test]
fn opening_waits_until_the_last_batch_can_be_written_again() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    log.append(1, &payload(1)).unwrap();
    disk.fail_next(Call::Sync, io::ErrorKind::Other);
    block_on(log.sync()).unwrap_err();
    disk.copy_on_write();
    disk.set_free(Some(0));
    let mut opening = pin!(open_without_replay(disk.clone(), options(), 0));
    assert!(poll_once(opening.as_mut()).is_pending());

    disk.set_free(None);
    block_on(opening).unwrap();
    assert_eq!(replayed(&disk.crash()), expected([1]));
}

#[test]
fn full_disk_rejects_writes_until_space_is_freed() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    disk.set_free(Some(1000));
    let error = block_on(log.prepare_next()).unwrap_err();
    assert!(matches!(error, PrepareError::NoSpace { .. }), "{error}");

    let mut acked = 0;
    let refused = loop {
        match log.append(acked + 1, &payload(acked + 1)) {
            Ok(()) => acked = block_on(log.sync()).unwrap(),
            Err(error) => break error,
        }
    };
    assert_eq!(refused, AppendError::NoSpace);
    assert!(acked > 50, "the active segment is still used to its end");
    assert!(!log.has_room());
    assert!(block_on(log.prepare_next()).is_err());
    assert_eq!(
        disk.paths().len(),
        1,
        "a failed preparation leaves no file: {:?}",
        disk.paths()
    );
    assert_eq!(
        replayed(&disk.crash()),
        expected(1..=acked),
        "nothing acknowledged is lost"
    );

    disk.set_free(Some(3 * SEGMENT_LEN));
    block_on(log.prepare_next()).unwrap();
    assert!(log.has_room());
    write(&log, acked + 1..=acked + 50);
    assert_eq!(replayed(&disk.crash()), expected(1..=acked + 50));
}

#[test]
fn has_room_turns_false_before_a_maximum_length_record_is_rejected() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    let longest = vec![1; options().record_len_max];
    let mut seq = 0;
    while log.has_room() {
        seq += 1;
        log.append(seq, &longest).unwrap();
        block_on(log.sync()).unwrap();
    }
    assert!(log.has_room_for(10), "short ones still fit");

    log.append(seq + 1, b"close a session").unwrap();
    block_on(log.sync()).unwrap();
}

#[test]
fn full_disk_is_detected_at_every_step_of_preparing_a_segment() {
    for call in [
        Call::Open,
        Call::Allocate,
        Call::Write,
        Call::Sync,
        Call::Rename,
        Call::SyncDir,
    ] {
        let disk = MemDisk::new();
        let (log, ..) = open(&disk);
        write(&log, 1..=2);
        drop(log);
        disk.remove_unrecorded(&path(2));
        let (log, ..) = open(&disk);

        disk.fail_next(call, io::ErrorKind::StorageFull);
        let error = block_on(log.prepare_next()).unwrap_err();
        assert!(matches!(error, PrepareError::NoSpace { .. }), "{call:?}: {error}");
        write(&log, 3..=200);
        assert_eq!(replayed(&disk.crash()), expected(1..=200), "{call:?}");
    }
}

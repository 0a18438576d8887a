//! Tests of the log on a disk that fails or fills up: no acknowledged record is lost, and a failed sync is never
//! retried.

use std::io;
use std::path::PathBuf;

use futures_lite::future::block_on;

use super::tests::{SEGMENT_LEN, expected, open, options, payload, write};
use crate::error::{AppendError, PrepareError};
use crate::mem::{Call, MemDisk};
use crate::segment;

fn path(index: u64) -> PathBuf {
    PathBuf::from("/log").join(segment::name(index))
}

#[test]
fn failed_sync_is_permanent_and_never_retried() {
    for call in [Call::Sync, Call::Write] {
        let disk = MemDisk::new();
        let (log, ..) = open(&disk);
        write(&log, 1..=3);
        log.append(4, b"four").unwrap();
        disk.fail(call, 0, 1, io::ErrorKind::Other);
        let error = block_on(log.sync()).unwrap_err();
        assert!(error.to_string().contains(&path(1).display().to_string()), "{error}");
        let before = disk.recorded();
        assert!(block_on(log.sync()).is_err());
        assert!(block_on(log.mark()).is_err());
        assert_eq!(disk.recorded(), before, "the disk must not be accessed again");
        assert_eq!(log.append(5, b"five"), Err(AppendError::Failed));
        assert!(!log.has_room());
        assert_eq!(log.durable_seq(), 3, "nothing more is acknowledged");
        assert_eq!(open(&disk.crash()).2[..3], expected(1..=3));
    }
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
    assert!(acked > 50 && !log.has_room());
    assert!(block_on(log.prepare_next()).is_err());
    assert_eq!(disk.paths().len(), 1, "a failed preparation leaves no file: {:?}", disk.paths());
    assert_eq!(open(&disk.crash()).2, expected(1..=acked), "nothing acknowledged is lost");
    disk.set_free(Some(3 * SEGMENT_LEN));
    block_on(log.prepare_next()).unwrap();
    assert!(log.has_room());
    write(&log, acked + 1..=acked + 50);
    assert_eq!(open(&disk.crash()).2, expected(1..=acked + 50));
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
    for call in [Call::Open, Call::Allocate, Call::Write, Call::Sync, Call::Rename, Call::SyncDir] {
        let disk = MemDisk::new();
        let (log, ..) = open(&disk);
        write(&log, 1..=2);
        let (log, ..) = {
            drop(log);
            disk.remove_unrecorded(&path(2));
            open(&disk)
        };
        disk.fail(call, 0, 1, io::ErrorKind::StorageFull);
        let error = block_on(log.prepare_next()).unwrap_err();
        assert!(matches!(error, PrepareError::NoSpace { .. }), "{call:?}: {error}");
        write(&log, 3..=200);
        assert_eq!(open(&disk.crash()).2, expected(1..=200), "{call:?}");
    }
}

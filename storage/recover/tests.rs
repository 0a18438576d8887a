//! One test for each row of the recovery tables, and for each kind of disk fault.

mod crashes;

use std::io;
use std::path::PathBuf;

use futures_lite::future::block_on;

use super::*;
use crate::disk::{BLOCK, DiskFile, OpenMode};
use crate::log::Log;
use crate::log::tests::{
    SEGMENT_LEN, expected, open, open_from, open_without_replay, options, path, replayed, replayed_from, write,
};
use crate::mem::{Call, MemDisk};
use crate::record::{BATCH_HEADER_LEN, SegmentId};
use crate::segment::{BATCHES_AT, Next};

/// Writes a log of `count` records, one per batch. A large count spans several segments.
fn written_log(count: u64) -> MemDisk {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    write(&log, 1..=count);
    disk.copy()
}

fn open_error(disk: &MemDisk) -> OpenError {
    open_from(disk, 0).err().expect("the log must not open")
}

#[track_caller]
fn assert_corrupt(disk: &MemDisk, index: u64) {
    let before: Vec<_> = disk.paths().iter().map(|path| disk.bytes(path)).collect();
    let error = open_error(disk);
    assert!(
        matches!(&error, OpenError::Corrupt { path: found, .. } if *found == path(index)),
        "{error}"
    );
    assert!(error.to_string().contains("repair"), "{error}");

    let after: Vec<_> = disk.paths().iter().map(|path| disk.bytes(path)).collect();
    assert!(before == after, "nothing may be changed before the operator decides");
}

/// Returns the start offset of each batch in a segment, and the end offset of the last. A log starts with an empty
/// batch, so in the first segment of [`written_log`], batch `n` holds seq `n`.
fn batch_offsets(disk: &MemDisk, index: u64) -> Vec<u64> {
    let bytes = disk.bytes(&path(index)).unwrap();
    let HeaderStatus::Header(header) = segment::header(&bytes) else {
        panic!("a header")
    };
    let mut cursor = Cursor::start(&header);
    let mut offsets = vec![cursor.offset];
    while let Next::Batch { after, .. } = segment::next(header.segment_id, &bytes, &cursor, None) {
        cursor = after;
        offsets.push(cursor.offset);
    }
    offsets
}

/// Returns the number of segments that have a valid header.
fn segments_in_use(disk: &MemDisk) -> u64 {
    let used = |path: &&PathBuf| matches!(segment::header(&disk.bytes(path).unwrap()), HeaderStatus::Header(_));
    disk.paths().iter().filter(used).count() as u64
}

#[test]
fn purge_is_not_misled_by_a_damaged_header_below_the_snapshot() {
    let salt = options().salt;
    let other_segment = SegmentId { salt, index: 1 };
    let other_log = SegmentId {
        salt: salt + 1,
        index: 2,
    };

    // `None` flips a bit instead of replacing the header.
    for segment_id in [None, Some(other_segment), Some(other_log)] {
        let disk = written_log(400);
        disk.corrupt(&path(2), |bytes| match segment_id {
            None => bytes[20] ^= 1,
            Some(segment_id) => Header::first(segment_id, SEGMENT_LEN, 1).encode(bytes),
        });

        let (log, ..) = open_from(&disk, 390).unwrap();
        assert_eq!(
            block_on(log.purge_before(50)).unwrap(),
            0,
            "{segment_id:?}: the first segment has seq 50"
        );
        assert!(
            block_on(log.purge_before(390)).unwrap() >= 2,
            "{segment_id:?}: covered segments are still purged"
        );
    }
}

#[test]
fn bit_flip_before_the_last_batch_is_reported_as_corruption() {
    let intact = written_log(6);
    let offsets = batch_offsets(&intact, 1);
    let last = offsets[offsets.len() - 2];
    for at in BATCHES_AT..last {
        let disk = intact.copy();
        disk.corrupt(&path(1), |bytes| bytes[at as usize] ^= 1 << (at % 8));
        assert_corrupt(&disk, 1);
    }

    let segment_header_len = 64;
    for at in 0..segment_header_len {
        let disk = intact.copy();
        disk.corrupt(&path(1), |bytes| bytes[at] ^= 1 << (at % 8));
        assert_corrupt(&disk, 1);
    }
}

#[test]
fn damage_is_reported_where_it_is() {
    let disk = written_log(6);
    let offset = batch_offsets(&disk, 1)[3] as usize;
    disk.corrupt(&path(1), |bytes| bytes[offset + BATCH_HEADER_LEN + 20] ^= 4);
    let OpenError::Corrupt { offset: reported, .. } = open_error(&disk) else {
        panic!("corrupt")
    };
    assert_eq!(reported as usize, offset + BATCH_HEADER_LEN);
}

#[test]
fn damage_in_an_older_segment_is_reported_as_corruption() {
    let intact = written_log(300);
    assert!(segments_in_use(&intact) >= 3);
    let offsets = batch_offsets(&intact, 2);
    let first_batch = offsets[0];
    let second_batch = offsets[1];
    let last_batch = offsets[offsets.len() - 2];
    // All these bytes belong to batch headers.
    for at in [first_batch, second_batch + 30, last_batch, last_batch + 50] {
        let disk = intact.copy();
        disk.corrupt(&path(2), |bytes| bytes[at as usize] ^= 8);
        assert_corrupt(&disk, 2);
    }
}

#[test]
fn mark_proves_the_last_batch() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    write(&log, 1..=6);
    let in_last_record = batch_offsets(&disk, 1)[6] as usize + BATCH_HEADER_LEN + 36;
    let unmarked = disk.copy();
    unmarked.corrupt(&path(1), |bytes| bytes[in_last_record] ^= 1);

    // A known limit: without a later batch, this cannot be distinguished from a torn tail.
    assert_eq!(replayed(&unmarked), expected(1..=5));
    let restarted = disk.copy();
    let (restarted_log, ..) = open(&restarted);
    block_on(restarted_log.mark()).unwrap();
    block_on(log.mark()).unwrap();

    for marked in [disk.copy(), restarted] {
        assert_eq!(replayed(&marked), expected(1..=6));
        marked.corrupt(&path(1), |bytes| bytes[in_last_record] ^= 1);
        assert_corrupt(&marked, 1);
    }
    let before = disk.recorded();
    block_on(log.mark()).unwrap();
    assert_eq!(disk.recorded(), before, "there is nothing more to prove");
}

#[test]
fn snapshot_proves_the_tail() {
    let disk = written_log(6);
    let in_last_record = batch_offsets(&disk, 1)[6] as usize + BATCH_HEADER_LEN + 36;
    disk.corrupt(&path(1), |bytes| bytes[in_last_record] ^= 1);
    assert!(open_from(&disk.copy(), 5).is_ok());
    let error = open_from(&disk, 6).err().unwrap();
    assert!(matches!(error, OpenError::Corrupt { .. }), "{error}");
}

#[test]
fn missing_segment_is_named() {
    let intact = written_log(300);
    for index in 1..segments_in_use(&intact) {
        let disk = intact.copy();
        disk.remove_unrecorded(&path(index));
        let error = open_error(&disk);
        match index {
            1 => assert!(matches!(error, OpenError::Gap { from_seq: 0, .. }), "{error}"),
            _ => assert!(
                matches!(&error, OpenError::Missing { path: found } if *found == path(index)),
                "{error}"
            ),
        }
    }
}

#[test]
fn successor_of_a_closed_segment_must_exist() {
    let intact = written_log(300);
    let last = segments_in_use(&intact);
    intact.remove_unrecorded(&path(last + 1));
    assert!(
        open_from(&intact.copy(), 0).is_ok(),
        "a prepared segment may be missing"
    );

    intact.remove_unrecorded(&path(last));
    let error = open_error(&intact);
    assert!(
        matches!(&error, OpenError::Missing { path: found } if *found == path(last)),
        "{error}"
    );
}

#[test]
fn swapped_segments_are_rejected() {
    let disk = written_log(300);
    disk.swap(&path(2), &path(3));
    assert!(matches!(open_error(&disk), OpenError::Corrupt { .. }));
}

#[test]
fn segment_of_another_log_is_rejected() {
    let disk = written_log(300);
    let other = MemDisk::new();
    let (log, ..) = open(&other);
    write(&log, 2..=310);
    let foreign = other.bytes(&path(2)).unwrap();
    disk.corrupt(&path(2), |bytes| *bytes = foreign);
    assert_corrupt(&disk, 2);
}

#[test]
fn older_copy_of_a_segment_is_rejected() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    write(&log, 1..=20);
    let old = disk.bytes(&path(1)).unwrap();
    write(&log, 21..=300);
    let disk = disk.copy();
    disk.corrupt(&path(1), |bytes| *bytes = old);
    assert_corrupt(&disk, 1);
}

#[test]
fn shortened_segments_are_reported() {
    let intact = written_log(300);
    let last = segments_in_use(&intact);
    for index in [1, 2, last] {
        for len in [0, 1, BLOCK - 1, BLOCK, BLOCK + 8, 20_000, SEGMENT_LEN as usize - 1] {
            let disk = intact.copy();
            disk.corrupt(&path(index), |bytes| bytes.truncate(len));
            let result = open_from(&disk, 0);
            let error = result.err().unwrap();
            assert!(
                matches!(&error, OpenError::Corrupt { path: found, .. } if *found == path(index)),
                "{len}: {error}"
            );
        }
    }
}

#[test]
fn only_segment_without_a_header_is_damage() {
    for len in [0, 100, SEGMENT_LEN as usize] {
        let disk = written_log(3);
        disk.remove_unrecorded(&path(2));
        disk.corrupt(&path(1), |bytes| *bytes = vec![0; len]);
        assert_corrupt(&disk, 1);
    }
}

#[test]
fn short_prepared_segment_is_recreated() {
    for len in [0, 5000, SEGMENT_LEN as usize] {
        let disk = written_log(5);
        disk.corrupt(&path(2), |bytes| *bytes = vec![0x77; len]);
        let disk = disk.copy();
        let (log, _, records) = open(&disk);
        assert_eq!(records, expected(1..=5));
        write(&log, 6..=200);
        assert_eq!(replayed(&disk.crash()), expected(1..=200));
    }
}

#[test]
fn header_lost_before_proven_batches_is_damage() {
    let disk = written_log(300);
    let last = segments_in_use(&disk);
    assert!(batch_offsets(&disk, last).len() > 3);

    for value in [0, 0xEE] {
        let disk = disk.copy();
        disk.corrupt(&path(last), |bytes| bytes[..BLOCK].fill(value));
        assert_corrupt(&disk, last);
    }
}

#[test]
fn newer_format_is_left_alone() {
    let disk = written_log(3);
    disk.corrupt(&path(1), |bytes| {
        bytes[8] = 3;
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&bytes[8..12]);
        hasher.update(&bytes[16..64]);
        let crc = hasher.finalize();
        bytes[12..16].copy_from_slice(&crc.to_le_bytes());
    });
    assert!(matches!(open_error(&disk), OpenError::Version { version: 3, .. }));
}

#[test]
fn snapshot_without_a_log_is_an_error() {
    let disk = MemDisk::new();
    let error = open_from(&disk, 77).err().unwrap();
    assert!(matches!(error, OpenError::NoLog { from_seq: 77, .. }), "{error}");

    let mut import = options();
    import.may_create_after_snapshot = true;
    let (log, recovered) = block_on(open_without_replay(disk.clone(), import, 77)).unwrap();
    assert!(recovered.created);
    log.append(78, b"first").unwrap();
    block_on(log.sync()).unwrap();
    assert_eq!(replayed_from(&disk, 77), [(78, b"first".to_vec())]);
}

#[test]
fn damage_below_the_snapshot_does_not_matter() {
    let disk = written_log(400);
    disk.corrupt(&path(1), |bytes| bytes[5000] ^= 1);
    disk.remove_unrecorded(&path(2));
    assert_eq!(replayed_from(&disk, 390), expected(391..=400));
}

#[test]
fn fallback_to_an_older_snapshot_needs_the_log_from_there() {
    let disk = written_log(400);
    let (log, ..) = open_from(&disk, 390).unwrap();
    // Snapshots at 200 and 390 are kept: the log must reach back to the older.
    block_on(log.purge_before(200)).unwrap();
    assert_eq!(replayed_from(&disk, 200), expected(201..=400));
}

#[test]
fn directory_without_permission_is_named() {
    let intact = written_log(3);
    for call in [Call::CreateDir, Call::List, Call::Map, Call::Open] {
        let disk = intact.copy();
        disk.fail_next(call, io::ErrorKind::PermissionDenied);
        let error = open_error(&disk);
        assert!(matches!(error, OpenError::Io { .. }), "{error}");

        let text = error.to_string();
        assert!(text.contains("/log"), "{text}");
        assert!(text.contains("check its owner"), "{text}");
        assert_eq!(replayed(&disk), expected(1..=3), "nothing was harmed");
    }
}

#[test]
fn io_errors_during_recovery_lose_no_data() {
    let intact = crashes::crash_during_sync(100, 101..=110, 3);
    let calls = [
        Call::CreateDir,
        Call::List,
        Call::Map,
        Call::Open,
        Call::Write,
        Call::Sync,
        Call::SyncDir,
        Call::Remove,
    ];

    for call in calls {
        for skip in 0..6 {
            let disk = intact.copy();
            disk.fail_after(call, skip, io::ErrorKind::Other);
            // This attempt may fail or not, depending on whether it reaches the faulty call.
            let _ = open_from(&disk, 0);
            disk.clear_faults();
            assert_eq!(
                replayed(&disk.crash())[..100],
                expected(1..=100),
                "{call:?} after {skip}"
            );
        }
    }
}

#[test]
fn record_rejected_by_the_caller_fails_recovery() {
    let disk = written_log(5);
    let visit = |seq, _: &[u8]| {
        if seq == 4 {
            Err("unknown type 99".into())
        } else {
            Ok(())
        }
    };
    let error = block_on(Log::open(disk, options(), 0, visit, |_, _| ())).err().unwrap();
    assert!(matches!(error, OpenError::Refused { seq: 4, .. }), "{error}");
    assert_eq!(
        std::error::Error::source(&error).unwrap().to_string(),
        "unknown type 99"
    );
}

#[test]
fn progress_rises_to_the_total() {
    let disk = written_log(300);
    let mut calls = Vec::new();
    let progress = |done, total| calls.push((done, total));

    block_on(Log::open(disk, options(), 0, |_, _| Ok(()), progress)).unwrap();

    assert!(calls.len() >= 3, "{calls:?}");
    assert!(calls.is_sorted(), "{calls:?}");
    let (done, total) = *calls.last().unwrap();
    assert_eq!(done, total);
}

#[test]
fn left_overs_of_a_crash_are_removed_and_other_files_are_not() {
    let disk = written_log(5);
    let dir = PathBuf::from("/log");
    for name in [
        "new.0000000000000009",
        "spare.0000000000000001",
        "spare.0000000000000002",
        "lock",
        "notes.txt",
    ] {
        let file = block_on(disk.open(&dir.join(name), OpenMode::Fresh, options().strategy)).unwrap();
        let len = if name.starts_with("spare") { SEGMENT_LEN } else { 10 };
        block_on(file.allocate(len)).unwrap();
    }

    open(&disk);
    let names: Vec<String> = disk
        .paths()
        .iter()
        .map(|path| path.file_name().unwrap().to_string_lossy().into_owned())
        .collect();
    assert_eq!(
        names,
        [
            "lock",
            "notes.txt",
            "segment.0000000000000001",
            "segment.0000000000000002",
            "spare.0000000000000001"
        ]
    );
}

#[test]
fn storage_reads_no_clock() {
    // Clock jumps cannot affect code that never reads the time.
    let mut files = vec![PathBuf::from(env!("CARGO_MANIFEST_DIR"))];

    // The names are split, so that this file does not match them.
    let clocks = [
        ["Instant", "::"].concat(),
        ["System", "Time"].concat(),
        ["time", "::now"].concat(),
    ];

    while let Some(path) = files.pop() {
        if path.is_dir() {
            files.extend(std::fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|ext| ext == "rs") {
            let text = std::fs::read_to_string(&path).unwrap();
            // `os/file.rs` may use the monotonic clock, which does not jump, to time its syncs. The pacer's tests take
            // the origin of their simulated time from it.
            let monotonic_users = ["os/file.rs", "pacer/tests.rs", "pacer/tests/model.rs"];
            let [_monotonic, wall_clocks @ ..] = &clocks;
            let clocks = if monotonic_users.iter().any(|file| path.ends_with(file)) {
                &wall_clocks[..]
            } else {
                &clocks[..]
            };
            assert!(clocks.iter().all(|clock| !text.contains(clock)), "{}", path.display());
        }
    }
}

/// Regression: a cancelled preparation renamed its file after recovery had listed it, and the log did not open.
#[test]
fn leftover_file_that_vanishes_is_ignored() {
    let disk = written_log(3);
    let leftover = PathBuf::from("/log").join(segment::new_name(9));
    block_on(disk.open(&leftover, OpenMode::Fresh, options().strategy)).unwrap();
    disk.fail_next(Call::Remove, io::ErrorKind::NotFound);
    let (log, ..) = open(&disk);
    assert_eq!(log.last_seq(), 3);
}

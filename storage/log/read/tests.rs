//! Tests that cursors return every durable record once and in order, while the log is appended to, purged and
//! truncated.

mod model;

use std::pin::pin;

use super::*;
use crate::log::tests::{Records, expected, open, open_from, payload, spares, write};
use crate::mem::{Call, MemDisk, block_on, poll_once};

/// Reads all records that the cursor has not returned yet.
fn read_remaining(cursor: &mut LogCursor<MemDisk>) -> Result<Records, ReadError> {
    let mut records = Records::new();
    while let Some((seq, payload)) = cursor.next()? {
        records.push((seq, payload.to_vec()));
    }
    Ok(records)
}

fn read(log: &Log<MemDisk>, seq: u64) -> Records {
    read_remaining(&mut log.read_after(seq).unwrap()).unwrap()
}

/// Writes a log with the seqs 10, 20, ... up to `10 * last`, in batches of three. A segment holds about 120 records.
fn written_log(last: u64) -> (MemDisk, Log<MemDisk>) {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    for number in 1..=last {
        block_on(log.prepare_next()).unwrap();
        log.append(number * 10, &payload(number * 10)).unwrap();
        if number % 3 == 0 || number == last {
            block_on(log.sync()).unwrap();
            block_on(log.mark()).unwrap();
        }
    }
    (disk, log)
}

/// Returns the records of [`written_log`] with the seqs `10 * from` to `10 * to`.
fn tenfold_records(from: u64, to: u64) -> Records {
    expected((from..=to).map(|number| number * 10))
}

fn located(at_or_below: u64, above: Option<u64>) -> Located {
    Located { at_or_below, above }
}

#[test]
fn everything_above_any_seq_is_read() {
    let (disk, log) = written_log(400);
    let (reopened, ..) = open_from(&disk.copy(), 3990).unwrap();
    for log in [&log, &reopened] {
        assert_eq!(log.oldest(), 0);
        // The first records, those around the end of the first segment, and the last ones.
        for number in [
            0, 1, 2, 3, 100, 120, 121, 122, 123, 124, 125, 126, 127, 128, 240, 398, 399, 400,
        ] {
            assert_eq!(
                read(log, number * 10),
                tenfold_records(number + 1, 400),
                "after {number}"
            );
            assert_eq!(
                read(log, number * 10 + 5),
                tenfold_records(number + 1, 400),
                "after {number}, between"
            );
        }
        assert_eq!(read(log, u64::MAX), []);
    }
}

#[test]
fn neighbours_of_any_seq_are_found() {
    let (_, log) = written_log(300);
    assert_eq!(log.locate(5).unwrap(), located(0, Some(10)));
    for number in 1..300 {
        let seq = number * 10;
        assert_eq!(log.locate(seq).unwrap(), located(seq, Some(seq + 10)));
        assert_eq!(log.locate(seq + 9).unwrap(), located(seq, Some(seq + 10)));
    }
    assert_eq!(log.locate(3000).unwrap(), located(3000, None));
    assert_eq!(log.locate(9999).unwrap(), located(3000, None));

    log.append(3010, b"waits").unwrap();
    assert_eq!(log.locate(3000).unwrap().above, None, "pending records are not visible");
}

#[test]
fn cursor_at_the_end_continues_after_new_records() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    let mut cursor = log.read_after(0).unwrap();
    let mut records = Records::new();
    for seq in 1..=400 {
        block_on(log.prepare_next()).unwrap();
        log.append(seq, &payload(seq)).unwrap();
        assert!(cursor.next().unwrap().is_none(), "not durable yet");

        if seq % 4 == 0 {
            block_on(log.sync()).unwrap();
            records.extend(read_remaining(&mut cursor).unwrap());
            assert_eq!(cursor.after(), seq);
        }
    }
    assert_eq!(records, expected(1..=400));
}

#[test]
fn unsynced_rollover_is_not_read() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    const DURABLE_SEQ: u64 = 100;
    write(&log, 1..=DURABLE_SEQ);
    block_on(log.prepare_next()).unwrap();
    let start_seq = DURABLE_SEQ - 10;
    let mut cursor = log.read_after(start_seq).unwrap();
    assert_eq!(
        read_remaining(&mut cursor).unwrap(),
        expected(start_seq + 1..=DURABLE_SEQ)
    );

    let segment_count = || log.state.borrow().segments.len();
    assert_eq!(segment_count(), 1, "the durable records must fit in the first segment");
    while segment_count() == 1 {
        let seq = log.last_seq() + 1;
        log.append(seq, &payload(seq)).unwrap();
    }
    assert_eq!(read_remaining(&mut cursor).unwrap(), []);
    let last = block_on(log.sync()).unwrap();
    assert_eq!(read_remaining(&mut cursor).unwrap(), expected(DURABLE_SEQ + 1..=last));
}

#[test]
fn purged_range_is_an_error_but_a_mapped_segment_is_read_to_its_end() {
    const SNAPSHOT_SEQ: u64 = 3900;
    let (disk, log) = written_log(400);
    let mut early = log.read_after(0).unwrap();
    let mut late = log.read_after(SNAPSHOT_SEQ).unwrap();
    let (first_seq, _) = early.next().unwrap().unwrap();
    assert_eq!(first_seq, 10);

    let purged = block_on(log.purge_before(SNAPSHOT_SEQ)).unwrap();
    assert!(purged > 1);
    assert_eq!(
        spares(&disk),
        purged - 1,
        "the segment being read is not kept as a spare, but the next one is"
    );

    let oldest = log.oldest();
    for number in 2.. {
        match early.next() {
            Ok(found) => assert_eq!(found.unwrap(), (number * 10, payload(number * 10).as_slice())),
            Err(error) => {
                assert!(
                    matches!(error, ReadError::Purged { oldest: found } if found == oldest),
                    "{error}"
                );
                assert!(number > 100, "the mapped segment has more records than that");
                break;
            }
        }
    }
    assert!(matches!(early.next(), Err(ReadError::Purged { .. })));

    // A cursor beyond the purged range is not affected.
    assert_eq!(
        read_remaining(&mut late).unwrap(),
        tenfold_records(SNAPSHOT_SEQ / 10 + 1, 400)
    );

    // A new cursor can start at the oldest seq, but not before it.
    assert!(matches!(
        log.read_after(oldest - 1).err().unwrap(),
        ReadError::Purged { .. }
    ));
    assert!(matches!(log.locate(oldest - 1).unwrap_err(), ReadError::Purged { .. }));
    assert_eq!(read(&log, oldest), tenfold_records(oldest / 10 + 1, 400));
}

#[test]
fn segment_being_purged_is_hidden_from_new_cursors() {
    let (disk, log) = written_log(1000);
    disk.hold_syncs();
    let oldest_during_purge = {
        // The first segments become spares, and the purge is cancelled while removing the next.
        let mut purge = pin!(log.purge_before(9900));
        assert!(poll_once(purge.as_mut()).is_pending());
        log.oldest()
    };
    let oldest = log.oldest();
    assert!(0 < oldest, "a cancelled purge restores its segment");
    assert!(oldest < oldest_during_purge, "a cancelled purge restores its segment");
    assert_eq!(read(&log, oldest), tenfold_records(oldest / 10 + 1, 1000));

    disk.release_syncs();
    assert!(block_on(log.purge_before(9900)).unwrap() > 1);
}

#[test]
fn purge_tolerates_a_segment_that_is_already_removed() {
    let (disk, log) = written_log(400);
    // Simulates an earlier purge that removed the file but then failed.
    block_on(disk.remove(&log.segment_path(1))).unwrap();
    assert!(block_on(log.purge_before(3900)).unwrap() > 1);
}

#[test]
fn cursor_continues_after_its_fully_read_segment_is_purged() {
    // On rollover an empty batch closes the segment. The cursor has not read that batch.
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    let mut cursor = log.read_after(0).unwrap();
    let mut records = Records::new();
    while log.state.borrow().active.segment_id.index == 1 {
        records.extend(read_remaining(&mut cursor).unwrap());
        write(&log, [log.last_seq() + 1]);
    }
    let last = log.last_seq();
    assert_eq!(cursor.after(), last - 1);

    write(&log, last + 1..=last + 5);
    assert_eq!(block_on(log.purge_before(last + 5)).unwrap(), 1);
    assert_eq!(log.oldest(), last - 1);
    records.extend(read_remaining(&mut cursor).unwrap());
    assert_eq!(records, expected(1..=last + 5));
}

#[test]
fn cursor_beyond_the_durable_end_ignores_purges_below_it() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    let first_durable_seq = 5;
    let snapshot_seq = 285;
    let cursor_seq = 290;
    let last_seq = 300;
    write(&log, 1..=first_durable_seq);
    let mut cursor = log.read_after(cursor_seq).unwrap();
    assert_eq!(read_remaining(&mut cursor).unwrap(), []);

    write(&log, first_durable_seq + 1..=last_seq);
    assert!(block_on(log.purge_before(snapshot_seq)).unwrap() > 0);
    assert!(log.oldest() > first_durable_seq);
    assert_eq!(
        read_remaining(&mut cursor).unwrap(),
        expected(cursor_seq + 1..=last_seq)
    );
}

#[test]
fn purged_segment_without_records_is_not_missed() {
    // Truncating to the start of a segment leaves that segment in the log without records.
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    write(&log, 1..=300);
    let first_segment_end = log.state.borrow().segments[1].prev_seq;
    let last_seq = first_segment_end + 9;
    block_on(log.truncate_after(first_segment_end)).unwrap();
    write(&log, first_segment_end + 1..=last_seq);

    let mut cursor = log.read_after(first_segment_end - 1).unwrap();
    let (seq, _) = cursor.next().unwrap().unwrap();
    assert_eq!(seq, first_segment_end);

    assert_eq!(block_on(log.purge_before(last_seq)).unwrap(), 2);
    assert_eq!(
        read_remaining(&mut cursor).unwrap(),
        expected(first_segment_end + 1..=last_seq)
    );
}

#[test]
fn segment_being_read_is_not_reused() {
    let (disk, log) = written_log(300);
    let cursor = log.read_after(0).unwrap();
    assert_eq!(block_on(log.purge_before(1500)).unwrap(), 1);
    assert_eq!(spares(&disk), 0, "the segment is removed instead");
    drop(cursor);
}

#[test]
fn segment_is_reused_once_its_cursor_is_dropped() {
    let (disk, log) = written_log(300);
    drop(log.read_after(0).unwrap());
    assert_eq!(block_on(log.purge_before(1500)).unwrap(), 1);
    assert_eq!(spares(&disk), 1, "an unread segment is kept as a spare");
}

#[test]
fn truncation_ends_cursors_and_the_next_one_reads_the_new_log() {
    let (_, log) = written_log(300);
    let mut cursor = log.read_after(100).unwrap();
    cursor.next().unwrap();
    block_on(log.truncate_after(1505)).unwrap();
    assert!(matches!(cursor.next(), Err(ReadError::Truncated)));
    assert_eq!(read(&log, 0), tenfold_records(1, 150));
    assert_eq!(log.locate(1500).unwrap(), located(1500, None));

    write(&log, 1501..=1700);
    assert!(matches!(cursor.next(), Err(ReadError::Truncated)));
    assert_eq!(
        read(&log, 1400),
        [tenfold_records(141, 150), expected(1501..=1700)].concat()
    );
    assert_eq!(log.locate(1500).unwrap(), located(1500, Some(1501)));
}

#[test]
fn truncated_log_is_read_after_a_restart() {
    let (disk, log) = written_log(300);
    block_on(log.truncate_after(1505)).unwrap();
    write(&log, 1501..=1700);
    drop(log);

    // Recovery reads only the last segment, but its segment table must still record where the first one was truncated.
    for from_seq in [0, 1550, 1700] {
        let (log, ..) = open_from(&disk.copy(), from_seq).unwrap();
        assert_eq!(log.oldest(), 0);
        assert_eq!(
            read(&log, 0),
            [tenfold_records(1, 150), expected(1501..=1700)].concat(),
            "from {from_seq}"
        );
    }
}

#[test]
fn segments_below_a_gap_are_not_offered() {
    let (disk, log) = written_log(500);
    let path = log.segment_path(2);
    let gap_end = log.state.borrow().segments[2].prev_seq;
    drop(log);
    disk.remove_unrecorded(&path);

    let (log, ..) = open_from(&disk, 5000).unwrap();
    assert_eq!(log.oldest(), gap_end);
    assert!(matches!(log.read_after(0).err().unwrap(), ReadError::Purged { .. }));
    assert_eq!(read(&log, gap_end), tenfold_records(gap_end / 10 + 1, 500));

    block_on(log.purge_before(5000)).unwrap();
    assert_eq!(read(&log, log.oldest()), tenfold_records(log.oldest() / 10 + 1, 500));
}

#[test]
fn damaged_records_are_never_returned() {
    let (disk, log) = written_log(300);
    let paths = [1, 2, 3].map(|index| log.segment_path(index));
    let whole = tenfold_records(1, 300);
    for path in &paths {
        let bytes = disk.bytes(path).unwrap();
        // The step is a prime, so that the damage hits different parts of the batches.
        for at in (0..bytes.len()).step_by(997) {
            disk.corrupt(path, |bytes| bytes[at] ^= 0x10);
            let mut records = Records::new();
            if let Ok(mut cursor) = log.read_after(0) {
                while let Ok(Some((seq, payload))) = cursor.next() {
                    records.push((seq, payload.to_vec()));
                }
            }
            assert_eq!(records, whole[..records.len()], "byte {at} of {}", path.display());
            disk.corrupt(path, |bytes| bytes[at] ^= 0x10);
        }
    }
}

#[test]
fn swapped_or_emptied_segment_is_damage() {
    let (disk, log) = written_log(500);
    let paths = [1, 2, 3].map(|index| log.segment_path(index));
    disk.swap(&paths[1], &paths[2]);
    let mut cursor = log.read_after(0).unwrap();
    assert!(matches!(
        read_remaining(&mut cursor).unwrap_err(),
        ReadError::Damaged { .. }
    ));

    disk.swap(&paths[1], &paths[2]);
    disk.corrupt(&paths[1], |bytes| bytes.truncate(10_000));
    assert!(matches!(
        read_remaining(&mut log.read_after(0).unwrap()).unwrap_err(),
        ReadError::Damaged { .. }
    ));
}

#[test]
fn segment_of_another_history_is_damage() {
    // The foreign segment has the same index, salt and seqs, but follows different records.
    // `start_mask` is XORed into the payloads of the first records.
    let write_history = |start_mask: u8| {
        let disk = MemDisk::new();
        let (log, ..) = open(&disk);
        for seq in 1..=300 {
            block_on(log.prepare_next()).unwrap();
            let mut bytes = payload(seq);
            if seq <= 5 {
                bytes[0] ^= start_mask;
            }
            log.append(seq, &bytes).unwrap();
            block_on(log.sync()).unwrap();
        }
        (disk, log)
    };
    let (disk, log) = write_history(0x00);
    let (foreign, _) = write_history(0x01);

    let path = log.segment_path(2);
    disk.corrupt(&path, |bytes| *bytes = foreign.bytes(&path).unwrap());
    assert!(matches!(
        read_remaining(&mut log.read_after(0).unwrap()).unwrap_err(),
        ReadError::Damaged { .. }
    ));
}

#[test]
fn failed_map_can_be_retried() {
    let (disk, log) = written_log(300);
    disk.fail_next(Call::Map, std::io::ErrorKind::OutOfMemory);
    assert!(matches!(
        log.read_after(0).err().unwrap(),
        ReadError::Io { action: "map", .. }
    ));

    disk.fail_after(Call::Map, 1, std::io::ErrorKind::OutOfMemory);
    let mut cursor = log.read_after(0).unwrap();
    assert!(matches!(
        read_remaining(&mut cursor).unwrap_err(),
        ReadError::Io { action: "map", .. }
    ));

    let after = cursor.after() / 10;
    assert_eq!(read_remaining(&mut cursor).unwrap(), tenfold_records(after + 1, 300));
}

#[test]
fn closed_log_is_not_read() {
    let (disk, log) = written_log(30);
    let mut cursor = log.read_after(0).unwrap();
    log.append(301, b"x").unwrap();
    disk.fail_next(Call::Sync, std::io::ErrorKind::Other);
    assert!(block_on(log.sync()).is_err());
    assert!(matches!(cursor.next(), Err(ReadError::Closed)));
    assert!(matches!(log.read_after(0).err().unwrap(), ReadError::Closed));
}

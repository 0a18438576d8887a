//! Tests that truncated records are permanently gone and the others remain, whatever fails in between.

mod crash;

use std::io::ErrorKind;
use std::pin::pin;

use super::*;
use crate::disk::BLOCK;
use crate::error::{AppendError, OpenError};
use crate::log::tests::{Records, expected, open, open_from, payload, replayed, replayed_from, write};
use crate::mem::{Call, MemDisk, block_on, poll_once};

/// The last seq of a log that spans four segments.
const LAST_SEQ: u64 = 400;

/// A truncation point in the first segment.
const EARLY_SEQ: u64 = 50;

/// Returns the payload of a record appended after a truncation. It differs from the truncated record with the same seq.
fn newer(seq: u64) -> Vec<u8> {
    [payload(seq).as_slice(), b"newer"].concat()
}

/// Returns the records that [`write_newer`] appends for these seqs.
fn newer_records(seqs: impl IntoIterator<Item = u64>) -> Records {
    seqs.into_iter().map(|seq| (seq, newer(seq))).collect()
}

/// Appends `1..=last` in batches of three, and leaves no prepared segment.
fn written_log(last: u64) -> MemDisk {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    for seq in 1..=last {
        block_on(log.prepare_next()).unwrap();
        log.append(seq, &payload(seq)).unwrap();
        if seq % 3 == 0 || seq == last {
            block_on(log.sync()).unwrap();
        }
    }
    if let Some(next) = log.state.borrow_mut().next.take() {
        disk.remove_unrecorded(&log.segment_path(next.index));
    }
    disk.copy()
}

fn segments(disk: &MemDisk) -> usize {
    disk.paths()
        .iter()
        .filter(|path| path.to_string_lossy().contains("/segment."))
        .count()
}

/// Returns the result of a truncation that has removed records.
fn removed_after(last_seq: u64) -> Truncated {
    Truncated {
        last_seq,
        removed: true,
    }
}

/// Appends and syncs a [`newer`] record for each seq.
fn write_newer(log: &Log<MemDisk>, seqs: impl IntoIterator<Item = u64>) {
    for seq in seqs {
        block_on(log.prepare_next()).unwrap();
        log.append(seq, &newer(seq)).unwrap();
        assert_eq!(block_on(log.sync()).unwrap(), seq);
    }
}

#[test]
fn later_records_are_removed_and_the_log_continues() {
    let before = written_log(LAST_SEQ);
    // The points lie around the first batch, around the end of the first segment, and before the end of the log.
    for seq in [0, 1, 2, 3, 4, 100, 125, 126, 127, 200, 250, 398, 399] {
        let disk = before.copy();
        let (log, ..) = open(&disk);
        let truncated = block_on(log.truncate_after(seq)).unwrap();
        assert_eq!(truncated, removed_after(seq));
        assert_eq!(log.last_seq(), seq);
        assert_eq!(log.durable_seq(), seq);
        assert_eq!(log.pending(), 0);
        assert_eq!(replayed(&disk.crash()), expected(1..=seq), "after {seq}");

        write_newer(&log, seq + 1..=seq + 150);
        let records = [expected(1..=seq), newer_records(seq + 1..=seq + 150)].concat();
        assert_eq!(replayed(&disk.crash()), records, "after {seq}");
    }
}

#[test]
fn appending_the_same_records_does_not_revive_their_successors() {
    // If the same records are appended again, the truncated records after them would continue their CRC chain.
    for (last, seq) in [(40, 10), (LAST_SEQ, 250), (LAST_SEQ, 20)] {
        for added in 0..9 {
            let disk = written_log(last);
            let (log, ..) = open(&disk);
            block_on(log.truncate_after(seq)).unwrap();
            write(&log, seq + 1..=seq + added);
            assert_eq!(replayed(&disk.crash()), expected(1..=seq + added));
            let (log, ..) = open(&disk.crash());
            assert_eq!(log.last_seq(), seq + added);
        }
    }
}

#[test]
fn log_can_be_truncated_repeatedly() {
    let disk = written_log(LAST_SEQ);
    let (log, ..) = open(&disk);
    for seq in [390, 389, 250, 240, 3, 2] {
        block_on(log.truncate_after(seq)).unwrap();
        assert_eq!(replayed(&disk.crash()), expected(1..=seq));
    }
    write_newer(&log, 3..=200);
    block_on(log.truncate_after(150)).unwrap();
    write(&log, 151..=300);
    drop(log);
    let records = [expected(1..=2), newer_records(3..=150), expected(151..=300)].concat();
    let (log, _, found) = open(&disk);
    assert_eq!(found, records);
    assert!(block_on(log.purge_before(290)).unwrap() > 1);
    assert_eq!(replayed_from(&disk.crash(), 290), expected(291..=300));
}

#[test]
fn seq_between_two_records_keeps_the_lower_one() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    write(&log, [10, 20, 30, 40]);
    assert_eq!(block_on(log.truncate_after(25)).unwrap(), removed_after(20));
    write(&log, [21, 25]);
    assert_eq!(block_on(log.truncate_after(9)).unwrap(), removed_after(0));
    assert_eq!(replayed(&disk.crash()), expected([]));
}

#[test]
fn truncation_at_or_beyond_the_end_changes_nothing() {
    let disk = written_log(40);
    let (log, ..) = open(&disk);
    let before = disk.recorded();
    for seq in [40, 41, u64::MAX] {
        let truncated = block_on(log.truncate_after(seq)).unwrap();
        assert_eq!(truncated.last_seq, 40);
        assert!(!truncated.removed);
    }
    assert_eq!(disk.recorded(), before);
}

#[test]
fn pending_records_are_removed_too() {
    // In the last two cases, the pending records roll over to the next segment.
    for (durable, pending, seq) in [(40, 5, 43), (40, 5, 40), (40, 5, 39), (120, 40, 125), (120, 40, 150)] {
        let disk = written_log(durable);
        let (log, ..) = open(&disk);
        block_on(log.prepare_next()).unwrap();
        for _ in 0..pending {
            log.append(log.last_seq() + 1, &payload(log.last_seq() + 1)).unwrap();
        }

        assert_eq!(block_on(log.truncate_after(seq)).unwrap().last_seq, seq);
        assert_eq!(log.last_seq(), seq);
        assert_eq!(log.pending(), 0);
        write_newer(&log, [seq + 1]);
        assert_eq!(
            replayed(&disk.crash()),
            [expected(1..=seq), newer_records([seq + 1])].concat()
        );
    }
}

#[test]
fn below_the_oldest_record_nothing_is_changed() {
    let disk = written_log(LAST_SEQ);
    let (log, ..) = open(&disk);
    block_on(log.purge_before(300)).unwrap();
    let oldest = log.oldest();
    let before = disk.recorded();
    assert!(oldest > 100);

    let error = block_on(log.truncate_after(oldest - 1)).unwrap_err();
    assert!(
        matches!(error, TruncateError::Unreachable(ReadError::Purged { oldest: found }) if found == oldest),
        "{error}"
    );
    assert_eq!(disk.recorded(), before);
    assert_eq!(log.last_seq(), LAST_SEQ);
    assert_eq!(block_on(log.truncate_after(oldest)).unwrap(), removed_after(oldest));

    write_newer(&log, oldest + 1..=oldest + 9);
    assert_eq!(
        replayed_from(&disk.crash(), oldest),
        newer_records(oldest + 1..=oldest + 9)
    );
}

#[test]
fn damaged_log_is_not_truncated() {
    let disk = written_log(LAST_SEQ);
    let (log, ..) = open(&disk);
    let path = log.segment_path(2);
    disk.corrupt(&path, |bytes| bytes[20_000] ^= 1);
    let before = disk.recorded();

    let error = block_on(log.truncate_after(230)).unwrap_err();
    assert!(
        matches!(error, TruncateError::Unreachable(ReadError::Damaged { .. })),
        "{error}"
    );
    assert_eq!(disk.recorded(), before);
    write(&log, [LAST_SEQ + 1]);
}

#[test]
fn truncated_segments_are_removed_and_damage_after_the_end_is_ignored() {
    let disk = written_log(LAST_SEQ);
    let (log, ..) = open(&disk);
    block_on(log.truncate_after(EARLY_SEQ)).unwrap();
    assert_eq!(segments(&disk), 2, "{:?}", disk.paths());

    let path = log.segment_path(1);
    let end = disk.bytes(&path).unwrap().len();
    disk.corrupt(&path, |bytes| bytes[end / 2..].fill(0xEE));
    write_newer(&log, [EARLY_SEQ + 1]);
    assert_eq!(
        replayed(&disk.crash()),
        [expected(1..=EARLY_SEQ), newer_records([EARLY_SEQ + 1])].concat()
    );
}

#[test]
fn loss_of_the_truncation_header_is_detected() {
    // If recovery ignored the damage, it would silently bring back the truncated records.
    let disk = written_log(LAST_SEQ);
    let (log, ..) = open(&disk);
    block_on(log.truncate_after(EARLY_SEQ)).unwrap();
    let path = log.segment_path(log.state.borrow().active.segment_id.index);

    disk.corrupt(&path, |bytes| bytes[..BLOCK].fill(0));
    let error = open_from(&disk.copy(), 0).err().unwrap();
    assert!(matches!(error, OpenError::Corrupt { .. }), "{error}");
}

#[test]
fn foreign_records_before_the_truncation_point_are_detected() {
    // The foreign segment has the same index, salt, seqs and lengths, as in an older copy.
    let disk = written_log(LAST_SEQ);
    let (log, ..) = open(&disk);
    block_on(log.truncate_after(EARLY_SEQ)).unwrap();
    let path = log.segment_path(1);

    let foreign = MemDisk::new();
    let (other, ..) = open(&foreign);
    for seq in 1..=EARLY_SEQ + 10 {
        let mut bytes = payload(seq);
        bytes[0] ^= 1;
        other.append(seq, &bytes).unwrap();
        if seq % 3 == 0 {
            block_on(other.sync()).unwrap();
        }
    }

    disk.corrupt(&path, |bytes| *bytes = foreign.bytes(&path).unwrap());
    let error = open_from(&disk, 0).err().unwrap();
    assert!(matches!(error, OpenError::Corrupt { .. }), "{error}");
}

#[test]
fn damage_before_the_truncation_point_is_detected() {
    let disk = written_log(LAST_SEQ);
    let (log, ..) = open(&disk);
    block_on(log.truncate_after(EARLY_SEQ)).unwrap();
    write_newer(&log, EARLY_SEQ + 1..=EARLY_SEQ + 10);

    let path = log.segment_path(1);
    // All these bytes belong to records before the truncation point.
    for at in [5000, 8000, 12_000, 20_000] {
        let disk = disk.copy();
        disk.corrupt(&path, |bytes| bytes[at] ^= 4);
        let error = open_from(&disk, 0).err().unwrap();
        assert!(matches!(error, OpenError::Corrupt { .. }), "byte {at}: {error}");
    }
}

#[test]
fn every_failing_call_leaves_one_log_or_the_other() {
    let before = written_log(OLD_SEQ);
    let mut failed = 0;
    for call in [
        Call::Open,
        Call::Write,
        Call::Allocate,
        Call::Sync,
        Call::Rename,
        Call::Remove,
        Call::SyncDir,
        Call::Map,
    ] {
        for skip in 0..8 {
            for kind in [ErrorKind::StorageFull, ErrorKind::Other] {
                let result = check_truncation_with_fault(&before, call, skip, kind);
                if result.is_err() {
                    failed += 1;
                }
            }
        }
    }
    assert!(failed > 15, "{failed}");
}

/// The last seq of the log before and after a truncation that is interrupted.
const OLD_SEQ: u64 = 300;
const TRUNCATED_SEQ: u64 = 100;

/// Truncates a copy of `before` while one call fails. Checks that the log is the old one or the truncated one, both
/// before and after a restart, and returns the result of the truncation.
fn check_truncation_with_fault(
    before: &MemDisk,
    call: Call,
    skip: usize,
    kind: ErrorKind,
) -> Result<Truncated, TruncateError> {
    let disk = before.copy();
    let (log, ..) = open(&disk);
    disk.fail_after(call, skip, kind);
    let result = block_on(log.truncate_after(TRUNCATED_SEQ));
    disk.clear_faults();

    let case = format!("{call:?} {skip}: {result:?}");
    match &result {
        Ok(truncated) => assert_eq!(truncated.last_seq, TRUNCATED_SEQ, "{case}"),
        Err(TruncateError::Sync(_)) => assert_eq!(log.append(500, b""), Err(AppendError::Failed), "{case}"),
        Err(_) => {
            assert_eq!(log.last_seq(), OLD_SEQ, "{case}");
            assert_eq!(replayed(&disk.crash()), expected(1..=OLD_SEQ), "{case}");
            let retried = block_on(log.truncate_after(TRUNCATED_SEQ)).unwrap();
            assert_eq!(retried.last_seq, TRUNCATED_SEQ, "{case}: again");
        }
    }
    drop(log);

    for disk in [disk.crash(), disk.copy()] {
        let (log, recovered, records) = open(&disk);
        let is_old = result.is_err() && recovered.last_seq == OLD_SEQ;
        assert!(recovered.last_seq == TRUNCATED_SEQ || is_old, "{case}");
        assert_eq!(records, expected(1..=recovered.last_seq), "{case}");
        write_newer(&log, [recovered.last_seq + 1]);
    }
    result
}

#[test]
fn failed_removal_of_truncated_segments_is_retried() {
    let disk = written_log(LAST_SEQ);
    let (log, ..) = open(&disk);
    disk.fail_next(Call::Remove, ErrorKind::PermissionDenied);
    assert!(block_on(log.truncate_after(10)).unwrap().removed);
    assert!(segments(&disk) > 3);

    let copy = disk.copy();
    open(&copy);
    assert_eq!(segments(&copy), 2, "by the next start");
    block_on(log.purge_before(0)).unwrap();
    assert_eq!(segments(&disk), 2, "by the next purge");
}

#[test]
#[should_panic(expected = "one segment is made at a time")]
fn truncation_during_segment_preparation_panics() {
    let disk = written_log(40);
    let (log, ..) = open(&disk);
    disk.hold_syncs();
    let mut preparing = pin!(log.prepare_next());
    assert!(poll_once(preparing.as_mut()).is_pending());
    let _ = block_on(log.truncate_after(5));
}

#[test]
#[should_panic(expected = "nothing is purged while the log is truncated")]
fn purge_during_a_truncation_panics() {
    let disk = written_log(LAST_SEQ);
    let (log, ..) = open(&disk);
    disk.hold_syncs();
    let mut truncating = pin!(log.truncate_after(200));
    assert!(poll_once(truncating.as_mut()).is_pending());
    let _ = block_on(log.purge_before(150));
}

#[test]
fn dropped_truncation_leaves_one_log_or_the_other() {
    for syncs in 0..3 {
        let disk = written_log(OLD_SEQ);
        let (log, ..) = open(&disk);
        disk.hold_syncs_after(syncs);
        assert!(poll_once(pin!(log.truncate_after(TRUNCATED_SEQ))).is_pending());

        disk.release_syncs();
        if let Ok(truncated) = block_on(log.truncate_after(TRUNCATED_SEQ)) {
            assert_eq!(truncated.last_seq, TRUNCATED_SEQ);
            write_newer(&log, [TRUNCATED_SEQ + 1]);
        }

        for disk in [disk.crash(), disk.copy()] {
            let records = replayed(&disk);
            let newer = [expected(1..=TRUNCATED_SEQ), newer_records([TRUNCATED_SEQ + 1])].concat();
            assert!(
                records == newer || records == expected(1..=TRUNCATED_SEQ) || records == expected(1..=OLD_SEQ),
                "{syncs}"
            );
        }
    }
}

#[test]
#[should_panic(expected = "nothing is appended while the log is truncated")]
fn append_during_a_truncation_panics() {
    let disk = written_log(40);
    let (log, ..) = open(&disk);
    disk.hold_syncs();
    let mut truncating = pin!(log.truncate_after(5));
    assert!(poll_once(truncating.as_mut()).is_pending());
    let _ = log.append(41, b"");
}

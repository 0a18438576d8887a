//! Recovers from every subset of the batches in flight, each whole, torn or missing, and then from a second crash.

use std::ops::RangeInclusive;

use super::*;
use crate::disk::{OpenMode, Strategy};
use crate::log::tests::crash_point;

/// The last record that is durable before the batches start.
const DURABLE_SEQ: u64 = 2;

/// The batches in flight. The second covers several blocks.
const BATCHES: [RangeInclusive<u64>; 4] = [3..=4, 5..=18, 19..=19, 20..=22];

/// The outcomes of a write in a crash: whole, missing, and torn in three ways.
pub(super) const OUTCOMES: usize = 5;

/// Returns a disk on which [`BATCHES`] are in flight, and nothing else is unsynced.
fn with_batches_in_flight() -> MemDisk {
    let disk = MemDisk::without_history();
    let (log, _) = open_gapped(&disk);
    for seq in 1..=DURABLE_SEQ {
        log.append(seq, &payload(seq)).unwrap();
        block_on(log.sync()).unwrap();
    }
    let mut window = log.window();
    for seqs in BATCHES {
        start_held(&mut window, seqs);
    }
    disk
}

/// Recovers the log, and checks that it ends with a whole batch, not before `acked`. Returns the log.
fn recover(disk: &MemDisk, acked: u64, case: &str) -> Log<MemDisk> {
    let (log, records) = open_gapped(disk);
    let last = log.last_seq();
    assert_eq!(records, expected(1..=last), "{case}");
    assert!(last >= acked, "{case}: acknowledged up to {acked}, found up to {last}");
    let ends_a_batch = last == DURABLE_SEQ || BATCHES.iter().any(|seqs| *seqs.end() == last);
    assert!(ends_a_batch, "{case}: {last}");
    log
}

/// Returns the batches that the log lacks.
fn missing_batches(log: &Log<MemDisk>) -> impl Iterator<Item = RangeInclusive<u64>> + use<> {
    let last = log.last_seq();
    BATCHES.into_iter().filter(move |seqs| *seqs.start() > last)
}

/// Logs the first missing batch again, as a leader would send it, and checks that a crash then reveals no later one.
fn check_no_batch_returns(disk: &MemDisk, log: &Log<MemDisk>, case: &str) {
    let Some(seqs) = missing_batches(log).next() else {
        return;
    };
    // A batch that had overlapped must return to its old place, or its successor could not follow it.
    let mut window = log.window();
    let last = *seqs.end();
    for seq in seqs {
        log.append(seq, &payload(seq)).unwrap();
    }
    if last != *BATCHES[0].end() {
        log.state.borrow_mut().insert_gap();
    }
    window.start(0);
    drain(&mut window);

    let (_, records) = open_gapped(&disk.crash());
    assert_eq!(records, expected(1..=last), "{case}: a stale batch has returned");
}

#[test]
fn every_subset_of_the_batches_in_flight_recovers() {
    let mut images = 0;
    with_batches_in_flight().images(|image| {
        images += 1;
        let case = crash_point(&image);
        let log = recover(&image.disk, DURABLE_SEQ, &case);
        check_no_batch_returns(&image.disk, &log, &case);

        let whole = image.choice.trim_start_matches('[').split(", ");
        let whole = whole.take_while(|outcome| outcome.starts_with("Whole")).count();
        let kept = BATCHES[..whole].last().map_or(DURABLE_SEQ, |seqs| *seqs.end());
        recover(&image.disk.crash(), kept, &case);
    });
    assert_eq!(images, OUTCOMES.pow(BATCHES.len() as u32));
}

#[test]
fn every_crash_during_that_recovery_recovers() {
    let mut images = 0;
    with_batches_in_flight().images(|first| {
        let disk = first.disk.copy_with_history();
        let found = recover(&disk, DURABLE_SEQ, &crash_point(&first)).last_seq();
        disk.images(|second| {
            images += 1;
            let case = format!("{}, then {}", crash_point(&first), crash_point(&second));
            let log = recover(&second.disk, found, &case);
            assert_eq!(log.last_seq(), found, "{case}");
            check_no_batch_returns(&second.disk, &log, &case);
        });
    });
    assert!(images > 10_000, "{images}");
}

#[test]
fn every_crash_with_the_same_batches_in_flight_again_recovers() {
    with_batches_in_flight().images(|first| {
        let log = recover(&first.disk, DURABLE_SEQ, &crash_point(&first));
        let found = log.last_seq();
        let mut window = log.window();
        let mut started = found;
        for seqs in missing_batches(&log).take(2) {
            started = *seqs.end();
            start_held(&mut window, seqs);
        }

        first.disk.images(|second| {
            let case = format!("{}, then {}", crash_point(&first), crash_point(&second));
            let last = recover(&second.disk, found, &case).last_seq();
            assert!(last <= started, "{case}: a stale batch has returned");
        });
    });
}

/// After the failed sync, the wiped batch reads as zeros although it is still on the disk.
#[test]
fn a_wipe_whose_sync_has_failed_is_repeated() {
    let mut outcomes = [1, 0, 0, 0].into_iter();
    let disk = with_batches_in_flight().crash_with(|_| outcomes.next().unwrap());
    // The first sync is that of the rewrite.
    disk.fail_after(Call::Sync, 1, io::ErrorKind::Other);
    assert!(open_with(&disk, options(), 0).is_err());

    let log = recover(&disk, DURABLE_SEQ, "after the failure");
    assert_eq!(log.last_seq(), DURABLE_SEQ);
    check_no_batch_returns(&disk, &log, "after the failure");
}

/// The process exits because a write has failed. The others are complete, but only in the cache.
#[test]
fn batches_that_recovery_has_returned_are_durable() {
    let disk = with_batches_in_flight();
    disk.release_syncs();
    let file = block_on(disk.open(&path(1), OpenMode::Existing, Strategy::default())).unwrap();
    disk.fail_next(Call::Sync, io::ErrorKind::Other);
    assert!(block_on(file.sync()).is_err());

    let last = *BATCHES[3].end();
    recover(&disk, last, "from the cache");
    recover(&disk.crash(), last, "after a power failure");
}

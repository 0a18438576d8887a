//! Tests of overlapping writes: their order, their place in the segment, and the readers of the gaps between them.

mod crash;
mod resend;

use futures_lite::future::{block_on, poll_once};

use super::*;
use crate::disk::{BLOCK, block_down};
use crate::error::OpenError;
use crate::log::LogOptions;
use crate::log::tests::{Records, SEGMENT_LEN, expected, open, open_with, options, path, payload, replayed, write};
use crate::mem::{Call, MemDisk};
use crate::segment::{BATCHES_AT, WINDOW_LEN};

const BLOCK_LEN: u64 = BLOCK as u64;

/// A window whose tag is the offset of a batch's write.
type TestWindow<'a> = Window<'a, MemDisk, u64>;

impl TestWindow<'_> {
    /// Drives all writes until the oldest batch is durable, and returns that batch.
    async fn next_written(&mut self) -> Result<Written<u64>, SyncError> {
        loop {
            if let WindowEvent::Durable(written) = self.next_event().await? {
                return Ok(written);
            }
        }
    }
}

/// Opens a log whose new segments allow gaps, and collects its records.
fn open_gapped(disk: &MemDisk) -> (Log<MemDisk>, Records) {
    let options = LogOptions {
        format: Format::Gapped,
        ..options()
    };
    let (log, _, records) = open_with(disk, options, 0).unwrap();
    (log, records)
}

/// Appends records and starts their write, which stays in flight because syncs are held.
fn start_held(window: &mut TestWindow<'_>, seqs: impl IntoIterator<Item = u64>) -> u64 {
    let log = window.log;
    for seq in seqs {
        log.append(seq, &payload(seq)).unwrap();
    }
    let offset = {
        let state = log.state.borrow();
        let chunk = state.chunk_for_window().unwrap();
        let is_moved = !window.is_empty() && chunk.distance_to_block() > 0;
        chunk.file_offset + if is_moved { BLOCK_LEN } else { 0 }
    };

    log.disk.hold_syncs();
    window.start(offset);
    assert!(block_on(poll_once(window.next_written())).is_none());
    offset
}

/// Completes the writes in flight.
fn drain(window: &mut TestWindow<'_>) {
    window.log.disk.release_syncs();
    while !window.is_empty() {
        block_on(window.next_event()).unwrap();
    }
}

/// Writes each record in a batch of its own, with all batches in flight together.
fn write_overlapping(log: &Log<MemDisk>, seqs: impl IntoIterator<Item = u64>) {
    let mut window = log.window();
    for seq in seqs {
        start_held(&mut window, [seq]);
    }
    drain(&mut window);
}

/// Returns the records that a cursor finds above `seq`.
fn read_after(log: &Log<MemDisk>, seq: u64) -> Records {
    let mut cursor = log.read_after(seq).unwrap();
    let mut records = Records::new();
    while let Some((seq, payload)) = cursor.next().unwrap() {
        records.push((seq, payload.to_vec()));
    }
    records
}

#[test]
fn a_later_batch_is_not_durable_before_an_earlier_one() {
    let disk = MemDisk::new();
    let (log, _) = open_gapped(&disk);
    let mut window = log.window();
    let [first, second, third] = [1, 2, 3].map(|seq| start_held(&mut window, [seq]));

    disk.release_write(third);
    assert!(block_on(poll_once(window.next_written())).is_none());
    assert_eq!(log.durable_seq(), 0);

    disk.release_write(first);
    assert_eq!(block_on(window.next_written()).unwrap().durable_seq, 1);
    assert!(block_on(poll_once(window.next_written())).is_none());
    assert_eq!(read_after(&log, 0), expected([1]));
    assert_eq!(replayed(&disk.crash()), expected([1]));

    disk.release_write(second);
    assert_eq!(block_on(window.next_written()).unwrap().durable_seq, 2);
    assert_eq!(block_on(window.next_written()).unwrap().durable_seq, 3);
    assert_eq!(replayed(&disk.crash()), expected(1..=3));
}

#[test]
fn only_a_batch_that_overlaps_leaves_a_gap() {
    let disk = MemDisk::new();
    let (log, _) = open_gapped(&disk);
    let mut window = log.window();
    let first = start_held(&mut window, [1]);
    let second = start_held(&mut window, [2]);
    assert_eq!([first, second], [BATCHES_AT, BATCHES_AT + BLOCK_LEN]);

    disk.release_syncs();
    assert_eq!(block_on(window.next_written()).unwrap().gap_bytes, 0);
    assert!(block_on(window.next_written()).unwrap().gap_bytes > BLOCK_LEN / 2);

    let lone = start_held(&mut window, [3]);
    drain(&mut window);
    assert_eq!(lone, second, "it shares the block of a durable batch");
    assert_eq!(replayed(&disk.crash()), expected(1..=3));
}

#[test]
fn the_failure_of_a_later_write_closes_the_log_at_once() {
    let disk = MemDisk::new();
    let (log, _) = open_gapped(&disk);
    let mut window = log.window();
    let [_, second] = [1, 2].map(|seq| start_held(&mut window, [seq]));

    disk.fail_next(Call::Sync, io::ErrorKind::Other);
    disk.release_write(second);
    assert!(block_on(window.next_written()).is_err());

    disk.release_syncs();
    assert!(block_on(window.next_written()).is_err());
    assert_eq!(log.durable_seq(), 0);
    assert!(log.append(3, b"").is_err());
}

#[test]
fn dropping_a_window_with_writes_in_flight_closes_the_log() {
    let disk = MemDisk::new();
    let (log, _) = open_gapped(&disk);
    start_held(&mut log.window(), [1]);
    disk.release_syncs();
    assert!(block_on(log.sync()).is_err());
}

#[test]
fn a_rollover_waits_until_nothing_is_in_flight() {
    let disk = MemDisk::new();
    let (log, _) = open_gapped(&disk);
    block_on(log.prepare_next()).unwrap();
    let mut window = log.window();
    let blocks = (SEGMENT_LEN - BATCHES_AT) / BLOCK_LEN;
    for seq in 1..=blocks {
        start_held(&mut window, [seq]);
    }

    log.append(blocks + 1, &payload(blocks + 1)).unwrap();
    assert!(!window.can_start(), "there is no further block");
    let last = blocks + 9;
    for seq in blocks + 2..=last {
        log.append(seq, &payload(seq)).unwrap();
    }
    assert_eq!(log.state.borrow().sealed_count(), 1);
    drain(&mut window);
    assert!(!window.can_start(), "only a sync closes and begins a segment");

    drop(window);
    block_on(log.sync()).unwrap();
    write_overlapping(&log, last + 1..=last + 3);
    assert_eq!(replayed(&disk.crash()), expected(1..=last + 3));
}

#[test]
fn no_write_starts_beyond_the_window() {
    const RECORD: &[u8] = &[7; 100_000];
    let disk = MemDisk::new();
    let options = LogOptions {
        format: Format::Gapped,
        ..LogOptions::new("/log", 1).with_segment_len(1 << 20)
    };
    let (log, ..) = open_with(&disk, options, 0).unwrap();
    let mut window = log.window();
    for seq in 1..=3 {
        log.append(seq, RECORD).unwrap();
        start_held(&mut window, []);
    }

    log.append(4, RECORD).unwrap();
    assert!(!window.can_start());
    drain(&mut window);
    assert!(window.can_start());
}

/// Regression: the gap before the oldest batch was not counted, so a batch could start just after the range that
/// recovery wipes.
#[test]
fn the_window_starts_at_the_block_of_the_durable_position() {
    let disk = MemDisk::new();
    let options = LogOptions {
        format: Format::Gapped,
        ..LogOptions::new("/log", 1).with_segment_len(1 << 20)
    };
    let (log, ..) = open_with(&disk, options, 0).unwrap();
    let mut window = log.window();
    let [first, mut last] = [1, 2].map(|seq| start_held(&mut window, [seq]));
    disk.release_write(first);
    block_on(window.next_written()).unwrap();

    for seq in 3.. {
        log.append(seq, b"").unwrap();
        if !window.can_start() {
            break;
        }
        last = start_held(&mut window, []);
    }
    assert_eq!(last, first + WINDOW_LEN as u64 - BLOCK_LEN);
    drain(&mut window);
}

#[test]
fn a_dense_segment_gets_no_gaps() {
    let disk = MemDisk::new();
    write(&open(&disk).0, [1]);
    let disk = disk.copy();
    disk.remove_unrecorded(&path(2));

    let (log, _) = open_gapped(&disk);
    log.append(2, &payload(2)).unwrap();
    log.leave_dense_segment();
    assert!(!log.suits_window());
    assert_eq!(log.state.borrow().sealed_count(), 0, "the next segment is not prepared");

    block_on(log.prepare_next()).unwrap();
    log.leave_dense_segment();
    block_on(log.sync()).unwrap();
    write_overlapping(&log, 3..=5);
    let formats: Vec<Format> = log.durable_segments().iter().map(|segment| segment.format).collect();
    assert_eq!(formats, [Format::Dense, Format::Gapped]);
    assert_eq!(replayed(&disk.crash()), expected(1..=5));
}

#[test]
fn a_dense_log_stays_dense_until_overlapping_is_wanted() {
    let disk = MemDisk::new();
    write(&open(&disk).0, [1]);
    let (log, _) = open_gapped(&disk);
    write(&log, 2..=300);

    let segments = log.durable_segments();
    assert!(segments.len() > 1);
    assert!(segments.iter().all(|segment| segment.format == Format::Dense));
}

/// Regression test: writes overlapped after the log had moved to a file system on which that is not safe.
#[test]
fn a_segment_that_allows_gaps_gets_none_if_the_options_forbid_them() {
    let disk = MemDisk::new();
    write(&open_gapped(&disk).0, [1]);
    let (log, ..) = open(&disk);
    log.append(2, &payload(2)).unwrap();
    log.leave_dense_segment();
    assert!(!log.suits_window());
}

#[test]
fn cursors_and_the_scrubber_cross_gaps() {
    let disk = MemDisk::new();
    let (log, _) = open_gapped(&disk);
    write_overlapping(&log, 1..=4);
    block_on(log.mark()).unwrap();
    write_overlapping(&log, 5..=8);

    for seq in 0..=8 {
        assert_eq!(read_after(&log, seq), expected(seq + 1..=8));
    }
    let segment = &log.durable_segments()[0];
    let verify = || segment.verify(&disk.scrub_target(&segment.path), None, &mut |_| ());
    assert_eq!(verify().unwrap().last_seq, 8);

    disk.corrupt(&path(1), |bytes| bytes[3 * BLOCK + 20] ^= 1);
    assert!(verify().is_err());
}

#[test]
fn a_log_can_be_truncated_at_every_gap() {
    for kept in 0..4 {
        let disk = MemDisk::new();
        let (log, _) = open_gapped(&disk);
        write_overlapping(&log, 1..=4);
        block_on(log.truncate_after(kept)).unwrap();
        write_overlapping(&log, 11..=13);

        let records = expected((1..=kept).chain(11..=13));
        assert_eq!(read_after(&log, 0), records);
        assert_eq!(replayed(&disk.crash()), records);
        let mut previous = None;
        for segment in log.durable_segments() {
            let target = disk.scrub_target(&segment.path);
            previous = Some(segment.verify(&target, previous, &mut |_| ()).unwrap());
        }
    }
}

#[test]
fn a_lost_batch_is_damage_once_a_later_one_proves_it_durable() {
    let disk = MemDisk::new();
    let (log, _) = open_gapped(&disk);
    write_overlapping(&log, 1..=4);
    let without_second = || {
        let disk = disk.copy();
        disk.corrupt(&path(1), |bytes| bytes[2 * BLOCK..3 * BLOCK].fill(0));
        open_with(&disk, options(), 0).map(|(_, _, records)| records)
    };
    assert_eq!(without_second().unwrap(), expected([1]), "it looks like a crash");

    block_on(log.mark()).unwrap();
    assert!(matches!(without_second(), Err(OpenError::Corrupt { .. })));
}

/// The batch after the lost one starts at the next block, where a reader also looks.
#[test]
fn a_gap_cannot_hide_a_lost_batch() {
    let disk = MemDisk::new();
    let (log, _) = open_gapped(&disk);
    write(&log, [1]);
    let lost_at = log.state.borrow().durable.offset;
    write_overlapping(&log, 2..=3);

    let block_end = block_down(lost_at) + BLOCK_LEN;
    disk.corrupt(&path(1), |bytes| bytes[lost_at as usize..block_end as usize].fill(0));
    assert_eq!(replayed(&disk.copy()), expected([1]));
}

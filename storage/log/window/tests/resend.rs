//! A late write is sent again. The slower of the two ends late, fails, or is torn by a crash.

use super::*;
use crate::log::tests::crash_point;

/// Writes record `seq` twice, and lets only the write `by` end. Returns the offset of both.
fn store_with_straggler(window: &mut TestWindow<'_>, seq: u64, by: WrittenBy) -> u64 {
    let offset = start_held(window, [seq]);
    window.resend();
    assert!(block_on(poll_once(window.next_written())).is_none());
    match by {
        WrittenBy::Copy => window.log.disk.release_newest_write(),
        _ => window.log.disk.release_write(offset),
    }

    let written = block_on(window.next_written()).unwrap();
    assert_eq!((written.durable_seq, written.by), (seq, by));
    offset
}

/// Writes record `seq` once, and lets only that write end.
fn store(window: &mut TestWindow<'_>, seq: u64) {
    start_held(window, [seq]);
    window.log.disk.release_newest_write();
    assert_eq!(block_on(window.next_written()).unwrap().durable_seq, seq);
}

#[test]
fn a_straggler_that_ends_late_overwrites_no_newer_batch() {
    for by in [WrittenBy::Copy, WrittenBy::Original] {
        let disk = MemDisk::new();
        let (log, _) = open_gapped(&disk);
        let mut window = log.window();
        store_with_straggler(&mut window, 1, by);
        store(&mut window, 2);
        assert!(!window.is_empty(), "a sync must wait for the straggler");

        drain(&mut window);
        assert_eq!(replayed(&disk.crash()), expected(1..=2));
    }
}

#[test]
fn every_crash_with_stragglers_in_flight_keeps_the_durable_batches() {
    let disk = MemDisk::without_history();
    let (log, _) = open_gapped(&disk);
    let mut window = log.window();
    store_with_straggler(&mut window, 1, WrittenBy::Copy);
    store(&mut window, 2);
    store_with_straggler(&mut window, 3, WrittenBy::Original);
    store(&mut window, 4);
    start_held(&mut window, [5]);
    window.resend();
    assert!(block_on(poll_once(window.next_written())).is_none());

    let mut images = 0;
    disk.images(|image| {
        images += 1;
        let (_, records) = open_gapped(&image.disk);
        let is_prefix = records == expected(1..=4) || records == expected(1..=5);
        assert!(is_prefix, "{}: {} records", crash_point(&image), records.len());
    });
    let writes_in_flight = 4;
    assert_eq!(images, crash::OUTCOMES.pow(writes_in_flight));
}

#[test]
fn the_failure_of_a_straggler_closes_the_log() {
    for by in [WrittenBy::Copy, WrittenBy::Original] {
        let disk = MemDisk::new();
        let (log, _) = open_gapped(&disk);
        let mut window = log.window();
        let offset = store_with_straggler(&mut window, 1, by);

        disk.fail_next(Call::Sync, io::ErrorKind::Other);
        disk.release_write(offset);
        assert!(block_on(window.next_event()).is_err());
        assert!(log.append(2, b"").is_err());
        assert_eq!(replayed(&disk.crash()), expected([1]));
    }
}

#[test]
fn the_failure_of_a_copy_closes_the_log_although_the_original_may_succeed() {
    let disk = MemDisk::new();
    let (log, _) = open_gapped(&disk);
    let mut window = log.window();
    start_held(&mut window, [1]);
    disk.fail_next(Call::Write, io::ErrorKind::Other);
    window.resend();
    assert!(block_on(window.next_event()).is_err());

    disk.release_syncs();
    assert!(block_on(window.next_event()).is_err());
    assert_eq!(log.durable_seq(), 0);
}

#[test]
fn dropping_a_window_with_a_straggler_closes_the_log() {
    let disk = MemDisk::new();
    let (log, _) = open_gapped(&disk);
    store_with_straggler(&mut log.window(), 1, WrittenBy::Copy);
    disk.release_syncs();
    assert!(block_on(log.sync()).is_err());
}

#[test]
fn a_batch_has_one_copy_and_stragglers_are_limited() {
    let disk = MemDisk::new();
    let (log, _) = open_gapped(&disk);
    let mut window = log.window();
    let offsets: Vec<u64> = (1..=STRAGGLERS_MAX as u64)
        .map(|seq| store_with_straggler(&mut window, seq, WrittenBy::Copy))
        .collect();
    start_held(&mut window, [9]);
    assert!(!window.can_resend());

    disk.release_write(offsets[1]);
    assert!(matches!(
        block_on(window.next_event()),
        Ok(WindowEvent::StragglerEnded(_))
    ));
    window.resend();
    assert!(!window.can_resend());
    drain(&mut window);
}

#[test]
fn a_long_write_has_no_copy() {
    let disk = MemDisk::new();
    let options = LogOptions {
        format: Format::Gapped,
        ..LogOptions::new("/log", 1).with_segment_len(1 << 20)
    };
    let (log, ..) = open_with(&disk, options, 0).unwrap();
    let mut window = log.window();
    log.append(1, &[7; batch::RESEND_LEN_MAX]).unwrap();
    start_held(&mut window, []);
    assert!(!window.can_resend());
    drain(&mut window);
}

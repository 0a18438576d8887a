//! Tests every strategy on real files, on every driver.

use std::path::Path;
use std::pin::pin;

use futures_lite::future::poll_once;
use runtime::{Driver, Executor};

use super::*;
use crate::disk::{BLOCK, DiskFile, Wait, write_zeros};
use crate::generation::{generation_dir, prepare_generation, remove_generation};
use crate::log::tests::open_without_replay;
use crate::log::{Log, LogOptions};
use crate::register::Register;
use crate::segment::Format;
use crate::snapshot::{SnapshotReader, SnapshotWriter, Snapshots};

/// Runs a test on each driver, in a new directory.
fn on_each_driver(test: impl AsyncFn(&Path)) {
    for driver in support::driver::usable(Driver::ALL) {
        let dir = tempfile::tempdir().unwrap();
        Executor::new(Some(driver)).unwrap().run(test(dir.path()));
    }
}

fn options(dir: &Path, strategy: Strategy) -> LogOptions {
    let mut options = LogOptions::new(dir.join("log"), 1);
    options.record_len_max = 64 * 1024;
    options.strategy = strategy;
    options.with_segment_len(512 * 1024)
}

/// Returns a payload of up to 9,000 bytes, whose content and length depend on `seq`.
fn long_payload(seq: u64) -> Vec<u8> {
    vec![seq as u8; seq as usize * 83 % 9000]
}

/// Writes across segments, purges and reopens the log, on real files.
async fn check_write_purge_reopen(dir: &Path, strategy: Strategy) {
    // The last round starts from a snapshot that lacks this many records, because the round before it purges the log.
    const UNPURGED_RECORDS: u64 = 5;
    const PURGING_ROUND: u32 = 1;
    let mut last = 0;
    for round in 0..3 {
        let mut seen = Vec::new();
        let visit = |seq, payload: &[u8]| {
            seen.push((seq, payload.len()));
            Ok(())
        };

        let from = if round > PURGING_ROUND {
            last - UNPURGED_RECORDS
        } else {
            0
        };
        let (log, recovered) = Log::open(OsDisk::new(), options(dir, strategy), from, visit, |_, _| ())
            .await
            .expect("open");
        assert_eq!(recovered.last_seq, last);
        let expected_lens: Vec<_> = (from + 1..=last).map(|seq| (seq, long_payload(seq).len())).collect();
        assert_eq!(seen, expected_lens);

        for seq in last + 1..=last + 200 {
            log.append(seq, &long_payload(seq)).expect("append");
            if seq % 3 == 0 {
                assert_eq!(log.sync().await.expect("sync"), seq);
                log.prepare_next().await.expect("prepare");
            }
        }
        last = log.sync().await.expect("sync");
        log.mark().await.expect("mark");

        if round == PURGING_ROUND {
            assert!(log.purge_before(last - UNPURGED_RECORDS).await.expect("purge") > 0);
        }
    }
}

/// Alternates between syncs and overlapping writes, while a cursor follows the log. Returns the total of the gaps.
async fn check_overlapping_writes(dir: &Path, strategy: Strategy) -> u64 {
    const IN_FLIGHT: usize = 4;
    let options = LogOptions {
        format: Format::Gapped,
        ..options(dir, strategy)
    };
    let (log, _) = open_without_replay(OsDisk::new(), options.clone(), 0).await.unwrap();
    let append = || {
        let seq = log.last_seq() + 1;
        log.append(seq, &long_payload(seq)).unwrap();
    };

    let mut cursor = log.read_after(0).unwrap();
    let mut gap_bytes = 0;
    let gap_of = |event| match event {
        crate::WindowEvent::Durable(written) => written.gap_bytes,
        _ => 0,
    };
    for _ in 0..20 {
        log.prepare_next().await.unwrap();
        let mut window = log.window();
        for _ in 0..2 * IN_FLIGHT {
            append();
            while window.in_flight() == IN_FLIGHT || (!window.is_empty() && !window.can_start()) {
                gap_bytes += gap_of(window.next_event().await.unwrap());
            }
            if window.can_start() {
                window.start(());
            }
            if window.can_resend() {
                window.resend();
            }
        }
        while !window.is_empty() {
            gap_bytes += gap_of(window.next_event().await.unwrap());
        }
        drop(window);

        append();
        log.sync().await.unwrap();
        while let Some((seq, payload)) = cursor.next().unwrap() {
            assert_eq!(payload, long_payload(seq));
        }
        assert_eq!(cursor.after(), log.last_seq());
    }

    let (_, recovered) = open_without_replay(OsDisk::new(), options, 0).await.unwrap();
    assert_eq!(recovered.records, log.last_seq());
    gap_bytes
}

#[test]
fn overlapping_writes_and_syncs_alternate_in_one_segment() {
    for strategy in [Strategy::Buffered, Strategy::Direct, Strategy::DirectDsync] {
        on_each_driver(async |dir| {
            let gap_bytes = check_overlapping_writes(dir, strategy).await;
            assert!(gap_bytes > 0 || !OsDisk::new().supports_overlap(dir), "{strategy:?}");
        });
    }
}

/// Regression: after each plain sync, the file was checked for direct writes again. That delayed the next write's
/// acknowledgement, and no other write could overlap it.
#[test]
fn the_first_write_after_a_plain_sync_can_be_overlapped() {
    on_each_driver(async |dir| {
        let path = dir.join("file");
        let file = OsDisk::new()
            .open(&path, OpenMode::Fresh, Strategy::Buffered)
            .await
            .unwrap();
        file.write_overlapping(file.buffer(BLOCK), BLOCK, 0).await.unwrap();
        let supports_overlap = file.can_overlap();
        file.write_durable(file.buffer(BLOCK), BLOCK, 0, Wait::Async)
            .await
            .unwrap();
        assert!(!file.can_overlap());

        let mut write = pin!(file.write_overlapping(file.buffer(BLOCK), BLOCK, 0));
        let early_result = poll_once(&mut write).await;
        assert_eq!(file.can_overlap(), supports_overlap);
        match early_result {
            Some(result) => result.unwrap(),
            None => write.await.unwrap(),
        }
    });
}

/// Runs the operations of an ensemble member on real files: a cursor keeps reading while its segment is purged, and the
/// log is truncated and continued.
async fn check_member_operations(dir: &Path, strategy: Strategy) {
    const LAGGING_SEQ: u64 = 20;
    const SNAPSHOT_SEQ: u64 = 300;
    const SEQ_AT_PURGE: u64 = 400;
    const SEQ_AT_TRUNCATION: u64 = 700;
    const TRUNCATED_SEQ: u64 = 555;
    const LAST_SEQ: u64 = 560;
    let (log, _) = open_without_replay(OsDisk::new(), options(dir, strategy), 0)
        .await
        .expect("open");
    let write = async |from: u64, to: u64| {
        for seq in from..=to {
            log.prepare_next().await.expect("prepare");
            log.append(seq, &long_payload(seq)).expect("append");
            log.sync().await.expect("sync");
        }
    };
    write(1, SEQ_AT_PURGE).await;

    let mut cursor = log.read_after(LAGGING_SEQ).expect("a cursor");
    let mut tail = log.read_after(SEQ_AT_PURGE).expect("a cursor");
    assert!(log.purge_before(SNAPSHOT_SEQ).await.expect("purge") > 1);
    // The purged segments are now reused, except for the one that the cursor has mapped.
    write(SEQ_AT_PURGE + 1, SEQ_AT_TRUNCATION).await;

    let mut next = LAGGING_SEQ + 1;
    while let Ok(Some((seq, bytes))) = cursor.next() {
        assert_eq!(seq, next, "{strategy:?}");
        assert_eq!(bytes, long_payload(next).as_slice(), "{strategy:?}");
        next += 1;
    }
    assert!(
        (100..SNAPSHOT_SEQ).contains(&next),
        "the cursor reads to the end of its segment, not beyond: {next}"
    );

    for seq in SEQ_AT_PURGE + 1..=SEQ_AT_TRUNCATION {
        assert_eq!(
            tail.next().expect("readable"),
            Some((seq, long_payload(seq).as_slice())),
            "{strategy:?}"
        );
    }
    assert!(tail.next().expect("readable").is_none());

    assert_eq!(
        log.truncate_after(TRUNCATED_SEQ).await.expect("truncate").last_seq,
        TRUNCATED_SEQ
    );
    assert!(tail.next().is_err());
    write(TRUNCATED_SEQ + 1, LAST_SEQ).await;

    let oldest = log.oldest();
    drop(log);
    let (log, recovered) = open_without_replay(OsDisk::new(), options(dir, strategy), oldest)
        .await
        .expect("open");
    assert_eq!(recovered.last_seq, LAST_SEQ);
    assert_eq!(recovered.records, LAST_SEQ - oldest);

    let before_truncation = TRUNCATED_SEQ - 5;
    let mut cursor = log.read_after(before_truncation).expect("a cursor");
    for seq in before_truncation + 1..=LAST_SEQ {
        assert_eq!(
            cursor.next().expect("readable"),
            Some((seq, long_payload(seq).as_slice())),
            "{strategy:?}"
        );
    }
}

#[test]
fn every_strategy_reads_back_and_truncates() {
    for strategy in Strategy::ALL {
        on_each_driver(async |dir| check_member_operations(dir, strategy).await);
    }
}

#[test]
fn records_are_read_in_the_background_across_segments_until_a_truncation() {
    on_each_driver(async |dir| {
        let options = options(dir, Strategy::Buffered);
        let (log, _) = open_without_replay(OsDisk::new(), options, 0).await.expect("open");

        let record = |seq: u64| (seq, vec![seq as u8; 1000]);
        let last = 3 * log.options().segment_len / 1000;
        for (seq, payload) in (1..=last).map(record) {
            while log.append(seq, &payload).is_err() {
                log.sync().await.expect("sync");
                log.prepare_next().await.expect("prepare");
            }
        }
        log.sync().await.expect("sync");

        let mut cursor = log.read_after_async(7).await.expect("a cursor");
        let mut seen = Vec::new();
        while cursor.after() < last {
            // The third record of 1,000 bytes reaches this length.
            let records = cursor.next_records(2500).await.expect("readable");
            assert!((1..=3).contains(&records.len()), "{} records", records.len());
            seen.extend(records);
        }
        assert!(seen.into_iter().eq((8..=last).map(record)));
        assert_eq!(cursor.next_records(1).await.expect("readable"), []);
        assert_eq!(log.locate_async(last - 1).await.expect("readable").above, Some(last));

        log.truncate_after(9).await.expect("truncate");
        assert!(matches!(cursor.next_records(1).await, Err(crate::ReadError::Truncated)));
    });
}

#[test]
fn register_and_generations_on_real_files() {
    on_each_driver(async |dir| {
        let disk = OsDisk::new();
        let path = dir.join("register");
        let (register, found) = Register::open(&disk, &path).await.expect("a register");
        assert_eq!(found, None);

        register.save(b"one").await.expect("save");
        register.save(b"two").await.expect("save");
        drop(register);
        let (_, found) = Register::open(&disk, &path).await.expect("a register");
        assert_eq!(found, Some(b"two".to_vec()));

        let next = generation_dir(dir, 1);
        prepare_generation(&disk, &next).await.expect("make");
        let new_log = LogOptions {
            may_create_after_snapshot: true,
            dir: next.clone(),
            ..options(&next, Strategy::Buffered)
        };
        open_without_replay(disk.clone(), new_log, 9).await.expect("a log");

        remove_generation(&disk, dir)
            .await
            .expect("a directory without a generation is no error");
        assert!(next.exists());
        assert!(path.exists());

        remove_generation(&disk, &next).await.expect("remove");
        assert!(!next.exists());
        remove_generation(&disk, &next).await.expect("again");
    });
}

#[test]
fn every_strategy_keeps_what_it_acknowledged() {
    for strategy in Strategy::ALL {
        on_each_driver(async |dir| check_write_purge_reopen(dir, strategy).await);
    }
}

/// Regression test: direct writes went to a polled ring on any disk. Linux 7.3 rejects an overwrite there unless the
/// disk has poll queues, so no segment could be reused.
#[test]
fn direct_writes_can_overwrite_a_file() {
    on_each_driver(async |dir| {
        for open in [OpenMode::Fresh, OpenMode::Existing] {
            let file = OsDisk::new()
                .open(&dir.join("file"), open, Strategy::Direct)
                .await
                .unwrap();
            write_zeros(&file, 0, BLOCK as u64).await.unwrap();
            file.sync().await.unwrap();
            assert_eq!(fs::read(dir.join("file")).unwrap(), [0; BLOCK]);
        }
    });
}

#[test]
fn strategy_may_change_between_starts() {
    on_each_driver(async |dir| {
        for (at, strategy) in Strategy::ALL.into_iter().cycle().take(9).enumerate() {
            let (log, recovered) = open_without_replay(OsDisk::new(), options(dir, strategy), 0)
                .await
                .unwrap();
            assert_eq!(recovered.last_seq, at as u64);
            log.append(at as u64 + 1, b"payload").unwrap();
            let wait = if at % 2 == 0 { Wait::Async } else { Wait::Blocking };
            log.sync_by(wait).await.unwrap();
        }
    });
}

#[test]
fn snapshot_is_written_and_read_with_real_files() {
    on_each_driver(async |dir| {
        let disk = OsDisk::new();
        let mut writer = SnapshotWriter::create(disk.clone(), dir, 5).await.unwrap();
        let bytes: Vec<u8> = (0..1_000_000u32).map(|n| (n % 251) as u8).collect();
        writer.write(&bytes).await.unwrap();
        writer.finish(b"meta").await.unwrap();

        let snapshots = Snapshots::open(disk.clone(), dir).await.unwrap();
        let mut reader = SnapshotReader::open(&disk, &snapshots.path(5)).unwrap();
        let mut read_back = Vec::new();
        while let Some(chunk) = reader.next_chunk().unwrap() {
            read_back.extend_from_slice(chunk);
        }
        assert!(read_back == bytes);
        assert_eq!(reader.metadata(), b"meta");
    });
}

#[test]
fn a_buffer_is_reused_unless_it_is_very_large() {
    on_each_driver(async |dir| {
        let file = OsDisk::new()
            .open(&dir.join("file"), OpenMode::Fresh, Strategy::Buffered)
            .await
            .unwrap();
        for (len, next_len) in [(1 << 20, 1 << 20), (8 << 20, BLOCK)] {
            file.write(file.buffer(len), BLOCK, 0).await.unwrap();
            assert_eq!(file.buffer(BLOCK).as_ref().len(), next_len);
        }
    });
}

#[test]
fn kernel_errors_keep_their_kind() {
    on_each_driver(async |dir| {
        let missing = dir.join("missing");
        for strategy in Strategy::ALL {
            let error = OsDisk::new()
                .open(&missing, OpenMode::Existing, strategy)
                .await
                .err()
                .unwrap();
            assert_eq!(error.kind(), io::ErrorKind::NotFound, "{strategy:?}: {error}");
        }
    });
}

#[test]
fn file_system_without_direct_io_is_served_through_the_page_cache() {
    // /dev/shm is a tmpfs, where some kernels reject O_DIRECT and others ignore it.
    let Ok(dir) = tempfile::tempdir_in("/dev/shm") else {
        return;
    };
    Executor::new(None)
        .unwrap()
        .run(check_write_purge_reopen(dir.path(), Strategy::DirectDsync));
}

#[test]
fn a_large_file_is_unlinked_at_once_and_its_space_freed_gradually() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("large");
    fs::write(&path, vec![1; 3 * RECLAIM_STEP_BYTES as usize]).unwrap();
    let still_open = fs::File::open(&path).unwrap();
    let remove = || Executor::new(None).unwrap().run(OsDisk::new().remove_large(&path));

    remove().unwrap();

    assert!(!path.exists());
    while still_open.metadata().unwrap().len() > 0 {
        thread::sleep(Duration::from_millis(1));
    }
    assert_eq!(remove().unwrap_err().kind(), io::ErrorKind::NotFound);
}

/// Regression: reads for many learners occupied all file threads, and a sync waited for them.
#[test]
fn stalled_reads_do_not_delay_a_sync() {
    on_each_driver(async |dir| {
        let disk = OsDisk::new();
        let mut releases = Vec::new();
        let mut reads = Vec::new();
        // More reads than there are file threads.
        for _ in 0..20 {
            let (release, released) = mpsc::channel::<()>();
            let mut read = Box::pin(disk.unblock(move || released.recv_timeout(Duration::from_secs(30))));
            assert!(poll_once(&mut read).await.is_none());
            releases.push(release);
            reads.push(read);
        }

        disk.sync_dir(dir).await.expect("sync");
        drop(releases);
        for read in reads {
            assert_eq!(
                read.await.expect("reads are queued"),
                Err(mpsc::RecvTimeoutError::Disconnected)
            );
        }
    });
}

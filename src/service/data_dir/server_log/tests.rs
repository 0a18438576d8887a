//! Tests of the counters, the queue and the locks of the server's log, mostly on real files.

use std::path::Path;
use std::pin::pin;

use storage::mem::{block_on, poll_once};
use storage::{LogOptions, MemDisk};

use super::*;

const SALT: u64 = 7;
const SEGMENT_LEN: u64 = 1 << 20;

/// Returns the options of a log in `dir` whose records have at most `record_len_max` bytes.
fn options(dir: &Path, record_len_max: usize) -> LogOptions {
    let options = LogOptions {
        record_len_max,
        ..LogOptions::new(dir, SALT)
    };
    options.with_segment_len(SEGMENT_LEN)
}

async fn open(options: LogOptions) -> ServerLog {
    open_on(OsDisk::new(), options).await
}

async fn open_on<D: Disk>(disk: D, options: LogOptions) -> ServerLog<D> {
    let replay_after = 0;
    let ignore_record = |_seq, _entry: &[u8]| Ok(());
    let ignore_progress = |_done, _total| ();
    let opened = Log::open(disk, options, replay_after, ignore_record, ignore_progress).await;
    let (log, _) = opened.expect("a new log");
    ServerLog::new(log)
}

async fn prepare_segment(log: &ServerLog<impl Disk>) {
    let prepared = log.prepare_next().await.expect("the log is not replaced");
    prepared.expect("the disk has room");
}

/// Regression test: the entries were reported only with the next one. A member that had lost its leader gets no
/// next one, and so never voted again.
#[test]
fn a_mark_that_syncs_entries_wakes_the_sync_task() {
    let dir = tempfile::tempdir().expect("a directory");
    runtime::Executor::new(None).unwrap().run(async {
        let log = open(options(dir.path(), 64 << 10)).await;
        log.append(Zxid::from_u64(1), b"entry").expect("there is room");
        // The sync task wakes while the mark is being written, and finds nothing pending.
        assert!(log.work.take());

        log.mark().await.expect("the disk works");
        assert!(log.work.take());
    });
}

#[test]
fn a_sync_by_another_task_wakes_the_sync_task() {
    let dir = tempfile::tempdir().expect("a directory");
    runtime::Executor::new(None).unwrap().run(async {
        let log = open(options(dir.path(), 64 << 10)).await;
        log.append(Zxid::from_u64(1), b"entry").expect("there is room");
        assert!(log.work.take());

        log.sync().await.expect("the disk works");
        assert!(log.work.take());
        log.sync().await.expect("the disk works");
        assert!(!log.work.take(), "there is nothing new to report");
    });
}

/// Regression test: entries that were appended while a sync crossed into the next segment were never counted as
/// synced. Backpressure then stopped reading from clients forever, so no further write triggered another sync.
#[test]
fn entries_appended_during_a_segment_rollover_are_counted_as_synced() {
    const ENTRY: &[u8] = &[7; 32 << 10];
    // A real disk can finish the first write before the entry is appended.
    let disk = MemDisk::new();
    let log = block_on(open_on(disk.clone(), options(Path::new("/log"), 64 << 10)));
    block_on(prepare_segment(&log));
    let mut last = 0;
    let mut append = || {
        last += 1;
        log.append(Zxid::from_u64(last), ENTRY).expect("there is room");
    };

    // A segment holds about 32 entries. The first 20 are synced, and the last 14 cross into the next segment.
    for count in [10, 10, 14] {
        block_on(log.sync()).expect("the disk works");
        for _ in 0..count {
            append();
        }
    }
    disk.hold_syncs();
    let mut sync = pin!(log.sync());
    assert!(poll_once(sync.as_mut()).is_pending());
    append();
    disk.release_syncs();
    block_on(sync).expect("the disk works");

    assert_eq!(log.log().pending(), 0, "the sync included the concurrent entry");
    assert_eq!(log.synced().taken, log.appended.get());
}

/// Regression test: the cancelled task took the lock again, and a reload waited 40 s for the next segment.
#[test]
fn a_cancelled_preparation_does_not_restart_before_the_lock_is_handed_over() {
    let dir = tempfile::tempdir().expect("a directory");
    runtime::Executor::new(None).unwrap().run(async {
        let log = open(LogOptions::new(dir.path(), SALT).with_segment_len(SEGMENT_LEN)).await;

        let prepare = async {
            while log.prepare_next().await.is_none() {}
            "segment completed"
        };
        let stop = async {
            let _stopped = log.stop_preparing().await;
            "preparation stopped"
        };
        assert_eq!(future::or(prepare, stop).await, "preparation stopped");
    });
}

#[test]
fn entries_after_an_oversized_entry_stay_in_order() {
    const LONG: usize = 3 << 20;
    let dir = tempfile::tempdir().expect("a directory");

    runtime::Executor::new(None).unwrap().run(async {
        let log = open(options(dir.path(), LONG)).await;
        prepare_segment(&log).await;
        let entries = [vec![1; 100], vec![2; LONG], vec![3; 100]];
        assert_eq!(log.room(), LogRoom::Free);

        for (entry, zxid) in entries.iter().zip(1..) {
            log.append_or_queue(Zxid::from_u64(zxid), entry);
        }
        assert_eq!(log.room(), LogRoom::Soon);
        assert_eq!(log.log().last_seq(), 1, "only the first entry fits");

        log.sync().await.expect("the disk works");
        log.append_queued();
        // The long entry has requested a longer segment by now.
        prepare_segment(&log).await;
        while log.room() != LogRoom::Free {
            log.append_queued();
            log.sync().await.expect("the disk works");
            log.log().prepare_next().await.expect("the disk has room");
        }

        assert_eq!(log.synced().upto, Zxid::from_u64(3));
        assert_eq!(log.synced().taken.entries, 3);
    });
}

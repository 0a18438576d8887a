//! Tests of the log's public interface: appended records are read back, and records without space are rejected.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use futures_lite::future::{block_on, poll_once};

use super::*;
use crate::Recovered;
use crate::mem::{Call, Image, MemDisk};

pub(crate) const SEGMENT_LEN: u64 = 64 * 1024;

/// Returns options with small segments, so that tests roll over quickly: one holds about 115 records of [`write`].
pub(crate) fn options() -> LogOptions {
    let mut options = LogOptions::new("/log", 0x5A17);
    options.segment_len = SEGMENT_LEN;
    options.record_len_max = 16 * 1024;
    options.pending_len_max = 32 * 1024;
    options
}

/// A payload length of which five records fill a segment.
const LONG_PAYLOAD_LEN: usize = 12_000;

/// Records with their seqs.
pub(crate) type Records = Vec<(u64, Vec<u8>)>;

/// Returns the path of a segment of the log that [`options`] describes.
pub(crate) fn path(index: u64) -> PathBuf {
    Path::new("/log").join(segment::name(index))
}

/// Describes a crash image, for the message of a failed assertion.
pub(crate) fn crash_point(image: &Image) -> String {
    format!("operation {}, fates {}", image.ops, image.choice)
}

/// Opens a log on any disk, and ignores its records.
pub(crate) async fn open_without_replay<D: Disk>(
    disk: D,
    options: LogOptions,
    from_seq: u64,
) -> Result<(Log<D>, Recovered), OpenError> {
    let ignore_record = |_: u64, _: &[u8]| Ok(());
    let ignore_progress = |_, _| ();
    Log::open(disk, options, from_seq, ignore_record, ignore_progress).await
}

/// Opens a log, and collects its records above `from_seq`.
pub(crate) fn open_with(
    disk: &MemDisk,
    options: LogOptions,
    from_seq: u64,
) -> Result<(Log<MemDisk>, Recovered, Records), OpenError> {
    let mut records = Records::new();
    let visit = |seq, payload: &[u8]| {
        records.push((seq, payload.to_vec()));
        Ok(())
    };
    let (log, recovered) = block_on(Log::open(disk.clone(), options, from_seq, visit, |_, _| ()))?;
    Ok((log, recovered, records))
}

/// Like [`open_with`], with the usual [`options`].
pub(crate) fn open_from(disk: &MemDisk, from_seq: u64) -> Result<(Log<MemDisk>, Recovered, Records), OpenError> {
    open_with(disk, options(), from_seq)
}

/// Opens the log with a segment length that may differ from that of the existing segments.
fn open_with_segment_len(disk: &MemDisk, segment_len: u64, from_seq: u64) -> (Log<MemDisk>, Records) {
    let options = LogOptions {
        segment_len,
        ..options()
    };
    let (log, _, records) = open_with(disk, options, from_seq).unwrap();
    (log, records)
}

/// Returns the number of purged segments that are kept for reuse.
pub(crate) fn spares(disk: &MemDisk) -> usize {
    disk.paths()
        .iter()
        .filter(|path| path.to_string_lossy().contains("/spare."))
        .count()
}

/// Opens a log that must be intact, and collects all its records.
pub(crate) fn open(disk: &MemDisk) -> (Log<MemDisk>, Recovered, Records) {
    open_from(disk, 0).unwrap()
}

/// Returns all records that recovery finds on `disk`.
pub(crate) fn replayed(disk: &MemDisk) -> Records {
    replayed_from(disk, 0)
}

/// Returns the records above `from_seq` that recovery finds on `disk`.
pub(crate) fn replayed_from(disk: &MemDisk, from_seq: u64) -> Records {
    let (_, _, records) = open_from(disk, from_seq).unwrap();
    records
}

/// Returns a payload whose content and length depend on `seq`.
pub(crate) fn payload(seq: u64) -> Vec<u8> {
    let mut bytes = seq.to_le_bytes().to_vec();
    bytes.resize(8 + (seq as usize * 37) % 900, seq as u8);
    bytes
}

/// Returns the records that [`write`] appends for these seqs.
pub(crate) fn expected(seqs: impl IntoIterator<Item = u64>) -> Records {
    seqs.into_iter().map(|seq| (seq, payload(seq))).collect()
}

/// Appends and syncs each record, preparing the next segment before each one.
pub(crate) fn write(log: &Log<MemDisk>, seqs: impl IntoIterator<Item = u64>) {
    for seq in seqs {
        block_on(log.prepare_next()).unwrap();
        log.append(seq, &payload(seq)).unwrap();
        assert_eq!(block_on(log.sync()).unwrap(), seq);
    }
}

#[test]
fn synced_records_are_read_back_in_order() {
    let disk = MemDisk::new();
    let (log, recovered, _) = open(&disk);
    assert!(recovered.created);

    write(&log, 1..=50);
    drop(log);
    let (log, recovered, records) = open(&disk);
    assert_eq!(records, expected(1..=50));
    assert_eq!(recovered.last_seq, 50);
    assert!(!recovered.created);
    assert_eq!(recovered.cut, None);
    assert_eq!(log.last_seq(), 50);
    assert_eq!(log.durable_seq(), 50);
}

#[test]
fn many_records_go_in_one_batch_and_across_segments() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    let batches = 40;
    let records_per_batch = 20;
    // Seqs need not be consecutive.
    let seq_step = 3;
    let mut seq = 0;
    for _ in 0..batches {
        block_on(log.prepare_next()).unwrap();
        for _ in 0..records_per_batch {
            seq += seq_step;
            log.append(seq, &payload(seq)).unwrap();
        }
        assert_eq!(block_on(log.sync()).unwrap(), seq);
        assert_eq!(log.pending(), 0);
    }
    drop(log);

    let seqs = (1..=batches * records_per_batch).map(|number| number * seq_step);
    assert_eq!(replayed(&disk), expected(seqs));
    assert!(disk.paths().len() > 4, "{:?}", disk.paths());
}

#[test]
fn only_records_after_the_snapshot_are_visited() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    let snapshot_seq = 390;
    let last_seq = 400;
    write(&log, 1..=last_seq);

    let (_, recovered, records) = open_from(&disk, snapshot_seq).unwrap();

    assert_eq!(records, expected(snapshot_seq + 1..=last_seq));
    assert!(
        recovered.bytes < 2 * SEGMENT_LEN,
        "segments below the snapshot are not read: {}",
        recovered.bytes
    );
}

#[test]
fn append_during_a_sync_is_written_by_the_next_sync() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    log.append(1, b"one").unwrap();
    disk.hold_syncs();
    let mut sync = Box::pin(log.sync());
    assert!(block_on(poll_once(&mut sync)).is_none());

    log.append(2, b"two").unwrap();
    assert_eq!(log.last_seq(), 2);
    assert_eq!(log.durable_seq(), 0);

    disk.release_syncs();
    assert_eq!(block_on(sync).unwrap(), 1);
    assert_eq!(log.durable_seq(), 1);
    assert!(log.pending() > 0);
    assert_eq!(block_on(log.sync()).unwrap(), 2);
}

#[test]
fn sync_with_nothing_waiting_writes_nothing() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    write(&log, [7]);
    let before = disk.recorded();
    assert_eq!(block_on(log.sync()).unwrap(), 7);
    assert_eq!(disk.recorded(), before);
}

#[test]
fn parts_are_one_payload() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    log.append_parts(1, &[b"head", b"", b"body"]).unwrap();
    block_on(log.sync()).unwrap();
    assert_eq!(replayed(&disk), vec![(1, b"headbody".to_vec())]);
}

#[test]
fn a_record_may_exceed_the_configured_length_but_not_the_maximum() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    block_on(log.prepare_next()).unwrap();
    let longest = vec![9; options().record_len_max + 1];
    assert_eq!(log.append(1, &vec![0; RECORD_LEN_MAX + 1]), Err(AppendError::TooLong));

    log.append(1, &longest).unwrap();
    block_on(log.sync()).unwrap();
    log.append(2, b"").unwrap();
    block_on(log.sync()).unwrap();
    assert_eq!(replayed(&disk), vec![(1, longest), (2, vec![])]);
}

#[test]
fn appends_beyond_the_pending_limit_are_rejected_until_a_sync() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    block_on(log.prepare_next()).unwrap();
    let mut seq = 0;
    let refused = loop {
        seq += 1;
        if let Err(error) = log.append(seq, &[0; 4000]) {
            break error;
        }
    };
    assert_eq!(refused, AppendError::Busy);
    assert!(log.pending() <= options().pending_len_max, "{}", log.pending());
    assert!(!log.has_room());

    block_on(log.sync()).unwrap();
    log.append(seq, &[0; 4000]).unwrap();
}

#[test]
#[should_panic(expected = "seq 0x5 after 0x5")]
fn seqs_must_rise() {
    let (log, ..) = open(&MemDisk::new());
    log.append(5, b"a").unwrap();
    let _ = log.append(5, b"b");
}

#[test]
fn dropped_sync_closes_the_log() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    log.append(1, b"one").unwrap();
    disk.hold_syncs();
    let mut sync = Box::pin(log.sync());
    assert!(block_on(poll_once(&mut sync)).is_none());

    drop(sync);
    disk.release_syncs();
    assert_eq!(log.append(2, b"two"), Err(AppendError::Failed));
    assert!(block_on(log.sync()).is_err());
}

#[test]
fn next_wanted_wakes_when_the_segment_is_taken() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    assert!(block_on(poll_once(log.next_wanted())).is_some());

    block_on(log.prepare_next()).unwrap();
    let mut wanted = Box::pin(log.next_wanted());
    assert!(block_on(poll_once(&mut wanted)).is_none());

    for seq in 1..=10 {
        log.append(seq, &[0; LONG_PAYLOAD_LEN]).unwrap();
        block_on(log.sync()).unwrap();
        if block_on(poll_once(&mut wanted)).is_some() {
            assert!(seq > 4, "the next segment is used only when the first is full");
            return;
        }
    }
    panic!("`next_wanted` never completed");
}

/// A waker that records that it was woken.
#[derive(Default)]
struct FlagWaker {
    was_woken: AtomicBool,
}

impl Wake for FlagWaker {
    fn wake(self: Arc<Self>) {
        self.was_woken.store(true, Ordering::Relaxed);
    }
}

#[test]
fn rollover_wakes_the_task_that_prepares_segments() {
    let (log, ..) = open(&MemDisk::new());
    block_on(log.prepare_next()).unwrap();
    let flag = Arc::new(FlagWaker::default());
    let waker = Waker::from(Arc::clone(&flag));
    let mut wanted = pin!(log.next_wanted());
    assert!(wanted.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());

    while log.state.borrow().active.segment_id.index == 1 {
        assert!(
            !flag.was_woken.load(Ordering::Relaxed),
            "the prepared segment is still unused"
        );
        log.append(log.last_seq() + 1, &[0; LONG_PAYLOAD_LEN]).unwrap();
        block_on(log.sync()).unwrap();
    }
    assert!(flag.was_woken.load(Ordering::Relaxed));
}

#[test]
fn invalid_options_are_rejected_or_clamped() {
    let disk = MemDisk::new();
    let mut unaligned = options();
    unaligned.segment_len = 5000;
    let error = block_on(open_without_replay(disk, unaligned, 0)).err().unwrap();
    assert!(matches!(error, OpenError::Options { .. }), "{error}");

    let shortest = LogOptions::new("/log", 1).with_segment_len(1);
    assert!(shortest.check().is_ok(), "{shortest:?}");
    assert!(LogOptions::new("/log", 1).with_segment_len(u64::MAX).check().is_ok());

    let huge = LogOptions {
        record_len_max: usize::MAX,
        ..LogOptions::new("/log", 1)
    };
    let clamped = huge.with_segment_len(0);
    assert!(clamped.check().is_ok(), "{clamped:?}");
    assert_eq!(clamped.record_len_max, RECORD_LEN_MAX);
}

#[test]
fn a_nearly_full_disk_keeps_one_spare() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    write(&log, 1..=600);
    disk.copy_on_write();
    disk.set_free(Some(8 * log.options.segment_len));
    assert!(block_on(log.purge_before(500)).unwrap() > 2);
    assert_eq!(spares(&disk), 1);
}

#[test]
fn purged_segments_are_used_again() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    write(&log, 1..=600);
    let before = disk.paths().len();
    assert!(before > 5);

    let purged = block_on(log.purge_before(500)).unwrap();
    assert!(purged > 2, "{purged}");
    let spares_max = 4;
    assert_eq!(spares(&disk), purged.min(spares_max));

    let last_seq = 1200;
    write(&log, 601..=last_seq);
    assert_eq!(spares(&disk), 0, "the spares were reused");

    // The reused segments hold the new records, and none of their old ones.
    let snapshot_seq = 880;
    block_on(log.purge_before(snapshot_seq)).unwrap();
    assert_eq!(
        replayed_from(&disk, snapshot_seq),
        expected(snapshot_seq + 1..=last_seq)
    );
    let purged_seq = 100;
    let error = open_from(&disk, purged_seq).err().unwrap();
    assert!(
        matches!(error, OpenError::Gap { from_seq, .. } if from_seq == purged_seq),
        "{error}"
    );
}

#[test]
fn segments_of_another_length_are_not_used_again() {
    // A segment that is shorter than the length in its header would be reported as damaged.
    const SNAPSHOT_SEQ: u64 = 390;
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    write(&log, 1..=400);
    assert!(block_on(log.purge_before(150)).unwrap() > 0);
    assert_eq!(spares(&disk), 1);

    drop(log);
    let (log, _) = open_with_segment_len(&disk, 2 * SEGMENT_LEN, SNAPSHOT_SEQ);
    assert_eq!(spares(&disk), 0);

    write(&log, 401..=450);
    assert!(block_on(log.purge_before(SNAPSHOT_SEQ)).unwrap() > 0);
    assert_eq!(spares(&disk), 0);
    write(&log, 451..=800);
    let (_, records) = open_with_segment_len(&disk, 2 * SEGMENT_LEN, SNAPSHOT_SEQ);
    assert_eq!(records, expected(SNAPSHOT_SEQ + 1..=800));
}

#[test]
fn required_next_segment_of_another_length_is_kept_until_replaced() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    write(&log, 1..=150);
    // Simulate the loss of segment 2's first batch. The closing batch of segment 1 requires the file to exist.
    disk.corrupt(&path(2), |bytes| bytes.fill(0));
    disk.remove_unrecorded(&path(3));
    let disk = disk.copy();
    let (longer, records) = open_with_segment_len(&disk, 2 * SEGMENT_LEN, 0);
    let last_seq = records.len() as u64;
    assert_eq!(records, expected(1..=last_seq));

    drop(longer);
    let disk = disk.crash();
    let (longer, records) = open_with_segment_len(&disk, 2 * SEGMENT_LEN, 0);
    assert_eq!(records, expected(1..=last_seq));
    write(&longer, last_seq + 1..=200);
    let (_, records) = open_with_segment_len(&disk.crash(), 2 * SEGMENT_LEN, 0);
    assert_eq!(records, expected(1..=200));
}

#[test]
fn no_segment_is_purged_before_its_successor_is_durable() {
    let (log, ..) = open(&MemDisk::new());
    block_on(log.prepare_next()).unwrap();
    for seq in 1.. {
        log.append(seq, &[0; LONG_PAYLOAD_LEN]).unwrap();
        if log.state.borrow().active.segment_id.index == 2 {
            break;
        }
        block_on(log.sync()).unwrap();
    }
    assert_eq!(block_on(log.purge_before(u64::MAX)).unwrap(), 0);

    block_on(log.sync()).unwrap();
    assert_eq!(block_on(log.purge_before(u64::MAX)).unwrap(), 1);
}

#[test]
fn filling_stops_when_the_segment_is_needed_soon() {
    const LONG: u64 = 1 << 20;
    // Returns the disk operations that prepare a segment, once the active one is used up to `used_len`.
    let operations = |used_len: u64| {
        let disk = MemDisk::new();
        let (log, _) = open_with_segment_len(&disk, LONG, 0);
        while log.state.borrow().active.cursor.offset < used_len {
            log.append(log.last_seq() + 1, &[0; 16_000]).unwrap();
            block_on(log.sync()).unwrap();
        }
        let before = disk.recorded();
        block_on(log.prepare_next()).unwrap();
        disk.recorded() - before
    };
    // The margin exceeds one record, so that the last append does not decide on which side of the middle the log ends.
    let margin = 20_000;
    // Zeros are written in slices of 64 KiB.
    let slices = 16;

    let complete_fill = operations(0);
    assert_eq!(operations(LONG / 2 - margin), complete_fill);
    assert_eq!(
        operations(LONG / 2 + margin),
        complete_fill - (slices - 1),
        "only the first of the sixteen slices"
    );
}

#[test]
fn purge_keeps_the_requested_records() {
    const LAST_SEQ: u64 = 400;
    for keep in [1, 77, 250, LAST_SEQ - 1, LAST_SEQ, LAST_SEQ + 1] {
        let disk = MemDisk::new();
        let (log, ..) = open(&disk);
        write(&log, 1..=LAST_SEQ);

        block_on(log.purge_before(keep)).unwrap();

        // Recovery cannot start beyond the end of the log.
        let from_seq = keep.min(LAST_SEQ);
        assert_eq!(
            replayed_from(&disk, from_seq),
            expected(from_seq + 1..=LAST_SEQ),
            "from {keep}"
        );
    }
}

#[test]
fn failed_purge_can_be_called_again() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    write(&log, 1..=400);
    disk.fail_next(Call::Rename, io::ErrorKind::PermissionDenied);
    assert!(block_on(log.purge_before(400)).is_err());
    block_on(log.purge_before(400)).unwrap();
    assert_eq!(replayed_from(&disk, 399), expected([400]));
}

#[test]
fn log_continues_after_each_restart() {
    let disk = MemDisk::new();
    let records_per_round = 7;
    for round in 0..60 {
        let last_seq = round * records_per_round;
        let (log, _, records) = open(&disk);
        assert_eq!(records, expected(1..=last_seq));
        if round % 3 == 0 {
            block_on(log.mark()).unwrap();
        }
        write(&log, last_seq + 1..=last_seq + records_per_round);
    }
}

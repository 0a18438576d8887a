//! Checks every crash image of recorded runs, and random runs with random crashes.
//!
//! After any crash the log must open, return every acknowledged record, and return nothing that was not appended.

use futures_lite::future::{block_on, poll_once};
use proptest::prelude::*;

use crate::log::Log;
use crate::log::tests::{crash_point, expected, open, open_from, payload, write};
use crate::mem::{Image, MemDisk};

/// A test must check more crash images than this, or its run is too short to prove anything.
const IMAGES_MIN: usize = 100;

/// Which crashes a test checks.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Crashes {
    /// Every crash image of the run.
    Once,
    /// Also every crash image of each recovery from those.
    Twice,
}

/// Opens the crash images of a run, and returns their number. `oldest_snapshot` maps the acknowledged seq to the seq
/// that recovery starts from.
fn check_images(disk: &MemDisk, oldest_snapshot: impl Fn(u64) -> u64, crashes: Crashes) -> usize {
    let mut images = 0;
    disk.images(|image| {
        images += 1;
        let from_seq = oldest_snapshot(image.noted);
        if image.noted < from_seq {
            return; // The log did not exist yet, or did not reach the snapshot.
        }

        let case = crash_point(&image);
        let recover = |disk: &MemDisk| {
            let (_, _, records) = open_from(disk, from_seq).unwrap_or_else(|error| panic!("{case}: {error}"));
            records
        };
        let records = recover(&image.disk);
        check_records_found(&records, from_seq, image.noted, &case);

        if crashes == Crashes::Twice {
            // The records that one recovery has returned must survive a crash during that recovery.
            let returned_seq = from_seq + records.len() as u64;
            image.disk.note(returned_seq);
            image.disk.images(|second| {
                let acked = if second.noted > 0 { returned_seq } else { image.noted };
                check_records_found(&recover(&second.disk), from_seq, acked, &case);
            });
        }
    });
    images
}

/// Makes recovery start at the beginning of the log, whatever was acknowledged.
fn no_snapshot(_acked: u64) -> u64 {
    0
}

/// Checks that `records` are the appended ones after `from_seq`, and that they include all up to `acked`.
fn check_records_found(records: &[(u64, Vec<u8>)], from_seq: u64, acked: u64, case: &str) {
    let last = from_seq + records.len() as u64;
    assert_eq!(
        records,
        expected(from_seq + 1..=last),
        "{case}: only what was appended, in order"
    );
    assert!(last >= acked, "{case}: acknowledged up to {acked}, found up to {last}");
}

/// A run of batches of equal size.
#[derive(Clone, Copy)]
struct Batches {
    count: u64,
    records: u64,
}

/// Appends and syncs each batch, and notes each acknowledged seq.
fn write_batches(disk: &MemDisk, log: &Log<MemDisk>, batches: Batches) {
    for _ in 0..batches.count {
        for _ in 0..batches.records {
            let seq = log.last_seq() + 1;
            log.append(seq, &payload(seq)).unwrap();
        }
        disk.note(block_on(log.sync()).unwrap());
    }
}

#[test]
fn every_crash_of_a_small_log_recovers() {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    write_batches(&disk, &log, Batches { count: 6, records: 1 });
    write_batches(&disk, &log, Batches { count: 4, records: 9 });
    assert!(check_images(&disk, no_snapshot, Crashes::Twice) > IMAGES_MIN);
}

#[test]
fn every_crash_around_a_new_segment_recovers() {
    // These records almost fill the first segment.
    const LAST_SEQ: u64 = 115;
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    write(&log, 1..=LAST_SEQ);
    let disk = disk.copy();

    let (log, ..) = open(&disk);
    disk.note(LAST_SEQ);
    block_on(log.prepare_next()).unwrap();
    // The log rolls over during these runs: once with a batch open, and once between batches.
    write_batches(&disk, &log, Batches { count: 6, records: 4 });
    block_on(log.prepare_next()).unwrap();
    write_batches(&disk, &log, Batches { count: 2, records: 30 });
    assert!(disk.paths().len() >= 3);
    assert!(check_images(&disk, no_snapshot, Crashes::Once) > IMAGES_MIN);
}

/// The seqs at which [`run_with_purges`] purges the log.
const FIRST_SNAPSHOT_SEQ: u64 = 480;
const SECOND_SNAPSHOT_SEQ: u64 = 600;

/// Records a run with two purges, after the second of which a purged segment is reused.
fn run_with_purges() -> MemDisk {
    const LAST_SEQ_BEFORE_RUN: u64 = 500;
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    write(&log, 1..=LAST_SEQ_BEFORE_RUN);
    let disk = disk.copy();

    let (log, ..) = open(&disk);
    disk.note(LAST_SEQ_BEFORE_RUN);
    assert!(block_on(log.purge_before(FIRST_SNAPSHOT_SEQ)).unwrap() >= 3);

    block_on(log.prepare_next()).unwrap();
    write_batches(&disk, &log, Batches { count: 8, records: 20 });
    assert!(block_on(log.purge_before(SECOND_SNAPSHOT_SEQ)).unwrap() > 0);
    block_on(log.prepare_next()).unwrap();
    write_batches(&disk, &log, Batches { count: 3, records: 20 });
    disk
}

/// Returns the seq of the oldest snapshot that [`run_with_purges`] retains once `acked` has been acknowledged.
fn kept_snapshot(acked: u64) -> u64 {
    if acked > SECOND_SNAPSHOT_SEQ {
        SECOND_SNAPSHOT_SEQ
    } else {
        FIRST_SNAPSHOT_SEQ
    }
}

#[test]
fn every_crash_around_a_purge_recovers() {
    assert!(check_images(&run_with_purges(), kept_snapshot, Crashes::Once) > IMAGES_MIN);
}

/// After a crash, a reused segment may exist under both its old name and its new one. A later purge of the old name
/// must not recycle the file.
#[test]
fn log_continues_after_every_crash_around_a_purge() {
    let mut images = 0;
    run_with_purges().images(|image| {
        let snapshot_seq = kept_snapshot(image.noted);
        let log_reaches_snapshot = image.noted >= snapshot_seq;
        if log_reaches_snapshot {
            images += 1;
            check_log_continues(&image, snapshot_seq);
        }
    });
    assert!(images > IMAGES_MIN, "{images}");
}

/// Recovers the log of `image`, uses it for several rounds of preparing, writing and purging, and checks that a restart
/// then finds every record after the snapshot.
fn check_log_continues(image: &Image, snapshot_seq: u64) {
    const ROUNDS: usize = 3;
    let disk = &image.disk;
    let (log, ..) = open_from(disk, snapshot_seq).unwrap();
    for _ in 0..ROUNDS {
        block_on(log.prepare_next()).unwrap();
        write_batches(disk, &log, Batches { count: 4, records: 20 });
        block_on(log.purge_before(snapshot_seq)).unwrap();
    }

    let reopened = open_from(disk, snapshot_seq);
    let (_, recovered, records) = reopened.unwrap_or_else(|error| panic!("{}: {error}", crash_point(image)));
    assert_eq!(recovered.last_seq, log.last_seq());
    assert_eq!(records, expected(snapshot_seq + 1..=log.last_seq()));
}

#[test]
fn every_crash_while_it_opens_recovers() {
    // The server is killed during a batch and restarts with the same page cache. Then the power fails.
    const SYNCED_SEQ: u64 = 5;
    const UNSYNCED_SEQ: u64 = 12;
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    write(&log, 1..=SYNCED_SEQ);

    for seq in SYNCED_SEQ + 1..=UNSYNCED_SEQ {
        log.append(seq, &payload(seq)).unwrap();
    }
    disk.hold_syncs();
    assert!(block_on(poll_once(log.sync())).is_none());
    drop(log);
    disk.release_syncs();

    let (log, recovered, _) = open(&disk);
    disk.note(recovered.last_seq);
    write_batches(&disk, &log, Batches { count: 3, records: 2 });
    block_on(log.mark()).unwrap();

    // This run is about half as long as the others.
    assert!(check_images(&disk, no_snapshot, Crashes::Twice) > IMAGES_MIN / 2);
}

/// One step of a random run. A fraction is a `u8`: 0 selects the start of a range, and 255 its end.
#[derive(Clone, Debug)]
enum Step {
    /// Appends this many records.
    Append(u8),
    Sync,
    Mark,
    Prepare,
    /// Purges below a snapshot at this fraction of the log.
    Purge(u8),
    /// Truncates at this fraction of the records after the snapshot.
    Truncate(u8),
    /// The power fails during a truncation, after `syncs` syncs.
    CrashTruncating {
        fraction: u8,
        syncs: usize,
        seed: u64,
    },
    /// The process is killed, possibly during a sync. The page cache survives.
    Kill {
        syncing: bool,
    },
    /// The power fails, possibly during a sync. The seed decides which writes reach the disk.
    Crash {
        syncing: bool,
        seed: u64,
    },
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (1u8..30).prop_map(Step::Append),
        5 => Just(Step::Sync),
        1 => Just(Step::Mark),
        3 => Just(Step::Prepare),
        1 => any::<u8>().prop_map(Step::Purge),
        1 => any::<u8>().prop_map(Step::Truncate),
        1 => (any::<u8>(), 0usize..6, any::<u64>())
            .prop_map(|(fraction, syncs, seed)| Step::CrashTruncating { fraction, syncs, seed }),
        1 => any::<bool>().prop_map(|syncing| Step::Kill { syncing }),
        3 => (any::<bool>(), any::<u64>()).prop_map(|(syncing, seed)| Step::Crash { syncing, seed }),
    ]
}

/// The log and a model of its contents.
struct Harness {
    disk: MemDisk,
    log: Option<Log<MemDisk>>,
    /// Every record that is or may be in the log, from seq 1 on. Each payload includes the value of `restarts` when it
    /// was appended.
    model: Vec<Vec<u8>>,
    /// The highest seq that must survive a crash.
    acked: usize,
    /// The seq of the snapshot, from which recovery starts.
    snapshot: usize,
    /// The number of restarts and truncations so far.
    restarts: u32,
}

impl Harness {
    fn new() -> Harness {
        let disk = MemDisk::new();
        let (log, ..) = open(&disk);
        Harness {
            disk,
            log: Some(log),
            model: Vec::new(),
            acked: 0,
            snapshot: 0,
            restarts: 0,
        }
    }

    fn log(&self) -> &Log<MemDisk> {
        self.log.as_ref().expect("open between steps")
    }

    fn apply(&mut self, step: &Step) {
        match *step {
            Step::Append(count) => self.append(count),
            Step::Sync => self.acked = block_on(self.log().sync()).unwrap() as usize,
            Step::Mark => block_on(self.log().mark()).unwrap(),
            Step::Prepare => block_on(self.log().prepare_next()).unwrap(),
            Step::Purge(fraction) => {
                self.snapshot = self.snapshot.max(self.acked * usize::from(fraction) / 256);
                block_on(self.log().purge_before(self.snapshot as u64)).unwrap();
            }
            Step::Truncate(fraction) => {
                let target = self.target(fraction);
                let truncated = block_on(self.log().truncate_after(target as u64)).unwrap();
                assert_eq!(truncated.last_seq as usize, target);
                self.model.truncate(target);
                self.acked = target;
                // From now on, the same seqs get different payloads.
                self.restarts += 1;
            }
            Step::CrashTruncating { fraction, syncs, seed } => self.crash_truncating(fraction, syncs, seed),
            Step::Kill { syncing } => {
                self.stop(syncing);
                self.restart();
            }
            Step::Crash { syncing, seed } => {
                self.stop(syncing);
                self.disk = self.disk.crash_by(seed);
                self.restart();
            }
        }
    }

    fn append(&mut self, count: u8) {
        for _ in 0..count {
            let seq = self.model.len() as u64 + 1;
            let mut bytes = payload(seq);
            bytes.extend_from_slice(&self.restarts.to_le_bytes());
            match self.log().append(seq, &bytes) {
                Ok(()) => self.model.push(bytes),
                Err(_) => return, // No space, or too much is pending. A later step resolves both.
            }
        }
    }

    /// Returns the seq that lies `fraction` 255ths of the way from the snapshot to the end of the log.
    fn target(&self, fraction: u8) -> usize {
        self.snapshot + (self.model.len() - self.snapshot) * usize::from(fraction) / 255
    }

    /// Crashes during a truncation. The result must be the old log with every acknowledged record, or the log up to the
    /// target.
    fn crash_truncating(&mut self, fraction: u8, syncs: usize, seed: u64) {
        let target = self.target(fraction);
        let log = self.log.take().expect("open between steps");
        self.disk.hold_syncs_after(syncs);
        let done = block_on(poll_once(log.truncate_after(target as u64))).is_some();
        drop(log);
        self.disk.release_syncs();
        self.disk = self.disk.crash_by(seed);

        let (log, recovered, _) = open_from(&self.disk, self.snapshot as u64).expect("the log opens after a crash");
        drop(log);
        if done || recovered.last_seq as usize == target {
            self.model.truncate(target);
            self.acked = target;
        }
        self.restart();
    }

    /// Drops the log. If `syncing`, a sync of its pending records has started and not finished.
    fn stop(&mut self, syncing: bool) {
        let log = self.log.take().expect("open between steps");
        if syncing {
            self.disk.hold_syncs();
            // The sync is held, unless no record is pending. Either way its result acknowledges nothing.
            let _ = block_on(poll_once(log.sync()));
        }
        drop(log);
        self.disk.release_syncs();
    }

    /// Opens the log, and checks that it holds a prefix of the model that includes every acknowledged record.
    fn restart(&mut self) {
        let (log, recovered, records) =
            open_from(&self.disk, self.snapshot as u64).expect("the log opens after a crash");
        let last = recovered.last_seq as usize;
        let possible = self.acked..=self.model.len();
        assert!(possible.contains(&last), "{last} is not in {possible:?}");

        self.model.truncate(last);
        let payloads: Vec<&Vec<u8>> = records.iter().map(|(_, payload)| payload).collect();
        assert_eq!(payloads, self.model[self.snapshot..].iter().collect::<Vec<_>>());
        // The recovered records must survive from now on.
        self.acked = last;
        self.restarts += 1;
        self.log = Some(log);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn no_run_of_crashes_loses_or_revives_anything(steps in proptest::collection::vec(step(), 1..120)) {
        let mut harness = Harness::new();
        for step in &steps {
            harness.apply(step);
        }
        harness.apply(&Step::Crash { syncing: true, seed: 1 });
    }
}

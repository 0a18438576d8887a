//! Tests with an unreadable page at every kind of position. The first access used to kill the process with SIGBUS.
//!
//! The in-memory disk returns real maps for files with lost pages, so these tests exercise the kernel's signal.

use std::fs::OpenOptions;
use std::path::Path;

use futures_lite::future::block_on;
use runtime::Executor;

use crate::disk::{BLOCK, Disk, Strategy, UNREADABLE};
use crate::error::{OpenError, ReadError, RegisterError, RepairError, SnapshotError, TruncateError};
use crate::inspect::{LogPresence, inspect};
use crate::log::tests::{
    SEGMENT_LEN, expected, open, open_from, open_without_replay, options, path, replayed_from, write,
};
use crate::log::{Log, LogOptions};
use crate::mem::{Call, MemDisk};
use crate::os::OsDisk;
use crate::register::Register;
use crate::repair::repair;
use crate::segment::{self, HeaderStatus};
use crate::snapshot::{SnapshotWriter, Snapshots};

/// The last seq of the log that [`written_log`] returns.
const LAST_SEQ: u64 = 400;
const PAGE: u64 = BLOCK as u64;

/// Writes a log of several segments, with one more prepared.
fn written_log() -> MemDisk {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    write(&log, 1..=LAST_SEQ);
    block_on(log.prepare_next()).unwrap();
    disk.copy()
}

fn files(disk: &MemDisk) -> Vec<Option<Vec<u8>>> {
    disk.paths().iter().map(|path| disk.bytes(path)).collect()
}

/// Returns the last seq before a segment.
fn prev_seq(disk: &MemDisk, index: u64) -> u64 {
    match segment::header(&disk.bytes(&path(index)).unwrap()) {
        HeaderStatus::Header(header) => header.prev_seq,
        _ => LAST_SEQ,
    }
}

#[test]
fn lost_page_is_never_mistaken_for_the_end_of_the_log_and_is_repairable() {
    let intact = written_log();
    for index in 1..=intact.paths().len() as u64 {
        for page in 0..SEGMENT_LEN / PAGE {
            check_lost_page(&intact, index, page);
        }
    }
}

/// Loses one page on a copy of `intact`. Checks that opening the log reports that page, and that a repair succeeds.
fn check_lost_page(intact: &MemDisk, index: u64, page: u64) {
    let disk = intact.copy();
    let case = format!("page {page} of segment {index}");
    disk.lose_page(&path(index), page * PAGE);
    let before = files(&disk);

    let Err(error) = open_from(&disk, 0) else {
        panic!("the log opened although {case} is unreadable");
    };
    let error = error.to_string();
    let location = format!("{} at byte {}", path(index).display(), page * PAGE);

    for part in [location.as_str(), UNREADABLE, "repair the log"] {
        assert!(error.contains(part), "{case}: {part} in {error}");
    }
    assert!(files(&disk) == before, "{case}: nothing is changed");

    let repaired = block_on(repair(&disk, &options(), 0)).unwrap_or_else(|error| panic!("{case}: {error}"));
    assert!(
        repaired.last_seq >= prev_seq(intact, index),
        "{case}: only later records are removed"
    );

    let (log, _, records) = open(&disk.crash());
    assert_eq!(records, expected(1..=repaired.last_seq), "{case}");
    write(&log, repaired.last_seq + 1..=repaired.last_seq + 100);
}

#[test]
fn repair_saves_the_readable_data_after_a_lost_page() {
    let disk = written_log();
    let intact = disk.bytes(&path(2)).unwrap();
    disk.lose_page(&path(2), 5 * PAGE);

    let repaired = block_on(repair(&disk, &options(), 0)).unwrap();

    let saved = disk.bytes(repaired.saved.last().unwrap()).unwrap();
    let is_saved = |bytes: &[u8]| saved.windows(bytes.len()).any(|part| part == bytes);
    assert!(is_saved(&intact[6 * BLOCK..7 * BLOCK]), "the following page is saved");
    assert!(!is_saved(&intact[5 * BLOCK..][..64]), "the lost page is not");
}

#[test]
fn pages_below_the_snapshot_do_not_matter() {
    let disk = written_log();
    let from = prev_seq(&disk, 3);
    for page in 0..SEGMENT_LEN / PAGE {
        disk.lose_page(&path(1), page * PAGE);
    }
    let (log, _, records) = open_from(&disk, from + 1).unwrap();
    assert_eq!(records, expected(from + 2..=LAST_SEQ));
    assert_eq!(block_on(log.purge_before(from + 1)).unwrap(), 2);

    write(&log, LAST_SEQ + 1..=LAST_SEQ + 300);
    assert_eq!(
        replayed_from(&disk.crash(), from + 1),
        expected(from + 2..=LAST_SEQ + 300)
    );
}

#[test]
fn an_open_log_stays_writable_and_readable_around_a_lost_page() {
    let disk = written_log();
    let (log, ..) = open(&disk);
    let before_second_segment = prev_seq(&disk, 2);
    let before_third_segment = prev_seq(&disk, 3);
    let lost_at = 9 * PAGE;
    disk.lose_page(&path(2), lost_at);

    let mut cursor = log.read_after(0).unwrap();
    let error = loop {
        match cursor.next() {
            Ok(record) => {
                let record = record.map(|(seq, payload)| (seq, payload.to_vec()));
                assert_eq!(record, expected([cursor.after()]).pop());
            }
            Err(error) => break error,
        }
    };
    assert!(
        matches!(&error, ReadError::Damaged { offset, reason: UNREADABLE, .. } if *offset == lost_at),
        "{error}"
    );
    assert!(
        (before_second_segment + 1..before_third_segment).contains(&cursor.after()),
        "{}",
        cursor.after()
    );
    assert!(cursor.next().is_err(), "a failed cursor keeps failing");
    assert!(cursor.confirm().is_err(), "a failed cursor keeps failing");
    assert!(matches!(
        log.locate(before_third_segment - 1),
        Err(ReadError::Damaged { .. })
    ));

    let error = block_on(log.truncate_after(before_third_segment - 1)).unwrap_err();
    assert!(
        matches!(error, TruncateError::Unreachable(ReadError::Damaged { .. })),
        "{error}"
    );

    // Appends and the other segments are not affected, until a segment loses its header.
    write(&log, LAST_SEQ + 1..=LAST_SEQ + 50);
    assert_eq!(
        log.locate(before_third_segment + 1).unwrap().at_or_below,
        before_third_segment + 1
    );
    disk.lose_page(&path(3), 0);
    let error = log.read_after(before_third_segment + 1).err().unwrap();
    assert!(
        matches!(
            error,
            ReadError::Damaged {
                offset: 0,
                reason: UNREADABLE,
                ..
            }
        ),
        "{error}"
    );
}

#[test]
fn a_log_is_identified_by_its_newest_readable_header() {
    let disk = written_log();
    let newest = disk.paths().len() as u64 - 1;
    disk.lose_page(&path(newest), 0);
    let LogPresence::Log(Some(summary)) = block_on(inspect(&disk, Path::new("/log"))).unwrap() else {
        panic!("there is a log")
    };
    assert_eq!(summary.salt, options().salt);
    assert_eq!(summary.prev_seq, prev_seq(&disk, newest - 1));
}

#[test]
fn a_snapshot_with_a_lost_page_falls_back_to_the_previous_one() {
    let disk = MemDisk::new();
    let dir = Path::new("/snap");
    block_on(disk.create_dir(dir)).unwrap();
    for seq in [1, 2] {
        block_on(async {
            let mut writer = SnapshotWriter::create(disk.clone(), dir, seq).await.unwrap();
            writer.write(&[seq as u8; 30_000]).await.unwrap();
            writer.finish(b"metadata").await.unwrap();
        });
    }
    let snapshots = block_on(Snapshots::open(disk.clone(), dir)).unwrap();
    let load = |disk: &MemDisk| {
        let snapshots = block_on(Snapshots::open(disk.clone(), dir)).unwrap();
        snapshots.load(|reader| Ok(reader.next_chunk()?.map(<[u8]>::to_vec)))
    };

    for offset in (0..disk.bytes(&snapshots.path(2)).unwrap().len() as u64).step_by(BLOCK) {
        let disk = disk.copy();
        disk.lose_page(&snapshots.path(2), offset);
        let loaded = load(&disk).unwrap().unwrap();
        assert_eq!(loaded.seq, 1, "byte {offset}");
        assert_eq!(loaded.state, Some(vec![1; 30_000]), "byte {offset}");

        let error = loaded.unreadable[0].to_string();
        let message = format!(
            "{} is damaged at byte {offset}: {UNREADABLE}",
            snapshots.path(2).display()
        );
        assert!(error.contains(&message), "{message} in {error}");

        disk.lose_page(&snapshots.path(1), offset);
        let error = load(&disk).unwrap_err();
        assert!(matches!(error, SnapshotError::NoneReadable { .. }), "{error}");
        assert!(error.to_string().contains(&message), "{error}");
    }
}

#[test]
fn a_register_opens_unless_both_slots_are_lost() {
    let disk = MemDisk::new();
    let path = Path::new("/register");
    block_on(disk.create_dir(Path::new("/"))).unwrap();
    let (register, _) = block_on(Register::open(&disk, path)).unwrap();

    for value in [b"one", b"two"] {
        block_on(register.save(value)).unwrap();
    }

    for offset in [0, BLOCK as u64] {
        let disk = disk.copy();
        disk.lose_page(path, offset);
        let (_, value) = block_on(Register::open(&disk, path)).unwrap();
        assert_eq!(value.unwrap(), b"two");

        disk.lose_page(path, BLOCK as u64 - offset);
        let error = block_on(Register::open(&disk, path)).err().unwrap();
        assert!(
            matches!(
                error,
                RegisterError::Damaged {
                    unreadable: Some(0),
                    ..
                }
            ),
            "{error}"
        );
        assert!(error.to_string().contains("/register is damaged at byte 0"), "{error}");
    }
}

/// Truncates a real segment file, as another process might.
fn truncate_segment(dir: &Path, index: u64, len: u64) {
    let file = OpenOptions::new()
        .write(true)
        .open(dir.join(segment::name(index)))
        .unwrap();
    file.set_len(len).unwrap();
}

fn on_disk(dir: &Path, strategy: Strategy) -> LogOptions {
    LogOptions {
        dir: dir.to_owned(),
        strategy,
        ..options()
    }
}

#[test]
fn a_file_truncated_during_a_read_is_reported_as_damaged() {
    let dir = tempfile::tempdir().unwrap();
    Executor::new(None).unwrap().run(async {
        let options = on_disk(dir.path(), Strategy::Buffered);
        let (log, _) = open_without_replay(OsDisk::new(), options.clone(), 0).await.unwrap();
        for seq in 1..=20 {
            log.append(seq, &[seq as u8; 1000]).unwrap();
            log.sync().await.unwrap();
        }

        let mut cursor = log.read_after(0).unwrap();
        assert_eq!(cursor.next().unwrap(), Some((1, &[1; 1000][..])));
        drop(log);

        // The file loses all but its header while recovery visits this record.
        let truncate_at_seq = 3;
        let mut last_visited = 0;
        let mut byte_after_loss = 0;
        let visit = |seq, payload: &[u8]| {
            last_visited = seq;
            if seq == truncate_at_seq {
                truncate_segment(dir.path(), 1, PAGE);
                byte_after_loss = payload[0];
            }
            Ok(())
        };
        let opened = Log::open(OsDisk::new(), options, 0, visit, |_, _| ()).await;
        let error = opened.err().expect("the log is damaged");
        assert!(
            matches!(
                error,
                OpenError::Corrupt {
                    offset: PAGE..,
                    reason: UNREADABLE,
                    ..
                }
            ),
            "{error}"
        );
        assert_eq!(
            last_visited, truncate_at_seq,
            "reading stops at a record that was lost during its visit"
        );
        assert_eq!(byte_after_loss, 0);

        cursor.confirm().unwrap();
        assert!(matches!(
            cursor.next(),
            Err(ReadError::Damaged { reason: UNREADABLE, .. })
        ));
    });
}

#[test]
fn a_record_stored_into_a_lost_page_is_not_acknowledged() {
    let dir = tempfile::tempdir().unwrap();
    Executor::new(None).unwrap().run(async {
        let options = on_disk(dir.path(), Strategy::Mapped);
        let (log, _) = open_without_replay(OsDisk::new(), options, 0).await.unwrap();
        log.append(1, b"one").unwrap();
        assert_eq!(log.sync().await.unwrap(), 1);

        truncate_segment(dir.path(), 1, PAGE);
        log.append(2, b"two").unwrap();
        let error = log.sync().await.unwrap_err().to_string();
        assert!(error.contains(UNREADABLE), "{error}");
        assert!(error.contains("the log is closed"), "{error}");
        assert_eq!(log.durable_seq(), 1);
        assert!(log.append(3, b"three").is_err(), "the failure is permanent");
        assert!(log.sync().await.is_err(), "the failure is permanent");
    });
}

#[test]
fn a_repair_that_cannot_write_fails_and_can_be_retried() {
    let disk = written_log();
    disk.lose_page(&path(1), 2 * PAGE);
    disk.fail_after(Call::Write, 1, std::io::ErrorKind::Other);
    let error = block_on(repair(&disk, &options(), 0)).unwrap_err();
    assert!(matches!(error, RepairError::Io { .. }), "{error}");
    assert!(open_from(&disk, 0).is_err(), "the log is still reported as damaged");

    block_on(repair(&disk, &options(), 0)).unwrap();
    open(&disk);
}

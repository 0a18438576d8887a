//! Tests with an unreadable page at every kind of position. The first access used to kill the process with SIGBUS.
//!
//! The in-memory disk returns real maps for files with lost pages, so these tests exercise the kernel's signal.

use std::fs::OpenOptions;
use std::path::{Path, PathBuf};

use futures_lite::future::block_on;
use runtime::Executor;

use crate::disk::{BLOCK, Disk, Strategy, UNREADABLE};
use crate::error::{OpenError, ReadError, RegisterError, RepairError, SnapshotError, TruncateError};
use crate::inspect::{LogPresence, inspect};
use crate::log::tests::{SEGMENT_LEN, expected, open, open_from, options, write};
use crate::log::{Log, LogOptions};
use crate::mem::{Call, MemDisk};
use crate::os::OsDisk;
use crate::register::Register;
use crate::repair::repair;
use crate::segment::{self, HeaderStatus};
use crate::snapshot::{SnapshotWriter, Snapshots};

const LAST: u64 = 400;

fn path(index: u64) -> PathBuf {
    PathBuf::from("/log").join(segment::name(index))
}

/// Writes a log of several segments, with one more prepared.
fn written() -> MemDisk {
    let disk = MemDisk::new();
    let (log, ..) = open(&disk);
    write(&log, 1..=LAST);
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
        _ => LAST,
    }
}

#[test]
fn lost_page_is_never_mistaken_for_the_end_of_the_log_and_is_repairable() {
    let whole = written();
    for (index, page) in
        (1..=whole.paths().len() as u64).flat_map(|index| (0..SEGMENT_LEN / 4096).map(move |page| (index, page)))
    {
        let disk = whole.copy();
        let place = format!("page {page} of segment {index}");
        disk.lose_page(&path(index), page * 4096);
        let before = files(&disk);
        let error = open_from(&disk, 0)
            .err()
            .unwrap_or_else(|| panic!("the log opened although {place} is unreadable"))
            .to_string();
        for part in [
            &*format!("{} at byte {}", path(index).display(), page * 4096),
            UNREADABLE,
            "repair the log",
        ] {
            assert!(error.contains(part), "{place}: {part} in {error}");
        }
        assert!(files(&disk) == before, "{place}: nothing is changed");
        let repaired = block_on(repair(&disk, &options(), 0)).unwrap_or_else(|error| panic!("{place}: {error}"));
        assert!(
            repaired.last_seq >= prev_seq(&whole, index),
            "{place}: only later records are removed"
        );
        let (log, _, seen) = open(&disk.crash());
        assert_eq!(seen, expected(1..=repaired.last_seq), "{place}");
        write(&log, repaired.last_seq + 1..=repaired.last_seq + 100);
    }
}

#[test]
fn repair_saves_the_readable_data_after_a_lost_page() {
    let disk = written();
    let whole = disk.bytes(&path(2)).unwrap();
    disk.lose_page(&path(2), 5 * 4096);
    let repaired = block_on(repair(&disk, &options(), 0)).unwrap();
    let saved = disk.bytes(repaired.saved.last().unwrap()).unwrap();
    let behind = &whole[6 * 4096..7 * 4096];
    assert!(
        saved.windows(behind.len()).any(|part| part == behind),
        "the following page is saved"
    );
    assert!(!saved.windows(64).any(|part| part == &whole[5 * 4096..5 * 4096 + 64]));
}

#[test]
fn pages_below_the_snapshot_do_not_matter() {
    let disk = written();
    let from = prev_seq(&disk, 3);
    for page in 0..SEGMENT_LEN / 4096 {
        disk.lose_page(&path(1), page * 4096);
    }
    let (log, _, seen) = open_from(&disk, from + 1).unwrap();
    assert_eq!(seen, expected(from + 2..=LAST));
    assert_eq!(block_on(log.purge_before(from + 1)).unwrap(), 2);
    write(&log, LAST + 1..=LAST + 300);
    assert_eq!(
        open_from(&disk.crash(), from + 1).unwrap().2,
        expected(from + 2..=LAST + 300)
    );
}

#[test]
fn an_open_log_stays_writable_and_readable_around_a_lost_page() {
    let disk = written();
    let (log, ..) = open(&disk);
    let second = prev_seq(&disk, 2);
    let third = prev_seq(&disk, 3);
    disk.lose_page(&path(2), 9 * 4096);
    let mut cursor = log.read_after(0).unwrap();
    let error = loop {
        match cursor.next() {
            Ok(found) => {
                assert_eq!(
                    found.map(|(seq, payload)| (seq, payload.to_vec())),
                    expected([cursor.after()]).pop()
                )
            }
            Err(error) => break error,
        }
    };
    assert!(
        matches!(&error, ReadError::Damaged { offset, reason, .. } if (*offset, *reason) == (9 * 4096, UNREADABLE)),
        "{error}"
    );
    assert!((second + 1..third).contains(&cursor.after()), "{}", cursor.after());
    assert!(
        cursor.next().is_err() && cursor.confirm().is_err(),
        "a failed cursor keeps failing"
    );
    assert!(matches!(log.locate(third - 1), Err(ReadError::Damaged { .. })));
    let cut = block_on(log.truncate_after(third - 1)).unwrap_err();
    assert!(
        matches!(cut, TruncateError::Unreachable(ReadError::Damaged { .. })),
        "{cut}"
    );
    write(&log, LAST + 1..=LAST + 50);
    assert_eq!(log.locate(third + 1).unwrap().at_or_below, third + 1);
    disk.lose_page(&path(3), 0);
    assert!(matches!(
        log.read_after(third + 1),
        Err(ReadError::Damaged {
            offset: 0,
            reason: UNREADABLE,
            ..
        })
    ));
}

#[test]
fn a_log_is_identified_by_its_newest_readable_header() {
    let disk = written();
    let newest = disk.paths().len() as u64 - 1;
    disk.lose_page(&path(newest), 0);
    let LogPresence::Log(Some(sign)) = block_on(inspect(&disk, Path::new("/log"))).unwrap() else {
        panic!("there is a log")
    };
    assert_eq!(
        (sign.salt, sign.prev_seq),
        (options().salt, prev_seq(&disk, newest - 1))
    );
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
        assert_eq!((loaded.seq, loaded.state), (1, Some(vec![1; 30_000])), "byte {offset}");
        let error = loaded.unreadable[0].to_string();
        let place = format!(
            "{} is damaged at byte {offset}: {UNREADABLE}",
            snapshots.path(2).display()
        );
        assert!(error.contains(&place), "{place} in {error}");
        disk.lose_page(&snapshots.path(1), offset);
        let none = load(&disk).unwrap_err();
        assert!(
            matches!(none, SnapshotError::NoneReadable { .. }) && none.to_string().contains(&place),
            "{none}"
        );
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
        assert_eq!(
            block_on(Register::open(&disk, path)).unwrap().1.as_deref(),
            Some(&b"two"[..])
        );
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
fn cut(dir: &Path, index: u64, len: u64) {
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
        let (log, _) = Log::open(OsDisk::new(), options.clone(), 0, |_, _| Ok(()), |_, _| ())
            .await
            .unwrap();
        for seq in 1..=20 {
            log.append(seq, &[seq as u8; 1000]).unwrap();
            log.sync().await.unwrap();
        }
        let mut cursor = log.read_after(0).unwrap();
        assert_eq!(cursor.next().unwrap(), Some((1, &[1; 1000][..])));
        drop(log);
        let mut shown = 0;
        let mut lost = 0;
        let visit = |seq, payload: &[u8]| {
            shown = seq;
            if seq == 3 {
                cut(dir.path(), 1, 4096);
                lost = payload[0];
            }
            Ok(())
        };
        let opened = Log::open(OsDisk::new(), options, 0, visit, |_, _| ()).await;
        let error = opened.err().expect("the log is damaged");
        assert!(
            matches!(
                error,
                OpenError::Corrupt {
                    offset: 4096..,
                    reason: UNREADABLE,
                    ..
                }
            ),
            "{error}"
        );
        assert_eq!(
            (shown, lost),
            (3, 0),
            "reading stops at a record that was lost during its visit"
        );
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
        let (log, _) = Log::open(OsDisk::new(), options, 0, |_, _| Ok(()), |_, _| ())
            .await
            .unwrap();
        log.append(1, b"one").unwrap();
        assert_eq!(log.sync().await.unwrap(), 1);
        cut(dir.path(), 1, 4096);
        log.append(2, b"two").unwrap();
        let error = log.sync().await.unwrap_err().to_string();
        assert!(
            error.contains(UNREADABLE) && error.contains("the log is closed"),
            "{error}"
        );
        assert_eq!(log.durable_seq(), 1);
        assert!(
            log.append(3, b"three").is_err() && log.sync().await.is_err(),
            "the failure is permanent"
        );
    });
}

#[test]
fn a_repair_that_cannot_write_fails_and_can_be_retried() {
    let disk = written();
    disk.lose_page(&path(1), 8192);
    disk.fail(Call::Write, 1, 1, std::io::ErrorKind::Other);
    let error = block_on(repair(&disk, &options(), 0)).unwrap_err();
    assert!(matches!(error, RepairError::Io { .. }), "{error}");
    assert!(open_from(&disk, 0).is_err(), "the log is still reported as damaged");
    block_on(repair(&disk, &options(), 0)).unwrap();
    open(&disk);
}

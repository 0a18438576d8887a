//! Tests the switch to a leader's state, as a member performs it, with a crash at every operation.

use std::io::ErrorKind;

use super::*;
use crate::disk::{OpenMode, Strategy};
use crate::log::tests::{Records, crash_point, expected, open_with, open_without_replay, payload, write};
use crate::log::{Log, LogOptions};
use crate::mem::{Call, MemDisk, block_on};
use crate::register::Register;
use crate::snapshot::{SnapshotWriter, Snapshots};

const BASE: &str = "/data";
/// The seq of the member's own snapshot.
const OWN_SNAPSHOT_SEQ: u64 = 40;
/// The last seq of the old log. The incoming snapshot is older.
const OLD_LAST_SEQ: u64 = 160;
/// The seq of the leader's snapshot.
const LEADER_SNAPSHOT_SEQ: u64 = 90;
/// The last seq that is appended after the switch.
const NEW_LAST_SEQ: u64 = LEADER_SNAPSHOT_SEQ + 2;

/// The values that the tests note on the disk, so that a crash image shows which steps had returned.
const NOT_SWITCHED: u64 = 0;
const SWITCHED: u64 = 1;
const APPENDED: u64 = 2;

/// Returns the options for a log in `dir`. Directories with names of different lengths get different salts.
fn options(dir: &Path) -> LogOptions {
    LogOptions {
        dir: dir.to_owned(),
        salt: dir.as_os_str().len() as u64,
        ..crate::log::tests::options()
    }
}

/// Returns options with which a log is created after a snapshot.
fn creating_options(dir: &Path) -> LogOptions {
    LogOptions {
        may_create_after_snapshot: true,
        ..options(dir)
    }
}

/// What a member recovers at startup: its snapshot, and the log after it.
struct Member {
    register: Register<MemDisk>,
    generation: u64,
    /// 0 if there is no snapshot.
    snapshot_seq: u64,
    snapshot: Vec<u8>,
    log: Log<MemDisk>,
    records: Records,
}

/// Returns the seq and the bytes of the newest snapshot, or 0 and no bytes if there is none.
fn read_snapshot(snapshots: &Snapshots<MemDisk>) -> (u64, Vec<u8>) {
    let loaded = snapshots.load(|reader| {
        let mut bytes = Vec::new();
        while let Some(chunk) = reader.next_chunk()? {
            bytes.extend_from_slice(chunk);
        }
        Ok(bytes)
    });
    match loaded.unwrap() {
        Some(loaded) => (loaded.seq, loaded.state),
        None => (0, Vec::new()),
    }
}

/// Recovers the generation that the register names, after removing its two neighbours.
fn start(disk: &MemDisk) -> Member {
    block_on(async {
        let base = Path::new(BASE);
        disk.create_dir(base).await.unwrap();
        let (register, value) = Register::open(disk, &base.join("register")).await.unwrap();
        let generation = value.map_or(0, |bytes| u64::from(bytes[0]));

        if generation > 0 {
            remove_generation(disk, &generation_dir(base, generation - 1))
                .await
                .unwrap();
        }
        remove_generation(disk, &generation_dir(base, generation + 1))
            .await
            .unwrap();

        let dir = generation_dir(base, generation);
        let snapshots = Snapshots::open(disk.clone(), &dir).await.unwrap();
        let (snapshot_seq, snapshot) = read_snapshot(&snapshots);
        // A snapshot without a log is an error here too, because the log is created before the switch.
        let (log, _, records) = open_with(disk, options(&dir), snapshot_seq).unwrap();
        Member {
            register,
            generation,
            snapshot_seq,
            snapshot,
            log,
            records,
        }
    })
}

async fn write_snapshot(disk: &MemDisk, dir: &Path, seq: u64, bytes: &[u8]) {
    let mut writer = SnapshotWriter::create(disk.clone(), dir, seq).await.unwrap();
    writer.write(bytes).await.unwrap();
    writer.finish(b"").await.unwrap();
}

/// Adopts a state at `seq`.
async fn switch(disk: &MemDisk, member: Member, seq: u64) -> Result<(), GenerationError> {
    let dir = generation_dir(Path::new(BASE), member.generation + 1);
    prepare_generation(disk, &dir).await?;
    write_snapshot(disk, &dir, seq, b"the leader's").await;
    open_without_replay(disk.clone(), creating_options(&dir), seq)
        .await
        .unwrap();

    member.register.save(&[member.generation as u8 + 1]).await.unwrap();

    drop(member.log);
    remove_generation(disk, &generation_dir(Path::new(BASE), member.generation)).await
}

/// Returns the disk of a member with its own state in generation 0.
fn old_member() -> MemDisk {
    let disk = MemDisk::new();
    let member = start(&disk);
    write(&member.log, 1..=OWN_SNAPSHOT_SEQ);
    block_on(write_snapshot(&disk, Path::new(BASE), OWN_SNAPSHOT_SEQ, b"own"));
    write(&member.log, OWN_SNAPSHOT_SEQ + 1..=OLD_LAST_SEQ);
    disk.copy()
}

/// Returns whether the member has the state of [`old_member`].
fn is_old(member: &Member) -> bool {
    let has_own_snapshot = member.snapshot_seq == OWN_SNAPSHOT_SEQ && member.snapshot == b"own";
    let has_old_state = has_own_snapshot && member.records == expected(OWN_SNAPSHOT_SEQ + 1..=OLD_LAST_SEQ);
    if has_old_state {
        assert_eq!(member.generation, 0);
    }
    has_old_state
}

/// Returns whether the member has the leader's snapshot, and the records after it up to `upto`.
fn is_new(member: &Member, upto: u64) -> bool {
    let has_leader_snapshot = member.snapshot_seq == LEADER_SNAPSHOT_SEQ && member.snapshot == b"the leader's";
    member.generation == 1 && has_leader_snapshot && member.records == expected(LEADER_SNAPSHOT_SEQ + 1..=upto)
}

#[test]
fn every_crash_of_a_switch_leaves_one_state_or_the_other() {
    let disk = old_member();
    let member = start(&disk);
    let ops_before = disk.recorded();
    block_on(switch(&disk, member, LEADER_SNAPSHOT_SEQ)).unwrap();
    disk.note(SWITCHED);
    let member = start(&disk);
    assert!(is_new(&member, LEADER_SNAPSHOT_SEQ));

    write(&member.log, LEADER_SNAPSHOT_SEQ + 1..=NEW_LAST_SEQ);
    disk.note(APPENDED);

    let mut old_states = 0;
    let mut new_states = 0;
    let mut second_crashes = 0;
    disk.images(|image| {
        let case = crash_point(&image);
        let member = start(&image.disk);
        let was_old = is_old(&member);
        if was_old {
            assert_eq!(image.noted, NOT_SWITCHED, "{case}");
            old_states += 1;
        } else {
            let upto = if image.noted == APPENDED {
                NEW_LAST_SEQ
            } else {
                member.log.last_seq()
            };
            assert!(is_new(&member, upto), "{case}");
            assert!(upto <= NEW_LAST_SEQ, "{case}");
            new_states += 1;
        }

        // For every third operation of the switch, crash again during that startup.
        let is_during_switch = image.noted == NOT_SWITCHED && image.ops >= ops_before;
        if !is_during_switch || image.ops % 3 != 0 {
            return;
        }
        image.disk.images(|second| {
            let member = start(&second.disk);
            if was_old {
                assert!(is_old(&member), "{case}");
            } else {
                assert!(is_new(&member, LEADER_SNAPSHOT_SEQ), "{case}");
            }
            second_crashes += 1;
        });

        // Repeat the switch from the recovered state.
        if was_old {
            block_on(switch(&image.disk, member, LEADER_SNAPSHOT_SEQ)).unwrap();
            assert!(is_new(&start(&image.disk.crash()), LEADER_SNAPSHOT_SEQ), "{case}");
        }
    });

    // The images must cover each outcome many times.
    assert!(old_states > 20, "{old_states}");
    assert!(new_states > 20, "{new_states}");
    assert!(second_crashes > 50, "{second_crashes}");
}

#[test]
fn the_old_state_is_removed_and_other_files_remain() {
    let disk = old_member();
    for name in ["lock", "cut.0000000000000001.00001000"] {
        let path = Path::new(BASE).join(name);
        block_on(disk.open(&path, OpenMode::Fresh, Strategy::Buffered)).unwrap();
    }

    block_on(switch(&disk, start(&disk), LEADER_SNAPSHOT_SEQ)).unwrap();
    let disk = disk.crash();
    let is_in_base = |path: &PathBuf| path.parent() == Some(Path::new(BASE));
    let left: Vec<PathBuf> = disk.paths().into_iter().filter(is_in_base).collect();
    let names = ["cut.0000000000000001.00001000", "lock", "register"];
    assert_eq!(left, names.map(|name| Path::new(BASE).join(name)));

    // A generation whose directory holds no other files is removed with its directory.
    let second_snapshot_seq = 200;
    block_on(switch(&disk, start(&disk), second_snapshot_seq)).unwrap();
    let error = block_on(disk.list(&generation_dir(Path::new(BASE), 1))).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotFound);

    let member = start(&disk);
    assert_eq!(member.generation, 2);
    assert_eq!(member.snapshot_seq, second_snapshot_seq);
    assert_eq!(member.log.last_seq(), second_snapshot_seq);
}

#[test]
fn leftovers_of_an_earlier_attempt_are_not_part_of_the_new_state() {
    // The earlier attempt's snapshot may be newer than the one that arrives now.
    let disk = old_member();
    let member = start(&disk);
    block_on(async {
        let dir = generation_dir(Path::new(BASE), 1);
        prepare_generation(&disk, &dir).await.unwrap();
        write_snapshot(&disk, &dir, LEADER_SNAPSHOT_SEQ + 50, b"of the first try").await;
        open_without_replay(disk.clone(), creating_options(&dir), LEADER_SNAPSHOT_SEQ + 50)
            .await
            .unwrap();
    });

    let ops_before = disk.recorded();
    block_on(switch(&disk, member, LEADER_SNAPSHOT_SEQ)).unwrap();
    disk.note(SWITCHED);

    disk.images(|image| {
        if image.ops >= ops_before {
            let member = start(&image.disk);
            let has_not_switched = is_old(&member) && image.noted == NOT_SWITCHED;
            assert!(
                has_not_switched || is_new(&member, LEADER_SNAPSHOT_SEQ),
                "{}",
                crash_point(&image)
            );
        }
    });
}

#[test]
fn removal_can_be_repeated_after_every_failure() {
    for call in [Call::List, Call::Remove, Call::SyncDir, Call::RemoveDir] {
        for skip in 0..6 {
            let disk = old_member();
            block_on(switch(&disk, start(&disk), LEADER_SNAPSHOT_SEQ)).unwrap();
            let member = start(&disk);
            assert_eq!(member.generation, 1);

            block_on(async {
                let next = generation_dir(Path::new(BASE), 2);
                prepare_generation(&disk, &next).await.unwrap();
                write_snapshot(&disk, &next, 7, b"").await;

                disk.fail_after(call, skip, ErrorKind::PermissionDenied);
                let first = remove_generation(&disk, &next).await;
                disk.clear_faults();
                if let Err(error) = first {
                    assert_eq!(error.source.kind(), ErrorKind::PermissionDenied);
                }

                remove_generation(&disk, &next).await.unwrap();
                assert_eq!(disk.list(&next).await.unwrap_err().kind(), ErrorKind::NotFound);
            });
        }
    }
}

#[test]
fn a_new_log_after_a_snapshot_accepts_the_following_records() {
    // Create, reopen and append to the log, with a crash at every operation.
    const SNAPSHOT_SEQ: u64 = 500;
    const SEQ_BEFORE_RESTART: u64 = SNAPSHOT_SEQ + 3;
    const LAST_SEQ: u64 = SEQ_BEFORE_RESTART + 2;
    let disk = MemDisk::new();
    let dir = Path::new("/new");
    let reopen = |disk: &MemDisk| open_with(disk, creating_options(dir), SNAPSHOT_SEQ).unwrap();
    let (log, ..) = reopen(&disk);
    assert_eq!(log.oldest(), SNAPSHOT_SEQ);
    assert_eq!(log.last_seq(), SNAPSHOT_SEQ);
    assert_eq!(log.durable_seq(), SNAPSHOT_SEQ);

    write(&log, SNAPSHOT_SEQ + 1..=SEQ_BEFORE_RESTART);
    disk.note(SEQ_BEFORE_RESTART);
    drop(log);

    let (log, _, records) = reopen(&disk);
    assert_eq!(records, expected(SNAPSHOT_SEQ + 1..=SEQ_BEFORE_RESTART));
    write(&log, SEQ_BEFORE_RESTART + 1..=LAST_SEQ);
    disk.note(LAST_SEQ);

    disk.images(|image| {
        let (log, _, records) = reopen(&image.disk);
        let last = log.last_seq();
        assert!(last >= image.noted, "{}", crash_point(&image));
        assert_eq!(records, expected(SNAPSHOT_SEQ + 1..=last), "{}", crash_point(&image));
        block_on(log.prepare_next()).unwrap();
        log.append(last + 1, &payload(last + 1)).unwrap();
        assert_eq!(block_on(log.sync()).unwrap(), last + 1);
    });
}

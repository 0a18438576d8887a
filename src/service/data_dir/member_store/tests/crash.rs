//! Checks `MemberStore` against every disk image that a crash could leave.

use super::*;

/// The notes on the disk that mark how far the adoption of a state has come.
const PROMISED: u64 = 1;
const ADOPTED: u64 = 2;
const APPENDED: u64 = 3;

/// The state that startup recovers from a disk.
struct RecoveredState {
    sessions: Vec<Zxid>,
    epochs: Epochs,
    generation: u64,
}

fn restart(disk: &MemDisk, disks: Disks) -> RecoveredState {
    let (store, tree) = open_at(disk, disks);
    let found = sessions(&tree);
    assert_eq!(tree.last_zxid(), *found.last().expect("there is a state"));
    // The recovered store must also accept new entries.
    append_synced(&store, [zxid(9, 1)]);
    RecoveredState {
        sessions: found,
        epochs: store.epochs(),
        generation: store.paths().generation,
    }
}

/// Returns a copy of `disk` on which all existing files are durable and all further operations are recorded.
pub(super) fn recording_copy(disk: &MemDisk) -> MemDisk {
    let recorded = MemDisk::default();
    block_on(async {
        for path in disk.paths() {
            recorded.create_dir(path.parent().unwrap()).await.unwrap();
            let file = recorded
                .open(&path, storage::disk::OpenMode::Fresh, storage::Strategy::Buffered)
                .await
                .unwrap();
            let bytes = disk.bytes(&path).unwrap();
            storage::disk::write_padded(&file, &bytes, 0).await.unwrap();
        }
    });
    recorded.copy()
}

/// Checks the state after a crash that came before the adoption. `noted` is the last note before the crash.
fn assert_old_state(found: &RecoveredState, noted: u64, at: &str) {
    assert!(noted < ADOPTED, "the adopted state was lost: {at}");
    assert_eq!(found.sessions, Vec::from_iter(in_epoch_1(1..=3)), "{at}");
    assert_eq!(found.epochs.current, Epoch::new(1), "{at}");
    if noted >= PROMISED {
        assert_eq!(found.epochs, epochs(2, 1), "{at}");
    }
}

/// Checks the state after a crash that came after the adoption. `noted` is the last note before the crash.
fn assert_adopted_state(found: &RecoveredState, noted: u64, at: &str) {
    assert!(noted >= PROMISED, "{at}");
    let mut expected = vec![zxid(1, 2), zxid(1, 7), zxid(2, 1)];
    // The last append may be durable before its note is.
    if noted >= APPENDED || found.sessions.len() > expected.len() {
        expected.push(zxid(2, 2));
    }
    assert_eq!(found.sessions, expected, "{at}");
    assert_eq!(found.epochs, epochs(2, 2), "{at}");
}

#[test]
fn a_crash_leaves_the_old_state_or_the_adopted_one_with_its_epochs() {
    for disks in [Disks::Two, Disks::One] {
        let disk = new_disk();
        let (store, _) = open_at(&disk, disks);
        append_synced(&store, in_epoch_1(1..=3));
        write_snapshot(&disk, &store, &mut tree_of(in_epoch_1(1..=2)));
        save_epochs(&store, epochs(1, 1)).unwrap();

        let disk = recording_copy(&disk);
        let (store, _) = open_at(&disk, disks);
        save_epochs(&store, epochs(2, 1)).unwrap();
        disk.note(PROMISED);

        assert!(stage(&store, &mut tree_of([zxid(1, 2), zxid(1, 7)])));
        append_synced(&store, [zxid(2, 1)]);
        adopt_staged(&store, epochs(2, 2)).unwrap();
        disk.note(ADOPTED);

        block_on(store.generations().remove_stale());
        append_synced(&store, [zxid(2, 2)]);
        disk.note(APPENDED);

        let mut images = 0;
        let mut adopted = 0;
        disk.images(|image| {
            images += 1;
            let found = restart(&image.disk, disks);
            let at = format!("{} operations, {}", image.ops, image.choice);
            match found.generation {
                0 => assert_old_state(&found, image.noted, &at),
                1 => {
                    adopted += 1;
                    assert_adopted_state(&found, image.noted, &at);
                }
                other => panic!("generation {other}: {at}"),
            }
        });
        // The bounds only ensure that crashes both before and after the adoption were examined.
        assert!(images > 50, "{adopted} of {images} images are adopted");
        assert!(adopted > 5, "{adopted} of {images} images are adopted");
    }
}

#[test]
fn a_crash_leaves_the_log_intact_or_truncated_and_no_snapshot_undoes_the_truncation() {
    const TRUNCATED: u64 = 1;
    const CONTINUED: u64 = 2;

    let disk = new_disk();
    let (store, _) = open(&disk);
    append_synced(&store, in_epoch_1(1..=8));
    for last in [2, 6, 8] {
        write_snapshot(&disk, &store, &mut tree_of(in_epoch_1(1..=last)));
    }

    save_epochs(&store, epochs(1, 1)).unwrap();

    let disk = recording_copy(&disk);
    let (store, _) = open(&disk);
    assert!(truncate(&store, zxid(1, 4)).is_some());

    disk.note(TRUNCATED);
    append_synced(&store, [zxid(2, 1)]);
    disk.note(CONTINUED);

    let mut intact = 0;
    let mut truncated = 0;
    disk.images(|image| {
        let found = restart(&image.disk, Disks::Two).sessions;
        let at = format!("{} operations, {}: {found:?}", image.ops, image.choice);
        if found.iter().copied().eq(in_epoch_1(1..=8)) {
            assert!(image.noted < TRUNCATED, "a completed truncation was undone: {at}");
            intact += 1;
        } else {
            let has_continued = found.iter().copied().eq(in_epoch_1(1..=4).chain([zxid(2, 1)]));
            assert!(has_continued || found.iter().copied().eq(in_epoch_1(1..=4)), "{at}");
            assert!(has_continued || image.noted < CONTINUED, "{at}");
            truncated += 1;
        }
    });

    // The bounds only ensure that both outcomes were examined.
    assert!(intact > 5, "{intact} intact, {truncated} truncated");
    assert!(truncated > 5, "{intact} intact, {truncated} truncated");
}

/// Covers a crash while startup removes the leftovers of an earlier crash.
#[test]
fn a_crash_during_startup_is_recoverable() {
    let disk = new_disk();
    let (store, _) = open(&disk);
    append_synced(&store, in_epoch_1(1..=3));
    save_epochs(&store, epochs(1, 1)).unwrap();
    assert!(stage(&store, &mut tree_of([zxid(2, 7)])));

    let staged = recording_copy(&disk);
    adopt_staged(&store, epochs(2, 2)).unwrap();
    let adopted = recording_copy(&disk);
    for (disk, expected, epochs) in [
        (staged, in_epoch_1(1..=3).collect(), epochs(1, 1)),
        (adopted, vec![zxid(2, 7)], epochs(2, 2)),
    ] {
        drop(open(&disk));
        disk.images(|image| {
            let found = restart(&image.disk, Disks::Two);
            assert_eq!(found.sessions, expected, "{}", image.choice);
            assert_eq!(found.epochs, epochs, "{}", image.choice);
        });
    }
}

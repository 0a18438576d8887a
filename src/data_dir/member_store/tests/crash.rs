//! Checks `MemberStore` against every disk image that a crash could leave.

use super::*;

/// The state that startup recovers from a disk.
struct RecoveredState {
    sessions: Vec<Zxid>,
    epochs: Epochs,
    generation: u64,
}

fn start(disk: &MemDisk, is_one_disk: bool) -> RecoveredState {
    let (store, tree) = open_at(disk, is_one_disk);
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
pub(super) fn recorded(disk: &MemDisk) -> MemDisk {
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

#[test]
fn a_crash_leaves_the_old_state_or_the_adopted_one_with_its_epochs() {
    for is_one_disk in [false, true] {
        let disk = new_disk();
        let (store, _) = open_at(&disk, is_one_disk);
        append_synced(&store, in_epoch_1(1..=3));
        write_snapshot(&disk, &store, &mut tree_of(in_epoch_1(1..=2)));
        block_on(store.save(epochs(1, 1), false)).unwrap();
        let disk = recorded(&disk);
        let (store, _) = open_at(&disk, is_one_disk);
        block_on(store.save(epochs(2, 1), false)).unwrap();
        disk.note(1);
        assert!(stage(&store, &mut tree_of([zxid(1, 2), zxid(1, 7)])));
        append_synced(&store, [zxid(2, 1)]);
        block_on(store.save(epochs(2, 2), true)).unwrap();
        disk.note(2);
        block_on(store.remove_stale());
        append_synced(&store, [zxid(2, 2)]);
        disk.note(3);
        let mut images = 0;
        let mut adopted = 0;
        disk.images(|image| {
            images += 1;
            let found = start(&image.disk, is_one_disk);
            let at = format!("{} operations, {}", image.ops, image.choice);
            match found.generation {
                0 => {
                    assert!(image.noted < 2, "the adopted state was lost: {at}");
                    assert!(found.sessions.iter().copied().eq(in_epoch_1(1..=3)), "{at}");
                    assert_eq!(found.epochs.current, Epoch::new(1), "{at}");
                    assert!(image.noted < 1 || found.epochs == epochs(2, 1), "{at}");
                }
                1 => {
                    adopted += 1;
                    assert!(image.noted >= 1, "{at}");
                    let last = if found.sessions.len() == 4 { 2 } else { 1 };
                    assert!(last == 2 || image.noted < 3, "{at}");
                    let expected = [zxid(1, 2), zxid(1, 7)]
                        .into_iter()
                        .chain((1..=last).map(|counter| zxid(2, counter)));
                    assert!(found.sessions.iter().copied().eq(expected), "{:?} {at}", found.sessions);
                    assert_eq!(found.epochs, epochs(2, 2), "{at}");
                }
                other => panic!("generation {other}: {at}"),
            }
        });
        assert!(images > 50 && adopted > 5, "{images} {adopted}");
    }
}

#[test]
fn a_crash_leaves_the_log_intact_or_truncated_and_no_snapshot_undoes_the_truncation() {
    let disk = new_disk();
    let (store, _) = open(&disk);
    append_synced(&store, in_epoch_1(1..=8));
    for last in [2, 6, 8] {
        write_snapshot(&disk, &store, &mut tree_of(in_epoch_1(1..=last)));
    }
    block_on(store.save(epochs(1, 1), false)).unwrap();
    let disk = recorded(&disk);
    let (store, _) = open(&disk);
    assert!(truncate(&store, zxid(1, 4)).is_some());
    disk.note(1);
    append_synced(&store, [zxid(2, 1)]);
    disk.note(2);
    let mut whole = 0;
    let mut cut = 0;
    disk.images(|image| {
        let found = start(&image.disk, false).sessions;
        let at = format!("{} operations, {}: {found:?}", image.ops, image.choice);
        if found.iter().copied().eq(in_epoch_1(1..=8)) {
            assert_eq!(image.noted, 0, "{at}");
            whole += 1;
        } else {
            let is_longer = found.iter().copied().eq(in_epoch_1(1..=4).chain([zxid(2, 1)]));
            assert!(is_longer || found.iter().copied().eq(in_epoch_1(1..=4)), "{at}");
            assert!(is_longer || image.noted < 2, "{at}");
            cut += 1;
        }
    });
    assert!(whole > 5 && cut > 5, "{whole} {cut}");
}

/// Covers a crash while startup removes the leftovers of an earlier crash.
#[test]
fn a_crash_during_startup_is_recoverable() {
    let disk = new_disk();
    let (store, _) = open(&disk);
    append_synced(&store, in_epoch_1(1..=3));
    block_on(store.save(epochs(1, 1), false)).unwrap();
    assert!(stage(&store, &mut tree_of([zxid(2, 7)])));
    let staged = recorded(&disk);
    block_on(store.save(epochs(2, 2), true)).unwrap();
    let adopted = recorded(&disk);
    for (disk, expected, epochs) in [
        (staged, in_epoch_1(1..=3).collect(), epochs(1, 1)),
        (adopted, vec![zxid(2, 7)], epochs(2, 2)),
    ] {
        drop(open(&disk));
        disk.images(|image| {
            let found = start(&image.disk, false);
            assert_eq!(
                (found.sessions, found.epochs),
                (expected.clone(), epochs),
                "{}",
                image.choice
            );
        });
    }
}

//! Damage that only an in-memory disk can produce: unreadable blocks, and crashes while a damaged state is replaced.

use storage::disk::BLOCK;

use super::*;

/// The last transaction of the test's state, which fills more than one segment.
const LAST: u32 = 1500;

/// Returns a disk with two snapshots, and a log that has been idle.
fn filled_disk() -> MemDisk {
    let disk = new_disk();
    let (store, _) = open(&disk);
    for counter in 1..=LAST {
        if !store.log().log().has_room() {
            block_on(store.log().log().prepare_next()).unwrap();
        }
        append_synced(&store, [zxid(1, counter)]);
    }

    for upto in [100, 700] {
        write_snapshot(&disk, &store, &mut tree_of(in_epoch_1(1..=upto)));
    }
    save_epochs(&store, epochs(2, 1)).unwrap();
    block_on(store.log().mark()).unwrap();
    disk
}

/// Returns the epochs and the last zxid on `disk`, or `None` if a start reports damage.
fn state_on(disk: &MemDisk) -> Option<(Epochs, Zxid)> {
    match try_open(disk) {
        Ok((store, tree, _)) => Some((store.epochs(), tree.last_zxid())),
        Err(error) => {
            assert!(error.damage().is_some(), "{error}");
            None
        }
    }
}

#[test]
fn an_unreadable_block_is_harmless_or_reported_as_damage() {
    let disk = filled_disk();
    let mut harmless = 0;
    let mut reported = 0;
    for path in disk.paths() {
        for offset in (0..disk.bytes(&path).unwrap().len()).step_by(BLOCK) {
            let damaged = disk.copy();
            damaged.lose_page(&path, offset as u64);
            let state = state_on(&damaged);
            assert!(
                state.is_none_or(|state| state == (epochs(2, 1), zxid(1, LAST))),
                "{path:?} at {offset}: {state:?}"
            );
            if state.is_some() {
                harmless += 1;
            } else {
                reported += 1;
            }
        }
    }

    println!("unreadable blocks: {harmless} harmless, {reported} reported");
    // The bounds only ensure that both outcomes were examined.
    assert!(harmless > 10, "{harmless} harmless, {reported} reported");
    assert!(reported > 10, "{harmless} harmless, {reported} reported");
}

#[test]
fn a_crash_while_healing_leaves_the_damage_or_the_whole_new_state() {
    const ADOPTED: u64 = 1;

    let disk = filled_disk();
    let segment = disk
        .paths()
        .into_iter()
        .find(|path| path.ends_with(storage::segment::name(2)))
        .unwrap();
    disk.corrupt(&segment, |bytes| bytes[BLOCK + 100] ^= 1);
    let damaged = disk.bytes(&segment);
    let disk = crash::recording_copy(&disk);

    let opening = MemberStore::open_damaged(disk.clone(), paths(Disks::Two), store_options(SEGMENT_LEN));
    let (store, tree, _) = block_on(opening).unwrap();
    assert_eq!(store.epochs(), epochs(2, 1));
    assert_eq!(tree.last_zxid(), Zxid::ZERO);
    // The first leader fails during the transfer.
    assert!(stage(&store, &mut tree_of([zxid(1, 9)])));
    assert_eq!(block_on(store.generations().reload()).unwrap().last_zxid(), Zxid::ZERO);
    assert!(stage(&store, &mut tree_of([zxid(2, 1)])));

    adopt_staged(&store, epochs(2, 2)).unwrap();
    disk.note(ADOPTED);
    block_on(store.generations().remove_stale());

    let set_aside = Path::new("/log/damaged").join(segment.file_name().unwrap());
    assert_eq!(disk.bytes(&set_aside), damaged);

    for path in disk.paths() {
        assert!(!path.starts_with("/log/log"), "{path:?}");
        assert!(!path.starts_with("/log/history-empty"), "{path:?}");
    }

    disk.images(|image| match state_on(&image.disk) {
        Some(state) => assert_eq!(state, (epochs(2, 2), zxid(2, 1)), "{} operations", image.ops),
        None => assert!(image.noted < ADOPTED, "{} operations", image.ops),
    });
}

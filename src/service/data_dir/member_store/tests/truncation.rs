//! Tests which truncations are possible, what they leave, and what they wait for.

use futures_lite::future::{poll_once, zip};

use super::*;
use crate::recovery::identity::IdentityFile;

#[test]
fn truncation_returns_the_tree_at_that_zxid() {
    let disk = new_disk();
    let (store, _) = open(&disk);
    append_synced(&store, in_epoch_1(1..=9));
    for last in [2, 4, 7] {
        write_snapshot(&disk, &store, &mut tree_of(in_epoch_1(1..=last)));
    }

    let tree_at_5 = truncate(&store, zxid(1, 5)).expect("the truncation is possible");
    assert_sessions(&tree_at_5, in_epoch_1(1..=5));
    assert_eq!(tree_at_5.last_zxid(), zxid(1, 5));
    assert!(
        disk.bytes(&snapshot_path(zxid(1, 7))).is_none(),
        "this snapshot contains truncated transactions"
    );
    assert!(disk.bytes(&snapshot_path(zxid(1, 4))).is_some());

    append_synced(&store, [zxid(2, 1)]);
    let (_, tree) = open(&disk.crash());
    assert_sessions(&tree, in_epoch_1(1..=5).chain([zxid(2, 1)]));
}

#[test]
fn the_log_can_be_truncated_back_to_its_base_snapshot() {
    let disk = new_disk();
    let (store, _) = open(&disk);
    assert!(stage(&store, &mut tree_of([zxid(1, 5)])));

    adopt_staged(&store, epochs(1, 1)).unwrap();
    append_synced(&store, in_epoch_1(6..=8));
    assert_eq!(sessions(&truncate(&store, zxid(1, 5)).unwrap()), [zxid(1, 5)]);
    assert!(
        truncate(&store, zxid(1, 4)).is_none(),
        "no snapshot or log covers that zxid"
    );
}

#[test]
fn truncation_without_reload_returns_no_tree() {
    let disk = new_disk();
    let (store, _) = open(&disk);
    append_synced(&store, in_epoch_1(1..=3));
    let truncation = block_on(store.truncate(zxid(1, 2), WITHOUT_RELOAD)).unwrap().unwrap();
    assert!(truncation.tree.is_none());

    let (_, tree) = open(&disk);
    assert_sessions(&tree, in_epoch_1(1..=2));
}

/// Regression: the member only gave up the truncation, and kept running on a disk whose sync had failed.
#[test]
fn a_failed_save_of_the_identity_is_fatal() {
    let disk = new_disk();
    let (store, _) = open(&disk);
    store.keep_identity(block_on(IdentityFile::open(&disk, store.paths().identity())).unwrap());
    append_synced(&store, in_epoch_1(1..=3));

    let successes_before = 0;
    disk.fail(Call::Sync, successes_before, 1, io::ErrorKind::Other);
    let result = block_on(store.truncate(zxid(1, 2), WITHOUT_RELOAD));
    assert!(matches!(result, Err(MemberStoreError::Identity(_))), "{result:?}");
}

#[test]
fn an_impossible_truncation_changes_nothing() {
    let disk = new_disk();
    let (store, _) = open(&disk);
    append_synced(&store, in_epoch_1(1..=3).chain(in_epoch_1(5..=6)));
    write_snapshot(&disk, &store, &mut tree_of(in_epoch_1(1..=2)));
    let before = disk.paths();
    let flip_bit_in_body = |bytes: &mut Vec<u8>| bytes[FIRST_BODY_PAGE as usize + 104] ^= 1;

    assert!(truncate(&store, zxid(1, 4)).is_none(), "no such record");
    assert!(truncate(&store, zxid(1, 7)).is_none(), "beyond the end");

    disk.corrupt(&snapshot_path(zxid(1, 2)), flip_bit_in_body);
    assert!(
        truncate(&store, zxid(1, 3)).is_none(),
        "the only snapshot is damaged: the next start would refuse"
    );
    assert_eq!(disk.paths(), before);

    // Flipping the bit again repairs the snapshot.
    disk.corrupt(&snapshot_path(zxid(1, 2)), flip_bit_in_body);
    let (_, tree) = open(&disk);
    assert!(
        sessions(&tree)
            .into_iter()
            .eq(in_epoch_1(1..=3).chain(in_epoch_1(5..=6)))
    );
}

#[test]
fn a_purged_log_is_not_truncated_without_a_snapshot() {
    let (_disk, store) = purged_store();
    assert!(truncate(&store, zxid(1, 25)).is_none());
}

#[test]
fn truncation_cancels_a_purge_that_relied_on_a_removed_snapshot() {
    let disk = new_disk();
    let (store, _) = open(&disk);
    append_synced(&store, in_epoch_1(1..=3));
    block_on(store.log().log().prepare_next()).unwrap();
    write_snapshot(&disk, &store, &mut tree_of(in_epoch_1(1..=3)));
    store.log().request_purge(zxid(1, 3).to_u64());

    // After the truncation the log continues in a new segment. The purge would remove the first one, which holds all
    // the data.
    assert!(truncate(&store, zxid(1, 2)).is_some());

    append_synced(&store, [zxid(2, 1)]);
    block_on(store.log().purge());
    let (_, tree) = open(&disk);
    assert_sessions(&tree, in_epoch_1(1..=2).chain([zxid(2, 1)]));
}

/// Regression: the second attempt found no snapshot to remove, and skipped the sync. After a power failure, the member
/// loaded that snapshot with the truncated transaction.
#[test]
fn a_repeated_truncation_makes_the_removals_of_the_failed_one_durable() {
    let fail_truncation = |skip| {
        let disk = new_disk();
        let (store, _) = open(&disk);
        append_synced(&store, in_epoch_1(1..=3));
        write_snapshot(&disk, &store, &mut tree_of(in_epoch_1(1..=3)));
        disk.fail(Call::SyncDir, skip, 1, io::ErrorKind::Other);
        truncate(&store, zxid(1, 2)).is_none().then_some((disk, store))
    };
    // The first syncs are those of the saved tail, without which a truncation still succeeds.
    let (disk, store) = (0..10)
        .find_map(fail_truncation)
        .expect("one sync is that of the removal");
    assert!(disk.bytes(&snapshot_path(zxid(1, 3))).is_none(), "it is removed");
    assert!(truncate(&store, zxid(1, 2)).is_some());

    append_synced(&store, [zxid(2, 1)]);
    let (_, tree) = open(&disk.crash());
    assert_sessions(&tree, in_epoch_1(1..=2).chain([zxid(2, 1)]));
}

#[test]
fn truncation_waits_for_a_sync_in_flight() {
    let disk = new_disk();
    let (store, _) = open(&disk);
    append_synced(&store, in_epoch_1(1..=3));
    append(&store, in_epoch_1(4..=4));
    disk.hold_syncs();
    let mut sync = Box::pin(store.log().sync());
    let mut truncation = Box::pin(store.truncate(zxid(1, 2), WITH_RELOAD));
    block_on(async {
        assert!(poll_once(&mut sync).await.is_none());
        assert!(poll_once(&mut truncation).await.is_none());
        disk.release_syncs();
        let (synced, truncation) = zip(sync, truncation).await;
        assert_eq!(synced.unwrap().upto, zxid(1, 4));
        assert_eq!(truncation.unwrap().unwrap().kept, zxid(1, 2));
    });

    assert_eq!(store.log().log().last_seq(), zxid(1, 2).to_u64());
}

#[test]
fn truncation_waits_for_segment_preparation() {
    let disk = new_disk();
    let (store, _) = open(&disk);
    append_synced(&store, in_epoch_1(1..=3));
    disk.hold_syncs();
    let mut prepare = Box::pin(store.log().prepare_next());
    block_on(async {
        assert!(poll_once(&mut prepare).await.is_none());
        let mut truncation = Box::pin(store.truncate(zxid(1, 2), WITH_RELOAD));
        assert!(poll_once(&mut truncation).await.is_none());
        disk.release_syncs();
        let (prepared, truncation) = zip(prepare, truncation).await;
        assert!(prepared.is_some_and(|result| result.is_ok()));
        assert_eq!(truncation.unwrap().unwrap().kept, zxid(1, 2));
    });
}

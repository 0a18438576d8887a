//! Which directory keeps a state that a leader's has replaced.

use tree::effects::Effects;

use super::*;

/// The member's committed transactions.
fn own_history() -> [Zxid; 3] {
    [zxid(1, 1), zxid(2, 1), zxid(2, 2)]
}

/// Returns a transaction that another leader of the same epoch has proposed.
fn forked_txn(zxid: Zxid) -> Txn {
    Txn { time: 1, ..txn(zxid) }
}

fn committed_store(disk: &MemDisk) -> MemberStore<MemDisk> {
    let (store, _) = open(disk);
    store.log().log().set_committed(zxid(2, 2).to_u64());
    append_synced(&store, own_history());
    store
}

fn stage_for_own_history(store: &MemberStore<MemDisk>, leader: &mut Tree) {
    let own_starts = tree_of(own_history()).epoch_starts().collect();
    assert!(stage_instead_of(store, own_starts, leader));
}

/// Adopts the staged state, and returns the names of the directories that keep a state.
fn kept_after_adoption(disk: &MemDisk, store: &MemberStore<MemDisk>) -> Vec<String> {
    adopt_staged(store, epochs(9, 9)).unwrap();
    block_on(store.generations().remove_stale());

    let mut names = block_on(disk.names_async(Path::new("/data"))).unwrap();
    let prefixes = ["lost-", "superseded-", "damaged"];
    names.retain(|name| prefixes.iter().any(|prefix| name.starts_with(prefix)));
    names
}

#[test]
fn the_same_history_is_not_kept() {
    let disk = new_disk();
    let store = committed_store(&disk);
    stage_for_own_history(&store, &mut tree_of(own_history()));
    assert!(kept_after_adoption(&disk, &store).is_empty());
}

/// Regression: equal zxids were taken as proof that the leader has the member's writes.
#[test]
fn a_history_that_has_forked_from_the_snapshot_is_kept_as_lost() {
    let disk = new_disk();
    let store = committed_store(&disk);
    let mut leader = tree_of([zxid(1, 1)]);
    for counter in 1..=2 {
        leader.apply(&forked_txn(zxid(2, counter)), &mut Effects::without_changes());
    }
    stage_for_own_history(&store, &mut leader);
    assert_eq!(kept_after_adoption(&disk, &store), ["lost-0"]);
}

#[test]
fn a_history_that_has_forked_after_the_snapshot_is_kept_as_lost() {
    let disk = new_disk();
    let store = committed_store(&disk);
    stage_for_own_history(&store, &mut tree_of([zxid(1, 1)]));
    for counter in 1..=2 {
        let mut entry = Vec::new();
        codec::txn::encode(&forked_txn(zxid(2, counter)), &mut entry);
        store.log().append(zxid(2, counter), &entry).unwrap();
    }
    assert_eq!(kept_after_adoption(&disk, &store), ["lost-0"]);
}

/// Regression: the next healing removed the last copy of another history.
#[test]
fn a_tree_that_differs_is_damaged_only_if_the_leader_has_the_same_history() {
    let without_starts = tree::loader::TreeLoader::new(HASH_SEED, TreeOptions::default(), 0).finish(zxid(2, 2));
    for (mut leader, kept) in [(tree_of(own_history()), "damaged"), (without_starts, "lost-0")] {
        let disk = new_disk();
        let store = committed_store(&disk);
        store.generations().mark_damaged();
        stage_for_own_history(&store, &mut leader);
        assert_eq!(kept_after_adoption(&disk, &store), [kept]);
    }
}

#[test]
fn only_the_last_state_is_kept_in_doubt() {
    let disk = new_disk();
    let (store, _) = open(&disk);
    let mut history = Vec::new();
    for epoch in 1..=2 {
        // The leader lacks a proposal that is not known to be committed.
        append_synced(&store, [zxid(2 * epoch, 1)]);
        history.push(zxid(2 * epoch + 1, 1));
        assert!(stage(&store, &mut tree_of(history.clone())));
        assert_eq!(
            kept_after_adoption(&disk, &store),
            [format!("superseded-{}", epoch - 1)]
        );
    }
}

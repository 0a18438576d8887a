//! Tests of `MemberStore` on an in-memory disk: its results, and what remains after a crash.
//!
//! A state is identified by its sessions: transaction z creates session z.

mod crash;
mod damage;
mod kept;
mod read;
mod truncation;

use std::io;
use std::path::{Path, PathBuf};

use codec::snapshot::Encoder;
use futures_lite::future::block_on;
use ids::{Epoch, SessionId, Xid, Zxid};
use storage::mem::Call;
use storage::{LogOptions, MemDisk, SnapshotWriter};
use tree::epoch_start::EpochStart;
use tree::tree::TreeOptions;
use tree::txn::{Txn, TxnOp};

use super::*;
use crate::recovery::read_ahead::LoadThreads;
use crate::snapshot;

const SEGMENT_LEN: u64 = 64 << 10;
const SALT: u64 = 7;
const HASH_SEED: u64 = 7;
/// The offset of the first page after the header of a segment or snapshot.
const FIRST_BODY_PAGE: u64 = 4096;

/// The values of the `reload` argument of a truncation.
const WITH_RELOAD: bool = true;
const WITHOUT_RELOAD: bool = false;
/// The number of calls that fail after a fault is injected.
const ONE_FAILURE: usize = 1;

type OpenResult = Result<(MemberStore<MemDisk>, Tree, RecoveryStats), LoadError>;

/// Whether the log shares a disk with the snapshots.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Disks {
    One,
    Two,
}

fn paths(disks: Disks) -> DataPaths {
    let log_base = if disks == Disks::One { "/data" } else { "/log" };
    DataPaths {
        base: "/data".into(),
        log_base: log_base.into(),
        generation: 0,
    }
}

fn store_options(segment_len: u64) -> StoreOptions {
    let options = LogOptions {
        record_len_max: 12 << 10,
        ..LogOptions::new("", SALT)
    };
    let log = options.with_segment_len(segment_len);
    StoreOptions {
        log,
        tree: TreeOptions::default(),
        seed: HASH_SEED,
        threads: LoadThreads::One,
        part_max_bytes: 1 << 20,
        short_log_bytes: 4 << 20,
    }
}

/// Returns a disk with the directories that a server creates when it takes its locks.
fn new_disk() -> MemDisk {
    let disk = MemDisk::without_history();
    block_on(async {
        for dir in ["/data", "/log"] {
            disk.create_dir(Path::new(dir)).await.unwrap();
        }
    });
    disk
}

fn open_at(disk: &MemDisk, disks: Disks) -> (MemberStore<MemDisk>, Tree) {
    let opened = try_open_with(disk, disks, SEGMENT_LEN);
    let (store, tree, _) = opened.unwrap_or_else(|error| panic!("cannot open the store: {error}"));
    (store, tree)
}

fn open(disk: &MemDisk) -> (MemberStore<MemDisk>, Tree) {
    open_at(disk, Disks::Two)
}

fn try_open(disk: &MemDisk) -> OpenResult {
    try_open_with(disk, Disks::Two, SEGMENT_LEN)
}

fn try_open_with(disk: &MemDisk, disks: Disks, segment_len: u64) -> OpenResult {
    block_on(MemberStore::open(
        disk.clone(),
        paths(disks),
        store_options(segment_len),
    ))
}

fn save_epochs(store: &MemberStore<MemDisk>, epochs: Epochs) -> Result<Option<PathBuf>, MemberStoreError> {
    block_on(store.save(epochs, false))
}

/// Saves the epochs, and makes the staged state the current one.
fn adopt_staged(store: &MemberStore<MemDisk>, epochs: Epochs) -> Result<Option<PathBuf>, MemberStoreError> {
    block_on(store.save(epochs, true))
}

fn zxid(epoch: u32, counter: u32) -> Zxid {
    Zxid::new(Epoch::new(epoch), counter)
}

fn epochs(accepted: u32, current: u32) -> Epochs {
    Epochs {
        accepted: Epoch::new(accepted),
        current: Epoch::new(current),
        ..Epochs::default()
    }
}

fn txn(zxid: Zxid) -> Txn {
    let op = TxnOp::CreateSession {
        timeout_ms: 1000,
        password_hash: None,
    };
    Txn {
        session: SessionId::new(zxid.to_u64() as i64),
        cxid: Xid::new(0),
        zxid,
        time: 0,
        op,
        digest: None,
    }
}

fn append(store: &MemberStore<MemDisk>, zxids: impl IntoIterator<Item = Zxid>) {
    for zxid in zxids {
        let mut entry = Vec::new();
        codec::txn::encode(&txn(zxid), &mut entry);
        store.log().append(zxid, &entry).unwrap();
    }
}

fn append_synced(store: &MemberStore<MemDisk>, zxids: impl IntoIterator<Item = Zxid>) {
    append(store, zxids);
    block_on(store.log().sync()).unwrap();
}

/// Returns the zxids with these counters in epoch 1.
fn in_epoch_1(counters: std::ops::RangeInclusive<u32>) -> impl Iterator<Item = Zxid> {
    counters.map(|counter| zxid(1, counter))
}

fn sessions(tree: &Tree) -> Vec<Zxid> {
    let mut found: Vec<Zxid> = tree
        .sessions()
        .map(|(session, _)| Zxid::from_u64(session.to_i64().unsigned_abs()))
        .collect();
    found.sort_unstable();
    found
}

/// Asserts that `tree` results from exactly these transactions.
#[track_caller]
fn assert_sessions(tree: &Tree, expected: impl IntoIterator<Item = Zxid>) {
    assert_eq!(sessions(tree), Vec::from_iter(expected));
}

/// Returns the tree that results from these transactions.
fn tree_of(zxids: impl IntoIterator<Item = Zxid>) -> Tree {
    let mut tree = Tree::new(HASH_SEED, TreeOptions::default());
    for zxid in zxids {
        tree.apply(&txn(zxid), &mut tree::effects::Effects::without_changes());
    }
    tree
}

/// Returns the body and metadata of a snapshot of `tree`.
fn snapshot_of(tree: &mut Tree) -> (Vec<u8>, Vec<u8>) {
    let head = tree.begin_snapshot();
    let mut encoder = Encoder::new(head.sessions);
    let more_than_all_items = 10_000;
    let step = tree.snapshot_step(more_than_all_items, |item| snapshot::encode(item, &mut encoder));
    assert!(step.done);
    encoder.end();
    (encoder.bytes().to_vec(), snapshot::metadata(&head).to_vec())
}

/// Writes a snapshot of the member's own state, as housekeeping does.
fn write_snapshot(disk: &MemDisk, store: &MemberStore<MemDisk>, tree: &mut Tree) {
    let (body, metadata) = snapshot_of(tree);
    block_on(async {
        let dir = store.paths().snapshots();
        let mut writer = SnapshotWriter::create(disk.clone(), &dir, tree.last_zxid().to_u64())
            .await
            .unwrap();
        writer.write(&body).await.unwrap();
        writer.finish(&metadata).await.unwrap();
    });
}

/// Stages a leader's state, and returns whether that succeeded.
fn stage(store: &MemberStore<MemDisk>, tree: &mut Tree) -> bool {
    stage_instead_of(store, Vec::new(), tree)
}

/// Like `stage`, for a member whose epochs have begun with `own_starts`.
fn stage_instead_of(store: &MemberStore<MemDisk>, own_starts: Vec<EpochStart>, tree: &mut Tree) -> bool {
    let (body, metadata) = snapshot_of(tree);
    block_on(async {
        store.generations().begin_state(tree.last_zxid()).await.unwrap();
        // Small pieces of an odd length end in the middle of items.
        for piece in body.chunks(7) {
            store.generations().add_state(piece).await;
        }
        let is_staged = store.generations().end_state(&metadata).await.unwrap();
        if is_staged {
            store
                .generations()
                .set_comparison(store.generations().own_writes().await.compare(own_starts, tree));
        }
        is_staged
    })
}

/// Truncates the log after `last`, and returns the remaining tree, or `None` if that is impossible.
fn truncate(store: &MemberStore<MemDisk>, last: Zxid) -> Option<Tree> {
    let truncation = block_on(store.truncate(last, WITH_RELOAD)).unwrap()?;
    assert_eq!(truncation.kept, last);
    Some(*truncation.tree.expect("the tree was requested"))
}

fn snapshot_path(last: Zxid) -> PathBuf {
    paths(Disks::Two)
        .snapshots()
        .join(storage::snapshot::name(last.to_u64()))
}

#[test]
fn epochs_are_derived_from_the_log_without_a_register() {
    let disk = new_disk();
    let (store, _) = open(&disk);
    assert_eq!(store.epochs(), epochs(0, 0));

    append_synced(&store, [zxid(4, 1)]);
    let (store, _) = open(&disk);
    assert_eq!(store.epochs().accepted, Epoch::new(4));
    assert_eq!(store.epochs().current, Epoch::new(4));
    assert!(
        store.epochs().origin.decided().is_some(),
        "existing data has a decided ensemble id"
    );
    assert!(
        disk.bytes(&store.paths().register()).is_none(),
        "nothing was promised yet"
    );
}

#[test]
fn epochs_survive_a_crash() {
    let disk = new_disk();
    let (store, _) = open(&disk);
    append(&store, in_epoch_1(1..=3));
    assert_eq!(save_epochs(&store, epochs(5, 1)).unwrap(), None);

    let (store, tree) = open(&disk.crash());
    assert_eq!(store.epochs(), epochs(5, 1));
    assert!(
        sessions(&tree).into_iter().eq(in_epoch_1(1..=3)),
        "entries appended before the save are durable too"
    );
}

#[test]
fn a_failed_save_of_epochs_is_fatal() {
    let disk = new_disk();
    let (store, _) = open(&disk);
    save_epochs(&store, epochs(1, 1)).unwrap();

    let skip = 0;
    disk.fail(Call::Sync, skip, ONE_FAILURE, io::ErrorKind::Other);
    let failed = save_epochs(&store, epochs(2, 1));

    assert!(matches!(failed, Err(MemberStoreError::Register(_))));
    assert!(save_epochs(&store, epochs(2, 1)).is_err(), "the register stays closed");

    let (restarted, _) = open(&disk.crash());
    assert_eq!(restarted.epochs(), epochs(1, 1));
}

#[test]
fn a_record_of_another_format_is_refused() {
    let disk = new_disk();
    let (store, _) = open(&disk);
    block_on(async {
        let register = store.epochs.open_or_create(&store.disk).await.unwrap();
        let record_of_format_9 = [9; 17];
        register.save(&record_of_format_9).await.unwrap();
    });
    let refused = try_open(&disk).map(|_| ()).unwrap_err();

    assert!(refused.to_string().contains("format 9"), "{refused}");
}

#[test]
fn an_adopted_state_replaces_the_old_one() {
    for disks in [Disks::Two, Disks::One] {
        let disk = new_disk();
        let (store, _) = open_at(&disk, disks);
        append_synced(&store, in_epoch_1(1..=3));
        assert!(stage(&store, &mut tree_of([zxid(2, 8), zxid(2, 9)])));
        append_synced(&store, [zxid(2, 10)]);

        let snapshot_dir = adopt_staged(&store, epochs(2, 2)).unwrap();
        assert_eq!(snapshot_dir, Some("/data/history-1".into()));

        block_on(store.generations().remove_stale());
        append_synced(&store, [zxid(2, 11)]);
        let (restarted, tree) = open_at(&disk.crash(), disks);
        assert_sessions(&tree, (8..=11).map(|counter| zxid(2, counter)));
        assert_eq!(restarted.epochs(), epochs(2, 2));
        assert_eq!(restarted.paths().generation, 1);

        let is_left = disk
            .paths()
            .iter()
            .any(|path| path.starts_with("/data/snapshots") || path.starts_with("/log/log"));
        assert!(!is_left, "{:?}", disk.paths());
    }
}

#[test]
fn another_state_is_staged_over_one_that_was_not_adopted() {
    let disk = new_disk();
    let (store, _) = open(&disk);
    append_synced(&store, in_epoch_1(1..=3));
    assert!(stage(&store, &mut tree_of([zxid(2, 1)])));

    append_synced(&store, [zxid(2, 2)]);
    assert!(stage(&store, &mut tree_of([zxid(3, 1)])));

    adopt_staged(&store, epochs(3, 3)).unwrap();
    let (restarted, tree) = open(&disk.crash());
    assert_eq!(sessions(&tree), [zxid(3, 1)]);
    assert_eq!(restarted.paths().generation, 1);
}

#[test]
fn a_reload_discards_the_staged_state() {
    let disk = new_disk();
    let (store, _) = open(&disk);
    append_synced(&store, in_epoch_1(1..=3));
    assert!(stage(&store, &mut tree_of([zxid(2, 1)])));

    append(&store, [zxid(2, 2)]);
    let tree = block_on(store.generations().reload()).unwrap();
    assert_sessions(&tree, in_epoch_1(1..=3));

    append_synced(&store, in_epoch_1(4..=4));
    let (store, tree) = open(&disk.crash());
    assert_sessions(&tree, in_epoch_1(1..=4));
    assert_eq!(store.paths().generation, 0);

    let files = disk.paths();
    let has_staged_files = files.iter().any(|path| path.to_string_lossy().contains("history"));
    assert!(!has_staged_files, "{files:?}");
}

#[test]
fn a_state_that_cannot_be_written_changes_nothing() {
    // In each round, `skip` calls of one kind succeed and the next one fails. The ranges cover calls that staging
    // makes.
    for (call, skips) in [
        (Call::Write, 0..3),
        (Call::Rename, 0..2),
        (Call::Allocate, 0..1),
        (Call::Open, 0..3),
    ] {
        for skip in skips {
            let disk = new_disk();
            let (store, _) = open(&disk);
            append_synced(&store, in_epoch_1(1..=3));

            disk.fail(call, skip, ONE_FAILURE, io::ErrorKind::StorageFull);
            assert!(!stage(&store, &mut tree_of([zxid(2, 1)])), "{call:?} {skip}");
            append_synced(&store, in_epoch_1(4..=4));
            let (_, tree) = open(&disk.crash());
            assert!(sessions(&tree).into_iter().eq(in_epoch_1(1..=4)), "{call:?} {skip}");
            assert!(stage(&store, &mut tree_of([zxid(2, 1)])), "a retry succeeds");
        }
    }
}

/// Returns a store whose log spans several segments, the first of which were purged.
fn purged_store() -> (MemDisk, MemberStore<MemDisk>) {
    let disk = new_disk();
    let (store, _) = open(&disk);
    for counter in 1..=30 {
        // Large entries, so that a segment holds only a few.
        store.log().append(zxid(1, counter), &[7; 10_000]).unwrap();
        block_on(store.log().sync()).unwrap();
        block_on(store.log().log().prepare_next()).unwrap();
    }

    store.log().request_purge(zxid(1, 20).to_u64());
    block_on(store.log().purge());
    assert!(store.log().log().oldest() > 0);
    (disk, store)
}

fn log_path(store: &MemberStore<MemDisk>) -> PathBuf {
    store.paths().log().join(storage::segment::name(1))
}

#[test]
fn startup_works_around_an_unreadable_page_or_reports_it() {
    let disk = new_disk();
    let (store, _) = open(&disk);
    append_synced(&store, in_epoch_1(1..=3));
    for last in [2, 3] {
        write_snapshot(&disk, &store, &mut tree_of(in_epoch_1(1..=last)));
    }

    disk.lose_page(&snapshot_path(zxid(1, 3)), FIRST_BODY_PAGE);
    let (_, tree) = open(&disk);
    assert!(
        sessions(&tree).into_iter().eq(in_epoch_1(1..=3)),
        "recovered from the previous snapshot and the log"
    );

    disk.lose_page(&log_path(&store), FIRST_BODY_PAGE);
    let error = try_open(&disk).err().expect("no readable state remains");
    let expected = "segment.0000000000000001 at byte 4096: the disk cannot read this page";

    assert!(error.to_string().contains(expected), "{error}");
}

//! Tests how the log is searched and read for learners.

use zab::message::LinkId;
use zab::sync::LogLookup;

use super::*;

/// The link of a learner that reads the log.
const LEARNER: LinkId = LinkId(1);
/// The counter of the last entry in [`long_store`].
const LONG_LOG_END: u32 = 600;

/// Reads one part of the log for `link`.
fn read_part(store: &MemberStore<MemDisk>, link: LinkId, after: Zxid, upto: Zxid) -> Option<Entries> {
    block_on(store.read(link, after, upto))
}

#[test]
fn locate_finds_the_neighbours_of_a_zxid() {
    let (_disk, store) = purged_store();
    let located = |at| block_on(store.locate(at));
    let oldest = Zxid::from_u64(store.log().log().oldest());
    let found = |floor, next| LogLookup {
        floor: Some(floor),
        next,
        is_long: false,
    };

    assert_eq!(located(zxid(1, 25)), found(zxid(1, 25), Some(zxid(1, 26))));
    assert_eq!(
        located(oldest),
        found(oldest, Some(zxid(1, oldest.counter() + 1))),
        "everything after the oldest zxid is available"
    );
    assert_eq!(located(zxid(1, oldest.counter() - 1)).floor, None);
    assert_eq!(located(zxid(1, 99)), found(zxid(1, 30), None));
}

/// Returns a store with 6 MiB of log.
fn long_store() -> (MemDisk, MemberStore<MemDisk>) {
    let disk = new_disk();
    let segment_len = 16 << 20;
    let opened = try_open_with(&disk, Disks::Two, segment_len);
    let (store, ..) = opened.unwrap_or_else(|error| panic!("cannot open the store: {error}"));

    for counter in 1..=LONG_LOG_END {
        store.log().append(zxid(1, counter), &[7; 10_240]).unwrap();
    }
    block_on(store.log().sync()).unwrap();
    (disk, store)
}

#[test]
fn a_log_is_long_when_a_snapshot_is_cheaper_to_send() {
    let (disk, store) = long_store();
    let is_long = |counter| block_on(store.locate(zxid(1, counter))).is_long;
    assert!(!is_long(1), "there is no snapshot to send instead");

    write_snapshot(&disk, &store, &mut tree_of(in_epoch_1(1..=2)));
    assert!(is_long(1));
    assert!(!is_long(300), "3 MiB of log are always sent");

    let path = snapshot_path(zxid(1, 2));
    disk.corrupt(&path, |bytes| bytes.resize(20 << 20, 0));
    assert!(!is_long(1), "a snapshot of 20 MiB is longer");
}

#[test]
fn the_log_is_read_part_by_part() {
    let (_disk, store) = long_store();
    let upto = zxid(1, 590);
    let mut after = zxid(1, 10);
    let mut reads = 0;

    while after < upto {
        let entries = read_part(&store, LEARNER, after, upto).unwrap();
        reads += 1;

        let part_len: usize = entries.iter().map(|(_, entry)| entry.len()).sum();
        assert!(part_len <= crate::host::READ_MAX_BYTES);
        for (zxid, _) in &entries {
            assert_eq!(zxid.counter(), after.counter() + 1);
            after = *zxid;
        }
        if after < upto {
            assert_eq!(
                store.generations.readers().len(),
                1,
                "a reader is cached until it reaches its end"
            );
        }
    }

    assert_eq!(after, upto);
    assert_eq!(store.generations.readers().len(), 0);
    assert_eq!(reads, 6, "580 entries of 10 KiB, in parts of 1 MiB");

    let beyond_end = read_part(&store, LEARNER, zxid(1, LONG_LOG_END), zxid(1, LONG_LOG_END + 100));
    assert_eq!(beyond_end, Some(Vec::new()));
}

#[test]
fn cached_readers_are_bounded_and_dropped_with_their_log() {
    let (_disk, store) = long_store();
    let end = zxid(1, LONG_LOG_END);
    let last_link = LinkId(19);
    for link in 0..=last_link.0 {
        read_part(&store, LinkId(link), zxid(1, 1), end).unwrap();
    }
    assert_eq!(store.generations.readers().len(), reading::CURSORS_MAX);

    let entries = read_part(&store, last_link, zxid(1, 7), end).unwrap();
    let (first_zxid, _) = entries[0];
    assert_eq!(first_zxid, zxid(1, 8), "a read at another position starts a new cursor");

    assert!(stage(&store, &mut tree_of([zxid(2, 1)])));
    assert_eq!(store.generations.readers().len(), 0);
    let entries = read_part(&store, last_link, zxid(1, 7), end);
    assert_eq!(entries, None, "the new log does not reach back");
}

#[test]
fn purged_entries_cannot_be_read() {
    let (_disk, store) = purged_store();
    assert_eq!(read_part(&store, LEARNER, zxid(1, 1), zxid(1, 30)), None);

    let entries = read_part(&store, LEARNER, zxid(1, 28), zxid(1, 30)).unwrap();
    assert_eq!(
        entries.iter().map(|(zxid, _)| *zxid).collect::<Vec<_>>(),
        [zxid(1, 29), zxid(1, 30)]
    );
}

/// Regression test: without a snapshot on disk, `locate` does not notice that the log is unreadable, so the learner
/// reconnected forever.
#[test]
fn a_learner_that_reconnects_after_log_damage_is_sent_a_snapshot() {
    let (disk, store) = long_store();
    let middle_of_log = 3 << 20;
    disk.lose_page(&log_path(&store), middle_of_log);
    let mut after = zxid(1, 10);
    let last = zxid(1, LONG_LOG_END);
    assert_eq!(block_on(store.locate(after)).floor, Some(after));

    while let Some(entries) = read_part(&store, LEARNER, after, last) {
        let (last_read, _entry) = entries.last().expect("the damage is before the end");
        after = *last_read;
    }
    assert!(after > zxid(1, 100), "what is before the damage is sent: {after}");

    for at in [zxid(1, 10), after, zxid(1, 590)] {
        assert_eq!(block_on(store.locate(at)).floor, None, "{at}");
    }
    assert!(
        truncate(&store, zxid(1, 590)).is_none(),
        "a member that cannot truncate is also sent a snapshot"
    );
    append_synced(&store, [zxid(1, LONG_LOG_END + 1)]);
}

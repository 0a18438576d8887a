//! Applies captured transactions and snapshots to the tree, and compares the result with ZooKeeper's digests.

use codec::snapshot::{self, Decoder, Item, check_signature};
use codec::{testdata, txn};
use tree::effects::Effects;
use tree::loader::{SnapshotSource, TreeLoader};
use tree::snapshot::SnapshotItem;
use tree::tree::{Tree, TreeOptions};

/// The digest of a tree that has only the built-in nodes.
const EMPTY_DIGEST: u64 = 0x51c6_d660;

/// Seed of the path hash. Any value works.
const SEED: u64 = 7;

/// The length of the header that precedes the body of a snapshot file.
const FILE_HEADER_LEN: usize = 16;

/// The number of captured transactions.
const TXN_COUNT: usize = 16;

/// Returns the tree that results from the captured transactions, and checks the digest of each.
fn replayed_tree() -> Tree {
    let mut tree = Tree::new(SEED, TreeOptions::default());
    let mut effects = Effects::new();
    for entry in testdata::entries() {
        let txn = txn::decode(&entry, None).unwrap();
        tree.apply(&txn, &mut effects);
        assert_eq!(effects.digest_mismatch(), None, "after {txn:?}");
        effects.clear();
    }
    tree
}

fn load_body(body: &[u8]) -> Tree {
    let (tree, _) = load_stream(body);
    tree
}

/// Loads a snapshot body as if received from a leader. Also returns the bytes after it.
fn load_stream(stream: &[u8]) -> (Tree, Vec<u8>) {
    let mut decoder = Decoder::new();
    let mut loader = TreeLoader::with_source(SnapshotSource::Leader, SEED, TreeOptions::default(), 0);
    decoder.push(stream);
    while let Some(item) = decoder.next_item().unwrap() {
        match item {
            Item::Session { id, timeout_ms } => loader.session(id, timeout_ms),
            Item::Acl { key, list } => loader.acl(key, &list),
            Item::Node {
                path,
                data,
                acl_key,
                stat,
            } => loader.node(&path, data, acl_key, stat).unwrap(),
            Item::End => break,
        }
    }
    assert!(decoder.is_done());

    let body_len = usize::try_from(decoder.decoded_bytes()).unwrap();
    assert_eq!(decoder.rest(), &stream[body_len..]);
    let tree = loader.finish(ids::Zxid::from_wire(0x1_0000_0010));
    tree.check();
    assert!(!tree.lacks_acls());
    (tree, stream[body_len..].to_vec())
}

/// Returns a sorted description of all sessions and of each node's path, data, ACL and stat. Skips `/zookeeper/config`,
/// which each captured server wrote independently.
fn contents(tree: &mut Tree) -> Vec<String> {
    let mut acls = std::collections::HashMap::new();
    let mut lines = Vec::new();
    tree.begin_snapshot();
    let mut describe = |item: SnapshotItem<'_>| match item {
        SnapshotItem::Session { id, timeout_ms } => lines.push(format!("{id} {timeout_ms}")),
        SnapshotItem::Acl { key, list } => drop(acls.insert(key, list.clone())),
        SnapshotItem::Node {
            path: "/zookeeper/config",
            ..
        } => {}
        SnapshotItem::Node {
            path,
            data,
            acl_key,
            stat,
        } => {
            let data = data.map(|data| data.as_slice().to_vec());
            lines.push(format!("{path} {data:?} {:?} {stat:?}", acls[&acl_key]));
        }
    };
    while !tree.snapshot_step(100, &mut describe).done {}

    lines.sort_unstable();
    lines
}

#[test]
fn every_captured_digest_is_reproduced() {
    assert_eq!(Tree::new(SEED, TreeOptions::default()).digest(), EMPTY_DIGEST);
    let last = txn::decode(&testdata::entries()[TXN_COUNT - 1], None).unwrap();
    assert_eq!(Some(replayed_tree().digest()), last.digest);
}

#[test]
fn captured_snapshots_match_the_replayed_tree() {
    let expected = contents(&mut replayed_tree());
    for file in testdata::snapshots() {
        let mut tree = load_body(&file[FILE_HEADER_LEN..]);
        assert_eq!(tree.digest(), replayed_tree().digest());
        assert_eq!(contents(&mut tree), expected);
    }
}

#[test]
fn the_captured_stream_of_an_empty_server_is_an_empty_tree() {
    let (tree, rest) = load_stream(&testdata::empty_stream());
    assert_eq!(check_signature(&rest), Ok(Some(rest.len())));
    let config = tree.get("/zookeeper/config").unwrap();
    assert!(
        config.data().unwrap().as_slice().starts_with(b"server.1="),
        "the leader wrote its configuration there"
    );
    assert_eq!(tree.node_count(), Tree::new(SEED, TreeOptions::default()).node_count());
    assert_eq!(tree.digest(), EMPTY_DIGEST);
}

/// Replaying transactions over a snapshot that already contains them gives the same tree.
#[test]
fn replay_over_a_captured_snapshot_changes_nothing() {
    let expected = contents(&mut replayed_tree());
    for file in testdata::snapshots() {
        for first in 0..TXN_COUNT {
            let mut tree = load_body(&file[FILE_HEADER_LEN..]);
            for entry in &testdata::entries()[first..] {
                tree.apply(&txn::decode(entry, None).unwrap(), &mut Effects::without_changes());
                tree.check();
            }
            assert_eq!(contents(&mut tree), expected, "from transaction {first} on");
            assert_eq!(tree.digest(), replayed_tree().digest());
        }
    }
}

/// A snapshot of the replayed tree, encoded in ZooKeeper's format, loads to the same tree.
#[test]
fn an_encoded_snapshot_loads_to_the_same_tree() {
    let mut tree = replayed_tree();
    let mut encoder = snapshot::Encoder::new(tree.begin_snapshot().sessions);
    let progress = tree.snapshot_step(1000, |item| data_dir::snapshot::encode(item, &mut encoder));
    assert!(progress.done);
    encoder.end();
    assert_eq!(contents(&mut load_body(encoder.bytes())), contents(&mut tree));
}

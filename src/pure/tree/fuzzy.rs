//! Tests of replay over a fuzzy snapshot, which ZooKeeper takes node by node while transactions are applied.
//!
//! A random history runs on one tree. From zxid Z on, a copy is made as `DataTree.serialize` does it: sessions, then
//! ACL lists, then each node with its children's names, then each child at a later time.
//!
//! Loading the copy and replaying everything after Z must reproduce the original tree, including every stat field. This
//! must hold however long the copy took, even if it observed a partly applied transaction.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use proptest::collection::vec;
use proptest::prelude::*;

use ids::{SessionId, Xid, Zxid};

use crate::acl::{AclList, Identity, perms};
use crate::effects::Effects;
use crate::fixture::Server;
use crate::loader::{SnapshotSource, TreeLoader};
use crate::model::ops::{CreateOp, Op, Step, prepare, steps};
use crate::model::reference::{child_path, model_of};
use crate::request::{CreateKind, NO_TTL, mode};
use crate::tree::{Tree, TreeOptions};
use crate::txn::{CreateTxn, SetDataTxn, Txn, TxnOp};

const CREATE_KINDS: [CreateKind; 4] = [
    CreateKind::Create,
    CreateKind::Create2,
    CreateKind::Container,
    CreateKind::Ttl,
];

/// A tree that applies transactions part by part. ZooKeeper may copy a node between any two parts.
struct LiveTree {
    tree: Tree,
    parts: alloc::vec::IntoIter<Txn>,
}

impl LiveTree {
    /// Applies the next `count` parts.
    fn advance(&mut self, count: usize) {
        for part in self.parts.by_ref().take(count) {
            self.tree.apply(&part, &mut Effects::without_changes());
        }
    }
}

/// Splits a transaction into the steps in which ZooKeeper applies it.
fn parts(txn: &Txn) -> Vec<Txn> {
    let mut ops = Vec::new();
    match &txn.op {
        TxnOp::Multi(inner) if !inner.iter().any(TxnOp::is_error) => ops.extend_from_slice(inner),
        TxnOp::CloseSession { paths: Some(paths) } => {
            for path in paths {
                ops.push(TxnOp::Delete { path: path.clone() });
            }
            ops.push(txn.op.clone());
        }
        op => ops.push(op.clone()),
    }

    let to_part = |op| Txn {
        op,
        digest: None,
        ..txn.clone()
    };
    ops.into_iter().map(to_part).collect()
}

/// Assigns ACL keys as ZooKeeper does: one per list, never reused.
#[derive(Default)]
struct AclKeys {
    /// The list with the key `n` is at the index `n - 1`.
    lists: Vec<AclList>,
}

impl AclKeys {
    /// Returns the key of `list`, and assigns the next one if the list is new.
    fn intern(&mut self, list: &AclList) -> i64 {
        if !self.lists.contains(list) {
            self.lists.push(list.clone());
        }
        let position = self.lists.iter().position(|known| known == list).unwrap();
        position as i64 + 1
    }
}

/// Returns a loader for a fuzzy snapshot, whose hashes differ from those of the original tree.
fn fuzzy_loader(options: TreeOptions) -> TreeLoader {
    let hash_seed = 5;
    let expected_nodes = 0;
    TreeLoader::with_source(SnapshotSource::Leader, hash_seed, options, expected_nodes)
}

/// Copies `live` while it advances. `pace` gives the number of parts applied between two reads.
fn fuzzy_copy(live: &mut LiveTree, mut pace: impl Iterator<Item = usize>, zxid: Zxid) -> Tree {
    let mut pause = |live: &mut LiveTree| live.advance(pace.next().unwrap_or(0));
    let mut loader = fuzzy_loader(live.tree.options());
    pause(live);
    for (id, timeout_ms) in live.tree.sessions() {
        loader.session(id, timeout_ms);
    }
    pause(live);

    let mut keys = AclKeys::default();
    let unused_list = AclList::anyone(perms::ALL & !perms::READ);
    let unused_key = 99;
    loader.acl(unused_key, &unused_list);
    for path in model_of(&live.tree).keys() {
        let list = live.tree.get(path).unwrap().acl();
        loader.acl(keys.intern(list), list);
    }

    let mut stack = Vec::from([String::from("/")]);
    while let Some(path) = stack.pop() {
        pause(live);
        let Some(node) = live.tree.get(&path) else { continue };
        let data = node.data().map(|data| data.as_slice().to_vec());
        let acl_key = keys.intern(node.acl());
        loader
            .node(&path, data.as_deref(), acl_key, node.stat_persisted())
            .unwrap();
        stack.extend(node.children().map(|name| child_path(&path, name)));
    }
    loader.finish(zxid)
}

fn apply_all(tree: &mut Tree, txns: &[Txn]) {
    for txn in txns {
        tree.apply(txn, &mut Effects::without_changes());
        tree.check();
    }
}

fn assert_same(copy: &Tree, leader: &Tree) {
    assert_eq!(model_of(copy), model_of(leader));
    for path in model_of(leader).keys() {
        assert_eq!(copy.get(path).unwrap().acl(), leader.get(path).unwrap().acl(), "{path}");
    }

    assert_eq!(Vec::from_iter(copy.sessions()), Vec::from_iter(leader.sessions()));
    assert_eq!(ephemerals_by_session(copy), ephemerals_by_session(leader));

    assert_eq!(copy.digest(), leader.digest());
    assert_eq!(copy.node_count(), leader.node_count());
    assert_eq!(copy.approximate_data_size(), leader.approximate_data_size());
    assert_eq!(copy.ephemeral_count(), leader.ephemeral_count());
    assert_eq!(copy.container_count(), leader.container_count());
    assert_eq!(copy.ttl_count(), leader.ttl_count());
    assert_eq!(copy.last_zxid(), leader.last_zxid());
    assert_eq!(copy.lacks_acls(), leader.lacks_acls());
}

/// Returns the sorted paths of each session's ephemerals.
fn ephemerals_by_session(tree: &Tree) -> BTreeMap<i64, Vec<String>> {
    let mut by_session = BTreeMap::new();
    for (session, paths) in tree.ephemeral_owners() {
        let mut paths: Vec<String> = paths.collect();
        paths.sort_unstable();
        by_session.insert(session.to_i64(), paths);
    }
    by_session
}

/// Returns the steps that set a quota on /a.
fn quota_steps() -> Vec<Step> {
    let create = |path: &str| {
        let op = Op::Create(CreateOp {
            kind: CreateKind::Create,
            path: path.into(),
            flags: mode::PERSISTENT,
            ttl: NO_TTL,
            data: Some(b"count=-1,bytes=-1".to_vec()),
            is_locked: false,
        });
        Step { session: 1, op }
    };
    Vec::from([
        create("/zookeeper/quota/a"),
        create("/zookeeper/quota/a/zookeeper_limits"),
        create("/zookeeper/quota/a/zookeeper_stats"),
    ])
}

/// Generates valid and invalid paths, including some that clients cannot create.
fn odd_paths() -> impl Strategy<Value = Box<str>> {
    const PATHS: [&str; 16] = [
        "",
        "/",
        "//",
        "a",
        "/a",
        "/a/",
        "/a/b",
        "/a//b",
        "/a/b/c",
        "/.",
        "/zookeeper",
        "/zookeeper/config",
        "/zookeeper/quota",
        "/zookeeper/quota/a",
        "/zookeeper/quota/a/zookeeper_limits",
        "/zookeeper/quota/a/zookeeper_stats",
    ];
    prop::sample::select(&PATHS[..]).prop_map(Box::from)
}

fn odd_data() -> impl Strategy<Value = Option<bytes::Bytes>> {
    prop::option::of(vec(any::<u8>(), 0..9).prop_map(bytes::Bytes::from))
}

fn odd_numbers() -> impl Strategy<Value = i32> {
    prop_oneof![Just(-1), Just(i32::MIN), Just(i32::MAX), -2..5]
}

prop_compose! {
    fn malformed_creates()(
        kind in prop::sample::select(&CREATE_KINDS[..]),
        path in odd_paths(),
        data in odd_data(),
        ephemeral in any::<bool>(),
        parent_cversion in odd_numbers(),
        ttl in any::<i64>(),
    ) -> TxnOp {
        let acl = AclList::anyone(parent_cversion & perms::ALL);
        TxnOp::Create(CreateTxn { kind, path, data, acl, ephemeral, parent_cversion, ttl })
    }
}

/// Generates operations that a correct leader never sends.
fn malformed_ops() -> impl Strategy<Value = TxnOp> {
    let set_data = |(path, data, version)| TxnOp::SetData(SetDataTxn { path, data, version });
    let set_acl = |(path, version): (Box<str>, i32)| {
        let acl = AclList::anyone(version & perms::ALL);
        TxnOp::SetAcl { path, acl, version }
    };

    let simple = prop_oneof![
        6 => malformed_creates(),
        3 => odd_paths().prop_map(|path| TxnOp::Delete { path }),
        1 => odd_paths().prop_map(|path| TxnOp::DeleteContainer { path }),
        2 => (odd_paths(), odd_data(), odd_numbers()).prop_map(set_data),
        1 => (odd_paths(), odd_numbers()).prop_map(set_acl),
        1 => (odd_paths(), odd_numbers()).prop_map(|(path, version)| TxnOp::Check { path, version }),
        1 => odd_numbers().prop_map(|timeout_ms| TxnOp::CreateSession { timeout_ms, password_hash: None }),
        1 => prop::option::of(vec(odd_paths(), 0..4)).prop_map(|paths| TxnOp::CloseSession { paths }),
    ];
    let nesting_max = 2;
    let ops_wanted = 8;
    let ops_per_multi = 4;
    simple.prop_recursive(nesting_max, ops_wanted, ops_per_multi, |inner| {
        vec(inner, 0..4).prop_map(TxnOp::Multi)
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 600, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn replay_over_a_fuzzy_snapshot_makes_the_leaders_tree(
        mut steps in steps(90),
        quota_at in prop::option::of(any::<prop::sample::Index>()),
        begin in any::<prop::sample::Index>(),
        overlap in 0usize..4,
        pace in vec(prop_oneof![2 => Just(0usize), 3 => 0..4usize, 1 => 4..20usize], 0..24),
    ) {
        if let Some(at) = quota_at {
            let at = at.index(steps.len());
            steps.splice(at..at, quota_steps());
        }

        let mut leader = Server::new();
        let mut txns = Vec::new();
        for step in &steps {
            let txn = prepare(&mut leader, step);
            leader.apply(txn.clone());
            txns.push(txn);
        }

        let begin = begin.index(txns.len());
        let (before, after) = txns.split_at(begin);
        let later_parts: Vec<Txn> = after.iter().flat_map(parts).collect();
        let mut live = LiveTree {
            tree: Tree::new(3, leader.tree.options()),
            parts: later_parts.into_iter(),
        };
        apply_all(&mut live.tree, before);

        let zxid = live.tree.last_zxid();
        let mut copy = fuzzy_copy(&mut live, pace.into_iter(), zxid);
        copy.check();

        // The replay may also repeat a few transactions from before the snapshot.
        let replay_start = begin.saturating_sub(overlap);
        apply_all(&mut copy, &txns[replay_start..]);
        assert_same(&copy, &leader.tree);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 600, failure_persistence: None, ..ProptestConfig::default() })]

    /// Also checks that the resulting tree loads, so a server that applied such transactions can restart.
    #[test]
    fn malformed_transactions_keep_the_tree_consistent(
        ops in vec((prop_oneof![Just(i64::MIN), Just(-1), 0..3i64], any::<i64>(), malformed_ops()), 1..60),
    ) {
        let mut tree = Server::new().tree;
        for (session, zxid, op) in ops {
            let session = SessionId::new(session);
            let zxid = Zxid::from_wire(zxid);
            tree.apply(&Txn { session, zxid, ..txn(1, op) }, &mut Effects::new());
            tree.check();
        }

        // Loading recounts quota usage, regardless of what a client wrote to the stats node.
        let nodes = |tree: &Tree| {
            let mut nodes = model_of(tree);
            for (path, node) in &mut nodes {
                if path.ends_with("_stats") {
                    node.data = None;
                }
            }
            nodes
        };

        let zxid = tree.last_zxid();
        let expected = nodes(&tree);
        let mut live = LiveTree { tree, parts: Vec::new().into_iter() };
        let copy = fuzzy_copy(&mut live, core::iter::empty(), zxid);
        copy.check();
        prop_assert_eq!(nodes(&copy), expected);
    }
}

/// Returns a transaction without a digest.
fn txn(zxid: u64, op: TxnOp) -> Txn {
    Txn {
        session: SessionId::new(1),
        cxid: Xid::new(1),
        zxid: Zxid::from_u64(zxid),
        time: 9,
        op,
        digest: None,
    }
}

fn create(path: &str, kind: CreateKind, parent_cversion: i32) -> TxnOp {
    let path = Box::from(path);
    let acl = AclList::anyone(perms::READ | perms::WRITE);
    TxnOp::Create(CreateTxn {
        kind,
        path,
        data: None,
        acl,
        ephemeral: false,
        parent_cversion,
        ttl: NO_TTL,
    })
}

/// A session closed without a path list, and another session recreated its node after the parent was copied. On replay,
/// the close deletes nothing and the create finds the node. ZooKeeper updates the parent only for the plain
/// create opcode.
#[test]
fn any_create_of_an_existing_node_advances_its_parent() {
    for kind in [CreateKind::Create, CreateKind::Create2, CreateKind::Container] {
        let mut tree = Server::new().tree;
        let first_cversion = 1;
        let later_cversion = 4;
        apply_all(&mut tree, &[txn(5, create("/a", CreateKind::Create, first_cversion))]);
        apply_all(&mut tree, &[txn(9, create("/a", kind, later_cversion))]);
        let root = tree.get("/").unwrap().stat_persisted();
        assert_eq!(root.cversion, later_cversion, "{kind:?}");
        assert_eq!(root.pzxid, 9, "{kind:?}");

        apply_all(&mut tree, &[txn(12, create("/a", kind, later_cversion - 1))]);
        assert_eq!(
            tree.get("/").unwrap().stat_persisted(),
            root,
            "a replayed create never lowers the parent's cversion"
        );
    }
}

/// Regression: children from later transactions were removed with their parent, but not subtracted from the quota
/// usage.
#[test]
fn a_replayed_delete_subtracts_children_from_the_quota() {
    let mut server = Server::new();
    server.create_all(&["/q", "/q/a", "/q/a/b"]);
    server.create_all(&[
        "/zookeeper/quota/q",
        "/zookeeper/quota/q/zookeeper_limits",
        "/zookeeper/quota/q/zookeeper_stats",
    ]);

    assert_eq!(server.text("/zookeeper/quota/q/zookeeper_stats"), "count=3,bytes=3");
    let delete_subtree = TxnOp::Delete { path: "/q/a".into() };
    apply_all(&mut server.tree, &[txn(50, delete_subtree)]);
    assert_eq!(server.text("/zookeeper/quota/q/zookeeper_stats"), "count=1,bytes=1");

    let delete_quota = TxnOp::Delete {
        path: "/zookeeper/quota/q".into(),
    };
    apply_all(&mut server.tree, &[txn(51, delete_quota)]);
    assert_eq!(server.tree.quotas().paths().deepest("/q/x"), None);
    assert_eq!(
        server.tree.quotas_from("").next(),
        None,
        "the limits node was deleted with its parent"
    );
}

/// ZooKeeper writes ACL lists before nodes, so a list added in between is missing from the snapshot.
#[test]
fn a_node_with_a_missing_acl_is_inaccessible_until_replay() {
    let options = Server::new().tree.options();
    let mut loader = fuzzy_loader(options);
    // The snapshot has no list for either of the ACL keys.
    let root_acl_key = 1;
    let child_acl_key = 77;
    loader.node("", None, root_acl_key, Default::default()).unwrap();
    loader.node("/a", None, child_acl_key, Default::default()).unwrap();
    let mut tree = loader.finish(Zxid::from_u64(4));
    tree.check();
    assert!(tree.lacks_acls());

    let schemes = crate::scheme::Schemes::default();
    for identities in [&[][..], &[Identity::new("ip", "127.0.0.1")]] {
        assert!(tree.readable("/a", identities, &schemes).is_err());
    }

    apply_all(&mut tree, &[txn(5, create("/a", CreateKind::Create, 1))]);
    assert!(tree.lacks_acls(), "the root still lacks its ACL");
    let root = TxnOp::SetAcl {
        path: "/".into(),
        acl: AclList::open(),
        version: 1,
    };
    apply_all(&mut tree, &[txn(6, root)]);
    assert!(!tree.lacks_acls());
}

//! Tests of replay over a fuzzy snapshot, which ZooKeeper takes node by node while transactions are applied.
//!
//! A random history runs on one tree. From zxid Z on, a copy is made as `DataTree.serialize` does it: sessions, then
//! ACL lists, then each node with its children's names, then each child at a later time.
//!
//! Loading the copy and replaying everything after Z must reproduce the original tree, including every stat field. This
//! must hold however long the copy took, even if it observed a partly applied transaction.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use proptest::collection::vec;
use proptest::prelude::*;

use ids::{SessionId, Xid, Zxid};

use crate::acl::AclList;
use crate::effects::Effects;
use crate::fixture::Server;
use crate::loader::{SnapshotSource, TreeLoader};
use crate::model::{Op, Step, child_path, plain_of, prepare, steps};
use crate::request::CreateKind;
use crate::tree::Tree;
use crate::txn::{CreateTxn, SetDataTxn, Txn, TxnOp};

/// A tree that applies transactions part by part. ZooKeeper may copy a node between any two parts.
struct Live {
    tree: Tree,
    parts: alloc::vec::IntoIter<Txn>,
}

impl Live {
    fn advance(&mut self, count: usize) {
        for part in self.parts.by_ref().take(count) {
            self.tree.apply(&part, &mut Effects::without_changes());
        }
    }
}

/// Splits a transaction into the steps in which ZooKeeper applies it.
fn parts(txn: &Txn) -> Vec<Txn> {
    let alone = |op: TxnOp| Txn {
        op,
        digest: None,
        ..txn.clone()
    };
    match &txn.op {
        TxnOp::Multi(ops) if !ops.iter().any(|op| matches!(op, TxnOp::Error(_))) => {
            ops.iter().cloned().map(alone).collect()
        }
        TxnOp::CloseSession { paths: Some(paths) } => {
            let deletes = paths.iter().map(|path| alone(TxnOp::Delete { path: path.clone() }));
            deletes.chain([alone(txn.op.clone())]).collect()
        }
        op => Vec::from([alone(op.clone())]),
    }
}

/// Assigns ACL keys as ZooKeeper does: one per list, never reused.
#[derive(Default)]
struct Keys(Vec<AclList>);

impl Keys {
    fn key(&mut self, list: &AclList) -> i64 {
        let at = self.0.iter().position(|known| known == list).unwrap_or_else(|| {
            self.0.push(list.clone());
            self.0.len() - 1
        });
        at as i64 + 1
    }
}

/// Copies `live` while it advances. `pace` gives the number of parts applied between two reads.
fn fuzzy_copy(live: &mut Live, mut pace: impl Iterator<Item = usize>, zxid: Zxid) -> Tree {
    let mut pause = |live: &mut Live| live.advance(pace.next().unwrap_or(0));
    let mut loader = TreeLoader::with_source(SnapshotSource::Leader, 5, live.tree.options(), 0);
    pause(live);
    for (id, timeout_ms) in live.tree.sessions() {
        loader.session(id, timeout_ms);
    }
    pause(live);
    let mut keys = Keys::default();
    loader.acl(99, &AclList::anyone(30));
    for path in plain_of(&live.tree).keys() {
        let list = live.tree.get(path).unwrap().acl();
        loader.acl(keys.key(list), list);
    }
    let mut stack = Vec::from([String::from("/")]);
    while let Some(path) = stack.pop() {
        pause(live);
        let Some(node) = live.tree.get(&path) else { continue };
        let data = node.data().map(|data| data.as_slice().to_vec());
        loader
            .node(&path, data.as_deref(), keys.key(node.acl()), node.stat_persisted())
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
    assert_eq!(plain_of(copy), plain_of(leader));
    for path in plain_of(leader).keys() {
        assert_eq!(copy.get(path).unwrap().acl(), leader.get(path).unwrap().acl(), "{path}");
    }
    let sessions = |tree: &Tree| {
        let mut sessions: Vec<_> = tree
            .sessions()
            .map(|(id, timeout_ms)| (id.to_i64(), timeout_ms))
            .collect();
        sessions.sort_unstable();
        sessions
    };
    assert_eq!(sessions(copy), sessions(leader));
    let owned = |tree: &Tree| {
        let mut owned: Vec<_> = tree
            .ephemeral_owners()
            .map(|(id, paths)| (id.to_i64(), sorted(paths)))
            .collect();
        owned.sort_unstable();
        owned
    };
    assert_eq!(owned(copy), owned(leader));
    let sums = |tree: &Tree| {
        let sizes = (tree.node_count(), tree.approximate_data_size(), tree.ephemeral_count());
        (
            tree.digest(),
            sizes,
            tree.container_count(),
            tree.ttl_count(),
            tree.last_zxid(),
            tree.lacks_acls(),
        )
    };
    assert_eq!(sums(copy), sums(leader));
}

fn sorted(paths: impl Iterator<Item = String>) -> Vec<String> {
    let mut paths: Vec<String> = paths.collect();
    paths.sort_unstable();
    paths
}

/// Returns the steps that set a quota on /a.
fn quota() -> Vec<Step> {
    let create = |path: &str| Op::Create {
        kind: CreateKind::Create,
        path: path.into(),
        flags: 0,
        ttl: -1,
        data: Some(b"count=-1,bytes=-1".to_vec()),
        is_locked: false,
    };
    let quota_of_a = ["", "/zookeeper_limits", "/zookeeper_stats"];
    quota_of_a
        .iter()
        .map(|rest| (1, create(&alloc::format!("/zookeeper/quota/a{rest}"))))
        .collect()
}

/// Generates operations that a correct leader never sends, including paths that clients cannot create.
fn malformed_ops() -> impl Strategy<Value = TxnOp> {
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
    let paths = || prop::sample::select(&PATHS[..]).prop_map(Box::<str>::from);
    let data = || prop::option::of(vec(any::<u8>(), 0..9).prop_map(bytes::Bytes::from));
    let numbers = || prop_oneof![Just(-1), Just(i32::MIN), Just(i32::MAX), -2..5];
    let kinds = [
        CreateKind::Create,
        CreateKind::Create2,
        CreateKind::Container,
        CreateKind::Ttl,
    ];
    let creates = (
        prop::sample::select(kinds.to_vec()),
        paths(),
        data(),
        any::<bool>(),
        numbers(),
        any::<i64>(),
    )
        .prop_map(|(kind, path, data, ephemeral, parent_cversion, ttl)| {
            let acl = AclList::anyone(parent_cversion & 31);
            TxnOp::Create(CreateTxn {
                kind,
                path,
                data,
                acl,
                ephemeral,
                parent_cversion,
                ttl,
            })
        });
    let simple = prop_oneof![
        6 => creates,
        3 => paths().prop_map(|path| TxnOp::Delete { path }),
        1 => paths().prop_map(|path| TxnOp::DeleteContainer { path }),
        2 => (paths(), data(), numbers()).prop_map(|(path, data, version)| {
            TxnOp::SetData(SetDataTxn { path, data, version })
        }),
        1 => (paths(), numbers()).prop_map(|(path, version)| TxnOp::SetAcl { path, acl: AclList::anyone(version & 31), version }),
        1 => (paths(), numbers()).prop_map(|(path, version)| TxnOp::Check { path, version }),
        1 => numbers().prop_map(|timeout_ms| TxnOp::CreateSession { timeout_ms }),
        1 => prop::option::of(vec(paths(), 0..4)).prop_map(|paths| TxnOp::CloseSession { paths }),
    ];
    simple.prop_recursive(2, 8, 4, |inner| vec(inner, 0..4).prop_map(TxnOp::Multi))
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
            steps.splice(at..at, quota());
        }
        let mut leader = Server::new();
        let txns: Vec<Txn> = steps.iter().map(|step| {
            let txn = prepare(&mut leader, step);
            leader.apply(txn.clone());
            txn
        }).collect();
        let begin = begin.index(txns.len());
        let (before, behind) = txns.split_at(begin);
        let mut live = Live {
            tree: Tree::new(3, leader.tree.options()),
            parts: behind.iter().flat_map(parts).collect::<Vec<Txn>>().into_iter(),
        };
        apply_all(&mut live.tree, before);
        let zxid = live.tree.last_zxid();
        let mut copy = fuzzy_copy(&mut live, pace.into_iter(), zxid);
        copy.check();
        apply_all(&mut copy, &txns[begin.saturating_sub(overlap)..]);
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
            let mut nodes = plain_of(tree);
            for (_, node) in nodes.iter_mut().filter(|(path, _)| path.ends_with("_stats")) { node.data = None; }
            nodes
        };
        let zxid = tree.last_zxid();
        let expected = nodes(&tree);
        let mut live = Live { tree, parts: Vec::new().into_iter() };
        let copy = fuzzy_copy(&mut live, core::iter::empty(), zxid);
        copy.check();
        prop_assert_eq!(nodes(&copy), expected);
    }
}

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
    let acl = AclList::anyone(3);
    TxnOp::Create(CreateTxn {
        kind,
        path,
        data: None,
        acl,
        ephemeral: false,
        parent_cversion,
        ttl: -1,
    })
}

/// A session closed without a path list, and another session recreated its node after the parent was copied. On replay,
/// the close deletes nothing and the create finds the node. ZooKeeper updates the parent only for type 1.
#[test]
fn any_create_of_an_existing_node_advances_its_parent() {
    for kind in [CreateKind::Create, CreateKind::Create2, CreateKind::Container] {
        let mut tree = Server::new().tree;
        apply_all(
            &mut tree,
            &[
                txn(5, create("/a", CreateKind::Create, 1)),
                txn(9, create("/a", kind, 4)),
            ],
        );
        let root = tree.get("/").unwrap().stat_persisted();
        assert_eq!((root.cversion, root.pzxid), (4, 9), "{kind:?}");
        apply_all(&mut tree, &[txn(12, create("/a", kind, 3))]);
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
    for path in [
        "/q",
        "/q/a",
        "/q/a/b",
        "/zookeeper/quota/q",
        "/zookeeper/quota/q/zookeeper_limits",
    ] {
        server.ok(&crate::fixture::create(path));
    }
    server.ok(&crate::fixture::create("/zookeeper/quota/q/zookeeper_stats"));
    assert_eq!(server.text("/zookeeper/quota/q/zookeeper_stats"), "count=3,bytes=3");
    server.tree.apply(
        &txn(50, TxnOp::Delete { path: "/q/a".into() }),
        &mut Effects::without_changes(),
    );
    assert_eq!(server.text("/zookeeper/quota/q/zookeeper_stats"), "count=1,bytes=1");
    server.tree.apply(
        &txn(
            51,
            TxnOp::Delete {
                path: "/zookeeper/quota/q".into(),
            },
        ),
        &mut Effects::without_changes(),
    );
    server.tree.check();
    assert!(server.tree.quota_check("/q/x", 1, 1).is_ok());
    assert_eq!(
        server.tree.quotas.deepest("/q/x"),
        None,
        "the limits node was deleted with its parent"
    );
}

/// ZooKeeper writes ACL lists before nodes, so a list added in between is missing from the snapshot.
#[test]
fn a_node_with_a_missing_acl_is_inaccessible_until_replay() {
    let options = Server::new().tree.options();
    let mut loader = TreeLoader::with_source(SnapshotSource::Leader, 5, options, 0);
    loader.node("", None, 1, Default::default()).unwrap();
    loader.node("/a", None, 77, Default::default()).unwrap();
    let mut tree = loader.finish(Zxid::from_u64(4));
    tree.check();
    assert!(tree.lacks_acls());
    let schemes = crate::scheme::Schemes::default();
    for who in [&[][..], &[crate::acl::Identity::new("ip", "127.0.0.1")]] {
        assert!(tree.readable("/a", who, &schemes).is_err());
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

//! Tests of each transaction's effect on nodes, parents and sessions.

use alloc::borrow::ToOwned;

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use ids::{SessionId, Xid, Zxid};

use super::*;
use crate::acl::{Acl, perms};
use crate::fixture::{
    BUILT_IN_NODES, READ_ONLY, Server, create, create_as, create_data, create_with, delete, set, set_acl, set_null,
};
use crate::loader::TreeLoader;
use crate::model::reference::child_path;
use crate::owner::OwnerRules;
use crate::request::{ANY_VERSION, NO_TTL, mode};

use crate::stat::StatPersisted;
use crate::tree::{Tree, TreeOptions};

/// The length of the header of a log or snapshot file.
const FILE_HEADER_LEN: usize = 16;
/// The length of a log entry's checksum and length.
const ENTRY_HEAD_LEN: usize = 12;
/// The length of a digest with its version.
const DIGEST_LEN: usize = 12;

/// The zxid of the last transaction in the captured log and snapshot.
const LAST_JAVA_ZXID: i64 = 0x1_0000_0010;

/// The record types in a ZooKeeper log.
mod record {
    pub(super) const CLOSE_SESSION: i32 = -11;
    pub(super) const CREATE_SESSION: i32 = -10;
    pub(super) const ERROR: i32 = -1;
    pub(super) const CREATE: i32 = 1;
    pub(super) const DELETE: i32 = 2;
    pub(super) const SET_DATA: i32 = 5;
    pub(super) const SET_ACL: i32 = 7;
    pub(super) const CHECK: i32 = 13;
    pub(super) const MULTI: i32 = 14;
    pub(super) const CREATE2: i32 = 15;
    pub(super) const CREATE_CONTAINER: i32 = 19;
    pub(super) const CREATE_TTL: i32 = 21;
}

/// A minimal jute decoder, sufficient for a ZooKeeper log file.
struct Jute<'a> {
    unread: &'a [u8],
}

impl<'a> Jute<'a> {
    fn new(bytes: &'a [u8]) -> Jute<'a> {
        Jute { unread: bytes }
    }

    fn take(&mut self, len: usize) -> &'a [u8] {
        let (head, rest) = self.unread.split_at(len);
        self.unread = rest;
        head
    }

    fn int(&mut self) -> i32 {
        i32::from_be_bytes(self.take(4).try_into().unwrap())
    }

    fn long(&mut self) -> i64 {
        i64::from_be_bytes(self.take(8).try_into().unwrap())
    }

    fn buffer(&mut self) -> Option<&'a [u8]> {
        let len = self.int();
        usize::try_from(len).ok().map(|len| self.take(len))
    }

    fn text(&mut self) -> &'a str {
        core::str::from_utf8(self.buffer().unwrap()).unwrap()
    }

    fn vector<T>(&mut self, item: impl Fn(&mut Self) -> T) -> Vec<T> {
        let count = self.int();
        (0..count).map(|_| item(self)).collect()
    }

    fn acl(&mut self) -> AclList {
        let entries = self.vector(|jute| Acl::new(jute.int(), jute.text(), jute.text()));
        AclList::from(entries)
    }

    fn digest(&mut self) -> Option<u64> {
        if self.unread.len() < DIGEST_LEN {
            return None;
        }
        let version = self.int();
        assert_eq!(version, crate::digest::VERSION);
        Some(self.long() as u64)
    }

    fn stat(&mut self) -> StatPersisted {
        StatPersisted {
            czxid: self.long(),
            mzxid: self.long(),
            ctime: self.long(),
            mtime: self.long(),
            version: self.int(),
            cversion: self.int(),
            aversion: self.int(),
            ephemeral_owner: self.long(),
            pzxid: self.long(),
        }
    }

    fn op(&mut self, kind: i32) -> TxnOp {
        match kind {
            record::CLOSE_SESSION => {
                let paths = self.vector(|jute| jute.text().into());
                TxnOp::CloseSession { paths: Some(paths) }
            }
            record::CREATE_SESSION => TxnOp::CreateSession {
                timeout_ms: self.int(),
                password_hash: None,
            },
            record::ERROR => TxnOp::Error(self.int()),
            record::CREATE => self.create(CreateKind::Create),
            record::CREATE2 => self.create(CreateKind::Create2),
            record::CREATE_CONTAINER => self.create(CreateKind::Container),
            record::CREATE_TTL => self.create(CreateKind::Ttl),
            record::DELETE => TxnOp::Delete {
                path: self.text().into(),
            },
            record::SET_DATA => TxnOp::SetData(SetDataTxn {
                path: self.text().into(),
                data: self.buffer().map(Bytes::copy_from_slice),
                version: self.int(),
            }),
            record::SET_ACL => TxnOp::SetAcl {
                path: self.text().into(),
                acl: self.acl(),
                version: self.int(),
            },
            record::CHECK => TxnOp::Check {
                path: self.text().into(),
                version: self.int(),
            },
            record::MULTI => TxnOp::Multi(self.vector(Jute::sub_op)),
            other => panic!("type {other}"),
        }
    }

    fn sub_op(&mut self) -> TxnOp {
        let kind = self.int();
        Jute::new(self.buffer().unwrap()).op(kind)
    }

    fn create(&mut self, kind: CreateKind) -> TxnOp {
        let path = self.text().into();
        let data = self.buffer().map(Bytes::copy_from_slice);
        let acl = self.acl();
        let ephemeral = match kind {
            CreateKind::Create | CreateKind::Create2 => self.take(1) == [1],
            CreateKind::Container | CreateKind::Ttl => false,
        };
        let parent_cversion = self.int();
        let ttl = if kind == CreateKind::Ttl { self.long() } else { NO_TTL };
        TxnOp::Create(CreateTxn {
            kind,
            path,
            data,
            acl,
            ephemeral,
            parent_cversion,
            ttl,
        })
    }

    fn txn(&mut self) -> Txn {
        let session = SessionId::new(self.long());
        let cxid = Xid::new(self.int());
        let zxid = Zxid::from_wire(self.long());
        let time = self.long();
        let kind = self.int();
        let op = self.op(kind);
        let digest = self.digest();
        Txn {
            session,
            cxid,
            zxid,
            time,
            op,
            digest,
        }
    }
}

fn unhex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text.bytes().filter(u8::is_ascii_hexdigit).collect();
    hex::decode(digits).unwrap()
}

/// Returns the transactions of a log file written by ZooKeeper.
fn java_log() -> Vec<Txn> {
    let bytes = unhex(include_str!("../testdata/java_380_log.hex"));
    let mut log = Jute::new(&bytes[FILE_HEADER_LEN..]);
    let mut txns = Vec::new();

    while log.unread.len() >= ENTRY_HEAD_LEN {
        let _adler = log.long();
        let Some(entry) = log.buffer().filter(|entry| !entry.is_empty()) else {
            break;
        };
        txns.push(Jute::new(entry).txn());
        assert_eq!(log.take(1), b"B", "every entry ends with this marker");
    }
    txns
}

fn options() -> TreeOptions {
    TreeOptions {
        owners: OwnerRules {
            extended_types: true,
            emulate_353: false,
        },
        digest: true,
    }
}

/// Everything that a tree stores for one node.
#[derive(Debug, PartialEq)]
struct DumpedNode {
    path: String,
    data: Option<Vec<u8>>,
    acl: AclList,
    stat: StatPersisted,
}

/// Returns all nodes, sorted by path.
fn dump(tree: &Tree) -> Vec<DumpedNode> {
    let mut nodes = Vec::new();
    let mut stack = Vec::from([tree.get("/").unwrap()]);
    while let Some(node) = stack.pop() {
        let data = node.data().map(|data| data.as_slice().to_owned());
        nodes.push(DumpedNode {
            path: node.path(),
            data,
            acl: node.acl().clone(),
            stat: node.stat_persisted(),
        });
        for name in node.children() {
            let child = child_path(&node.path(), name);
            stack.push(tree.get(&child).unwrap());
        }
    }

    nodes.sort_by(|a, b| a.path.cmp(&b.path));
    nodes
}

#[test]
fn every_digest_of_a_java_log_is_reproduced() {
    let mut tree = Tree::new(3, options());
    let txns = java_log();
    assert_eq!(txns.len(), 16);

    for txn in &txns {
        let mut effects = Effects::new();
        tree.apply(txn, &mut effects);
        assert_eq!(effects.digest_mismatch(), None, "{txn:?}");
        assert_eq!(txn.digest.is_none(), matches!(txn.op, TxnOp::Error(_)));
        tree.check();
    }
    assert_eq!(tree.last_zxid().to_wire(), LAST_JAVA_ZXID);
}

/// Loads the snapshot that ZooKeeper wrote after the transactions of [`java_log`].
fn java_snapshot() -> Tree {
    let bytes = unhex(include_str!("../testdata/java_380_snapshot.hex"));
    let mut body = Jute::new(&bytes[FILE_HEADER_LEN..]);
    let mut loader = TreeLoader::new(5, options(), 0);
    let session_count = body.int();
    for _ in 0..session_count {
        let session = SessionId::new(body.long());
        let timeout_ms = body.int();
        loader.session(session, timeout_ms);
    }

    let acl_count = body.int();
    for _ in 0..acl_count {
        let acl_key = body.long();
        loader.acl(acl_key, &body.acl());
    }

    loop {
        let path = body.text();
        // The root's path is empty, and "/" marks the end of the nodes.
        if path == "/" {
            break;
        }
        let data = body.buffer();
        let acl_key = body.long();
        loader.node(path, data, acl_key, body.stat()).unwrap();
    }

    loader.finish(Zxid::from_wire(LAST_JAVA_ZXID))
}

#[test]
fn replaying_a_java_log_makes_the_tree_of_the_java_snapshot() {
    let loaded = java_snapshot();
    loaded.check();

    let mut replayed = Tree::new(3, options());
    for txn in &java_log() {
        replayed.apply(txn, &mut Effects::without_changes());
    }

    // Each Java server writes the ensemble's configuration into this node by itself.
    let without_config = |tree: &Tree| {
        let mut nodes = dump(tree);
        nodes.retain(|node| node.path != "/zookeeper/config");
        nodes
    };

    assert_eq!(without_config(&loaded), without_config(&replayed));
    assert_eq!(loaded.digest(), replayed.digest());
    assert_eq!(
        loaded.sessions().collect::<Vec<_>>(),
        replayed.sessions().collect::<Vec<_>>()
    );
    assert_eq!(loaded.container_count(), replayed.container_count());
    assert_eq!(loaded.ttl_count(), replayed.ttl_count());
}

#[test]
fn replaying_twice_changes_nothing() {
    let mut tree = Tree::new(3, options());
    let txns = java_log();
    for txn in &txns {
        tree.apply(txn, &mut Effects::without_changes());
    }
    let once = dump(&tree);

    // Replay the last three, as after a fuzzy snapshot. Records assign state and increment nothing.
    for txn in &txns[txns.len() - 3..] {
        tree.apply(txn, &mut Effects::without_changes());
    }
    tree.check();
    assert_eq!(dump(&tree), once);
}

/// The expected values are those that a new ZooKeeper server reports.
#[test]
fn empty_tree_matches_zookeeper() {
    let tree = Tree::new(1, TreeOptions::default());
    assert_eq!(tree.node_count(), BUILT_IN_NODES);
    assert_eq!(tree.approximate_data_size(), 44);
    assert_eq!(tree.digest(), 0x51c6_d660);
    assert_eq!(tree.get("/").unwrap().stat().cversion, -1);
    assert_eq!(tree.get("").unwrap().stat().num_children, 1);
    assert_eq!(tree.get("/zookeeper").unwrap().stat().cversion, -2);

    let config = tree.get("/zookeeper/config").unwrap();
    assert_eq!(config.stat().aversion, -1);
    assert_eq!(config.acl()[0].perms, perms::READ);
    assert_eq!(config.data().unwrap().as_slice(), &b""[..]);
    assert_eq!(tree.get("/").unwrap().descendant_count(), 3);
    tree.check();
}

#[test]
fn stats_follow_the_rules() {
    let mut server = Server::new();
    server.create_all(&["/p", "/p/a", "/p/b", "/p/c"]);
    for name in ["/p/a", "/p/b", "/p/c"] {
        server.ok(&delete(name, ANY_VERSION));
    }
    server.ok(&create("/p/d"));
    let stat = server.stat("/p");

    assert_eq!(stat.cversion, 7, "four creates and three deletes");
    assert_eq!(stat.num_children, 1);
    assert_eq!(stat.pzxid, server.zxid.to_wire());
    assert_eq!(stat.mzxid, 1, "child changes do not modify the node's mzxid");
    assert_eq!(stat.version, 0, "child changes do not modify the node's version");

    let sequential = create_as(CreateKind::Create2, "/p/s-", mode::SEQUENTIAL, NO_TTL);
    let OpResult::Created { path, stat, .. } = server.ok(&sequential) else {
        panic!("expected Created")
    };
    assert_eq!(path, "/p/s-0000000004");
    assert_eq!(stat.czxid, server.zxid.to_wire());

    server.ok(&set("/p/d", "longer", 0));
    let stat = server.stat("/p/d");
    assert_eq!(stat.version, 1);
    assert_eq!(stat.data_length, 6);
    assert_eq!(stat.mzxid, server.zxid.to_wire());
    assert_eq!(stat.mtime, server.time);
    assert_eq!(
        stat.ctime,
        server.time - 2,
        "it was created two requests ago, and each takes 1 ms"
    );
    assert_eq!(stat.pzxid, stat.czxid);

    server.ok(&set_acl("/p/d", &[READ_ONLY], 0));
    let after = server.stat("/p/d");
    assert_eq!(after.aversion, 1);
    assert_eq!(after.mzxid, stat.mzxid);
    assert_eq!(after.version, 1);
    server.tree.check();
}

#[test]
fn null_and_empty_data_are_distinct() {
    let mut server = Server::new();
    server.ok(&create_data("/null", None));
    server.ok(&create_data("/empty", Some(b"")));
    assert!(server.tree.get("/null").unwrap().data().is_none());
    assert_eq!(server.text("/empty"), "");

    server.ok(&set_null("/empty"));
    assert!(server.tree.get("/empty").unwrap().data().is_none());
    assert_eq!(server.stat("/empty").data_length, 0);
    server.tree.check();
}

#[test]
fn stat_reports_only_sessions_as_owners() {
    let mut server = Server::new();
    server.ok(&create_with("/e", mode::EPHEMERAL));
    server.ok(&create_as(CreateKind::Container, "/c", mode::PERSISTENT, NO_TTL));
    server.ok(&create_as(CreateKind::Ttl, "/t", mode::TTL, 1000));
    assert_eq!(server.stat("/e").ephemeral_owner, server.session.to_i64());
    assert_eq!(server.stat("/c").ephemeral_owner, 0);
    assert_eq!(server.stat("/t").ephemeral_owner, 0);
    assert_eq!(
        server.tree.get("/t").unwrap().stat_persisted().ephemeral_owner as u64,
        0xff00_0000_0000_03e8
    );

    // The nodes are also listed and counted by their kind.
    assert_eq!(server.tree.ephemerals_of(server.session).collect::<Vec<_>>(), ["/e"]);
    assert_eq!(server.tree.ephemeral_count(), 1);
    assert_eq!(server.tree.container_count(), 1);
    assert_eq!(server.tree.ttl_count(), 1);
}

#[test]
fn large_values_are_shared_and_counted() {
    let mut server = Server::new();
    let empty_size = server.tree.approximate_data_size();
    let large = alloc::vec![b'l'; 100_000];
    server.ok(&create_data("/large", Some(&large)));
    let first = match server.tree.get("/large").unwrap().data() {
        Some(crate::Data::Shared(bytes)) => bytes.clone(),
        other => panic!("{other:?}"),
    };

    assert_eq!(&first[..], &large[..]);
    assert_eq!(
        server.tree.approximate_data_size(),
        empty_size + ("/large".len() + large.len()) as u64
    );

    server.ok(&set("/large", "small", ANY_VERSION));
    assert_eq!(server.text("/large"), "small");
    assert_eq!(&first[..], &large[..], "a reader keeps the old value");
    server.tree.check();
}

#[test]
fn a_replayed_delete_removes_children_from_later_txns() {
    let mut server = Server::new();
    server.ok(&create("/a"));
    server.ok(&create("/a/b"));
    server.ok(&create("/a/b/c"));
    let txn = Txn {
        session: server.session,
        cxid: Xid::new(1),
        zxid: Zxid::from_u64(100),
        time: 1,
        op: TxnOp::Delete { path: "/a".into() },
        digest: None,
    };

    assert_eq!(server.tree.apply(&txn, &mut Effects::new()), OpResult::Deleted);
    assert_eq!(server.tree.node_count(), BUILT_IN_NODES);
    server.tree.check();
}

#[test]
fn inapplicable_txns_never_panic() {
    let mut tree = Tree::new(1, TreeOptions::default());
    let create = |path: &str| {
        TxnOp::Create(CreateTxn {
            kind: CreateKind::Create,
            path: path.into(),
            data: None,
            acl: AclList::open(),
            ephemeral: false,
            parent_cversion: 9,
            ttl: NO_TTL,
        })
    };
    let ops = [
        create("/no/parent"),
        create("/"),
        create("noslash"),
        create(""),
        TxnOp::Delete { path: "noslash".into() },
        create("/zookeeper"),
        TxnOp::Delete { path: "/".into() },
        TxnOp::Delete { path: "/nobody".into() },
        TxnOp::SetData(SetDataTxn {
            path: "/nobody".into(),
            data: None,
            version: 1,
        }),
        TxnOp::SetAcl {
            path: "/nobody".into(),
            acl: AclList::open(),
            version: 1,
        },
        TxnOp::Multi(Vec::from([TxnOp::Multi(Vec::new())])),
        TxnOp::CloseSession {
            paths: Some(Vec::from(["/nobody".into()])),
        },
        TxnOp::Error(-9999),
    ];
    for (zxid, op) in (1..).zip(ops) {
        let txn = Txn {
            session: SessionId::new(1),
            cxid: Xid::new(0),
            zxid: Zxid::from_u64(zxid),
            time: 0,
            op,
            digest: None,
        };
        tree.apply(&txn, &mut Effects::new());
        tree.check();
    }

    assert_eq!(tree.node_count(), BUILT_IN_NODES);
    assert_eq!(
        tree.get("/").unwrap().stat_persisted().cversion,
        9,
        "creating an existing node still advances the parent's cversion"
    );
}

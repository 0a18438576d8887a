//! Tests of how deletes are grouped, on transactions with chosen times.

use ids::Xid;
use tree::acl::AclList;
use tree::effects::Effects;
use tree::owner::OwnerRules;
use tree::request::CreateKind;
use tree::tree::TreeOptions;
use tree::txn::CreateTxn;

use super::*;

/// A transaction's session, its time in ms, and its operation.
type Step = (i64, i64, TxnOp);

fn node(path: &str) -> CreateTxn {
    CreateTxn {
        kind: CreateKind::Create,
        path: path.into(),
        data: None,
        acl: AclList::open(),
        ephemeral: false,
        parent_cversion: -1,
        ttl: 0,
    }
}

fn create(path: &str) -> TxnOp {
    TxnOp::Create(node(path))
}

fn delete(path: &str) -> TxnOp {
    TxnOp::Delete { path: path.into() }
}

/// Creates `/a` with the children `x`, `y` and `z`, and `/ab`, in transaction 1. Then applies `steps`, and describes
/// the deletions at or below `top`.
fn deletions(top: &str, steps: Vec<Step>) -> Vec<String> {
    let owners = OwnerRules {
        extended_types: true,
        ..OwnerRules::default()
    };
    let mut tree = Tree::new(0, TreeOptions { owners, digest: true });
    let mut found = Vec::new();
    let start = StartState {
        zxid: Zxid::ZERO,
        time_ms: 0,
    };
    let mut tracker = Tracker::new(top, start, |deletion: Deletion| {
        let session = deletion.session.map_or(0, SessionId::to_i64);
        found.push(format!(
            "{:?} of {} at {} by {session} after {}",
            deletion.cause, deletion.nodes, deletion.path, deletion.before
        ));
    });

    let first = TxnOp::Multi(["/a", "/a/x", "/a/y", "/a/z", "/ab"].map(create).into());
    for (zxid, (session, time, op)) in (1..).zip([(1, 0, first)].into_iter().chain(steps)) {
        let txn = Txn {
            session: SessionId::new(session),
            cxid: Xid::new(0),
            zxid: Zxid::from_u64(zxid),
            time,
            op,
            digest: None,
        };
        tracker.on_txn(&tree, &txn);
        tree.apply(&txn, &mut Effects::without_changes());
    }
    tracker.finish();
    found
}

#[test]
fn a_recursive_delete_is_one_deletion_that_begins_with_its_first_child() {
    let steps = vec![
        (1, 0, delete("/ab")),
        (1, 0, delete("/a/x")),
        (2, 0, create("/other")),
        (1, PAUSE_MAX_MS, delete("/a/y")),
        (1, 2 * PAUSE_MAX_MS, TxnOp::Multi(vec![delete("/a/z"), delete("/a")])),
    ];
    assert_eq!(deletions("/a", steps), ["Delete of 4 at /a by 1 after 0x2"]);
}

#[test]
fn a_pause_a_write_or_another_session_begins_a_new_deletion() {
    let later = PAUSE_MAX_MS + 1;
    let steps = vec![
        (1, 0, delete("/a/x")),
        (1, later, delete("/a/y")),
        (1, later, create("/a/x")),
        (1, later, delete("/a/z")),
        (2, later, delete("/a/x")),
    ];
    let expected = [
        "Delete of 1 at /a/x by 1 after 0x1",
        "Delete of 1 at /a/y by 1 after 0x2",
        "Delete of 1 at /a/z by 1 after 0x4",
        "Delete of 1 at /a/x by 2 after 0x5",
    ];
    assert_eq!(deletions("/a", steps), expected);
}

#[test]
fn each_deletion_of_a_recreated_znode_is_reported_but_no_failed_multi() {
    let steps = vec![
        (1, 0, TxnOp::Multi(vec![delete("/ab"), TxnOp::Error(-101)])),
        (1, 0, delete("/ab")),
        (2, 0, create("/ab")),
        (1, 0, TxnOp::Multi(vec![delete("/ab"), create("/ab")])),
    ];
    let expected = ["Delete of 1 at /ab by 1 after 0x2", "Delete of 1 at /ab by 1 after 0x4"];
    assert_eq!(deletions("/ab", steps), expected);
}

#[test]
fn an_ephemeral_znode_is_reported_only_under_its_own_path() {
    let ephemeral = TxnOp::Create(CreateTxn {
        ephemeral: true,
        ..node("/a/e")
    });
    let steps = vec![
        (
            7,
            0,
            TxnOp::CreateSession {
                timeout_ms: 1,
                password_hash: None,
            },
        ),
        (7, 0, ephemeral.clone()),
        (7, 0, delete("/a/e")),
        (7, 0, ephemeral),
        (8, 0, TxnOp::CloseSession { paths: None }),
        (7, 0, TxnOp::CloseSession { paths: None }),
    ];
    assert!(deletions("/a", steps.clone()).is_empty());
    let expected = [
        "Delete of 1 at /a/e by 7 after 0x3",
        "SessionEnd of 1 at /a/e by 7 after 0x6",
    ];
    assert_eq!(deletions("/a/e", steps), expected);
}

#[test]
fn the_expiry_of_a_container_or_a_ttl_znode_has_no_session() {
    let container = CreateTxn {
        kind: CreateKind::Container,
        ..node("/c")
    };
    let with_ttl = CreateTxn {
        kind: CreateKind::Ttl,
        ttl: 5,
        ..node("/c/t")
    };
    let steps = vec![
        (1, 0, TxnOp::Create(container)),
        (1, 0, TxnOp::Create(with_ttl)),
        (0, 0, TxnOp::DeleteContainer { path: "/c/t".into() }),
        (0, 0, TxnOp::DeleteContainer { path: "/c".into() }),
    ];
    let expected = ["Ttl of 1 at /c/t by 0 after 0x3", "Container of 1 at /c by 0 after 0x4"];
    assert_eq!(deletions("/", steps), expected);
}

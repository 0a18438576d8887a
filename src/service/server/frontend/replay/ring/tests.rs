//! Tests of the ring with transactions that are applied to a real tree.

use tree::acl::perms;
use tree::request::CreateKind;
use tree::tree::{Tree, TreeOptions};
use tree::txn::{CreateTxn, TxnOp};

use super::*;

const EXACT_TREE: bool = true;
const LIMIT_BYTES: usize = 1 << 20;
const HASH_SEED: u64 = 7;
const SESSION: SessionId = SessionId::new(9);

/// A tree and the ring that records its transactions.
struct Member {
    tree: Tree,
    ring: ResultRing,
}

impl Member {
    fn new() -> Member {
        let mut ring = ResultRing::new(LIMIT_BYTES, EXACT_TREE);
        assert!(ring.start(Zxid::ZERO));
        Member {
            tree: Tree::new(HASH_SEED, TreeOptions::default()),
            ring,
        }
    }

    fn apply(&mut self, op: TxnOp) -> Zxid {
        let zxid = Zxid::from_u64(self.tree.last_zxid().to_u64() + 1);
        let txn = Txn {
            session: SESSION,
            cxid: Xid::new(1),
            zxid,
            time: 0,
            op,
            digest: None,
        };
        let mut effects = Effects::new();
        let result = self.tree.apply(&txn, &mut effects);
        self.ring.record(&txn, &result, &effects);
        assert!(self.ring.held_bytes() <= LIMIT_BYTES);
        zxid
    }

    fn create(&mut self, path: &str, acl: AclList) -> Zxid {
        let create = CreateTxn {
            kind: CreateKind::Create,
            path: path.into(),
            data: None,
            acl,
            ephemeral: false,
            parent_cversion: -1,
            ttl: 0,
        };
        self.apply(TxnOp::Create(create))
    }

    fn zxids_after(&self, zxid: u64) -> Option<Vec<u64>> {
        let outcomes = self.ring.after(Zxid::from_u64(zxid))?;
        Some(outcomes.map(|outcome| outcome.zxid().to_u64()).collect())
    }

    fn floor(&self) -> u64 {
        self.ring.floor().expect("the ring records").to_u64()
    }
}

#[test]
fn a_full_ring_has_every_outcome_after_its_floor() {
    const LAST_ZXID: u64 = 20_000;
    /// A prime, so that the searches start at many positions in a chunk.
    const STEP: usize = 97;
    let mut member = Member::new();
    for zxid in 1..=LAST_ZXID {
        member.create(&format!("/{zxid}"), AclList::open());
    }

    let floor = member.floor();
    assert!(floor > 0);
    assert!(member.ring.held_bytes() > LIMIT_BYTES - 2 * CHUNK_BYTES);
    assert_eq!(member.zxids_after(floor - 1), None);
    for after in (floor..LAST_ZXID).step_by(STEP) {
        assert_eq!(member.zxids_after(after), Some((after + 1..=LAST_ZXID).collect()));
    }
    assert_eq!(member.zxids_after(LAST_ZXID), Some(Vec::new()));

    for outcome in member.ring.after(Zxid::from_u64(floor)).unwrap() {
        let path = format!("/{}", outcome.zxid().to_u64());
        let changed: Vec<&str> = outcome.changes().map(|change| change.path).collect();
        assert_eq!(changed, [&path]);
        // The record of a create is the length of its path, followed by the path.
        let record = outcome.reply_to(SESSION).unwrap().record;
        assert_eq!(&record[size_of::<i32>()..], path.as_bytes());
    }
}

#[test]
fn a_transaction_larger_than_the_ring_only_moves_the_floor() {
    let mut member = Member::new();
    let long_path = format!("/{}", "x".repeat(LIMIT_BYTES));

    member.create("/a", AclList::open());
    let large = member.create(&long_path, AclList::open()).to_u64();
    member.create("/b", AclList::open());

    assert_eq!(member.floor(), large);
    assert_eq!(member.zxids_after(large), Some(vec![large + 1]));
}

#[test]
fn acls_count_towards_the_limit() {
    const ACLS_PER_RING: usize = 10;
    let mut member = Member::new();

    for number in 0..2 * ACLS_PER_RING {
        let id = format!("{number}:{}", "x".repeat(LIMIT_BYTES / ACLS_PER_RING));
        let acl = AclList::new(&[Acl::new(perms::READ, "digest", &id)]);
        member.create(&format!("/{number}"), acl);
    }

    assert!(member.floor() >= ACLS_PER_RING as u64);
}

#[test]
fn a_request_that_was_refused_because_its_session_moved_has_no_outcome() {
    let mut member = Member::new();
    let error = |code: Code| TxnOp::Error(code.to_i32());
    member.apply(error(Code::SessionMoved));
    member.apply(TxnOp::Multi(vec![
        error(Code::SessionMoved),
        error(Code::RuntimeInconsistency),
    ]));
    let failed = member.apply(error(Code::BadVersion));
    assert_eq!(member.zxids_after(0), Some(vec![failed.to_u64()]));
}

#[test]
fn a_replaced_tree_stops_the_ring_until_the_member_has_caught_up() {
    const SNAPSHOT_ZXID: u64 = 5;
    const CAUGHT_UP_ZXID: u64 = 8;
    let mut member = Member::new();
    member.create("/a", AclList::open());

    member.ring.on_tree_replaced();
    assert!(!member.ring.start(Zxid::from_u64(SNAPSHOT_ZXID)));
    assert_eq!(member.zxids_after(SNAPSHOT_ZXID), None);

    member.ring.on_caught_up();
    assert!(member.ring.start(Zxid::from_u64(CAUGHT_UP_ZXID)));
    assert_eq!(member.zxids_after(CAUGHT_UP_ZXID - 1), None);
    assert_eq!(member.zxids_after(CAUGHT_UP_ZXID), Some(Vec::new()));
}

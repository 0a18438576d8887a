//! Tests of the ring with transactions that are applied to a real tree.

use tree::request::CreateKind;
use tree::tree::{Tree, TreeOptions};
use tree::txn::{CreateTxn, TxnOp};

use super::*;

const LIMIT_BYTES: usize = 1 << 20;
const SESSION: SessionId = SessionId::new(9);

struct Member {
    tree: Tree,
    ring: ResultRing,
}

impl Member {
    fn new() -> Member {
        let mut ring = ResultRing::new(LIMIT_BYTES, true);
        assert!(ring.start(Zxid::ZERO));
        Member {
            tree: Tree::new(7, TreeOptions::default()),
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
        let kind = CreateKind::Create;
        let path = path.into();
        self.apply(TxnOp::Create(CreateTxn {
            kind,
            path,
            data: None,
            acl,
            ephemeral: false,
            parent_cversion: -1,
            ttl: 0,
        }))
    }

    fn zxids_after(&self, zxid: u64) -> Option<Vec<u64>> {
        Some(
            self.ring
                .after(Zxid::from_u64(zxid))?
                .map(|outcome| outcome.zxid().to_u64())
                .collect(),
        )
    }

    fn floor(&self) -> u64 {
        self.ring.floor().expect("the ring records").to_u64()
    }
}

#[test]
fn a_full_ring_has_every_outcome_after_its_floor() {
    let mut member = Member::new();
    for number in 1..=20_000 {
        _ = member.create(&format!("/{number}"), AclList::open());
    }
    let floor = member.floor();
    assert!(floor > 0 && member.ring.held_bytes() > LIMIT_BYTES - 2 * CHUNK_BYTES);
    assert_eq!(member.zxids_after(floor - 1), None);
    for after in (floor..20_000).step_by(97).chain([20_000]) {
        assert_eq!(member.zxids_after(after), Some((after + 1..=20_000).collect()));
    }
    for outcome in member.ring.after(Zxid::from_u64(floor)).unwrap() {
        let path = format!("/{}", outcome.zxid().to_u64());
        assert_eq!(outcome.changes().map(|change| change.path).collect::<Vec<_>>(), [&path]);
        assert_eq!(&outcome.reply_to(SESSION).unwrap().record[4..], path.as_bytes());
    }
}

#[test]
fn a_transaction_larger_than_the_ring_only_moves_the_floor() {
    let mut member = Member::new();
    member.create("/a", AclList::open());
    let large = member
        .create(&format!("/{}", "x".repeat(LIMIT_BYTES)), AclList::open())
        .to_u64();
    member.create("/b", AclList::open());
    assert_eq!(
        (member.floor(), member.zxids_after(large)),
        (large, Some(vec![large + 1]))
    );
}

#[test]
fn acls_count_towards_the_limit() {
    let mut member = Member::new();
    for number in 0..20 {
        let id = format!("{number}:{}", "x".repeat(LIMIT_BYTES / 10));
        member.create(&format!("/{number}"), AclList::new(&[Acl::new(1, "digest", &id)]));
    }
    assert!(member.floor() >= 10);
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
    let mut member = Member::new();
    member.create("/a", AclList::open());
    member.ring.on_tree_replaced();
    assert!(!member.ring.start(Zxid::from_u64(5)));
    assert_eq!(member.zxids_after(5), None);
    member.ring.on_caught_up();
    assert!(member.ring.start(Zxid::from_u64(8)));
    assert_eq!((member.zxids_after(7), member.zxids_after(8)), (None, Some(Vec::new())));
}

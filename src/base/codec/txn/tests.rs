//! Tests with captured transactions, old formats and corrupt input.

use proto::record::ANY_VERSION;

use super::*;
use crate::testdata;
use tree::acl::{AclEntry, Identity, perms};
use tree::code::Code;
use tree::owner::OwnerRules;
use tree::prep::{Prep, PrepContext, PrepSettings};
use tree::request::{Create, Request};
use tree::session::SessionState;
use tree::tree::{Tree, TreeOptions};

fn encoded(txn: &Txn) -> Vec<u8> {
    let mut out = Vec::new();
    encode(txn, &mut out);
    out
}

fn txn(op: TxnOp, digest: Option<u64>) -> Txn {
    Txn {
        session: SessionId::new(7),
        cxid: Xid::new(3),
        zxid: Zxid::from_wire(9),
        time: 1_700_000_000_000,
        op,
        digest,
    }
}

fn error(code: Code) -> TxnOp {
    TxnOp::Error(code.to_i32())
}

fn create(kind: CreateKind) -> CreateTxn {
    let ephemeral = has_ephemeral_field(kind);
    let ttl = if kind == CreateKind::Ttl { 600_000 } else { 0 };
    let acl = AclList::open();
    CreateTxn {
        kind,
        path: "/a".into(),
        data: None,
        acl,
        ephemeral,
        parent_cversion: 4,
        ttl,
    }
}

#[test]
fn captured_transactions_encode_to_their_own_bytes() {
    let entries = testdata::entries();
    assert_eq!(entries.len(), 16);
    for (entry, counter) in entries.iter().zip(1..) {
        let txn = decode(entry, None).unwrap();
        assert_eq!(txn.zxid, Zxid::from_wire(0x1_0000_0000 + counter));
        assert_eq!(
            txn.digest.is_none(),
            matches!(txn.op, TxnOp::Error(_)),
            "all but the error carry a digest"
        );
        assert_eq!(&encoded(&txn), entry, "{txn:?}");
    }
}

#[test]
fn the_log_holds_the_same_entries_as_the_wire() {
    assert_eq!(testdata::log_entries(), testdata::entries());
}

#[test]
fn captured_records_decode_to_the_expected_operations() {
    // The indexes follow the list in the documentation of `testdata::entries`.
    let ops: Vec<TxnOp> = testdata::entries()
        .iter()
        .map(|entry| decode(entry, None).unwrap().op)
        .collect();
    let created = |at: usize| match &ops[at] {
        TxnOp::Create(create) => create.clone(),
        other => panic!("{other:?}"),
    };

    assert_eq!(created(1).acl, AclList::open());
    assert!(created(2).ephemeral);
    assert_eq!(&*created(3).path, "/t/seq-0000000001");
    assert_eq!(created(4).kind, CreateKind::Container);
    assert_eq!(created(5).kind, CreateKind::Ttl);
    assert_eq!(created(5).ttl, 600_000);
    assert_eq!(created(6).data, None, "null is not empty");
    assert_eq!(created(8).kind, CreateKind::Create2);
    assert_eq!(ops[11], error(Code::NoNode));

    let TxnOp::Multi(failed) = &ops[13] else {
        panic!("{:?}", ops[13])
    };
    assert_eq!(
        failed[1..],
        [error(Code::BadVersion), error(Code::RuntimeInconsistency)]
    );
    let expected = TxnOp::CloseSession {
        paths: Some(vec!["/t/m2".into(), "/t/eph".into()]),
    };
    assert_eq!(ops[15], expected);
}

#[test]
fn a_failed_multi_sent_again_is_all_errors() {
    let entry = testdata::failed_multi_again();
    let txn = decode(&entry, None).unwrap();
    let TxnOp::Multi(ops) = &txn.op else { panic!("{txn:?}") };
    assert_eq!(ops.len(), 3);
    assert!(ops.iter().all(|op| matches!(op, TxnOp::Error(_))), "{ops:?}");
    let original_entry = &testdata::entries()[13];
    assert_eq!(txn.digest, decode(original_entry, None).unwrap().digest);
    assert_eq!(
        decode(&encoded(&txn), None),
        Ok(txn),
        "without the surplus bytes it is the same transaction"
    );
}

#[test]
fn every_record_round_trips() {
    let path = || Box::from("/a");
    let set = || SetDataTxn {
        path: path(),
        data: Some(Bytes::from_static(b"x")),
        version: 1,
    };
    let ops = [
        error(Code::QuotaExceeded),
        TxnOp::CreateSession {
            timeout_ms: 4000,
            password_hash: None,
        },
        TxnOp::CloseSession { paths: None },
        TxnOp::CloseSession { paths: Some(vec![]) },
        TxnOp::CloseSession {
            paths: Some(vec![path()]),
        },
        TxnOp::Create(create(CreateKind::Create)),
        TxnOp::Create(create(CreateKind::Create2)),
        TxnOp::Create(create(CreateKind::Container)),
        TxnOp::Create(create(CreateKind::Ttl)),
        TxnOp::Delete { path: path() },
        TxnOp::DeleteContainer { path: path() },
        TxnOp::SetData(set()),
        TxnOp::Reconfig(set()),
        TxnOp::SetAcl {
            path: path(),
            acl: AclList::anyone(perms::READ),
            version: 2,
        },
        TxnOp::Multi(vec![]),
        TxnOp::Multi(vec![
            TxnOp::Check {
                path: path(),
                version: 3,
            },
            TxnOp::Create(create(CreateKind::Ttl)),
            error(Code::RuntimeInconsistency),
            TxnOp::DeleteContainer { path: path() },
        ]),
    ];

    for op in ops {
        for digest in [None, Some(0), Some(u64::MAX)] {
            let txn = txn(op.clone(), digest);
            assert_eq!(decode(&encoded(&txn), None), Ok(txn));
        }
    }
}

#[test]
fn a_create_of_an_ancient_log_has_no_parent_cversion() {
    let parent_cversion_len = size_of::<i32>();
    let whole = encoded(&txn(TxnOp::Create(create(CreateKind::Create)), None));
    let TxnOp::Create(ancient) = decode(&whole[..whole.len() - parent_cversion_len], None).unwrap().op else {
        panic!("no create")
    };
    let expected = CreateTxn {
        parent_cversion: PARENT_CVERSION_UNKNOWN,
        ..create(CreateKind::Create)
    };
    assert_eq!(ancient, expected);

    let whole = encoded(&txn(TxnOp::Create(create(CreateKind::Create2)), None));
    assert!(
        decode(&whole[..whole.len() - parent_cversion_len], None).is_err(),
        "only a plain create is that old"
    );
}

#[test]
fn a_check_alone_and_a_multi_within_a_multi_are_refused() {
    let check = TxnOp::Check {
        path: "/a".into(),
        version: 1,
    };
    assert_eq!(
        decode(&encoded(&txn(check, None)), None),
        Err(DecodeError::Tag(OpCode::Check.to_wire()))
    );

    // The encoder refuses a nested multi, so append an empty one by hand.
    let mut entry = encoded(&txn(TxnOp::Multi(vec![]), None));
    let count_at = entry.len() - 4;
    Writer::new(&mut entry).patch_i32(count_at, 1);
    let mut writer = Writer::new(&mut entry);
    writer.i32(OpCode::Multi.to_wire());
    writer.buffer(Some(&[0; 4]));
    assert_eq!(decode(&entry, None), Err(DecodeError::Tag(OpCode::Multi.to_wire())));
}

#[test]
fn a_digest_of_another_version_is_ignored() {
    let mut entry = encoded(&txn(error(Code::NoNode), Some(5)));
    let version_at = entry.len() - DIGEST_LEN;
    Writer::new(&mut entry).patch_i32(version_at, DIGEST_VERSION + 1);
    assert_eq!(decode(&entry, None), Ok(txn(error(Code::NoNode), None)));
}

#[test]
fn small_data_points_into_the_frame() {
    let entry = Bytes::from(testdata::entries()[1].clone());
    let TxnOp::Create(create) = decode(&entry, Some(&entry)).unwrap().op else {
        panic!("no create")
    };
    assert!(entry.as_ptr_range().contains(&create.data.unwrap().as_ptr()));
}

/// Smoke test of the fuzz target: truncates each captured entry at every length and flips every bit.
#[test]
fn corrupt_entries_do_not_panic() {
    for entry in testdata::entries().iter().chain([&testdata::failed_multi_again()]) {
        for len in 0..entry.len() {
            fuzz_txn(&entry[..len]);
        }
        for bit in 0..entry.len() * 8 {
            let mut damaged = entry.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            fuzz_txn(&damaged);
        }
    }
}

/// Returns a create, a setACL and a multi whose transactions are longer than their requests.
fn growing_requests() -> [Request<'static>; 3] {
    const NO_TTL: i64 = -1;
    const SEQUENTIAL: i32 = 2;
    const CONTAINER: i32 = 4;
    const WITH_TTL: i32 = 5;

    let creator = AclEntry {
        perms: perms::ALL,
        scheme: Some("auth"),
        id: None,
    };
    let create = |kind, path, flags, ttl| {
        Request::Create(Create {
            kind,
            path: Some(path),
            data: Some(b"data"),
            acl: Some(vec![creator]),
            flags,
            ttl,
        })
    };

    let set_acl = Request::SetAcl {
        path: Some("/"),
        acl: Some(vec![creator]),
        version: ANY_VERSION,
    };
    let multi = Request::Multi(vec![
        create(CreateKind::Container, "/a", CONTAINER, NO_TTL),
        create(CreateKind::Create2, "/a/", SEQUENTIAL, NO_TTL),
        create(CreateKind::Ttl, "/b", WITH_TTL, 1000),
        Request::SetData {
            path: Some("/b"),
            data: None,
            version: ANY_VERSION,
        },
        Request::Check {
            path: Some("/b"),
            version: ANY_VERSION,
        },
        Request::Delete {
            path: Some("/b"),
            version: ANY_VERSION,
        },
        Request::RemoveRecursive {
            path: Some("/a"),
            limit: 9,
        },
    ]);
    [create(CreateKind::Create, "/a", SEQUENTIAL, NO_TTL), set_acl, multi]
}

/// Prepares `request` as the first transaction of `tree`, with a limit on its length.
fn prepare(tree: &Tree, request: &Request<'_>, txn_len_max: usize) -> Txn {
    let settings = PrepSettings {
        txn_len_max,
        ..PrepSettings::default()
    };
    let cx = PrepContext {
        session: SessionId::new(1),
        session_state: SessionState::Open,
        cxid: Xid::new(1),
        zxid: Zxid::from_wire(1),
        time: 0,
        identities: &[Identity::new("digest", "user:hash")],
        frame: None,
        settings: &settings,
    };
    Prep::new().prepare(tree, &cx, request)
}

/// The `tree` crate computes the length of a transaction without this crate.
#[test]
fn prep_accepts_a_write_exactly_if_its_encoding_is_within_the_limit() {
    let owners = OwnerRules {
        extended_types: true,
        emulate_353: false,
    };

    for request in growing_requests() {
        for digest in [false, true] {
            let hash_seed = 7;
            let tree = Tree::new(hash_seed, TreeOptions { owners, digest });
            let unlimited = prepare(&tree, &request, usize::MAX);
            let len = encoded(&unlimited).len();

            assert_eq!(prepare(&tree, &request, len), unlimited);
            for limit in len / 2..len {
                let rejection = prepare(&tree, &request, limit);
                assert!(
                    encoded(&rejection).len() <= limit,
                    "a rejection must fit into {limit} bytes too"
                );
            }
        }
    }
}

#[test]
fn the_hash_of_a_password_follows_all_that_zookeeper_reads() {
    for digest in [None, Some(9)] {
        let create_session = |password_hash| Txn {
            session: SessionId::new(1),
            cxid: Xid::new(0),
            zxid: Zxid::from_u64(2),
            time: 3,
            op: TxnOp::CreateSession {
                timeout_ms: 4000,
                password_hash,
            },
            digest,
        };
        let computed = create_session(None);
        let secret = create_session(Some(PasswordHash::new([7; 16])));
        let mut plain = Vec::new();
        encode(&computed, &mut plain);
        let mut extended = Vec::new();
        encode(&secret, &mut extended);

        assert_eq!(extended, [&plain[..], b"RKPW", &[7; 16]].concat());
        assert_eq!(decode(&extended, None), Ok(secret));

        // ZooKeeper logs only what it has read, which is at most a digest.
        let logged_len = HEADER_LEN + size_of::<i32>() + DIGEST_LEN;
        assert_eq!(decode(&extended[..logged_len], None), Ok(computed));
    }
}

//! Tests of multis: the kinds of their creates, their atomicity and their results.

use super::*;

#[test]
fn inside_a_multi_the_flags_decide_the_kind() {
    let mut server = Server::new();
    let ttl_ms = 5000;
    let result = server.ok(&multi([
        create_with("/c", mode::CONTAINER),
        create_as(CreateKind::Create2, "/d", mode::PERSISTENT, NO_TTL),
        create_as(CreateKind::Ttl, "/plain", mode::PERSISTENT, ttl_ms),
        create_as(CreateKind::Ttl, "/cont", mode::CONTAINER, ttl_ms),
        create_as(CreateKind::Container, "/cont2", mode::PERSISTENT, NO_TTL),
        create_as(CreateKind::Ttl, "/ttl", mode::TTL, ttl_ms),
    ]));

    let OpResult::Multi(results) = result else {
        panic!("{result:?}")
    };
    let kinds = results.into_iter().map(|result| match result {
        OpResult::Created { kind, .. } => kind,
        other => panic!("{other:?}"),
    });
    let expected = [
        CreateKind::Container,
        CreateKind::Create2,
        CreateKind::Create,
        CreateKind::Container,
        CreateKind::Container,
        CreateKind::Ttl,
    ];

    assert_eq!(kinds.collect::<Vec<_>>(), expected);
    assert_eq!(server.tree.container_count(), 3);
    assert_eq!(server.tree.ttl_count(), 1);
}

#[test]
fn flags_that_do_not_fit_the_opcode_fail_a_multi() {
    let mut server = Server::new();
    let ttl_ms = 5;
    for bad in [
        create_with("/x", UNKNOWN_MODE),
        create_with("/x", mode::TTL),
        create_as(CreateKind::Container, "/x", mode::TTL_SEQUENTIAL, NO_TTL),
    ] {
        server.fails(&multi([create("/y"), bad]), Code::MarshallingError);
    }

    let ttl_with_unknown_mode = multi([create("/y"), create_as(CreateKind::Ttl, "/x", UNKNOWN_MODE, ttl_ms)]);
    assert_eq!(
        multi_codes(&server.run(&ttl_with_unknown_mode)),
        wire_codes([Code::Ok, Code::BadArguments]),
        "opcode 21 is decoded whatever its flags"
    );
}

#[test]
fn a_multi_sees_its_own_effects_and_takes_one_zxid() {
    let mut server = Server::new();
    let before = server.zxid;
    let result = server.ok(&multi([
        create("/a"),
        create_with("/a/s-", mode::SEQUENTIAL),
        create_with("/a/s-", mode::SEQUENTIAL),
        check("/a", 0),
        set("/a", "new", 0),
        check("/a", 1),
        delete("/a/s-0000000000", 0),
    ]));

    assert_eq!(multi_codes(&result), [Code::Ok.to_i32(); 7]);
    assert_eq!(Some(server.zxid), before.next());
    assert!(server.exists("/a/s-0000000001"));
    assert!(!server.exists("/a/s-0000000000"));

    let stat = server.stat("/a");
    let multi_zxid = server.zxid.to_wire();
    assert_eq!(stat.cversion, 3, "two creates and one delete");
    assert_eq!(stat.czxid, multi_zxid);
    assert_eq!(stat.mzxid, multi_zxid);
    assert_eq!(stat.pzxid, multi_zxid);
    assert_eq!(server.ok(&Request::Multi(Vec::new())), OpResult::Multi(Vec::new()));
    server.tree.check();
}

/// ZooKeeper 3.8.0 stops at a create2 in the middle of a multi, and its tree diverges.
#[test]
fn create2_in_a_multi_is_downgraded_for_old_members() {
    let mut server = Server::new();
    let create2_in_multi = |path| multi([create_as(CreateKind::Create2, path, mode::PERSISTENT, NO_TTL)]);
    let kinds = |txn: &Txn| match &txn.op {
        TxnOp::Multi(ops) => ops.iter().map(TxnOp::to_wire).collect::<Vec<i32>>(),
        other => panic!("{other:?}"),
    };

    let txn = server.prepare(&create2_in_multi("/a"));
    assert_eq!(kinds(&txn), [CreateKind::Create2.to_wire()]);
    server.apply(txn);

    server.settings.create2_in_multi_as_create = true;
    let txn = server.prepare(&create2_in_multi("/b"));
    assert_eq!(kinds(&txn), [CreateKind::Create.to_wire()]);
    server.apply(txn);

    let txn = server.prepare(&create_as(CreateKind::Create2, "/c", mode::PERSISTENT, NO_TTL));
    assert_eq!(
        txn.op.to_wire(),
        CreateKind::Create2.to_wire(),
        "all versions support create2 outside a multi"
    );
    server.apply(txn);
    server.tree.check();
}

#[test]
fn a_failed_multi_changes_nothing_and_reports_the_failed_op() {
    let mut server = Server::new();
    server.ok(&create("/a"));
    let digest = server.tree.digest();
    let ops = [
        create("/a/b"),
        set("/a", "x", ANY_VERSION),
        check("/a", WRONG_VERSION),
        create("/a/c"),
        delete("/a", ANY_VERSION),
    ];
    let txn = server.prepare(&Request::Multi(ops.to_vec()));
    let TxnOp::Multi(records) = &txn.op else {
        panic!("expected Multi")
    };

    assert!(
        matches!(records[0], TxnOp::Create(_)),
        "operations before the failure stay in the record"
    );
    assert_eq!(txn.digest, Some(digest));

    let result = server.apply(txn);
    let expected = [
        Code::Ok,
        Code::Ok,
        Code::BadVersion,
        Code::RuntimeInconsistency,
        Code::RuntimeInconsistency,
    ];

    assert_eq!(result.header_code(), Code::Ok.to_i32());
    assert_eq!(multi_codes(&result), wire_codes(expected));
    assert_eq!(server.tree.digest(), digest);
    assert!(
        server.prep.overlay().is_empty(),
        "the failed multi leaves nothing in the overlay"
    );

    // The failed multi was rolled back completely, including the next sequence number.
    let path = created_path(&mut server, &create_with("/a/s-", mode::SEQUENTIAL));
    assert_eq!(path, "/a/s-0000000000");

    server.tree.check();
}

#[test]
fn an_undecodable_multi_fails_as_a_whole() {
    let mut server = Server::new();
    server.ok(&create("/a"));

    for bad in [
        set_acl("/a", &[OPEN], ANY_VERSION),
        Request::CloseSession,
        Request::Multi(Vec::new()),
    ] {
        server.fails(&multi([create("/z"), bad]), Code::MarshallingError);
    }

    let null_path = Request::Delete { path: None, version: 0 };
    server.fails(&multi([null_path]), Code::MarshallingError);
    let null_id = AclEntry { id: None, ..OPEN };
    server.fails(&multi([create_acl("/n", &[null_id])]), Code::MarshallingError);
    server.fails(&Request::MultiUndecodable, Code::MarshallingError);
    server.fails(&check("/a", ANY_VERSION), Code::Unimplemented);
    server.tree.check();
}

#[test]
fn a_failed_multi_restores_what_was_outstanding_before_it() {
    let mut server = Server::new();
    let first = server.prepare(&create("/a"));
    let failed = server.prepare(&multi([
        create("/a/b"),
        set("/a", "x", 0),
        delete("/a/b", ANY_VERSION),
        delete("/a", ANY_VERSION),
        check("/a", 0),
    ]));
    let third = server.prepare(&set("/a", "y", 0));

    assert!(matches!(third.op, TxnOp::SetData(SetDataTxn { version: 1, .. })));
    for txn in [first, failed, third] {
        server.apply(txn);
    }
    assert_eq!(server.text("/a"), "y");
    assert_eq!(server.tree.node_count(), BUILT_IN_NODES + 1);
    assert!(server.prep.overlay().is_empty());
}

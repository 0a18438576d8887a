//! Tests of quota usage and hard limits.

use super::*;

/// Creates the quota nodes for `covered`, and any missing nodes above them.
fn set_quota(server: &mut Server, covered: &str, limits: &str) {
    let mut path = String::from(crate::quota::ROOT);
    for name in covered[1..].split('/') {
        path.push('/');
        path.push_str(name);
        // The result is ignored, because an earlier quota may have created the node.
        server.run(&create(&path));
    }

    let limits_path = alloc::format!("{path}/zookeeper_limits");
    let stats_path = alloc::format!("{path}/zookeeper_stats");
    server.ok(&create_data(&limits_path, Some(limits.as_bytes())));
    server.ok(&create_data(&stats_path, Some(b"count=0,bytes=0")));
}

#[test]
fn quota_usage_is_updated_without_transactions() {
    let mut server = Server::new();
    server.ok(&create_data("/a", Some(b"12345")));
    set_quota(&mut server, "/a", "count=-1,bytes=-1");
    let stats = "/zookeeper/quota/a/zookeeper_stats";
    assert_eq!(server.text(stats), "count=1,bytes=5");

    let before = server.stat(stats);
    server.ok(&create_data("/a/b", Some(b"123")));
    server.ok(&set("/a/b", "1", ANY_VERSION));
    server.ok(&set("/a", "", ANY_VERSION));
    assert_eq!(server.text(stats), "count=2,bytes=1");

    let after = server.stat(stats);
    assert_eq!(after.mzxid, before.mzxid);
    assert_eq!(after.version, before.version);
    assert_eq!(after.mtime, before.mtime);

    set_quota(&mut server, "/a/b", "count=-1,bytes=-1");
    server.ok(&create_data("/a/b/c", Some(b"22")));
    assert_eq!(server.text("/zookeeper/quota/a/b/zookeeper_stats"), "count=2,bytes=3");
    assert_eq!(
        server.text(stats),
        "count=2,bytes=1",
        "only the deepest quota is updated"
    );

    // Without the inner quota, the outer one is credited with a node that it never counted, as in ZooKeeper.
    server.ok(&delete("/zookeeper/quota/a/b/zookeeper_limits", ANY_VERSION));
    server.ok(&delete("/a/b/c", ANY_VERSION));
    assert_eq!(server.text(stats), "count=1,bytes=-1");
    server.tree.check();
}

#[test]
fn hard_limits_refuse_only_when_enforced() {
    let mut server = Server::new();
    server.ok(&create_data("/a", None));
    set_quota(&mut server, "/a", "count=1,bytes=-1=;byteHardLimit=10;countHardLimit=3");
    // Eleven bytes exceed the hard limit, which is not enforced yet.
    server.ok(&create_data("/a/1", Some(b"1234567890A")));

    // A write of the same length passes the quota check, and fails only at the later check of its version.
    server.settings.enforce_quota = true;
    server.fails(&set("/a/1", "12345678901", WRONG_VERSION), Code::BadVersion);
    server.fails(&set("/a/1", "123456789012", WRONG_VERSION), Code::QuotaExceeded);

    server.ok(&set("/a/1", "", ANY_VERSION));
    server.ok(&create_data("/a/2", None));
    server.fails(&create_data("/a/3", None), Code::QuotaExceeded);

    let result = server.run(&multi([set("/a/1", "12345", ANY_VERSION), create_data("/a/3", None)]));
    assert_eq!(multi_codes(&result), wire_codes([Code::Ok, Code::QuotaExceeded]));
    server.ok(&delete("/a/2", ANY_VERSION));
    server.fails(&create_data("/a/3", Some(b"12345678901")), Code::QuotaExceeded);
    server.ok(&create_data("/a/3", Some(b"1234567890")));
}

/// Returns a server that enforces a quota of three nodes and ten bytes on the empty node `/a`.
fn with_hard_quota() -> Server {
    let mut server = Server::new();
    server.settings.enforce_quota = true;
    server.ok(&create_data("/a", None));
    set_quota(&mut server, "/a", HARD_LIMITS);
    server
}

const HARD_LIMITS: &str = "count=-1,bytes=-1=;byteHardLimit=10;countHardLimit=3";
const OVER_QUOTA: TxnOp = TxnOp::Error(Code::QuotaExceeded.to_i32());

/// Regression: only applied writes counted, so a client that pipelined its writes exceeded the quota.
#[test]
fn writes_in_flight_count_once_towards_a_hard_limit() {
    let mut server = with_hard_quota();
    let requests = [
        create_data("/a/1", Some(b"123456")),
        create_data("/a/2", Some(b"12345")),
        create_data("/a/2", None),
        create_data("/a/3", None),
        set("/a/2", "12345", ANY_VERSION),
        delete("/a/1", ANY_VERSION),
        set("/a/2", "12345", ANY_VERSION),
    ];
    let txns = requests.map(|request| server.prepare(&request));
    let refused = txns.each_ref().map(|txn| txn.op == OVER_QUOTA);
    assert_eq!(refused, [false, true, false, true, true, false, false]);

    for txn in txns {
        server.apply(txn);
    }
    server.ok(&create_data("/a/3", Some(b"12345")));
    server.fails(&create_data("/a/4", None), Code::QuotaExceeded);
}

#[test]
fn earlier_operations_of_a_multi_count_unless_it_fails() {
    let mut server = with_hard_quota();
    let empty = |path| create_data(path, None);
    let result = server.run(&multi([empty("/a/1"), empty("/a/2"), empty("/a/3")]));
    assert_eq!(
        multi_codes(&result),
        wire_codes([Code::Ok, Code::Ok, Code::QuotaExceeded])
    );

    server.prepare(&multi([empty("/a/1"), empty("/a/2"), empty("/a/3")]));
    assert_ne!(server.prepare(&empty("/a/1")).op, OVER_QUOTA);
}

/// Regression: `mv` creates the copies before it deletes the originals, and was refused inside a full quota.
#[test]
fn a_multi_is_judged_by_its_net_usage() {
    let mut server = with_hard_quota();
    server.ok(&create_data("/a/1", Some(b"12345")));
    server.ok(&multi([
        create_data("/a/2", Some(b"1234")),
        create_data("/a/3", Some(b"1234")),
        delete("/a/1", ANY_VERSION),
    ]));

    let result = server.run(&multi([
        set("/a/2", "123456", ANY_VERSION),
        set("/a/3", "12345", ANY_VERSION),
        create("/b"),
    ]));
    let expected = [Code::Ok, Code::QuotaExceeded, Code::RuntimeInconsistency];
    assert_eq!(multi_codes(&result), wire_codes(expected));
}

#[test]
fn a_new_quota_counts_the_writes_that_were_prepared_before_it_was_applied() {
    let mut server = Server::new();
    server.settings.enforce_quota = true;
    server.ok(&create_data("/a", None));
    let quota = server.prepare(&multi([
        create("/zookeeper/quota/a"),
        create_data("/zookeeper/quota/a/zookeeper_limits", Some(HARD_LIMITS.as_bytes())),
        create("/zookeeper/quota/a/zookeeper_stats"),
    ]));
    server.prepare(&create_data("/a/1", None));
    server.apply(quota);

    assert_ne!(server.prepare(&create_data("/a/2", None)).op, OVER_QUOTA);
    assert_eq!(server.prepare(&create_data("/a/3", None)).op, OVER_QUOTA);
}

/// In ZooKeeper, each of these either crashes the server permanently or makes every write in the subtree fail.
#[test]
fn odd_quota_nodes_do_no_harm() {
    let mut server = Server::new();
    server.settings.enforce_quota = true;
    server.ok(&create("/zookeeper/quota/zookeeper_limits"));
    server.ok(&create("/zookeeper/quota/zookeeper_stats"));
    server.ok(&create("/zookeeper/f"));
    server.ok(&create("/zookeeper/f/zookeeper_limits"));
    server.ok(&delete("/zookeeper/f/zookeeper_limits", ANY_VERSION));
    server.ok(&create("/a"));
    set_quota(&mut server, "/a", "no limits at all");
    server.ok(&set_null("/zookeeper/quota/a/zookeeper_stats"));
    server.ok(&create_data("/a/1", Some(b"12")));

    assert_eq!(server.text("/zookeeper/quota/a/zookeeper_stats"), "count=1,bytes=2");
    server.ok(&set("/zookeeper/quota/a/zookeeper_stats", "nonsense", ANY_VERSION));
    server.ok(&delete("/a/1", ANY_VERSION));
    assert_eq!(server.text("/zookeeper/quota/a/zookeeper_stats"), "count=-1,bytes=-2");

    server.ok(&set_null("/zookeeper/quota/a/zookeeper_limits"));
    server.ok(&create("/a/2"));
    server.tree.check();
}

#[test]
fn the_target_of_a_quota_includes_prepared_changes() {
    let mut server = Server::new();
    server.create_all(&["/zookeeper/quota/a"]);
    let unreadable = acl_entry(perms::CREATE, "world", "anyone");
    let protect = server.prepare(&create_acl("/a", &[unreadable]));
    let limit = server.prepare(&create("/zookeeper/quota/a/zookeeper_limits"));

    assert_eq!(server.apply(protect).header_code(), 0);
    assert_eq!(server.apply(limit).header_code(), Code::NoAuth.to_i32());
}

/// Both passes of a long multiRead must have the same results.
#[test]
fn the_target_of_a_quota_does_not_change_in_a_view() {
    let mut server = Server::new();
    server.ok(&create("/a"));
    set_quota(&mut server, "/a/b/c", "count=1");
    let stats = "/zookeeper/quota/a/b/c/zookeeper_stats";
    let mut scopes = Vec::new();
    server.tree.add_read_scopes(stats, &mut scopes);
    let view = server.tree.open_view(&scopes);

    let unreadable = acl_entry(perms::CREATE, "world", "anyone");
    for request in [
        set_acl("/a", &[unreadable], ANY_VERSION),
        create_acl("/a/b", &[unreadable]),
        create_acl("/a/b/c", &[unreadable]),
    ] {
        server.ok(&request);
        let schemes = &server.settings.schemes;
        assert!(server.tree.read_acl_in(view, stats, &[], schemes).is_ok());
        assert_eq!(server.tree.read_acl(stats, &[], schemes).err(), Some(Code::NoAuth));
    }
}

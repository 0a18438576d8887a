//! CheckNotExists, CreateIfNotExists and RemoveRecursive, alone and in a multi.

use support::four_letter;
use support::wait::until;
use support::wire::ALL_PERMISSIONS;
use support::wire::record::path;

use super::*;

/// The permission to set a znode's ACL.
const ADMIN: i32 = 16;

/// Runs a multi with every kind of result, and one that fails.
pub(crate) fn check_multis(session: &mut Session) {
    const CHILDREN: usize = 3000;
    /// The children, and `/m` itself.
    const SUBTREE_SIZE: i32 = CHILDREN as i32 + 1;

    add_children(session, "/m", CHILDREN);
    let failing = [
        remove_recursive("/m", SUBTREE_SIZE),
        path_op(CHECK_NOT_EXISTS, "/", ANY_VERSION),
        path_op(opcode::CHECK, "/", ANY_VERSION),
    ];
    assert_eq!(
        session.call(opcode::MULTI, &multi(failing)),
        Ok(error_reply(&[code::OK, code::NODE_EXISTS, code::RUNTIME_INCONSISTENCY]))
    );

    // Each operation is listed with its expected result.
    let ops = [
        (create(CREATE_IF_NOT_EXISTS, "/m", PERSISTENT), path("/m")),
        (create(CREATE_IF_NOT_EXISTS, "/m/0/new", EPHEMERAL), path("/m/0/new")),
        (path_op(opcode::DELETE, "/m/1", ANY_VERSION), Vec::new()),
        (remove_recursive("/m", SUBTREE_SIZE), Vec::new()),
        (path_op(CHECK_NOT_EXISTS, "/m/0", ANY_VERSION), Vec::new()),
        (create(opcode::CREATE, "/m", PERSISTENT), path("/m")),
        (path_op(opcode::DELETE, "/m", 0), Vec::new()),
    ];
    let expected = multi(ops.clone().map(|((op, _), result)| (op, result)));
    let request = multi(ops.map(|(request, _)| request));
    assert_eq!(session.call(opcode::MULTI, &request), Ok(expected));
}

/// Returns the operation and the znode of an audit line about a successful change.
fn audited_change(line: &str) -> Option<String> {
    if !line.contains("znode=") || !line.contains("result=success") {
        return None;
    }
    let (_, rest) = line.split_once("operation=")?;
    let fields: Vec<&str> = rest.split('\t').take(2).collect();
    Some(fields.join(" "))
}

/// Creates `/q` with 2,020 descendants, which is more than one transaction of 8 KiB can delete.
fn create_large_subtree(session: &mut Session) {
    add_children(session, "/q", 0);
    for number in 0..20 {
        add_children(session, &format!("/q/{number}"), 100);
    }
}

#[test]
fn a_multi_has_one_result_for_each_request() {
    check_multis(&mut open(start(Settings::new()).address()));
}

#[test]
fn single_writes_have_keepers_results_and_are_audited() {
    let server = start(Settings::new().line("audit.enable", true).logged());
    let mut session = open(server.address());
    // The requests run in this order on one tree. CheckNotExists fails only if the znode exists with the given version.
    // The RemoveRecursive that is built from a path alone lacks its limit, and the limit 1 is too low for `/a` and its
    // child.
    for (request, result) in [
        (path_op(CHECK_NOT_EXISTS, "/a/b", 0), Ok(Vec::new())),
        (remove_recursive("/a/b", 0), Ok(Vec::new())),
        (create(CREATE_IF_NOT_EXISTS, "/a/b", PERSISTENT), Err(code::NO_NODE)),
        (
            create(CREATE_IF_NOT_EXISTS, "/a", PERSISTENT_SEQUENTIAL),
            Err(code::BAD_ARGUMENTS),
        ),
        (create(CREATE_IF_NOT_EXISTS, "/a", PERSISTENT), Ok(path("/a"))),
        (create(CREATE_IF_NOT_EXISTS, "/a", EPHEMERAL), Ok(path("/a"))),
        (create(CREATE_IF_NOT_EXISTS, "/a/b", PERSISTENT), Ok(path("/a/b"))),
        (path_op(CHECK_NOT_EXISTS, "/a", 0), Err(code::NODE_EXISTS)),
        (path_op(CHECK_NOT_EXISTS, "/a", 1), Ok(Vec::new())),
        ((REMOVE_RECURSIVE, path("/a")), Err(code::MARSHALLING_ERROR)),
        (remove_recursive("/a", 1), Err(code::NOT_EMPTY)),
        (remove_recursive("/a", NO_LIMIT), Ok(Vec::new())),
    ] {
        assert_eq!(call(&mut session, request.clone()), result, "{request:?}");
    }

    server.wait_for_log("operation=delete\tznode=/a\tresult=success");
    let log = server.log();
    let changes: Vec<String> = log.lines().filter_map(audited_change).collect();
    assert_eq!(
        changes,
        [
            "create znode=/a",
            "create znode=/a/b",
            "delete znode=/a/b",
            "delete znode=/a"
        ]
    );
    assert!(log.contains("operation=delete\tznode=/a\tresult=failure"));
}

#[test]
fn an_existing_ancestor_in_a_multi_needs_no_permission() {
    let server = start(Settings::new());
    let mut session = open(server.address());
    add_children(&mut session, "/a", 1);
    for path in ["/", "/a"] {
        set_permissions(&mut session, path, NO_PERMISSIONS);
    }

    let mut create_all = |paths: [&str; 3]| {
        let creates = paths.map(|path| create(CREATE_IF_NOT_EXISTS, path, PERSISTENT));
        session.call(opcode::MULTI, &multi(creates))
    };
    let allowed = ["/a", "/a/0", "/a/0/b"];
    let results = allowed.map(|created| (CREATE_IF_NOT_EXISTS, path(created)));
    assert_eq!(create_all(allowed), Ok(multi(results)));
    assert_eq!(
        create_all(["/a", "/a/1", "/a/1/b"]),
        Ok(error_reply(&[code::OK, code::NO_AUTH, code::RUNTIME_INCONSISTENCY]))
    );
    assert_eq!(
        call(&mut session, create(CREATE_IF_NOT_EXISTS, "/a", PERSISTENT)),
        Err(code::NO_AUTH)
    );
}

/// Regression: ClickHouse 25.8 got NOTEMPTY, reported the table as dropped, and its successor skipped all files.
#[test]
fn a_recursive_delete_without_a_limit_may_exceed_one_transaction() {
    let server = start(Settings::new().property("jute.maxbuffer", 8192));
    let mut session = open(server.address());
    create_large_subtree(&mut session);

    let remove_if_version =
        |path, version| multi([path_op(opcode::CHECK, path, version), remove_recursive("/q", NO_LIMIT)]);
    for (request, code) in [
        (remove_if_version("/q/19/0", 1), code::BAD_VERSION),
        (remove_if_version("/none", 0), code::NO_NODE),
    ] {
        assert_eq!(
            session.call(opcode::MULTI, &request),
            Ok(error_reply(&[code, code::RUNTIME_INCONSISTENCY]))
        );
    }
    assert_eq!(call(&mut session, remove_recursive("/q", 10_000)), Err(code::NOT_EMPTY));
    assert_eq!(
        call(&mut session, remove_recursive("/", NO_LIMIT)),
        Err(code::BAD_ARGUMENTS)
    );

    // The first batch of the delete must wait for the earlier setACL, which takes away the permission to delete.
    server.send_signal("STOP");
    session.send(opcode::SET_ACL, &set_acl_request("/", ADMIN));
    session.send(opcode::MULTI, &remove_if_version("/q", 0));
    server.send_signal("CONT");
    session.receive_reply().expect("setACL is answered");
    assert_eq!(
        session.receive_reply().unwrap().body,
        error_reply(&[code::OK, code::NO_AUTH])
    );
    set_permissions(&mut session, "/", ALL_PERMISSIONS);
    assert_eq!(
        session.call(opcode::GET_ALL_CHILDREN_NUMBER, &path("/q")),
        Ok(2020_i32.to_be_bytes().into())
    );

    session.send(opcode::MULTI, &remove_if_version("/q/19/0", 0));
    session.send(opcode::CREATE, &record::create("/q", b"new", PERSISTENT));
    let removed = multi([(opcode::CHECK, Vec::new()), (REMOVE_RECURSIVE, Vec::new())]);
    assert_eq!(session.receive_reply().unwrap().body, removed);
    assert_eq!(session.receive_reply().unwrap().body, path("/q"));
}

#[test]
fn a_long_recursive_delete_keeps_its_place_fires_watches_and_survives_a_crash() {
    let mut server = start(Settings::new());
    let mut session = open(server.address());
    // With `/t` and `/t/0/before`, the subtree has exactly the 10,000 znodes that the delete allows.
    add_children(&mut session, "/t", 9998);
    session.exists("/t", true).unwrap();
    session.exists("/t/5", true).unwrap();

    let requests = [
        (create(opcode::CREATE, "/t/0/before", PERSISTENT), code::OK),
        (read(opcode::EXISTS, "/t/1"), code::OK),
        (remove_recursive("/t", 10_000), code::OK),
        (read(opcode::EXISTS, "/t/1"), code::NO_NODE),
        (create(opcode::CREATE, "/t", PERSISTENT), code::OK),
    ];
    let mut expected_replies = Vec::new();
    for ((op, request), err) in requests {
        let xid = session.send(op, &request);
        expected_replies.push((xid, err));
    }

    for (xid, err) in expected_replies {
        let reply = session.receive_reply().unwrap();
        assert_eq!(reply.xid, xid);
        assert_eq!(reply.err, err);
    }
    let notified: Vec<&str> = session.events.iter().map(|event| &*event.path).collect();
    assert_eq!(notified, ["/t/5", "/t"]);

    server.kill();
    server.restart();
    assert_eq!(open(server.address()).children("/t", false), Ok(Vec::new()));
}

/// Regression: the batches continued, and deleted what the client's next session had created.
#[test]
fn pruning_ends_with_its_connection() {
    let server = start(Settings::new().property("jute.maxbuffer", 8192));
    let mut session = open(server.address());
    create_large_subtree(&mut session);

    server.send_signal("STOP");
    let (op, request) = remove_recursive("/q", NO_LIMIT);
    session.send(op, &request);
    drop(session);
    server.send_signal("CONT");
    until("the connection is gone", || {
        !four_letter::ask(server.address(), "cons").unwrap().contains("sid=")
    });
    assert!(open(server.address()).exists("/q", false).is_ok());
}

//! The missing parents that a command creates are as protected as the znode above them.

use support::command::Finished;
use support::server::{Server, Settings};

use super::run_with_input;
use crate::command_line::assertions::{assert_contains, assert_refused};
use crate::start;

const AS_BOB: &str = "--auth digest:bob:pw";
/// The digest id of Bob, whose password is `pw`.
const BOB: &str = "digest:bob:ikIaKsbtGweaHnb/jKn7OHqbunM=";
const OPEN: &str = r#"["world:anyone:cdrwa"]"#;

/// Runs a command, whose standard input is an export without a line for its top node.
fn run_line(server: &Server, line: &str) -> Finished {
    let words: Vec<&str> = line.split(' ').collect();
    run_with_input(server, &words, br#"{"path":"/key","acl":["auth::cdrwa"]}"#)
}

fn as_bob(server: &Server, line: &str) -> String {
    run_line(server, &format!("{line} {AS_BOB}"))
        .expect_success(line)
        .stdout
}

/// Regression: the parents were open, so any client could delete the protected key and create its own.
#[test]
fn missing_parents_below_a_protected_znode_get_its_acl() {
    let server = start(Settings::new());
    let acl = format!("{BOB}:cdrwa,world:anyone:r");
    as_bob(&server, &format!("create /safe x {acl}"));
    for source in ["/one", "/two"] {
        as_bob(&server, &format!("create {source} secret auth::cdrwa"));
    }

    // A move that names a server is not atomic.
    let remote_move = format!("mv /two {}/safe/remote/a/key", server.connect_string());
    let cases = [
        ("create", "create -p /safe/create/a/key secret auth::cdrwa"),
        ("cp", "cp /one /safe/cp/a/key"),
        ("mv", "mv /one /safe/mv/a/key"),
        ("remote", &remote_move),
        ("import", "import - /safe/import/a"),
    ];
    let expected = format!(r#"["{BOB}:cdrwa","world:anyone:r"]"#);
    for (name, line) in cases {
        as_bob(&server, line);
        let refused = run_line(&server, &format!("delete /safe/{name}/a/key"));
        assert_refused(&refused, "Insufficient permission");
        for parent in [format!("/safe/{name}"), format!("/safe/{name}/a")] {
            assert_contains(&as_bob(&server, &format!("getAcl {parent} --json")), &expected);
        }
    }
}

#[test]
fn missing_parents_are_open_where_every_client_may_create_and_delete() {
    let server = start(Settings::new());
    as_bob(&server, "create /shared x world:anyone:cdr");
    as_bob(&server, "create -p /shared/a/key");
    assert_contains(&as_bob(&server, "getAcl /shared/a --json"), OPEN);
}

/// Regression: the parents were open, although no stranger may delete anything in their ancestor.
#[test]
fn a_stranger_cannot_delete_below_an_ancestor_in_which_every_client_may_only_create() {
    let server = start(Settings::new());
    let owned = format!("{BOB}:cdrwa,world:anyone:cr");
    let of_another = "digest:amy:hash:cdrwa,world:anyone:cr";
    for (top, acl) in [("/a", "world:anyone:cr"), ("/b", &owned), ("/c", of_another)] {
        as_bob(&server, &format!("create {top} x {acl}"));
        as_bob(&server, &format!("create -p {top}/parent/key secret auth::cdrwa"));
        let delete = format!("delete {top}/parent/key");
        assert_refused(&run_line(&server, &delete), "Insufficient permission");
        as_bob(&server, &delete);
    }
}

#[test]
fn a_client_without_credentials_can_delete_below_the_parents_that_it_has_created() {
    let server = start(Settings::new());
    for (top, acl) in [("/a", "world:anyone:cr"), ("/b", "ip:127.0.0.0/8:cr")] {
        as_bob(&server, &format!("create {top} x {acl}"));
        for command in ["create -p", "delete"] {
            run_line(&server, &format!("{command} {top}/parent/key")).expect_success(command);
        }
    }
}

/// Without the admin permission, Bob gets the ACL without its digests. Without the read permission, he does not get it.
#[test]
fn an_unreadable_acl_stops_only_a_command_that_needs_it() {
    let server = start(Settings::new());
    as_bob(&server, "create /source");
    for perms in ["cdrw", "c"] {
        as_bob(&server, &format!("create /{perms} x {BOB}:{perms}"));
        for command in ["create -p", "cp /source", "mv /source"] {
            let refused = run_line(&server, &format!("{command} /{perms}/a/key {AS_BOB}"));
            assert_refused(&refused, "first create each missing parent with an ACL");
        }

        as_bob(&server, &format!("create -p /{perms}/a x auth::cdrwa"));
        as_bob(&server, &format!("create -p /{perms}/a/b/key"));
        as_bob(&server, &format!("cp /source /{perms}/copy"));
    }
}

/// Regression: any client could raise or remove a new quota.
#[test]
fn a_quota_in_a_protected_quota_tree_is_protected() {
    let server = start(Settings::new());
    as_bob(&server, "create -p /app/queue");
    as_bob(&server, &format!("setAcl /zookeeper/quota {BOB}:cdrwa,world:anyone:r"));
    as_bob(&server, "setquota -N 5 /app/queue");

    for line in ["setquota -N 500 /app/queue", "delquota /app/queue"] {
        assert_refused(&run_line(&server, line), "Insufficient permission");
    }
    as_bob(&server, "create /app/queue/item");
    assert_contains(&as_bob(&server, "listquota /app/queue"), "count=2");
    as_bob(&server, "delquota /app/queue");
}

//! However a copy ends, no other client gets more access than the final ACLs give.

use std::io::Write;
use std::process::Child;
use std::time::{Duration, Instant};

use proto::record::NO_WATCH;
use support::client::Session;
use support::command::Finished;
use support::server::{Server, Settings};
use support::wait::until;

use super::exports::without_marks;
use super::scripts::{spawn, terminate};
use super::{cli, run_cli, run_with_input, stdout_of};
use crate::command_line::assertions::{assert_contains, assert_lacks, assert_refused};
use crate::start;

const BOB: &str = "digest:bob:pw";
/// The ACL that gives all permissions to [`BOB`].
const BOB_ONLY: &str = "digest:bob:ikIaKsbtGweaHnb/jKn7OHqbunM=:cdrwa";
/// An exported znode whose ACL every server rejects.
const INVALID: &str = r#"{"path":"/zz","acl":["unknown:x:r"]}"#;

/// Returns the export of a parent and its child `k`. Both have the data `secret` and the ACL entry `acl`.
fn secrets(acl: &str) -> String {
    ["", "/k"]
        .map(|path| format!("{{\"acl\":[\"{acl}\"],\"data\":\"secret\",\"path\":\"{path}\"}}\n"))
        .concat()
}

fn import(server: &Server, arguments: &[&str], lines: &str) -> Finished {
    run_with_input(server, &[&["import", "-"], arguments].concat(), lines.as_bytes())
}

/// Returns whether the ACL of `path` is exactly [`BOB_ONLY`].
fn has_final_acl(server: &Server, path: &str) -> bool {
    let acl = stdout_of(server, &["getAcl", path, "--json", "--auth", BOB]);
    acl.contains(&format!("[\"{BOB_ONLY}\"]"))
}

/// The new ACL used to be set first, so a failed write left the old value readable under it.
#[test]
fn a_failed_overwrite_keeps_the_old_value_under_the_old_acl() {
    let server = start(Settings::new().property("zookeeper.enforceQuota", true));
    let alice = "digest:alice:pw";
    stdout_of(&server, &["create", "/t", "old", "auth::cdrwa", "--auth", alice]);
    stdout_of(&server, &["setquota", "-B", "4", "/t", "--auth", alice]);

    let refused = import(&server, &["/t", "-f", "--auth", alice], &secrets(BOB_ONLY));
    assert_refused(&refused, "Quota");

    let refused = run_cli(&server, &["get", "/t", "--auth", BOB]);
    assert_refused(&refused, "Insufficient permission");
    assert_eq!(stdout_of(&server, &["get", "/t", "--auth", alice]), "old");
}

/// A failed import used to leave its parents open to all clients with the same IP address.
#[test]
fn a_failed_copy_has_its_final_acls_and_can_be_completed() {
    let server = start(Settings::new());
    let lines = secrets(BOB_ONLY);
    let refused = import(&server, &["/t"], &format!("{lines}{INVALID}"));
    assert_refused(&refused, "have their final ACLs");
    assert_refused(&run_cli(&server, &["get", "/t"]), "Insufficient permission");
    assert!(has_final_acl(&server, "/t"));

    import(&server, &["/t", "--auth", BOB], &format!("{lines}{{\"path\":\"/zz\"}}")).expect_success("import");

    // Bob cannot read the last znode of the source. The 220 children before it fill more than the first batch.
    let children: String = (0..220)
        .map(|number| format!("{{\"path\":\"/n{number}\"}}\n"))
        .collect();
    let unreadable = r#"{"path":"/z","acl":["digest:eve:h=:r"]}"#;
    import(&server, &["/s"], &format!("{lines}{children}{unreadable}")).expect_success("import");
    let refused = run_cli(&server, &["cp", "-r", "/s", "/u", "--auth", BOB]);
    assert_refused(&refused, "have their final ACLs");
    assert!(has_final_acl(&server, "/u"));

    assert_rejected_top_node_changes_nothing(&server, &lines);
}

/// Overwrites an open znode with an export whose ACL is invalid. Checks that no temporary ACL is set, that the new data
/// is not written under the old ACL, and that the valid export `lines` can be imported afterwards.
fn assert_rejected_top_node_changes_nothing(server: &Server, lines: &str) {
    stdout_of(server, &["create", "/open", "old"]);
    let finished = import(server, &["/open", "-f"], &secrets("unknown:x:r"));
    assert_refused(&finished, "Acl is not valid");
    assert_lacks(&finished.stderr, "protected parents");
    assert_eq!(stdout_of(server, &["get", "/open"]), "old");

    import(server, &["/open", "-f"], lines).expect_success("import -f");
    let output = stdout_of(server, &["export", "/open", "--auth", BOB]);
    assert_eq!(without_marks(&output), lines.trim_end());
}

/// Starts an import that takes minutes to advance a counter, and waits until its top node exists.
fn start_slow_import(server: &Server, target: &str) -> Child {
    let mut child = spawn(cli(server).args(["import", "-", target]));
    let lines = secrets(BOB_ONLY).replacen('{', "{\"next_sequence\":9000000,", 1);
    let mut input = child.stdin.take().expect("the stream is a pipe");
    input.write_all(lines.as_bytes()).expect("the command reads its input");
    drop(input);

    let mut session = Session::open(server.address());
    until("the top node exists", || {
        let names = session.children("/", NO_WATCH).expect("the root is readable");
        names.iter().any(|name| format!("/{name}") == target)
    });
    assert_refused(&run_cli(server, &["get", target]), "Insufficient permission");
    child
}

/// While a copy runs, protected parents have a temporary ACL entry for the user `ringkeeper-copy`. SIGKILL leaves that
/// entry behind. It must not admit other clients, nor appear in an export or in a further copy.
#[test]
fn an_interrupted_copy_grants_nothing_and_its_entries_do_not_spread() {
    let server = start(Settings::new());
    let child = start_slow_import(&server, "/terminated");
    let signalled = Instant::now();
    let printed = terminate(child);

    // The command sets the final ACLs only within a time limit, which it can exceed on a stalled machine.
    if signalled.elapsed() < Duration::from_millis(1_500) {
        assert_contains(&printed, "have their final ACLs");
        assert!(has_final_acl(&server, "/terminated"), "{printed}");
    }

    let mut child = start_slow_import(&server, "/killed");
    child.kill().unwrap();
    child.wait().unwrap();
    assert_refused(&run_cli(&server, &["get", "/killed"]), "Insufficient permission");
    assert!(!has_final_acl(&server, "/killed"));

    let exported = stdout_of(&server, &["export", "/killed", "--auth", BOB]);
    assert_lacks(&exported, "ringkeeper-copy");
    stdout_of(&server, &["cp", "-r", "/killed", "/copied", "--auth", BOB]);
    import(&server, &["/killed", "--auth", BOB], &secrets(BOB_ONLY)).expect_success("import");
    assert!(has_final_acl(&server, "/copied"));
    assert!(has_final_acl(&server, "/killed"));
}

#[test]
fn the_password_of_a_copy_is_in_no_identity_and_no_final_acl() {
    let server = start(Settings::new());
    let file = server.directory().join("auth.jsonl");
    std::fs::write(&file, secrets("auth::cdrwa")).expect("the test owns the directory");
    let script = format!(
        "import {0} /none\naddauth digest bob:pw\nimport {0} /a\ncreate /b x auth::cdrwa\nwhoami\n",
        file.display()
    );
    let finished = run_with_input(&server, &[], script.as_bytes());
    assert_refused(&finished, "Acl is not valid : /none");
    assert_contains(&finished.stderr, "1 of the script's commands failed");
    assert_lacks(&finished.stdout, "ringkeeper-copy");

    for path in ["/a", "/a/k", "/b"] {
        assert!(has_final_acl(&server, path), "{path}");
    }
}

#[test]
fn children_are_copied_below_an_existing_read_only_parent() {
    let server = start(Settings::new());
    let other = start(Settings::new().property("zookeeper.DigestAuthenticationProvider.digestAlg", "SHA-256"));
    // Each case has a source, its ACL, and the options of `cp`. The existing target is always read-only.
    let cases = [
        ("/same", "world:anyone:ra", "-r"),
        ("/open", "world:anyone:cdrwa", "-rf"),
    ];
    for (source, acl, options) in cases {
        stdout_of(&server, &["create", "-p", &format!("{source}/child")]);
        stdout_of(&server, &["set", source, "x"]);
        stdout_of(&server, &["setAcl", source, acl]);
        stdout_of(&other, &["create", source, "x", "world:anyone:ra"]);

        let target = format!("{}{source}", other.connect_string());
        stdout_of(&server, &["cp", options, source, &target]);
        let copied = stdout_of(&other, &["export", source]);
        assert_eq!(copied, stdout_of(&server, &["export", source]));
    }
}

#[test]
fn a_copy_uses_its_own_permissions_if_digests_are_disabled() {
    let server = start(Settings::new().property("zookeeper.DigestAuthenticationProvider.enabled", false));
    let lines = secrets("ip:127.0.0.1:cdrwa");
    import(&server, &["/a"], &lines).expect_success("import");
    let output = stdout_of(&server, &["export", "/a"]);
    assert_eq!(without_marks(&output), lines.trim_end());
}

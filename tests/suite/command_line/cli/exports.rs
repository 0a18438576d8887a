//! An exported file is private, is imported only if it is whole, and yields the ACLs that it was made from.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use support::client::Session;
use support::server::{Server, Settings};
use support::wire::{ALL_PERMISSIONS, ANY_VERSION, Writer, opcode};

use super::{fill, run_cli, run_with_input, stdout_of};
use crate::command_line::assertions::{assert_contains, assert_refused};
use crate::start;

/// Returns an export as releases up to 0.5.0 have written it.
pub(super) fn without_marks(exported: &str) -> String {
    exported.replace(r#""first":true,"#, "").replace(r#""last":true,"#, "")
}

/// Starts a server that accepts `sasl` ids, which may contain any character.
pub(super) fn start_with_sasl_scheme() -> Server {
    let provider = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
    start(Settings::new().line("authProvider.1", provider))
}

/// Regression: the lines before the failure were imported, with exit code 0.
#[test]
fn the_output_of_a_failed_export_is_not_imported() {
    let server = start(Settings::new());
    fill(&server);
    stdout_of(&server, &["setAcl", "/a/d", "digest:bob:hash=:cdrwa"]);
    let failed = run_cli(&server, &["export", "/a"]);
    assert_refused(&failed, "Insufficient permission : /a/d");

    let refused = run_with_input(&server, &["import", "-", "/b"], failed.stdout.as_bytes());
    assert_refused(&refused, "standard input is cut off");
    assert_eq!(stdout_of(&server, &["ls", "/"]), "[a, zookeeper]");
}

#[test]
fn an_export_that_is_cut_after_any_line_is_refused_until_it_is_resumed() {
    let server = start(Settings::new());
    fill(&server);
    let whole = run_cli(&server, &["export", "/a"]).stdout;
    let file = server.directory().join("a.jsonl");
    let name = file.to_str().expect("a plain name");

    for (end, _) in whole.match_indices('\n') {
        fs::write(&file, &whole[..=end]).expect("the test owns the directory");
        if end + 1 < whole.len() {
            assert_refused(&run_cli(&server, &["import", name, "/b"]), "is cut off");
        }
        stdout_of(&server, &["export", "-c", "/a", name]);
        assert_eq!(fs::read_to_string(&file).expect("the file was written"), whole);
    }

    // The znodes after the cut no longer exist, so a line that is already in the file becomes the last one.
    let first_line = whole.split_inclusive('\n').next().expect("the export has lines");
    fs::write(&file, first_line).expect("the test owns the directory");
    stdout_of(&server, &["rm", "-r", "/a/b", "/a/d"]);
    stdout_of(&server, &["export", "-c", "/a", name]);
    stdout_of(&server, &["import", name, "/b"]);
    assert_eq!(stdout_of(&server, &["diff", "/a", "/b"]), "");
}

#[test]
fn files_of_earlier_releases_and_of_users_are_imported() {
    let server = start(Settings::new());
    let earlier = r#"{"acl":["world:anyone:cdrwa"],"data":"root","path":""}
{"acl":["world:anyone:cdrwa"],"base64":"/w==","path":"/b"}
"#;
    run_with_input(&server, &["import", "-", "/a"], earlier.as_bytes()).expect_success("import");
    assert_eq!(without_marks(&run_cli(&server, &["export", "/a"]).stdout), earlier);

    let lists = r#"{"path":"","acl":["world:anyone:ra,ip:10.0.0.1:w","digest:bob:hash=:c,ip:10.0.0.2:d"]}"#;
    run_with_input(&server, &["import", "-", "/b"], lists.as_bytes()).expect_success("import");
    let entries = r#"["world:anyone:ra","ip:10.0.0.1:w","digest:bob:hash=:c","ip:10.0.0.2:d"]"#;
    assert_contains(&stdout_of(&server, &["export", "/b"]), entries);
}

/// Regression: the file had mode 644.
#[test]
fn only_its_owner_may_read_an_exported_file() {
    let server = start(Settings::new());
    for (name, options) in [("new", &[][..]), ("resumed", &["-c"])] {
        let file = server.directory().join(name);
        let words = ["export", "/", file.to_str().expect("a plain name")];
        stdout_of(&server, &[&words, options].concat());
        let mode = fs::metadata(&file).expect("the file was written").permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{name}");
    }
}

/// Regression: the entry was split at its comma, which gave everyone all permissions.
#[test]
fn an_id_that_looks_like_a_list_stays_one_entry() {
    let server = start_with_sasl_scheme();
    stdout_of(&server, &["create", "/a"]);
    let acl = Writer::new()
        .string("/a")
        .int(2) // The number of ACL entries.
        .int(ALL_PERMISSIONS)
        .string("sasl")
        .string("bob:r,world:anyone")
        .int(ALL_PERMISSIONS)
        .string("ip")
        .string("127.0.0.0/8")
        .int(ANY_VERSION);
    let mut session = Session::open(server.address());
    session.call(opcode::SET_ACL, &acl.done()).expect("the ACL is valid");

    let exported = stdout_of(&server, &["export", "/a"]);
    for (lines, target) in [(without_marks(&exported), "/earlier"), (exported, "/current")] {
        run_with_input(&server, &["import", "-", target], lines.as_bytes()).expect_success("import");
        let acl = stdout_of(&server, &["getAcl", target]);
        assert_eq!(acl, "'sasl,'bob:r,world:anyone\n: cdrwa\n'ip,'127.0.0.0/8\n: cdrwa");
    }
}

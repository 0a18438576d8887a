//! Containers and znodes with a TTL keep their kind in a copy. Regression: they silently became persistent.

use support::server::{Kind, Server, Settings};

use super::{run_cli, run_with_input, stdout_of};
use crate::backups::backup::{self, cli_on_backup};
use crate::command_line::assertions::{assert_contains, assert_lacks, assert_refused};
use crate::{start, under_test};

const HIDDEN: &str = "has containers or znodes with a TTL, their copies are persistent";
/// The export of what [`fill`] creates.
const EXPORTED: &str = r#"{"acl":["world:anyone:cdrwa"],"data":"top","first":true,"kind":"container","path":""}
{"acl":["world:anyone:cdrwa"],"data":"kept","path":"/plain"}
{"acl":["world:anyone:cdrwa"],"data":"timed","last":true,"path":"/ttl","ttl_ms":86400000}"#;

fn with_ttls() -> Settings {
    Settings::new().property("zookeeper.extendedTypesEnabled", true)
}

fn fill(server: &Server) {
    stdout_of(server, &["create", "-c", "/a", "top"]);
    stdout_of(server, &["create", "/a/plain", "kept"]);
    stdout_of(server, &["create", "-t", "86400000", "/a/ttl", "timed"]);
}

#[test]
fn copies_moves_and_imports_keep_the_kind() {
    let server = start(with_ttls());
    let other = start(with_ttls());
    fill(&server);
    assert_eq!(stdout_of(&server, &["export", "/a"]), EXPORTED);
    let tree = stdout_of(&server, &["tree", "/a"]);
    assert_eq!(tree, "/a  3 B  container\n  plain  4 B\n  ttl  5 B  ttl");

    // The second copy finds everything in place. The first move is one transaction, and the second is not.
    let there = format!("{}/far", other.connect_string());
    let commands = [
        ["cp", "-r", "/a", "/copied"],
        ["cp", "-r", "/a", "/copied"],
        ["mv", "-r", "/a", "/moved"],
        ["mv", "-r", "/moved", &there],
    ];
    for words in commands {
        assert_lacks(&run_cli(&server, &words).expect_success(words[0]).stderr, "warning");
    }
    run_with_input(&server, &["import", "-", "/imported"], EXPORTED.as_bytes()).expect_success("import");

    for (server, path) in [(&server, "/copied"), (&server, "/imported"), (&other, "/far")] {
        assert_eq!(stdout_of(server, &["export", path]), EXPORTED, "{path}");
    }
}

#[test]
fn a_backup_reports_the_kind() {
    let (server, admin) = backup::start(&under_test());
    fill(&server);
    let backups = server.directory().join("backups");
    backup::backup(admin, &backups).expect_success("backup");

    let finished = cli_on_backup(&backups, "export /a").expect_success("export");
    assert_eq!(finished.stdout.trim_end(), EXPORTED);
    assert_lacks(&finished.stderr, HIDDEN);
}

#[test]
fn a_target_of_another_kind_is_a_difference() {
    let server = start(with_ttls());
    stdout_of(&server, &["create", "/plain", "x"]);
    stdout_of(&server, &["create", "-c", "/container", "x"]);
    stdout_of(&server, &["create", "-t", "86400000", "/ttl", "x"]);
    assert_eq!(run_cli(&server, &["diff", "/plain", "/ttl"]).stdout, "~ /  kind\n");

    let refused = run_cli(&server, &["mv", "-f", "/plain", "/ttl"]);
    assert_refused(&refused, "/ttl already exists as a znode with a TTL");
    let refused = run_cli(&server, &["cp", "/container", "/plain"]);
    assert_refused(
        &refused,
        "/plain already exists as a persistent znode instead of a container",
    );
    let forced = run_cli(&server, &["cp", "-f", "/container", "/plain"]).expect_success("cp -f");
    assert_contains(&forced.stderr, "and stays one");

    // Earlier releases have exported containers without their kind.
    let line = br#"{"path":"","data":"x"}"#;
    run_with_input(&server, &["import", "-", "/container"], line).expect_success("import");
}

#[test]
fn a_target_without_ttls_fails_a_move_before_any_delete() {
    let server = start(with_ttls());
    let other = start(Settings::new());
    fill(&server);
    let refused = run_cli(&server, &["mv", "/a", &format!("{}/a", other.connect_string())]);
    assert_refused(&refused, "extendedTypesEnabled=true");
    assert_eq!(stdout_of(&server, &["ls", "/a"]), "[plain, ttl]");
}

#[test]
#[ignore = "needs other programs"]
fn a_command_says_that_zookeeper_hides_the_kind() {
    let zookeeper = Server::start(&Kind::ZooKeeper395, with_ttls());
    let server = start(with_ttls());
    fill(&zookeeper);

    let there = format!("{}/a", server.connect_string());
    let commands = [
        &["export", "/a"][..],
        &["cp", "-r", "/a", &there],
        &["mv", "/a", "/b"],
        &["mv", "-f", "/b", &there],
    ];
    for words in commands {
        let finished = run_cli(&zookeeper, words).expect_success(words[0]);
        assert_eq!(finished.stderr.matches(HIDDEN).count(), 1, "{finished:?}");
    }
}

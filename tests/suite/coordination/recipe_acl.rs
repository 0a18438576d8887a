//! `--acl` for the recipes, and credentials that stay out of the process list.

use std::fs;
use std::process::Command;

use proto::record::NO_WATCH;
use support::client::Session;
use support::command::{Finished, run};
use support::server::{Kind, Server, Settings};
use support::wait::until;
use support::wire::ANY_VERSION;
use support::wire::code::NO_AUTH;

use crate::command_line::assertions::{assert_contains, assert_exit};
use crate::command_line::exit_code;
use crate::coordination::jobs::{JobDir, LIMIT};
use crate::{start, under_test};

const AMY: &str = "digest:amy:hunter2";
/// Grants read access to every client, so that a test can list the nodes.
const ACL: &str = "--acl auth::cdrwa,world:anyone:r";

fn command(server: &Server, words: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    command
        .args(words.split(' '))
        .env("RINGKEEPER_CONNECT", server.connect_string())
        .env("RINGKEEPER_LOG", "off");
    command
}

fn as_stranger(server: &Server, words: &str) -> Finished {
    run(&mut command(server, words), LIMIT)
}

fn as_amy(server: &Server, words: &str) -> Finished {
    run(command(server, words).env("RINGKEEPER_AUTH", AMY), LIMIT)
}

/// Checks that `stranger` can neither change `path` nor change or delete a znode under it. Returns their number.
fn assert_protected(stranger: &mut Session, path: &str) -> usize {
    assert_eq!(stranger.set(path, b"x", ANY_VERSION).err(), Some(NO_AUTH), "{path}");
    let children = stranger.children(path, NO_WATCH).expect("it is readable");
    let mut count = 1;

    for name in children {
        let child = format!("{path}/{name}");
        assert_eq!(stranger.delete(&child, ANY_VERSION), Err(NO_AUTH), "{child}");
        count += assert_protected(stranger, &child);
    }
    count
}

/// The commands that create znodes and exit.
const WRITING_COMMANDS: [&str; 5] = [
    "queue push /a/q x",
    "topic publish /a/t x",
    "counter add /a/c/n",
    "barrier close /a/x/b",
    "config set /a/k b.c=1",
];
/// The commands that keep znodes while their job runs.
const HOLDING_COMMANDS: [&str; 10] = [
    "lock /a/l",
    "lock /a/striped --stripes 2 --key k",
    "elect /a/e",
    "semaphore /a/s --leases 1",
    "semaphore /a/kazoo --leases 1 --kazoo",
    "barrier pass /a/b --members 1",
    "queue take /a/q",
    "topic subscribe /a/t --as r --from first",
    "group join /a/g",
    "discover register /a/services/web --port 80",
];

#[test]
#[ignore = "needs other programs"]
fn every_node_of_every_recipe_gets_the_acl() {
    for kind in [under_test(), Kind::ZooKeeper395] {
        let server = Server::start(&kind, Settings::new());
        for words in WRITING_COMMANDS {
            let finished = as_amy(&server, &format!("{words} {ACL}")).expect_success(words);
            assert_eq!(finished.stderr, "");
        }

        let dir = JobDir::new();
        let mut holders = Vec::new();
        for (index, words) in HOLDING_COMMANDS.iter().enumerate() {
            let words = format!("{words} {ACL} --auth {AMY}");
            holders.push(dir.spawn(&server.connect_string(), &words, &format!("sh work {index}")));
            dir.wait_for_pid(&index.to_string());
        }

        let protected = assert_protected(&mut Session::open(server.address()), "/a");
        assert!(protected > 40, "only {protected} znodes were checked");
        let contender = as_stranger(&server, "lock /a/l --timeout 0 -- true");
        assert_eq!(contender.status.code(), Some(exit_code::RECIPE_FAILED));

        // A reader needs no permission to create the parents that exist.
        let reader = as_stranger(&server, "topic subscribe /a/t --from first --count 1");
        assert_eq!(reader.expect_success("subscribe").stdout, "x\n");
    }
}

/// Regression: after `config set --acl`, a setting that was added without the option was open to everyone.
#[test]
fn new_nodes_get_the_acl_of_the_recipes_root() {
    let server = start(Settings::new());
    // `barrier close` creates only its root, so it can create those of the others.
    let writing = WRITING_COMMANDS
        .iter()
        .filter(|words| !words.starts_with("barrier close"));
    for words in writing.clone().chain(&HOLDING_COMMANDS) {
        let root = words.split(' ').find(|word| word.starts_with('/')).unwrap();
        as_amy(&server, &format!("barrier close {root} {ACL}")).expect_success(root);
    }
    as_amy(&server, "cli set /a/striped 2").expect_success("set");

    for words in writing {
        assert_eq!(as_amy(&server, words).expect_success(words).stderr, "");
    }
    let dir = JobDir::new();
    let mut holders = Vec::new();
    for (index, words) in HOLDING_COMMANDS.iter().enumerate() {
        let words = format!("{words} --auth {AMY}");
        holders.push(dir.spawn(&server.connect_string(), &words, &format!("sh work {index}")));
        dir.wait_for_pid(&index.to_string());
    }

    let protected = assert_protected(&mut Session::open(server.address()), "/a");
    assert!(protected > 40, "only {protected} znodes were checked");

    // The option takes precedence.
    as_amy(&server, "config set /a/k open=1 --acl world:anyone:cdrwa").expect_success("set");
    as_stranger(&server, "cli set /a/k/open 2").expect_success("set");
}

/// Regression: the first value below a protected znode was open to everyone.
#[test]
fn a_new_root_gets_the_acl_of_a_protected_ancestor() {
    let server = start(Settings::new());
    as_amy(&server, &format!("barrier close /a {ACL}")).expect_success("close");
    for words in WRITING_COMMANDS {
        assert_eq!(as_amy(&server, words).expect_success(words).stderr, "");
    }
    let protected = assert_protected(&mut Session::open(server.address()), "/a");
    assert!(protected > 10, "only {protected} znodes were checked");

    // A znode below which every client may create protects nothing.
    as_amy(&server, "barrier close /shared --acl auth::cdrwa,world:anyone:cr").expect_success("close");
    as_stranger(&server, "lock /shared/jobs/l -- true").expect_success("lock");
}

/// Regression: the search for an ancestor ended at the chroot, which was then created with the open ACL.
#[test]
fn a_new_chroot_gets_the_acl_of_a_protected_ancestor() {
    let server = start(Settings::new());
    as_amy(&server, &format!("barrier close /p {ACL}")).expect_success("close");
    let others = ["lock /l -- true", "group join /g -- true"];
    for (index, words) in WRITING_COMMANDS.iter().chain(&others).enumerate() {
        let connect = format!("{}/p/{index}/app", server.connect_string());
        let mut command = command(&server, words);
        command.env("RINGKEEPER_CONNECT", connect).env("RINGKEEPER_AUTH", AMY);
        run(&mut command, LIMIT).expect_success(words);
    }
    let protected = assert_protected(&mut Session::open(server.address()), "/p");
    assert!(protected > 30, "only {protected} znodes were checked");
}

/// Regression: only the root's ACL was copied, which was open.
#[test]
fn a_setting_in_a_protected_subtree_gets_its_acl() {
    let server = start(Settings::new());
    as_stranger(&server, "config set /c open.a=1").expect_success("set");
    as_amy(&server, &format!("config set /c db.user=amy {ACL}")).expect_success("set");

    as_amy(&server, "config set /c db.main.password=x open.b=2").expect_success("set");
    assert_eq!(assert_protected(&mut Session::open(server.address()), "/c/db"), 4);
    as_stranger(&server, "cli set /c/open/b 3").expect_success("set");
}

/// Without the admin permission, a client sees `amy:x`. A copy of that entry would lock every client out.
#[test]
fn an_acl_with_hidden_digests_is_not_copied() {
    let server = start(Settings::new());
    as_amy(&server, "config set /c a=1 --acl auth::cdrw").expect_success("set");

    as_amy(&server, "config set /c a=2").expect_success("a change creates no znode");
    assert_exit(
        &as_amy(&server, "config set /c b=1"),
        exit_code::FAILURE,
        "pass the ACL with --acl",
    );
    as_amy(&server, "config set /c b=1 --acl auth::cdrw").expect_success("set");
}

/// A container would be deleted with its ACL when the last member leaves.
#[test]
fn the_protected_root_of_a_group_is_persistent() {
    let server = start(Settings::new().property("znode.container.checkIntervalMs", 100));
    as_amy(&server, &format!("group join /protected {ACL} -- true")).expect_success("join");
    as_stranger(&server, "group join /open -- true").expect_success("join");

    let mut session = Session::open(server.address());
    until("the open group is deleted", || {
        session.exists("/open", NO_WATCH).is_err()
    });
    assert!(session.exists("/protected", NO_WATCH).is_ok());
}

#[test]
fn nodes_that_stay_unprotected_get_a_warning() {
    let server = start(Settings::new());
    let warning = |words: &str| as_amy(&server, words).expect_success(words).stderr;

    assert_contains(
        &warning("lock /l -- true"),
        "the nodes created in /l are open to all clients",
    );
    assert_contains(&warning("queue push /q x"), "--acl auth::cdrwa");
    assert_contains(
        &warning("lock /l --acl auth::cdrwa -- true"),
        "any client can delete the nodes in /l",
    );

    for quiet in [
        "lock /l --acl world:anyone:cdrwa -- true",
        "lock /new --acl auth::cdrwa -- true",
        "queue list /q",
    ] {
        assert_eq!(warning(quiet), "", "{quiet}");
    }

    // Clients without credentials still share the lock.
    let shared = as_stranger(&server, "lock /l -- true").expect_success("lock");
    assert_eq!(shared.stderr, "");

    let malformed = as_amy(&server, "lock /l --acl amy -- true");
    assert_eq!(malformed.status.code(), Some(exit_code::USAGE));
    let anonymous = as_stranger(&server, "lock /other --acl auth::cdrwa -- true");
    assert_eq!(anonymous.status.code(), Some(exit_code::RECIPE_FAILED), "{anonymous:?}");
}

#[test]
fn credentials_come_from_an_option_a_file_or_the_environment_in_that_order() {
    let server = start(Settings::new());
    let file = server.directory().join("auth");
    fs::write(&file, "digest:bob:secret\r\n").expect("the test owns the directory");
    let file = file.to_str().expect("the text is UTF-8");

    // Each case has a command, the value of `RINGKEEPER_AUTH`, and the user. `RINGKEEPER_AUTH_FILE` names bob.
    let cases = [
        ("cli whoami".to_owned(), "", "bob"),
        ("cli whoami".to_owned(), AMY, "amy"),
        (format!("cli --auth-file {file} whoami"), AMY, "bob"),
        ("cli --auth digest:eve:x whoami".to_owned(), AMY, "eve"),
    ];
    for (words, auth_variable, user) in cases {
        let mut whoami = command(&server, &words);
        whoami
            .env("RINGKEEPER_AUTH", auth_variable)
            .env("RINGKEEPER_AUTH_FILE", file);
        let identities = run(&mut whoami, LIMIT).expect_success(&words).stdout;
        assert!(identities.contains(user), "{words}");
    }

    let mut status = command(&server, "status");
    let missing = run(status.env("RINGKEEPER_AUTH_FILE", "/no/such/file"), LIMIT);
    assert_exit(&missing, exit_code::USAGE, "/no/such/file");
}

#[test]
fn credentials_are_neither_printed_nor_inherited() {
    let server = start(Settings::new());
    let file = server.directory().join("auth");
    fs::write(&file, "hunter2").expect("the test owns the directory");
    let from_file = format!("lock /l --auth-file {} -- true", file.display());

    // Each case has a command, the value of `RINGKEEPER_AUTH`, and the exit code.
    let cases = [
        ("lock --help", AMY, 0),
        ("lock /l -- env", AMY, 0),
        ("group join /g -- env", AMY, 0),
        ("bench --time 1s --warm-up 0 --nodes 1 --fault 0=env", AMY, 0),
        ("lock /l -- true", "hunter2", exit_code::USAGE),
        ("lock /l --auth hunter2 -- true", "", exit_code::USAGE),
        ("lock /l --auth-file digest:amy:hunter2 -- true", "", exit_code::USAGE),
        (&from_file, "", exit_code::USAGE),
    ];
    for (words, auth_variable, code) in cases {
        let Finished { status, stdout, stderr } =
            run(command(&server, words).env("RINGKEEPER_AUTH", auth_variable), LIMIT);
        assert_eq!(status.code(), Some(code), "{words}: {stderr}");
        assert!(!stdout.contains("hunter2"), "{words}");
        assert!(!stderr.contains("hunter2"), "{words}");
    }

    // A health check must not inherit the credentials either.
    let dir = JobDir::new();
    let mut register = command(&server, "discover register /services/web --port 80 --check");
    register.arg("env > seen; echo $$ > check.pid");
    register.args(["--", "sh", "-c", "until [ -s check.pid ]; do sleep 0.05; done"]);
    register.env("RINGKEEPER_AUTH", AMY).current_dir(dir.file(""));
    run(&mut register, LIMIT).expect_success("register");

    let environment = fs::read_to_string(dir.file("seen")).expect("the check has run");
    assert!(!environment.contains("hunter2"));
}

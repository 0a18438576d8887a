//! `--acl` for the recipes, and credentials that stay out of the process list.

use std::fs;
use std::process::Command;

use support::client::Session;
use support::command::{Finished, run};
use support::server::{Kind, Server, Settings};

use crate::coordination::jobs::{JobDir, LIMIT};
use crate::{start, under_test};

const AMY: &str = "digest:amy:hunter2";
/// Grants read access to every client, so that a test can list the nodes.
const ACL: &str = "--acl auth::cdrwa,world:anyone:r";
const NO_AUTH: i32 = -102;

fn command(server: &Server, words: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    command
        .args(words.split(' '))
        .env("RINGKEEPER_CONNECT", server.connect_string())
        .env("RINGKEEPER_LOG", "off");
    command
}

fn as_amy(server: &Server, words: &str) -> Finished {
    run(command(server, words).env("RINGKEEPER_AUTH", AMY), LIMIT)
}

/// Checks that `path` and every znode under it can be neither changed nor deleted, and returns their number.
fn assert_protected(stranger: &mut Session, path: &str) -> usize {
    assert_eq!(stranger.set(path, b"x", -1).err(), Some(NO_AUTH), "{path}");
    let children = stranger.children(path, false).expect("it is readable");
    let below = children.iter().map(|name| {
        let child = format!("{path}/{name}");
        assert_eq!(stranger.delete(&child, -1), Err(NO_AUTH), "{child}");
        assert_protected(stranger, &child)
    });
    below.sum::<usize>() + 1
}

#[test]
fn every_node_of_every_recipe_gets_the_acl() {
    for kind in [under_test(), Kind::ZooKeeper395] {
        let server = Server::start(&kind, Settings::new());
        for words in [
            "queue push /a/q x",
            "topic publish /a/t x",
            "counter add /a/c/n",
            "barrier close /a/x/b",
            "config set /a/k b.c=1",
        ] {
            assert_eq!(
                as_amy(&server, &format!("{words} {ACL}")).expect_success(words).stderr,
                ""
            );
        }
        let held = [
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
        let place = JobDir::new();
        let _holders = [0, 1, 2, 3, 4, 5, 6, 7, 8, 9].map(|index| {
            let words = format!("{} {ACL} --auth {AMY}", held[index]);
            let holder = place.spawn(&server.connect_string(), &words, &format!("sh work {index}"));
            place.pid(&index.to_string());
            holder
        });
        assert!(assert_protected(&mut Session::open(server.address()), "/a") > 40);
        assert_eq!(
            run(&mut command(&server, "lock /a/l --timeout 0 -- true"), LIMIT)
                .status
                .code(),
            Some(125)
        );
        // A reader needs no permission to create the parents that exist.
        let reader = run(
            &mut command(&server, "topic subscribe /a/t --from first --count 1"),
            LIMIT,
        );
        assert_eq!(reader.expect_success("subscribe").stdout, "x\n");
    }
}

#[test]
fn nodes_that_stay_unprotected_get_a_warning() {
    let server = start(Settings::new());
    let warning = |words: &str| as_amy(&server, words).expect_success(words).stderr;
    assert!(warning("lock /l -- true").contains("the nodes created in /l are open to all clients"));
    assert!(warning("queue push /q x").contains("--acl auth::cdrwa"));
    assert!(warning("lock /l --acl auth::cdrwa -- true").contains("any client can delete the nodes in /l"));
    for quiet in [
        "lock /l --acl world:anyone:cdrwa -- true",
        "lock /new --acl auth::cdrwa -- true",
        "queue list /q",
    ] {
        assert_eq!(warning(quiet), "", "{quiet}");
    }
    // Clients without credentials still share the lock.
    assert_eq!(
        run(&mut command(&server, "lock /l -- true"), LIMIT)
            .expect_success("lock")
            .stderr,
        ""
    );
    assert_eq!(as_amy(&server, "lock /l --acl amy -- true").status.code(), Some(2));
    let anonymous = run(&mut command(&server, "lock /other --acl auth::cdrwa -- true"), LIMIT);
    assert_eq!(anonymous.status.code(), Some(125), "{}", anonymous.stderr);
}

#[test]
fn credentials_come_from_an_option_a_file_or_the_environment_in_that_order() {
    let server = start(Settings::new());
    let file = server.directory().join("auth");
    fs::write(&file, "digest:bob:secret\r\n").expect("it is ours");
    let file = file.to_str().expect("it is text");
    for (words, variable, user) in [
        ("cli whoami".to_owned(), "", "bob"),
        ("cli whoami".to_owned(), AMY, "amy"),
        (format!("cli --auth-file {file} whoami"), AMY, "bob"),
        ("cli --auth digest:eve:x whoami".to_owned(), AMY, "eve"),
    ] {
        let mut whoami = command(&server, &words);
        whoami
            .env("RINGKEEPER_AUTH", variable)
            .env("RINGKEEPER_AUTH_FILE", file);
        assert!(
            run(&mut whoami, LIMIT).expect_success(&words).stdout.contains(user),
            "{words}"
        );
    }
    let missing = run(
        command(&server, "status").env("RINGKEEPER_AUTH_FILE", "/no/such/file"),
        LIMIT,
    );
    assert!(
        missing.status.code() == Some(2) && missing.stderr.contains("/no/such/file"),
        "{}",
        missing.stderr
    );
}

#[test]
fn credentials_are_neither_printed_nor_inherited() {
    let server = start(Settings::new());
    let file = server.directory().join("auth");
    fs::write(&file, "hunter2").expect("it is ours");
    let from_file = format!("lock /l --auth-file {} -- true", file.display());
    for (words, variable, code) in [
        ("lock --help", AMY, 0),
        ("lock /l -- env", AMY, 0),
        ("group join /g -- env", AMY, 0),
        ("lock /l -- true", "hunter2", 2),
        ("lock /l --auth hunter2 -- true", "", 2),
        ("lock /l --auth-file digest:amy:hunter2 -- true", "", 2),
        (&from_file, "", 2),
    ] {
        let Finished { status, stdout, stderr } = run(command(&server, words).env("RINGKEEPER_AUTH", variable), LIMIT);
        assert_eq!(status.code(), Some(code), "{words}: {stderr}");
        assert!(!stdout.contains("hunter2") && !stderr.contains("hunter2"), "{words}");
    }
    let place = JobDir::new();
    let mut register = command(&server, "discover register /services/web --port 80 --check");
    register.arg("env > seen; echo $$ > check.pid").args([
        "--",
        "sh",
        "-c",
        "until [ -s check.pid ]; do sleep 0.05; done",
    ]);
    run(register.env("RINGKEEPER_AUTH", AMY).current_dir(place.file("")), LIMIT).expect_success("register");
    assert!(
        !fs::read_to_string(place.file("seen"))
            .expect("the check has run")
            .contains("hunter2")
    );
}

//! Paths, parents, recursive deletes, retries and log events of the client.

use std::pin::pin;
use std::time::Duration;

use client::{
    Acl, Client, ClientError, Code, CreateMode, CreateOptions, RetryPolicy, State, WatchEvent, WatchScope, perms,
};
use futures_lite::future::{block_on, poll_once};
use support::server::Settings;
use support::wire::code;

use super::{config, connect, create, finishes};
use crate::command_line::commands::ringkeeper;
use crate::start;

fn with_parents(client: &Client, path: &str, mode: CreateMode) -> Result<String, ClientError> {
    block_on(client.create_znode(path, b"", CreateOptions::from(mode).parents(CreateMode::Persistent)))
}

/// Regression: a read of an invalid path reported a missing znode, and the empty path reached the root outside a chroot.
#[test]
fn every_operation_rejects_an_invalid_path() {
    let server = start(Settings::new());
    let root = connect(&server);
    for client in [root.chroot("/").unwrap(), root.chroot("/app").unwrap()] {
        for path in ["", "t", "/t/", "//t", "/t/../u", "/t/\0"] {
            let errors = [
                block_on(client.get(path, false)).err(),
                block_on(client.exists(path, true)).err(),
                block_on(client.children(path, false)).err(),
                block_on(client.get_acl(path)).err(),
                block_on(client.sync(path)).err(),
                block_on(client.remove(path)).err(),
                block_on(client.delete(path, None)).err(),
                block_on(client.delete_recursive(path)).err(),
                block_on(client.set_data(path, b"", None)).err(),
                block_on(client.set_acl(path, &[Acl::open()], None)).err(),
                block_on(client.transaction().check("/", None).check(path, None).commit()).err(),
                with_parents(&client, path, CreateMode::Persistent).err(),
            ];
            let expected = ClientError::refused(Code::BadArguments.to_i32(), path);
            assert!(
                errors.iter().all(|error| error.as_ref() == Some(&expected)),
                "{path:?}: {errors:?}"
            );
            assert!(expected.to_string().contains(if path.is_empty() {
                "path is empty"
            } else {
                "start with a slash"
            }));
        }
        assert!(
            block_on(client.ensure("/t//u", CreateMode::Persistent))
                .unwrap_err()
                .is(Code::BadArguments)
        );
    }
    assert_eq!(block_on(root.children("/", false)).unwrap().unwrap(), ["zookeeper"]);
}

#[test]
fn missing_parents_are_created_on_request() {
    let server = start(Settings::new());
    let root = connect(&server);
    let at = |chroot| root.chroot(chroot).unwrap();
    assert_eq!(
        with_parents(&at("/a/app"), "/x/y", CreateMode::Ephemeral).unwrap(),
        "/x/y"
    );
    assert_eq!(with_parents(&at("/b/app"), "/", CreateMode::Persistent).unwrap(), "/");
    assert_eq!(
        with_parents(&at("/c/app"), "/", CreateMode::PersistentSequential).unwrap(),
        "/0000000000"
    );
    assert!(
        with_parents(&root, "/a/app/x/y", CreateMode::Persistent)
            .unwrap_err()
            .is(Code::NodeExists)
    );

    let options = |parents| CreateOptions::from(CreateMode::Persistent).parents(parents);
    assert!(
        block_on(root.create_znode("/d/e", b"", options(CreateMode::Ephemeral)))
            .unwrap_err()
            .is(Code::BadArguments)
    );
    let many = (0..8).fold(root.transaction(), |all, n| {
        all.create(&format!("/{n}/x"), b"", options(CreateMode::Container))
    });
    assert_eq!(block_on(many.commit()).unwrap().len(), 8);
    let hopeless = root
        .transaction()
        .delete("/b/app", None)
        .create("/b/app/x", b"", options(CreateMode::Persistent));
    assert_eq!(
        finishes(hopeless.commit()),
        Err(ClientError::refused(code::NO_NODE, "/b/app/x"))
    );
}

/// The first wide level has more names than are listed at once, and the second has more bytes than fit into a request.
#[test]
fn a_recursive_delete_removes_exactly_its_subtree() {
    let server = start(Settings::new());
    let root = connect(&server);
    let long = format!("/app/{}", "x".repeat(12_000));
    for parent in ["/app/wide", &long] {
        block_on(root.ensure(parent, CreateMode::Persistent)).unwrap();
        for _ in 0..5 {
            let fifty = (0..50).fold(root.transaction(), |all, _| {
                all.create(&format!("{parent}/"), b"", CreateMode::PersistentSequential)
            });
            block_on(fifty.commit()).unwrap();
        }
    }
    with_parents(&root, "/apple/kept", CreateMode::Persistent).unwrap();
    for client in [root.clone(), root.chroot("/zookeeper").unwrap()] {
        assert!(
            block_on(client.delete_recursive("/"))
                .unwrap_err()
                .is(Code::BadArguments)
        );
    }
    let changes = root.change_count();
    assert_eq!(block_on(root.chroot("/app").unwrap().delete_recursive("/")), Ok(503));
    assert_eq!(root.change_count(), changes, "the connection stayed open");
    assert_eq!(block_on(root.delete_recursive("/app")), Ok(0));
    block_on(root.set_acl("/apple", &[Acl::new(perms::READ, "world", "anyone")], None)).unwrap();
    assert_eq!(
        block_on(root.delete_recursive("/apple")),
        Err(ClientError::refused(code::NO_AUTH, "/apple/kept"))
    );
}

#[test]
fn a_recursive_delete_handles_concurrent_changes_but_not_forever() {
    let server = start(Settings::new());
    let client = connect(&server);
    let other = connect(&server);
    let add = || with_parents(&other, "/t/", CreateMode::PersistentSequential).unwrap();
    let mut second = [add(), add()].into_iter().nth(1);
    let replace_once = |_| {
        if let Some(path) = second.take() {
            block_on(other.delete(&path, None)).unwrap();
            add();
        }
    };
    assert_eq!(block_on(client.delete_in_batches("/t", 1, replace_once)), Ok(3));
    add();
    assert!(
        block_on(client.delete_in_batches("/t", 1, |_| drop(add())))
            .unwrap_err()
            .is(Code::NotEmpty)
    );
}

/// Regression: after the connect timeout, `next` failed at once on every call.
#[test]
fn a_watcher_outlasts_the_connect_timeout_unless_its_policy_gives_up() {
    let mut server = start(Settings::new());
    let brief = RetryPolicy::default().give_up_after(Duration::from_millis(50));
    let client = block_on(Client::connect(config(&server.connect_string()).retry_policy(brief))).unwrap();
    // This handle has a short connect timeout, which the first connection did not have to meet.
    let with_default_policy = client.retrying().with_retry_policy(RetryPolicy::default());
    let [mut limited, mut unlimited] =
        [&client, &with_default_policy].map(|client| block_on(client.watch("/w", WatchScope::Znode)).unwrap());
    let mut states = client.states();
    server.kill();
    assert!(matches!(finishes(limited.next()), Err(ClientError::Unreachable { .. })));
    assert!(matches!(
        finishes(with_default_policy.get("/w", false)),
        Err(ClientError::Unreachable { .. })
    ));
    {
        let mut next = pin!(unlimited.next());
        assert_eq!(block_on(poll_once(&mut next)), None);
        server.restart();
        assert_eq!(finishes(next), Ok(WatchEvent::Resync));
    }
    assert_eq!(finishes(limited.next()), Ok(WatchEvent::Resync));
    create(&client, "/w", CreateMode::Persistent).unwrap();
    assert!(matches!(finishes(unlimited.next()), Ok(WatchEvent::Changed(_))));

    drop((client, with_default_policy, limited, unlimited));
    let seen: Vec<State> = std::iter::from_fn(|| finishes(states.recv())).collect();
    assert_eq!(seen[..2], [State::Connected { is_read_only: false }, State::Suspended]);
    assert_eq!(
        seen.last(),
        Some(&State::Closed),
        "the stream does not keep the session open"
    );
}

#[test]
fn commands_log_the_clients_events_only_on_request() {
    let server = start(Settings::new());
    let log = |level: &str| {
        let line = format!(
            "cli --server {} --auth digest:a:secret --log-level {level} ls /",
            server.address()
        );
        ringkeeper(&line.split(' ').collect::<Vec<_>>(), None)
            .expect_success("ls")
            .stderr
    };
    assert_eq!(log("info"), "");
    let events = log("ringkeeper::client=debug");
    assert!(
        events.contains("connected session=0x") && !events.contains("secret"),
        "{events}"
    );
}

/// These commands build paths from their argument, which must stay valid for the root.
#[test]
fn quota_commands_accept_the_root() {
    let server = start(Settings::new());
    for command in ["listquota", "delquota"] {
        ringkeeper(&["cli", "--server", &server.connect_string(), command, "/"], None).expect_success(command);
    }
}

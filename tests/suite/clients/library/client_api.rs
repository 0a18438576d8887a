//! Paths, parents, recursive deletes, retries and log events of the client.

use std::pin::pin;
use std::time::Duration;

use client::{
    Acl, Client, ClientError, Code, CreateMode, CreateOptions, RetryPolicy, State, WatchEvent, WatchScope, perms,
};
use futures_lite::future::{block_on, poll_once};
use proto::record::{NO_WATCH, SET_WATCH};
use support::server::Settings;
use support::wire::{code, opcode};

use super::{config, connect, create, wait_on};
use crate::command_line::assertions::{assert_contains, assert_lacks};
use crate::command_line::commands::{ringkeeper, ringkeeper_line};
use crate::command_line::frames::opcode_of;
use crate::command_line::interceptor::{Reply, start_proxy, start_proxy_with};
use crate::start;

/// Creates a znode, and its missing parents as persistent znodes.
fn create_with_parents(client: &Client, path: &str, mode: CreateMode) -> Result<String, ClientError> {
    let options = CreateOptions::from(mode).parents(CreateMode::Persistent);
    block_on(client.create_znode(path, b"", options))
}

/// Calls each operation of the client with `path`, and returns the error of each.
fn try_every_operation(client: &Client, path: &str) -> Vec<Option<ClientError>> {
    vec![
        block_on(client.get(path, NO_WATCH)).err(),
        block_on(client.exists(path, SET_WATCH)).err(),
        block_on(client.children(path, NO_WATCH)).err(),
        block_on(client.get_acl(path)).err(),
        block_on(client.sync(path)).err(),
        block_on(client.remove(path)).err(),
        block_on(client.delete(path, None)).err(),
        block_on(client.delete_recursive(path)).err(),
        block_on(client.set_data(path, b"", None)).err(),
        block_on(client.set_acl(path, &[Acl::open()], None)).err(),
        block_on(client.transaction().check("/", None).check(path, None).commit()).err(),
        create_with_parents(client, path, CreateMode::Persistent).err(),
    ]
}

/// Regression: a read of an invalid path reported a missing znode, and the empty path reached the root outside a
/// chroot.
#[test]
fn every_operation_rejects_an_invalid_path() {
    let server = start(Settings::new());
    let root = connect(&server);
    for client in [root.chroot("/").unwrap(), root.chroot("/app").unwrap()] {
        for path in ["", "t", "/t/", "//t", "/t/../u", "/t/\0"] {
            let errors = try_every_operation(&client, path);
            let expected = ClientError::refused(Code::BadArguments, path);
            let are_all_refused = errors.iter().all(|error| error.as_ref() == Some(&expected));
            assert!(are_all_refused, "{path:?}: {errors:?}");

            let reason = if path.is_empty() {
                "path is empty"
            } else {
                "start with a slash"
            };
            assert_contains(&expected.to_string(), reason);
        }

        let error = block_on(client.ensure("/t//u", CreateMode::Persistent)).unwrap_err();
        assert!(error.is(Code::BadArguments));
    }
    assert_eq!(block_on(root.children("/", NO_WATCH)).unwrap().unwrap(), ["zookeeper"]);
}

#[test]
fn missing_parents_are_created_on_request() {
    let server = start(Settings::new());
    let root = connect(&server);
    let create_in = |chroot, path, mode| create_with_parents(&root.chroot(chroot).unwrap(), path, mode).unwrap();

    assert_eq!(create_in("/a/app", "/x/y", CreateMode::Ephemeral), "/x/y");
    assert_eq!(create_in("/b/app", "/", CreateMode::Persistent), "/");
    assert_eq!(
        create_in("/c/app", "/", CreateMode::PersistentSequential),
        "/0000000000"
    );
    let error = create_with_parents(&root, "/a/app/x/y", CreateMode::Persistent).unwrap_err();
    assert!(error.is(Code::NodeExists));

    let options = |parents| CreateOptions::from(CreateMode::Persistent).parents(parents);
    let error = block_on(root.create_znode("/d/e", b"", options(CreateMode::Ephemeral))).unwrap_err();
    assert!(error.is(Code::BadArguments));

    let mut many = root.transaction();
    for number in 0..8 {
        many = many.create(&format!("/{number}/x"), b"", options(CreateMode::Container));
    }
    assert_eq!(block_on(many.commit()).unwrap().len(), 8);

    // The transaction itself deletes the parent, so no retry can succeed.
    let conflicting =
        root.transaction()
            .delete("/b/app", None)
            .create("/b/app/x", b"", options(CreateMode::Persistent));
    assert_eq!(
        wait_on(conflicting.commit()),
        Err(ClientError::refused(code::NO_NODE, "/b/app/x"))
    );
}

/// The subtree has two difficult parents. `/app/wide` has more children than are listed at once. The other has a name
/// of 12 kB, so the paths of its 250 children do not fit into one request.
#[test]
fn a_recursive_delete_removes_exactly_its_subtree() {
    let server = start(Settings::new());
    let root = connect(&server);
    let long = format!("/app/{}", "x".repeat(12_000));
    for parent in ["/app/wide", &long] {
        block_on(root.ensure(parent, CreateMode::Persistent)).unwrap();
        for _ in 0..5 {
            let mut batch = root.transaction();
            for _ in 0..50 {
                batch = batch.create(&format!("{parent}/"), b"", CreateMode::PersistentSequential);
            }
            block_on(batch.commit()).unwrap();
        }
    }

    create_with_parents(&root, "/apple/kept", CreateMode::Persistent).unwrap();
    for client in [root.clone(), root.chroot("/zookeeper").unwrap()] {
        let error = block_on(client.delete_recursive("/")).unwrap_err();
        assert!(error.is(Code::BadArguments));
    }

    let changes = root.change_count();
    let app = root.chroot("/app").unwrap();

    let deleted = block_on(app.delete_recursive("/"));
    assert_eq!(deleted, Ok(503), "/app and two parents with 250 children each");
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
    let other = connect(&server);
    let add_child = |client: &Client| create_with_parents(client, "/t/", CreateMode::PersistentSequential).unwrap();
    let delete_through = |proxy: &str| {
        let client = block_on(Client::connect(config(proxy))).unwrap();
        block_on(client.delete_recursive("/t"))
    };

    // The second child is replaced after it has been listed.
    add_child(&other);
    let second = add_child(&other);
    let writer = other.clone();
    let replacing = start_proxy(server.address(), opcode::MULTI, move || {
        block_on(writer.delete(&second, None)).unwrap();
        add_child(&writer);
        Reply::Deliver
    });
    assert_eq!(delete_through(&replacing), Ok(3), "the parent and two children");

    // A child is added before every batch.
    add_child(&other);
    let adding = start_proxy_with(server.address(), move |request| {
        if opcode_of(request) == opcode::MULTI {
            add_child(&other);
        }
        Reply::Deliver
    });
    let error = delete_through(&adding).unwrap_err();
    assert!(error.is(Code::NotEmpty));
}

/// Regression: after the connect timeout, `next` failed at once on every call.
#[test]
fn a_watcher_outlasts_the_connect_timeout_unless_its_policy_gives_up() {
    let mut server = start(Settings::new());
    let brief = RetryPolicy::default().give_up_after(Duration::from_millis(50));
    let client = block_on(Client::connect(config(&server.connect_string()).retry_policy(brief))).unwrap();
    // `retrying` turns the brief limit of the policy into the new handle's connect timeout. Setting it this way keeps
    // the short timeout from applying to the first connection. The handle then gets the default policy, so its watcher
    // must outlast that timeout.
    let with_default_policy = client.retrying().with_retry_policy(RetryPolicy::default());
    let mut limited = block_on(client.watch("/w", WatchScope::Znode)).unwrap();
    let mut unlimited = block_on(with_default_policy.watch("/w", WatchScope::Znode)).unwrap();
    let mut states = client.states();

    server.kill();
    assert!(matches!(wait_on(limited.next()), Err(ClientError::Unreachable { .. })));
    let read = wait_on(with_default_policy.get("/w", NO_WATCH));
    assert!(matches!(read, Err(ClientError::Unreachable { .. })));

    {
        let mut next = pin!(unlimited.next());
        assert_eq!(block_on(poll_once(&mut next)), None);
        server.restart();
        assert_eq!(wait_on(next), Ok(WatchEvent::Resync));
    }
    assert_eq!(wait_on(limited.next()), Ok(WatchEvent::Resync));

    create(&client, "/w", CreateMode::Persistent).unwrap();
    assert!(matches!(wait_on(unlimited.next()), Ok(WatchEvent::Changed(_))));

    drop(client);
    drop(with_default_policy);
    drop(limited);
    drop(unlimited);

    let seen: Vec<State> = std::iter::from_fn(|| wait_on(states.recv())).collect();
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
        ringkeeper_line(&line, None).expect_success("ls").stderr
    };
    assert_eq!(log("info"), "");

    let events = log("ringkeeper::client=debug");
    assert_contains(&events, "connected session=0x");
    assert_lacks(&events, "secret");
}

/// These commands build paths from their argument, which must stay valid for the root.
#[test]
fn quota_commands_accept_the_root() {
    let server = start(Settings::new());
    for command in ["listquota", "delquota"] {
        ringkeeper(&["cli", "--server", &server.connect_string(), command, "/"], None).expect_success(command);
    }
}

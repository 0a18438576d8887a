//! The client library, used as another Rust program would use it.

mod barriers;
mod cache;
mod client_api;
mod closing;
mod crowds;
#[expect(unreachable_pub, reason = "the manual shows this file")]
#[path = "../../../docs/examples/lock.rs"]
mod lock_example;
mod locks;
mod lost_writes;
mod queues;
mod recovery;
mod relative_paths;
mod roots;
mod service;
#[expect(unreachable_pub, reason = "the manual shows this file")]
#[path = "../../../docs/examples/service.rs"]
mod service_example;
#[expect(unreachable_pub, reason = "the manual shows this file")]
#[path = "../../../docs/examples/znodes.rs"]
mod znodes_example;

use std::net::TcpListener;
use std::pin::pin;
use std::thread;
use std::time::Duration;

use client::{
    Acl, Change, Client, ClientError, Code, Config, CreateMode, CreateOptions, WatchEvent, WatchScope, perms,
};
use futures_lite::future::{block_on, poll_once};
use proto::record::{NO_WATCH, SET_WATCH};
use support::client::Session;
use support::server::{Server, Settings, free_address};
use support::wait::{until, value};
use support::wire::code;

use crate::command_line::assertions::assert_refused;
use crate::command_line::commands::ringkeeper_line;
use crate::start;

/// A timeout that only a hang reaches.
const LIMIT: Duration = Duration::from_secs(100);

fn config(servers: &str) -> Config {
    Config::new(servers)
        .expect("the connect string is valid")
        .session_timeout(LIMIT)
        .connect_timeout(LIMIT)
}

fn connect(server: &Server) -> Client {
    block_on(Client::connect(config(&server.connect_string()))).expect("the server runs")
}

fn create(client: &Client, path: &str, mode: CreateMode) -> Result<String, ClientError> {
    block_on(client.create_znode(path, b"", mode))
}

/// Like `block_on`, but fails instead of hanging.
#[track_caller]
fn wait_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    value("the future is ready", || block_on(poll_once(&mut future)))
}

#[test]
fn the_examples_run_and_the_docs_show_them() {
    let server = start(Settings::new());
    block_on(znodes_example::znodes(&server.connect_string())).unwrap();
    block_on(lock_example::bill_customers(&server.connect_string())).unwrap();

    let mut session = Session::open(server.address());
    assert_eq!(session.children("/shop/orders", NO_WATCH).unwrap(), ["shipped"]);
    assert_eq!(session.children("/billing", NO_WATCH).unwrap().len(), 2);

    let page = include_str!("../../../docs/applications/rust.md");
    let examples = [
        include_str!("../../../docs/examples/znodes.rs"),
        include_str!("../../../docs/examples/lock.rs"),
    ];
    for example in examples {
        let (_header, code) = example.split_once("\n\n").unwrap();
        assert!(page.contains(code), "the page lacks this example:\n{code}");
    }
}

/// The tasks outnumber the requests that a client may have in flight, so some of them must wait.
#[test]
fn tokio_tasks_on_several_threads_share_one_client() {
    const THREADS: i32 = 3;
    const TASKS_PER_THREAD: i32 = 1_100;

    let server = start(Settings::new());
    let client = connect(&server);
    create(&client, "/all", CreateMode::Persistent).unwrap();

    let create_child =
        |client: Client| async move { client.create_znode("/all/", b"", CreateMode::EphemeralSequential).await };
    let run_tasks = || {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let mut tasks = Vec::new();
        for _ in 0..TASKS_PER_THREAD {
            tasks.push(runtime.spawn(create_child(client.clone())));
        }
        for task in tasks {
            let created = runtime.block_on(task).expect("the task does not panic");
            created.expect("the parent exists");
        }
    };

    thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(run_tasks);
        }
    });

    let mut session = Session::open(server.address());
    let stat = session.exists("/all", NO_WATCH).unwrap();
    assert_eq!(stat.num_children, THREADS * TASKS_PER_THREAD);

    drop(client);
    until("dropping the last handle has closed the session", || {
        session.exists("/all", NO_WATCH).unwrap().num_children == 0
    });
}

#[test]
#[ignore = "needs other programs"]
fn each_client_has_its_own_tls_credentials_and_acl() {
    let authority = crate::security::tls::authority();
    let (settings, secure) = crate::security::tls::settings(&authority);
    let server = start(settings);

    let with_tls = |user: &str| {
        let key = authority.path(&format!("{user}.pem"));
        let tls = ::tls::files::client(&authority.path("ca.pem"), Some(&key), None).unwrap();
        config(&format!("localhost:{}", secure.port())).tls(tls)
    };
    let plain = config(&server.connect_string()).credentials("digest", "carol:secret");
    assert!(!format!("{plain:?}").contains("secret"));

    let users = ["alice", "bob", "carol"];
    let clients = [with_tls("alice"), with_tls("bob"), plain].map(|config| {
        let creator_only = Acl::new(perms::ALL, "auth", "");
        block_on(Client::connect(config.default_acl([creator_only]))).unwrap()
    });

    for (index, client) in clients.iter().enumerate() {
        let path = create(client, &format!("/{index}"), CreateMode::Persistent).unwrap();
        let (acl, _) = block_on(client.get_acl(&path)).unwrap().unwrap();
        let identity = acl[0].id.id.as_ref().unwrap();
        assert!(identity.contains(users[index]), "{acl:?}");

        // Another user can read the znode only after its creator has opened the ACL.
        let other = &clients[(index + 1) % clients.len()];
        let error = block_on(other.get(&path, NO_WATCH)).unwrap_err();
        assert_eq!(error.code(), code::NO_AUTH);
        assert!(
            !error.to_string().contains("--"),
            "the library names no command-line option: {error}"
        );

        block_on(client.set_acl(&path, &[Acl::open()], Some(0))).unwrap();
        block_on(other.get(&path, NO_WATCH)).unwrap();
    }
}

#[test]
fn no_path_leaves_the_chroot() {
    let server = start(Settings::new());
    let root = connect(&server);
    let app = root.chroot("/a").unwrap().chroot("/app").unwrap();
    block_on(app.ensure("/", CreateMode::Persistent)).unwrap();
    assert_eq!(
        create(&app, "/", CreateMode::PersistentSequential).unwrap(),
        "/0000000000"
    );

    for path in ["x", "/../x", ""] {
        assert!(create(&app, path, CreateMode::Persistent).is_err(), "{path:?}");
        assert!(app.chroot(path).is_err(), "{path:?}");
    }
    assert_eq!(block_on(root.children("/a", NO_WATCH)).unwrap().unwrap(), ["app"]);

    // `/a/apple` only starts like the chroot `/a/app`, so its event must not reach `app`.
    let events = app.events();
    for path in ["/a/apple", "/a/app/x"] {
        block_on(root.exists(path, SET_WATCH)).unwrap();
        create(&root, path, CreateMode::Persistent).unwrap();
    }
    assert_eq!(&*block_on(events.recv()).unwrap().path, "/x");
    block_on(root.close());
    assert_eq!(block_on(events.recv()), None);
}

#[test]
fn a_failed_transaction_names_its_operation_and_changes_nothing() {
    let server = start(Settings::new().line("extendedTypesEnabled", true));
    let client = connect(&server);
    let transaction = client
        .transaction()
        .create("/a", b"", CreateMode::Container)
        .delete("/missing", None);
    assert_eq!(
        block_on(transaction.commit()),
        Err(ClientError::refused(code::NO_NODE, "/missing"))
    );
    assert_eq!(block_on(client.exists("/a", NO_WATCH)), Ok(None));

    assert_single_operations_report_their_errors(&client);
}

/// Checks that an ephemeral znode with a TTL and a delete of the wrong version fail, and that the valid forms succeed.
fn assert_single_operations_report_their_errors(client: &Client) {
    let with_ttl = |mode: CreateMode| block_on(client.create_znode("/t", b"", CreateOptions::from(mode).ttl(LIMIT)));
    let refused = with_ttl(CreateMode::Ephemeral).expect_err("an ephemeral znode has no TTL");
    assert!(refused.is(Code::BadArguments));
    assert_eq!(with_ttl(CreateMode::Persistent).expect("the znode is new"), "/t");

    let version = 0;
    let refused = block_on(client.delete("/t", Some(version + 1))).expect_err("the version is wrong");
    assert!(refused.is(Code::BadVersion));
    block_on(client.delete("/t", Some(version))).expect("the version matches");
}

#[test]
fn connecting_ends_with_the_cause_if_no_server_responds() {
    let malformed = Config::new("one:two");
    assert!(matches!(malformed, Err(ClientError::InvalidConnectString(_))));

    let config = config(&free_address().to_string()).connect_timeout(Duration::from_millis(100));
    let connected = block_on(Client::connect(config));
    assert!(matches!(connected, Err(ClientError::Unreachable { .. })));
}

#[test]
fn a_watcher_reports_a_gap_and_continues_after_a_restart() {
    let mut server = start(Settings::new());
    let client = connect(&server);
    let watch = || block_on(client.watch("/w", WatchScope::Znode)).unwrap();
    let mut watcher = watch();
    // The server has one watch for both watchers, so dropping the second watcher must not remove that watch.
    drop(watch());
    // Dropping a watcher with another scope must not remove that watch either.
    drop(block_on(client.watch("/w", WatchScope::Subtree)).unwrap());

    // Returns the next change, or `None` if the watcher reports a gap instead.
    let mut next = || match block_on(watcher.next()).unwrap() {
        WatchEvent::Changed(event) => Some(event.change),
        WatchEvent::Resync => None,
    };

    create(&client, "/w", CreateMode::Persistent).unwrap();
    assert_eq!(next(), Some(Change::Created));

    server.kill();
    server.restart();
    assert_eq!(next(), None);
    block_on(client.set_data("/w", b"1", None)).unwrap();
    assert_eq!(next(), Some(Change::Data));

    drop(watcher);
    let events = client.events();
    block_on(client.set_data("/w", b"2", None)).unwrap();
    assert_eq!(events.take(), None, "the last watcher removes the watch");
}

/// A frozen server accepts connections and never answers. Commands used to wait for it until they gave up.
#[test]
fn a_frozen_server_in_the_list_is_passed_over() {
    let server = start(Settings::new());
    let frozen = TcpListener::bind("127.0.0.1:0").unwrap();
    let servers = format!("{},{}", frozen.local_addr().unwrap(), server.address());

    let line = format!("counter add /n 1 --session-timeout 100s --server {servers}");
    // Each command orders the servers at random, so almost certainly one of these tries the frozen server first.
    for count in 1..=8 {
        let added = ringkeeper_line(&line, None);
        assert_eq!(added.expect_success("counter add").stdout, format!("{count}\n"));
    }
}

/// A server closes the connection instead of rejecting a large request. These commands used to retry forever.
#[test]
fn a_write_above_the_size_limit_fails_with_the_cause() {
    let server = start(Settings::new().property("jute.maxbuffer", 4_096));
    let large = format!("key={}", "x".repeat(5_000));
    let address = server.connect_string();

    for (command, action) in [("queue", "push"), ("topic", "publish"), ("config", "set")] {
        let run = |value: &str| {
            let line = format!("{command} {action} /{command} {value} --server {address}");
            ringkeeper_line(&line, None)
        };
        let refused = run(&large);
        assert_refused(&refused, "jute.maxbuffer");
        run("key=small").expect_success(command);
    }
}

//! The cache of a subtree. `shared_config` counts its requests, and the simulator checks it under faults.

use std::io::{self, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use client::{Acl, Client, ClientError, Code, CreateMode, RetryPolicy, perms};
use futures_lite::future::{block_on, poll_once};
use recipe::Cache;
use recipe::queue::Queue;
use recipe::view::{Depth, ZnodeChange};
use support::server::{Server, Settings};
use support::wait::until;
use support::wire::frame;
use support::wire::opcode::{ADD_WATCH, GET_CHILDREN};

use super::{config, connect, create, wait_on};
use crate::command_line::frames::{opcode_of, read_frame};
use crate::start;

/// Waits for the cache's next changes. Each is a path after `+` (created), `~` (updated) or `-` (deleted).
fn next_changes(cache: &Cache) -> Vec<String> {
    let describe = |change| match change {
        ZnodeChange::Created(path, _) => format!("+{path}"),
        ZnodeChange::Updated(path, _) => format!("~{path}"),
        ZnodeChange::Deleted(path, _) => format!("-{path}"),
    };

    wait_on(cache.changed())
        .expect("the cache runs")
        .into_iter()
        .map(describe)
        .collect()
}

fn allow_reading(client: &Client, path: &str) {
    set_permissions(client, path, perms::ALL);
}

fn deny_reading(client: &Client, path: &str) {
    set_permissions(client, path, perms::ALL & !perms::READ);
}

fn set_permissions(client: &Client, path: &str, allowed: i32) {
    block_on(client.set_acl(path, &[Acl::new(allowed, "world", "anyone")], None)).expect("the znode exists");
}

fn denied(path: &str) -> Result<(), ClientError> {
    Err(ClientError::refused(Code::NoAuth, path))
}

/// Passes a client's connections to a server, and imitates other servers.
#[derive(Default)]
struct Relay {
    /// Whether `addWatch` fails as with ZooKeeper's `WatchManagerOptimized`.
    rejects_add_watch: AtomicBool,
    /// Whether replies that contain [`LISTED_NAME`] exceed the client's limit.
    has_oversized_lists: AtomicBool,
    connections: AtomicUsize,
    /// The number of `getChildren` requests.
    lists: AtomicUsize,
}

/// A mode of `addWatch` that servers reject with MARSHALLINGERROR.
const UNKNOWN_WATCH_MODE: u8 = 99;
/// The name of the child by which the relay recognizes a list of children.
const LISTED_NAME: &str = "listed";
/// The length of the longest reply that the client accepts.
const REPLY_LEN_MAX: usize = 64 << 20;

impl Relay {
    /// Returns a client whose connections to `server` pass through this relay.
    fn connect(self: &Arc<Relay>, server: &Server) -> Client {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let address = listener.local_addr().expect("the listener is bound").to_string();
        let relay = self.clone();
        let upstream = server.address();

        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                if let Ok(server) = TcpStream::connect(upstream) {
                    // An error closes this connection, and the client then opens another.
                    let _ = relay.relay_connection(client, server);
                }
            }
        });
        block_on(Client::connect(config(&address))).expect("the server runs")
    }

    /// Starts one thread for each direction of a connection.
    fn relay_connection(self: &Arc<Relay>, client: TcpStream, server: TcpStream) -> io::Result<()> {
        self.connections.fetch_add(1, Ordering::SeqCst);

        let relay = self.clone();
        let from_client = client.try_clone()?;
        let to_server = server.try_clone()?;
        thread::spawn(move || copy_frames(from_client, to_server, |request| relay.on_request(request)));

        let relay = self.clone();
        thread::spawn(move || copy_frames(server, client, |reply| relay.on_reply(reply)));
        Ok(())
    }

    fn on_request(&self, request: &mut [u8]) {
        let opcode = opcode_of(request);
        if opcode == GET_CHILDREN {
            self.lists.fetch_add(1, Ordering::SeqCst);
        }
        if opcode == ADD_WATCH && self.rejects_add_watch.load(Ordering::SeqCst) {
            // The request ends with the mode, a big-endian integer, so the last byte is its lowest.
            request[request.len() - 1] = UNKNOWN_WATCH_MODE;
        }
    }

    fn on_reply(&self, reply: &mut Vec<u8>) {
        let has_name = reply
            .windows(LISTED_NAME.len())
            .any(|bytes| bytes == LISTED_NAME.as_bytes());
        if has_name && self.has_oversized_lists.load(Ordering::SeqCst) {
            reply.resize(reply.len() + REPLY_LEN_MAX, 0);
        }
    }
}

/// Copies frames until either stream fails, and lets `change` modify each.
fn copy_frames(mut from: TcpStream, mut to: TcpStream, change: impl Fn(&mut Vec<u8>)) -> io::Result<()> {
    to.set_nodelay(true)?;
    while let Ok(mut message) = read_frame(&mut from) {
        change(&mut message);
        if to.write_all(&frame(&message)).is_err() {
            break;
        }
    }
    to.shutdown(Shutdown::Both)
}

#[test]
fn a_transaction_is_reported_as_a_whole_and_within_the_depth() {
    let server = start(Settings::new());
    let client = connect(&server);
    let mode = CreateMode::Persistent;
    for path in ["/c", "/c/set", "/c/gone", "/c/set/old"] {
        create(&client, path, mode).unwrap();
    }

    let deep = wait_on(Cache::start(&client, "/c", Depth::All)).unwrap();
    let shallow = wait_on(Cache::start(&client, "/c", Depth::One)).unwrap();
    assert!(block_on(poll_once(deep.changed())).is_none());
    assert!(shallow.get("set/old").is_none());

    let before = deep.snapshot();
    let transaction = client
        .transaction()
        .delete("/c/gone", None)
        .set_data("/c/set", b"1", None)
        .create("/c/set/new", b"", mode)
        .create("/cousin", b"", mode);
    block_on(transaction.commit()).unwrap();
    assert_eq!(next_changes(&deep), ["-gone", "~set", "+set/new"]);
    assert_eq!(next_changes(&shallow), ["-gone", "~set"]);

    let changes = deep.snapshot().view().diff(before.view()).len();
    assert_eq!(changes, 3, "a snapshot does not change");

    assert_unfetched_changes_are_merged(&client, &deep, &shallow);

    block_on(client.close());
    assert_eq!(wait_on(deep.changed()), Err(ClientError::closed()));
    assert!(wait_on(Cache::start(&client, "/c", Depth::All)).is_err());
}

/// Writes `/c/set` repeatedly. Checks that `shallow` has each value, and that `deep` reports a single change.
fn assert_unfetched_changes_are_merged(client: &Client, deep: &Cache, shallow: &Cache) {
    // `deep` is not asked for its changes during these writes, so it reports them as one change.
    for count in 0..20 {
        block_on(client.set_data("/c/set", &[count], None)).expect("the znode exists");
        block_on(shallow.sync()).expect("the cache runs");
        assert_eq!(shallow.get("set").expect("the znode is cached").data, [count]);
    }

    wait_on(deep.sync()).expect("the cache runs");
    assert_eq!(next_changes(deep), ["~set"]);
}

#[test]
fn a_dropped_cache_removes_its_watch() {
    let server = start(Settings::new());
    let client = connect(&server);
    drop(wait_on(Cache::start(&client, "/", Depth::All)).unwrap());
    let events = client.events();
    until("changes cause no events", || {
        block_on(client.set_data("/", b"", None)).is_ok() && events.take().is_none()
    });
}

#[test]
fn an_unreadable_znode_is_named_and_does_not_stop_the_cache() {
    let server = start(Settings::new());
    let client = connect(&server);
    block_on(client.ensure("/c/secret", CreateMode::Persistent)).unwrap();
    set_permissions(&client, "/c/secret", perms::WRITE);
    let denied = ClientError::refused(Code::NoAuth, "/c/secret");

    let error = wait_on(Cache::start(&client, "/c/secret", Depth::All)).unwrap_err();
    assert_eq!(error, denied);

    let cache = wait_on(Cache::start(&client, "/c", Depth::All)).unwrap();
    assert_eq!(recipe::config::from_snapshot(&cache.snapshot()), Err(denied));

    create(&client, "/c/open", CreateMode::Persistent).unwrap();
    assert_eq!(next_changes(&cache), ["+open"]);
    block_on(client.remove("/c/secret")).unwrap();
    until("the cache notices that it is gone", || {
        cache.snapshot().check_access().is_ok()
    });
}

/// Regression: servers send no event for a znode that the client may not read, so the cache kept it.
#[test]
fn sync_notices_that_an_unreadable_znode_was_deleted() {
    let server = start(Settings::new());
    let client = connect(&server);
    for path in ["/c", "/c/a", "/c/b", "/c/secret", "/c/secret/below"] {
        create(&client, path, CreateMode::Persistent).unwrap();
    }
    deny_reading(&client, "/c/secret");

    let deep = wait_on(Cache::start(&client, "/c", Depth::All)).unwrap();
    let shallow = wait_on(Cache::start(&client, "/c", Depth::One)).unwrap();

    for name in ["a", "b"] {
        deny_reading(&client, &format!("/c/{name}"));
        block_on(client.remove(&format!("/c/{name}"))).unwrap();
        for cache in [&deep, &shallow] {
            wait_on(cache.sync()).unwrap();
            assert_eq!(cache.get(name), None);
            assert_eq!(next_changes(cache), [format!("-{name}")]);
        }
    }

    allow_reading(&client, "/c/secret");
    block_on(client.set_data("/c/secret", b"", None)).unwrap();
    assert_eq!(next_changes(&deep), ["+secret", "+secret/below"]);
}

/// Regression: the cache published the readable half of the transaction as complete, and never found the other.
#[test]
fn a_znode_that_is_created_unreadable_is_noticed() {
    let server = start(Settings::new());
    let client = connect(&server);
    let writer = connect(&server);
    let mode = CreateMode::Persistent;
    block_on(client.ensure("/c/leaf", mode)).unwrap();
    writer.set_default_acl(vec![Acl::new(perms::ADMIN, "world", "anyone")]);
    let cache = wait_on(Cache::start(&client, "/c", Depth::All)).unwrap();

    let transaction = writer
        .transaction()
        .set_data("/c/leaf", b"1", None)
        .create("/c/leaf/new", b"", mode);
    block_on(transaction.commit()).unwrap();
    assert_eq!(next_changes(&cache), ["~leaf"]);
    assert_eq!(cache.snapshot().check_access(), denied("/c/leaf/new"));

    allow_reading(&writer, "/c/leaf/new");
    wait_on(cache.sync()).unwrap();
    assert_eq!(next_changes(&cache), ["+leaf/new"]);

    // No event at all reports a znode that is created unreadable and becomes readable later.
    let cache = wait_on(Cache::start(&client, "/c", Depth::All)).unwrap();
    create(&writer, "/c/silent", mode).unwrap();
    allow_reading(&writer, "/c/silent");
    until("the cache finds it without any event", || cache.get("silent").is_some());
}

/// Regression: the cache ended for good, and `get` kept returning old values.
#[test]
fn a_cache_is_empty_while_its_root_is_unreadable_and_then_recovers() {
    let mut server = start(Settings::new());
    let client = connect(&server);
    block_on(client.ensure("/c/a", CreateMode::Persistent)).unwrap();
    let cache = wait_on(Cache::start(&client, "/c", Depth::All)).unwrap();

    deny_reading(&client, "/c");
    server.kill();
    server.restart();
    assert_eq!(wait_on(cache.changed()).map(drop), denied("/c"));

    block_on(client.set_data("/c/a", b"new", None)).unwrap();
    assert!(
        block_on(poll_once(cache.changed())).is_none(),
        "no znode is reported as deleted"
    );
    assert_eq!(wait_on(cache.sync()), denied("/c"));
    assert_eq!(cache.get("a"), None);
    assert_eq!(cache.snapshot().check_access(), denied("/c"));

    allow_reading(&client, "/c");
    wait_on(cache.sync()).unwrap();
    assert_eq!(cache.get("a").unwrap().data, b"new");
    assert_eq!(next_changes(&cache), ["~a"]);
}

#[test]
fn changes_below_an_unreadable_znode_do_not_each_cause_a_full_read() {
    let server = start(Settings::new());
    let relay = Arc::new(Relay::default());
    let client = relay.connect(&server);
    let writer = connect(&server);
    block_on(writer.ensure("/c/secret", CreateMode::Persistent)).unwrap();
    deny_reading(&writer, "/c/secret");
    let _cache = wait_on(Cache::start(&client, "/c", Depth::All)).unwrap();

    relay.lists.store(0, Ordering::SeqCst);
    for number in 0..50 {
        create(&writer, &format!("/c/secret/{number}"), CreateMode::Persistent).unwrap();
        // The reply to this sync arrives after the event for the create.
        block_on(client.sync("/")).unwrap();
    }

    // The cache periodically counts its znodes, which can cause a full read. A few lists are therefore allowed.
    let lists = relay.lists.load(Ordering::SeqCst);
    assert!(lists < 10, "{lists} lists for 50 changes");
}

/// Regression: each attempt to list the children closed the connection, which cost the client its locks.
#[test]
fn an_oversized_child_list_does_not_close_the_connection() {
    let server = start(Settings::new());
    let relay = Arc::new(Relay::default());
    let pause = Duration::from_millis(100);
    let client = relay
        .connect(&server)
        .with_retry_policy(RetryPolicy::default().backoff(pause, pause));

    block_on(client.ensure(&format!("/c/{LISTED_NAME}"), CreateMode::Persistent)).unwrap();
    let cache = wait_on(Cache::start(&client, "/c", Depth::One)).unwrap();

    relay.has_oversized_lists.store(true, Ordering::SeqCst);
    let error = wait_on(Cache::start(&client, "/c", Depth::One)).unwrap_err();
    let cause = "/c: the reply exceeds the client's limit of 64 MiB";
    assert!(error.to_string().starts_with(cause), "{error}");

    // An unreadable znode causes a full read.
    client.set_default_acl(vec![Acl::new(perms::WRITE, "world", "anyone")]);
    create(&client, "/c/secret", CreateMode::Persistent).unwrap();
    assert_eq!(wait_on(cache.sync()), Err(error.clone()));
    assert_eq!(wait_on(cache.changed()).map(drop), Err(error));

    relay.has_oversized_lists.store(false, Ordering::SeqCst);
    until("the cache has recovered", || wait_on(cache.sync()).is_ok());
    assert_eq!(cache.snapshot().check_access(), denied("/c/secret"));
    assert_eq!(relay.connections.load(Ordering::SeqCst), 1);
}

/// Regression: both recipes failed with "the reply cannot be decoded".
#[test]
fn caches_and_queues_work_on_a_server_that_rejects_persistent_watches() {
    let mut server = start(Settings::new());
    let relay = Arc::new(Relay::default());
    let client = relay.connect(&server);
    create(&client, "/c", CreateMode::Persistent).unwrap();
    let earlier = wait_on(Cache::start(&client, "/c", Depth::All)).unwrap();

    relay.rejects_add_watch.store(true, Ordering::SeqCst);
    server.kill();
    server.restart();
    wait_on(earlier.sync()).unwrap();

    let later = wait_on(Cache::start(&client, "/c", Depth::All)).unwrap();
    create(&client, "/c/a", CreateMode::Persistent).unwrap();
    assert_eq!(next_changes(&earlier), ["+a"]);
    assert_eq!(next_changes(&later), ["+a"]);

    // The cache now relies on one-time watches. The server withholds the event for an unreadable znode, but the watch
    // is used up nevertheless. `sync` must still find the new value.
    deny_reading(&client, "/c/a");
    block_on(client.set_data("/c/a", b"hidden", None)).unwrap();
    allow_reading(&client, "/c/a");
    wait_on(later.sync()).unwrap();
    assert_eq!(later.get("a").unwrap().data, b"hidden");

    let mut queue = Queue::new(&client, "/queue", "");
    let priority = 0;
    block_on(queue.push(&[b""], priority)).unwrap();
    assert!(wait_on(queue.take(None)).unwrap().is_some());
}

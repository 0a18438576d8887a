//! Elections, registrations and waits that recover by themselves.

use std::fs;
use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::pin::Pin;
use std::thread;
use std::time::Duration;

use client::{Acl, Client, ClientError, Code, CreateMode, RetryPolicy, perms};
use futures_lite::future::{block_on, poll_once};
use proto::record::NO_WATCH;
use recipe::barrier::{self, DoubleBarrier};
use recipe::queue::Queue;
use recipe::semaphore::Layout;
use recipe::topic::{Retention, Topic};
use recipe::view::Depth;
use recipe::{Cache, Election, Lock, Mode, Registration, Semaphore, group};
use support::client::Session;
use support::server::{Server, Settings};
use support::wait::{until, value};
use support::wire::{code, frame};

use super::{config, connect, wait_on};
use crate::backups::backup;
use crate::command_line::assertions::assert_contains;
use crate::command_line::frames::read_frame;
use crate::{start, under_test};

/// The position of the error code in a reply, after the xid and the zxid.
const ERROR_CODE_OFFSET: usize = 12;

/// A recipe's wait, without its result.
type Wait<'a> = Pin<Box<dyn Future<Output = Result<(), ClientError>> + 'a>>;

#[test]
fn a_deposed_leader_rejoins_and_all_candidates_report_the_leader() {
    let server = start(Settings::new());
    let config = config(&server.connect_string()).session_timeout(Duration::from_secs(30));
    let client = block_on(Client::connect(config)).unwrap();
    let leader = |election: &Election| election.leader().map(|leader| leader.owner).unwrap_or_default();
    let incumbent = Election::join(&client, "/e", "one").unwrap();
    let first_term = wait_on(incumbent.elected()).unwrap();
    assert_eq!(leader(&incumbent), "one");

    let challenger = Election::join(&client, "/e", "two").unwrap();
    let reported = wait_on(challenger.leader_changed(None)).unwrap();
    assert_eq!(reported.expect("there is a leader").owner, "one");
    assert!(incumbent.is_leader());
    assert!(!challenger.is_leader());

    block_on(client.remove(first_term.znode())).unwrap();
    wait_on(first_term.lost());
    assert_ne!(leader(&incumbent), "one");

    let second_term = wait_on(challenger.elected()).unwrap();
    until("the old leader knows the new one", || leader(&incumbent) == "two");

    drop(challenger);
    let third_term = wait_on(incumbent.elected()).unwrap();
    assert!(!first_term.is_held());
    assert!(!second_term.is_held());
    assert!(third_term.token() > second_term.token());

    block_on(client.close());
    assert!(wait_on(incumbent.elected()).is_err());
}

#[test]
fn a_registration_lasts_until_it_is_dropped_and_spares_its_successor() {
    let server = start(Settings::new());
    let client = connect(&server);
    let other = connect(&server);
    let register = |client| wait_on(Registration::start(client, "/s/one", b"")).unwrap();
    let owner = || {
        block_on(other.exists("/s/one", NO_WATCH))
            .unwrap()
            .map(|stat| stat.ephemeral_owner)
    };

    let registration = register(&client);
    block_on(other.remove("/s/one")).unwrap();
    until("it is registered again", || owner() == client.session());
    drop(registration);
    until("it has ended", || owner().is_none());

    // A registration that another session has replaced must not remove its successor.
    let old = register(&client);
    let new = register(&other);
    let before = block_on(other.exists("/s/one", NO_WATCH));
    wait_on(old.deregister());
    assert_eq!(block_on(other.exists("/s/one", NO_WATCH)), before);

    // The same holds if the successor has the same session.
    let updated = wait_on(Registration::start(&other, "/s/one", b"updated")).unwrap();
    wait_on(new.deregister());
    assert_eq!(
        block_on(other.get("/s/one", NO_WATCH)).unwrap().unwrap().data,
        b"updated"
    );

    wait_on(updated.deregister());
    assert_eq!(owner(), None);
}

/// Regression: the client presented its old zxid, which the server refused forever. A former leader also ignored every
/// leader with a lower token than its own.
#[test]
fn recipes_continue_on_a_server_that_was_set_up_again() {
    let mut server = start(Settings::new());
    let config = config(&server.connect_string()).session_timeout(Duration::from_secs(6));
    let client = block_on(Client::connect(config)).unwrap();

    // Advance the zxid beyond any that the new server will reach.
    for _ in 0..200 {
        wait_on(client.set_data("/", b"", None)).unwrap();
    }

    wait_on(client.ensure("/c/old", CreateMode::Persistent)).unwrap();
    let cache = wait_on(Cache::start(&client, "/c", Depth::All)).unwrap();
    let _registration = wait_on(Registration::start(&client, "/c/member", b"")).unwrap();
    let election = Election::join(&client, "/e", "old").unwrap();
    let term = wait_on(election.elected()).unwrap();

    let mut topic = Topic::new(&client, "/topic", Retention::default());
    wait_on(topic.publish(b"old")).unwrap();
    let next_offset = 1;
    let mut message = Box::pin(topic.read(next_offset, None));

    // Each round lets the reader complete one request. After these rounds, it only waits for the next message.
    for _ in 0..10 {
        assert!(block_on(poll_once(&mut message)).is_none());
        wait_on(client.sync("/")).unwrap();
    }

    // Set the server up again, without any data.
    server.kill();
    fs::remove_dir_all(server.data_dir()).unwrap();
    fs::create_dir(server.data_dir()).unwrap();
    server.restart();

    let rival = Election::join(&connect(&server), "/e", "new").unwrap();
    wait_on(term.lost());

    let error = wait_on(message).unwrap_err();
    assert_contains(&error.to_string(), "has gone back from offset 1 to 0");
    until("the cache has the new tree", || {
        cache.get("old").is_none() && cache.get("member").is_some()
    });
    until("both candidates know the leader", || {
        rival.leader().is_some() && election.leader() == rival.leader()
    });
}

/// Regression: the readers skipped the new messages before their offset, without an error.
#[test]
fn readers_notice_a_restored_topic_that_has_reached_their_offset_again() {
    let (mut server, admin) = backup::start(&under_test());
    let backups = server.directory().join("backups");
    let topic = |client: &Client| Topic::new(client, "/topic", Retention::default());
    let publish = |server: &Server, messages: &[&str]| {
        let mut publisher = topic(&connect(server));
        for message in messages {
            wait_on(publisher.publish(message.as_bytes())).unwrap();
        }
    };
    let read = |reader: &Topic, offset| wait_on(reader.read(offset, None)).map(|message| message.unwrap().data);

    let client = connect(&server);
    publish(&server, &["kept"]);
    backup::backup(admin, &backups).expect_success("a backup");
    publish(&server, &["lost 1", "lost 2"]);

    let [unaffected, delivered, waiting, ahead] = [(); 4].map(|()| topic(&client));
    assert_eq!(read(&unaffected, 0).unwrap(), b"kept");
    assert_eq!(read(&delivered, 1).unwrap(), b"lost 1");
    assert_eq!(read(&ahead, 2).unwrap(), b"lost 2");
    assert_eq!(wait_on(waiting.read(3, Some(client.now()))), Ok(None));

    backup::restore(&mut server, &backups, "newest");
    let error = wait_on(ahead.read(3, Some(client.now().plus(1_000)))).unwrap_err();
    assert_contains(&error.to_string(), "has gone back from offset 3 to 1");

    publish(&server, &["new 1", "new 2", "new 3"]);
    assert_eq!(read(&unaffected, 1).unwrap(), b"new 1");
    assert_contains(
        &read(&delivered, 2).unwrap_err().to_string(),
        "offset 1 has been replaced",
    );
    assert_contains(
        &read(&waiting, 3).unwrap_err().to_string(),
        "offset 2 has been replaced",
    );

    // A reader can start again, and a message that retention has deleted is no sign of a restore.
    assert_eq!(read(&delivered, 0).unwrap(), b"kept");
    wait_on(client.remove("/topic/messages/msg-0000000000")).unwrap();
    assert_eq!(read(&delivered, 1).unwrap(), b"new 1");
}

/// Regression: all these waits ended with `Unreachable`.
#[test]
fn waits_without_a_deadline_outlast_the_connect_timeout() {
    let mut server = start(Settings::new());
    let config = || config(&server.connect_string()).connect_timeout(Duration::from_millis(500));
    // On a busy host, the short timeout can also end an attempt to connect to the running server.
    let client = &value("a connection", || block_on(Client::connect(config())).ok());
    let other = connect(&server);
    let topic = |client: &Client| Topic::new(client, "/topic", Retention::default());

    // The queue and the topic each get an entry, so that every wait below can end once the server is back.
    let priority = 0;
    block_on(Queue::new(&other, "/queue", "").push(&[b""], priority)).unwrap();
    block_on(topic(&other).publish(b"")).unwrap();

    server.kill();
    until("the connect timeout", || {
        matches!(block_on(client.connected()), Err(ClientError::Unreachable { .. }))
    });

    let lock = Lock::new(client, "/lock", Mode::Exclusive, "");
    assert!(wait_on(lock.try_lock_for(Duration::ZERO)).is_err());

    let semaphore = || Semaphore::new(client, "/semaphore", 1, Layout::Kazoo, "");
    let mut waits: [Wait<'_>; 8] = [
        Box::pin(async { lock.lock().await.map(drop) }),
        Box::pin(async { semaphore().lock().await.map(drop) }),
        Box::pin(async { barrier::wait(client, "/barrier", None).await.map(drop) }),
        Box::pin(async { DoubleBarrier::new(client, "/double", 1, "").enter(None).await.map(drop) }),
        Box::pin(async { Queue::new(client, "/queue", "").take(None).await.map(drop) }),
        Box::pin(async { topic(client).read(0, None).await.map(drop) }),
        Box::pin(async { topic(client).subscribe("name", None).await.map(drop) }),
        Box::pin(async { Cache::start(client, "/", Depth::One).await.map(drop) }),
    ];

    let mut registered = Box::pin(group::keep_registered(client, "/member", b"", |_| {}));
    assert_eq!(block_on(poll_once(&mut registered)), None);
    for (index, wait) in waits.iter_mut().enumerate() {
        assert_eq!(block_on(poll_once(wait)), None, "wait {index}");
    }

    server.restart();
    for (index, wait) in waits.into_iter().enumerate() {
        assert_eq!(wait_on(wait), Ok(()), "wait {index}");
    }

    let mut session = Session::open(server.address());
    until("it is registered", || {
        let is_running = block_on(poll_once(&mut registered)).is_none();
        is_running && session.exists("/member", NO_WATCH).is_ok()
    });
}

#[test]
fn background_recipes_end_with_the_cause_when_the_retry_policy_gives_up() {
    let mut server = start(Settings::new());
    let client = connect(&server).with_retry_policy(RetryPolicy::default().give_up_after(Duration::from_millis(100)));
    let cache = wait_on(Cache::start(&client, "/c", Depth::All)).unwrap();
    let registration = wait_on(Registration::start(&client, "/member", b"")).unwrap();
    let election = Election::join(&client, "/e", "one").unwrap();
    let term = wait_on(election.elected()).unwrap();

    server.kill();
    wait_on(term.lost());
    for error in [
        wait_on(cache.changed()).unwrap_err(),
        wait_on(registration.failed()),
        wait_on(election.elected()).unwrap_err(),
    ] {
        assert!(matches!(error, ClientError::Unreachable { .. }), "{error}");
    }
}

/// Starts a relay for one connection, and returns its address. The relay replaces the error NOAUTH with THROTTLEDOP.
fn throttling_relay(upstream: SocketAddr) -> String {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free");
    let address = listener.local_addr().expect("the listener is bound").to_string();
    thread::spawn(move || -> io::Result<()> {
        let (mut client, _) = listener.accept()?;
        let mut server = TcpStream::connect(upstream)?;
        let mut from_client = client.try_clone()?;
        let mut to_server = server.try_clone()?;
        thread::spawn(move || io::copy(&mut from_client, &mut to_server));

        loop {
            let mut reply = read_frame(&mut server)?;
            let error_code = &mut reply[ERROR_CODE_OFFSET..];
            if *error_code == code::NO_AUTH.to_be_bytes() {
                error_code.copy_from_slice(&Code::ThrottledOp.to_i32().to_be_bytes());
            }
            client.write_all(&frame(&reply))?;
        }
    });
    address
}

/// Regression: the znodes stayed for as long as the session, and blocked every contender.
#[test]
fn a_release_that_the_server_throttles_is_repeated() {
    let server = start(Settings::new());
    let address = throttling_relay(server.address());
    let client = block_on(Client::connect(config(&address))).unwrap();
    let other = connect(&server);

    let allow = |perms| block_on(other.set_acl("/lock", &[Acl::new(perms, "world", "anyone")], None)).unwrap();
    let lock = Lock::new(&client, "/lock", Mode::Exclusive, "");
    let guard = wait_on(lock.lock()).unwrap();

    // The server refuses the delete, and the relay reports that as throttling. Once deletes are allowed again, the
    // client's retry must free the lock.
    allow(perms::ALL & !perms::DELETE);
    wait_on(guard.release()).unwrap();
    allow(perms::ALL);
    drop(wait_on(lock.lock()).unwrap());
}

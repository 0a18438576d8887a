//! A recipe repeats a write that was lost with its connection, but only while that is safe, and not forever.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use client::{Client, ClientError, CreateMode};
use proto::record::NO_WATCH;
use recipe::barrier::{self, DoubleBarrier};
use recipe::counter::Counter;
use recipe::queue::{PRIORITY, Queue};
use recipe::semaphore::Layout;
use recipe::topic::{Retention, Topic};
use recipe::{Lock, Mode, Registration, Semaphore, sequence, stripes};
use support::server::{Server, Settings};
use support::wire::opcode;

use super::queues::{CLAIM, ENTRY, is_delete};
use super::{config, connect, create, wait_on};
use crate::command_line::frames::opcode_of;
use crate::command_line::interceptor::{Reply, start_proxy_for, start_proxy_with};
use crate::start;

/// The documented number of attempts.
const ATTEMPTS_MAX: usize = 20;
/// The znode of each case, below its own chroot.
const PATH: &str = "/recipe";
const OWNER: &str = "test";

/// The name of a case, the opcode of the write that is lost, and the operation that sends it.
type Case = (&'static str, i32, fn(&Client) -> Option<ClientError>);

const CASES: [Case; 10] = [
    ("parents", opcode::CREATE2, |client| {
        wait_on(barrier::close(client, "/a/b")).err()
    }),
    ("lock", opcode::MULTI, |client| {
        let lock = Lock::new(client, PATH, Mode::Exclusive, OWNER);
        wait_on(lock.acquire(None)).err()
    }),
    ("arrival", opcode::MULTI, enter_barrier),
    ("ready", opcode::CREATE2, enter_barrier),
    ("counter", opcode::MULTI, |client| {
        let mut counter = Counter::new(client, "/counter", None);
        wait_on(counter.change(|value| Some(value + 1))).err()
    }),
    ("claim", opcode::CREATE2, |client| {
        wait_on(Queue::new(client, "/queue", OWNER).take(None)).err()
    }),
    ("stripes", opcode::CREATE2, |client| {
        wait_on(stripes::stripe(client, "/stripes", 2, "key")).err()
    }),
    ("semaphore", opcode::SET_DATA, |client| {
        let semaphore = Semaphore::new(client, PATH, 2, Layout::Kazoo, OWNER);
        wait_on(semaphore.acquire(None)).err()
    }),
    ("sequence", opcode::MULTI, |client| {
        wait_on(sequence::advance(client, PATH, 1)).err()
    }),
    ("subscription", opcode::SET_DATA, |client| {
        let topic = Topic::new(client, PATH, Retention::default());
        let subscription = wait_on(topic.subscribe(OWNER, None)).expect("the server runs");
        wait_on(subscription.expect("there is no deadline").confirm(1)).err()
    }),
];

fn enter_barrier(client: &Client) -> Option<ClientError> {
    wait_on(DoubleBarrier::new(client, PATH, 1, OWNER).enter(None)).err()
}

/// Returns a client with the chroot `name`, which has an empty znode and a queue with one item. Its connection breaks
/// at each wanted request, [`ATTEMPTS_MAX`] times. The counter has the number of those requests.
fn connect_lossy(
    server: &Server,
    name: &str,
    is_wanted: impl Fn(&[u8]) -> bool + Send + Sync + 'static,
) -> (Client, Arc<AtomicUsize>) {
    let direct = connect(server);
    let mut queue = Queue::new(&direct, &format!("/{name}/queue"), OWNER);
    wait_on(queue.push(&[b"item"], PRIORITY)).expect("the queue has room");
    create(&direct, &format!("/{name}{PATH}"), CreateMode::Persistent).expect("the name is free");

    let sent = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&sent);
    let address = start_proxy_with(server.address(), move |request| {
        if is_wanted(request) && counter.fetch_add(1, Ordering::SeqCst) < ATTEMPTS_MAX {
            Reply::LoseWithRequest
        } else {
            Reply::Deliver
        }
    });
    let client = wait_on(Client::connect(config(&format!("{address}/{name}")))).expect("the server runs");
    (client, sent)
}

fn assert_gives_up(server: &Server, (name, op, run): Case) {
    let (client, sent) = connect_lossy(server, name, move |request| opcode_of(request) == op);
    assert_eq!(run(&client), Some(ClientError::ConnectionLoss), "{name}");
    assert_eq!(sent.load(Ordering::SeqCst), ATTEMPTS_MAX, "{name}");
}

/// Regression: if a write broke every connection, the recipes sent it again without a pause or an end.
#[test]
fn each_recipe_gives_up_after_the_last_attempt() {
    let server = &start(Settings::new());
    // The cases spend most of their time in pauses.
    thread::scope(|scope| {
        for case in CASES {
            scope.spawn(move || assert_gives_up(server, case));
        }
    });
}

#[test]
fn done_puts_the_item_back_after_the_last_attempt() {
    let server = start(Settings::new());
    let (client, _) = connect_lossy(&server, "done", is_delete);
    let mut queue = Queue::new(&client, "/queue", OWNER);
    let item = wait_on(queue.take(None)).unwrap().unwrap();

    assert_eq!(wait_on(item.done()), Err(ClientError::ConnectionLoss));
    let again = wait_on(queue.take(None)).unwrap().unwrap();
    assert_eq!(wait_on(again.done()), Ok(true));
}

#[test]
fn done_reads_the_outcome_of_the_last_attempt() {
    let server = start(Settings::new());
    let direct = connect(&server);
    let sent = AtomicUsize::new(0);
    let address = start_proxy_with(server.address(), move |request| {
        if !is_delete(request) {
            return Reply::Deliver;
        }
        if sent.fetch_add(1, Ordering::SeqCst) + 1 == ATTEMPTS_MAX {
            // Apply the request here. If it were forwarded, it would race with the client's next connection.
            wait_on(direct.remove(CLAIM)).unwrap();
            wait_on(direct.remove(ENTRY)).unwrap();
        }
        Reply::LoseWithRequest
    });
    let client = wait_on(Client::connect(config(&address))).unwrap();
    let mut queue = Queue::new(&client, "/queue", OWNER);
    wait_on(queue.push(&[b"item"], PRIORITY)).unwrap();
    let item = wait_on(queue.take(None)).unwrap().unwrap();

    assert_eq!(wait_on(item.done()), Ok(true));
}

#[test]
fn put_back_continues_in_the_background_after_the_last_attempt() {
    static HAS_RETURNED: AtomicBool = AtomicBool::new(false);
    let server = start(Settings::new());
    let address = start_proxy_with(server.address(), |request| {
        if is_delete(request) && !HAS_RETURNED.load(Ordering::SeqCst) {
            Reply::LoseWithRequest
        } else {
            Reply::Deliver
        }
    });
    let client = wait_on(Client::connect(config(&address))).unwrap();
    let mut queue = Queue::new(&client, "/queue", OWNER);
    wait_on(queue.push(&[b"item"], PRIORITY)).unwrap();
    let item = wait_on(queue.take(None)).unwrap().unwrap();

    wait_on(item.put_back());
    HAS_RETURNED.store(true, Ordering::SeqCst);
    assert_eq!(wait_on(queue.take(None)).unwrap().unwrap().data, b"item");
}

#[test]
fn a_registration_repeats_no_delete_against_its_successor() {
    let server = start(Settings::new());
    let successor = connect(&server);
    let replacer = successor.clone();
    let address = start_proxy_for(server.address(), is_delete, move || {
        wait_on(replacer.remove(PATH)).unwrap();
        create(&replacer, PATH, CreateMode::Ephemeral).unwrap();
        Reply::LoseWithRequest
    });
    let client = wait_on(Client::connect(config(&address))).unwrap();
    let registration = wait_on(Registration::start(&client, PATH, b"")).unwrap();

    wait_on(registration.deregister());
    let znode = wait_on(successor.exists(PATH, NO_WATCH)).unwrap();
    assert_eq!(znode.map(|stat| stat.ephemeral_owner), successor.session());
}

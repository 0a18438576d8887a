//! The cost of an event does not depend on how many locks a client holds, or on how many consumers wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use client::survey::ServerStats;
use client::{Client, CreateMode};
use futures_lite::future::block_on;
use proto::record::SET_WATCH;
use recipe::queue::{PRIORITY, Queue};
use recipe::{Lock, LockGuard, Mode};
use support::client::Session;
use support::four_letter::{ask, metric};
use support::server::{Server, Settings};
use support::wait::until;
use support::wire::{ANY_VERSION, opcode};

use super::{config, connect, create, wait_on};
use crate::command_line::frames::opcode_of;
use crate::command_line::interceptor::{Reply, start_proxy_with};
use crate::start;

const LOCKS: usize = 100;
/// The znodes of one lock.
const ZNODES_PER_LOCK: usize = 3;

/// A client that holds [`LOCKS`] locks, and counts some of its requests.
struct Holder {
    client: Client,
    guards: Vec<LockGuard>,
    requests: Arc<AtomicUsize>,
}

impl Holder {
    fn start(server: &Server, timeout: Duration, is_counted: fn(&[u8]) -> bool) -> Holder {
        let requests = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&requests);
        let address = start_proxy_with(server.address(), move |request| {
            counter.fetch_add(is_counted(request).into(), Ordering::SeqCst);
            Reply::Deliver
        });
        let client = block_on(Client::connect(config(&address).session_timeout(timeout))).expect("the server runs");
        let lock = |index| block_on(Lock::new(&client, &format!("/{index}"), Mode::Exclusive, "test").lock());
        let guards = (0..LOCKS).map(|index| lock(index).expect("it is free")).collect();
        Holder {
            client,
            guards,
            requests,
        }
    }

    fn requests(&self) -> usize {
        self.requests.load(Ordering::SeqCst)
    }
}

/// Regression: each guard read its znodes again after any watch event.
#[test]
fn an_event_concerns_only_the_guard_of_its_znode() {
    let server = start(Settings::new());
    let is_watching = |request: &[u8]| opcode_of(request) == opcode::EXISTS && request.ends_with(&[1]);
    let holder = Holder::start(&server, super::LIMIT, is_watching);
    until("all guards watch", || holder.requests() == LOCKS * ZNODES_PER_LOCK);

    block_on(holder.client.exists("/unrelated", SET_WATCH)).unwrap();
    create(&holder.client, "/unrelated", CreateMode::Persistent).unwrap();
    let mut other = Session::open(server.address());
    other.delete(holder.guards[7].znode(), ANY_VERSION).unwrap();
    wait_on(holder.guards[7].lost());

    // One read has set the unrelated watch, and one has found the deletion.
    assert_eq!(holder.requests(), LOCKS * ZNODES_PER_LOCK + 2);
    assert_eq!(holder.guards.iter().filter(|guard| !guard.is_held()).count(), 1);
}

/// Regression: each guard sent its own probes.
#[test]
fn all_guards_share_the_probes() {
    const TIMEOUT: Duration = Duration::from_secs(32);
    const PROBE_INTERVAL_MS: i64 = 1_000;
    let server = start(Settings::new());
    let holder = Holder::start(&server, TIMEOUT, |request| opcode_of(request) == opcode::SYNC);

    let began = holder.client.now().to_i64();
    let before = holder.requests();
    until("two probes", || holder.requests() >= before + 2);
    let probes = (holder.requests() - before) as i64;
    let intervals = (holder.client.now().to_i64() - began) / PROBE_INTERVAL_MS;
    // One probe may have been on its way at the start.
    assert!(probes <= intervals + 2, "{probes} probes in {intervals} intervals");
}

/// Starts a consumer that finishes items until its client is closed, and counts them.
fn consume(client: &Client, done: &Arc<AtomicUsize>) {
    let mut queue = Queue::new(client, "/queue", "test");
    let done = Arc::clone(done);
    thread::spawn(move || {
        while let Ok(Some(item)) = block_on(queue.take(None)) {
            done.fetch_add((block_on(item.done()) == Ok(true)).into(), Ordering::SeqCst);
        }
    });
}

fn last_zxid(server: &Server) -> u64 {
    let summary = ask(server.address(), "srvr").expect("the server runs");
    ServerStats::read(&summary, "", "").zxid
}

/// Regression: all waiting consumers tried to claim each item.
#[test]
fn waiting_consumers_stop_racing_for_each_item() {
    const CONSUMERS: usize = 30;
    const TRANSACTIONS_MAX: u64 = 5;
    const ITEMS_IN_A_ROW: usize = 10;
    let server = start(Settings::new());
    let client = connect(&server);
    let done = Arc::default();
    for _ in 0..CONSUMERS {
        consume(&client, &done);
    }
    let mut queue = Queue::new(&client, "/queue", "test");

    // On a busy host, it takes more races until the consumers are far enough apart.
    let mut pushed = 0;
    let mut cheap_items = 0;
    until("an item takes few transactions", || {
        let before = last_zxid(&server);
        block_on(queue.push(&[b"item"], PRIORITY)).unwrap();
        pushed += 1;
        until("the item is done", || done.load(Ordering::SeqCst) == pushed);
        let is_cheap = last_zxid(&server) - before <= TRANSACTIONS_MAX;
        cheap_items = if is_cheap { cheap_items + 1 } else { 0 };
        cheap_items == ITEMS_IN_A_ROW
    });
    block_on(client.close());
}

/// Regression: after a lost race, each consumer tried the next entry, so that all of them raced for each item of a burst.
#[test]
fn a_consumer_looks_again_after_two_lost_races() {
    const CONSUMERS: usize = 50;
    const ITEMS: usize = 200;
    /// Each consumer may try to create the queue's own znodes.
    const SET_UP_MAX: usize = 10 * CONSUMERS;
    let server = start(Settings::new());
    let client = connect(&server);
    let done = Arc::default();
    for _ in 0..CONSUMERS {
        consume(&client, &done);
    }

    let before = last_zxid(&server);
    let mut queue = Queue::new(&client, "/queue", "test");
    block_on(queue.push(&[&b"item"[..]; ITEMS], PRIORITY)).unwrap();
    until("all items are done", || done.load(Ordering::SeqCst) == ITEMS);
    let transactions = (last_zxid(&server) - before) as usize;
    let listings = metric(server.address(), "zk_op_count_get_children") as usize;
    // An item's claim and its removal are two transactions.
    assert!(
        transactions <= 2 * ITEMS + 2 * listings + SET_UP_MAX,
        "{transactions} transactions, {listings} listings"
    );
    block_on(client.close());
}

//! Several sessions write while the server is killed at random times and restarted on its data.
//!
//! In each round, every writer sends batches until the kill closes its connection. The server restarts, every session
//! reconnects, and the data is checked.
//!
//! Invariant: no acknowledged write is lost, no deleted znode returns, no multi is partly applied, no sequence number
//! is assigned twice, and sessions keep their ephemerals.
//!
//! SIGKILL leaves the page cache intact, so this does not test power loss. `power_cuts` does.
//!
//! `RINGKEEPER_ROUNDS` (default 5) and `RINGKEEPER_SEED` (default 1) set the number of rounds and the seed.

mod held_write;
mod power_cuts;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use support::client::{Reply, Session};
use support::driver::Driver;
use support::on_each_driver;
use support::random::Random;
use support::server::Settings;
use support::wire::create_mode::{EPHEMERAL, PERSISTENT, PERSISTENT_SEQUENTIAL};
use support::wire::{self, ANY_VERSION, Reader, code, opcode, record};

use crate::{number, start};

const WRITERS: usize = 4;
/// The most requests that a writer sends before it waits for the replies.
const BATCH_MAX: usize = 8;
/// The longest time from the start of a round to the kill.
const KILL_AFTER_MAX_MS: usize = 400;
/// The share of rounds in which the server is killed again while it recovers.
const SECOND_KILL_PERCENT: usize = 30;
/// The longest time from the restart to that second kill.
const SECOND_KILL_AFTER_MAX_MS: usize = 150;

/// One request of a batch, kept in order to interpret its reply.
#[derive(Clone, Debug)]
enum Request {
    /// Creates a sequential znode with this value.
    Sequential(String),
    /// Deletes this znode.
    Delete(String),
    /// Sets the counter to this number.
    Counter(u64),
    /// Sets both znodes of the pair to this number, in one multi.
    Pair(u64),
}

/// The bounds on the number in a znode that a writer sets to ever higher numbers.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    acknowledged: u64,
    sent: u64,
}

impl Bounds {
    fn exactly(number: u64) -> Self {
        Self {
            acknowledged: number,
            sent: number,
        }
    }

    fn contains(self, number: u64) -> bool {
        (self.acknowledged..=self.sent).contains(&number)
    }
}

/// A writing session, and what it knows to be durable.
struct WriterSession {
    index: usize,
    session: Session,
    random: Random,
    next_number: u64,
    /// The path and value of each znode whose create was acknowledged and for which no delete was sent.
    live_nodes: BTreeMap<String, String>,
    /// The paths whose delete was acknowledged.
    deleted: BTreeSet<String>,
    /// The paths whose delete was sent but not answered.
    unanswered_deletes: BTreeSet<String>,
    /// The values of unanswered creates.
    unanswered_creates: BTreeSet<String>,
    counter: Bounds,
    pair: Bounds,
}

impl WriterSession {
    fn new(index: usize, mut session: Session, seed: u64) -> Self {
        for name in ["counter", "left", "right"] {
            session
                .create(&format!("/{name}{index}"), b"0", PERSISTENT)
                .expect("a fresh server");
        }
        session
            .create(&format!("/ephemeral{index}"), b"", EPHEMERAL)
            .expect("a fresh server");
        Self {
            index,
            session,
            random: Random::new(seed ^ index as u64),
            next_number: 1,
            live_nodes: BTreeMap::new(),
            deleted: BTreeSet::new(),
            unanswered_deletes: BTreeSet::new(),
            unanswered_creates: BTreeSet::new(),
            counter: Bounds::exactly(0),
            pair: Bounds::exactly(0),
        }
    }

    /// Writes until the connection ends.
    fn write(&mut self) {
        loop {
            let count = 1 + self.random.below(BATCH_MAX);
            let mut batch = Vec::new();
            for _ in 0..count {
                batch.push(self.send());
            }

            for (index, request) in batch.iter().enumerate() {
                let Ok(reply) = self.session.receive_reply() else {
                    for unanswered in &batch[index..] {
                        self.on_unanswered(unanswered);
                    }
                    return;
                };
                self.on_reply(request, &reply);
            }
        }
    }

    /// Sends a random write.
    fn send(&mut self) -> Request {
        let number = self.next_number;
        self.next_number += 1;
        // The four kinds are equally likely. A create replaces a delete if there is nothing to delete.
        match self.random.below(4) {
            0 if !self.live_nodes.is_empty() => self.send_delete(),
            1 => self.send_counter(number),
            2 => self.send_pair(number),
            _ => self.send_sequential(number),
        }
    }

    fn send_delete(&mut self) -> Request {
        let index = self.random.below(self.live_nodes.len());
        let path = self.live_nodes.keys().nth(index).expect("it is in range").clone();
        // From now on the znode may be gone.
        self.live_nodes.remove(&path);
        self.session.send(opcode::DELETE, &record::delete(&path, ANY_VERSION));
        Request::Delete(path)
    }

    fn send_counter(&mut self, number: u64) -> Request {
        self.counter.sent = number;
        let request = self.set_request("counter", number);
        self.session.send(opcode::SET_DATA, &request);
        Request::Counter(number)
    }

    fn send_pair(&mut self, number: u64) -> Request {
        self.pair.sent = number;
        let request = wire::multi([
            (opcode::SET_DATA, self.set_request("left", number)),
            (opcode::SET_DATA, self.set_request("right", number)),
        ]);
        self.session.send(opcode::MULTI, &request);
        Request::Pair(number)
    }

    fn send_sequential(&mut self, number: u64) -> Request {
        let value = format!("{}:{number}", self.index);
        let request = record::create("/numbers/n-", value.as_bytes(), PERSISTENT_SEQUENTIAL);
        self.session.send(opcode::CREATE, &request);
        Request::Sequential(value)
    }

    /// Encodes a request that sets this writer's znode `name` to `number`.
    fn set_request(&self, name: &str, number: u64) -> Vec<u8> {
        let path = format!("/{name}{}", self.index);
        record::set_data(&path, number.to_string().as_bytes(), ANY_VERSION)
    }

    /// Reads the number in this writer's znode `name`.
    fn read_number(&mut self, name: &str) -> u64 {
        let path = format!("/{name}{}", self.index);
        let (data, _) = self.session.get(&path, false).expect("made before the first kill");
        let text = String::from_utf8(data.unwrap_or_default()).expect("text was written");
        text.parse().expect("a number was written")
    }

    fn on_reply(&mut self, request: &Request, reply: &Reply) {
        assert_eq!(reply.err, code::OK, "{request:?} was refused");
        match request {
            Request::Sequential(value) => {
                let path = Reader::new(&reply.body).string().expect("a CreateResponse");
                assert!(!self.deleted.contains(&path), "{path} was assigned a second time");
                let before = self.live_nodes.insert(path.clone(), value.clone());
                assert_eq!(before, None, "{path} was assigned twice");
            }
            Request::Delete(path) => {
                self.deleted.insert(path.clone());
            }
            Request::Counter(number) => self.counter.acknowledged = *number,
            Request::Pair(number) => self.pair.acknowledged = *number,
        }
    }

    /// Records a request whose connection ended before the reply. It may or may not have taken effect.
    fn on_unanswered(&mut self, request: &Request) {
        match request {
            Request::Sequential(value) => {
                self.unanswered_creates.insert(value.clone());
            }
            Request::Delete(path) => {
                self.unanswered_deletes.insert(path.clone());
            }
            Request::Counter(_) | Request::Pair(_) => {}
        }
    }

    /// Resumes the session on the restarted server.
    fn resume(&mut self, address: SocketAddr, round: u64) {
        let resumed = self
            .session
            .reattach(address)
            .expect("the restarted server accepts the session");
        assert_eq!(
            resumed.id(),
            self.session.id(),
            "round {round}: the session of writer {}",
            self.index
        );
        self.session = resumed;
    }

    /// Compares what the server has with what this writer knows.
    fn check(&mut self) {
        let counter = self.read_number("counter");
        assert!(
            self.counter.contains(counter),
            "counter {counter}, known {:?}",
            self.counter
        );

        let left = self.read_number("left");
        let right = self.read_number("right");
        assert_eq!(left, right, "a multi is torn");
        assert!(self.pair.contains(left), "pair {left}, known {:?}", self.pair);

        let index = self.index;
        let ephemeral = self.session.exists(&format!("/ephemeral{index}"), false);
        let owner = ephemeral.map(|stat| stat.ephemeral_owner);
        assert_eq!(owner, Ok(self.session.id()), "the ephemeral of writer {index}");

        // All earlier writes are now decided, so the values just read are the new baseline.
        self.counter = Bounds::exactly(counter);
        self.pair = Bounds::exactly(left);
    }
}

/// Returns the path and value of each sequential znode on the server.
fn read_sequential_nodes(session: &mut Session) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    for name in session.children("/numbers", false).expect("made before the first kill") {
        let path = format!("/numbers/{name}");
        let (data, _) = session.get(&path, false).expect("no writer is deleting now");
        let value = String::from_utf8(data.unwrap_or_default()).expect("text was written");
        found.insert(path, value);
    }

    found
}

/// Compares the server's sequential znodes with what all writers know, and settles their unanswered requests.
fn check_sequential_nodes(session: &mut Session, writers: &mut [WriterSession]) {
    let found = read_sequential_nodes(session);

    // The paths that may exist, because a writer has created them and no delete was acknowledged.
    let mut explained = BTreeSet::new();
    // The paths that the server has given to any writer.
    let mut assigned = BTreeSet::new();
    for writer in writers {
        for (path, value) in &writer.live_nodes {
            assert_eq!(found.get(path), Some(value), "{path} was acknowledged");
            assert!(assigned.insert(path.clone()), "{path} was assigned to two writers");
            explained.insert(path.clone());
        }
        for path in &writer.deleted {
            assert!(!found.contains_key(path), "{path} came back");
            assert!(assigned.insert(path.clone()), "{path} was assigned to two writers");
        }

        explained.extend(writer.unanswered_deletes.iter().cloned());
        // The outcome of each unanswered delete is known now.
        for path in std::mem::take(&mut writer.unanswered_deletes) {
            if let Some(value) = found.get(&path) {
                writer.live_nodes.insert(path, value.clone());
            } else {
                writer.deleted.insert(path);
            }
        }

        // An unanswered create that took effect must survive from now on.
        for (path, value) in &found {
            if writer.unanswered_creates.remove(value) {
                assert!(assigned.insert(path.clone()), "{path} was assigned twice");
                explained.insert(path.clone());
                writer.live_nodes.insert(path.clone(), value.clone());
            }
        }
        writer.unanswered_creates.clear();
    }

    let unexplained: Vec<_> = found.keys().filter(|path| !explained.contains(*path)).collect();
    assert!(unexplained.is_empty(), "no writer created these: {unexplained:?}");
}

on_each_driver!(kills_lose_nothing_that_was_acknowledged);

fn kills_lose_nothing_that_was_acknowledged(driver: Driver) {
    let seed = number("RINGKEEPER_SEED", 1);
    let rounds = number("RINGKEEPER_ROUNDS", 5);
    println!("seed {seed}, {rounds} rounds");
    let mut random = Random::new(seed);

    // Take frequent snapshots, so that recovery reads both snapshots and logs. ZooKeeper needs twice as many writes
    // per snapshot.
    let mut server = start(Settings::new().line("snapCount", 500).driver(driver));
    let mut checker = Session::open(server.address());
    checker.create("/numbers", b"", PERSISTENT).expect("a fresh server");
    let mut writers: Vec<WriterSession> = (0..WRITERS)
        .map(|index| WriterSession::new(index, Session::open(server.address()), seed))
        .collect();

    for round in 0..rounds {
        let pause = Duration::from_millis(random.below(KILL_AFTER_MAX_MS) as u64);
        thread::scope(|scope| {
            for writer in &mut writers {
                scope.spawn(|| writer.write());
            }
            thread::sleep(pause);
            server.kill();
        });

        if random.chance(SECOND_KILL_PERCENT) {
            server.kill_during_start(Duration::from_millis(random.below(SECOND_KILL_AFTER_MAX_MS) as u64));
        }
        server.restart();

        checker = checker
            .reattach(server.address())
            .expect("the checking session is still alive");
        for writer in &mut writers {
            writer.resume(server.address(), round);
            writer.check();
        }

        check_sequential_nodes(&mut checker, &mut writers);
        let kept: usize = writers.iter().map(|writer| writer.live_nodes.len()).sum();
        println!("round {round}: killed after {pause:?}, {kept} sequential nodes kept");
    }
}

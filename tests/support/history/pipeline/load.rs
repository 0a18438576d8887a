//! Clients that pipeline random requests, and whose sessions are closed while requests are in flight.
//!
//! A client opens a session on a random server, sends a few bursts of requests, and ends the session during the last
//! one. It then starts again, as it does if it loses its connection. The servers must accept [`SUPER_DIGEST`].

mod connection;

use std::net::SocketAddr;
use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::{Exchange, Node, Request};
use crate::client::{Handshake, Session};
use crate::ensemble::LIMIT;
use crate::random::Random;
use crate::wire::{Writer, code, opcode};
use connection::Pipeline;

/// The value of `zookeeper.DigestAuthenticationProvider.superDigest` that lets the clients close sessions.
pub const SUPER_DIGEST: &str = "super:lK75jTNcA+U9vtVEw5vB51mj/w4=";
/// The credentials that match [`SUPER_DIGEST`].
const SUPER_LOGIN: &str = "super:secret";
/// The opcode of control requests, and the tag of the one that `cli close-session` sends.
const CONTROL_OP: i32 = 0x524b_0002;
const CLOSE_SESSION_TAG: i32 = 3;

/// The number of client threads.
const CLIENTS: usize = 3;
/// The largest number of bursts before the one that ends the session.
const BURSTS_MAX: usize = 3;
/// The requests of a burst must fit into the socket's buffers, because the client reads nothing while it sends.
const BURST_LEN: usize = 24;
/// The pause after a failed session, and between checks for progress. It does not affect the outcome of a test.
const POLL: Duration = Duration::from_millis(10);

/// How a session is closed.
#[derive(Clone, Copy)]
enum Closer {
    /// By a request in its own pipeline.
    Itself,
    /// By the request of `cli close-session`.
    Operator,
    /// By another connection that resumes it.
    OtherConnection,
}

/// The clients of one test, and what they have recorded.
#[derive(Debug)]
pub struct Load {
    addresses: Vec<SocketAddr>,
    random: Random,
    /// The connections of all runs so far.
    pub exchanges: Vec<Exchange>,
}

impl Load {
    /// Creates the znodes that the clients need, through the first of the servers.
    ///
    /// # Panics
    /// If that server does not serve.
    pub fn new(addresses: &[SocketAddr], seed: u64) -> Self {
        connection::create_nodes(Session::open(addresses[0]));
        Self {
            addresses: addresses.to_vec(),
            random: Random::new(seed),
            exchanges: Vec::new(),
        }
    }

    /// Runs the clients for at least this many sessions.
    ///
    /// # Panics
    /// On timeout.
    pub fn run(&mut self, sessions: usize) {
        self.run_around(sessions / 2, || ());
    }

    /// Runs the clients while `fault` runs, and for at least this many sessions both before and after it.
    ///
    /// # Panics
    /// If `fault` panics, or on timeout.
    pub fn run_around(&mut self, sessions: usize, fault: impl FnOnce()) {
        let is_over = &AtomicBool::new(false);
        let completed = &AtomicUsize::new(0);
        let addresses = &self.addresses;
        thread::scope(|scope| {
            let mut threads = Vec::new();
            for _ in 0..CLIENTS {
                let client = Client {
                    addresses,
                    random: Random::new(self.random.bits()),
                    exchanges: Vec::new(),
                };
                threads.push(scope.spawn(move || client.run(is_over, completed)));
            }

            // The clients must also stop after a panic, or the scope would wait for them forever.
            let outcome = panic::catch_unwind(AssertUnwindSafe(|| {
                wait_for_more(completed, sessions);
                fault();
                wait_for_more(completed, sessions);
            }));
            is_over.store(true, Ordering::Relaxed);

            for thread in threads {
                let exchanges = thread.join().expect("a client has failed");
                self.exchanges.extend(exchanges);
            }
            if let Err(cause) = outcome {
                panic::resume_unwind(cause);
            }
        });
    }
}

/// Waits for further sessions. The limit applies to each one, so that only a hang reaches it.
fn wait_for_more(completed: &AtomicUsize, sessions: usize) {
    let before = completed.load(Ordering::Relaxed);
    for count in before..before + sessions {
        let deadline = Instant::now() + LIMIT;
        while completed.load(Ordering::Relaxed) <= count {
            assert!(
                Instant::now() < deadline,
                "no client has completed a session within {LIMIT:?}"
            );
            thread::sleep(POLL);
        }
    }
}

struct Client<'a> {
    addresses: &'a [SocketAddr],
    random: Random,
    exchanges: Vec<Exchange>,
}

impl Client<'_> {
    /// Runs sessions until `is_over` is set, and returns their exchanges. Counts the complete ones in `completed`.
    fn run(mut self, is_over: &AtomicBool, completed: &AtomicUsize) -> Vec<Exchange> {
        while !is_over.load(Ordering::Relaxed) {
            if self.run_session().is_some() {
                completed.fetch_add(1, Ordering::Relaxed);
            } else {
                thread::sleep(POLL);
            }
        }
        self.exchanges
    }

    /// Runs and records one session. Returns `None` if it was interrupted before its last burst.
    fn run_session(&mut self) -> Option<()> {
        let address = self.random.pick(self.addresses);
        let session = open(address, &Handshake::default())?;
        let mut pipeline = Pipeline::new(session)?;

        let outcome = self.send_bursts(&mut pipeline, address);
        self.exchanges.push(pipeline.exchange);
        outcome
    }

    fn send_bursts(&mut self, pipeline: &mut Pipeline, address: SocketAddr) -> Option<()> {
        let bursts = 1 + self.random.below(BURSTS_MAX);
        for _ in 0..bursts {
            pipeline.send(&self.burst());
            if !pipeline.receive() {
                return None;
            }
        }
        self.end_session(pipeline, address)
    }

    /// Sends a last burst, and closes the session at the same time.
    fn end_session(&mut self, pipeline: &mut Pipeline, address: SocketAddr) -> Option<()> {
        let mut burst = self.burst();
        let split = self.random.below(BURST_LEN);
        let closer = self
            .random
            .pick(&[Closer::Itself, Closer::Operator, Closer::OtherConnection]);
        match closer {
            Closer::Itself => {
                burst.insert(split, Request::Close);
                pipeline.send(&burst);
                pipeline.receive();
                Some(())
            }
            Closer::Operator => close_as_operator(pipeline, address, &burst),
            Closer::OtherConnection => {
                let (before, after) = burst.split_at(split);
                pipeline.send(before);
                let other_address = self.random.pick(self.addresses);
                close_from_other_connection(pipeline, other_address, after)
            }
        }
    }

    fn burst(&mut self) -> Vec<Request> {
        (0..BURST_LEN).map(|_| self.request()).collect()
    }

    fn request(&mut self) -> Request {
        let watch = self.random.chance(50);
        let read = |node| Request::Read { node, watch };
        self.random.pick_weighted(&[
            (5, Request::Set(Node::Value)),
            (2, Request::Set(Node::Shared)),
            (2, Request::Multi),
            (6, read(Node::Value)),
            (3, read(Node::Shared)),
            (1, read(Node::List)),
            (1, Request::MultiRead),
            (1, Request::Sync),
        ])
    }
}

/// Closes the pipeline's session with a control request to `address`, while it sends `burst`.
fn close_as_operator(pipeline: &mut Pipeline, address: SocketAddr, burst: &[Request]) -> Option<()> {
    let mut operator = open_as_super_user(address)?;
    let close = Writer::new()
        .int(CLOSE_SESSION_TAG)
        .long(pipeline.exchange.session)
        .byte(0)
        .done();
    operator.send(CONTROL_OP, &close);
    pipeline.send(burst);
    pipeline.receive();

    let reply = operator.receive_reply().ok()?;
    // ZooKeeper, against which these clients can be checked, has no control requests.
    assert!(
        [code::OK, code::UNIMPLEMENTED].contains(&reply.err),
        "cannot close a session: {reply:?}"
    );
    operator.try_call(opcode::CLOSE_SESSION, &[]).ok()?;
    Some(())
}

/// Resumes the pipeline's session at `address` and closes it there, while the old connection sends `burst`.
fn close_from_other_connection(pipeline: &mut Pipeline, address: SocketAddr, burst: &[Request]) -> Option<()> {
    let Some(mut resumed) = open(address, &pipeline.resume_handshake()) else {
        let is_answered = pipeline.receive();
        return is_answered.then_some(());
    };
    resumed.send(opcode::CLOSE_SESSION, &[]);
    pipeline.send(burst);
    pipeline.receive();

    resumed.receive_reply().ok()?;
    Some(())
}

/// Returns the session, unless the server is down or refuses it.
fn open(address: SocketAddr, handshake: &Handshake) -> Option<Session> {
    Session::handshake(address, handshake)
        .ok()
        .filter(|session| session.id() != 0)
}

/// Opens a session that is authenticated with [`SUPER_LOGIN`].
fn open_as_super_user(address: SocketAddr) -> Option<Session> {
    let mut session = open(address, &Handshake::default())?;
    let auth_type = 0;
    let auth = Writer::new().int(auth_type).string("digest").string(SUPER_LOGIN).done();
    session.try_call(opcode::AUTH, &auth).ok()?;
    Some(session)
}

//! Clients that pipeline random requests, and whose sessions are closed while requests are in flight.
//!
//! A client opens a session on a random server, sends a few bursts of requests, and ends the session during the last one.
//! It then starts again, as it does if it loses its connection. The servers must accept [`SUPER_DIGEST`].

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
const SUPER_LOGIN: &str = "super:secret";
/// The opcode of control requests, and the tag of the one that `cli close-session` sends.
const CONTROL_OP: i32 = 0x524b_0002;
const CLOSE_SESSION_TAG: i32 = 3;

const CLIENTS: usize = 3;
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
            let clients = [(); CLIENTS].map(|()| {
                let mut client = Client {
                    addresses,
                    random: Random::new(self.random.bits()),
                    exchanges: Vec::new(),
                };
                scope.spawn(move || {
                    while !is_over.load(Ordering::Relaxed) {
                        match client.run_session() {
                            Some(()) => _ = completed.fetch_add(1, Ordering::Relaxed),
                            None => thread::sleep(POLL),
                        }
                    }
                    client.exchanges
                })
            });
            let outcome = panic::catch_unwind(AssertUnwindSafe(|| {
                wait_for_more(completed, sessions);
                fault();
                wait_for_more(completed, sessions);
            }));
            is_over.store(true, Ordering::Relaxed);
            self.exchanges.extend(
                clients
                    .into_iter()
                    .flat_map(|client| client.join().expect("a client has failed")),
            );
            outcome.unwrap_or_else(|cause| panic::resume_unwind(cause));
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
    /// Runs and records one session. Returns `None` if it was interrupted before its last burst.
    fn run_session(&mut self) -> Option<()> {
        let address = self.random.pick(self.addresses);
        let mut pipeline = Pipeline::new(open(address, &Handshake::default())?)?;
        let is_served = (0..=self.random.below(BURSTS_MAX)).all(|_| {
            pipeline.send(&self.burst());
            pipeline.receive()
        });
        let ended = if is_served {
            self.end_session(&mut pipeline, address)
        } else {
            None
        };
        self.exchanges.push(pipeline.exchange);
        ended
    }

    /// Sends a last burst, and closes the session at the same time.
    fn end_session(&mut self, pipeline: &mut Pipeline, address: SocketAddr) -> Option<()> {
        let mut burst = self.burst();
        let split = self.random.below(BURST_LEN);
        let (mut closer, op, body) =
            match self
                .random
                .pick(&[Closer::Itself, Closer::Operator, Closer::OtherConnection])
            {
                Closer::Itself => {
                    burst.insert(split, Request::Close);
                    pipeline.send(&burst);
                    pipeline.receive();
                    return Some(());
                }
                Closer::Operator => {
                    let body = Writer::new()
                        .int(CLOSE_SESSION_TAG)
                        .long(pipeline.exchange.session)
                        .byte(0)
                        .done();
                    (operator(address)?, CONTROL_OP, body)
                }
                Closer::OtherConnection => {
                    pipeline.send(&burst.drain(..split).collect::<Vec<_>>());
                    let resumed = open(self.random.pick(self.addresses), &pipeline.resume_handshake());
                    let Some(resumed) = resumed else {
                        return pipeline.receive().then_some(());
                    };
                    (resumed, opcode::CLOSE_SESSION, Vec::new())
                }
            };
        closer.send(op, &body);
        pipeline.send(&burst);
        pipeline.receive();
        let reply = closer.receive_reply().ok()?;
        if op == CONTROL_OP {
            // ZooKeeper, against which these clients can be checked, has no control requests.
            assert!(
                [code::OK, code::UNIMPLEMENTED].contains(&reply.err),
                "cannot close a session: {reply:?}"
            );
            closer.try_call(opcode::CLOSE_SESSION, &[]).ok()?;
        }
        Some(())
    }

    fn burst(&mut self) -> Vec<Request> {
        let request = |_| {
            let watch = self.random.chance(50);
            let [get, list, get_shared] =
                [Node::Value, Node::List, Node::Shared].map(|node| Request::Read { node, watch });
            let choices = [
                (Request::Set(Node::Value), 5),
                (Request::Set(Node::Shared), 2),
                (Request::Multi, 2),
                (get, 6),
                (get_shared, 3),
                (list, 1),
                (Request::MultiRead, 1),
                (Request::Sync, 1),
            ];
            choices[self.random.weighted(&choices.map(|(_, weight)| weight))].0
        };
        (0..BURST_LEN).map(request).collect()
    }
}

fn open(address: SocketAddr, handshake: &Handshake) -> Option<Session> {
    Session::handshake(address, handshake)
        .ok()
        .filter(|session| session.id() != 0)
}

/// Opens a session of the super user.
fn operator(address: SocketAddr) -> Option<Session> {
    let mut session = open(address, &Handshake::default())?;
    session
        .try_call(
            opcode::AUTH,
            &Writer::new().int(0).string("digest").string(SUPER_LOGIN).done(),
        )
        .ok()?;
    Some(session)
}

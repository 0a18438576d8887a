//! Clients that read and write a few znodes through all members, and move their sessions when a member fails.
//!
//! `Load::start` runs each client on its own thread. The clients keep going whatever happens to the members. `finish`
//! stops them and returns the history, leaving the sessions open.
//!
//! Invariant: a client has one request in flight at a time, and records every request, answered or not. Watches are not
//! used.

mod client;
mod codec;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use self::client::Client;
use super::History;
use crate::client::{Handshake, Session};
use crate::wire::{create_mode, opcode};

/// How long a client waits for a reply before it tries another member. A timeout is a legal outcome, so the value does
/// not affect correctness.
const REPLY_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Long enough for any election and restart on a loaded machine.
const SESSION_TIMEOUT_MS: i32 = 90_000;
/// How long a client keeps looking for a member that accepts it. Only a hang reaches this.
const SEARCH_LIMIT: Duration = Duration::from_secs(120);
/// The interval between the pings that keep the sessions of a finished load open.
const PING_INTERVAL: Duration = Duration::from_secs(1);

/// A set of running clients.
#[derive(Debug)]
pub struct Load {
    shared: Arc<Shared>,
    clients: Vec<JoinHandle<Client>>,
}

/// What the clients of one load have in common.
#[derive(Debug)]
struct Shared {
    /// The parent of this load's znodes.
    root: String,
    addresses: Vec<SocketAddr>,
    seed: u64,
    /// The moment from which the times in the history are counted.
    origin: Instant,
    is_ending: AtomicBool,
    acknowledged_writes: AtomicUsize,
}

/// The still open sessions of a finished load.
#[derive(Debug)]
pub struct Sessions {
    open: Vec<Session>,
}

impl Load {
    /// Creates the parent znodes and starts `clients` clients, spread over the members.
    ///
    /// # Panics
    /// If no member serves.
    pub fn start(addresses: &[SocketAddr], clients: usize, seed: u64) -> Self {
        // Each load has its own znodes, because its history does not include the writes of other loads.
        static LOADS: AtomicUsize = AtomicUsize::new(0);
        let root = format!("/load{}", LOADS.fetch_add(1, Ordering::Relaxed));
        create_parents(addresses, &root);

        let shared = Arc::new(Shared {
            root,
            addresses: addresses.to_vec(),
            seed,
            origin: Instant::now(),
            is_ending: AtomicBool::new(false),
            acknowledged_writes: AtomicUsize::new(0),
        });
        let spawn = |index: usize| {
            let shared = Arc::clone(&shared);
            thread::spawn(move || {
                let mut client = Client::connect(index, shared);
                client.run();
                client
            })
        };
        let clients = (0..clients).map(spawn).collect();
        Self { shared, clients }
    }

    /// Waits until `count` more writes have been acknowledged, across all clients.
    ///
    /// # Panics
    /// If a client thread has exited, or on timeout.
    pub fn wait_for_writes(&self, count: usize) {
        let acknowledged = &self.shared.acknowledged_writes;
        let goal = acknowledged.load(Ordering::Relaxed) + count;
        let deadline = Instant::now() + SEARCH_LIMIT;
        while acknowledged.load(Ordering::Relaxed) < goal {
            assert!(
                !self.clients.iter().any(JoinHandle::is_finished),
                "a client thread has exited"
            );
            assert!(Instant::now() < deadline, "the load makes no progress");
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// Stops the clients and returns the history and their sessions. Each session is confirmed to be open.
    ///
    /// # Panics
    /// If a client panicked.
    pub fn finish(self) -> (History, Sessions) {
        self.shared.is_ending.store(true, Ordering::Relaxed);

        let mut history = History {
            root: self.shared.root.clone(),
            ..History::default()
        };
        let mut sessions = Vec::new();
        for client in self.clients {
            let client = client.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            let session = client.finish(&mut history);
            sessions.push(session);
        }
        (history, Sessions { open: sessions })
    }
}

fn create_parents(addresses: &[SocketAddr], root: &str) {
    let (mut session, _) = connect_to_any(addresses, 0, None);
    for folder in ["", "/key", "/sequential", "/ephemeral"] {
        let path = format!("{root}{folder}");
        if let Err(code) = session.create(&path, b"", create_mode::PERSISTENT) {
            panic!("create {path}: {code}");
        }
    }
    session.close();
}

/// Tries the members in turn, starting at `first`, until one accepts the handshake. Returns the session and the index
/// of that member. When resuming `old`, the returned session has id 0 if `old` has expired.
fn connect_to_any(addresses: &[SocketAddr], first: usize, old: Option<&Session>) -> (Session, usize) {
    let handshake = match old {
        Some(old) => old.resume_handshake(),
        None => Handshake {
            timeout_ms: SESSION_TIMEOUT_MS,
            ..Handshake::default()
        },
    };

    let deadline = Instant::now() + SEARCH_LIMIT;
    let mut member = first;
    loop {
        let outcome = Session::handshake_within(addresses[member], &handshake, REPLY_TIMEOUT);
        // An expired session is an answer for the caller, but a refused new session is tried again.
        if let Ok(session) = outcome
            && (old.is_some() || session.id() != 0)
        {
            return (session, member);
        }
        assert!(
            Instant::now() < deadline,
            "no member accepted the client within {SEARCH_LIMIT:?}"
        );
        thread::sleep(Duration::from_millis(10));
        member = (member + 1) % addresses.len();
    }
}

impl Sessions {
    /// Runs `check`, and keeps the sessions open however long it takes. An expiry would change the state that it reads.
    ///
    /// # Panics
    /// If a session has expired.
    pub fn keep_open_during<R>(&mut self, addresses: &[SocketAddr], check: impl FnOnce() -> R) -> R {
        thread::scope(|scope| {
            // Dropping the sender ends the pings, also if `check` panics.
            let (_running, ended) = mpsc::channel::<()>();
            scope.spawn(move || {
                while ended.recv_timeout(PING_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    self.ping(addresses);
                }
            });
            check()
        })
    }

    /// Pings every session, and moves those whose connection has failed.
    fn ping(&mut self, addresses: &[SocketAddr]) {
        for session in &mut self.open {
            if session.try_call(opcode::PING, &[]).is_err() {
                (*session, _) = connect_to_any(addresses, 0, Some(session));
                assert_ne!(session.id(), 0, "a session expired although it was in use");
            }
        }
    }

    /// Moves every session to the member at `address` and closes it there.
    ///
    /// # Panics
    /// If a session has expired, or the member does not serve.
    pub fn close(self, address: SocketAddr) {
        for session in self.open {
            let (mut moved, _) = connect_to_any(&[address], 0, Some(&session));
            assert_eq!(
                moved.id(),
                session.id(),
                "the session expired before it could be closed"
            );

            // A leader change may close the connection first. Then retry, unless the session turns out to be closed.
            while moved.id() != 0 && moved.try_call(opcode::CLOSE_SESSION, &[]).is_err() {
                (moved, _) = connect_to_any(&[address], 0, Some(&session));
            }
        }
    }
}

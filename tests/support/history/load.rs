//! Clients that read and write a few znodes through all members, and move their sessions when a member fails.
//!
//! `Load::start` runs each client on its own thread. The clients keep going whatever happens to the members. `finish`
//! stops them and returns the history, leaving the sessions open.
//!
//! Invariant: a client has one request in flight at a time, and records every request, answered or not. Watches are not
//! used.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use super::{Answer, Call, History, Request};
use crate::boot::BootingJvm;
use crate::client::{Handshake, Received, Session};
use crate::random::Random;
use crate::wire::{Reader, Stat, Writer, code, opcode};

/// The number of znodes that all clients contend for.
const KEYS: usize = 8;
/// How long a client waits for a reply before it tries another member. A timeout is a legal outcome, so the value does
/// not affect correctness.
const REPLY_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Long enough for any election and restart on a loaded machine.
const SESSION_TIMEOUT_MS: i32 = 90_000;
/// How long a client keeps looking for a member that accepts it. Only a hang reaches this.
const SEARCH_LIMIT: Duration = Duration::from_secs(120);
/// The delay between a client's requests.
const PAUSE: Duration = Duration::from_millis(1);
/// The delay while a JVM boots. The full load would compete with it for the CPUs.
const BOOT_PAUSE: Duration = Duration::from_millis(25);
/// The interval between the pings that keep the sessions of a finished load open.
const PING_INTERVAL: Duration = Duration::from_secs(1);

/// A set of running clients.
#[derive(Debug)]
pub struct Load {
    root: String,
    ending: Arc<AtomicBool>,
    answered: Arc<AtomicUsize>,
    clients: Vec<JoinHandle<Client>>,
}

/// The still open sessions of a finished load.
#[derive(Debug)]
pub struct Sessions(Vec<Session>);

impl Load {
    /// Creates the parent znodes and starts `clients` clients, spread over the members.
    ///
    /// # Panics
    /// If no member serves.
    pub fn start(addresses: &[SocketAddr], clients: usize, seed: u64) -> Self {
        // Each load has its own znodes, because its history does not include the writes of other loads.
        static LOADS: AtomicUsize = AtomicUsize::new(0);
        let root = format!("/load{}", LOADS.fetch_add(1, Ordering::Relaxed));
        let (mut first, _) = connect_to_any(addresses, 0, None);
        for folder in ["", "/key", "/sequential", "/ephemeral"] {
            let path = format!("{root}{folder}");
            first
                .create(&path, b"", 0)
                .unwrap_or_else(|code| panic!("create {path}: {code}"));
        }
        first.close();
        let ending = Arc::new(AtomicBool::new(false));
        let answered = Arc::new(AtomicUsize::new(0));
        let origin = Instant::now();
        let spawn = |index: usize| {
            let ending = Arc::clone(&ending);
            let answered = Arc::clone(&answered);
            let root = root.clone();
            let addresses = addresses.to_vec();
            thread::spawn(move || {
                let mut client = Client::new(index, root, addresses, seed, origin, ending);
                client.run(&answered);
                client
            })
        };
        let clients = (0..clients).map(spawn).collect();
        Self {
            root,
            ending,
            answered,
            clients,
        }
    }

    /// Waits until `count` more writes have been acknowledged, across all clients.
    ///
    /// # Panics
    /// If a client thread has exited, or on timeout.
    pub fn wait_for_writes(&self, count: usize) {
        let goal = self.answered.load(Ordering::Relaxed) + count;
        let deadline = Instant::now() + SEARCH_LIMIT;
        while self.answered.load(Ordering::Relaxed) < goal {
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
        self.ending.store(true, Ordering::Relaxed);
        let mut history = History {
            root: self.root,
            ..History::default()
        };
        let mut sessions = Vec::new();
        for client in self.clients {
            let client = client.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            history.calls.extend(client.calls);
            history.expired.extend(client.expired);
            history.alive.push(client.session.id());
            sessions.push(client.session);
        }
        (history, Sessions(sessions))
    }
}

#[derive(Debug)]
struct Client {
    index: usize,
    /// The parent of this load's znodes.
    root: String,
    addresses: Vec<SocketAddr>,
    random: Random,
    origin: Instant,
    ending: Arc<AtomicBool>,
    session: Session,
    member: usize,
    next: u64,
    /// This client's ephemeral znodes that were acknowledged and have not been deleted.
    ephemerals: Vec<String>,
    calls: Vec<Call>,
    expired: Vec<i64>,
}

impl Client {
    fn new(
        index: usize,
        root: String,
        addresses: Vec<SocketAddr>,
        seed: u64,
        origin: Instant,
        ending: Arc<AtomicBool>,
    ) -> Self {
        let member = index % addresses.len();
        let (session, member) = connect_to_any(&addresses, member, None);
        let random = Random::new(seed ^ (index as u64) << 32);
        let (ephemerals, calls, expired) = Default::default();
        Self {
            index,
            root,
            addresses,
            random,
            origin,
            ending,
            session,
            member,
            next: 0,
            ephemerals,
            calls,
            expired,
        }
    }

    fn run(&mut self, answered: &AtomicUsize) {
        while !self.ending.load(Ordering::Relaxed) {
            let request = self.choose();
            let is_write = request.is_write();
            if self.call(request) && is_write {
                answered.fetch_add(1, Ordering::Relaxed);
            }
            // Occasionally move to another member, as if the connection had failed.
            if self.random.below(500) == 0 {
                self.reconnect();
            }
            thread::sleep(if BootingJvm::exists() { BOOT_PAUSE } else { PAUSE });
        }
        // Confirm that the session is still open, which the check of its ephemeral znodes relies on.
        let deadline = Instant::now() + SEARCH_LIMIT;
        while !self.call(Request::Get {
            path: format!("{}/key", self.root),
            is_synced: true,
        }) {
            assert!(
                Instant::now() < deadline,
                "the final read did not succeed: {:?}",
                self.calls.last()
            );
        }
    }

    fn choose(&mut self) -> Request {
        self.next += 1;
        let data = format!("{}:{}", self.index, self.next);
        let place = self.random.below(KEYS);
        let step = 1 + self.random.below(KEYS - 1);
        let root = &self.root;
        let path = format!("{root}/key/{place}");
        match self.random.weighted(&[25, 10, 10, 12, 8, 10, 20, 10, 1]) {
            0 => Request::Set {
                path,
                data,
                version: -1,
            },
            1 => Request::Set {
                path: path.clone(),
                data,
                version: self.version_of(&path),
            },
            2 => Request::Create {
                path: format!("{root}/sequential/n-"),
                data,
                is_ephemeral: false,
                is_sequential: true,
            },
            3 => Request::Create {
                path,
                data,
                is_ephemeral: false,
                is_sequential: false,
            },
            4 => Request::Delete { path },
            5 => Request::SetBoth {
                paths: [path, format!("{root}/key/{}", (place + step) % KEYS)],
                data,
            },
            6 => Request::Get { path, is_synced: false },
            7 => Request::Get { path, is_synced: true },
            _ => self.choose_ephemeral(data),
        }
    }

    /// Chooses between creating an ephemeral znode, deleting one, and closing the session that owns them.
    fn choose_ephemeral(&mut self, data: String) -> Request {
        match self.random.below(4) {
            0 if !self.ephemerals.is_empty() => {
                let place = self.random.below(self.ephemerals.len());
                Request::Delete {
                    path: self.ephemerals.swap_remove(place),
                }
            }
            1 if self.ephemerals.len() > 2 => Request::Close,
            _ => {
                let path = format!("{}/ephemeral/{}-{}", self.root, self.index, self.next);
                Request::Create {
                    path,
                    data,
                    is_ephemeral: true,
                    is_sequential: false,
                }
            }
        }
    }

    /// Returns the version of `path` that this client saw last, which is often still current.
    fn version_of(&self, path: &str) -> i32 {
        let seen = |call: &Call| match &call.answer {
            Answer::Done { nodes, .. } => nodes
                .iter()
                .find(|(name, _)| name == path)
                .map(|(_, stat)| stat.version),
            _ => None,
        };
        self.calls.iter().rev().take(200).find_map(seen).unwrap_or(0)
    }

    /// Sends and records a request, and reconnects if no reply arrives. Returns whether the request succeeded.
    fn call(&mut self, request: Request) -> bool {
        let session = self.session.id();
        let member = self.member;
        let invoked = self.origin.elapsed();
        let answer = ask(&mut self.session, &request).unwrap_or(Answer::Lost);
        let returned = self.origin.elapsed();
        let is_lost = answer == Answer::Lost;
        let is_done = matches!(answer, Answer::Done { .. });
        if let (
            Request::Create {
                path,
                is_ephemeral: true,
                ..
            },
            true,
        ) = (&request, is_done)
        {
            self.ephemerals.push(path.clone());
        }
        let is_close = request == Request::Close;
        self.calls.push(Call {
            session,
            member,
            invoked,
            returned,
            request,
            answer,
        });
        if is_close && is_done {
            self.begin_session();
        } else if is_lost {
            self.reconnect();
        }
        is_done
    }

    fn begin_session(&mut self) {
        self.ephemerals.clear();
        (self.session, self.member) = connect_to_any(&self.addresses, self.member, None);
    }

    fn reconnect(&mut self) {
        let next = (self.member + 1) % self.addresses.len();
        let (session, member) = connect_to_any(&self.addresses, next, Some(&self.session));
        if session.id() == 0 {
            // The session may instead have been closed by a request whose reply was lost. The checker handles that.
            self.expired.push(self.session.id());
            self.begin_session();
        } else {
            self.session = session;
            self.member = member;
        }
    }
}

/// Tries the members in turn, starting at `first`, until one accepts the handshake. When resuming `old`, the returned
/// session has id 0 if it has expired.
fn connect_to_any(addresses: &[SocketAddr], first: usize, old: Option<&Session>) -> (Session, usize) {
    let fresh = || Handshake {
        timeout_ms: SESSION_TIMEOUT_MS,
        ..Handshake::default()
    };
    let handshake = old.map_or_else(fresh, Session::resume_handshake);
    let deadline = Instant::now() + SEARCH_LIMIT;
    for attempt in 0.. {
        let member = (first + attempt) % addresses.len();
        match Session::handshake_within(addresses[member], &handshake, REPLY_TIMEOUT) {
            Ok(session) if old.is_some() || session.id() != 0 => return (session, member),
            _ => assert!(
                Instant::now() < deadline,
                "no member accepted the client within {SEARCH_LIMIT:?}"
            ),
        }
        thread::sleep(Duration::from_millis(10));
    }
    unreachable!("the loop ends on success or at the deadline")
}

/// Sends a request and reads the reply. Returns `Err` if no reply arrives.
fn ask(session: &mut Session, request: &Request) -> Result<Answer, Received> {
    let (op, body) = match request {
        Request::Create {
            path,
            data,
            is_ephemeral,
            is_sequential,
        } => {
            let flags = i32::from(*is_ephemeral) + 2 * i32::from(*is_sequential);
            let body = Writer::new()
                .string(path)
                .buffer(Some(data.as_bytes()))
                .open_acl()
                .int(flags);
            (opcode::CREATE2, body.done())
        }
        Request::Set { path, data, version } => (opcode::SET_DATA, set_data(path, data, *version)),
        Request::Delete { path } => (opcode::DELETE, Writer::new().string(path).int(-1).done()),
        Request::SetBoth { paths, data } => {
            let mut body = Writer::new();
            for path in paths {
                body = body
                    .int(opcode::SET_DATA)
                    .byte(0)
                    .int(-1)
                    .raw(&set_data(path, data, -1));
            }
            (opcode::MULTI, body.int(-1).byte(1).int(-1).done())
        }
        Request::Get { path, is_synced } => {
            if *is_synced {
                let reply = session.try_call(opcode::SYNC, &Writer::new().string(path).done())?;
                if reply.err != 0 {
                    return Ok(Answer::Refused {
                        zxid: reply.zxid,
                        code: reply.err,
                    });
                }
            }
            (opcode::GET_DATA, Writer::new().string(path).byte(0).done())
        }
        Request::Close => (opcode::CLOSE_SESSION, Vec::new()),
    };
    let reply = session.try_call(op, &body)?;
    let zxid = reply.zxid;
    if reply.err != 0 {
        return Ok(Answer::Refused { zxid, code: reply.err });
    }
    let (nodes, data) =
        decode_reply(request, &reply.body).unwrap_or_else(|| panic!("cannot decode the reply to {request:?}"));
    Ok(match nodes {
        Outcome::Nodes(nodes) => Answer::Done { zxid, nodes, data },
        Outcome::Refused(code) => Answer::Refused { zxid, code },
    })
}

enum Outcome {
    Nodes(Vec<(String, Stat)>),
    /// A multi reports its failure in the reply body.
    Refused(i32),
}

fn decode_reply(request: &Request, body: &[u8]) -> Option<(Outcome, Option<String>)> {
    let mut reader = Reader::new(body);
    let nodes = match request {
        Request::Create { .. } => vec![(reader.string()?, Stat::read(&mut reader)?)],
        Request::Set { path, .. } => vec![(path.clone(), Stat::read(&mut reader)?)],
        Request::Delete { .. } | Request::Close => Vec::new(),
        Request::SetBoth { paths, .. } => return decode_multi(paths, &mut reader).map(|outcome| (outcome, None)),
        Request::Get { path, .. } => {
            let data = reader
                .buffer()?
                .map(|bytes| String::from_utf8_lossy(bytes).into_owned());
            let stat = Stat::read(&mut reader)?;
            return Some((
                Outcome::Nodes(vec![(path.clone(), stat)]),
                Some(data.unwrap_or_default()),
            ));
        }
    };
    Some((Outcome::Nodes(nodes), None))
}

fn decode_multi(paths: &[String; 2], reader: &mut Reader<'_>) -> Option<Outcome> {
    let mut nodes = Vec::new();
    let mut refused = None;
    for path in paths {
        let op = reader.int()?;
        let _done = reader.byte()?;
        let _code = reader.int()?;
        if op == -1 {
            let code = reader.int()?;
            // The failed operation has the real error code. The other is reported as rolled back or not attempted.
            if code != code::OK && code != code::RUNTIME_INCONSISTENCY {
                refused = Some(code);
            }
        } else {
            nodes.push((path.clone(), Stat::read(reader)?));
        }
    }
    Some(refused.map_or(Outcome::Nodes(nodes), Outcome::Refused))
}

fn set_data(path: &str, data: &str, version: i32) -> Vec<u8> {
    Writer::new()
        .string(path)
        .buffer(Some(data.as_bytes()))
        .int(version)
        .done()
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
                    for session in &mut self.0 {
                        if session.try_call(opcode::PING, &[]).is_err() {
                            (*session, _) = connect_to_any(addresses, 0, Some(session));
                            assert_ne!(session.id(), 0, "a session expired although it was in use");
                        }
                    }
                }
            });
            check()
        })
    }

    /// Moves every session to the member at `address` and closes it there.
    ///
    /// # Panics
    /// If a session has expired, or the member does not serve.
    pub fn close(self, address: SocketAddr) {
        for session in self.0 {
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

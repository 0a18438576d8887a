//! One client of the load: it chooses requests, records their outcomes, and moves its session when a member fails.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use super::{SEARCH_LIMIT, Shared, codec, connect_to_any};
use crate::boot::BootingJvm;
use crate::client::Session;
use crate::history::{Answer, Call, History, Request};
use crate::random::Random;
use crate::wire::ANY_VERSION;

/// The number of znodes that all clients contend for.
const KEYS: usize = 8;
/// The delay between a client's requests.
const PAUSE: Duration = Duration::from_millis(1);
/// The delay while a JVM boots. The full load would compete with it for the CPUs.
const BOOT_PAUSE: Duration = Duration::from_millis(25);
/// The average number of requests between two voluntary moves to another member.
const REQUESTS_PER_MOVE: usize = 500;
/// The number of recent calls that are searched for the version of a znode.
const RECENT_CALLS: usize = 200;

/// The kinds of request that a client sends.
#[derive(Clone, Copy)]
enum Choice {
    Set,
    ConditionalSet,
    CreateSequential,
    Create,
    Delete,
    SetBoth,
    Get,
    SyncedGet,
    Ephemeral,
}

/// Each choice with its weight.
const CHOICES: [(u32, Choice); 9] = [
    (25, Choice::Set),
    (10, Choice::ConditionalSet),
    (10, Choice::CreateSequential),
    (12, Choice::Create),
    (8, Choice::Delete),
    (10, Choice::SetBoth),
    (20, Choice::Get),
    (10, Choice::SyncedGet),
    (1, Choice::Ephemeral),
];

/// A client with one session at a time, and the calls that it has made.
#[derive(Debug)]
pub(super) struct Client {
    index: usize,
    shared: Arc<Shared>,
    random: Random,
    session: Session,
    /// The member to which the session is connected.
    member: usize,
    /// The number of requests chosen so far. Together with `index`, it makes values and paths unique.
    chosen: u64,
    /// This client's ephemeral znodes that were acknowledged and have not been deleted.
    ephemerals: Vec<String>,
    calls: Vec<Call>,
    expired: Vec<i64>,
}

impl Client {
    /// Opens the session of the client `index`. The clients are spread over the members.
    pub(super) fn connect(index: usize, shared: Arc<Shared>) -> Self {
        let first_member = index % shared.addresses.len();
        let (session, member) = connect_to_any(&shared.addresses, first_member, None);
        let random = Random::new(shared.seed ^ ((index as u64) << 32));
        Self {
            index,
            shared,
            random,
            session,
            member,
            chosen: 0,
            ephemerals: Vec::new(),
            calls: Vec::new(),
            expired: Vec::new(),
        }
    }

    /// Sends random requests until the load ends.
    pub(super) fn run(&mut self) {
        while !self.shared.is_ending.load(Ordering::Relaxed) {
            let request = self.choose();
            let is_write = request.is_write();
            let is_done = self.call(request);
            if is_done && is_write {
                self.shared.acknowledged_writes.fetch_add(1, Ordering::Relaxed);
            }

            // Occasionally move to another member, as if the connection had failed.
            if self.random.below(REQUESTS_PER_MOVE) == 0 {
                self.reconnect();
            }
            thread::sleep(if BootingJvm::exists() { BOOT_PAUSE } else { PAUSE });
        }
        self.confirm_session();
    }

    /// Adds this client's record to `history`, and returns its open session.
    pub(super) fn finish(self, history: &mut History) -> Session {
        history.calls.extend(self.calls);
        history.expired.extend(self.expired);
        history.alive.push(self.session.id());
        self.session
    }

    /// Confirms with a read that the session is still open, which the check of its ephemeral znodes relies on.
    fn confirm_session(&mut self) {
        let read = Request::Get {
            path: format!("{}/key", self.shared.root),
            is_synced: true,
        };
        let deadline = Instant::now() + SEARCH_LIMIT;
        while !self.call(read.clone()) {
            assert!(
                Instant::now() < deadline,
                "the final read did not succeed: {:?}",
                self.calls.last()
            );
        }
    }

    fn choose(&mut self) -> Request {
        self.chosen += 1;
        let data = format!("{}:{}", self.index, self.chosen);
        let key = self.random.below(KEYS);
        let distance_to_other_key = 1 + self.random.below(KEYS - 1);
        let other_key = (key + distance_to_other_key) % KEYS;
        let root = &self.shared.root;
        let path = format!("{root}/key/{key}");

        match self.random.pick_weighted(&CHOICES) {
            Choice::Set => Request::Set {
                path,
                data,
                version: ANY_VERSION,
            },
            Choice::ConditionalSet => {
                let version = self.version_of(&path);
                Request::Set { path, data, version }
            }
            Choice::CreateSequential => Request::Create {
                path: format!("{root}/sequential/n-"),
                data,
                is_ephemeral: false,
                is_sequential: true,
            },
            Choice::Create => Request::Create {
                path,
                data,
                is_ephemeral: false,
                is_sequential: false,
            },
            Choice::Delete => Request::Delete { path },
            Choice::SetBoth => Request::SetBoth {
                paths: [path, format!("{root}/key/{other_key}")],
                data,
            },
            Choice::Get => Request::Get { path, is_synced: false },
            Choice::SyncedGet => Request::Get { path, is_synced: true },
            Choice::Ephemeral => self.choose_ephemeral(data),
        }
    }

    /// Chooses between creating an ephemeral znode, deleting one, and closing the session that owns them.
    fn choose_ephemeral(&mut self, data: String) -> Request {
        match self.random.below(4) {
            0 if !self.ephemerals.is_empty() => {
                let position = self.random.below(self.ephemerals.len());
                Request::Delete {
                    path: self.ephemerals.swap_remove(position),
                }
            }
            1 if self.ephemerals.len() > 2 => Request::Close,
            _ => {
                let path = format!("{}/ephemeral/{}-{}", self.shared.root, self.index, self.chosen);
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
        let recent = self.calls.iter().rev().take(RECENT_CALLS);
        for (seen_path, stat) in recent.flat_map(Call::nodes) {
            if seen_path == path {
                return stat.version;
            }
        }
        0
    }

    /// Sends and records a request, and reconnects if no reply arrives. Returns whether the request succeeded.
    fn call(&mut self, request: Request) -> bool {
        let invoked = self.shared.origin.elapsed();
        let answer = codec::call(&mut self.session, &request).unwrap_or(Answer::Lost);
        let returned = self.shared.origin.elapsed();
        let call = Call {
            session: self.session.id(),
            member: self.member,
            invoked,
            returned,
            request,
            answer,
        };

        match call.answer {
            Answer::Done { .. } if call.request == Request::Close => self.begin_session(),
            Answer::Done { .. } => {
                if let Some(path) = call.request.ephemeral_path() {
                    self.ephemerals.push(path.to_owned());
                }
            }
            Answer::Refused { .. } => {}
            Answer::Lost => self.reconnect(),
        }

        let is_done = call.is_done();
        self.calls.push(call);
        is_done
    }

    fn begin_session(&mut self) {
        self.ephemerals.clear();
        (self.session, self.member) = connect_to_any(&self.shared.addresses, self.member, None);
    }

    /// Moves the session to the next member that serves. If the session has expired, opens a new one.
    fn reconnect(&mut self) {
        let next = (self.member + 1) % self.shared.addresses.len();
        let (session, member) = connect_to_any(&self.shared.addresses, next, Some(&self.session));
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

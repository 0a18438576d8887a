//! A client whose sessions are short and end badly. It has several connections at once, and accepts read-only servers.
//!
//! Each visit opens a session, resumes an earlier one that may have ended, or tries to take one that is not its own. It
//! sends a few requests, and ends in one of several ways. No run waits for the visitor, and it stops with the faults.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use support::random::Random;
use support::wire::session_password;

use super::client::link::{Link, Received};
use super::client::requests::{Kind, Requests};
use super::client::workload::OpenedSessions;
use super::{CLIENT_PORT, Process, Setup};
use crate::choice::pick_weighted;
use crate::faults::ranges::RandomRanges;
use crate::model::request::{ANY_VERSION, Action, Request};
use crate::model::wire::decode::UNKNOWN_OPCODE;
use crate::model::wire::encode::{Handshake, encode};
use crate::model::{Data, Session};
use crate::network::NodeId;
use crate::schedule::{MILLI, Micros, SECOND};
use crate::stream::StreamId;
use crate::world::{Context, Event};

/// The longest time between two visits.
const PAUSE_MAX: Micros = 500 * MILLI;
/// The most visits at once. The oldest one makes room for the next.
const VISITS_MAX: usize = 6;
/// The percentage of visits that stay in use, so that they overlap with later ones.
const ACTIVE_PERCENT: usize = 30;
/// The percentage of visits that send no handshake.
const SILENT_PERCENT: usize = 5;
/// The percentage of visits that resume the session of an earlier one.
const RESUME_PERCENT: usize = 40;
/// The number of most recent sessions among which such a visit chooses.
const RECENT_SESSIONS: usize = 3;
/// The percentage of faults shortly before which a visit begins.
const PRE_FAULT_PERCENT: usize = 50;
/// The longest time between the start of such a visit and its fault.
const PRE_FAULT_LEAD_MAX: Micros = 3 * MILLI;
/// The token of the only timer, which begins the next visit.
const VISIT_TIMER: u64 = 0;
/// What is added to the id of a session to get one that no server has assigned.
const UNUSED_SESSION_OFFSET: Session = 1000;
/// The most visits that leak watches.
const LEAKS: usize = 3;
/// The length of each path that the visitor watches to reach the limit on watches.
const LONG_PATH_LEN: usize = 10_000;
/// The session timeouts that the visitor requests. The first and the last are outside the servers' limits.
const TIMEOUTS_MS: [i32; 6] = [50, 400, 500, 700, 1200, 9000];

/// The percentage of visitors whose leaked watches stay below the limit.
const TOLERATED_LEAK_PERCENT: usize = 40;
/// The percentage of visits that leak watches, while a leak is pending.
const LEAK_PERCENT: usize = 40;
/// The percentage of resumed sessions that send nothing after the handshake.
const IDLE_RESUME_PERCENT: usize = 50;
/// The percentage of visits that draw a server. The others go to the server of the last visit.
const REDRAWN_SERVER_PERCENT: usize = 50;
/// The percentage of resumes that go to the session's previous server.
const SAME_SERVER_PERCENT: usize = 70;
/// The percentage of handshakes that accept a read-only server.
const READ_ONLY_PERCENT: usize = 70;
/// The percentage of short visits that send a request of a given kind.
const REQUEST_PERCENT: usize = 60;

/// The session that a visit asks for, unless it resumes one of its own.
#[derive(Clone, Copy)]
enum SessionKind {
    New,
    Foreign,
    Unknown,
}

/// The kinds of sessions, each with its frequency.
const SESSION_KINDS: [(SessionKind, u32); 3] = [
    (SessionKind::New, 7),
    (SessionKind::Foreign, 2),
    (SessionKind::Unknown, 1),
];

/// A simulated client process.
pub struct Visitor {
    servers: usize,
    request_len_max: usize,
    /// For each future visit that leaks watches, the bytes of the paths that it watches.
    pending_leak_sizes: Vec<usize>,
    /// The time in which no visit begins.
    lull: Range<Micros>,
    opened_sessions: OpenedSessions,
    requests: Requests,
    visits: VecDeque<Link>,
    /// The open visits that the visitor keeps in use.
    active: BTreeSet<StreamId>,
    /// The server of the last visit.
    server: NodeId,
    /// The server of each visit that has not been answered, and its handshake.
    dialed: BTreeMap<StreamId, (NodeId, Handshake)>,
    /// The sessions that servers have granted, oldest first.
    sessions: Vec<KnownSession>,
}

/// A session that a server has granted to a visit.
struct KnownSession {
    conn: StreamId,
    server: NodeId,
    handshake: Handshake,
}

impl Visitor {
    /// Starts the client process.
    pub fn boot(setup: &Setup, context: &mut Context<'_, Process>) -> Visitor {
        context.timer(PAUSE_MAX, VISIT_TIMER);
        let pending_leak_sizes = match setup.deployment.service().watch_bytes {
            None => Vec::new(),
            // These watches stay below the limit, so the server must keep the connection.
            Some(limit) if context.random().chance(TOLERATED_LEAK_PERCENT) => vec![limit * 7 / 8],
            // These watches exceed the limit.
            Some(limit) => vec![2 * limit; LEAKS],
        };

        Visitor {
            servers: setup.servers,
            request_len_max: setup.deployment.request_len_max,
            pending_leak_sizes,
            lull: setup.workload.lull.clone(),
            opened_sessions: setup.workload.opened_sessions.clone(),
            requests: Requests::new(setup, Random::new(context.random().bits())),
            visits: VecDeque::new(),
            active: BTreeSet::new(),
            server: 0,
            dialed: BTreeMap::new(),
            sessions: Vec::new(),
        }
    }

    /// Handles an event.
    pub fn on_event(&mut self, event: Event<()>, context: &mut Context<'_, Process>) {
        match event {
            Event::Timer { .. } => self.visit_next(context),
            // A silent visit sends no handshake. It is forgotten, so that only the server ends it.
            Event::Opened { conn } if context.random().chance(SILENT_PERCENT) => {
                self.visits.retain(|link| link.conn != conn);
            }
            Event::Opened { conn } => {
                let (_, handshake) = &self.dialed[&conn];
                context.send(conn, handshake.encode());
            }
            Event::Bytes { conn, bytes } => self.on_bytes(conn, &bytes, context),
            Event::Closed { conn, .. } => self.visits.retain(|link| link.conn != conn),
            _ => {}
        }
    }

    fn on_bytes(&mut self, conn: StreamId, bytes: &[u8], context: &mut Context<'_, Process>) {
        let Some(link) = self.visits.iter_mut().find(|link| link.conn == conn) else {
            return;
        };
        link.on_bytes(bytes);
        while let Some(received) = link.receive(context) {
            let Received::Granted(handshake) = received else {
                continue;
            };
            let (server, requested) = self.dialed.remove(&conn).expect("a handshake is answered once");
            self.sessions.push(KnownSession {
                conn,
                server,
                handshake,
            });

            // After some resumes, the handshake is the last contact.
            let is_resume = requested.session != 0;
            if is_resume && context.random().chance(IDLE_RESUME_PERCENT) {
                continue;
            }

            if !self.pending_leak_sizes.is_empty() && context.random().chance(LEAK_PERCENT) {
                let bytes = self.pending_leak_sizes.pop().expect("it is not empty");
                leak_watches(link, bytes, context);
            } else if context.random().chance(ACTIVE_PERCENT) {
                self.active.insert(conn);
            } else {
                use_session(link, &mut self.requests, self.request_len_max, context);
            }
        }
    }

    /// Ends the oldest visits, reads on the active ones, and begins a new one. After the faults, it only ends all
    /// visits.
    fn visit_next(&mut self, context: &mut Context<'_, Process>) {
        let kept = if context.is_quiet() { 0 } else { VISITS_MAX - 1 };
        let excess = self.visits.len().saturating_sub(kept);
        for link in self.visits.drain(..excess) {
            context.abort(link.conn);
        }
        if context.is_quiet() {
            return;
        }

        for link in self.visits.iter_mut().filter(|link| self.active.contains(&link.conn)) {
            link.send(self.requests.choose_of(Kind::Read), context);
        }
        if !self.lull.contains(&context.world_time()) {
            self.begin_visit(context);
        }
        schedule_next_visit(context);
    }

    fn begin_visit(&mut self, context: &mut Context<'_, Process>) {
        if context.random().chance(REDRAWN_SERVER_PERCENT) {
            self.server = context.random().below(self.servers);
        }
        let mut handshake = self.choose_handshake(context.random());
        if !self.sessions.is_empty() && context.random().chance(RESUME_PERCENT) {
            handshake = self.return_to_session(handshake, context);
        }

        let node = self.server;
        let conn = context.dial(node, CLIENT_PORT, SECOND);
        context.note(|| format!("c{} goes to n{node}", conn.0));
        self.dialed.insert(conn, (node, handshake));
        self.visits.push_back(Link::new(conn, context.steady()));
    }

    /// Leaves the connection of a recent session. Returns `terms` with the id and the password of that session.
    fn return_to_session(&mut self, terms: Handshake, context: &mut Context<'_, Process>) -> Handshake {
        let age = context.random().below(self.sessions.len().min(RECENT_SESSIONS));
        let KnownSession {
            conn,
            server,
            handshake,
        } = self.sessions.remove(self.sessions.len() - 1 - age);
        if let Some(index) = self.visits.iter().position(|link| link.conn == conn) {
            self.visits.remove(index);
            context.abort(conn);
        }

        if context.random().chance(SAME_SERVER_PERCENT) {
            self.server = server;
        }
        Handshake {
            session: handshake.session,
            password: handshake.password,
            ..terms
        }
    }

    /// Chooses a handshake for a new session, for another client's, or for one that does not exist. The password is
    /// zeros, or the one that ZooKeeper computes from the id.
    fn choose_handshake(&self, random: &mut Random) -> Handshake {
        let session = match pick_weighted(random, SESSION_KINDS) {
            SessionKind::New => 0,
            SessionKind::Foreign => self.opened_sessions.choose(random),
            SessionKind::Unknown => self.opened_sessions.choose(random) + UNUSED_SESSION_OFFSET,
        };
        let password = random.pick(&[[0; 16], session_password(session.cast_signed())]);
        Handshake {
            session,
            password,
            timeout_ms: random.pick(&TIMEOUTS_MS),
            seen: 0,
            accepts_read_only: Some(random.chance(READ_ONLY_PERCENT)),
        }
    }
}

/// Sets the timer for the next visit, which is sometimes just before the next fault.
fn schedule_next_visit(context: &mut Context<'_, Process>) {
    let mut pause = context.random().micros_up_to(PAUSE_MAX);
    if let Some(time) = context.time_to_next_fault()
        && (PRE_FAULT_LEAD_MAX..pause).contains(&time)
        && context.random().chance(PRE_FAULT_PERCENT)
    {
        pause = time - context.random().micros_in(0..PRE_FAULT_LEAD_MAX);
    }
    context.timer(pause, VISIT_TIMER);
}

/// Sends all requests of a visit at once.
fn use_session(link: &mut Link, requests: &mut Requests, request_len_max: usize, context: &mut Context<'_, Process>) {
    for kind in [Kind::Create, Kind::Read, Kind::Sync, Kind::SetData, Kind::List] {
        if context.random().chance(REQUEST_PERCENT) {
            link.send(requests.choose_of(kind), context);
        }
    }

    // Five of eight visits end in one of these ways.
    match context.random().below(8) {
        0 => link.send(Request::Close, context),
        1 => context.shut_down(link.conn),
        2 => link.send(Request::Unknown(UNKNOWN_OPCODE), context),
        3 => link.send(write_of_len(request_len_max + 1), context),
        4 => link.send(write_of_len(request_len_max), context),
        // The other visits fall silent, so their sessions expire.
        _ => {}
    }
}

/// Sets watches that need about `bytes` of memory.
fn leak_watches(link: &mut Link, bytes: usize, context: &mut Context<'_, Process>) {
    for number in 0..bytes / LONG_PATH_LEN {
        let path = format!("/{number:x<LONG_PATH_LEN$}");
        link.send(Request::one(&path, Action::Exists { watch: true }), context);
    }
}

/// Returns a write whose frame has `len` bytes after its length.
fn write_of_len(len: usize) -> Request {
    let write = |data_len| {
        let action = Action::SetData {
            data: Data::of(&vec![b'x'; data_len]),
            version: ANY_VERSION,
        };
        Request::one("/p0", action)
    };
    let overhead = encode(0, &write(0)).len() - size_of::<i32>();
    write(len - overhead)
}

//! A client whose sessions are short and end badly. It has several connections at once, and accepts read-only servers.
//!
//! Each visit opens a session, or tries to take one that is not its own. It sends a few requests, and ends in one of several ways.
//! No run waits for the visitor, and it stops with the faults.

use std::collections::{BTreeSet, VecDeque};

use support::random::Random;

use super::client::link::{Link, Received};
use super::client::requests::{Kind, Requests};
use super::client::workload::Roster;
use super::{CLIENT_PORT, Process, Setup};
use crate::model::Data;
use crate::model::request::{ANY_VERSION, Action, Request};
use crate::model::wire::decode::UNKNOWN_OPCODE;
use crate::model::wire::encode::{Handshake, encode};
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
/// The most visits that leak watches.
const LEAKS: usize = 3;
/// The length of each path that it watches to reach the limit on watches.
const LONG_PATH_LEN: usize = 10_000;
/// The timeouts that it requests. The first and the last are outside the servers' limits.
const TIMEOUTS_MS: [i32; 6] = [50, 400, 500, 700, 1200, 9000];

/// A simulated client process.
pub struct Visitor {
    servers: usize,
    request_len_max: usize,
    /// The limit on watches, once for each further visit that tries to exceed it.
    watch_limits: Vec<usize>,
    roster: Roster,
    requests: Requests,
    visits: VecDeque<Link>,
    /// The open visits that it keeps in use, and the server of the last visit.
    active: BTreeSet<StreamId>,
    server: NodeId,
}

impl Visitor {
    /// Starts the client process.
    pub fn boot(setup: &Setup, context: &mut Context<'_, Process>) -> Visitor {
        context.timer(PAUSE_MAX, 0);
        Visitor {
            servers: setup.servers,
            request_len_max: setup.deployment.request_len_max,
            watch_limits: setup.deployment.service().watch_bytes.map_or(Vec::new(), |limit| vec![limit; LEAKS]),
            roster: setup.workload.roster.clone(),
            requests: Requests::new(setup, Random::new(context.random().bits())),
            visits: VecDeque::new(),
            active: BTreeSet::new(),
            server: 0,
        }
    }

    /// Handles an event.
    pub fn on_event(&mut self, event: Event<()>, context: &mut Context<'_, Process>) {
        match event {
            Event::Timer { .. } => self.visit_next(context),
            Event::Opened { conn } => {
                let handshake = self.choose_handshake(context.random());
                context.send(conn, handshake.encode());
            }
            Event::Bytes { conn, bytes } => {
                let Some(link) = self.visits.iter_mut().find(|link| link.conn == conn) else { return };
                link.on_bytes(&bytes);
                while let Some(received) = link.receive(context) {
                    match received {
                        Received::Granted(_) if !self.watch_limits.is_empty() && context.random().chance(40) => {
                            leak_watches(link, self.watch_limits.pop().expect("it is not empty"), context);
                        }
                        Received::Granted(_) if context.random().chance(ACTIVE_PERCENT) => _ = self.active.insert(conn),
                        Received::Granted(_) => use_session(link, &mut self.requests, self.request_len_max, context),
                        _ => {}
                    }
                }
            }
            Event::Closed { conn, .. } => self.visits.retain(|link| link.conn != conn),
            _ => {}
        }
    }

    fn visit_next(&mut self, context: &mut Context<'_, Process>) {
        let kept = if context.is_quiet() { 0 } else { VISITS_MAX - 1 };
        for link in self.visits.drain(..self.visits.len().saturating_sub(kept)) {
            context.abort(link.conn);
        }
        if context.is_quiet() {
            return;
        }
        for link in self.visits.iter_mut().filter(|link| self.active.contains(&link.conn)) {
            link.send(self.requests.choose_of(Kind::Read), context);
        }
        if context.random().chance(50) {
            self.server = context.random().below(self.servers);
        }
        let node = self.server;
        let conn = context.dial(node, CLIENT_PORT, SECOND);
        context.note(|| format!("c{} goes to n{node}", conn.0));
        self.visits.push_back(Link::new(conn, context.steady()));
        let pause = 1 + context.random().bits() % PAUSE_MAX;
        context.timer(pause, 0);
    }

    fn choose_handshake(&self, random: &mut Random) -> Handshake {
        let session = match random.weighted(&[7, 2, 1]) {
            0 => 0,
            1 => self.roster.choose(random),
            _ => self.roster.choose(random) + 1000,
        };
        let password = [random.pick(&[0, 7]); 16];
        Handshake {
            session,
            password,
            timeout_ms: random.pick(&TIMEOUTS_MS),
            seen: 0,
            accepts_read_only: Some(random.chance(70)),
        }
    }
}

/// Sends all requests of a visit at once.
fn use_session(link: &mut Link, requests: &mut Requests, request_len_max: usize, context: &mut Context<'_, Process>) {
    for kind in [Kind::Create, Kind::Read, Kind::Sync, Kind::SetData, Kind::List] {
        if context.random().chance(60) {
            link.send(requests.choose_of(kind), context);
        }
    }
    match context.random().below(8) {
        0 => link.send(Request::Close, context),
        1 => context.shut_down(link.conn),
        2 => link.send(Request::Unknown(UNKNOWN_OPCODE), context),
        3 => link.send(write_of_len(request_len_max + 1), context),
        4 => link.send(write_of_len(request_len_max), context),
        // The session expires.
        _ => {}
    }
}

/// Sets watches that need twice as much memory as the limit allows.
fn leak_watches(link: &mut Link, limit_bytes: usize, context: &mut Context<'_, Process>) {
    for number in 0..2 * limit_bytes / LONG_PATH_LEN {
        link.send(Request::one(&format!("/{number:x<LONG_PATH_LEN$}"), Action::Exists { watch: true }), context);
    }
}

/// Returns a write whose frame has `len` bytes after its length.
fn write_of_len(len: usize) -> Request {
    let write =
        |data_len| Request::one("/p0", Action::SetData { data: Data::of(&vec![b'x'; data_len]), version: ANY_VERSION });
    let overhead = encode(0, &write(0)).len() - size_of::<i32>();
    write(len - overhead)
}

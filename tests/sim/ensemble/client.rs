//! A simulated client. It pipelines random requests on one session, keeps the session when it reconnects to another
//! server, and opens a new session when the old one ends.
//!
//! Every few milliseconds the client takes a step: it connects, sends requests, pings, or gives up on its connection.
//! It reports everything that it sends and receives to the checker.
//!
//! Invariant: a session's xids increase in the order of sending, across all its connections. A request that is
//! unanswered when a connection closes is never resent with the same xid.

use std::collections::{BTreeSet, VecDeque};

use ids::SessionId;
use proto::jute::{Record as _, decode};
use proto::record::{ConnectRequest, ConnectResponse, ReplyHeader, WatcherEvent, xid};
use tree::session::password;

use super::speech::{self, Wish};
use super::{CLIENT_PORT, Process, Report, Setup};
use crate::check::{Answer, Call, Path, Seen, Session, Write, Xid, Zxid};
use crate::network::NodeId;
use crate::schedule::{MILLI, Micros, SECOND};
use crate::stream::StreamId;
use crate::world::{Context, Event};

/// The maximum number of outstanding requests: for a normal client, and for an eager one that overloads its server.
const OUTSTANDING_MAX: (usize, usize) = (6, 40);
/// The percentage of clients that are eager.
const EAGER: usize = 15;
/// The number of replies that a client must receive after the last fault before it is finished.
const ENOUGH: usize = 5;
/// The timeout for connecting and completing the handshake.
const GREETING: Micros = SECOND;
/// The percentage of requests that are reconfigurations, if membership is dynamic.
const CHANGES: usize = 3;

/// The client's connection state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Disconnected. The next attempt is at the given time.
    Alone(Micros),
    /// Connecting or waiting for the handshake response, with the given deadline.
    Greeting(Micros),
    /// Connected, with an open session.
    Served,
}

#[derive(Clone, Copy, Debug)]
struct Asked {
    xid: Xid,
    wish: Wish,
}

/// A simulated client process.
pub struct Client {
    setup: Setup,
    phase: Phase,
    conn: Option<StreamId>,
    server: NodeId,
    received: Vec<u8>,
    session: Option<(Session, i32)>,
    /// The highest zxid that the client has seen.
    seen: Zxid,
    next_xid: Xid,
    outstanding: VecDeque<Asked>,
    outstanding_max: usize,
    /// The znodes that this connection watches.
    watched: BTreeSet<Path>,
    /// When the client last received a frame, and when it last sent one.
    heard: Micros,
    said: Micros,
    /// The number of replies received since the last fault ended.
    done: usize,
    is_finished: bool,
}

impl Client {
    /// Starts the client process.
    pub fn boot(setup: &Setup, context: &mut Context<'_, Process>) -> Client {
        context.timer(1 + context.steady() % (100 * MILLI), 0);
        let is_eager = context.random().chance(EAGER);
        Client {
            setup: setup.clone(),
            phase: Phase::Alone(0),
            conn: None,
            server: 0,
            received: Vec::new(),
            session: None,
            seen: 0,
            next_xid: 1,
            outstanding: VecDeque::new(),
            outstanding_max: if is_eager { OUTSTANDING_MAX.1 } else { OUTSTANDING_MAX.0 },
            watched: BTreeSet::new(),
            heard: 0,
            said: 0,
            done: 0,
            is_finished: false,
        }
    }

    /// Handles an event.
    pub fn on_event(&mut self, event: Event<()>, context: &mut Context<'_, Process>) {
        match event {
            Event::Timer { .. } => self.think(context),
            Event::Opened { conn } if self.conn == Some(conn) => self.greet(context),
            Event::Bytes { conn, bytes } if self.conn == Some(conn) => {
                self.received.extend(bytes);
                self.hear(context);
            }
            Event::Closed { conn, .. } if self.conn == Some(conn) => {
                self.conn = None;
                self.lost(context);
            }
            _ => {}
        }
    }

    fn think(&mut self, context: &mut Context<'_, Process>) {
        let pause = 1 + context.random().bits() % self.setup.think;
        context.timer(pause, 0);
        let now = context.steady();
        match self.phase {
            Phase::Alone(until) if now >= until => self.dial(context),
            Phase::Greeting(until) if now >= until => self.hang_up(context),
            Phase::Served => self.go_on(context),
            Phase::Alone(_) | Phase::Greeting(_) => {}
        }
    }

    fn dial(&mut self, context: &mut Context<'_, Process>) {
        self.server = context.random().below(self.setup.servers);
        self.conn = Some(context.dial(self.server, CLIENT_PORT, GREETING));
        self.received.clear();
        self.phase = Phase::Greeting(context.steady() + GREETING);
    }

    fn greet(&mut self, context: &mut Context<'_, Process>) {
        let (session, timeout_ms) = match self.session {
            Some((session, timeout_ms)) => (session as i64, timeout_ms),
            None => (0, 400 + context.random().below(3000) as i32),
        };
        let secret = password(SessionId::new(session));
        let request = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: self.seen as i64,
            timeout_ms,
            session_id: session,
            password: Some(&secret),
            read_only: None,
        };
        self.send(speech::frame(|writer| request.encode(writer)), context);
    }

    fn send(&mut self, bytes: Vec<u8>, context: &mut Context<'_, Process>) {
        self.said = context.steady();
        context.send(self.conn.expect("the client is connected"), bytes);
    }

    /// Aborts the connection. The client tries another server shortly afterwards.
    fn hang_up(&mut self, context: &mut Context<'_, Process>) {
        if let Some(conn) = self.conn.take() {
            context.abort(conn);
        }
        self.lost(context);
    }

    fn lost(&mut self, context: &mut Context<'_, Process>) {
        if let (Phase::Served, Some((session, _))) = (self.phase, self.session) {
            context.report(Report::Seen(Seen::Disconnected { session }));
        }
        self.outstanding.clear();
        self.watched.clear();
        self.phase = Phase::Alone(context.steady() + context.random().bits() % (200 * MILLI));
    }

    fn go_on(&mut self, context: &mut Context<'_, Process>) {
        let now = context.steady();
        let (_, timeout_ms) = self.session.expect("a connected client has a session");
        let patience = timeout_ms as u64 * MILLI * 2 / 3;
        if now > self.heard + patience && (now > self.said + patience / 2 || !self.outstanding.is_empty()) {
            return self.hang_up(context);
        }
        if context.random().below(100) < self.setup.restless {
            // Move to another server immediately. That server may be behind what this client has seen.
            self.hang_up(context);
            self.phase = Phase::Alone(now);
            return self.dial(context);
        }
        if context.is_quiet() && self.done >= ENOUGH {
            // Stop sending. On a slow network, some request would otherwise always be outstanding.
            if self.outstanding.is_empty() && !std::mem::replace(&mut self.is_finished, true) {
                context.report(Report::Finished);
            }
        } else if self.outstanding.len() < self.outstanding_max && context.random().chance(70) {
            for _ in 0..1 + context.random().below(self.outstanding_max / 2) {
                let wish = self.wish(context);
                self.ask(wish, context);
                if wish == Wish::Close {
                    return;
                }
            }
            return;
        }
        if now > self.said + patience / 3 {
            self.send(speech::ask(Write { session: 0, xid: 0 }, Wish::Ping), context);
        }
    }

    fn wish(&mut self, context: &mut Context<'_, Process>) -> Wish {
        let paths = self.setup.paths as usize;
        let is_quiet = context.is_quiet();
        let random = context.random();
        if self.setup.operator.is_some() && !is_quiet && random.chance(CHANGES) {
            let node = random.below(self.setup.servers);
            return if random.chance(35) {
                Wish::Leave(node)
            } else {
                Wish::Join { node, observes: random.chance(25) }
            };
        }
        let path = random.below(paths) as Path;
        match random.weighted(&[16, 4, 30, 4, 10, 24, 6, 1]) {
            0 => Wish::Create(path, random.chance(40)),
            1 => Wish::CreateNext { is_ephemeral: random.chance(70) },
            2 => Wish::Set(path, if random.chance(20) { random.below(4) as i32 } else { -1 }),
            3 => Wish::SetBoth(path, (path + 1) % self.setup.paths),
            4 => Wish::Delete(path),
            5 if self.watched.contains(&path) => Wish::Read(path, false),
            5 if random.chance(20) => Wish::Watch(path),
            5 => Wish::Read(path, random.chance(25)),
            6 => Wish::Sync,
            _ if self.outstanding.is_empty() && random.chance(30) => Wish::Close,
            _ => Wish::Read(path, false),
        }
    }

    fn ask(&mut self, wish: Wish, context: &mut Context<'_, Process>) {
        let (session, _) = self.session.expect("a connected client has a session");
        let xid = self.next_xid;
        self.next_xid += 1;
        let call = match wish {
            Wish::Read(path, false) => Call::Read { path, watches: false },
            Wish::Read(path, true) | Wish::Watch(path) => {
                self.watched.insert(path);
                Call::Read { path, watches: true }
            }
            Wish::Sync => Call::Sync,
            _ => Call::Write,
        };
        context.report(Report::Seen(Seen::Invoked { session, xid, call }));
        self.outstanding.push_back(Asked { xid, wish });
        self.send(speech::ask(Write { session, xid }, wish), context);
    }

    fn hear(&mut self, context: &mut Context<'_, Process>) {
        while self.conn.is_some()
            && let Some(frame) = speech::next_frame(&mut self.received)
        {
            self.heard = context.steady();
            if self.phase == Phase::Served {
                self.hear_reply(&frame, context)
            } else {
                self.hear_greeting(&frame, context)
            }
        }
    }

    fn hear_greeting(&mut self, frame: &[u8], context: &mut Context<'_, Process>) {
        let response: ConnectResponse<'_> = decode(frame).expect("the server sends a valid ConnectResponse");
        if response.session_id == 0 {
            context.note(|| format!("session {:x?} has expired", self.session.map(|(session, _)| session)));
            self.session = None;
            return self.hang_up(context);
        }
        let session = response.session_id as Session;
        if let Some((before, _)) = self.session {
            assert_eq!(before, session, "the server resumed a different session");
        } else {
            self.next_xid = 1;
            self.session = Some((session, response.timeout_ms));
        }
        let server = self.server;
        context.note(|| format!("connected to n{server}, session {session:#x}"));
        self.phase = Phase::Served;
        context.report(Report::Served { session, timeout: response.timeout_ms as u64 * MILLI });
    }

    fn hear_reply(&mut self, frame: &[u8], context: &mut Context<'_, Process>) {
        let (session, _) = self.session.expect("a connected client has a session");
        let (header, body): (ReplyHeader, _) = speech::split(frame).expect("the server sends a valid reply header");
        let at = header.zxid as Zxid;
        self.seen = self.seen.max(at);
        match header.xid {
            xid::PING => return,
            xid::NOTIFICATION => {
                let event: WatcherEvent<'_> = decode(body).expect("the server sends a valid watch event");
                let path = speech::number(&event.path).expect("clients only watch numbered znodes");
                self.watched.remove(&path);
                return context.report(Report::Seen(Seen::Notified { session, path }));
            }
            _ => {}
        }
        let asked = self.outstanding.pop_front();
        let xid = header.xid as Xid;
        let wish = asked.filter(|asked| asked.xid == xid).map(|asked| asked.wish);
        // A reply that is out of order is reported anyway, and the checks reject it.
        let answer = wish.map_or(Answer::Refused, |wish| speech::understand(wish, header.err, body));
        if let (Some(Wish::Read(path, true)), Answer::Value(None)) = (wish, answer) {
            self.watched.remove(&path);
        }
        context.report(Report::Seen(Seen::Replied { session, xid, zxid: at, answer }));
        self.done += usize::from(context.is_quiet());
        if wish == Some(Wish::Close) && header.err == 0 {
            self.session = None;
            self.hang_up_politely(context);
        }
    }

    fn hang_up_politely(&mut self, context: &mut Context<'_, Process>) {
        if let Some(conn) = self.conn.take() {
            context.close(conn);
        }
        self.outstanding.clear();
        self.watched.clear();
        self.phase = Phase::Alone(context.steady());
    }
}

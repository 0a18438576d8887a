//! A simulated client. It pipelines random requests on one session, keeps the session when it reconnects to another
//! server, and opens a new session when the old one ends.
//!
//! Every few milliseconds the client takes a step: it connects, sends requests, pings, or gives up on its connection.
//! It reports everything that it sends and receives to the checker.
//!
//! Invariant: a session's xids increase in the order of sending, across all its connections. A request that is
//! unanswered when a connection closes is never resent with the same xid. In a run with proxies, this holds
//! for the xids that the client reports, while those on the wire restart on each connection.

pub mod requests;

use std::collections::{BTreeSet, VecDeque};

use ids::SessionId;
use proto::jute::{Record as _, decode};
use proto::record::{ConnectRequest, ConnectResponse, ControlRequest, ReplyHeader, WatcherEvent, xid};
use tree::session::password;

use super::frames::{self, ClientOp};
use super::keeper::{self, Dialect, wire};
use super::proxied::{ProxyEvent, Reply, workload};
use super::{CLIENT_PORT, Process, Report, Setup};
use crate::check::nested::Batch;
use crate::check::{Answer, Call, CheckEvent, Path, ROOT, Session, WriteId, Xid, Zxid};
use crate::network::NodeId;
use crate::schedule::{MILLI, Micros, SECOND};
use crate::stream::StreamId;
use crate::world::{Context, Event};

/// The maximum number of outstanding requests: for a normal client, and for an eager one that overloads its server.
const OUTSTANDING_MAX: (usize, usize) = (6, 40);
/// The percentage of clients that are eager.
const EAGER_PERCENT: usize = 15;
/// The percentage of clients, other than the first, that only sync and read. A write at a deposed leader is never
/// committed and holds up all later syncs, so clients that write rarely notice a stale one.
const READER_PERCENT: usize = 25;
/// The number of replies that a client must receive after the last fault before it is finished.
const REPLIES_TO_FINISH: usize = 5;
/// The timeout for connecting and completing the handshake.
const HANDSHAKE_TIMEOUT: Micros = SECOND;
/// The percentage of requests that are reconfigurations, if membership is dynamic.
const RECONFIG_PERCENT: usize = 3;
/// The xid of an operator's requests. Their replies are not checked.
const CONTROL_XID: i32 = i32::MAX;
/// In a run with proxies: the percentage of abandoned connections whose other side is not notified, of connections that
/// authenticate, and of connections that start with a sync.
const UNNOTICED_PERCENT: usize = 30;
const AUTH_PERCENT: usize = 75;
const SYNC_PERCENT: usize = 70;
/// In a run with Keeper's extensions: the percentage of connections that read the feature flags, and of requests that are
/// for the nested znodes.
const FLAGS_PERCENT: usize = 80;
const NESTED_PERCENT: usize = 60;

/// The client's connection state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Disconnected. The next attempt is at the given time.
    Disconnected(Micros),
    /// Connecting or waiting for the handshake response, with the given deadline.
    Connecting(Micros),
    /// Connected, with an open session.
    Connected,
}

#[derive(Clone, Copy, Debug)]
struct PendingRequest {
    xid: Xid,
    op: ClientOp,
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
    last_zxid: Zxid,
    next_xid: Xid,
    /// The difference between the reported xids and those on this connection's wire.
    xid_offset: Xid,
    /// Whether this connection has authenticated.
    is_authenticated: bool,
    /// This connection's extensions, or `None` while it waits for the feature flags.
    dialect: Option<Dialect>,
    outstanding: VecDeque<PendingRequest>,
    outstanding_max: usize,
    /// Whether it only syncs and reads.
    is_reader: bool,
    /// The znodes that this connection watches.
    watched: BTreeSet<Path>,
    /// When the client last received a frame, and when it last sent one.
    received_at: Micros,
    sent_at: Micros,
    /// The number of replies received since the last fault ended.
    done: usize,
    is_finished: bool,
}

impl Client {
    /// Starts the client process.
    pub fn boot(setup: &Setup, context: &mut Context<'_, Process>) -> Client {
        context.timer(1 + context.steady() % (100 * MILLI), 0);
        let is_eager = context.random().chance(EAGER_PERCENT);
        let is_reader = context.id() > setup.servers && context.random().chance(READER_PERCENT);
        Client {
            setup: setup.clone(),
            phase: Phase::Disconnected(0),
            conn: None,
            server: 0,
            received: Vec::new(),
            session: None,
            last_zxid: 0,
            next_xid: 1,
            xid_offset: 0,
            is_authenticated: false,
            dialect: None,
            outstanding: VecDeque::new(),
            outstanding_max: if is_eager || is_reader { OUTSTANDING_MAX.1 } else { OUTSTANDING_MAX.0 },
            is_reader,
            watched: BTreeSet::new(),
            received_at: 0,
            sent_at: 0,
            done: 0,
            is_finished: false,
        }
    }

    /// Handles an event.
    pub fn on_event(&mut self, event: Event<()>, context: &mut Context<'_, Process>) {
        match event {
            Event::Timer { .. } => self.step(context),
            Event::Opened { conn } if self.conn == Some(conn) => self.send_handshake(context),
            Event::Bytes { conn, bytes } if self.conn == Some(conn) => {
                self.received.extend(bytes);
                self.on_frames(context);
            }
            Event::Closed { conn, .. } if self.conn == Some(conn) => {
                self.report_loss(context);
                self.conn = None;
                self.lost(context);
            }
            _ => {}
        }
    }

    fn step(&mut self, context: &mut Context<'_, Process>) {
        let (longest, mean) = (self.setup.think_time_max, self.setup.think_time_max / 2);
        let pause = if self.setup.are_clients_in_step {
            // Clocks drift, so a timer may fire shortly before its moment.
            mean + mean / 2 - (context.world_time() + mean / 2) % mean
        } else {
            1 + context.random().bits() % longest
        };
        context.timer(pause, 0);
        let now = context.steady();
        match self.phase {
            Phase::Disconnected(until) if now >= until => self.dial(context),
            Phase::Connecting(until) if now >= until => self.hang_up(context),
            Phase::Connected => self.step_connected(context),
            Phase::Disconnected(_) | Phase::Connecting(_) => {}
        }
    }

    fn dial(&mut self, context: &mut Context<'_, Process>) {
        self.server = match &self.setup.proxies {
            Some(proxies) => workload::choose_node(proxies, self.setup.servers, context.random()),
            None => context.random().below(self.setup.servers),
        };
        self.conn = Some(context.dial(self.server, CLIENT_PORT, HANDSHAKE_TIMEOUT));
        self.received.clear();
        self.phase = Phase::Connecting(context.steady() + HANDSHAKE_TIMEOUT);
    }

    fn send_handshake(&mut self, context: &mut Context<'_, Process>) {
        let (session, timeout_ms) = match self.session {
            Some((session, timeout_ms)) => (session as i64, timeout_ms),
            None => (0, self.setup.session_timeout_min_ms + context.random().below(3000) as i32),
        };
        let secret = password(SessionId::new(session));
        let request = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: self.last_zxid as i64,
            timeout_ms,
            session_id: session,
            password: Some(&secret),
            read_only: None,
        };
        self.send(frames::frame(|writer| request.encode(writer)), context);
    }

    fn send(&mut self, bytes: Vec<u8>, context: &mut Context<'_, Process>) {
        self.sent_at = context.steady();
        context.send(self.conn.expect("the client is connected"), bytes);
    }

    /// Aborts the connection. The client tries another server shortly afterwards.
    fn hang_up(&mut self, context: &mut Context<'_, Process>) {
        if let Some(conn) = self.conn.take() {
            context.abort(conn);
        }
        self.lost(context);
    }

    /// Leaves a working connection. Its reset may be lost, so that a proxy still regards it as open.
    fn abandon(&mut self, context: &mut Context<'_, Process>) {
        if self.setup.proxies.is_some() && context.random().chance(UNNOTICED_PERCENT) {
            self.conn = None;
        }
        self.hang_up(context);
    }

    /// Reports that an established connection has failed. That is expected while the session is being closed.
    fn report_loss(&self, context: &mut Context<'_, Process>) {
        if self.phase == Phase::Connected && self.outstanding.iter().all(|request| request.op != ClientOp::Close) {
            self.report(|| ProxyEvent::Lost, context);
        }
    }

    /// Reports an event of the current connection, in a run with proxies.
    fn report(&self, event: impl FnOnce() -> ProxyEvent, context: &mut Context<'_, Process>) {
        if let (Some(_), Some(conn)) = (&self.setup.proxies, self.conn) {
            context.report(Report::Proxied(conn, event()));
        }
    }

    fn lost(&mut self, context: &mut Context<'_, Process>) {
        if let (Phase::Connected, Some((session, _))) = (self.phase, self.session) {
            context.report(Report::Check(CheckEvent::Disconnected { session }));
        }
        self.outstanding.clear();
        self.watched.clear();
        self.phase = Phase::Disconnected(context.steady() + context.random().bits() % (200 * MILLI));
    }

    fn step_connected(&mut self, context: &mut Context<'_, Process>) {
        let now = context.steady();
        let (_, timeout_ms) = self.session.expect("a connected client has a session");
        let patience = timeout_ms as u64 * MILLI * 2 / 3;
        if now > self.received_at + patience && (now > self.sent_at + patience / 2 || !self.outstanding.is_empty()) {
            self.report_loss(context);
            return self.hang_up(context);
        }
        if context.random().below(100) < self.setup.reconnect_percent {
            // Move to another server immediately. That server may be behind what this client has seen.
            self.abandon(context);
            self.phase = Phase::Disconnected(now);
            return self.dial(context);
        }
        let late_auth_percent = self.late_auth_percent();
        if late_auth_percent > 0 && self.outstanding.is_empty() && context.random().chance(late_auth_percent) {
            self.is_authenticated = true;
            return self.send_special(xid::AUTH, ClientOp::Auth, context);
        }
        if !context.is_quiet() && context.random().chance(self.setup.control_percent) {
            let request = requests::choose_control(&self.setup, context.random());
            if let ControlRequest::CloseSession { session, .. } = request {
                context.report(Report::CloseRequested(session as Session));
            }
            return self.send(frames::encode_control(CONTROL_XID, &request), context);
        }
        if context.is_quiet() && self.done >= REPLIES_TO_FINISH {
            // Stop sending. On a slow network, some request would otherwise always be outstanding.
            if self.outstanding.is_empty() && !std::mem::replace(&mut self.is_finished, true) {
                context.report(Report::Finished);
            }
        } else if self.outstanding.len() < self.outstanding_max && context.random().chance(70) {
            // A reader spreads its requests, so that it still sends some late in a server's pause.
            let burst_max = if self.is_reader { 2 } else { self.outstanding_max / 2 };
            for _ in 0..1 + context.random().below(burst_max) {
                let wish = self.choose_op(context);
                self.send_op(wish, context);
                if wish == ClientOp::Close {
                    return;
                }
            }
            return;
        }
        if now > self.sent_at + patience / 3 {
            self.send_special(xid::PING, ClientOp::Ping, context);
        }
    }

    /// Returns the chance that the connection authenticates in a step in which it has no outstanding request.
    fn late_auth_percent(&self) -> usize {
        self.setup.proxies.as_ref().filter(|_| !self.is_authenticated).map_or(0, |proxies| proxies.late_auth_percent)
    }

    /// Sends a request that has a reserved xid.
    fn send_special(&mut self, xid: i32, op: ClientOp, context: &mut Context<'_, Process>) {
        self.send(frames::encode_request(WriteId { session: 0, xid: 0 }, xid, op), context);
    }

    fn choose_op(&mut self, context: &mut Context<'_, Process>) -> ClientOp {
        let paths = self.setup.paths as usize;
        let is_quiet = context.is_quiet();
        let random = context.random();
        if self.is_reader {
            return if random.chance(50) { ClientOp::Sync } else { ClientOp::Read(random.below(paths) as Path, false) };
        }
        if self.setup.operator.is_some() && !is_quiet && random.chance(RECONFIG_PERCENT) {
            let node = random.below(self.setup.servers);
            return if random.chance(35) {
                ClientOp::Leave(node)
            } else {
                ClientOp::Join { node, observes: random.chance(25) }
            };
        }
        let (has_proxies, is_watched) = (self.setup.proxies.is_some(), |path| self.watched.contains(&path));
        let op = if has_proxies {
            workload::choose_op(self.setup.paths, self.is_authenticated, random)
        } else {
            requests::choose(&self.setup, self.outstanding.is_empty(), is_watched, random)
        };
        // The reply to a long read would depend on the dialect.
        if self.setup.keeper.is_some() && (matches!(op, ClientOp::LongRead(..)) || random.chance(NESTED_PERCENT)) {
            let choose = |dialect| keeper::workload::choose(dialect, has_proxies, is_watched, random);
            return self.dialect.map_or(ClientOp::Sync, choose);
        }
        op
    }

    fn send_op(&mut self, wish: ClientOp, context: &mut Context<'_, Process>) {
        let (session, _) = self.session.expect("a connected client has a session");
        let xid = self.next_xid;
        self.next_xid += 1;
        let call = match wish {
            ClientOp::Read(path, false)
            | ClientOp::LongRead(path, _)
            | ClientOp::List(path, _)
            | ClientOp::AddWatch(path, _)
            | ClientOp::RemoveWatches(path) => Call::Read { path, watches: false },
            ClientOp::Read(path, true) | ClientOp::Watch(path) => {
                self.watched.insert(path);
                // Runs with proxies have a stricter check of their own for watches.
                Call::Read { path, watches: self.setup.proxies.is_none() }
            }
            ClientOp::Sync => Call::Sync,
            ClientOp::ReadFlags => Call::Read { path: ROOT, watches: false },
            ClientOp::Batch(batch) => {
                context.report(Report::Check(CheckEvent::BatchSent(WriteId { session, xid }, batch)));
                if batch.is_write() { Call::Write } else { Call::Read { path: ROOT, watches: false } }
            }
            _ => Call::Write,
        };
        context.report(Report::Check(CheckEvent::Invoked { session, xid, call }));
        self.outstanding.push_back(PendingRequest { xid, op: wish });
        let (write, wire_xid) = (WriteId { session, xid }, (xid - self.xid_offset) as i32);
        let mut request = frames::encode_request(write, wire_xid, wish);
        if self.setup.proxies.is_some() {
            let label = self.setup.write_ids.on_sent(wire_xid, write);
            request = frames::frame(|writer| writer.raw(&[&request[4..], &label].concat()));
        }
        self.send(request, context);
    }

    fn on_frames(&mut self, context: &mut Context<'_, Process>) {
        while self.conn.is_some()
            && let Some(frame) = frames::next_frame(&mut self.received)
        {
            self.received_at = context.steady();
            if self.phase == Phase::Connected {
                self.on_reply(&frame, context)
            } else {
                self.on_handshake(&frame, context)
            }
        }
    }

    fn on_handshake(&mut self, frame: &[u8], context: &mut Context<'_, Process>) {
        let response: ConnectResponse<'_> = decode(frame).expect("the server sends a valid ConnectResponse");
        if response.session_id == 0 {
            context.note(|| format!("session {:x?} has expired", self.session.map(|(session, _)| session)));
            // Like the real clients, it forgets its zxid, which a recovery may have lost.
            (self.session, self.last_zxid) = (None, 0);
            return self.hang_up(context);
        }
        let session = response.session_id as Session;
        if let Some((before, _)) = self.session {
            assert_eq!(before, session, "the server resumed a different session");
        } else {
            self.next_xid = 1;
            self.setup.roster.add(session);
            self.session = Some((session, response.timeout_ms));
        }
        let server = self.server;
        context.note(|| format!("connected to n{server}, session {session:#x}"));
        self.phase = Phase::Connected;
        context.report(Report::Served { session, timeout: response.timeout_ms as u64 * MILLI, seen: self.last_zxid });
        if self.setup.proxies.is_some() {
            self.begin_connection(session, context);
        } else {
            self.choose_dialect(context);
        }
    }

    /// Usually reads the feature flags, in a run with Keeper's extensions. That must be the connection's first request.
    fn choose_dialect(&mut self, context: &mut Context<'_, Process>) {
        self.dialect = Some(Dialect::ZooKeeper);
        if self.setup.keeper.is_some() && context.random().chance(FLAGS_PERCENT) {
            self.dialect = None;
            self.send_op(ClientOp::ReadFlags, context);
        }
    }

    /// Restarts the xids, as kazoo does, and usually authenticates and syncs.
    fn begin_connection(&mut self, session: Session, context: &mut Context<'_, Process>) {
        self.xid_offset = self.next_xid - 1;
        // With dynamic membership, the servers skip ACLs, so every connection has a user's rights.
        self.is_authenticated = self.setup.operator.is_some() || context.random().chance(AUTH_PERCENT);
        self.report(|| ProxyEvent::Opened { session, is_authenticated: self.is_authenticated }, context);
        if self.is_authenticated {
            self.send_special(xid::AUTH, ClientOp::Auth, context);
        }
        self.choose_dialect(context);
        if context.random().chance(SYNC_PERCENT) {
            self.send_op(ClientOp::Sync, context);
        }
        if self.late_auth_percent() > 0 {
            // Only this watch covers znodes that the connection cannot read yet.
            self.send_op(ClientOp::AddWatch(ROOT, true), context);
        }
    }

    fn on_reply(&mut self, frame: &[u8], context: &mut Context<'_, Process>) {
        let (session, _) = self.session.expect("a connected client has a session");
        let (header, body): (ReplyHeader, _) = frames::split(frame).expect("the server sends a valid reply header");
        let at = header.zxid as Zxid;
        self.last_zxid = self.last_zxid.max(header.zxid.max(0) as Zxid);
        match header.xid {
            xid::AUTH => {
                assert_eq!(header.err, 0, "authentication cannot fail");
                return self.report(|| ProxyEvent::Authenticated, context);
            }
            CONTROL_XID => return,
            xid::PING => {
                return self.report(|| ProxyEvent::Reply(Reply::decode(0, ClientOp::Ping, header, body)), context);
            }
            xid::NOTIFICATION => {
                let event: WatcherEvent<'_> = decode(body).expect("the server sends a valid watch event");
                let path = frames::number(&event.path).expect("clients only watch numbered znodes");
                self.watched.remove(&path);
                if self.setup.proxies.is_some() {
                    return self
                        .report(|| ProxyEvent::Notified { zxid: header.zxid, kind: event.event, path }, context);
                }
                return context.report(Report::Check(CheckEvent::Notified { session, path }));
            }
            _ => {}
        }
        let asked = self.outstanding.pop_front();
        let xid = (header.xid as Xid).wrapping_add(self.xid_offset);
        let wish = asked.filter(|asked| asked.xid == xid).map(|asked| asked.op);
        // A reply that is out of order is reported anyway, and the checks reject it.
        let answer = match wish {
            // The end of a local session is no transaction.
            Some(ClientOp::Close) if self.setup.has_local_sessions => Answer::Refused,
            Some(ClientOp::ReadFlags) => self.on_flags(body),
            Some(ClientOp::Batch(batch)) => self.on_results(WriteId { session, xid }, batch, header, body, context),
            Some(wish) => frames::decode_reply(wish, header.err, body),
            None => Answer::Refused,
        };
        if let (Some(ClientOp::Read(path, true)), Answer::Value(None)) = (wish, answer) {
            self.watched.remove(&path);
        }
        context.report(Report::Check(CheckEvent::Replied { session, xid, zxid: at, answer }));
        if let Some(op) = wish {
            self.report(|| ProxyEvent::Reply(Reply::decode(xid, op, header, body)), context);
        }
        self.done += usize::from(context.is_quiet());
        if wish == Some(ClientOp::Close) && header.err == 0 {
            self.session = None;
            self.close_gracefully(context);
        }
    }

    fn on_flags(&mut self, body: &[u8]) -> Answer {
        self.dialect = wire::decode_flags(body);
        let offered = self.setup.keeper.as_ref().map(|keeper| keeper.offered);
        assert!(self.dialect == offered, "dialect: the flags offer {:?} instead of {offered:?}", self.dialect);
        Answer::Refused
    }

    fn on_results(
        &self,
        id: WriteId,
        batch: Batch,
        header: ReplyHeader,
        body: &[u8],
        context: &mut Context<'_, Process>,
    ) -> Answer {
        let (keeper, dialect) = self.setup.keeper.as_ref().zip(self.dialect).expect("the client has sent a batch");
        let results = wire::decode(batch, dialect, header.err, body)
            .unwrap_or_else(|| panic!("dialect: with {dialect:?}, {batch:?} cannot return {header:?} {body:02x?}"));
        keeper.tally(batch, &results, self.server >= self.setup.servers);
        let is_written = batch.is_write() && results.iter().all(Result::is_ok);
        context.report(Report::Check(CheckEvent::BatchAnswered(id, header.zxid as Zxid, results)));
        if is_written { Answer::Written } else { Answer::Refused }
    }

    fn close_gracefully(&mut self, context: &mut Context<'_, Process>) {
        if let Some(conn) = self.conn.take() {
            context.close(conn);
        }
        self.outstanding.clear();
        self.watched.clear();
        self.phase = Phase::Disconnected(context.steady());
    }
}

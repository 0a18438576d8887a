//! Checks everything that clients send and receive, from the bytes on their connections.
//!
//! - [`admission`] checks which clients are turned away.
//! - [`handshake`] checks which sessions are granted, and [`connection`] follows each one that is.
//! - [`replies`] compares each reply with the model's, and [`writes`] each transaction with the request that has caused
//!   it.
//! - [`watcher`] predicts the events of a connection, and [`restoration`] those of setWatches.
//! - [`expiry`] checks when sessions end, and [`closures`] when servers close connections. [`rivals`] finds
//!   those that a delayed handshake has closed.
//! - [`terms`] checks what a member answers during and after an election.
//! - [`overdue`] checks that servers answer handshakes, and close the connections that they must not keep.
//!
//! Invariant: the checks follow only the latest connection of each session. A client that has resumed its session reads
//! nothing more from the earlier connections.

pub mod admission;
pub mod closures;
pub mod connection;
pub mod expiry;
pub mod handshake;
pub mod overdue;
pub mod replies;
pub mod restoration;
pub mod rivals;
pub mod terms;
pub mod watcher;
pub mod writes;

use std::collections::BTreeMap;

use super::Facts;
use super::event::{Change, ProxyEvent, Txn};
use super::history::Entry;
use super::rules::Rules;
use crate::model::wire::decode::decode_handshake;
use crate::model::wire::encode::Handshake;
use crate::model::wire::next_frame;
use crate::model::{Session, Zxid};
use crate::network::{NodeId, NodeSet, set_of};
use crate::schedule::Micros;
use crate::stream::StreamId;
use crate::world::Traffic;
use admission::Admissions;
use closures::Summary;
use connection::Connection;
use expiry::Lifetime;
use handshake::Attempt;
use overdue::Abandoned;
use writes::RequestLog;

/// The connections and the sessions of all clients.
#[derive(Default)]
pub struct Clients {
    streams: BTreeMap<StreamId, Stream>,
    sessions: BTreeMap<Session, SessionRecord>,
    admissions: Admissions,
    abandoned: Abandoned,
    /// For each server, when the client sent the newest write that the server has executed.
    last_write_sent_at: BTreeMap<NodeId, Micros>,
    /// The connections that had a session, and have ended.
    ended: Vec<Summary>,
}

/// The ends of a connection.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    /// The connection.
    pub conn: StreamId,
    /// The client.
    pub client: NodeId,
    /// The server, or `None` if the client is connected to a proxy.
    pub server: Option<NodeId>,
    /// When the client began to connect.
    pub dialed_at: Micros,
}

impl Route {
    /// Returns the nodes whose faults can affect the connection. A proxy may use any node.
    fn nodes(self) -> NodeSet {
        match self.server {
            Some(server) => set_of([server, self.client]),
            None => NodeSet::MAX,
        }
    }
}

/// What is known about a session.
#[derive(Default)]
pub struct SessionRecord {
    /// The password, once a client has received it.
    password: Option<[u8; 16]>,
    /// The server that opened the session. It is `None` if the client connected through a proxy, which hides the
    /// server, or if no client has been granted the session yet.
    opened_by: Option<NodeId>,
    /// The zxid with which the client opened the session, if that zxid was already lost then.
    lost_before: Option<Zxid>,
    /// Its latest connection.
    conn: Option<StreamId>,
    /// The handshakes that resume the session and have no known outcome, oldest first.
    open_attempts: Vec<Attempt>,
    lifetime: Lifetime,
    requests: RequestLog,
}

/// A connection that its client has not given up.
struct Stream {
    route: Route,
    /// The bytes after the last complete frame, in each direction.
    sent: Vec<u8>,
    received: Vec<u8>,
    phase: Phase,
}

/// How far a connection has got.
enum Phase {
    /// The client has not sent its handshake yet.
    Dialing,
    /// The handshake has no answer yet.
    Handshake(Attempt),
    /// The server has granted a session.
    Served(Box<Connection>),
    /// The server has reported the session as expired.
    Refused,
}

impl Clients {
    /// Handles the traffic on one connection.
    ///
    /// # Errors
    /// If it reveals a violation.
    pub fn on_traffic(
        &mut self,
        client: NodeId,
        conn: StreamId,
        traffic: Traffic,
        facts: Facts<'_>,
    ) -> Result<(), String> {
        if let Traffic::Dialed(node) = traffic {
            self.on_dialed(client, conn, node, facts);
            return Ok(());
        }
        if matches!(traffic, Traffic::Left | Traffic::Lost) {
            self.admissions.on_ended(conn, facts.now);
            self.abandoned.on_ended(conn);
        }
        let Some(mut stream) = self.streams.remove(&conn) else {
            return Ok(());
        };

        let with_context = |problem| format!("{problem}, on c{} of n{client}", conn.0);
        match traffic {
            Traffic::Sent(bytes) => {
                stream.sent.extend(bytes);
                while let Some(frame) = next_frame(&mut stream.sent) {
                    self.on_sent(&mut stream, &frame, facts).map_err(with_context)?;
                }
            }
            Traffic::Received(bytes) => {
                stream.received.extend(bytes);
                if let Phase::Served(connection) = &mut stream.phase {
                    connection.on_bytes(facts.now);
                }
                while let Some(frame) = next_frame(&mut stream.received) {
                    self.on_received(&mut stream, &frame, facts).map_err(with_context)?;
                }
            }
            Traffic::ShutDown => {
                if let Phase::Served(connection) = &mut stream.phase {
                    connection.expect_close(facts.now);
                }
            }
            Traffic::Left => {
                self.end(stream, None, facts.rules);
                return Ok(());
            }
            Traffic::Lost => {
                self.end(stream, Some(facts.now), facts.rules);
                return Ok(());
            }
            Traffic::Dialed(_) => unreachable!("a connection is dialed once"),
        }
        self.streams.insert(conn, stream);
        Ok(())
    }

    /// Handles what `proxy` does for a connection.
    ///
    /// # Errors
    /// If the proxy moves a session that it must let expire.
    pub fn on_proxy_event(
        &mut self,
        proxy: NodeId,
        conn: StreamId,
        event: ProxyEvent,
        facts: Facts<'_>,
    ) -> Result<(), String> {
        match event {
            ProxyEvent::Moves(member) => self.admissions.on_move(conn, member, facts.now),
            ProxyEvent::WithholdsRefusal => self.admissions.on_withheld_refusal(conn, facts),
            _ => {}
        }

        let Some(stream) = self.streams.get_mut(&conn) else {
            return Ok(());
        };
        let Phase::Served(connection) = &mut stream.phase else {
            return Ok(());
        };

        let timeout = self.sessions[&connection.session()].lifetime.granted_timeout();
        connection.on_proxy_event(proxy, event, timeout, facts)
    }

    /// Forgets the connections of a client that has crashed.
    pub fn on_crash(&mut self, client: NodeId, rules: &Rules) {
        self.abandoned.on_crash(client);
        let is_own = |_: &StreamId, stream: &mut Stream| stream.route.client == client;
        let streams: Vec<_> = self.streams.extract_if(.., is_own).collect();
        for (_, stream) in streams {
            self.end(stream, None, rules);
        }
    }

    /// Records when a leader first proposes to close a session. Other proposals are ignored.
    pub fn on_proposed(&mut self, txn: &Txn, now: Micros) {
        if let Change::CloseSession { .. } = txn.change {
            let record = self.sessions.entry(txn.stamp.session).or_default();
            record.lifetime.on_closing(now);
        }
    }

    /// Handles a committed transaction that opens or closes a session. Other transactions are ignored.
    ///
    /// # Errors
    /// If it ends a session too early.
    pub fn on_committed(&mut self, entry: &Entry, facts: Facts<'_>) -> Result<(), String> {
        let closes_session = match entry.txn.change {
            Change::OpenSession { .. } => false,
            Change::CloseSession { .. } => true,
            _ => return Ok(()),
        };

        let record = self.sessions.entry(entry.txn.stamp.session).or_default();
        let ends_global_session = closes_session && record.lifetime.was_opened();
        if ends_global_session
            && let Some(stream) = record.conn.and_then(|conn| self.streams.get_mut(&conn))
            && let Phase::Served(connection) = &mut stream.phase
            && !connection.is_read_only()
        {
            connection.expect_close(facts.now);
        }
        record.lifetime.on_committed(entry, facts)
    }

    /// Checks that no reply, no close of a connection and no expiry is overdue.
    ///
    /// # Errors
    /// If a client has waited for too long, or a session has outlived its timeout.
    pub fn check_deadlines(&self, facts: Facts<'_>) -> Result<(), String> {
        for stream in self.streams.values() {
            let last_write_sent_at = match stream.route.server {
                Some(server) => self.last_write_sent_at.get(&server).copied().unwrap_or(0),
                None => 0,
            };
            match &stream.phase {
                Phase::Dialing => overdue::check_silent(stream.route, facts)?,
                Phase::Handshake(attempt) => {
                    overdue::check_handshake(stream.route, attempt.sent_at, facts)?;
                    // A follower commits a write early, but a resume waits one more round trip for the leader's reply.
                    let route = stream.route;
                    let since = attempt.sent_at + overdue::slow_link_delay(route, facts);
                    overdue::check_overtaken(route, route.dialed_at, since, last_write_sent_at, facts)?;
                }
                Phase::Served(connection) => {
                    connection.check_progress(facts)?;
                    connection.check_overtaken(last_write_sent_at, facts)?;
                    connection.check_eviction(&self.sessions[&connection.session()], facts)?;
                }
                Phase::Refused => {}
            }
        }
        self.abandoned.check(facts)?;
        self.check_overdue_sessions(facts)
    }

    /// Checks that no session stays open beyond its timeout, in a healthy ensemble or under one leader.
    fn check_overdue_sessions(&self, facts: Facts<'_>) -> Result<(), String> {
        let healthy_since = facts.healthy_since();
        for (session, _) in facts.history.committed_state().sessions() {
            let record = &self.sessions[session];
            let Some(since) = record.lifetime.silent_under_one_leader_since(facts).or(healthy_since) else {
                continue;
            };
            // A session whose password no client has received may belong to a proxy. The checks do not see that
            // session's traffic, so they cannot know when it is due to expire.
            if record.password.is_some() || !facts.rules.has_proxies {
                let checked = record.lifetime.check_overdue(since, facts);
                checked.map_err(|problem| format!("expiry: session {session:#x} {problem}"))?;
            }
        }
        Ok(())
    }

    /// Runs the checks that depend on what has happened later.
    ///
    /// # Errors
    /// If a transaction has no request, or a server has closed or accepted a connection that it should not have.
    pub fn finish(&self, facts: Facts<'_>) -> Result<(), String> {
        if facts.rules.is_scripted {
            return Ok(());
        }
        writes::check_all(&self.sessions, facts)?;
        self.admissions.check(&self.ended, &self.sessions, facts)?;
        closures::check(&self.ended, &self.sessions, facts)
    }

    /// Forgets the handshakes and the closed connections, because the history that explains them has been rewound.
    pub fn on_rewound(&mut self) {
        self.ended.clear();
        self.admissions.forget_handshakes();
    }

    /// Forgets the global sessions, because a newly founded ensemble has replaced the one that stored them. Local
    /// sessions are kept, because they exist only in a member's memory, and that member may still have them.
    pub fn forget_sessions(&mut self) {
        self.streams
            .retain(|_, stream| !matches!(stream.phase, Phase::Served(_)));
        self.sessions.retain(|_, record| !record.lifetime.was_opened());
        for record in self.sessions.values_mut() {
            record.conn = None;
            record.requests = RequestLog::default();
        }
        self.abandoned = Abandoned::default();
        self.admissions.forget_handshakes();
        self.ended.clear();
    }

    fn on_dialed(&mut self, client: NodeId, conn: StreamId, target: NodeId, facts: Facts<'_>) {
        let is_server = target < facts.rules.servers;
        let route = Route {
            conn,
            client,
            server: is_server.then_some(target),
            dialed_at: facts.now,
        };
        let stream = Stream {
            route,
            sent: Vec::new(),
            received: Vec::new(),
            phase: Phase::Dialing,
        };
        self.streams.insert(conn, stream);
        self.admissions.on_dialed(route);
    }

    fn on_sent(&mut self, stream: &mut Stream, frame: &[u8], facts: Facts<'_>) -> Result<(), String> {
        match &mut stream.phase {
            Phase::Dialing => {
                let handshake = decode_handshake(frame).ok_or("harness: a client has sent an invalid handshake")?;
                self.on_handshake(stream.route, &handshake, facts);
                stream.phase = Phase::Handshake(Attempt::new(stream.route, handshake, facts));
                Ok(())
            }
            Phase::Served(connection) => {
                let record = self
                    .sessions
                    .get_mut(&connection.session())
                    .expect("the session was granted");
                let closed_by_operator = connection.on_request(frame, record, facts)?;
                if let Some(session) = closed_by_operator {
                    self.sessions.entry(session).or_default().lifetime.allow_early_end();
                }
                Ok(())
            }
            Phase::Handshake(_) | Phase::Refused => {
                Err("harness: a client has sent a request without a session".to_owned())
            }
        }
    }

    /// Stops following the previous connection of the session, if the handshake resumes one with the right password.
    fn on_handshake(&mut self, route: Route, handshake: &Handshake, facts: Facts<'_>) {
        let Some(record) = self.sessions.get_mut(&handshake.session) else {
            return;
        };
        if record.password != Some(handshake.password) {
            return;
        }

        let earlier_conn = record.on_resume(route, handshake, facts);
        let Some(earlier) = earlier_conn.and_then(|conn| self.streams.remove(&conn)) else {
            return;
        };
        if let Phase::Served(_) = earlier.phase {
            self.abandoned.add(earlier.route, handshake.session);
        }
        self.end(earlier, None, facts.rules);
    }

    fn on_received(&mut self, stream: &mut Stream, frame: &[u8], facts: Facts<'_>) -> Result<(), String> {
        match &mut stream.phase {
            Phase::Handshake(attempt) => {
                let connection = attempt.conclude(frame, stream.route, &mut self.sessions, facts)?;
                if attempt.handshake.session == 0 {
                    self.admissions.on_opened(stream.route, facts.now);
                }
                match connection {
                    Some(connection) => {
                        self.abandoned.on_granted(connection.session(), facts.now);
                        stream.phase = Phase::Served(Box::new(connection));
                    }
                    None => stream.phase = Phase::Refused,
                }
                Ok(())
            }
            Phase::Served(connection) => {
                let record = self
                    .sessions
                    .get_mut(&connection.session())
                    .expect("the session was granted");
                connection.on_frame(frame, record, facts)?;
                if let Some(server) = stream.route.server {
                    let last_write_sent_at = self.last_write_sent_at.entry(server).or_default();
                    *last_write_sent_at = connection.last_write_sent_at().max(*last_write_sent_at);
                }
                Ok(())
            }
            Phase::Dialing | Phase::Refused => {
                Err("sessions: a connection without a session receives a frame".to_owned())
            }
        }
    }

    /// Stops following a connection. `lost_at` is when the server or the network ended it, or `None` if the client did.
    fn end(&mut self, stream: Stream, lost_at: Option<Micros>, rules: &Rules) {
        match (stream.phase, lost_at) {
            (Phase::Served(connection), _) => {
                let record = &self.sessions[&connection.session()];
                self.ended.push(connection.summary(lost_at, record, rules));
            }
            (Phase::Handshake(attempt), Some(at)) => self.admissions.on_unanswered(stream.route, attempt, at),
            _ => {}
        }
    }
}

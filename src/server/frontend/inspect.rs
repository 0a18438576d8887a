//! What operators can see of a frontend, and their orders to close connections.

pub mod browse;
pub(crate) mod slow;
pub mod status_query;

use ids::SessionId;
use metrics::Counter;
use process::shared::shedding::{ShedOrder, ShedOutcome};
use proto::record::ControlReply;
use runtime::clock::Now;
use runtime::work::{self, Slice};
use status::command::FourLetterCommand;
use status::report::{ConnSessionStatus, ConnStatus};
use status::roles::{FrontendStatus, RoleStatus, StatusQueryId};
use tree::watch::WatcherId;

use super::connection::{Conn, Phase, shed};
use super::four_letter::Reporter;
use super::{Frontend, control};
use crate::mailbox::messages::ToReplica;
use status_query::{Requester, StatusQuery};

impl Frontend {
    /// Describes the connections, the queued requests and the last reply in one line, for the thread dump.
    pub fn describe(&self, now: Now) -> String {
        let last = self.conns.iter().map(|conn| &conn.stats).filter(|stats| stats.last_response.to_i64() > 0);
        let last = last.max_by_key(|stats| stats.last_response).map_or("nothing answered yet".to_owned(), |stats| {
            let ago_ms = now.monotonic.to_i64() - stats.last_response.to_i64();
            format!("last answered {} {ago_ms} ms ago", stats.last_op)
        });
        let (mode, (conns, sessions)) = (self.context.mode.name(), self.connections_and_sessions());
        let (queued, paused) = (self.context.backlog.get().requests, self.intake.backpressure.count());
        format!(
            "mode {mode}, {conns} connections with {sessions} sessions, {queued} requests queued, {paused} connections paused, {last}"
        )
    }

    pub(crate) fn connections_and_sessions(&self) -> (usize, usize) {
        (self.conns.len(), self.conns.session_count())
    }

    /// Returns a number that changes whenever the tree is replaced.
    pub(crate) fn tree_replacements(&self) -> u64 {
        self.tree_replacements
    }

    /// Executes one slice of an order, starting at slot `first`. Returns the slot at which to continue, if any.
    pub(crate) fn shed(&mut self, order: ShedOrder, first: u32, outcome: &mut ShedOutcome, now: Now) -> Option<u32> {
        let slice = Slice::begin();
        for slot in first..self.conns.slot_count() as u32 {
            if outcome.closed == order.count_max || slice.is_used_up() {
                return (outcome.closed < order.count_max).then_some(slot);
            }
            work::charge(1);
            if self.conns.in_slot(slot).is_some_and(|conn| shed::close_if_in(conn, order, outcome, &self.context, now))
            {
                self.metrics.count(Counter::ConnectionsShed, 1);
            }
        }
        None
    }

    pub(crate) fn query_status(&mut self, requester: Requester, command: FourLetterCommand, now: Now) {
        self.intake.status_queries.begin(requester, command, &self.context, now);
    }

    /// Completes timed-out queries with the parts that have arrived. Returns false if no query remains.
    pub fn expire_status_queries(&mut self, now: Now) -> bool {
        while let Some(query) = self.intake.status_queries.take_expired(now) {
            self.end_status_query(query, now);
        }
        !self.intake.status_queries.is_empty()
    }

    /// Sends this frontend's part of a query to the replica.
    pub(super) fn send_status(&mut self, id: StatusQueryId, command: FourLetterCommand) {
        let mut status = FrontendStatus {
            metrics: command.needs_metrics().then(|| self.metrics.clone()),
            connections: self.conns.len(),
            in_process: self.context.backlog.get().requests,
            held_bytes: self.budget.held_bytes(),
            result_bytes: self.results.held_bytes(),
            not_read: self.intake.backpressure.count(),
            drop_probability: self.intake.handshakes.drop_probability(),
            watch_count: self.watches.len(),
            watches: self.watches.totals(),
            ..FrontendStatus::default()
        };
        // A watcher has no session while the watches of its closed connection are being removed.
        let mut session_of = |watcher: &WatcherId| self.conns.in_slot(watcher.0).map(|conn| conn.session);
        match command {
            FourLetterCommand::Wchc => self.watches.by_watcher(|watcher, paths| {
                let paths = paths.iter().map(|&path| path.to_owned()).collect();
                status.by_session.extend(session_of(&watcher).map(|session| (session, paths)));
            }),
            // The totals of several frontends cannot simply be added, because they may watch the same paths.
            FourLetterCommand::Wchs if self.context.count == 1 => {}
            FourLetterCommand::Wchp | FourLetterCommand::Wchs => self.watches.by_path(|path, watchers| {
                let sessions: Vec<_> = watchers.iter().filter_map(&mut session_of).collect();
                status.by_path.extend((!sessions.is_empty()).then(|| (path.to_owned(), sessions)));
            }),
            FourLetterCommand::Page => status.seen = self.stats.sampler.take(),
            FourLetterCommand::Cons | FourLetterCommand::Stat => {
                status.conns.extend(self.conns.iter().map(conn_status))
            }
            FourLetterCommand::Dump => {
                status.timeouts.extend(self.conns.iter().map(|it| (it.peer(), it.session, it.timeout_ms)))
            }
            FourLetterCommand::Crst => self.conns.iter_mut().for_each(|conn| conn.stats.reset()),
            FourLetterCommand::Srst => self.metrics.reset(),
            _ => {}
        }
        self.context.to_replica.post(ToReplica::Status(id, Box::new(RoleStatus::Frontend(status))));
    }

    pub(super) fn end_status_query(&mut self, (requester, mut query): (Requester, StatusQuery), now: Now) {
        let reporter = Reporter::new(&self.context, &self.digests);
        match requester {
            Requester::Client(id) => {
                let text = reporter.status_query_output(&query, now);
                self.respond(id, now, |client| client.reply_with_text(&text));
            }
            // The caller may have given up.
            Requester::Thread(reply) => drop(reply.send(reporter.report(&mut query, now))),
            Requester::Control(envelope) => {
                query.command = FourLetterCommand::Srvr;
                let reply = match query.missing {
                    0 => control::status(
                        &self.context,
                        &envelope,
                        &query,
                        reporter.status_query_output(&query, now),
                        now,
                    ),
                    _ => ControlReply::Refused { reason: "the member is overloaded; try again".to_owned() },
                };
                self.context.to_replica.post(ToReplica::Described(Box::new(envelope.answer(reply))));
            }
        }
    }
}

fn conn_status(conn: &Conn) -> ConnStatus {
    let stats = &conn.stats;
    let session = (conn.session != SessionId::NONE && conn.phase != Phase::Establishing).then(|| ConnSessionStatus {
        id: conn.session,
        last_op: stats.last_op,
        established_ms: stats.established.to_i64(),
        timeout_ms: conn.timeout_ms,
        last_cxid: stats.last_cxid,
        last_zxid: stats.last_zxid,
        last_response_ms: stats.last_response.to_i64(),
        last_latency_ms: stats.last_latency_ms,
        latency: stats.latency,
    });
    ConnStatus {
        is_secure: conn.link.is_sealed(),
        peer: conn.link.peer_addr(),
        reading: conn.phase != Phase::Closing && conn.phase != Phase::Finished,
        writing: conn.link.pending_bytes() > 0,
        queued: conn.pipeline.backlog().requests,
        received: stats.received,
        sent: stats.sent,
        session,
    }
}

//! What operators can see of a frontend, and their orders to close connections.

pub mod browse;
pub(crate) mod slow;
pub mod status_query;

use std::rc::Rc;

use futures_channel::oneshot;
use ids::SessionId;
use metrics::Counter;
use process::shared::shedding::{ShedOrder, ShedOutcome};
use proto::record::ControlEnvelope;
use runtime::clock::Now;
use runtime::work::{self, Slice};
use status::command::FourLetterCommand;
use status::report::{ConnSessionStatus, ConnStatus};
use status::roles::{FrontendStatus, RoleStatus, StatusQueryId};
use status::scan::{Page, Row, Scan};
use status::status_report::StatusReport;
use status::text;
use tree::watch::WatcherId;

use super::connection::{Conn, Phase, op_letters, shed};
use super::four_letter::Reporter;
use super::{Frontend, control};
use crate::mailbox::messages::{ConnId, PageRequest, ToReplica};
use status_query::{Lane, Requester, StatusQuery};

/// A formatted report.
pub(crate) enum StatusAnswer {
    Text(ConnId, String),
    Control(Box<ControlEnvelope>),
    /// The requester has received the report itself.
    Sent,
}

impl Frontend {
    /// Describes the connections, the queued requests and the last reply in one line, for the thread dump.
    pub fn describe(&self, now: Now) -> String {
        let last = self.stats.last.map_or("nothing answered yet".to_owned(), |(op, at)| {
            format!(
                "last answered {} {} ms ago",
                op_letters(op),
                now.monotonic.to_i64() - at.to_i64()
            )
        });
        let mode = self.context.mode.name();
        let (conns, sessions) = self.connections_and_sessions();
        let queued = self.context.backlog.get().requests;
        let paused = self.intake.backpressure.count();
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
            if self
                .conns
                .in_slot(slot)
                .is_some_and(|conn| shed::close_if_in(conn, order, outcome, &self.context, now))
            {
                self.metrics.count(Counter::ConnectionsShed, 1);
            }
        }
        None
    }

    pub(crate) fn query_status(&mut self, requester: Requester, command: FourLetterCommand, now: Now) {
        // A thread that is refused sees its channel close.
        if let Err(Requester::Control(envelope)) =
            self.intake
                .status_queries
                .submit(requester, command, &self.context, now)
        {
            self.send_answer(
                StatusAnswer::Control(Box::new(envelope.answer(control::overloaded()))),
                now,
            );
        }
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
            index: self.context.index,
            metrics: command.needs_metrics().then(|| self.metrics.clone()),
            connections: self.conns.len(),
            in_process: self.context.backlog.get().requests,
            held_bytes: self.budget.held_bytes(),
            watch_bytes: self.watches.memory_bytes() as usize,
            result_bytes: self.results.held_bytes(),
            not_read: self.intake.backpressure.count(),
            drop_probability: self.intake.handshakes.drop_probability(),
            watch_count: self.watches.len(),
            watches: self.watches.totals(),
            ..FrontendStatus::default()
        };
        match command {
            FourLetterCommand::Page => status.seen = self.stats.sampler.take(),
            FourLetterCommand::Srst => self.metrics.reset(),
            _ => {}
        }
        self.context
            .to_replica
            .post(ToReplica::Status(id, Box::new(RoleStatus::Frontend(status))));
    }

    pub(super) fn end_status_query(&mut self, (requester, mut query): (Requester, StatusQuery), now: Now) {
        let report = Reporter::new(&self.context, &self.digests).report(&mut query, now);
        let answer = self.formatter(requester, query.command, now)(report);
        self.send_answer(answer, now);
    }

    pub(crate) fn status_lanes(&self) -> impl Iterator<Item = Rc<Lane>> {
        self.intake.status_queries.lanes.iter().cloned()
    }

    /// Begins the status query for a request that has left its lane.
    pub(crate) fn request_report(&mut self, command: FourLetterCommand, now: Now) -> oneshot::Receiver<StatusReport> {
        let (reply, report) = oneshot::channel();
        self.intake
            .status_queries
            .begin(Requester::Thread(reply), command, &self.context, now);
        report
    }

    /// Asks the owner of a table for a page.
    pub(crate) fn request_page(&mut self, frontend: u16, scan: Scan) -> oneshot::Receiver<Page> {
        let (reply, page) = oneshot::channel();
        if frontend != self.context.index || matches!(scan, Scan::Expiries(..)) {
            self.context
                .to_replica
                .post(ToReplica::ReadPage(Box::new(PageRequest { frontend, scan, reply })));
        } else {
            drop(reply.send(self.read_page(scan)));
        }
        page
    }

    pub(super) fn read_page(&mut self, scan: Scan) -> Page {
        let conns = &mut self.conns;
        let tree = self.context.tree.borrow();
        let mut of_conns = |first, position: fn(u32) -> Scan, visit: fn(&mut Conn) -> Option<Row>| {
            let slots = first..conns.slot_count() as u32;
            Page::fill(slots.map(|slot| (position(slot), conns.in_slot(slot).and_then(visit))))
        };
        match scan {
            Scan::Connections(first) => of_conns(first, Scan::Connections, |it| Some(Row::Connection(conn_status(it)))),
            Scan::Timeouts(first) => of_conns(first, Scan::Timeouts, |it| {
                Some(Row::Timeout(it.peer(), it.session, it.timeout_ms))
            }),
            Scan::ResetStats(first) => of_conns(first, Scan::ResetStats, |conn| {
                conn.stats.reset();
                None
            }),
            Scan::Watches(first) => Page::fill(self.watches.slots_from(first).map(|(slot, watch)| {
                // A watcher has no session while the watches of its closed connection are being removed.
                let row = watch.and_then(|(id, path)| Some(Row::Watch(id, conns.in_slot(id.0)?.session, path.into())));
                (Scan::Watches(slot), row)
            })),
            Scan::Watchers(first) => Page::fill((first..conns.slot_count() as u32).map(|slot| {
                let conn = conns
                    .in_slot(slot)
                    .filter(|_| self.watches.is_reported(WatcherId(slot)));
                (
                    Scan::Watchers(slot),
                    conn.map(|conn| Row::Watcher(WatcherId(slot), conn.session)),
                )
            })),
            Scan::Ephemerals(first) => Page::of_ephemerals(&tree, first),
            Scan::Sessions(first) => Page::of_sessions(&tree, first),
            Scan::Quotas(first) => Page::of_quotas(&tree, &first),
            Scan::Expiries(..) => unreachable!("the replica reads its own tables"),
        }
    }

    /// Returns whether the requester is known to have stopped waiting.
    pub(crate) fn is_gone(&mut self, requester: &Requester) -> bool {
        match requester {
            Requester::Client(id) => self.conns.get(*id).is_none(),
            Requester::Thread(reply) => reply.is_canceled(),
            Requester::Control(_) => false,
        }
    }

    /// Returns the function that turns a report into the requester's answer. Any thread may call it.
    pub(crate) fn formatter(
        &self,
        requester: Requester,
        command: FourLetterCommand,
        now: Now,
    ) -> Box<dyn FnOnce(StatusReport) -> StatusAnswer + Send> {
        let options = Reporter::new(&self.context, &self.digests).text_options(now);
        match requester {
            Requester::Client(id) => {
                Box::new(move |report| StatusAnswer::Text(id, text::format(command, &report, options)))
            }
            Requester::Thread(reply) => Box::new(|report| {
                // The caller may have given up.
                drop(reply.send(report));
                StatusAnswer::Sent
            }),
            Requester::Control(envelope) => {
                let scope = control::StatusScope::new(&self.context, &envelope);
                Box::new(move |report| {
                    let reply = control::status(&envelope, scope, &report, options);
                    StatusAnswer::Control(Box::new(envelope.answer(reply)))
                })
            }
        }
    }

    pub(crate) fn send_answer(&mut self, answer: StatusAnswer, now: Now) {
        match answer {
            StatusAnswer::Text(id, text) => _ = self.respond(id, now, |client| client.reply_with_text(text)),
            StatusAnswer::Control(reply) => self.context.to_replica.post(ToReplica::Described(reply)),
            StatusAnswer::Sent => {}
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

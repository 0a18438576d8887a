//! Status queries: collect the state of every frontend and of the replica, for a four-letter command or the admin
//! port.
//!
//! The query goes to the replica, which forwards it to every frontend. Each frontend's part comes back through the replica. The
//! result is built when all parts have arrived, or from the available parts after [`STATUS_QUERY_TIMEOUT`]. With one
//! executor, all of this happens in one turn. `four_letter` formats the output.
//!
//! Invariant: the requesting connection waits in `Closing`. Nothing more is read from it, and the output is its last
//! reply.

use std::time::Duration;

use futures_channel::oneshot;
use ids::SessionId;
use metrics::Metrics;
use proto::record::{ControlEnvelope, ControlReply};
use runtime::clock::Now;
use status::command::FourLetterCommand;
use status::roles::{FrontendStatus, ReplicaStatus, RoleStatus, StatusQueryId};
use status::status_report::StatusReport;

use crate::frontend::Frontend;
use crate::frontend::connection::Phase;
use crate::mailbox::messages::{ConnId, ToReplica};

/// How long a query waits for an unresponsive core. A frontend should never need even 1% of this.
pub const STATUS_QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// The status queries in progress on this frontend.
#[derive(Debug, Default)]
pub(crate) struct StatusQueries {
    last: u32,
    open: Vec<StatusQuery>,
}

/// A status query and the parts collected so far.
#[derive(Debug)]
pub(crate) struct StatusQuery {
    number: u32,
    requester: Requester,
    pub(crate) command: FourLetterCommand,
    missing: usize,
    began: Now,
    /// The merged metrics of all roles.
    pub(crate) metrics: Metrics,
    /// The status of each frontend that has responded.
    pub(crate) frontends: Vec<FrontendStatus>,
    /// The replica's status.
    pub(crate) replica: ReplicaStatus,
}

/// The origin of a query.
#[derive(Debug)]
enum Requester {
    /// A connection, which gets the command's text output.
    Client(ConnId),
    /// Another thread, which formats the result itself.
    Thread(oneshot::Sender<StatusReport>),
    /// A control request, which may come from another member.
    Control(Box<ControlEnvelope>),
}

impl Frontend {
    /// Starts a query for a connection's four-letter command. The reply is sent when it completes.
    pub(crate) fn query_status_for_client(&mut self, id: ConnId, word: FourLetterCommand, now: Now) {
        if let Some(conn) = self.conn(id) {
            conn.phase = Phase::Closing;
        }
        self.begin_status_query(Requester::Client(id), word, now);
    }

    /// Starts a query for another thread.
    pub fn query_status_for_thread(
        &mut self,
        word: FourLetterCommand,
        answer: oneshot::Sender<StatusReport>,
        now: Now,
    ) {
        self.begin_status_query(Requester::Thread(answer), word, now);
    }

    /// Starts a query for a control request.
    pub(crate) fn query_status_for_control(&mut self, envelope: Box<ControlEnvelope>, now: Now) {
        self.begin_status_query(Requester::Control(envelope), FourLetterCommand::Stat, now);
    }

    fn begin_status_query(&mut self, requester: Requester, word: FourLetterCommand, now: Now) {
        self.status_queries.last = self.status_queries.last.wrapping_add(1);
        let number = self.status_queries.last;
        self.status_queries.open.push(StatusQuery {
            number,
            requester,
            command: word,
            missing: self.frontend_count + 1,
            began: now,
            metrics: self.shared.admin_metrics(),
            frontends: Vec::new(),
            replica: ReplicaStatus::default(),
        });
        self.to_replica.post(ToReplica::QueryStatus(StatusQueryId { frontend: self.index, number }, word));
        self.status_work.notify();
    }

    /// Sends this frontend's part of a query to the replica.
    pub(crate) fn send_core_status(&mut self, query: StatusQueryId, word: FourLetterCommand) {
        let status = FrontendStatus {
            metrics: word.needs_metrics().then(|| self.metrics.clone()),
            connections: self.connections,
            in_process: self.waiting.get().requests,
            held_bytes: self.held_here(),
            result_bytes: self.results.held_bytes(),
            not_read: self.paused.count(),
            drop_probability: self.handshakes.drop_probability(),
            watch_count: self.watches.len(),
            watches: self.watches.totals(),
            ..FrontendStatus::default()
        };
        let status = match word {
            FourLetterCommand::Page => FrontendStatus { seen: self.sampler.take(), ..status },
            FourLetterCommand::Cons | FourLetterCommand::Stat => FrontendStatus { conns: self.connections(), ..status },
            FourLetterCommand::Dump => FrontendStatus { timeouts: self.timeouts(), ..status },
            FourLetterCommand::Wchc => FrontendStatus { by_session: self.watched_by_session(), ..status },
            // The totals of several cores cannot simply be added, because they may watch the same paths.
            FourLetterCommand::Wchs if self.frontend_count == 1 => status,
            FourLetterCommand::Wchp | FourLetterCommand::Wchs => {
                FrontendStatus { by_path: self.watched_by_path(), ..status }
            }
            _ => status,
        };
        match word {
            FourLetterCommand::Crst => {
                self.slots.iter_mut().filter_map(|slot| slot.conn.as_mut()).for_each(|conn| conn.stats.reset());
            }
            FourLetterCommand::Srst => self.metrics.reset(),
            _ => {}
        }
        self.to_replica.post(ToReplica::Status(query, Box::new(RoleStatus::Frontend(status))));
    }

    /// Handles a part that has arrived.
    pub(crate) fn on_status_part(&mut self, id: StatusQueryId, status: RoleStatus, now: Now) {
        let open = &mut self.status_queries.open;
        // Ignore a part that arrives after the query timed out.
        let Some(at) = open.iter().position(|query| query.number == id.number) else { return };
        let query = &mut open[at];
        query.missing -= 1;
        let metrics = match status {
            RoleStatus::Frontend(mut status) => {
                let metrics = status.metrics.take();
                query.frontends.push(status);
                metrics
            }
            RoleStatus::Replica(mut status) => {
                let metrics = status.metrics.take();
                query.replica = status;
                metrics
            }
        };
        // Most commands need no metrics, and merging even empty ones is slow.
        metrics.iter().for_each(|metrics| query.metrics.merge(metrics));
        if query.missing == 0 {
            let query = self.status_queries.open.swap_remove(at);
            self.end_status_query(query, now);
        }
    }

    fn end_status_query(&mut self, mut query: StatusQuery, now: Now) {
        if let Requester::Client(id) = query.requester {
            let text = self.status_query_output(&query, now);
            return self.send_command_output(id, &text);
        }
        if let Requester::Control(envelope) = &query.requester {
            query.command = FourLetterCommand::Srvr;
            let reply = match query.missing {
                0 => self.control_status(envelope, &query, self.status_query_output(&query, now), now),
                _ => ControlReply::Refused { reason: "the member is overloaded; try again".to_owned() },
            };
            return self.to_replica.post(ToReplica::Described(Box::new(envelope.answer(reply))));
        }
        let report = self.report(&mut query, now);
        if let Requester::Thread(answer) = query.requester {
            // The caller may have given up.
            drop(answer.send(report));
        }
    }

    /// Completes timed-out queries with the parts that have arrived. Returns false if no query remains.
    pub fn expire_status_queries(&mut self, now: Now) -> bool {
        let (due, open): (Vec<StatusQuery>, Vec<StatusQuery>) = std::mem::take(&mut self.status_queries.open)
            .into_iter()
            .partition(|query| now.instant.saturating_duration_since(query.began.instant) >= STATUS_QUERY_TIMEOUT);
        self.status_queries.open = open;
        for query in due {
            tracing::warn!(word = ?query.command, missing = query.missing, "status query timed out: the result lacks the data of some cores");
            self.end_status_query(query, now);
        }
        !self.status_queries.open.is_empty()
    }

    fn timeouts(&self) -> Vec<(std::net::SocketAddr, SessionId, i32)> {
        self.all().map(|conn| (conn.link.peer_addr(), conn.session, conn.timeout_ms)).collect()
    }

    fn watched_by_session(&self) -> Vec<(SessionId, Vec<String>)> {
        let mut out = Vec::new();
        self.watches.by_watcher(|watcher, paths| {
            if let Some(session) = self.session_of(watcher.0) {
                out.push((session, paths.iter().map(|&path| path.to_owned()).collect()));
            }
        });
        out
    }

    fn watched_by_path(&self) -> Vec<(String, Vec<SessionId>)> {
        let mut out = Vec::new();
        self.watches.by_path(|path, watchers| {
            let sessions: Vec<_> = watchers.iter().filter_map(|watcher| self.session_of(watcher.0)).collect();
            if !sessions.is_empty() {
                out.push((path.to_owned(), sessions));
            }
        });
        out
    }

    /// Returns a watcher's session, or `None` if its connection has closed and its watches are being removed.
    fn session_of(&self, slot: u32) -> Option<SessionId> {
        Some(self.slots.get(slot as usize)?.conn.as_ref()?.session)
    }
}

impl Frontend {
    /// Returns whether any query is in progress.
    pub(crate) fn has_status_queries(&self) -> bool {
        !self.status_queries.open.is_empty()
    }
}

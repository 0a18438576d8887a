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
use proto::record::{ControlEnvelope, ControlReply};

use crate::mailbox::messages::{ConnId, ToReplica};
use crate::metrics::Metrics;
use crate::serve::Frontend;
use crate::serve::connection::Phase;
use crate::serve::four_letter::command::FourLetterCommand;
use crate::serve::four_letter::status::{ReplicaStatus, RoleStatus, ServeStatus, StatusQueryId};
use crate::serve::four_letter::status_report::StatusReport;
use crate::task::clock::Now;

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
    pub(crate) serve: Vec<ServeStatus>,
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
    pub(crate) fn query_status_for_control(&mut self, asked: Box<ControlEnvelope>, now: Now) {
        self.begin_status_query(Requester::Control(asked), FourLetterCommand::Stat, now);
    }

    fn begin_status_query(&mut self, asker: Requester, word: FourLetterCommand, now: Now) {
        self.status_queries.last = self.status_queries.last.wrapping_add(1);
        let number = self.status_queries.last;
        self.status_queries.open.push(StatusQuery {
            number,
            requester: asker,
            command: word,
            missing: self.serve_cores + 1,
            began: now,
            metrics: self.shared.admin_metrics(),
            serve: Vec::new(),
            replica: ReplicaStatus::default(),
        });
        self.to_replica.post(ToReplica::Ask(StatusQueryId { core: self.core, number }, word));
        self.survey_work.notify();
    }

    /// Sends this frontend's part of a query to the replica.
    pub(crate) fn send_core_status(&mut self, survey: StatusQueryId, word: FourLetterCommand) {
        let facts = ServeStatus {
            metrics: word.needs_metrics().then(|| self.metrics.clone()),
            connections: self.connections,
            in_process: self.waiting.get().requests,
            held_bytes: self.held_here(),
            result_bytes: self.results.held_bytes(),
            not_read: self.paused.count(),
            drop_probability: self.handshakes.drop_probability(),
            watch_count: self.watches.len(),
            watches: self.watches.totals(),
            ..ServeStatus::default()
        };
        let facts = match word {
            FourLetterCommand::Page => ServeStatus { seen: self.sampler.take(), ..facts },
            FourLetterCommand::Cons | FourLetterCommand::Stat => ServeStatus { conns: self.connections(), ..facts },
            FourLetterCommand::Dump => ServeStatus { timeouts: self.timeouts(), ..facts },
            FourLetterCommand::Wchc => ServeStatus { by_session: self.watched_by_session(), ..facts },
            // The totals of several cores cannot simply be added, because they may watch the same paths.
            FourLetterCommand::Wchs if self.serve_cores == 1 => facts,
            FourLetterCommand::Wchp | FourLetterCommand::Wchs => {
                ServeStatus { by_path: self.watched_by_path(), ..facts }
            }
            _ => facts,
        };
        match word {
            FourLetterCommand::Crst => {
                self.slots.iter_mut().filter_map(|slot| slot.conn.as_mut()).for_each(|conn| conn.stats.reset());
            }
            FourLetterCommand::Srst => self.metrics.reset(),
            _ => {}
        }
        self.to_replica.post(ToReplica::Facts(survey, Box::new(RoleStatus::Serve(facts))));
    }

    /// Handles a part that has arrived.
    pub(crate) fn on_status_part(&mut self, id: StatusQueryId, facts: RoleStatus, now: Now) {
        let open = &mut self.status_queries.open;
        // Ignore a part that arrives after the query timed out.
        let Some(at) = open.iter().position(|survey| survey.number == id.number) else { return };
        let survey = &mut open[at];
        survey.missing -= 1;
        let metrics = match facts {
            RoleStatus::Serve(mut facts) => {
                let metrics = facts.metrics.take();
                survey.serve.push(facts);
                metrics
            }
            RoleStatus::Replica(mut facts) => {
                let metrics = facts.metrics.take();
                survey.replica = facts;
                metrics
            }
        };
        // Most commands need no metrics, and merging even empty ones is slow.
        metrics.iter().for_each(|metrics| survey.metrics.merge(metrics));
        if survey.missing == 0 {
            let survey = self.status_queries.open.swap_remove(at);
            self.end_status_query(survey, now);
        }
    }

    fn end_status_query(&mut self, mut survey: StatusQuery, now: Now) {
        if let Requester::Client(id) = survey.requester {
            let text = self.status_query_output(&survey, now);
            return self.send_command_output(id, &text);
        }
        if let Requester::Control(asked) = &survey.requester {
            survey.command = FourLetterCommand::Srvr;
            let reply = match survey.missing {
                0 => self.control_status(asked, &survey, self.status_query_output(&survey, now), now),
                _ => ControlReply::Refused { reason: "the member is overloaded; try again".to_owned() },
            };
            return self.to_replica.post(ToReplica::Described(Box::new(asked.answer(reply))));
        }
        let report = self.report(&mut survey, now);
        if let Requester::Thread(answer) = survey.requester {
            // The caller may have given up.
            drop(answer.send(report));
        }
    }

    /// Completes timed-out queries with the parts that have arrived. Returns false if no query remains.
    pub fn expire_status_queries(&mut self, now: Now) -> bool {
        let (due, open): (Vec<StatusQuery>, Vec<StatusQuery>) = std::mem::take(&mut self.status_queries.open)
            .into_iter()
            .partition(|survey| now.instant.saturating_duration_since(survey.began.instant) >= STATUS_QUERY_TIMEOUT);
        self.status_queries.open = open;
        for survey in due {
            tracing::warn!(word = ?survey.command, missing = survey.missing, "status query timed out: the result lacks the data of some cores");
            self.end_status_query(survey, now);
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

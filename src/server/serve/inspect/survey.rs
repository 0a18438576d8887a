//! Status queries: collect the state of every serving core and of the replica, for a four-letter command or the admin
//! port.
//!
//! The query goes to the replica, which forwards it to every core. Each core's part comes back through the replica. The
//! result is built when all parts have arrived, or from the available parts after [`STATUS_QUERY_TIMEOUT`]. With one
//! executor, all of this happens in one turn. `four_letter` formats the output.
//!
//! Invariant: the requesting connection waits in `Closing`. Nothing more is read from it, and the output is its last
//! reply.

use std::time::Duration;

use futures_channel::oneshot;
use ids::SessionId;

use crate::mailbox::messages::{ConnId, ToReplica};
use crate::metrics::Metrics;
use crate::serve::Frontend;
use crate::serve::connection::Phase;
use crate::serve::four_letter::facts::{Facts, ReplicaFacts, ServeFacts, SurveyId};
use crate::serve::four_letter::known::Report;
use crate::serve::four_letter::word::Word;
use crate::task::clock::Now;

/// How long a query waits for an unresponsive core. A core should never need even 1% of this.
pub const SURVEY_MAX: Duration = Duration::from_secs(1);

/// The status queries in progress on this core.
#[derive(Debug, Default)]
pub(crate) struct Surveys {
    last: u32,
    open: Vec<Survey>,
}

/// A status query and the parts collected so far.
#[derive(Debug)]
pub(crate) struct Survey {
    number: u32,
    asker: Asker,
    pub(crate) word: Word,
    missing: usize,
    began: Now,
    /// The merged metrics of all roles.
    pub(crate) metrics: Metrics,
    /// The status of each serving core that has responded.
    pub(crate) serve: Vec<ServeFacts>,
    /// The replica's status.
    pub(crate) replica: ReplicaFacts,
}

/// The origin of a query.
#[derive(Debug)]
enum Asker {
    /// A connection, which gets the command's text output.
    Client(ConnId),
    /// Another thread, which formats the result itself.
    Thread(oneshot::Sender<Report>),
}

impl Frontend {
    /// Starts a query for a connection's four-letter command. The reply is sent when it completes.
    pub(crate) fn survey_for(&mut self, id: ConnId, word: Word, now: Now) {
        if let Some(conn) = self.conn(id) {
            conn.phase = Phase::Closing;
        }
        self.begin_survey(Asker::Client(id), word, now);
    }

    /// Starts a query for another thread.
    pub fn survey_for_thread(&mut self, word: Word, answer: oneshot::Sender<Report>, now: Now) {
        self.begin_survey(Asker::Thread(answer), word, now);
    }

    fn begin_survey(&mut self, asker: Asker, word: Word, now: Now) {
        self.surveys.last = self.surveys.last.wrapping_add(1);
        let number = self.surveys.last;
        self.surveys.open.push(Survey {
            number,
            asker,
            word,
            missing: self.serve_cores + 1,
            began: now,
            metrics: self.shared.copies(),
            serve: Vec::new(),
            replica: ReplicaFacts::default(),
        });
        self.to_replica.post(ToReplica::Ask(SurveyId { core: self.core, number }, word));
        self.survey_work.ring();
    }

    /// Sends this core's part of a query to the replica.
    pub(crate) fn gather(&mut self, survey: SurveyId, word: Word) {
        let facts = ServeFacts {
            metrics: word.needs_metrics().then(|| self.metrics.clone()),
            connections: self.connections,
            in_process: self.waiting.get().requests,
            held_bytes: self.held_here(),
            not_read: self.lines.count(),
            drop_probability: self.handshakes.drop_probability(),
            watch_count: self.watches.len(),
            watches: self.watches.totals(),
            ..ServeFacts::default()
        };
        let facts = match word {
            Word::Page => ServeFacts { seen: self.heavy.take(), ..facts },
            Word::Cons | Word::Stat => ServeFacts { conns: self.connections(), ..facts },
            Word::Dump => ServeFacts { timeouts: self.timeouts(), ..facts },
            Word::Wchc => ServeFacts { by_session: self.watched_by_session(), ..facts },
            // The totals of several cores cannot simply be added, because they may watch the same paths.
            Word::Wchs if self.serve_cores == 1 => facts,
            Word::Wchp | Word::Wchs => ServeFacts { by_path: self.watched_by_path(), ..facts },
            _ => facts,
        };
        match word {
            Word::Crst => {
                self.slots.iter_mut().filter_map(|slot| slot.conn.as_mut()).for_each(|conn| conn.stats.reset());
            }
            Word::Srst => self.metrics.reset(),
            _ => {}
        }
        self.to_replica.post(ToReplica::Facts(survey, Box::new(Facts::Serve(facts))));
    }

    /// Handles a part that has arrived.
    pub(crate) fn gathered(&mut self, id: SurveyId, facts: Facts, now: Now) {
        let open = &mut self.surveys.open;
        // Ignore a part that arrives after the query timed out.
        let Some(at) = open.iter().position(|survey| survey.number == id.number) else { return };
        let survey = &mut open[at];
        survey.missing -= 1;
        let metrics = match facts {
            Facts::Serve(mut facts) => {
                let metrics = facts.metrics.take();
                survey.serve.push(facts);
                metrics
            }
            Facts::Replica(mut facts) => {
                let metrics = facts.metrics.take();
                survey.replica = facts;
                metrics
            }
        };
        // Most commands need no metrics, and merging even empty ones is slow.
        metrics.iter().for_each(|metrics| survey.metrics.merge(metrics));
        if survey.missing == 0 {
            let survey = self.surveys.open.swap_remove(at);
            self.end_survey(survey, now);
        }
    }

    fn end_survey(&mut self, mut survey: Survey, now: Now) {
        if let Asker::Client(id) = survey.asker {
            let text = self.survey_text(&survey, now);
            return self.answer_word(id, &text);
        }
        let report = self.report(&mut survey, now);
        if let Asker::Thread(answer) = survey.asker {
            // The caller may have given up.
            drop(answer.send(report));
        }
    }

    /// Completes timed-out queries with the parts that have arrived. Returns false if no query remains.
    pub fn expire_surveys(&mut self, now: Now) -> bool {
        let (due, open): (Vec<Survey>, Vec<Survey>) = std::mem::take(&mut self.surveys.open)
            .into_iter()
            .partition(|survey| now.instant.saturating_duration_since(survey.began.instant) >= SURVEY_MAX);
        self.surveys.open = open;
        for survey in due {
            tracing::warn!(word = ?survey.word, missing = survey.missing, "status query timed out: the result lacks the data of some cores");
            self.end_survey(survey, now);
        }
        !self.surveys.open.is_empty()
    }

    fn timeouts(&self) -> Vec<(std::net::SocketAddr, SessionId, i32)> {
        self.all().map(|conn| (conn.link.peer_addr(), conn.session, conn.timeout_ms)).collect()
    }

    fn watched_by_session(&self) -> Vec<(SessionId, Vec<String>)> {
        let mut out = Vec::new();
        self.watches.by_watcher(|watcher, paths| {
            let paths = paths.iter().map(|&path| path.to_owned()).collect();
            out.push((self.session_of(watcher.0), paths));
        });
        out
    }

    fn watched_by_path(&self) -> Vec<(String, Vec<SessionId>)> {
        let mut out = Vec::new();
        self.watches.by_path(|path, watchers| {
            out.push((path.to_owned(), watchers.iter().map(|watcher| self.session_of(watcher.0)).collect()));
        });
        out
    }

    fn session_of(&self, slot: u32) -> SessionId {
        self.slots.get(slot as usize).and_then(|place| place.conn.as_ref()).map_or(SessionId::NONE, |conn| conn.session)
    }
}

impl Frontend {
    /// Returns whether any query is in progress.
    pub(crate) fn has_surveys(&self) -> bool {
        !self.surveys.open.is_empty()
    }
}

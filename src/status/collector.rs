//! Completes a status report with the rows of [scans](crate::scan).
//!
//! Adding rows, finishing and dropping all take longer as the data grows, so they must not run on an executor.
//!
//! Invariant: a watch, ephemeral or session is listed once, even if it was removed and added again during its scan.

use std::collections::{BTreeMap, BTreeSet};

use ids::{Millis, SessionId};
use tree::watch::WatcherId;

use crate::command::FourLetterCommand;
use crate::mntr::{self, QuotaSums};
use crate::roles::{Expiries, FrontendStatus};
use crate::scan::{Row, Scan, SessionScope};
use crate::status_report::StatusReport;

/// A report, and the rows that are not in it yet. A `u16` is the index of a frontend.
#[derive(Debug)]
pub struct Collector {
    command: FourLetterCommand,
    report: StatusReport,
    by_session: BTreeMap<(u16, WatcherId, SessionId), Vec<String>>,
    by_path: BTreeMap<(u16, String), Vec<(WatcherId, SessionId)>>,
    ephemerals: BTreeMap<String, SessionId>,
    expiries: BTreeMap<SessionId, (SessionScope, Millis)>,
    quotas: QuotaSums,
}

impl Collector {
    /// Starts with the result of the status query for `command`.
    pub fn new(command: FourLetterCommand, report: StatusReport) -> Collector {
        let (by_session, by_path, ephemerals, expiries, quotas) = Default::default();
        Collector {
            command,
            report,
            by_session,
            by_path,
            ephemerals,
            expiries,
            quotas,
        }
    }

    /// Returns the scans that the command needs, each with its frontend. Those of the tree and the replica have `own`.
    pub fn scans(&self, own: u16) -> Vec<(u16, Scan)> {
        let StatusReport { frontends, replica, .. } = &self.report;
        let on_each = |scan: Scan| Vec::from_iter(frontends.iter().map(|frontend| (frontend.index, scan.clone())));
        match self.command {
            FourLetterCommand::Mntr => vec![(own, Scan::Quotas(String::new()))],
            FourLetterCommand::Cons | FourLetterCommand::Stat => on_each(Scan::Connections(0)),
            FourLetterCommand::Crst => on_each(Scan::ResetStats(0)),
            FourLetterCommand::Wchc => [on_each(Scan::Watchers(0)), on_each(Scan::Watches(0))].concat(),
            FourLetterCommand::Wchp => on_each(Scan::Watches(0)),
            // The totals of several frontends cannot simply be added, because they may watch the same paths.
            FourLetterCommand::Wchs if frontends.len() > 1 => on_each(Scan::Watches(0)),
            FourLetterCommand::Dump => {
                let local = replica
                    .local_expiries
                    .as_ref()
                    .map(|_| Scan::Expiries(SessionScope::Local, 0));
                let global = match replica.expiries {
                    Some(_) => Scan::Expiries(SessionScope::Global, 0),
                    None => Scan::Sessions(SessionId::new(i64::MIN)),
                };
                let shared = local.into_iter().chain([global, Scan::Ephemerals(0)]);
                shared
                    .map(|scan| (own, scan))
                    .chain(on_each(Scan::Timeouts(0)))
                    .collect()
            }
            _ => Vec::new(),
        }
    }

    /// Adds a row of one of the [`scans`](Collector::scans).
    pub fn add(&mut self, index: u16, row: Row) {
        match row {
            Row::Connection(conn) => frontend(&mut self.report, index).conns.push(conn),
            Row::Timeout(peer, session, ms) => frontend(&mut self.report, index).timeouts.push((peer, session, ms)),
            Row::Watch(watcher, session, path) if self.command == FourLetterCommand::Wchc => {
                self.by_session.entry((index, watcher, session)).or_default().push(path);
            }
            Row::Watch(watcher, session, path) => {
                self.by_path.entry((index, path)).or_default().push((watcher, session))
            }
            Row::Watcher(watcher, session) => _ = self.by_session.entry((index, watcher, session)).or_default(),
            Row::Ephemeral(owner, path) => _ = self.ephemerals.insert(path, owner),
            Row::Session(session, timeout_ms) => self.report.known_sessions.push((session, timeout_ms)),
            Row::Quota(path, limits, usage) => self.quotas.add(&path, &limits, &usage),
            Row::Expiry(scope, session, due) => _ = self.expiries.insert(session, (scope, due)),
        }
    }

    /// Records that rows may be missing.
    pub fn set_incomplete(&mut self) {
        self.report.is_complete = false;
    }

    /// Returns the report with all rows.
    pub fn finish(self) -> StatusReport {
        let mut report = self.report;
        for ((index, _, session), paths) in self.by_session {
            frontend(&mut report, index)
                .by_session
                .push((session, BTreeSet::from_iter(paths).into_iter().collect()));
        }
        for ((index, path), watchers) in self.by_path {
            let sessions = BTreeSet::from_iter(watchers)
                .into_iter()
                .map(|(_, session)| session)
                .collect();
            frontend(&mut report, index).by_path.push((path, sessions));
        }
        report.ephemerals = group(self.ephemerals.into_iter().map(|(path, owner)| (owner, path)));
        let by_due = |wanted| -> Expiries {
            let sessions = self.expiries.iter().filter(|(_, (scope, _))| *scope == wanted);
            group(sessions.map(|(session, (_, due))| (*due, *session)))
        };
        report.replica.expiries = report.replica.expiries.map(|_| by_due(SessionScope::Global));
        report.replica.local_expiries = report.replica.local_expiries.map(|_| by_due(SessionScope::Local));
        if self.command == FourLetterCommand::Mntr {
            mntr::insert_open_descriptors(&mut report.gauges);
            self.quotas.write(&mut report.gauges);
        }
        report
    }
}

fn frontend(report: &mut StatusReport, index: u16) -> &mut FrontendStatus {
    report
        .frontends
        .iter_mut()
        .find(|it| it.index == index)
        .expect("only the frontends in the report are scanned")
}

fn group<K: Ord, V>(pairs: impl Iterator<Item = (K, V)>) -> Vec<(K, Vec<V>)> {
    let mut groups: BTreeMap<K, Vec<V>> = BTreeMap::new();
    for (key, value) in pairs {
        groups.entry(key).or_default().push(value);
    }
    groups.into_iter().collect()
}

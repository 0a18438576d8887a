//! Completes a status report with the rows of [scans](crate::scan).
//!
//! Adding rows, finishing and dropping all take longer as the data grows, so they must not run on an executor.
//!
//! Invariant: a watch, ephemeral or session is listed once, even if it was removed and added again during its scan.

use std::collections::{BTreeMap, BTreeSet};

use ids::{Millis, SessionId};
use tree::watch::WatcherId;

use crate::command::FourLetterCommand;
use crate::mntr;
use crate::roles::{Expiries, FrontendStatus};
use crate::scan::{Row, Scan, SessionScope};
use crate::status_report::StatusReport;

/// The index of a frontend.
type FrontendIndex = u16;

/// The slot at which the scan of a table starts.
const FIRST_SLOT: u32 = 0;

/// A report, and the rows that are not in it yet.
#[derive(Debug)]
pub struct Collector {
    command: FourLetterCommand,
    report: StatusReport,
    by_session: BTreeMap<(FrontendIndex, WatcherId, SessionId), Vec<String>>,
    by_path: BTreeMap<(FrontendIndex, String), Vec<(WatcherId, SessionId)>>,
    ephemerals: BTreeMap<String, SessionId>,
    expiries: BTreeMap<SessionId, (SessionScope, Millis)>,
}

impl Collector {
    /// Starts with the result of the status query for `command`.
    pub fn new(command: FourLetterCommand, report: StatusReport) -> Collector {
        Collector {
            command,
            report,
            by_session: BTreeMap::new(),
            by_path: BTreeMap::new(),
            ephemerals: BTreeMap::new(),
            expiries: BTreeMap::new(),
        }
    }

    /// Returns the scans that the command needs, each with the frontend that runs it. The scans of the tree and of the
    /// replica run on `own_frontend`.
    pub fn scans(&self, own_frontend: FrontendIndex) -> Vec<(FrontendIndex, Scan)> {
        match self.command {
            FourLetterCommand::Mntr => vec![(own_frontend, Scan::Quotas(String::new()))],
            FourLetterCommand::Cons | FourLetterCommand::Stat => self.on_each_frontend(Scan::Connections(FIRST_SLOT)),
            FourLetterCommand::Crst => self.on_each_frontend(Scan::ResetStats(FIRST_SLOT)),
            FourLetterCommand::Wchc => {
                let mut scans = self.on_each_frontend(Scan::Watchers(FIRST_SLOT));
                scans.extend(self.on_each_frontend(Scan::Watches(FIRST_SLOT)));
                scans
            }
            FourLetterCommand::Wchp => self.on_each_frontend(Scan::Watches(FIRST_SLOT)),
            // With several frontends, the watches must be scanned to count the distinct paths. The frontends' totals
            // cannot simply be added, because two frontends may watch the same path.
            FourLetterCommand::Wchs if self.report.frontends.len() > 1 => {
                self.on_each_frontend(Scan::Watches(FIRST_SLOT))
            }
            FourLetterCommand::Dump => self.dump_scans(own_frontend),
            _ => Vec::new(),
        }
    }

    fn on_each_frontend(&self, scan: Scan) -> Vec<(FrontendIndex, Scan)> {
        let frontends = self.report.frontends.iter();
        frontends.map(|frontend| (frontend.index, scan.clone())).collect()
    }

    fn dump_scans(&self, own_frontend: FrontendIndex) -> Vec<(FrontendIndex, Scan)> {
        let replica = &self.report.replica;
        let mut scans = Vec::new();
        if replica.local_expiries.is_some() {
            scans.push((own_frontend, Scan::Expiries(SessionScope::Local, FIRST_SLOT)));
        }
        if replica.expiries.is_some() {
            scans.push((own_frontend, Scan::Expiries(SessionScope::Global, FIRST_SLOT)));
        } else {
            scans.push((own_frontend, Scan::Sessions(SessionId::new(i64::MIN))));
        }
        scans.push((own_frontend, Scan::Ephemerals(FIRST_SLOT)));
        scans.extend(self.on_each_frontend(Scan::Timeouts(FIRST_SLOT)));
        scans
    }

    /// Adds a row of one of the [`scans`](Collector::scans).
    pub fn add(&mut self, index: FrontendIndex, row: Row) {
        match row {
            Row::Connection(conn) => frontend(&mut self.report, index).conns.push(conn),
            Row::Timeout(peer, session, timeout_ms) => frontend(&mut self.report, index)
                .timeouts
                .push((peer, session, timeout_ms)),
            Row::Watch(watcher, session, path) if self.command == FourLetterCommand::Wchc => {
                self.by_session.entry((index, watcher, session)).or_default().push(path);
            }
            Row::Watch(watcher, session, path) => {
                self.by_path.entry((index, path)).or_default().push((watcher, session));
            }
            Row::Watcher(watcher, session) => {
                self.by_session.entry((index, watcher, session)).or_default();
            }
            Row::Ephemeral(owner, path) => {
                self.ephemerals.insert(path, owner);
            }
            Row::Session(session, timeout_ms) => self.report.known_sessions.push((session, timeout_ms)),
            Row::Quota(quota) => self.report.quotas.push(quota),
            Row::Expiry(scope, session, due) => {
                self.expiries.insert(session, (scope, due));
            }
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
            let unique = BTreeSet::from_iter(paths);
            let paths = unique.into_iter().collect();
            frontend(&mut report, index).by_session.push((session, paths));
        }
        for ((index, path), watchers) in self.by_path {
            let unique = BTreeSet::from_iter(watchers);
            let sessions = unique.into_iter().map(|(_, session)| session).collect();
            frontend(&mut report, index).by_path.push((path, sessions));
        }
        report.ephemerals = group(self.ephemerals.into_iter().map(|(path, owner)| (owner, path)));

        let by_due = |wanted: SessionScope| -> Expiries {
            let mut sessions = Vec::new();
            for (&session, &(scope, due)) in &self.expiries {
                if scope == wanted {
                    sessions.push((due, session));
                }
            }
            group(sessions.into_iter())
        };
        if let Some(expiries) = &mut report.replica.expiries {
            *expiries = by_due(SessionScope::Global);
        }
        if let Some(expiries) = &mut report.replica.local_expiries {
            *expiries = by_due(SessionScope::Local);
        }

        if self.command == FourLetterCommand::Mntr {
            mntr::insert_open_descriptors(&mut report.gauges);
        }
        report
    }
}

fn frontend(report: &mut StatusReport, index: FrontendIndex) -> &mut FrontendStatus {
    report
        .frontends
        .iter_mut()
        .find(|frontend| frontend.index == index)
        .expect("only the frontends in the report are scanned")
}

/// Groups the values by key, in the order of the keys.
fn group<K: Ord, V>(pairs: impl Iterator<Item = (K, V)>) -> Vec<(K, Vec<V>)> {
    let mut groups: BTreeMap<K, Vec<V>> = BTreeMap::new();
    for (key, value) in pairs {
        groups.entry(key).or_default().push(value);
    }
    groups.into_iter().collect()
}

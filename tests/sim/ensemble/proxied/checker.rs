//! Records what each client connection received, and checks it against the history at the end of the run.
//!
//! All other reports go to the checker of ensembles without proxies.

use std::collections::BTreeMap;
use std::ops::Range;

use super::ProxyEvent;
use super::events::{Gap, Watcher};
use super::replies::Truth;
use crate::check::history::History;
use crate::check::state::State;
use crate::check::{Change, Session, Zxid};
use crate::ensemble::checker::EnsembleChecker;
use crate::ensemble::{Process, Report};
use crate::faults::Crash;
use crate::network::NodeId;
use crate::schedule::Micros;
use crate::stream::StreamId;
use crate::world::Checker;

/// The checker for one run with proxies.
pub struct ProxyChecker {
    /// The checks that do not depend on proxies.
    pub ensemble: EnsembleChecker,
    proxies: Range<NodeId>,
    /// Whether the proxies must hide all faults from the clients.
    is_seamless: bool,
    connections: BTreeMap<StreamId, Transcript>,
    /// The last committed transaction that each server has applied.
    applied: BTreeMap<NodeId, Zxid>,
}

/// What one client connection received.
#[derive(Default)]
struct Transcript {
    session: Session,
    /// Whether the connection authenticated before its first request.
    is_authenticated: bool,
    /// A transaction that its server had applied before it received the auth packet.
    auth_after: Zxid,
    /// Whether the harness has missed the first frames. An auth packet that it sees may then be the repetition of a move.
    is_followed_late: bool,
    received: Vec<ProxyEvent>,
    gaps: Vec<Gap>,
}

impl ProxyChecker {
    /// Creates a checker. If `is_seamless` is set, no client may lose its connection or its session.
    pub fn new(ensemble: EnsembleChecker, proxies: Range<NodeId>, is_seamless: bool) -> ProxyChecker {
        ProxyChecker { ensemble, proxies, is_seamless, connections: BTreeMap::new(), applied: BTreeMap::new() }
    }

    /// Checks every connection against the complete history.
    ///
    /// # Errors
    /// If a reply or an event contradicts it, or if a session expired that should not have.
    pub fn finish(&mut self) -> Result<(), String> {
        let history = &self.ensemble.checks().history;
        let state = State::of(history)?;
        let applied = history.writes().map(|(write, txn)| (write, txn.zxid)).collect();
        let truth = Truth { state: &state, applied };
        for (conn, transcript) in &self.connections {
            let session = transcript.session;
            let has_expired =
                || history.txns().any(|txn| (txn.change, txn.write) == (Change::SessionEnds(session), None));
            if self.is_seamless && has_expired() {
                return Err(format!("seamless: session {session:#x} expired"));
            }
            transcript
                .check(history, &truth)
                .map_err(|error| format!("{error}, on c{} of session {session:#x}", conn.0))?;
        }
        Ok(())
    }

    fn on_event(&mut self, conn: StreamId, event: ProxyEvent) -> Result<(), String> {
        let transcript = self.connections.entry(conn).or_default();
        match event {
            ProxyEvent::Opened { session, is_authenticated } => {
                (transcript.session, transcript.is_authenticated) = (session, is_authenticated);
            }
            ProxyEvent::Followed => transcript.is_followed_late = transcript.session != 0,
            ProxyEvent::AuthForwarded(_) if transcript.is_followed_late => {}
            ProxyEvent::AuthForwarded(node) => transcript.auth_after = self.applied.get(&node).copied().unwrap_or(0),
            ProxyEvent::Authenticated | ProxyEvent::Reply(_) | ProxyEvent::Notified { .. } => {
                transcript.received.push(event)
            }
            ProxyEvent::Lost if self.is_seamless => {
                return Err(format!("seamless: session {:#x} lost its connection c{}", transcript.session, conn.0));
            }
            ProxyEvent::Lost => {}
            ProxyEvent::GapBegins(after) => transcript.gaps.push(Gap { after, upto: None }),
            ProxyEvent::GapEnds(upto) => transcript.gaps.last_mut().expect("a gap has begun").upto = Some(upto),
        }
        Ok(())
    }
}

impl Transcript {
    fn check(&self, history: &History, truth: &Truth<'_>) -> Result<(), String> {
        let mut watcher = Watcher::new(history, truth.state, &self.gaps, self.is_authenticated);
        self.received.iter().try_for_each(|event| match *event {
            ProxyEvent::Authenticated => {
                watcher.on_authenticated(self.auth_after);
                Ok(())
            }
            ProxyEvent::Reply(ref reply) => {
                truth.check(self.session, watcher.is_authenticated(), reply)?;
                watcher.on_reply(reply)
            }
            ProxyEvent::Notified { zxid, kind, path } => watcher.on_event(zxid, kind, path),
            _ => unreachable!("only replies and notifications are stored"),
        })
    }
}

impl Checker<Process> for ProxyChecker {
    fn on_report(&mut self, at: Micros, node: NodeId, report: Report) -> Result<(), String> {
        match &report {
            Report::Applied { txn, is_standing: true } => _ = self.applied.insert(node, txn.zxid),
            Report::StateLoaded { .. } => _ = self.applied.remove(&node),
            _ => {}
        }
        match report {
            Report::Proxied(conn, event) => self.on_event(conn, event),
            report => self.ensemble.on_report(at, node, report),
        }
    }

    fn on_crash(&mut self, at: Micros, node: NodeId, how: Crash) {
        if !self.proxies.contains(&node) {
            self.ensemble.on_crash(at, node, how);
        }
    }

    fn is_done(&self) -> bool {
        self.ensemble.is_done()
    }

    fn missing(&self) -> String {
        self.ensemble.missing()
    }
}

//! A learner's reports of its active sessions, which keep the leader from expiring them.

use ahash::HashMap;
use ids::{Millis, SessionId};
use tree::compaction::is_sparse;

/// The global sessions of a learner's clients.
#[derive(Default)]
pub struct Reports {
    last: HashMap<SessionId, Report>,
    /// The timeouts, in ms, of the sessions that were active since the last report.
    touched: HashMap<SessionId, i32>,
}

/// What the leader was last told about a session.
#[derive(Clone, Copy, Debug)]
pub struct Report {
    pub timeout_ms: i32,
    /// On the monotonic clock.
    pub sent_at: Millis,
}

impl Reports {
    /// Whether no session is reported.
    pub fn is_empty(&self) -> bool {
        self.last.is_empty()
    }

    /// Returns the last report of a session, if it is reported.
    pub fn last(&self, session: SessionId) -> Option<Report> {
        self.last.get(&session).copied()
    }

    /// Starts reporting a session whose timeout restarts `now`.
    pub fn begin(&mut self, session: SessionId, timeout_ms: i32, now: Millis) {
        let report = Report {
            timeout_ms,
            sent_at: now,
        };
        self.last.insert(session, report);
    }

    /// Stops reporting a session.
    pub fn end(&mut self, session: SessionId) {
        self.last.remove(&session);
        if is_sparse(self.last.len(), self.last.capacity()) {
            self.last.shrink_to_fit();
            self.touched.shrink_to_fit();
        }
    }

    /// Stops reporting all sessions, and returns them with their timeouts in ms.
    pub fn end_all(&mut self, now: Millis) -> Vec<(SessionId, i32)> {
        let sessions = self.take_all(now);
        self.last = HashMap::default();
        sessions
    }

    /// Includes a session in the next report.
    pub fn touch(&mut self, session: SessionId) {
        if let Some(report) = self.last.get(&session) {
            self.touched.insert(session, report.timeout_ms);
        }
    }

    /// Returns the report that is sent `now`: the sessions that were active since the last one, with their timeouts in
    /// ms.
    pub fn take_touched(&mut self, now: Millis) -> Vec<(SessionId, i32)> {
        let mut touched: Vec<(SessionId, i32)> = self.touched.drain().collect();
        touched.sort_unstable_by_key(|(session, _)| session.to_i64());
        for (session, _) in &touched {
            if let Some(report) = self.last.get_mut(session) {
                report.sent_at = now;
            }
        }
        touched
    }

    /// Like [`take_touched`](Reports::take_touched), with every reported session.
    pub fn take_all(&mut self, now: Millis) -> Vec<(SessionId, i32)> {
        let timeouts = self.last.iter().map(|(session, report)| (*session, report.timeout_ms));
        self.touched = timeouts.collect();
        self.take_touched(now)
    }
}

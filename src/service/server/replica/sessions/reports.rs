//! A learner's reports of its active sessions, which keep the leader from expiring them.
//!
//! At the start of a term, a learner *claims* all its sessions. A leader that it rejoins takes no claim for activity, or a
//! dead client would keep its session for as long as the link keeps failing. Reports may have been lost with the earlier
//! link, so the learner also sends that leader the silence of each session.

use ahash::HashMap;
use ids::{Millis, SessionId};
use tree::compaction::is_sparse;

/// What the number after a session in a report means. ZooKeeper knows only timeouts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reported {
    /// The session is active or claimed, and has this timeout.
    Timeout { timeout_ms: i32 },
    /// The session was last active this long ago.
    Silence { silent_ms: i32 },
}

impl Reported {
    /// Interprets the number. A silence is sent as its complement, which is negative.
    pub(crate) fn from_wire(number: i32) -> Reported {
        if number < 0 {
            Reported::Silence { silent_ms: !number }
        } else {
            Reported::Timeout { timeout_ms: number }
        }
    }

    fn to_wire(self) -> i32 {
        match self {
            Reported::Timeout { timeout_ms } => timeout_ms,
            Reported::Silence { silent_ms } => !silent_ms,
        }
    }
}

/// The global sessions of a learner's clients.
#[derive(Default)]
pub(crate) struct Reports {
    last: HashMap<SessionId, Report>,
    /// The timeouts, in ms, of the sessions that were active since the last report.
    touched: HashMap<SessionId, i32>,
}

/// What the leader was last told about a session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Report {
    pub timeout_ms: i32,
    /// On the monotonic clock.
    pub sent_at: Millis,
    /// When its client was last active, which may be after the report.
    pub active_at: Millis,
}

impl Reports {
    /// Whether no session is reported.
    pub(crate) fn is_empty(&self) -> bool {
        self.last.is_empty()
    }

    /// Returns the last report of a session, if it is reported.
    pub(crate) fn last(&self, session: SessionId) -> Option<Report> {
        self.last.get(&session).copied()
    }

    /// Starts reporting a session whose timeout restarts `now`.
    pub(crate) fn begin(&mut self, session: SessionId, timeout_ms: i32, now: Millis) {
        let report = Report {
            timeout_ms,
            sent_at: now,
            active_at: now,
        };
        self.last.insert(session, report);
    }

    /// Stops reporting a session.
    pub(crate) fn end(&mut self, session: SessionId) {
        self.last.remove(&session);
        if is_sparse(self.last.len(), self.last.capacity()) {
            self.last.shrink_to_fit();
            self.touched.shrink_to_fit();
        }
    }

    /// Stops reporting all sessions, and returns them with their timeouts in ms.
    pub(crate) fn end_all(&mut self, now: Millis) -> Vec<(SessionId, i32)> {
        let sessions = self.take_all(now);
        self.last = HashMap::default();
        sessions
    }

    /// Includes a session in the next report.
    pub(crate) fn touch(&mut self, session: SessionId, now: Millis) {
        if let Some(report) = self.last.get_mut(&session) {
            report.active_at = now;
            self.touched.insert(session, report.timeout_ms);
        }
    }

    /// Returns the report that is sent `now`: the sessions that were active since the last one, with their timeouts in
    /// ms.
    pub(crate) fn take_touched(&mut self, now: Millis) -> Vec<(SessionId, i32)> {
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
    pub(crate) fn take_all(&mut self, now: Millis) -> Vec<(SessionId, i32)> {
        let timeouts = self.last.iter().map(|(session, report)| (*session, report.timeout_ms));
        self.touched = timeouts.collect();
        self.take_touched(now)
    }

    /// Returns the report for a leader that this learner rejoins: the claim of each session, and then its silence.
    pub(crate) fn take_all_with_silence(&mut self, now: Millis) -> Vec<(SessionId, i32)> {
        self.touched.clear();
        let mut reports: Vec<_> = self.last.iter_mut().collect();
        reports.sort_unstable_by_key(|(session, _)| session.to_i64());

        let mut entries = Vec::new();
        for (&session, report) in reports {
            let silent_ms = (now.to_i64() - report.active_at.to_i64()).clamp(0, i32::MAX.into()) as i32;
            entries.push((session, report.timeout_ms));
            entries.push((session, Reported::Silence { silent_ms }.to_wire()));
            report.sent_at = report.sent_at.max(report.active_at);
        }
        entries
    }
}

//! Local sessions, which only this server knows. They are created and closed without a transaction.
//!
//! All new sessions are local with `localSessionsEnabled`, and in read-only mode. The handshake is answered
//! immediately, and writes go to the leader as usual. If upgrading is enabled, the first ephemeral create is preceded
//! by a createSession with the same id, which makes the session global.
//!
//! Invariant: a session is tracked either locally or by the leader, never both. Only global sessions can own
//! ephemerals.
//!
//! A local session cannot move: any other server reports it as expired. On this server it survives a loss of the
//! leader, if the client reconnects in time.

use std::collections::{HashMap, HashSet, VecDeque};

use config::LocalSessions;
use ids::{Millis, SessionId, Sid};
use tree::compaction::is_sparse;
use tree::password::{PasswordHash, PresentedPassword, SessionPassword};
use tree::session::SessionTracker;

use crate::mailbox::messages::{NewSession, PasswordCheck};

/// How long a leader remembers a closed global session, in ms. A lagging learner may still forward its writes, which
/// must not be mistaken for those of a local session.
const CLOSED_RETENTION_MS: i64 = 600_000;

/// A member's local sessions, and the recently closed global ones.
pub(crate) struct LocalSessionSet {
    policy: LocalSessions,
    tick_ms: i64,
    tracker: SessionTracker,
    /// For each tracked session, the hash of its secret password, or `None` if it has the computed one.
    password_hashes: HashMap<SessionId, Option<PasswordHash>>,
    /// Recently closed global sessions, oldest first.
    closed: VecDeque<(Millis, SessionId)>,
    /// The sessions in `closed`, for lookups.
    closed_ids: HashSet<SessionId>,
}

impl LocalSessionSet {
    /// Creates an empty set.
    pub(crate) fn new(policy: LocalSessions, tick_ms: i64) -> LocalSessionSet {
        LocalSessionSet {
            policy,
            tick_ms,
            tracker: SessionTracker::new(tick_ms),
            password_hashes: HashMap::new(),
            closed: VecDeque::new(),
            closed_ids: HashSet::new(),
        }
    }

    /// Whether new sessions are local, also outside read-only mode.
    pub(crate) fn are_enabled(&self) -> bool {
        self.policy != LocalSessions::Never
    }

    /// Returns the timeouts of the local sessions.
    pub(crate) fn tracker(&self) -> &SessionTracker {
        &self.tracker
    }

    /// Like [`tracker`](LocalSessionSet::tracker), for touching and renewing sessions.
    pub(crate) fn tracker_mut(&mut self) -> &mut SessionTracker {
        &mut self.tracker
    }

    /// Adds a session.
    pub(crate) fn open(&mut self, session: SessionId, terms: NewSession, now: Millis) {
        self.tracker.track(session, terms.timeout_ms, now);
        self.password_hashes.insert(session, terms.password_hash);
    }

    /// Removes a session. Ignores unknown sessions.
    pub(crate) fn close(&mut self, session: SessionId) {
        self.tracker.remove(session);
        self.password_hashes.remove(&session);
        if is_sparse(self.password_hashes.len(), self.password_hashes.capacity()) {
            self.password_hashes.shrink_to_fit();
        }
    }

    /// Decides whether `presented` is the password of a local session.
    pub(crate) fn check(&self, session: SessionId, presented: PresentedPassword) -> PasswordCheck {
        match self.password_hashes.get(&session) {
            Some(&hash) if SessionPassword::new(hash).accepts(presented) => PasswordCheck::Right,
            _ => PasswordCheck::Wrong,
        }
    }

    /// Removes a session that is about to become global, and returns its terms. `None` if upgrading is disabled.
    pub(crate) fn upgrade(&mut self, session: SessionId) -> Option<NewSession> {
        if self.policy != LocalSessions::UntilEphemeral {
            return None;
        }
        let terms = NewSession {
            timeout_ms: self.tracker.timeout_ms(session)?,
            password_hash: *self.password_hashes.get(&session)?,
        };
        self.close(session);
        tracing::debug!(%session, "upgrading a local session to create an ephemeral");
        Some(terms)
    }

    /// Called when read-only mode ends. Its sessions are kept only if local sessions are enabled.
    pub(crate) fn end_read_only(&mut self) {
        if !self.are_enabled() {
            self.tracker = SessionTracker::new(self.tick_ms);
            self.password_hashes = HashMap::new();
        }
    }

    /// Records that a global session was closed.
    pub(crate) fn record_closed(&mut self, session: SessionId, now: Millis) {
        if self.are_enabled() && self.closed_ids.insert(session) {
            self.closed.push_back((now, session));
        }
    }

    /// Returns the sessions that have timed out, and forgets old closed ones.
    pub(crate) fn expire(&mut self, now: Millis) -> Vec<SessionId> {
        let is_old = |(closed_at, _): &mut (Millis, SessionId)| now > closed_at.plus(CLOSED_RETENTION_MS);
        while let Some((_, session)) = self.closed.pop_front_if(is_old) {
            self.closed_ids.remove(&session);
        }
        if is_sparse(self.closed.len(), self.closed.capacity()) {
            self.closed.shrink_to_fit();
            self.closed_ids.shrink_to_fit();
        }

        let mut due = Vec::new();
        self.tracker.expire(now, &mut due);
        due
    }

    /// Whether a session unknown to the leader could be local to another server.
    pub(crate) fn may_be_elsewhere(&self, session: SessionId, me: Sid) -> bool {
        self.are_enabled() && !is_created_by(session, me) && !self.closed_ids.contains(&session)
    }
}

/// Whether `sid` has created `session`. The top byte of a session's id is the low byte of its creator's id.
pub(crate) fn is_created_by(session: SessionId, sid: Sid) -> bool {
    let [top_byte, ..] = session.to_i64().to_be_bytes();
    top_byte == sid.to_u64() as u8
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_session_is_not_mistaken_for_a_local_one() {
        let me = Sid::new(1);
        let now = Millis::new(0);
        let mut locals = LocalSessionSet::new(LocalSessions::Always, 500);
        let own = SessionId::new(0x0100_0000_0000_0007);
        let foreign = SessionId::new(0x0200_0000_0000_0007);
        assert!(locals.may_be_elsewhere(foreign, me));
        assert!(!locals.may_be_elsewhere(own, me));

        locals.record_closed(foreign, now);
        locals.expire(now.plus(CLOSED_RETENTION_MS));
        assert!(
            !locals.may_be_elsewhere(foreign, me),
            "its writes would be applied after its close"
        );

        locals.expire(now.plus(CLOSED_RETENTION_MS + 1));
        assert!(locals.closed_ids.is_empty());
        assert!(locals.closed.is_empty());

        let never = LocalSessionSet::new(LocalSessions::Never, 500);
        assert!(!never.may_be_elsewhere(foreign, me));
    }
}

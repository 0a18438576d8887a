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

use std::collections::{HashSet, VecDeque};

use config::LocalSessions;
use ids::{Millis, SessionId, Sid};
use metrics::Counter;
use proto::opcode::OpCode;
use proto::record as wire;
use runtime::clock::Now;
use tree::code::Code;
use tree::request::Request;
use tree::session::{SessionState, SessionTracker};

use crate::mailbox::messages::{ReplyTo, ToFrontend, ToReplica, Write};
use crate::replica::{Replica, RequestSource, Resumption, SessionOwner};

/// How long a leader remembers a closed global session, in ms. A lagging learner may still forward its writes, which
/// must not be mistaken for those of a local session.
const CLOSED_RETENTION_MS: i64 = 600_000;

/// A member's local sessions, and the recently closed global ones.
pub struct LocalSessionState {
    rule: LocalSessions,
    tick_ms: i64,
    tracker: SessionTracker,
    /// Recently closed global sessions, oldest first.
    ended: VecDeque<(Millis, SessionId)>,
    is_ended: HashSet<SessionId>,
}

impl LocalSessionState {
    /// Creates an empty set.
    pub fn new(rule: LocalSessions, tick_ms: i64) -> LocalSessionState {
        let (ended, is_ended) = (VecDeque::new(), HashSet::new());
        LocalSessionState { rule, tick_ms, tracker: SessionTracker::new(tick_ms), ended, is_ended }
    }

    fn are_enabled(&self) -> bool {
        self.rule != LocalSessions::Never
    }

    fn has(&self, session: SessionId) -> bool {
        self.tracker.state(session) == SessionState::Open
    }

    /// Called when read-only mode ends. Its sessions are kept only if local sessions are enabled.
    pub fn end_read_only(&mut self) {
        if !self.are_enabled() {
            self.tracker = SessionTracker::new(self.tick_ms);
        }
    }

    /// Records that a global session was closed.
    fn record_closed(&mut self, session: SessionId, now: Millis) {
        if self.are_enabled() && self.is_ended.insert(session) {
            self.ended.push_back((now, session));
        }
    }

    fn forget_ended(&mut self, now: Millis) {
        while let Some((since, session)) = self.ended.front().copied()
            && now.to_i64() - since.to_i64() > CLOSED_RETENTION_MS
        {
            self.ended.pop_front();
            self.is_ended.remove(&session);
        }
    }

    /// Whether a session unknown to the leader could be local to another server. The top byte of its id is the server
    /// that created it.
    fn may_be_elsewhere(&self, session: SessionId, me: Sid) -> bool {
        let maker = session.to_i64().to_be_bytes()[0];
        self.are_enabled() && u64::from(maker) != me.to_u64() & 0xff && !self.is_ended.contains(&session)
    }
}

impl Replica {
    /// Handles a message that concerns a local session, or creates one. Returns the message if it also needs the normal
    /// path.
    pub(in super::super) fn handle_as_local(&mut self, message: ToReplica, now: Now) -> Option<ToReplica> {
        let is_read_only = self.is_read_only();
        if self.member.as_ref().is_none_or(|member| !member.locals.are_enabled() || !self.is_serving()) && !is_read_only
        {
            return Some(message);
        }
        match message {
            ToReplica::Open { reply_to, timeout_ms, seen } => {
                let ReplyTo { origin, .. } = reply_to;
                if self.is_ahead(seen) {
                    self.post_to_frontend(origin.frontend, ToFrontend::Ahead { conn: origin.conn, seen });
                    return None;
                }
                let session = self.new_session_id();
                self.member_mut().locals.tracker.track(session, timeout_ms, now.monotonic);
                self.owners.insert(session, SessionOwner::Here(origin));
                self.post_to_frontend(origin.frontend, ToFrontend::SessionGranted { conn: origin.conn, session });
            }
            ToReplica::Resume { origin, session, timeout_ms, seen, is_password_right, moved_after }
                if is_read_only || self.is_local(session) =>
            {
                self.attach(origin, Resumption { session, timeout_ms, moved_after }, is_password_right, seen, now);
            }
            ToReplica::Close { reply_to, session, .. } if self.is_local(session) => self.close_local(reply_to, session),
            ToReplica::Write(write) if self.is_local(write.session) => return self.write_of_local(write, now),
            message => return Some(message),
        }
        None
    }

    /// Whether `session` is a local session of this server.
    pub(in super::super) fn is_local(&self, session: SessionId) -> bool {
        self.member.as_ref().is_some_and(|member| member.locals.has(session))
    }

    /// Returns the tracker responsible for the expiry of `session`.
    pub(in super::super) fn tracker_of(&mut self, session: SessionId) -> &mut SessionTracker {
        match &mut self.member {
            Some(member) if member.read_only.is_serving() || member.locals.has(session) => &mut member.locals.tracker,
            _ => &mut self.sessions,
        }
    }

    /// Returns the tracker of local sessions, or `None` if they are disabled.
    pub(in super::super) fn local_sessions(&self) -> Option<&SessionTracker> {
        let member = self.member.as_ref()?;
        (member.locals.are_enabled() || member.read_only.is_serving()).then_some(&member.locals.tracker)
    }

    /// Returns the session state that `prep` needs for an admitted request. A session that the leader does not track is
    /// local to some server.
    pub(in super::super) fn state_in_order(&self, session: SessionId) -> SessionState {
        let has_locals = self.member.as_ref().is_some_and(|member| member.locals.are_enabled());
        if has_locals && self.sessions.state(session) == SessionState::Unknown {
            SessionState::Local
        } else {
            SessionState::Open
        }
    }

    /// Whether `session` is unknown to this leader but may be local to a learner.
    pub(super) fn may_be_local_elsewhere(&self, session: SessionId) -> bool {
        let is_possible = |member: &super::Member| member.locals.may_be_elsewhere(session, member.me);
        self.sessions.state(session) == SessionState::Unknown
            && self.member.as_ref().is_some_and(|member| is_possible(member))
    }

    fn close_local(&mut self, reply_to: ReplyTo, session: SessionId) {
        let ReplyTo { origin, request_id } = reply_to;
        if self.owners.get(&session) != Some(&SessionOwner::Here(origin)) {
            return self.post_to_frontend(origin.frontend, ToFrontend::Disconnect(origin.conn));
        }
        self.member_mut().locals.tracker.remove(session);
        self.owners.remove(&session);
        self.post_to_frontend(origin.frontend, ToFrontend::Closed { conn: origin.conn, request_id });
    }

    /// Checks a write of a local session, and returns it unless it is rejected. Creating an ephemeral requires a global
    /// session.
    fn write_of_local(&mut self, write: Write, now: Now) -> Option<ToReplica> {
        let is_owner = self.owners.get(&write.session) == Some(&SessionOwner::Here(write.reply_to.origin));
        let is_refused_anyway = self.leads() && self.refuses_writes();
        if is_owner && !is_refused_anyway && asks_for_ephemeral(&write) {
            match self.member_mut().locals.rule {
                LocalSessions::UntilEphemeral => self.upgrade(write.session, now),
                // The reply to a multi must identify the failed operation, so the leader rejects it instead.
                _ if write.op == OpCode::Multi => {}
                _ => {
                    self.refuse(write.reply_to, Code::EphemeralOnLocalSession);
                    return None;
                }
            }
        }
        Some(ToReplica::Write(write))
    }

    /// Upgrades a local session to a global one. The client's next requests are ordered after the upgrade.
    fn upgrade(&mut self, session: SessionId, now: Now) {
        let tracker = &mut self.member_mut().locals.tracker;
        let timeout_ms = tracker.timeout_ms(session).expect("only called for local sessions");
        tracker.remove(session);
        tracing::debug!(%session, "upgrading a local session to create an ephemeral");
        self.make_global(session, timeout_ms, now);
    }

    /// Orders or forwards the transaction that makes a formerly local session global.
    pub(super) fn make_global(&mut self, session: SessionId, timeout_ms: i32, now: Now) {
        if self.leads() {
            self.sessions.track(session, timeout_ms, now.monotonic);
            return self.order(&Request::CreateSession { timeout_ms }, &RequestSource::by_server(session), now);
        }
        self.member_mut().forward_session(session, timeout_ms, None);
    }

    /// Forgets a session that a transaction has closed.
    pub(in super::super) fn forget_session(&mut self, session: SessionId, now: Now) {
        self.sessions.remove(session);
        self.owners.remove(&session);
        if let Some(member) = &mut self.member {
            member.clients.timeouts.remove(&session);
            member.locals.record_closed(session, now.monotonic);
        }
    }

    /// Closes the local sessions that have timed out.
    pub(in super::super) fn expire_local(&mut self, now: Now) {
        let Some(member) = &mut self.member else { return };
        let mut due = Vec::new();
        member.locals.forget_ended(now.monotonic);
        member.locals.tracker.expire(now.monotonic, &mut due);
        self.metrics.count(Counter::StaleSessionsExpired, due.len() as u64);
        for session in due {
            tracing::info!(%session, "local session expired");
            self.end_local(session);
        }
    }

    /// Removes a local session and closes its connection. Its client sees it as expired.
    pub(in super::super) fn end_local(&mut self, session: SessionId) {
        self.member_mut().locals.tracker.remove(session);
        if let Some(SessionOwner::Here(owner)) = self.owners.remove(&session) {
            self.post_to_frontend(owner.frontend, ToFrontend::Disconnect(owner.conn));
        }
    }
}

fn asks_for_ephemeral(write: &Write) -> bool {
    if !matches!(write.op, OpCode::Create | OpCode::Create2 | OpCode::Multi) {
        return false;
    }
    let Some(Ok(decoded)) = wire::Request::decode(write.op, &write.body) else { return false };
    codec::request::to_tree(&decoded).is_some_and(|request| request.makes_ephemeral())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_session_is_not_mistaken_for_a_local_one() {
        let (me, now) = (Sid::new(1), Millis::new(0));
        let mut locals = LocalSessionState::new(LocalSessions::Always, 500);
        let [mine, anothers] = [SessionId::new(0x0100_0000_0000_0007), SessionId::new(0x0200_0000_0000_0007)];
        assert!(locals.may_be_elsewhere(anothers, me) && !locals.may_be_elsewhere(mine, me));
        locals.record_closed(anothers, now);
        locals.forget_ended(now.plus(CLOSED_RETENTION_MS));
        assert!(!locals.may_be_elsewhere(anothers, me), "its writes would be applied after its close");
        locals.forget_ended(now.plus(CLOSED_RETENTION_MS + 1));
        assert!(locals.is_ended.is_empty() && locals.ended.is_empty());
        let never = LocalSessionState::new(LocalSessions::Never, 500);
        assert!(!never.may_be_elsewhere(anothers, me));
    }
}

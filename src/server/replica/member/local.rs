//! Local sessions: known to this server alone, made and ended without a transaction. With `localSessionsEnabled` all new
//! ones are, and whatever the settings those of a member that serves read-only.
//!
//! Flow       handshake -> tracked here, answered at once;  writes -> the leader, as anybody's;  the first ephemeral -> a
//!            createSession with the same id goes before it, and from then on everybody knows the session.
//! Invariant  a session is tracked here or by the leader, never by both. Only the leader's can own ephemerals.
//! Absent     moves: another server does not know such a session, and tells its client that it has expired. Here it
//!            outlives a loss of the leader, for a client that comes back in time.

use std::collections::{HashSet, VecDeque};

use config::LocalSessions;
use ids::{Millis, SessionId, Sid};
use proto::opcode::OpCode;
use proto::record as wire;
use tree::code::Code;
use tree::request::Request;
use tree::session::{SessionState, SessionTracker};

use crate::mailbox::messages::{Asked, ToReplica, ToServe, Write};
use crate::metrics::Counter;
use crate::replica::{Holder, Order, Replica};
use crate::task::clock::Now;

/// How long a leader remembers that a session has ended, ms. A learner that lags may still send writes of it, which must
/// not pass for those of a local session.
const ENDED_MS: i64 = 600_000;

/// What a member knows of sessions that are not everybody's.
pub struct Locals {
    rule: LocalSessions,
    tick_ms: i64,
    tracker: SessionTracker,
    /// Sessions that everybody knew and that have ended, oldest first.
    ended: VecDeque<(Millis, SessionId)>,
    is_ended: HashSet<SessionId>,
}

impl Locals {
    /// None yet.
    pub fn new(rule: LocalSessions, tick_ms: i64) -> Locals {
        let (ended, is_ended) = (VecDeque::new(), HashSet::new());
        Locals { rule, tick_ms, tracker: SessionTracker::new(tick_ms), ended, is_ended }
    }

    fn are_made(&self) -> bool {
        self.rule != LocalSessions::Never
    }

    fn has(&self, session: SessionId) -> bool {
        self.tracker.state(session) == SessionState::Open
    }

    /// Read-only service is over: what is left of its sessions may stay if there are local ones otherwise, too.
    pub fn end_read_only(&mut self) {
        if !self.are_made() {
            self.tracker = SessionTracker::new(self.tick_ms);
        }
    }

    /// A session that everybody knew has ended.
    fn bury(&mut self, session: SessionId, now: Millis) {
        if self.are_made() && self.is_ended.insert(session) {
            self.ended.push_back((now, session));
        }
    }

    fn forget_ended(&mut self, now: Millis) {
        while let Some((since, session)) = self.ended.front().copied()
            && now.to_i64() - since.to_i64() > ENDED_MS
        {
            self.ended.pop_front();
            self.is_ended.remove(&session);
        }
    }

    /// Whether a session that the leader does not know may be another server's local one. The top byte of its id says
    /// who has made it.
    fn may_be_elsewhere(&self, session: SessionId, me: Sid) -> bool {
        let maker = session.to_i64().to_be_bytes()[0];
        self.are_made() && u64::from(maker) != me.to_u64() & 0xff && !self.is_ended.contains(&session)
    }
}

impl Replica {
    /// Carries out what concerns a session that is known here alone, or is going to be. Gives back what is for others, too.
    pub(in super::super) fn handle_as_local(&mut self, message: ToReplica, now: Now) -> Option<ToReplica> {
        let is_read_only = self.is_read_only();
        if self.member.as_ref().is_none_or(|member| !member.locals.are_made() || !self.stands()) && !is_read_only {
            return Some(message);
        }
        match message {
            ToReplica::Open { asked, timeout_ms, seen } => {
                let Asked { origin, .. } = asked;
                if self.is_ahead(seen) {
                    self.tell(origin.core, ToServe::Ahead { conn: origin.conn, seen });
                    return None;
                }
                let session = self.new_session_id();
                self.member_mut().locals.tracker.track(session, timeout_ms, now.monotonic);
                self.owners.insert(session, Holder::Here(origin));
                self.tell(origin.core, ToServe::Attached { conn: origin.conn, session });
            }
            ToReplica::Attach { origin, session, timeout_ms, seen, is_password_right }
                if is_read_only || self.is_local(session) =>
            {
                self.attach(origin, session, is_password_right.then_some(session), timeout_ms, seen, now);
            }
            ToReplica::Close { asked, session, .. } if self.is_local(session) => self.close_local(asked, session),
            ToReplica::Write(write) if self.is_local(write.session) => return self.write_of_local(write, now),
            message => return Some(message),
        }
        None
    }

    /// Whether a session is known to this server alone.
    pub(in super::super) fn is_local(&self, session: SessionId) -> bool {
        self.member.as_ref().is_some_and(|member| member.locals.has(session))
    }

    /// Who sees to a session's expiry, of those that this server has.
    pub(in super::super) fn tracker_of(&mut self, session: SessionId) -> &mut SessionTracker {
        match &mut self.member {
            Some(member) if member.read_only.is_serving() || member.locals.has(session) => &mut member.locals.tracker,
            _ => &mut self.sessions,
        }
    }

    /// Those that are known here alone; `None` where there can be none.
    pub(in super::super) fn local_sessions(&self) -> Option<&SessionTracker> {
        let member = self.member.as_ref()?;
        (member.locals.are_made() || member.read_only.is_serving()).then_some(&member.locals.tracker)
    }

    /// What preparing has to know of a session whose request was let in: what the leader does not track is known to one
    /// server alone.
    pub(in super::super) fn state_in_order(&self, session: SessionId) -> SessionState {
        let has_locals = self.member.as_ref().is_some_and(|member| member.locals.are_made());
        if has_locals && self.sessions.state(session) == SessionState::Unknown {
            SessionState::Local
        } else {
            SessionState::Open
        }
    }

    /// Whether a learner's client may use a session that this leader does not know.
    pub(super) fn may_be_local_elsewhere(&self, session: SessionId) -> bool {
        let is_possible = |member: &super::Member| member.locals.may_be_elsewhere(session, member.me);
        self.sessions.state(session) == SessionState::Unknown
            && self.member.as_ref().is_some_and(|member| is_possible(member))
    }

    fn close_local(&mut self, asked: Asked, session: SessionId) {
        let Asked { origin, ticket } = asked;
        if self.owners.get(&session) != Some(&Holder::Here(origin)) {
            return self.tell(origin.core, ToServe::Kicked(origin.conn));
        }
        self.member_mut().locals.tracker.remove(session);
        self.owners.remove(&session);
        self.tell(origin.core, ToServe::Closed { conn: origin.conn, ticket });
    }

    /// A write is for the leader, whosever it is. One that makes an ephemeral needs a session that everybody knows.
    fn write_of_local(&mut self, write: Write, now: Now) -> Option<ToReplica> {
        let is_owner = self.owners.get(&write.session) == Some(&Holder::Here(write.asked.origin));
        let is_refused_anyway = self.leads() && self.refuses_writes();
        if is_owner && !is_refused_anyway && asks_for_ephemeral(&write) {
            match self.member_mut().locals.rule {
                LocalSessions::UntilEphemeral => self.upgrade(write.session, now),
                // The answer to a multi says which operation failed: the leader refuses that one.
                _ if write.op == OpCode::Multi => {}
                _ => {
                    self.refuse(write.asked, Code::EphemeralOnLocalSession);
                    return None;
                }
            }
        }
        Some(ToReplica::Write(write))
    }

    /// Makes a session known to everybody. What its client asks next comes behind.
    fn upgrade(&mut self, session: SessionId, now: Now) {
        let tracker = &mut self.member_mut().locals.tracker;
        let timeout_ms = tracker.timeout_ms(session).expect("only asked of local sessions");
        tracker.remove(session);
        tracing::debug!(%session, "a local session becomes everybody's: it wants an ephemeral");
        if self.leads() {
            self.sessions.track(session, timeout_ms, now.monotonic);
            return self.order(&Request::CreateSession { timeout_ms }, &Order::by_server(session), now);
        }
        self.member_mut().forward_session(session, timeout_ms, None);
    }

    /// A transaction has ended a session.
    pub(in super::super) fn forget_session(&mut self, session: SessionId, now: Now) {
        self.sessions.remove(session);
        self.owners.remove(&session);
        if let Some(member) = &mut self.member {
            member.locals.bury(session, now.monotonic);
        }
    }

    /// Ends the local sessions whose time is up.
    pub(in super::super) fn expire_local(&mut self, now: Now) {
        let Some(member) = &mut self.member else { return };
        let mut due = Vec::new();
        member.locals.forget_ended(now.monotonic);
        member.locals.tracker.expire(now.monotonic, &mut due);
        due.iter().for_each(|session| member.locals.tracker.remove(*session));
        self.metrics.count(Counter::StaleSessionsExpired, due.len() as u64);
        for session in due {
            tracing::info!(%session, "local session expired");
            if let Some(Holder::Here(owner)) = self.owners.remove(&session) {
                self.tell(owner.core, ToServe::Kicked(owner.conn));
            }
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
    fn a_session_that_has_ended_passes_for_nobodys_local_one() {
        let (me, now) = (Sid::new(1), Millis::new(0));
        let mut locals = Locals::new(LocalSessions::Always, 500);
        let [mine, anothers] = [SessionId::new(0x0100_0000_0000_0007), SessionId::new(0x0200_0000_0000_0007)];
        assert!(locals.may_be_elsewhere(anothers, me) && !locals.may_be_elsewhere(mine, me));
        locals.bury(anothers, now);
        locals.forget_ended(now.plus(ENDED_MS));
        assert!(!locals.may_be_elsewhere(anothers, me), "its writes would be carried out behind its end");
        locals.forget_ended(now.plus(ENDED_MS + 1));
        assert!(locals.is_ended.is_empty() && locals.ended.is_empty());
        let never = Locals::new(LocalSessions::Never, 500);
        assert!(!never.may_be_elsewhere(anothers, me));
    }
}

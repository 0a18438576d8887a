//! Checks the answer to a handshake. A server must grant an existing session if, and only if, the session is open and
//! the client has its password.

use std::collections::BTreeMap;

use proto::jute::decode;
use proto::record::ConnectResponse;
use support::wire::session_password;

use super::connection::Connection;
use super::rivals::Rival;
use super::{Route, SessionRecord};
use crate::check::event::Change;
use crate::check::history::{Entry, epoch_of};
use crate::check::roles::Role;
use crate::check::rules::Rules;
use crate::check::{Facts, fences};
use crate::model::wire::encode::Handshake;
use crate::model::{Session, Zxid};
use crate::network::NodeId;
use crate::schedule::{MILLI, Micros};
use crate::stream::StreamId;

/// If a proxy answers a handshake within this time, the checks assume that it sent the handshake to only one member.
const PROMPT_ANSWER_TIME: Micros = 100 * MILLI;

/// The shortest session timeout that a server grants, in ticks.
const TIMEOUT_TICKS_MIN: Micros = 2;
/// The longest session timeout that a server grants, in ticks.
const TIMEOUT_TICKS_MAX: Micros = 20;

/// A handshake that has no answer yet.
#[derive(Debug)]
pub struct Attempt {
    /// The handshake.
    pub handshake: Handshake,
    /// When it was sent.
    pub sent_at: Micros,
    /// The last transaction that was committed at that time.
    pub committed: Zxid,
    /// Whether the server had yet to apply what the client had seen, at that time. It is `false` behind a proxy.
    pub was_server_behind: bool,
    /// The server to which it was sent, or `None` for a proxy.
    server: Option<NodeId>,
    /// The latest epoch that had a leader at that time.
    epoch: u32,
    /// Whether the server's tree had the session at that time. It is `false` behind a proxy.
    was_in_tree: bool,
    /// The last transaction that the server had applied at that time. It is 0 behind a proxy.
    applied: Zxid,
}

impl SessionRecord {
    /// Records an attempt to resume the session with its password. Returns its previous connection.
    pub(super) fn on_resume(&mut self, route: Route, handshake: &Handshake, facts: Facts<'_>) -> Option<StreamId> {
        self.open_attempts.push(Attempt::new(route, *handshake, facts));
        self.lifetime.on_sent(route, facts);
        self.lifetime.on_requested(granted_timeout(handshake, facts));
        if !facts.history.is_committed(handshake.seen) {
            self.lifetime.allow_early_end();
        }
        self.conn.replace(route.conn)
    }

    /// Returns the handshakes that a member may still execute. A proxy may have sent a copy to each member.
    pub(super) fn rivals(&self, rules: &Rules) -> Vec<Rival> {
        let mut rivals = Vec::new();
        for &Attempt { server, sent_at, .. } in &self.open_attempts {
            let receivers = (0..rules.servers).filter(|member| server.is_none_or(|server| server == *member));
            rivals.extend(receivers.map(|member| Rival { member, sent_at }));
        }
        rivals
    }
}

impl Attempt {
    /// Records a handshake that is sent now.
    pub fn new(route: Route, handshake: Handshake, facts: Facts<'_>) -> Attempt {
        let is_behind = |member| facts.history.applied_by(member) < handshake.seen;
        Attempt {
            handshake,
            sent_at: facts.now,
            committed: facts.history.last(),
            was_server_behind: route.server.is_some_and(is_behind),
            server: route.server,
            epoch: facts.roles.newest_epoch(),
            was_in_tree: is_in_tree(handshake.session, route, facts),
            applied: route.server.map_or(0, |member| facts.history.applied_by(member)),
        }
    }

    /// Checks the answer in `frame`. Returns the new connection, or `None` if the server reports the session as
    /// expired.
    ///
    /// # Errors
    /// If the answer is wrong.
    pub fn conclude(
        &self,
        frame: &[u8],
        route: Route,
        sessions: &mut BTreeMap<Session, SessionRecord>,
        facts: Facts<'_>,
    ) -> Result<Option<Connection>, String> {
        let response: ConnectResponse<'_> =
            decode(frame).map_err(|error| format!("sessions: invalid answer, {error}"))?;
        let with_context = |problem| format!("{problem}: {self:x?} gets {response:x?}");

        let mut resumed = sessions
            .get_mut(&self.handshake.session)
            .filter(|record| record.password == Some(self.handshake.password));
        // The attempt stays open if another member may still execute a copy of it.
        if let Some(record) = &mut resumed
            && !self.may_be_repeated(route, facts)
        {
            record.open_attempts.pop();
        }
        if response.session_id == 0 {
            self.check_refusal(resumed.as_deref(), route, facts)
                .map_err(with_context)?;
            return Ok(None);
        }

        let is_password_right = resumed.is_some();
        let session = response.session_id as Session;
        let record = sessions.entry(session).or_default();
        self.check_negotiation(&response, facts).map_err(with_context)?;
        if self.handshake.session == 0 {
            self.check_new(record, &response, facts).map_err(with_context)?;
            record.opened_by = route.server;
            record.lost_before = Some(self.handshake.seen).filter(|seen| !facts.history.is_committed(*seen));
        } else {
            self.check_resumed(record, session, is_password_right, facts)
                .map_err(with_context)?;
            check_resumed_if_local(record, &response, route, facts).map_err(with_context)?;
            if response.read_only != Some(true) {
                fences::check_resume(session, self.committed, facts).map_err(with_context)?;
            }
        }
        Ok(Some(self.grant(record, &response, route, facts)))
    }

    /// Records that `response` grants the session, and begins to follow the connection.
    fn grant(
        &self,
        record: &mut SessionRecord,
        response: &ConnectResponse<'_>,
        route: Route,
        facts: Facts<'_>,
    ) -> Connection {
        record.password = response.password.and_then(|password| password.try_into().ok());
        record.conn = Some(route.conn);

        let has_other_timeout = |other: &Attempt| other.handshake.timeout_ms != self.handshake.timeout_ms;
        let is_contested = record.open_attempts.iter().any(has_other_timeout);
        let timeout = granted_timeout(&self.handshake, facts);
        record
            .lifetime
            .on_granted(route, timeout, is_contested, self.sent_at, facts);

        let is_read_only = response.read_only == Some(true);
        // The client may have seen a zxid that the committed history lacks, and still get a new session. The connection
        // then starts from the last committed zxid that is not later than the client's.
        let seen = if is_read_only {
            self.handshake.seen
        } else {
            facts.history.last_upto(self.handshake.seen)
        };
        Connection::new(route, response.session_id as Session, seen, is_read_only, facts)
    }

    /// Returns whether a proxy may have sent the handshake to a second member. The first member could then still
    /// execute its copy.
    fn may_be_repeated(&self, route: Route, facts: Facts<'_>) -> bool {
        let is_slow = facts.now > self.sent_at + PROMPT_ANSWER_TIME;
        route.server.is_none() && is_slow
    }

    /// Checks the timeout and the read-only flag of the answer against those of the handshake.
    fn check_negotiation(&self, response: &ConnectResponse<'_>, facts: Facts<'_>) -> Result<(), &'static str> {
        if response.timeout_ms as Micros * MILLI != granted_timeout(&self.handshake, facts) {
            return Err("sessions: the timeout is not the nearest one within the limits");
        }
        if response.read_only == Some(true) && self.handshake.accepts_read_only != Some(true) {
            return Err("read-only: the client has not asked for that mode");
        }
        if response.read_only.is_some() != self.handshake.accepts_read_only.is_some() {
            return Err("dialect: the answer has the field readOnly exactly if the request has");
        }
        Ok(())
    }

    /// Checks that a new session has an unused id, has a secret password if those have begun, and is committed unless
    /// it may be local.
    fn check_new(
        &self,
        record: &SessionRecord,
        response: &ConnectResponse<'_>,
        facts: Facts<'_>,
    ) -> Result<(), &'static str> {
        if record.password.is_some() {
            return Err("sessions: another client has had the same id");
        }
        if response.password == Some(&session_password(response.session_id)) && self.have_secrets_begun(facts) {
            return Err("passwords: any client can compute the password of a new session");
        }
        if !may_be_local(response, facts) && !record.lifetime.was_opened() {
            return Err("sessions: no committed transaction opens the session");
        }
        Ok(())
    }

    /// Returns whether the newest session that the server had applied has a secret password. Until then, the leader may
    /// not have heard every member.
    fn have_secrets_begun(&self, facts: Facts<'_>) -> bool {
        for entry in facts.history.lineage(self.applied) {
            if let Change::OpenSession { is_secret, .. } = entry.txn.change {
                // A local session is logged when it is upgraded, with a password that may be from before this leader's
                // decision. Only the next leader must continue with that kind.
                let may_be_upgrade = facts.rules.service.has_local_sessions;
                let is_of_this_term = epoch_of(entry.txn.stamp.zxid) == epoch_of(self.applied);
                if !(is_secret && may_be_upgrade && is_of_this_term) {
                    return is_secret;
                }
            }
        }
        false
    }

    /// Checks that the client was entitled to resume `session`.
    fn check_resumed(
        &self,
        record: &SessionRecord,
        session: Session,
        is_password_right: bool,
        facts: Facts<'_>,
    ) -> Result<(), &'static str> {
        let history = facts.history;
        let seen = self.handshake.seen;
        let is_lost = history.get(seen).is_some() && !history.is_committed(seen);
        // A client that has had no reply yet still presents the zxid of its previous session.
        let is_from_this_session = record.lost_before != Some(seen);
        if session != self.handshake.session || !is_password_right {
            Err("passwords: a client gets a session whose password it does not have")
        } else if record.lifetime.has_ended_by(self.committed, history) {
            Err("sessions: a closed session is resumed")
        } else if is_lost && is_from_this_session {
            Err("lost state: a session is resumed, although its client has seen a write that is lost")
        } else {
            Ok(())
        }
    }

    /// Checks an answer that reports the session as expired. `record` is the session, if the client has its password.
    fn check_refusal(
        &self,
        record: Option<&SessionRecord>,
        route: Route,
        facts: Facts<'_>,
    ) -> Result<(), &'static str> {
        if self.handshake.session == 0 {
            return Err("sessions: a new session is reported as expired");
        }

        let Facts {
            rules, history, roles, ..
        } = facts;
        let has_no_leader = |member| {
            let is_leaderless = matches!(roles.current(member), Role::Idle | Role::Loading);
            is_leaderless && roles.last_change_of(member) <= self.sent_at
        };
        // A read-only member that does not find a session in its tree assumes that the session is local, and may report
        // it as expired. The member must not do so for a session that its tree has, whatever the password.
        let may_be_read_only = rules.service.has_read_only_mode && self.handshake.accepts_read_only == Some(true);
        if may_be_read_only && route.server.is_some_and(has_no_leader) {
            if self.was_in_tree && is_in_tree(self.handshake.session, route, facts) {
                return Err("read-only: a member without a leader reports a session as expired");
            }
            return Ok(());
        }

        let Some(record) = record else { return Ok(()) };
        let has_session = |entry: &Entry| entry.state.session(self.handshake.session).is_some();
        let is_open_throughout =
            has_session(history.entry(self.committed)) && has_session(history.entry(history.last()));
        if is_open_throughout && !record.lifetime.may_have_expired(facts) {
            return Err("sessions: an open session is reported as expired");
        }
        if route.server.is_some() && !may_be_read_only && !self.is_confirmed(facts) {
            return Err("sessions: a session is reported as expired, but no quorum has confirmed the leader");
        }
        Ok(())
    }

    /// Returns whether a quorum has confirmed a leader since the handshake. Also returns true if the client has seen a
    /// lost write, which any member may refuse, or if the quorum is unknown because members can change.
    fn is_confirmed(&self, facts: Facts<'_>) -> bool {
        let Facts {
            rules, history, roles, ..
        } = facts;
        let has_seen_lost_write = !history.is_committed(self.handshake.seen);
        let confirming = roles.confirming_since(self.sent_at, self.epoch);
        has_seen_lost_write || rules.is_dynamic || rules.members.has_quorum(confirming)
    }
}

/// Returns whether `route` leads directly to a server whose tree has `session`.
fn is_in_tree(session: Session, route: Route, facts: Facts<'_>) -> bool {
    let history = facts.history;
    let applied = route.server.and_then(|member| history.get(history.applied_by(member)));
    applied.is_some_and(|entry| entry.state.session(session).is_some())
}

/// Checks the resume of a local session, which is one that no transaction has opened. Only the server that created the
/// session may resume it, and only while that server may have local sessions.
fn check_resumed_if_local(
    record: &SessionRecord,
    response: &ConnectResponse<'_>,
    route: Route,
    facts: Facts<'_>,
) -> Result<(), &'static str> {
    if record.lifetime.was_opened() {
        return Ok(());
    }
    if record.opened_by != route.server {
        return Err("sessions: another server resumes a local session");
    }
    if !may_be_local(response, facts) {
        return Err("read-only: a session of that mode has outlived it");
    }
    Ok(())
}

/// Returns whether the session that `response` grants may exist without a transaction.
fn may_be_local(response: &ConnectResponse<'_>, facts: Facts<'_>) -> bool {
    facts.rules.service.has_local_sessions || response.read_only == Some(true)
}

/// Returns the timeout within the servers' limits that is nearest to the requested one.
fn granted_timeout(handshake: &Handshake, facts: Facts<'_>) -> Micros {
    let requested = handshake.timeout_ms as Micros * MILLI;
    let timeout_min = TIMEOUT_TICKS_MIN * facts.rules.timing.tick;
    requested.clamp(timeout_min, timeout_max(facts))
}

/// Returns the longest session timeout that a server grants.
pub fn timeout_max(facts: Facts<'_>) -> Micros {
    TIMEOUT_TICKS_MAX * facts.rules.timing.tick
}

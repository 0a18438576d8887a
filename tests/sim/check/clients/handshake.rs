//! Checks the answer to a handshake: a session is granted exactly to the client that has its password, while it is open.

use std::collections::BTreeMap;

use proto::jute::decode;
use proto::record::ConnectResponse;

use super::connection::Connection;
use super::{Route, SessionRecord};
use crate::check::Facts;
use crate::check::roles::Role;
use crate::model::wire::encode::Handshake;
use crate::model::{Session, Zxid};
use crate::network::NodeId;
use crate::schedule::{MILLI, Micros};
use crate::stream::StreamId;

/// A handshake that a proxy answers within this time is taken to have reached only one member.
const PROMPT_ANSWER_TIME: Micros = 100 * MILLI;

/// The shortest and the longest session timeout, in ticks.
const TIMEOUT_TICKS: (Micros, Micros) = (2, 20);

/// A handshake that has no answer yet.
#[derive(Debug)]
pub struct Attempt {
    /// The handshake.
    pub handshake: Handshake,
    /// When it was sent.
    pub sent_at: Micros,
    /// The last transaction that was committed at that time.
    pub committed: Zxid,
    /// The latest epoch that had a leader at that time.
    epoch: u32,
}

impl SessionRecord {
    /// Records an attempt to resume the session with its password. Returns its previous connection.
    pub(super) fn on_resume(&mut self, route: Route, handshake: &Handshake, facts: Facts<'_>) -> Option<StreamId> {
        self.open_attempts.push(Attempt::new(*handshake, facts));
        self.lifetime.on_sent(route, facts);
        self.lifetime.on_requested(granted_timeout(handshake, facts));
        if !facts.history.is_committed(handshake.seen) {
            self.lifetime.allow_early_end();
        }
        self.conn.replace(route.conn)
    }
}

impl Attempt {
    /// Records a handshake that is sent now.
    pub fn new(handshake: Handshake, facts: Facts<'_>) -> Attempt {
        Attempt {
            handshake,
            sent_at: facts.now,
            committed: facts.history.last(),
            epoch: facts.roles.newest_epoch(),
        }
    }

    /// Checks the answer in `frame`. Returns the connection if it is served.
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
        let describe = |problem| format!("{problem}: {self:x?} gets {response:x?}");
        let mut resumed = sessions
            .get_mut(&self.handshake.session)
            .filter(|it| it.password == Some(self.handshake.password));
        if let Some(record) = resumed.as_mut().filter(|_| !self.may_be_repeated(route, facts)) {
            record.open_attempts.pop();
        }
        if response.session_id == 0 {
            return self
                .check_refusal(resumed.map(|record| &*record), route, facts)
                .map(|()| None)
                .map_err(describe);
        }
        let is_password_right = resumed.is_some();
        let session = response.session_id as Session;
        let record = sessions.entry(session).or_default();
        self.check_terms(&response, facts).map_err(describe)?;
        if self.handshake.session == 0 {
            self.check_new(record, &response, facts).map_err(describe)?;
            record.home = route.server;
        } else {
            self.check_resumed(record, session, is_password_right, facts)
                .map_err(describe)?;
            if !record.lifetime.was_opened() && record.home != route.server {
                return Err(describe("sessions: another server resumes a local session"));
            }
            let may_be_local = facts.rules.service.has_local_sessions || response.read_only == Some(true);
            if !record.lifetime.was_opened() && !may_be_local {
                return Err(describe("read-only: a session of that mode has outlived it"));
            }
        }
        record.password = response.password.and_then(|password| password.try_into().ok());
        record.conn = Some(route.conn);
        let is_contested = record
            .open_attempts
            .iter()
            .any(|it| it.handshake.timeout_ms != self.handshake.timeout_ms);
        record.lifetime.on_granted(
            route,
            granted_timeout(&self.handshake, facts),
            is_contested,
            self.sent_at,
            facts,
        );
        let is_read_only = response.read_only == Some(true);
        // A new session may begin in a history that lacks what its client has seen.
        let seen = if is_read_only {
            self.handshake.seen
        } else {
            facts.history.last_upto(self.handshake.seen)
        };
        Ok(Some(Connection::new(route, session, seen, is_read_only, facts)))
    }

    /// Returns whether a proxy may have passed it to a second member, so that the first can still execute it.
    fn may_be_repeated(&self, route: Route, Facts { now, rules, .. }: Facts<'_>) -> bool {
        let is_slow = now > self.sent_at + PROMPT_ANSWER_TIME;
        route.server.is_none() && is_slow && !rules.plan.is_undisturbed(rules.all_servers(), self.sent_at, now)
    }

    fn check_terms(&self, response: &ConnectResponse<'_>, facts: Facts<'_>) -> Result<(), &'static str> {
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

    fn check_new(
        &self,
        record: &SessionRecord,
        response: &ConnectResponse<'_>,
        facts: Facts<'_>,
    ) -> Result<(), &'static str> {
        if record.password.is_some() {
            return Err("sessions: another client has had the same id");
        }
        let is_local = facts.rules.service.has_local_sessions || response.read_only == Some(true);
        if !is_local && !record.lifetime.was_opened() {
            return Err("sessions: no committed transaction opens the session");
        }
        Ok(())
    }

    fn check_resumed(
        &self,
        record: &SessionRecord,
        session: Session,
        is_password_right: bool,
        Facts { history, .. }: Facts<'_>,
    ) -> Result<(), &'static str> {
        let seen = self.handshake.seen;
        if session != self.handshake.session || !is_password_right {
            Err("passwords: a client gets a session whose password it does not have")
        } else if record.lifetime.has_ended_by(self.committed, history) {
            Err("sessions: a closed session is resumed")
        } else if history.get(seen).is_some() && !history.is_committed(seen) {
            Err("lost state: a session is resumed, although its client has seen a write that is lost")
        } else {
            Ok(())
        }
    }

    /// `record` is the session, if the client has its password.
    fn check_refusal(
        &self,
        record: Option<&SessionRecord>,
        route: Route,
        facts: Facts<'_>,
    ) -> Result<(), &'static str> {
        if self.handshake.session == 0 {
            return Err("sessions: a new session is reported as expired");
        }
        let Some(record) = record else { return Ok(()) };
        let is_open = |zxid| {
            facts
                .history
                .entry(zxid)
                .state
                .session(self.handshake.session)
                .is_some()
        };
        let has_no_leader = |member: &NodeId| {
            matches!(facts.roles.current(*member), Role::Idle | Role::Loading)
                && facts.roles.last_change_of(*member) <= self.sent_at
        };
        // A read-only member takes a session that it does not know for a local one.
        let may_be_read_only = facts.rules.service.has_read_only_mode && self.handshake.accepts_read_only == Some(true);
        if let Some(member) = route.server.filter(|member| may_be_read_only && has_no_leader(member)) {
            let state = facts
                .history
                .get(facts.history.applied_by(member))
                .map(|entry| &entry.state);
            if state.is_some_and(|state| state.session(self.handshake.session).is_some()) {
                return Err("read-only: a member without a leader reports a session as expired");
            }
            return Ok(());
        }
        if is_open(self.committed) && is_open(facts.history.last()) && !record.lifetime.may_have_expired(facts) {
            return Err("sessions: an open session is reported as expired");
        }
        if route.server.is_some() && !may_be_read_only && !self.is_confirmed(facts) {
            return Err("sessions: a session is reported as expired, but no quorum has confirmed the leader");
        }
        Ok(())
    }

    /// Returns whether a quorum has confirmed a leader since the handshake, or a refusal does not depend on the leader.
    fn is_confirmed(
        &self,
        Facts {
            rules, history, roles, ..
        }: Facts<'_>,
    ) -> bool {
        let has_seen_lost_write = !history.is_committed(self.handshake.seen);
        let confirming = roles.confirming_since(self.sent_at, self.epoch);
        has_seen_lost_write || rules.is_dynamic || rules.members.has_quorum(confirming)
    }
}

/// Returns the timeout within the servers' limits that is nearest to the requested one.
fn granted_timeout(handshake: &Handshake, facts: Facts<'_>) -> Micros {
    let tick = facts.rules.timing.tick;
    (handshake.timeout_ms as Micros * MILLI).clamp(TIMEOUT_TICKS.0 * tick, timeout_max(facts))
}

/// Returns the longest session timeout that a server grants.
pub fn timeout_max(facts: Facts<'_>) -> Micros {
    TIMEOUT_TICKS.1 * facts.rules.timing.tick
}

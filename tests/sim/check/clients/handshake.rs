//! Checks the answer to a handshake: a session is granted exactly to the client that has its password, while it is open.

use std::collections::BTreeMap;

use proto::jute::decode;
use proto::record::ConnectResponse;

use super::connection::Connection;
use super::{Route, SessionRecord};
use crate::check::Facts;
use crate::model::wire::encode::Handshake;
use crate::model::{Session, Zxid};
use crate::schedule::{MILLI, Micros};
use crate::stream::StreamId;

/// The shortest and the longest session timeout, in ticks.
const TIMEOUT_TICKS: (Micros, Micros) = (2, 20);

/// A handshake that has no answer yet.
#[derive(Debug)]
pub struct Attempt {
    /// The handshake.
    pub handshake: Handshake,
    sent_at: Micros,
    /// The last transaction that was committed at that time.
    committed: Zxid,
}

impl SessionRecord {
    /// Records an attempt to resume the session with its password. Returns its previous connection.
    pub(super) fn on_resume(&mut self, route: Route, handshake: &Handshake, facts: Facts<'_>) -> Option<StreamId> {
        self.open_attempts += 1;
        self.lifetime.on_sent(route, facts.now);
        if !facts.history.is_committed(handshake.seen) {
            self.lifetime.allow_early_end();
        }
        self.conn.replace(route.conn)
    }
}

impl Attempt {
    /// Records a handshake that is sent now.
    pub fn new(handshake: Handshake, facts: Facts<'_>) -> Attempt {
        Attempt { handshake, sent_at: facts.now, committed: facts.history.last() }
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
        let mut resumed =
            sessions.get_mut(&self.handshake.session).filter(|it| it.password == Some(self.handshake.password));
        if let Some(record) = &mut resumed {
            record.open_attempts -= 1;
        }
        if response.session_id == 0 {
            return self.check_refusal(resumed.map(|record| &*record), facts).map(|()| None).map_err(describe);
        }
        let is_password_right = resumed.is_some();
        let session = response.session_id as Session;
        let record = sessions.entry(session).or_default();
        self.check_terms(&response, facts).map_err(describe)?;
        if self.handshake.session == 0 {
            self.check_new(record, &response, facts).map_err(describe)?;
        } else {
            self.check_resumed(record, session, is_password_right, facts).map_err(describe)?;
        }
        record.password = response.password.and_then(|password| password.try_into().ok());
        record.conn = Some(route.conn);
        record.lifetime.on_granted(route, response.timeout_ms as Micros * MILLI, self.sent_at, facts.now);
        Ok(Some(Connection::new(route, session, self.handshake.seen, response.read_only == Some(true), facts)))
    }

    fn check_terms(&self, response: &ConnectResponse<'_>, facts: Facts<'_>) -> Result<(), &'static str> {
        let tick = facts.rules.timing.tick;
        let timeout =
            (self.handshake.timeout_ms as Micros * MILLI).clamp(TIMEOUT_TICKS.0 * tick, TIMEOUT_TICKS.1 * tick);
        if response.timeout_ms as Micros * MILLI != timeout {
            return Err("sessions: the timeout is not the nearest one within the limits");
        }
        if response.read_only == Some(true) && !self.handshake.accepts_read_only {
            return Err("read-only: the client has not asked for that mode");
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
    fn check_refusal(&self, record: Option<&SessionRecord>, facts: Facts<'_>) -> Result<(), &'static str> {
        if self.handshake.session == 0 {
            return Err("sessions: a new session is reported as expired");
        }
        let Some(record) = record else { return Ok(()) };
        let is_open = |zxid| facts.history.entry(zxid).state.session(self.handshake.session).is_some();
        // A deposed leader does not know the later sessions. It turns their clients away only if they have seen a later zxid.
        let may_be_unknown = |member| {
            facts.roles.at(member, self.sent_at).epoch().is_some_and(|epoch| {
                epoch < facts.roles.newest_epoch() && !is_open(facts.history.last_upto(Zxid::from(epoch + 1) << 32))
            })
        };
        if (0..facts.rules.servers).any(may_be_unknown) {
            return Ok(());
        }
        if is_open(self.committed) && is_open(facts.history.last()) && !record.lifetime.may_have_expired(facts) {
            return Err("sessions: an open session is reported as expired");
        }
        Ok(())
    }
}

//! Orders writes on a standalone server or a leader: validates each, assigns its zxid, and turns it into a transaction.
//!
//! A standalone server appends the transaction to its log, and a leader proposes it. Once it is committed, the path
//! continues in `announce.rs`. This server also tracks all global sessions, and closes those that time out.
//!
//! Invariant: only the owner of an open session writes. Every forwarded write produces a transaction, even if it is
//! rejected, because the learner has no other way to get the result.

mod sliced;

use std::collections::VecDeque;

use bytes::Bytes;
use codec::quorum::ForwardedRequest;
use ids::{Millis, SessionId, Xid, Zxid};
use metrics::{Counter, Latency, Metrics};
use probe::Probe;
use proto::error::DecodeError;
use proto::keeper::KeeperOp;
use proto::opcode::OpCode;
use proto::record as wire;
use proto::record::ReconfigRequest;
use runtime::clock::Now;
use runtime::work::{self, Slice};
use tree::acl::Identity;
use tree::code::Code;
use tree::java::{crashes_java, misuses_quota_node};
use tree::prep::{Prep, PrepContext, PrepSettings};
use tree::reaper::ReaperSweep;
use tree::request::Request;
use tree::session::{SessionState, SessionTracker};
use tree::txn::TxnOp;
use zab::message::LinkId;

use super::database::Database;
use super::frontends::Frontends;
use super::member::Member;
use super::sessions::{Owner, Sessions};
use crate::mailbox::messages::{Committed, ReplyTo, ToFrontend, ToReplica, Write};
use sliced::SlicedWrite;

/// The units of work for closing a session without ephemerals, most of it for the log message.
const CLOSE_UNITS: u64 = 4;

/// The minimum interval between warnings about writes rejected to protect Java members, in ms.
const JAVA_WARNING_INTERVAL_MS: i64 = 60_000;
/// The most characters of a path in that warning.
const PATH_SHOWN_MAX: usize = 200;

/// The state of a server that orders writes.
pub struct Sequencer {
    prep: Prep,
    /// The write that is partly prepared. Nothing else is ordered until it is complete.
    unfinished: Option<Box<SlicedWrite>>,
    settings: PrepSettings,
    tracker: SessionTracker,
    /// Sessions that are marked as closing, but whose close is not logged yet. Bounded by the number of sessions.
    expired: VecDeque<SessionId>,
    /// When a write was last logged as rejected to protect Java members.
    java_warning_at: Option<Millis>,
}

impl Sequencer {
    /// Starts from the tree. Every session gets its full timeout again.
    pub fn new(db: &Database, tick_ms: i64, now: Millis) -> Sequencer {
        let mut tracker = SessionTracker::new(tick_ms);
        let settings = db.settings().clone();
        for (session, timeout_ms) in db.tree().borrow().sessions() {
            tracker.track(session, timeout_ms, now);
        }
        Sequencer {
            prep: Prep::new(),
            unfinished: None,
            settings,
            tracker,
            expired: VecDeque::new(),
            java_warning_at: None,
        }
    }

    /// Gives these sessions other timeouts, in ms. Ignores those that are not open.
    pub fn renew_all(&mut self, timeouts: Vec<(SessionId, i32)>, now: Millis) {
        for (session, timeout_ms) in timeouts {
            self.tracker.renew(session, timeout_ms, now);
        }
    }

    pub fn tracker(&self) -> &SessionTracker {
        &self.tracker
    }

    /// Whether a write is partly prepared, so that all others must wait.
    #[inline]
    pub fn is_preparing(&self) -> bool {
        self.unfinished.is_some()
    }

    /// Whether expired sessions wait to be closed.
    pub fn has_expired(&self) -> bool {
        !self.expired.is_empty()
    }

    /// Forgets the prepared changes that the tree now has, and returns their number.
    pub fn on_applied(&mut self, upto: Zxid) -> u64 {
        self.prep.applied(upto)
    }

    pub fn on_closed(&mut self, session: SessionId) {
        self.tracker.remove(session);
    }
}

/// The sender of a request being ordered, and where to reply.
pub struct RequestSource<'a> {
    pub reply_to: Option<ReplyTo>,
    pub session: SessionId,
    pub cxid: Xid,
    pub identities: &'a [Identity],
    pub frame: Option<&'a Bytes>,
}

impl RequestSource<'_> {
    /// For a request that the server itself issues.
    pub fn by_server(session: SessionId) -> RequestSource<'static> {
        RequestSource {
            reply_to: None,
            session,
            cxid: Xid::new(0),
            identities: &[],
            frame: None,
        }
    }
}

/// The handler of a server that orders writes.
pub struct Leading<'a> {
    pub sequencer: &'a mut Sequencer,
    pub sessions: &'a mut Sessions,
    pub frontends: &'a Frontends,
    pub db: &'a mut Database,
    /// `None` on a standalone server.
    pub member: Option<&'a mut Member>,
    pub metrics: &'a mut Metrics,
    pub is_paused: bool,
    pub now: Now,
}

impl Leading<'_> {
    /// Handles a write, a close or a closed connection of a client of this server.
    pub fn handle(&mut self, message: &ToReplica) {
        match *message {
            ToReplica::Write(Write {
                reply_to,
                session,
                cxid,
                op,
                extension,
                ref body,
                ref identities,
                ..
            }) => {
                let source = RequestSource {
                    reply_to: Some(reply_to),
                    session,
                    cxid,
                    identities,
                    frame: Some(body),
                };
                if !self.admit(reply_to, session) {
                    return;
                }
                if let Some(op) = extension {
                    self.order_extension(op, body, &source);
                } else if let Err(code) = self.order_write(op, body, &source) {
                    self.frontends.refuse(reply_to, code);
                }
            }
            ToReplica::Close {
                reply_to,
                session,
                cxid,
            } => {
                if self.admit(reply_to, session) {
                    self.close_session(&RequestSource {
                        reply_to: Some(reply_to),
                        cxid,
                        ..RequestSource::by_server(session)
                    });
                }
            }
            // A leader keeps the last owner, so that it can reject stale requests that a learner forwards late.
            ToReplica::Release { .. } if self.member.is_some() => {}
            ToReplica::Release { origin, session } => self.sessions.release(session, origin),
            _ => unreachable!("{message:?} does not depend on the role"),
        }
    }

    /// Handles a request that a learner has forwarded.
    pub fn on_request(&mut self, link: LinkId, request: &ForwardedRequest) {
        if self.is_leaving(link) {
            return;
        }
        let ForwardedRequest {
            session,
            cxid,
            ref body,
            ..
        } = *request;
        let identities = request.identities.as_deref().unwrap_or_default();
        let source = RequestSource {
            reply_to: None,
            session,
            cxid,
            identities,
            frame: Some(body),
        };
        if let Err(code) = self.order_forwarded(link, request.opcode, body, &source) {
            self.order(&Request::Refused(code), &source);
        }
    }

    /// Turns a request into the next transaction.
    pub fn order(&mut self, request: &Request<'_>, source: &RequestSource<'_>) {
        let is_ordered = self.order_slice(request, source, self.now.wall, &mut 0);
        assert!(is_ordered, "only a recursive delete takes steps");
    }

    /// Returns false if `steps` were not enough to finish the transaction. `time` becomes its timestamp.
    fn order_slice(
        &mut self,
        request: &Request<'_>,
        source: &RequestSource<'_>,
        time: Millis,
        steps: &mut usize,
    ) -> bool {
        assert!(
            !self.sequencer.is_preparing(),
            "no transaction overtakes a partly prepared one"
        );
        self.protect_java_members(request);
        let &RequestSource {
            reply_to,
            session,
            cxid,
            identities,
            frame,
        } = source;
        // A standalone server has no epochs. As in ZooKeeper, the counter overflows into the high half.
        let zxid = match self.member {
            Some(_) => self
                .db
                .prepared()
                .next()
                .expect("a leader starts a new epoch long before the counter overflows"),
            None => Zxid::from_u64(self.db.prepared().to_u64() + 1),
        };
        // An admitted session that is not tracked here is local to some server.
        let is_local = self.sessions.locals().are_enabled() && self.state(session) == SessionState::Unknown;
        let standing = if is_local {
            SessionState::Local
        } else {
            SessionState::Open
        };
        let Sequencer { prep, settings, .. } = &mut *self.sequencer;
        let time = time.to_i64();
        settings.data_limit_bytes = self.db.data_limit_bytes();
        settings.ephemerals_max = self.db.ephemerals_max();
        let context = PrepContext {
            session,
            standing,
            cxid,
            zxid,
            time,
            identities,
            frame,
            settings,
        };
        let closing = matches!(request, Request::CloseSession).then(runtime::now);
        let touched = prep.touched();
        let txn = prep.prepare_slice(&self.db.tree().borrow(), &context, request, steps);
        self.metrics.count(Counter::ChangesQueued, prep.touched() - touched);
        let Some(mut txn) = txn else { return false };
        self.metrics.count(Counter::PrepQueued, 1);
        if let Some(began) = closing {
            self.metrics.time(Latency::ClosePrep, runtime::since(began));
        }
        if txn.op == TxnOp::Error(Code::QuotaExceeded.to_i32()) {
            let path = frame.and_then(|frame| str::from_utf8(codec::request::peek_path(frame)?).ok());
            self.metrics.over_quota(path.unwrap_or_default());
        }
        if let Some(member) = &mut self.member {
            let entry = self.db.log().encode(&mut txn);
            self.metrics.proposed(entry.len());
            member.advance_clock(self.now);
            member.input(|peer, clock, out| peer.propose(zxid, entry, clock, out));
        } else {
            self.db.on_logged(self.db.log().append(&mut txn));
        }
        self.db
            .push(Committed::new(txn, prep.hashes(), reply_to, self.now.instant));
        true
    }

    /// Returns whether a write is rejected, and sends the client an error if so.
    ///
    /// During shutdown no error is sent. The client would treat an error as final, but after a closed connection it
    /// tries the next server.
    pub fn reject_if_unavailable(&self, reply_to: ReplyTo) -> bool {
        let is_rejected = self.db.refuses_writes();
        if is_rejected && self.db.is_accepting() {
            Probe::FullDiskRejectsWrite.reach();
            self.frontends.refuse(reply_to, Code::SystemError);
        }
        is_rejected
    }

    /// Whether the learner on `link` is about to lose this leader, so that its requests are dropped. A Java learner
    /// cannot be paused, and would keep a handover from finishing.
    pub fn is_leaving(&self, link: LinkId) -> bool {
        self.is_paused && !self.member.as_ref().is_some_and(|member| member.is_ringkeeper(link))
    }

    pub fn create_session(&mut self, timeout_ms: i32, source: &RequestSource<'_>) {
        self.sequencer
            .tracker
            .track(source.session, timeout_ms, self.now.monotonic);
        self.order(&Request::CreateSession { timeout_ms }, source);
    }

    pub fn touch(&mut self, session: SessionId) {
        self.sequencer.tracker.touch(session, self.now.monotonic);
    }

    /// Gives an open session a new timeout. Returns false if it is closing or gone.
    pub fn renew(&mut self, session: SessionId, timeout_ms: i32) -> bool {
        self.sequencer.tracker.renew(session, timeout_ms, self.now.monotonic)
    }

    /// Handles a learner's report of active sessions.
    pub fn on_touched(&mut self, link: LinkId, touched: &[(SessionId, i32)]) {
        for &(session, timeout_ms) in touched {
            if self.state(session) != SessionState::Open {
                continue;
            }
            self.touch(session);
            let is_first_claim = self.sessions.owner(session).is_none();
            if !self.sessions.claim(session, link) {
                self.member().dismiss(link, session);
            } else if is_first_claim && timeout_ms > 0 {
                // The tree has only a session's first timeout. A later report may be older than a resume under this leader.
                self.renew(session, timeout_ms);
            }
        }
    }

    /// Ends the sessions that have timed out by `horizon`, if the log has room.
    pub fn expire(&mut self, horizon: Millis) {
        let mut due = Vec::new();
        if self.has_room() {
            self.sequencer.tracker.expire(horizon, &mut due);
        }
        self.metrics.count(Counter::StaleSessionsExpired, due.len() as u64);
        self.end_sessions(&due);
    }

    /// Ends a session as if it had timed out.
    pub fn end_session(&mut self, session: SessionId) {
        if self.state(session) == SessionState::Open {
            self.sequencer.tracker.set_closing(session);
            self.end_sessions(&[session]);
        }
    }

    /// Closes one slice of the expired sessions.
    pub fn close_expired(&mut self) {
        let slice = Slice::begin();
        while self.sequencer.has_expired() && self.may_order() && !slice.is_used_up() {
            let session = self.sequencer.expired.pop_front().expect("there is one");
            Probe::SessionExpires.reach();
            tracing::info!(%session, "session expired; closing it");
            work::charge(CLOSE_UNITS);
            self.order(&Request::CloseSession, &RequestSource::by_server(session));
        }
    }

    pub fn delete_container(&mut self, path: &str, sweep: &ReaperSweep) {
        if self.may_order() && sweep.is_still_due(&self.db.tree().borrow(), &self.sequencer.prep, path) {
            self.order(
                &Request::DeleteContainer { path },
                &RequestSource::by_server(SessionId::NONE),
            );
        }
    }

    /// Returns whether a local client's request may be ordered, and rejects it otherwise.
    fn admit(&self, reply_to: ReplyTo, session: SessionId) -> bool {
        if self.state(session) != SessionState::Open && !self.sessions.is_local(session) {
            self.frontends.drop_request(reply_to);
        } else if !self.sessions.is_owner(session, reply_to.origin) {
            self.frontends.reject_former_owner(reply_to);
        } else {
            return !self.reject_if_unavailable(reply_to);
        }
        false
    }

    fn order_forwarded(
        &mut self,
        link: LinkId,
        opcode: i32,
        body: &Bytes,
        source: &RequestSource<'_>,
    ) -> Result<(), Code> {
        let session = source.session;
        let me = self.member().me();
        match OpCode::from_wire(opcode) {
            Some(OpCode::Sync) => self.member().input(|peer, _, out| peer.on_sync(link, out)),
            Some(OpCode::CreateSession) => {
                let timeout_ms = i32::from_be_bytes(*body.first_chunk().ok_or(Code::MarshallingError)?);
                self.sessions.transfer(session, Owner::There(link));
                self.create_session(timeout_ms, source);
            }
            // ZooKeeper accepts a close from any member, so a late close can end a session that has moved. We reject it.
            Some(OpCode::CloseSession) if !self.sessions.claim(session, link) => return Err(Code::SessionMoved),
            Some(OpCode::CloseSession) => self.close_session(source),
            op => {
                let state = self.state(session);
                if state != SessionState::Unknown || !self.sessions.locals().may_be_elsewhere(session, me) {
                    state.check()?;
                    self.sessions
                        .claim(session, link)
                        .then_some(())
                        .ok_or(Code::SessionMoved)?;
                    // The learner's next ping reports this too, but the session might expire before then.
                    self.touch(session);
                }
                match KeeperOp::forwarded(opcode) {
                    Some(op) => self.order_extension(op, body, source),
                    None => {
                        self.order_write(op.filter(|op| op.is_write()).ok_or(Code::Unimplemented)?, body, source)?
                    }
                }
            }
        }
        Ok(())
    }

    /// Decodes and orders a client's write. For a reconfig, computes the new configuration first.
    fn order_write(&mut self, op: OpCode, body: &[u8], source: &RequestSource<'_>) -> Result<(), Code> {
        with_decoded(op, body, |request, reconfig| {
            let (Some(reconfig), Some(member)) = (reconfig, &self.member) else {
                return self.order(request, source);
            };
            match member.next_config(reconfig, self.sequencer.settings.reconfig_enabled, self.db.prepared()) {
                Ok(text) => self.order(&Request::Reconfig { text: Some(&text) }, source),
                Err(code) => self.order(&Request::Refused(code), source),
            }
        })
    }

    fn close_session(&mut self, source: &RequestSource<'_>) {
        self.sequencer.tracker.set_closing(source.session);
        self.order(&Request::CloseSession, source);
    }

    /// Closes sessions as soon as the log has room. Their clients see them as expired.
    fn end_sessions(&mut self, sessions: &[SessionId]) {
        for &session in sessions {
            assert_eq!(
                self.state(session),
                SessionState::Closing,
                "no write may follow a session's close"
            );
            if let Some(Owner::Here(owner)) = self.sessions.owner(session) {
                self.frontends.post(owner.frontend, ToFrontend::Expiring(owner.conn));
            }
        }
        self.sequencer.expired.extend(sessions);
        self.close_expired();
        if self.sequencer.has_expired() && self.has_room() {
            self.db.backlog().notify();
        }
    }

    /// If `request` would permanently crash ZooKeeper members and the ensemble has some, makes `prep` reject it.
    ///
    /// A member that is down and may be one counts only against a misuse of quota nodes. The other writes are correct,
    /// and must not start to fail when a member of a Ringkeeper ensemble is down.
    fn protect_java_members(&mut self, request: &Request<'_>) {
        let Some(member) = &self.member else { return };
        let Some(path) = crashes_java(&self.db.tree().borrow(), request) else {
            return;
        };
        // The request does not show which nodes a recursive delete reaches.
        let is_recursive = |op: &Request<'_>| matches!(op, Request::RemoveRecursive { .. });
        let is_misuse = misuses_quota_node(&self.db.tree().borrow(), request).is_some()
            || matches!(request, Request::Multi(ops) if ops.iter().any(is_recursive));
        let Sequencer {
            settings,
            java_warning_at,
            ..
        } = &mut *self.sequencer;
        let now = self.now.monotonic;
        settings.spares_java = if is_misuse {
            member.may_have_java_members()
        } else {
            member.has_java_members()
        };
        if settings.spares_java && java_warning_at.is_none_or(|at| now >= at.plus(JAVA_WARNING_INTERVAL_MS)) {
            *java_warning_at = Some(now);
            tracing::warn!(
                path = path.chars().take(PATH_SHOWN_MAX).collect::<String>(),
                "rejecting a write that would permanently crash ZooKeeper members, because of a quota node or the \
                 depth of its path; it is allowed once all members run Ringkeeper and are connected"
            );
        }
    }

    /// Whether the server may order a write of its own now. If not, it can retry later.
    fn may_order(&self) -> bool {
        self.has_room() && !self.sequencer.is_preparing()
    }

    fn has_room(&self) -> bool {
        !self.is_paused && self.db.has_room()
    }

    fn state(&self, session: SessionId) -> SessionState {
        self.sequencer.tracker.state(session)
    }

    fn member(&mut self) -> &mut Member {
        self.member.as_mut().expect("only a member has learners")
    }
}

/// Decodes a client's write and passes it to `act`. A reconfig comes with its record, which only a leader can evaluate.
#[inline]
pub fn with_decoded<R>(
    op: OpCode,
    body: &[u8],
    act: impl FnOnce(&Request<'_>, Option<&ReconfigRequest<'_>>) -> R,
) -> Result<R, Code> {
    let decoded = wire::Request::decode(op, body).ok_or(Code::Unimplemented)?;
    let request = match &decoded {
        Ok(record) => codec::request::to_tree(record).ok_or(Code::Unimplemented)?,
        // In ZooKeeper a malformed multi consumes a zxid, which clients can observe. Other malformed requests do not, and
        // neither does a multi with a null ACL list (`CreateOptions` throws an exception that its caller does not catch).
        Err(error) if op == OpCode::Multi && *error != DecodeError::NullAcl => Request::MultiUndecodable,
        Err(_) => return Err(Code::MarshallingError),
    };
    Ok(act(
        &request,
        if let Ok(wire::Request::Reconfig(record)) = &decoded {
            Some(record)
        } else {
            None
        },
    ))
}

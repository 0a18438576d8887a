//! Orders writes on a standalone server or a leader: validates each, assigns its zxid, and turns it into a transaction.
//!
//! A standalone server appends the transaction to its log, and a leader proposes it. Once it is committed, the path
//! continues in `announce.rs`. This server also tracks all global sessions, and closes those that time out.
//!
//! Invariant: only the owner of an open session writes.

mod forwarded;
mod sliced;
mod unanswered;

use std::collections::VecDeque;

use bytes::Bytes;
use ids::{Millis, SessionId, Xid, Zxid};
use metrics::{Counter, Latency, Metrics};
use probe::Probe;
use proto::error::DecodeError;
use proto::opcode::OpCode;
use proto::record as wire;
use proto::record::ReconfigRequest;
use runtime::clock::Now;
use runtime::work::{self, Slice};
use shared::LogRoom;
use tree::acl::Identity;
use tree::code::Code;
use tree::java::{crashes_java, misuses_quota_node};
use tree::password::PasswordKind;
use tree::prep::{Prep, PrepContext, PrepSettings};
use tree::reaper::ReaperSweep;
use tree::request::Request;
use tree::session::{SessionState, SessionTracker, Stall};
use tree::txn::{RETIREMENT_CODE, RETIREMENT_CXID, Txn, TxnOp};

use super::clients::forwarded::ForwardedOp;
use super::database::Database;
use super::frontends::Frontends;
use super::member::Member;
use super::sessions::{Owner, Sessions};
use crate::mailbox::messages::{Committed, NewSession, ReplyTo, ToFrontend, ToReplica, Write};
use forwarded::txn_len_max;
use sliced::SlicedWrite;
use unanswered::Unanswered;

/// The units of work for closing a session without ephemerals, most of it for the log message.
const CLOSE_UNITS: u64 = 4;

/// The minimum interval between warnings about writes rejected to protect Java members, in ms.
const JAVA_WARNING_INTERVAL_MS: i64 = 60_000;
/// The most characters of a path in that warning.
const PATH_SHOWN_MAX: usize = 200;

/// The state of a server that orders writes.
pub(crate) struct Sequencer {
    prep: Prep,
    /// The write that is partly prepared. Nothing else is ordered until it is complete.
    unfinished: Option<Box<SlicedWrite>>,
    /// Empty on a standalone server.
    unanswered: Unanswered,
    settings: PrepSettings,
    tracker: SessionTracker,
    /// Sessions that are marked as closing, but whose close is not logged yet. Bounded by the number of sessions.
    expired: VecDeque<SessionId>,
    /// When a write was last logged as rejected to protect Java members.
    java_warning_at: Option<Millis>,
    /// The last retirement that this server has ordered.
    retired_at: Zxid,
}

impl Sequencer {
    /// Starts from the tree. Every session gets its full timeout again.
    pub(crate) fn new(db: &Database, tick_ms: i64, now: Millis) -> Sequencer {
        let mut tracker = SessionTracker::new(tick_ms);
        let settings = db.settings().clone();
        for (session, timeout_ms) in db.tree().borrow().sessions() {
            tracker.track(session, timeout_ms, now);
        }
        Sequencer {
            prep: Prep::new(),
            unfinished: None,
            unanswered: Unanswered::default(),
            settings,
            tracker,
            expired: VecDeque::new(),
            java_warning_at: None,
            retired_at: Zxid::ZERO,
        }
    }

    /// Gives these sessions other timeouts, in ms. Ignores those that are not open.
    pub(crate) fn renew_all(&mut self, timeouts: Vec<(SessionId, i32)>, now: Millis) {
        for (session, timeout_ms) in timeouts {
            self.tracker.renew(session, timeout_ms, now);
        }
    }

    /// Keeps a stall of this server from counting toward the timeouts of its sessions.
    pub(crate) fn on_stall(&mut self, stall: Stall) {
        self.tracker.on_stall(stall);
    }

    /// Returns the timeouts and states of all global sessions.
    pub(crate) fn tracker(&self) -> &SessionTracker {
        &self.tracker
    }

    /// Whether a write is partly prepared, so that all others must wait.
    #[inline]
    pub(crate) fn is_preparing(&self) -> bool {
        self.unfinished.is_some()
    }

    /// Whether expired sessions wait to be closed.
    pub(crate) fn has_expired(&self) -> bool {
        !self.expired.is_empty()
    }

    /// Forgets the prepared changes that have been applied to the tree, and returns their number.
    pub(crate) fn on_applied(&mut self, upto: Zxid) -> u64 {
        self.unanswered.on_applied(upto);
        self.prep.applied(upto)
    }

    /// Takes the requests of this leader's own clients whose transactions follow `announced`, oldest first.
    pub(crate) fn take_unanswered(&mut self, announced: Zxid) -> impl Iterator<Item = (SessionId, ForwardedOp)> {
        self.unanswered.take_after(announced)
    }

    /// Stops tracking a session whose close has been committed.
    pub(crate) fn on_closed(&mut self, session: SessionId) {
        self.tracker.remove(session);
    }
}

/// The sender of a request being ordered, and where to reply.
pub(crate) struct RequestSource<'a> {
    /// `None` unless a client of this server waits for the result.
    pub reply_to: Option<ReplyTo>,
    pub session: SessionId,
    pub cxid: Xid,
    pub identities: &'a [Identity],
    /// The request's body, whose memory the transaction may share.
    pub frame: Option<&'a Bytes>,
}

impl RequestSource<'_> {
    /// Returns the source of a request that the server itself issues for `session`.
    pub(crate) fn by_server(session: SessionId) -> RequestSource<'static> {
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
pub(crate) struct Leading<'a> {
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
    pub(crate) fn handle(&mut self, message: ToReplica) {
        match message {
            ToReplica::Write(write) => self.on_write(write),
            ToReplica::Close {
                reply_to,
                session,
                cxid,
            } => {
                if self.admit(reply_to, session) {
                    let source = RequestSource {
                        reply_to: Some(reply_to),
                        cxid,
                        ..RequestSource::by_server(session)
                    };
                    self.close_session(&source);
                    self.await_result(session, ForwardedOp::Close { reply_to, cxid });
                }
            }
            // A leader keeps the last owner, so that it can reject stale requests that a learner forwards late.
            ToReplica::Release { origin, session } if self.member.is_some() => self.sessions.vacate(session, origin),
            ToReplica::Release { origin, session } => self.sessions.release(session, origin),
            _ => unreachable!("{message:?} does not depend on the role"),
        }
    }

    /// Creates the session of a local client. `reply_to` is the handshake to answer, unless the session was local.
    pub(crate) fn create_own_session(&mut self, session: SessionId, terms: NewSession, reply_to: Option<ReplyTo>) {
        let source = RequestSource {
            reply_to,
            ..RequestSource::by_server(session)
        };
        self.create_session(terms, &source);
        self.await_result(session, ForwardedOp::CreateSession { reply_to, terms });
    }

    #[inline]
    fn on_write(&mut self, write: Write) {
        let Write { reply_to, session, .. } = write;
        if !self.admit(reply_to, session) {
            return;
        }

        let source = RequestSource {
            reply_to: Some(reply_to),
            session,
            cxid: write.cxid,
            identities: &write.identities,
            frame: Some(&write.body),
        };
        if let Some(op) = write.extension {
            self.order_extension(op, &write.body, &source);
        } else if let Err(code) = self.order_write(write.op, &write.body, &source) {
            return self.frontends.refuse(reply_to, code);
        }
        self.await_result(session, ForwardedOp::Write(write));
    }

    /// Keeps the request that a leader has just ordered or begun to prepare, in case it is deposed.
    #[inline]
    fn await_result(&mut self, session: SessionId, op: ForwardedOp) {
        if self.member.is_none() {
            return;
        }
        let zxid = if self.sequencer.is_preparing() {
            self.next_zxid()
        } else {
            self.db.prepared()
        };
        self.sequencer.unanswered.push(zxid, session, op);
    }

    /// Turns a request into the next transaction.
    pub(crate) fn order(&mut self, request: &Request<'_>, source: &RequestSource<'_>) {
        // Only a recursive delete consumes steps, and `sliced.rs` orders those.
        let mut steps = 0;
        let is_ordered = self.order_slice(request, source, self.now.wall, &mut steps);
        assert!(is_ordered, "only a recursive delete takes steps");
    }

    /// Prepares a transaction, and logs or proposes it. `time` becomes the transaction's timestamp.
    ///
    /// `steps` is the remaining budget of work. Returns false if the budget ran out before the transaction was
    /// complete.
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

        let zxid = self.next_zxid();
        let session_state = self.admitted_state(source.session);
        let Sequencer { prep, settings, .. } = &mut *self.sequencer;
        settings.data_limit_bytes = self.db.data_limit_bytes();
        settings.ephemerals_max = self.db.ephemerals_max();
        settings.txn_len_max = txn_len_max(self.db.settings(), source.frame.map_or(0, Bytes::len));
        let context = PrepContext {
            session: source.session,
            session_state,
            cxid: source.cxid,
            zxid,
            time: time.to_i64(),
            identities: source.identities,
            frame: source.frame,
            settings,
        };

        let close_began = matches!(request, Request::CloseSession).then(runtime::now);
        let touched_before = prep.touched();
        let txn = prep.prepare_slice(&self.db.tree().borrow(), &context, request, steps);
        let touched = prep.touched() - touched_before;
        self.metrics.count(Counter::ChangesQueued, touched);
        let Some(mut txn) = txn else { return false };
        self.metrics.count(Counter::PrepQueued, 1);
        if let Some(began) = close_began {
            self.metrics.time(Latency::ClosePrep, runtime::since(began));
        }

        if matches!(txn.op, TxnOp::Error(code) if code == Code::QuotaExceeded) {
            self.metrics.over_quota(path_of(source).unwrap_or_default());
        }
        self.propose_or_append(&mut txn);

        let hashes = self.sequencer.prep.hashes();
        let committed = Committed::new(txn, hashes, source.reply_to, self.now.instant);
        self.db.push(committed);
        true
    }

    /// Proposes a transaction to the ensemble, or appends it to the log of a standalone server.
    #[inline]
    fn propose_or_append(&mut self, txn: &mut Txn) {
        if let Some(member) = &mut self.member {
            let zxid = txn.zxid;
            let entry = self.db.log().encode(txn);
            self.metrics.proposed(entry.len());
            member.advance_clock(self.now);
            member.input(|peer, clock, out| peer.propose(zxid, entry, clock, out));
        } else {
            let entry_len = self.db.log().append(txn);
            self.db.on_logged(entry_len);
        }
    }

    /// Returns the zxid of the next transaction.
    #[inline]
    fn next_zxid(&self) -> Zxid {
        let last = self.db.prepared();
        match self.member {
            Some(_) => last
                .next()
                .expect("a leader starts a new epoch long before the counter overflows"),
            // A standalone server has no epochs. As in ZooKeeper, the counter overflows into the high half.
            None => Zxid::from_u64(last.to_u64() + 1),
        }
    }

    /// Returns the state in which `prep` must treat a session whose request has been admitted: `Local` or `Open`. If
    /// local sessions are enabled, a session that the leader's tracker does not know is a local session of this or
    /// another server.
    #[inline]
    fn admitted_state(&self, session: SessionId) -> SessionState {
        if self.sessions.locals().are_enabled() && self.session_state(session) == SessionState::Unknown {
            SessionState::Local
        } else {
            SessionState::Open
        }
    }

    /// Returns whether a write is rejected, and sends the client an error if so.
    ///
    /// During shutdown no error is sent. The client would treat an error as final, but after a closed connection it
    /// tries the next server.
    #[inline]
    pub(crate) fn reject_if_unavailable(&self, reply_to: ReplyTo) -> bool {
        let is_rejected = self.db.room().rejects_writes();
        if is_rejected && self.db.is_accepting() {
            Probe::FullDiskRejectsWrite.reach();
            self.frontends.refuse(reply_to, Code::SystemError);
        }
        is_rejected
    }

    /// Starts tracking the source's session, and orders the transaction that creates it.
    fn create_session(&mut self, terms: NewSession, source: &RequestSource<'_>) {
        let NewSession {
            timeout_ms,
            password_hash,
        } = terms;
        self.sequencer
            .tracker
            .track(source.session, timeout_ms, self.now.monotonic);
        self.order(
            &Request::CreateSession {
                timeout_ms,
                password_hash,
            },
            source,
        );
    }

    /// Restarts the timeout of an open session.
    pub(crate) fn touch(&mut self, session: SessionId) {
        self.sequencer.tracker.touch(session, self.now.monotonic);
    }

    /// Gives an open session a new timeout. Returns false if it is closing or gone.
    pub(crate) fn renew(&mut self, session: SessionId, timeout_ms: i32) -> bool {
        self.sequencer.tracker.renew(session, timeout_ms, self.now.monotonic)
    }

    /// Ends the sessions that have timed out by `horizon`, if the log has room.
    pub(crate) fn expire(&mut self, horizon: Millis) {
        let mut due = Vec::new();
        if self.may_log() {
            self.sequencer.tracker.expire(horizon, &mut due);
        }
        self.metrics.count(Counter::StaleSessionsExpired, due.len() as u64);
        self.end_sessions(&due);
    }

    /// Ends a session as if it had timed out.
    pub(crate) fn end_session(&mut self, session: SessionId) {
        if self.session_state(session) == SessionState::Open {
            self.sequencer.tracker.set_closing(session);
            self.end_sessions(&[session]);
        }
    }

    /// Closes one slice of the expired sessions.
    pub(crate) fn close_expired(&mut self) {
        let slice = Slice::begin();
        while self.sequencer.has_expired() && self.may_order() && !slice.is_used_up() {
            let session = self
                .sequencer
                .expired
                .pop_front()
                .expect("the loop condition checked it");
            Probe::SessionExpires.reach();
            tracing::info!(%session, "session expired; closing it");
            work::charge(CLOSE_UNITS);
            self.order(&Request::CloseSession, &RequestSource::by_server(session));
        }
    }

    /// Deletes a container or TTL node that `sweep` has found, if it is still due. If the server cannot order a write
    /// now, a later sweep finds the node again.
    pub(crate) fn delete_container(&mut self, path: &str, sweep: &ReaperSweep) {
        if self.may_order() && sweep.is_still_due(&self.db.tree().borrow(), &self.sequencer.prep, path) {
            let source = RequestSource::by_server(SessionId::NONE);
            self.order(&Request::DeleteContainer { path }, &source);
        }
    }

    /// Orders the retirement of a session's secret password.
    pub(crate) fn retire_password(&mut self, session: SessionId) {
        let source = RequestSource {
            cxid: RETIREMENT_CXID,
            ..RequestSource::by_server(session)
        };
        self.order(&Request::Refused(RETIREMENT_CODE), &source);
        self.sequencer.retired_at = self.db.prepared();
    }

    /// Orders a retirement without a session if secret passwords have ended, so that a restart does not resume them.
    pub(crate) fn record_password_kind(&mut self) {
        let tree = self.db.tree().borrow();
        let has_ended = self.db.shared().passwords.kind(&tree) == PasswordKind::Computed;
        let is_recorded = tree.newest_password_kind() == PasswordKind::Computed;
        let is_under_way = tree.last_zxid() < self.sequencer.retired_at;
        drop(tree);
        if has_ended && !is_recorded && !is_under_way && self.may_order() {
            self.retire_password(SessionId::NONE);
        }
    }

    /// Returns whether a local client's request may be ordered, and rejects it otherwise.
    fn admit(&self, reply_to: ReplyTo, session: SessionId) -> bool {
        if self.session_state(session) != SessionState::Open && !self.sessions.is_local(session) {
            self.frontends.drop_request(reply_to);
            return false;
        }
        if !self.sessions.is_owner(session, reply_to.origin) {
            self.frontends.reject_former_owner(reply_to);
            return false;
        }
        !self.reject_if_unavailable(reply_to)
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
                self.session_state(session),
                SessionState::Closing,
                "no write may follow a session's close"
            );
            if let Some(Owner::Here(owner)) = self.sessions.owner(session) {
                self.frontends.post(owner.frontend, ToFrontend::Expiring(owner.conn));
            }
        }

        self.sequencer.expired.extend(sessions);
        self.close_expired();
        if self.sequencer.has_expired() && self.may_log() {
            self.db.backlog().notify();
        }
    }

    /// If `request` would permanently crash ZooKeeper members and the ensemble has some, makes `prep` reject it.
    ///
    /// A member that is down might run ZooKeeper. That possibility is enough to reject a misuse of quota nodes. Other
    /// writes are rejected only if a member is known to run ZooKeeper: they are correct, and must not start to fail
    /// when a member of a Ringkeeper ensemble is down.
    fn protect_java_members(&mut self, request: &Request<'_>) {
        let Some(member) = &self.member else { return };
        let Some(path) = crashes_java(&self.db.tree().borrow(), request) else {
            return;
        };

        // The request does not show which nodes a recursive delete reaches. It may reach a quota node, so a multi that
        // contains one is treated as a misuse.
        let is_recursive = |op: &Request<'_>| matches!(op, Request::RemoveRecursive { .. });
        let is_misuse = misuses_quota_node(&self.db.tree().borrow(), request).is_some()
            || matches!(request, Request::Multi(ops) if ops.iter().any(is_recursive));
        let Sequencer {
            settings,
            java_warning_at,
            ..
        } = &mut *self.sequencer;
        let now = self.now.monotonic;
        settings.protects_java_members = if is_misuse {
            member.may_have_java_members()
        } else {
            member.has_java_members()
        };

        let may_warn = java_warning_at.is_none_or(|at| now >= at.plus(JAVA_WARNING_INTERVAL_MS));
        if settings.protects_java_members && may_warn {
            *java_warning_at = Some(now);
            tracing::warn!(
                path = path.chars().take(PATH_SHOWN_MAX).collect::<String>(),
                "rejecting a write that would permanently crash ZooKeeper members, because of a quota node or the \
                 depth of its path; it is allowed once all members run Ringkeeper and are connected"
            );
        }
    }

    /// Whether the server may order a write of its own now. If not, the caller can retry later.
    fn may_order(&self) -> bool {
        self.may_log() && !self.sequencer.is_preparing()
    }

    fn may_log(&self) -> bool {
        !self.is_paused && self.db.room() == LogRoom::Free
    }

    fn session_state(&self, session: SessionId) -> SessionState {
        self.sequencer.tracker.state(session)
    }
}

/// Decodes a client's write and passes it to `act`. For a reconfig, `act` also receives the wire record, from
/// which only a leader can compute the new configuration.
#[inline]
pub(crate) fn with_decoded<R>(
    op: OpCode,
    body: &[u8],
    act: impl FnOnce(&Request<'_>, Option<&ReconfigRequest<'_>>) -> R,
) -> Result<R, Code> {
    // The record is borrowed where it was decoded, because it is large and moving it is a copy.
    let Some(decoded) = &wire::Request::decode(op, body) else {
        return Err(Code::Unimplemented);
    };
    let request = match decoded {
        Ok(record) => codec::request::to_tree(record).ok_or(Code::Unimplemented)?,
        // In ZooKeeper a malformed multi consumes a zxid, which clients can observe. Other malformed requests do not,
        // and neither does a multi with a null ACL list (`CreateOptions` throws an exception that its caller does not
        // catch).
        Err(error) if op == OpCode::Multi && *error != DecodeError::NullAcl => Request::MultiUndecodable,
        Err(_) => return Err(Code::MarshallingError),
    };
    let reconfig = match decoded {
        Ok(wire::Request::Reconfig(record)) => Some(record),
        _ => None,
    };
    Ok(act(&request, reconfig))
}

/// Returns the path at the start of a request's body.
fn path_of<'a>(source: &RequestSource<'a>) -> Option<&'a str> {
    let path = codec::request::peek_path(source.frame?)?;
    str::from_utf8(path).ok()
}

//! The leader's handling of its learners' clients. It orders their writes together with its own, and tracks all their
//! sessions.
//!
//! Invariant: every forwarded write produces a transaction, even if it is rejected, because the learner has no other
//! way to get the result. A session belongs to the member where it was last resumed. Its requests from other members
//! are rejected.

use codec::quorum::ForwardedRequest;
use ids::{Millis, SessionId, Sid};
use metrics::Counter;
use proto::error::DecodeError;
use proto::opcode::OpCode;
use proto::record as wire;
use runtime::clock::Now;
use tree::code::Code;
use tree::java::crashes_java;
use tree::request::Request;
use tree::session::{SessionState, SessionTracker};
use zab::message::LinkId;

use super::Member;
use super::fence::ResumeReply;
use crate::replica::{Replica, RequestSource, Resumption, SessionOwner};

/// The minimum interval between warnings about writes rejected to protect Java members, in ms.
const JAVA_WARNING_INTERVAL_MS: i64 = 60_000;

impl Member {
    /// Whether any learner is a ZooKeeper server, or any member is disconnected and could come back as one.
    fn may_have_java_members(&self) -> bool {
        let is_ours = |sid: &Sid| self.peer.handlers().any(|(_, handler)| handler.sid == *sid && handler.is_ringkeeper);
        self.peer.handlers().any(|(_, handler)| !handler.is_ringkeeper)
            || self.config.members().keys().any(|sid| *sid != self.me && !is_ours(sid))
    }
}

impl Replica {
    /// Starts ordering writes, once all committed transactions are applied. Every session gets its full timeout again.
    pub(super) fn begin_to_lead(&mut self) {
        assert!(self.outstanding.is_empty(), "a leader begins with everything applied");
        let member = self.member_mut();
        // A leader tracks its clients itself. Entries left over from following would be claimed at the next handover.
        member.clients.timeouts.clear();
        member.clients.touched.clear();
        let now = member.clock_read_at;
        self.prep = tree::prep::Prep::new();
        self.sessions = SessionTracker::new(self.tick_ms);
        let sessions: Vec<(SessionId, i32)> = self.tree.borrow().sessions().collect();
        for (session, timeout_ms) in sessions {
            self.sessions.track(session, timeout_ms, now);
        }
        tracing::info!(sessions = self.sessions.len(), "leading");
    }

    /// Handles a learner's report of active sessions.
    pub(super) fn on_touched(&mut self, link: LinkId, touched: Vec<(SessionId, i32)>, now: Now) {
        for (session, _) in touched {
            self.sessions.touch(session, now.monotonic);
            let lives = self.sessions.state(session) == SessionState::Open;
            if lives && *self.owners.entry(session).or_insert(SessionOwner::There(link)) != SessionOwner::There(link) {
                self.dismiss(link, session);
            }
        }
    }

    /// Answers a learner that asks whether a session is still valid.
    pub(super) fn on_revalidate(&mut self, link: LinkId, resumption: Resumption, now: Now) {
        let Resumption { session, timeout_ms, .. } = resumption;
        self.metrics.count(Counter::Revalidations, 1);
        if self.is_leaving(link) {
            return;
        }
        let is_valid = !self.is_superseded(resumption) && self.sessions.renew(session, timeout_ms, now.monotonic);
        if is_valid {
            self.move_session(resumption, SessionOwner::There(link), now);
        }
        self.reply_after_fences(session, ResumeReply::Revalidated { link, resumption, is_valid });
    }

    /// Whether the learner on `link` is about to lose this leader, so that its requests are dropped. A Java learner
    /// cannot be paused, and would keep a handover from finishing.
    fn is_leaving(&mut self, link: LinkId) -> bool {
        !self.leads() || (self.is_paused() && !self.member_mut().is_ringkeeper(link))
    }

    /// Handles a request forwarded by a learner.
    pub(super) fn on_request(&mut self, link: LinkId, request: &ForwardedRequest, now: Now) {
        if self.is_leaving(link) {
            return;
        }
        let session = request.session;
        match OpCode::from_wire(request.opcode) {
            Some(OpCode::Sync) => self.on_learner_sync(link, now),
            Some(OpCode::CreateSession) => self.open_for(link, request, now),
            // ZooKeeper accepts a close from any member, so a late close can end a session that has moved. We reject
            // it.
            Some(OpCode::CloseSession) if self.is_elsewhere(session, link) => {
                self.refuse_forwarded(Code::SessionMoved, request, now);
            }
            Some(OpCode::CloseSession) => {
                if self.sessions.state(session) == SessionState::Open {
                    self.sessions.set_closing(session);
                }
                self.order_forwarded(&Request::CloseSession, request, now);
            }
            op => self.order_for(link, op, request, now),
        }
    }

    /// Whether the session is owned by a member other than `link`. If it has no owner in this term yet, `link` becomes
    /// the owner.
    fn is_elsewhere(&mut self, session: SessionId, link: LinkId) -> bool {
        *self.owners.entry(session).or_insert(SessionOwner::There(link)) != SessionOwner::There(link)
    }

    fn open_for(&mut self, link: LinkId, request: &ForwardedRequest, now: Now) {
        let Some(timeout_ms) = request.body.first_chunk().map(|bytes| i32::from_be_bytes(*bytes)) else {
            return self.refuse_forwarded(Code::MarshallingError, request, now);
        };
        self.sessions.track(request.session, timeout_ms, now.monotonic);
        self.owners.insert(request.session, SessionOwner::There(link));
        self.order_forwarded(&Request::CreateSession { timeout_ms }, request, now);
    }

    fn order_for(&mut self, link: LinkId, op: Option<OpCode>, request: &ForwardedRequest, now: Now) {
        let session = request.session;
        if !self.may_be_local_elsewhere(session) {
            if let Err(code) = self.sessions.state(session).check() {
                return self.refuse_forwarded(code, request, now);
            }
            if self.is_elsewhere(session, link) {
                return self.refuse_forwarded(Code::SessionMoved, request, now);
            }
            // The learner's next ping reports this too, but the session might expire before then.
            self.sessions.touch(session, now.monotonic);
        }
        let Some(op) = op.filter(|op| op.is_write()) else {
            return self.refuse_forwarded(Code::Unimplemented, request, now);
        };
        let decoded = match wire::Request::decode(op, &request.body) {
            Some(Ok(decoded)) => decoded,
            Some(Err(error)) if op == OpCode::Multi && error != DecodeError::NullAcl => {
                return self.order_forwarded(&Request::MultiUndecodable, request, now);
            }
            Some(Err(_)) => return self.refuse_forwarded(Code::MarshallingError, request, now),
            None => return self.refuse_forwarded(Code::Unimplemented, request, now),
        };
        self.with_tree_request(&decoded, |replica, decoded| match decoded {
            Some(decoded) => replica.order_forwarded(decoded, request, now),
            None => replica.refuse_forwarded(Code::Unimplemented, request, now),
        });
    }

    fn refuse_forwarded(&mut self, code: Code, request: &ForwardedRequest, now: Now) {
        self.order_forwarded(&Request::Refused(code), request, now);
    }

    fn order_forwarded(&mut self, decoded: &Request<'_>, request: &ForwardedRequest, now: Now) {
        let order = RequestSource {
            reply_to: None,
            session: request.session,
            cxid: request.cxid,
            identities: request.identities.as_deref().unwrap_or_default(),
            frame: Some(&request.body),
        };
        self.order(decoded, &order, now);
    }

    /// If `request` would permanently crash ZooKeeper members and the ensemble may have some, makes `prep` reject it.
    pub(in super::super) fn protect_java_members(&mut self, request: &Request<'_>, now: Now) {
        let Some(member) = &self.member else { return };
        let Some(path) = crashes_java(&self.tree.borrow(), request) else { return };
        self.settings.spares_java = member.may_have_java_members();
        let is_told = |at: Millis| now.monotonic.to_i64() - at.to_i64() < JAVA_WARNING_INTERVAL_MS;
        if self.settings.spares_java && !self.java_warning_at.is_some_and(is_told) {
            self.java_warning_at = Some(now.monotonic);
            tracing::warn!(
                path,
                "rejecting a write that would permanently crash ZooKeeper members; it is allowed once all \
                     members run Ringkeeper and are connected"
            );
        }
    }
}

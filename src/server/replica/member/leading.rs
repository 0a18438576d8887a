//! Leading: what a leader does for the clients of its learners. Their writes are ordered with its own, their sessions
//! tracked here alone.
//!
//! Invariant  every forwarded request gets a transaction, a refusal's too: the learner knows its answer by nothing else.
//!            A session is used from where it was last presented; from elsewhere its requests are refused.

use codec::quorum::{ForwardedRequest, PeerPacket};
use futures_channel::oneshot;
use ids::{Millis, SessionId, Sid, Zxid};
use proto::error::DecodeError;
use proto::opcode::OpCode;
use proto::record as wire;
use tree::code::Code;
use tree::java::stops_java;
use tree::request::Request;
use tree::session::{SessionState, SessionTracker};
use zab::message::LinkId;

use super::Member;
use super::clients::SyncWaiter;
use crate::mailbox::messages::{Asked, ToServe};
use crate::metrics::Counter;
use crate::replica::{Holder, Order, Replica};
use crate::task::clock::Now;

/// Between two lines about writes that are refused for the sake of Java members, ms.
const SPARED_EVERY_MS: i64 = 60_000;

impl Member {
    /// Whether a learner is not of our kind, or a member is not here to say of which it is: it may come back as another.
    fn may_have_java_neighbours(&self) -> bool {
        let is_ours = |sid: &Sid| self.peer.handlers().any(|(_, handler)| handler.sid == *sid && handler.is_ringkeeper);
        self.peer.handlers().any(|(_, handler)| !handler.is_ringkeeper)
            || self.config.members().keys().any(|sid| *sid != self.me && !is_ours(sid))
    }
}

impl Replica {
    /// Everything committed is applied: from here on this replica decides. Sessions get their full timeout anew.
    pub(super) fn begin_to_lead(&mut self) {
        assert!(self.outstanding.is_empty(), "a leader begins with everything applied");
        let now = self.member_mut().looked;
        self.prep = tree::prep::Prep::new();
        self.sessions = SessionTracker::new(self.tick_ms);
        let sessions: Vec<(SessionId, i32)> = self.tree.borrow().sessions().collect();
        for (session, timeout_ms) in sessions {
            self.sessions.track(session, timeout_ms, now);
        }
        tracing::info!(sessions = self.sessions.len(), "leading");
    }

    /// A learner's client was heard of.
    pub(super) fn on_touched(&mut self, link: LinkId, touched: Vec<(SessionId, i32)>, now: Now) {
        for (session, _) in touched {
            self.sessions.touch(session, now.monotonic);
            let lives = self.sessions.state(session) == SessionState::Open;
            if lives && *self.owners.entry(session).or_insert(Holder::There(link)) != Holder::There(link) {
                self.dismiss(link, session);
            }
        }
    }

    /// A learner asks whether a session that came to it lives.
    pub(super) fn on_revalidate(&mut self, link: LinkId, session: SessionId, timeout_ms: i32, now: Now) {
        self.metrics.count(Counter::Revalidations, 1);
        let is_valid = self.leads() && self.sessions.renew(session, timeout_ms, now.monotonic);
        if is_valid {
            self.take_over(session, Holder::There(link));
        }
        self.member_mut().connections.send(link, &PeerPacket::Revalidated { session, is_valid });
    }

    /// A learner's client asks for something.
    pub(super) fn on_request(&mut self, link: LinkId, request: &ForwardedRequest, now: Now) {
        // The learner will lose its leader in a moment. One that cannot be asked to pause would go on for ever.
        if !self.leads() || (self.is_paused() && !self.member_mut().is_of_our_kind(link)) {
            return;
        }
        let session = request.session;
        match OpCode::from_wire(request.opcode) {
            Some(OpCode::Sync) => self.tell_peer(now, |peer, _, out| peer.on_sync(link, out)),
            Some(OpCode::CreateSession) => self.open_for(link, request, now),
            // ZooKeeper takes a close from anywhere, and so ends sessions that were taken elsewhere before it came.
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

    /// Whether a session is not used over this link. What nobody has used since this member leads is taken by who uses it.
    fn is_elsewhere(&mut self, session: SessionId, link: LinkId) -> bool {
        *self.owners.entry(session).or_insert(Holder::There(link)) != Holder::There(link)
    }

    fn open_for(&mut self, link: LinkId, request: &ForwardedRequest, now: Now) {
        let Some(timeout_ms) = request.body.first_chunk().map(|bytes| i32::from_be_bytes(*bytes)) else {
            return self.refuse_forwarded(Code::MarshallingError, request, now);
        };
        self.sessions.track(request.session, timeout_ms, now.monotonic);
        self.owners.insert(request.session, Holder::There(link));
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
            // The learner's next ping says so too, but the session may end before it comes.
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
        let order = Order {
            asked: None,
            session: request.session,
            cxid: request.cxid,
            identities: request.identities.as_deref().unwrap_or_default(),
            frame: Some(&request.body),
        };
        self.order(decoded, &order, now);
    }

    /// Has a write refused that would stop members of ZooKeeper for good, if there may be some.
    pub(in super::super) fn look_at_neighbours(&mut self, request: &Request<'_>, now: Now) {
        let Some(member) = &self.member else { return };
        let Some(path) = stops_java(&self.tree.borrow(), request) else { return };
        self.settings.spares_java = member.may_have_java_neighbours();
        let is_told = |at: Millis| now.monotonic.to_i64() - at.to_i64() < SPARED_EVERY_MS;
        if self.settings.spares_java && !self.spared_java_at.is_some_and(is_told) {
            self.spared_java_at = Some(now.monotonic);
            tracing::warn!(
                path,
                "refusing a write that would stop members of ZooKeeper for good; it is possible when all members are Ringkeeper's and here"
            );
        }
    }

    /// A sync of a client here is through when everything that was proposed before it is.
    pub(in super::super) fn sync_here(&mut self, asked: Asked) {
        let upto = self.prepared;
        self.tell_synced_behind(upto, SyncWaiter::Client(asked));
    }

    /// Starts a sync for a backup. The receiver gets the last applied zxid, or is cancelled if this member has or gets no leader.
    ///
    /// Returns `None` if the caller has to try again: leadership is being handed over, or this leader has not heard from a quorum
    /// after `since`, which the first call sets. Without that check, a leader that is cut off would confirm its own stale state.
    pub(crate) fn begin_backup_sync(
        &mut self,
        since: &mut Option<Millis>,
        now: Now,
    ) -> Option<oneshot::Receiver<Zxid>> {
        let (sender, receiver) = oneshot::channel();
        let waiter = SyncWaiter::Backup(sender);
        if self.member.is_none() {
            self.tell_synced(waiter);
        } else if self.is_paused() {
            return None;
        } else if self.leads() {
            let member = self.member_mut();
            let since = *since.get_or_insert(member.now(now));
            let is_heard = |sid| member.peer.handlers().any(|(_, handler)| handler.sid == sid && handler.heard > since);
            if !member.config.verifier().is_quorum(|sid| sid == member.me || is_heard(sid)) {
                return None;
            }
            self.tell_synced_behind(self.prepared, waiter);
        } else if self.stands() {
            self.member_mut().forward_own_sync(waiter);
        }
        Some(receiver)
    }

    /// Answers a sync once everything up to `upto` has been announced.
    pub(super) fn tell_synced_behind(&mut self, upto: Zxid, waiter: SyncWaiter) {
        if self.outstanding.is_empty() || upto <= self.announced {
            return self.tell_synced(waiter);
        }
        self.member_mut().clients.syncs.push_back((upto, waiter));
    }

    /// Answers all syncs that are complete.
    pub(in super::super) fn tell_all_synced(&mut self) {
        let announced = self.announced;
        while let Some(member) = self.member.as_mut()
            && let Some((_, waiter)) = member.clients.syncs.pop_front_if(|(upto, _)| *upto <= announced)
        {
            self.tell_synced(waiter);
        }
    }

    fn tell_synced(&mut self, waiter: SyncWaiter) {
        match waiter {
            SyncWaiter::Client(Asked { origin, ticket }) => {
                self.tell(origin.core, ToServe::Synced { conn: origin.conn, ticket });
            }
            // The backup may have timed out.
            SyncWaiter::Backup(sender) => _ = sender.send(self.announced),
        }
    }
}

//! The session handshake: a connection's first frame, which creates or resumes a session.
//!
//! A new session is a transaction and is confirmed when it commits. For an existing session, the password is checked
//! here and the replica makes the decision.
//!
//! Invariant: a wrong password has no effect on the session. ZooKeeper closes the owner's connection first, so there
//! any client that knows a session id can disconnect its owner.

use std::rc::Rc;
use std::sync::Arc;

use ids::{SessionId, Zxid};
use metrics::Counter;
use proto::jute::{decode, encode};
use proto::opcode::OpCode;
use proto::record::{ConnectRequest, ConnectResponse, ProxyHello, ProxyMove};
use runtime::clock::Now;
use status::roles::Mode;
use tree::session::{is_password, password};

use super::{Phase, RequestContext};
use crate::frontend::queue::{Entry, Wait};
use crate::frontend::{Frontend, ReaderAction};
use crate::mailbox::messages::{ConnId, Resume, ToReplica};

impl Frontend {
    pub(crate) fn handshake(&mut self, id: ConnId, frame: &[u8], now: Now) -> Option<ReaderAction> {
        let Ok(request) = decode::<ConnectRequest<'_>>(frame) else {
            let len = u32::try_from(frame.len()).unwrap_or(u32::MAX);
            self.log_wrong_protocol(id, len.to_be_bytes(), now);
            return Some(ReaderAction::Close);
        };
        self.metrics.count(Counter::ConnectionRequest, 1);
        if !self.serves_clients() {
            let reason =
                if self.mode == Mode::Idle { "it has no leader" } else { "it is the leader, and leaderServes=no" };
            tracing::debug!(peer = ?self.peer(id), reason, "closing a connection: this member is not serving clients");
            return Some(ReaderAction::Close);
        }
        if self.mode == Mode::ReadOnly && !self.may_read_only(&request) {
            tracing::info!(peer = ?self.peer(id), "closing a connection: this member is read-only, and the client needs a read-write session");
            return Some(ReaderAction::Close);
        }
        if self.throttle_handshake(request.session_id != 0, now) {
            return Some(ReaderAction::Close);
        }
        let timeout_ms =
            request.timeout_ms.clamp(self.settings.session_timeout_min_ms, self.settings.session_timeout_max_ms);
        if self.turns_away(id, SessionId::new(request.session_id), timeout_ms, now) {
            tracing::debug!(peer = ?self.peer(id), "closing a connection: this member is draining, or has just shed the session");
            return Some(ReaderAction::Close);
        }
        let reply_to = self.next_request_id(id)?;
        let conn = self.conn(id)?;
        conn.timeout_ms = timeout_ms;
        conn.knows_read_only = request.read_only.is_some();
        conn.proxy = ProxyHello::find(frame);
        if conn.proxy.is_some() && !conn.has_forwarded_subject() {
            // The address and the certificate are the proxy's, and must not become its clients' rights.
            conn.identities = Arc::from([]);
        }
        conn.phase = Phase::Establishing;
        conn.queue.push_back(Entry {
            xid: 0,
            op: Some(OpCode::CreateSession),
            received: now.instant,
            held_bytes: 0,
            large_bytes: 0,
            wait: Wait::Commit { request_id: reply_to.request_id },
        });
        // The replica checks whether the client has seen a later state, because this frontend may lag slightly behind it.
        let seen = Zxid::from_wire(request.last_zxid_seen);
        if request.session_id == 0 {
            self.to_replica.post(ToReplica::Open { reply_to, timeout_ms, seen });
        } else {
            self.metrics.count(Counter::ConnectionRevalidate, 1);
            let (origin, session) = (reply_to.origin, SessionId::new(request.session_id));
            let is_password_right = request.password.is_some_and(|presented| is_password(session, presented));
            let moved_after = ProxyMove::find(frame).map(|moved| Zxid::from_wire(moved.seen_zxid.max(0)));
            self.to_replica.post(ToReplica::Resume(Resume {
                origin,
                session,
                timeout_ms,
                seen,
                is_password_right,
                moved_after,
            }));
        }
        Some(ReaderAction::Wait)
    }

    /// Returns whether a member without a leader accepts a client. The client must allow read-only mode and must not
    /// have a global session. This member cannot know whether such a session is still alive, and must not report it as
    /// expired.
    fn may_read_only(&self, request: &ConnectRequest<'_>) -> bool {
        request.read_only == Some(true) && !self.tree.borrow().has_session(SessionId::new(request.session_id))
    }

    /// Completes the handshake after the replica has attached the session to this connection.
    pub(crate) fn attached(&mut self, id: ConnId, session: SessionId, now: Now) {
        let Some((request, _)) = self.dequeue(id) else { return };
        self.established(request, session, now);
        self.run_queue(id, now);
    }

    /// Rejects the handshake because the session is unknown or expired, or the password is wrong.
    pub(crate) fn unknown_session(&mut self, id: ConnId, session: SessionId, now: Now) {
        let Some((request, _)) = self.dequeue(id) else { return };
        let is_read_only = self.mode == Mode::ReadOnly;
        let Some(conn) = self.conn(id) else { return };
        let read_only = conn.knows_read_only.then_some(is_read_only);
        tracing::info!(peer = %conn.link.peer_addr(), %session, "session refused: unknown, expired, or wrong password");
        self.respond(request, ConnectResponse::refused(read_only), now);
        self.finish(id);
    }

    /// Closes the connection of a client that has seen a later zxid. It must find a more up-to-date server.
    pub(crate) fn reject_client_ahead(&mut self, id: ConnId, seen: Zxid) {
        let applied = self.tree.borrow().last_zxid();
        let Some(conn) = self.conn(id) else { return };
        tracing::warn!(peer = %conn.link.peer_addr(), %seen, %applied, "refusing a client that has seen a later state than this server; it must try another");
        self.close(id);
    }

    /// Sends the ConnectResponse and starts serving the session.
    pub(crate) fn established(&mut self, request: RequestContext, session: SessionId, now: Now) {
        let is_read_only = self.mode == Mode::ReadOnly;
        let Some(conn) = self.conn(request.conn) else { return };
        conn.phase = Phase::Serving;
        conn.session = session;
        conn.resume.notify();
        let secret = password(conn.session);
        let response = ConnectResponse {
            protocol_version: 0,
            timeout_ms: conn.timeout_ms,
            session_id: conn.session.to_i64(),
            password: Some(&secret),
            read_only: conn.knows_read_only.then_some(is_read_only),
        };
        self.by_session.insert(session, request.conn);
        self.respond(request, response, now);
    }

    /// Sends a ConnectResponse. A proxy also gets the welcome, so that it can disregard a refusal by another ensemble.
    fn respond(&mut self, request: RequestContext, response: ConnectResponse<'_>, now: Now) {
        let response = match self.conn(request.conn).and_then(|conn| conn.proxy.map(|_| conn.sender_address())) {
            Some(sender) => self.welcome_proxy(sender).append_to(response),
            None => encode(&response),
        };
        let Some(link) = self.conn(request.conn).map(|conn| Rc::clone(&conn.link)) else { return };
        let mut outbox = link.outbox();
        let mut frame = outbox.frame();
        frame.writer().raw(&response);
        let body_len = frame.finish();
        let zxid = self.tree.borrow().last_zxid().to_wire();
        drop(outbox);
        self.answered(request, zxid, body_len, now);
    }
}

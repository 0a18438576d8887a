//! The session lifecycle: creating, resuming, renewing, closing and expiring sessions.
//!
//! Invariant: one connection owns a session. A connection that presents the session's id and password becomes the
//! owner, and the previous one is closed. A session that is closing can be neither used nor resumed. A client
//! that has seen a lost write cannot resume its session, because it may rely on that write, for example to hold a lock.

use ids::{Epoch, SessionId, Xid, Zxid};
use metrics::Counter;
use runtime::clock::Now;
use runtime::work::{self, Slice};
use tree::request::Request;
use tree::session::SessionState;

use super::member::fence::ResumeReply;
use super::{Replica, RequestSource, Resumption, SessionOwner};
use crate::mailbox::messages::{ClientConn, ReplyTo, ToFrontend};

/// The units of work for closing a session without ephemerals, most of it for the log message.
const CLOSE_UNITS: u64 = 4;

impl Replica {
    /// Starts a session. It exists when its transaction is committed.
    pub(super) fn open(&mut self, reply_to: ReplyTo, timeout_ms: i32, seen: Zxid, now: Now) {
        let ReplyTo { origin, .. } = reply_to;
        if self.is_ahead(seen) {
            return self.post_to_frontend(origin.frontend, ToFrontend::Ahead { conn: origin.conn, seen });
        }
        if self.reject_if_unavailable(reply_to) {
            return;
        }
        let session = self.new_session_id();
        self.sessions.track(session, timeout_ms, now.monotonic);
        self.owners.insert(session, SessionOwner::Here(origin));
        let order = RequestSource { reply_to: Some(reply_to), ..RequestSource::by_server(session) };
        self.order(&Request::CreateSession { timeout_ms }, &order, now);
    }

    /// Makes `origin` the owner of an open session, with a new timeout.
    pub(super) fn attach(
        &mut self,
        origin: ClientConn,
        resumption: Resumption,
        is_password_right: bool,
        seen: Zxid,
        now: Now,
    ) {
        let ClientConn { frontend, conn } = origin;
        let session = resumption.session;
        if self.is_ahead(seen) {
            return self.post_to_frontend(frontend, ToFrontend::Ahead { conn, seen });
        }
        if !is_password_right
            || self.is_superseded(resumption)
            || !self.tracker_of(session).renew(session, resumption.timeout_ms, now.monotonic)
        {
            return self.post_to_frontend(frontend, ToFrontend::Unknown { conn, session });
        }
        self.move_session(resumption, SessionOwner::Here(origin), now);
        match self.last_outstanding_write(session) {
            Some(zxid) => self.attach_after(Some(zxid), session, origin),
            None => self.reply_after_fences(session, ResumeReply::SessionGranted(origin)),
        }
    }

    /// Returns the zxid of a session's last write that a standalone server has not announced yet.
    ///
    /// A client that reconnects and syncs must see all writes of its previous connection that will ever be applied. In an
    /// ensemble, a sync waits for them. A standalone server answers a sync immediately, so the handshake waits instead.
    fn last_outstanding_write(&self, session: SessionId) -> Option<Zxid> {
        if self.member.is_some() {
            return None;
        }
        self.outstanding.iter().rev().find(|next| next.txn.session == session).map(|last| last.txn.zxid)
    }

    /// Completes a handshake once the transaction with `zxid`, if any, has been announced. An earlier connection that still
    /// waits for the same session has been closed.
    pub(super) fn attach_after(&mut self, zxid: Option<Zxid>, session: SessionId, origin: ClientConn) {
        self.attaching.retain(|(_, waiting, _)| *waiting != session);
        match zxid {
            Some(zxid) => self.attaching.push((zxid, session, origin)),
            None => self.post_to_frontend(origin.frontend, ToFrontend::SessionGranted { conn: origin.conn, session }),
        }
    }

    /// Completes the handshakes whose transaction has been announced.
    pub(super) fn complete_due_attaches(&mut self) {
        let announced = self.announced;
        let due: Vec<_> = self.attaching.extract_if(.., |(zxid, ..)| *zxid <= announced).collect();
        for (_, session, ClientConn { frontend, conn }) in due {
            self.post_to_frontend(frontend, ToFrontend::SessionGranted { conn, session });
        }
    }

    /// Changes the owner of a session, and notifies the previous owner.
    pub(super) fn change_owner(&mut self, session: SessionId, holder: SessionOwner) {
        match self.owners.insert(session, holder).filter(|previous| *previous != holder) {
            Some(SessionOwner::Here(ClientConn { frontend, conn })) => {
                self.post_to_frontend(frontend, ToFrontend::Disconnect(conn))
            }
            Some(SessionOwner::There(link)) => self.dismiss(link, session),
            None => {}
        }
    }

    /// Whether the client has seen a later zxid than this server has. It must then connect to another server.
    pub(super) fn is_ahead(&self, seen: Zxid) -> bool {
        seen.to_wire() > self.announced.max(self.applied_epoch_start()).to_wire()
    }

    /// Whether a client has seen a zxid that this server's history has passed over.
    pub(super) fn is_lost(&self, seen: Zxid) -> bool {
        let current = self.member.as_ref().map_or(Epoch::default(), |member| member.peer().epochs().current);
        self.is_serving() && self.tree.borrow().has_lost(seen, current)
    }

    /// Reports a session as expired to a client that has seen a lost write, and closes the session. If the leader does not
    /// close it, the session times out, because its client has given it up.
    pub(super) fn expire_after_loss(&mut self, origin: ClientConn, session: SessionId, seen: Zxid, now: Now) {
        self.post_to_frontend(origin.frontend, ToFrontend::Unknown { conn: origin.conn, session });
        if !self.tree.borrow().has_session(session) {
            return;
        }
        tracing::warn!(%session, %seen, "expiring a session whose client has seen a write that is lost");
        if !self.leads() {
            self.forward_close(session);
        } else if self.sessions.state(session) == SessionState::Open {
            self.sessions.set_closing(session);
            self.end_sessions(vec![session], now);
        }
    }

    /// Returns the first zxid of the current epoch if all earlier transactions are applied here, and zero otherwise.
    ///
    /// No transaction has this zxid. But a Java leader reports it to clients until the first write, and they present it
    /// to the next server they connect to.
    fn applied_epoch_start(&self) -> Zxid {
        let Some(member) = &self.member else { return Zxid::ZERO };
        // A member enters an epoch only when its log has all earlier transactions. A serving member has also applied
        // them, but one without a leader may not have.
        if self.is_serving() || self.outstanding.is_empty() {
            Zxid::new(member.peer().epochs().current, 0)
        } else {
            Zxid::ZERO
        }
    }

    /// Handles a closed connection. The session stays open without an owner until it expires or is resumed.
    pub(super) fn detach(&mut self, origin: ClientConn, session: SessionId) {
        if self.owners.get(&session) == Some(&SessionOwner::Here(origin)) {
            self.owners.remove(&session);
        }
    }

    /// Closes a session at its client's request.
    pub(super) fn close_session(&mut self, reply_to: ReplyTo, session: SessionId, cxid: Xid, now: Now) {
        let ReplyTo { origin, request_id } = reply_to;
        if self.sessions.state(session) != SessionState::Open {
            return self.post_to_frontend(origin.frontend, ToFrontend::Dropped { conn: origin.conn, request_id });
        }
        // Another connection has just taken over the session.
        if self.is_not_owner(session, origin) {
            return self.post_to_frontend(origin.frontend, ToFrontend::Disconnect(origin.conn));
        }
        if self.reject_if_unavailable(reply_to) {
            return;
        }
        self.sessions.set_closing(session);
        let order = RequestSource { reply_to: Some(reply_to), cxid, ..RequestSource::by_server(session) };
        self.order(&Request::CloseSession, &order, now);
    }

    /// Restarts the timeout of `session`. Has no effect if it is closing or gone.
    pub(super) fn touch(&mut self, session: SessionId, now: Now) {
        self.tracker_of(session).touch(session, now.monotonic);
    }

    /// Marks every session that has timed out as closing, and closes the first of them. [`announce`](Replica::announce)
    /// closes the rest. While the log has no room, expiry is postponed. It is also postponed during and shortly after a
    /// stall: see [`expiry_horizon`](Replica::expiry_horizon).
    pub fn expire(&mut self, now: Now) {
        let horizon = self.expiry_horizon(now);
        self.expire_local(Now { monotonic: horizon, ..now });
        if !self.leads() {
            return;
        }
        let mut due = Vec::new();
        if self.has_room() {
            self.sessions.expire(horizon, &mut due);
        }
        self.metrics.count(Counter::StaleSessionsExpired, due.len() as u64);
        self.end_sessions(due, now);
    }

    /// Closes sessions that are marked as closing, as soon as the log has room. Their clients see them as expired.
    pub(super) fn end_sessions(&mut self, sessions: Vec<SessionId>, now: Now) {
        for session in sessions {
            if let Some(SessionOwner::Here(owner)) = self.owners.get(&session) {
                self.post_to_frontend(owner.frontend, ToFrontend::Expiring(owner.conn));
            }
            self.expired.push_back(session);
        }
        self.close_expired(now);
        if self.can_close_expired() {
            self.unsynced_work.notify();
        }
    }

    /// Whether expired sessions wait to be closed, and the log has room for that.
    pub(super) fn can_close_expired(&self) -> bool {
        !self.expired.is_empty() && self.has_room()
    }

    /// Closes one slice of the expired sessions.
    pub(super) fn close_expired(&mut self, now: Now) {
        let slice = Slice::begin();
        while self.can_close_expired()
            && !slice.is_used_up()
            && let Some(session) = self.expired.pop_front()
        {
            tracing::info!(%session, "session expired; closing it");
            work::charge(CLOSE_UNITS);
            self.order(&Request::CloseSession, &RequestSource::by_server(session), now);
        }
    }
}

//! Sessions: made, presented again, heard of, ended by their client or by silence.
//!
//! Invariant  one connection owns a session; whoever presents it with its password becomes the owner, and the one
//!            before is told to close. A session that is ending can be neither used nor presented.

use ids::{SessionId, Xid, Zxid};
use tree::request::Request;
use tree::session::SessionState;

use super::{Holder, Order, Replica};
use crate::mailbox::messages::{Asked, Origin, ToServe};
use crate::metrics::Counter;
use crate::task::clock::Now;

impl Replica {
    /// Starts a session. It exists when its transaction is committed.
    pub(super) fn open(&mut self, asked: Asked, timeout_ms: i32, seen: Zxid, now: Now) {
        let Asked { origin, .. } = asked;
        if self.is_ahead(seen) {
            return self.tell(origin.core, ToServe::Ahead { conn: origin.conn, seen });
        }
        if self.turns_away(asked) {
            return;
        }
        let session = self.new_session_id();
        self.sessions.track(session, timeout_ms, now.monotonic);
        self.owners.insert(session, Holder::Here(origin));
        let order = Order { asked: Some(asked), ..Order::by_server(session) };
        self.order(&Request::CreateSession { timeout_ms }, &order, now);
    }

    /// Gives a living session to `origin`, with a new timeout, if it has shown the password.
    pub(super) fn attach(
        &mut self,
        origin: Origin,
        session: SessionId,
        proven: Option<SessionId>,
        timeout_ms: i32,
        seen: Zxid,
        now: Now,
    ) {
        let Origin { core, conn } = origin;
        if self.is_ahead(seen) {
            return self.tell(core, ToServe::Ahead { conn, seen });
        }
        if !proven.is_some_and(|proven| self.tracker_of(proven).renew(proven, timeout_ms, now.monotonic)) {
            return self.tell(core, ToServe::Unknown { conn, session });
        }
        self.take_over(session, Holder::Here(origin));
        self.tell(core, ToServe::Attached { conn, session });
    }

    /// The session is used from elsewhere now: whoever had its connection is told.
    pub(super) fn take_over(&mut self, session: SessionId, holder: Holder) {
        match self.owners.insert(session, holder).filter(|previous| *previous != holder) {
            Some(Holder::Here(Origin { core, conn })) => self.tell(core, ToServe::Kicked(conn)),
            Some(Holder::There(link)) => self.dismiss(link, session),
            None => {}
        }
    }

    /// Whether a client has seen what this server has not: it must find one that has.
    pub(super) fn is_ahead(&self, seen: Zxid) -> bool {
        seen.to_wire() > self.announced.max(self.settled()).to_wire()
    }

    /// The beginning of the epoch before which everything is known to be applied here. No transaction has this zxid, but a
    /// Java leader shows it to clients until something is written, and they present it to whoever they come to next.
    fn settled(&self) -> Zxid {
        let Some(member) = &self.member else { return Zxid::ZERO };
        // A member takes an epoch when its log holds everything before it. Clients of one in step are served when that is
        // applied; one without a leader may show less than its log holds.
        if self.stands() || self.outstanding.is_empty() {
            Zxid::new(member.peer().epochs().current, 0)
        } else {
            Zxid::ZERO
        }
    }

    /// The connection is gone. The session lives on, without an owner, until it expires or is presented again.
    pub(super) fn detach(&mut self, origin: Origin, session: SessionId) {
        if self.owners.get(&session) == Some(&Holder::Here(origin)) {
            self.owners.remove(&session);
        }
    }

    /// Its client ends a session.
    pub(super) fn close_session(&mut self, asked: Asked, session: SessionId, cxid: Xid, now: Now) {
        let Asked { origin, ticket } = asked;
        if self.sessions.state(session) != SessionState::Open {
            return self.tell(origin.core, ToServe::Dropped { conn: origin.conn, ticket });
        }
        // From a connection that another one is taking the session from at this moment.
        if self.is_foreign(session, origin) {
            return self.tell(origin.core, ToServe::Kicked(origin.conn));
        }
        if self.turns_away(asked) {
            return;
        }
        self.sessions.set_closing(session);
        let order = Order { asked: Some(asked), cxid, ..Order::by_server(session) };
        self.order(&Request::CloseSession, &order, now);
    }

    /// Somebody heard from `session`. One that is closing or gone is not brought back by it.
    pub(super) fn touch(&mut self, session: SessionId, now: Now) {
        self.tracker_of(session).touch(session, now.monotonic);
    }

    /// Ends every session whose time is up. Without room on the disk none can end: they wait for it.
    pub fn expire(&mut self, now: Now) {
        self.expire_local(now);
        if !self.leads() {
            return;
        }
        let mut due = Vec::new();
        if self.has_room() {
            self.sessions.expire(now.monotonic, &mut due);
        }
        self.metrics.count(Counter::StaleSessionsExpired, due.len() as u64);
        for session in due {
            tracing::info!(%session, "session expired; closing it");
            if let Some(Holder::Here(owner)) = self.owners.get(&session) {
                self.tell(owner.core, ToServe::Expiring(owner.conn));
            }
            self.expired.push_back(session);
        }
        // A fleet that expires at once may be more than the log takes at once: the rest follows with the next tick.
        while self.has_room()
            && let Some(session) = self.expired.pop_front()
        {
            self.order(&Request::CloseSession, &Order::by_server(session), now);
        }
    }
}

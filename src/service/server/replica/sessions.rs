//! Decides which connection owns each session.
//!
//! Invariant: a session has at most one owner. A local connection that loses its session to another is closed, and a
//! handshake is completed only while its connection is the owner. Only a leader knows owners on other members.

pub(crate) mod local;
pub(crate) mod pending;
pub(crate) mod reports;

use std::collections::VecDeque;
use std::rc::Rc;

use ahash::HashMap;
use ids::{Millis, SessionId, Sid, Zxid};
use tree::compaction::is_sparse;
use tree::session::{SessionState, SessionTracker};
use zab::message::LinkId;

use super::frontends::Frontends;
use crate::mailbox::messages::{ClientConn, ToFrontend};
use crate::monitor;
use local::LocalSessionSet;
use reports::{Report, Reports};

/// The owner of a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Owner {
    /// A client connection on this server.
    Here(ClientConn),
    /// A learner of this leader.
    There(LearnerLink),
    /// This leader, whose client's connection has closed.
    Vacant,
}

/// A learner, and the link on which it is or was connected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LearnerLink {
    pub sid: Sid,
    pub link: LinkId,
}

/// The owners of sessions, and what a learner reports about its own to the leader.
pub(crate) struct Sessions {
    frontends: Rc<Frontends>,
    owners: HashMap<SessionId, Owner>,
    /// The handshakes that wait for a transaction, in the order of the awaited zxids.
    handshakes: VecDeque<DelayedHandshake>,
    /// The sessions that this process has created have the ids from `first_id` up to, but excluding, `next_id`.
    first_id: i64,
    next_id: i64,
    locals: LocalSessionSet,
    reports: Reports,
}

/// A handshake that completes once a transaction is announced.
struct DelayedHandshake {
    awaited: Zxid,
    session: SessionId,
    origin: ClientConn,
}

impl Sessions {
    /// Creates the state without any owners. `first` is the id of the first new session.
    pub(crate) fn new(frontends: Rc<Frontends>, first: SessionId, locals: LocalSessionSet) -> Sessions {
        Sessions {
            frontends,
            owners: HashMap::default(),
            handshakes: VecDeque::new(),
            first_id: first.to_i64(),
            next_id: first.to_i64(),
            locals,
            reports: Reports::default(),
        }
    }

    /// Returns the number of sessions that have an owner.
    pub(crate) fn len(&self) -> usize {
        self.owners.len()
    }

    /// Whether no session has an owner.
    pub(crate) fn is_empty(&self) -> bool {
        self.owners.is_empty()
    }

    /// Returns the owner of a session, if this server knows one.
    pub(crate) fn owner(&self, session: SessionId) -> Option<Owner> {
        self.owners.get(&session).copied()
    }

    /// Whether `origin` owns the session. A held request can outlive its connection's ownership.
    pub(crate) fn is_owner(&self, session: SessionId, origin: ClientConn) -> bool {
        self.owner(session) == Some(Owner::Here(origin))
    }

    /// Returns a new session id, which `origin` owns. The top byte is this member's id, so members do not collide.
    pub(crate) fn create(&mut self, origin: ClientConn) -> SessionId {
        let session = SessionId::new(self.next_id);
        self.next_id = self.next_id.wrapping_add(1);
        self.transfer(session, Owner::Here(origin));
        session
    }

    /// Whether this process has created the session.
    pub(crate) fn has_created(&self, session: SessionId) -> bool {
        (self.first_id..self.next_id).contains(&session.to_i64())
    }

    /// Gives a session to `owner`, and returns the previous owner. If the previous owner is another learner, the caller
    /// must dismiss it.
    pub(crate) fn transfer(&mut self, session: SessionId, owner: Owner) -> Option<Owner> {
        let previous = self.owners.insert(session, owner);
        if previous != Some(owner)
            && let Some(Owner::Here(origin)) = previous
        {
            self.frontends.disconnect(origin);
        }
        previous
    }

    /// Returns whether `learner` owns the session. It becomes the owner if the session has none in this term yet, or if
    /// it has owned the session on an earlier link.
    pub(crate) fn claim(&mut self, session: SessionId, learner: LearnerLink) -> bool {
        match self.owners.entry(session).or_insert(Owner::There(learner)) {
            Owner::There(owner) if owner.sid == learner.sid => {
                owner.link = learner.link;
                true
            }
            Owner::There(_) | Owner::Here(_) | Owner::Vacant => false,
        }
    }

    /// Completes a handshake now.
    pub(crate) fn grant(&self, session: SessionId, origin: ClientConn) {
        assert!(self.is_owner(session, origin), "a session is granted only to its owner");
        let granted = ToFrontend::SessionGranted(origin.conn, session);
        self.frontends.post(origin.frontend, granted);
    }

    /// Completes a handshake once the transaction with `zxid`, if any, has been announced.
    pub(crate) fn grant_after(&mut self, zxid: Option<Zxid>, session: SessionId, origin: ClientConn) {
        let Some(zxid) = zxid else {
            return self.grant(session, origin);
        };
        assert!(self.is_owner(session, origin), "a session is granted only to its owner");

        // Clients may reconnect any number of times while the disk is stalled, so the handshakes of former owners must
        // be dropped. Each current owner has about one handshake. When the queue is more than twice as long as the
        // number of owners, most of its entries are therefore stale. Cleaning up only then keeps the average cost per
        // handshake constant.
        if self.handshakes.len() > 2 * self.owners.len() {
            self.handshakes
                .retain(|handshake| self.owners.get(&handshake.session) == Some(&Owner::Here(handshake.origin)));
        }
        let index = self.handshakes.partition_point(|earlier| earlier.awaited <= zxid);
        let handshake = DelayedHandshake {
            awaited: zxid,
            session,
            origin,
        };
        self.handshakes.insert(index, handshake);
    }

    /// Completes the handshakes that wait for the transactions up to `announced`.
    #[inline]
    pub(crate) fn on_announced(&mut self, announced: Zxid) {
        while let Some(handshake) = self.handshakes.pop_front_if(|first| first.awaited <= announced) {
            let DelayedHandshake { session, origin, .. } = handshake;
            if self.is_owner(session, origin) {
                self.grant(session, origin);
            } else {
                self.frontends.disconnect(origin);
            }
        }
    }

    /// Handles a closed connection. Its session stays open, and another local connection may own it by now.
    pub(crate) fn release(&mut self, session: SessionId, origin: ClientConn) {
        if self.is_owner(session, origin) {
            self.remove(session);
        }
    }

    /// Like [`release`](Sessions::release), on a leader. No learner can claim the session afterwards.
    pub(crate) fn vacate(&mut self, session: SessionId, origin: ClientConn) {
        if self.is_owner(session, origin) {
            self.owners.insert(session, Owner::Vacant);
        }
    }

    /// Closes the connections whose handshakes wait for a transaction, because that may never commit.
    pub(crate) fn evict_handshakes(&mut self) {
        for DelayedHandshake { session, origin, .. } in std::mem::take(&mut self.handshakes) {
            self.release(session, origin);
            self.frontends.disconnect(origin);
        }
    }

    /// Forgets all owners, because all connections are being closed.
    pub(crate) fn release_all(&mut self) {
        self.owners = HashMap::default();
        self.handshakes = VecDeque::new();
        self.reports = Reports::default();
    }

    /// Closes the local connection that owns `session`. Its requests that are not ordered or forwarded yet are
    /// rejected.
    pub(crate) fn evict(&mut self, session: SessionId) {
        if let Some(Owner::Here(origin)) = self.remove(session) {
            self.frontends.disconnect(origin);
        }
    }

    /// Forgets a session that a transaction has closed.
    pub(crate) fn on_closed(&mut self, session: SessionId, now: Millis) {
        self.remove(session);
        self.locals.record_closed(session, now);
    }

    /// Called when this member's term as the leader ends. Keeps only the owners that are local connections. This member
    /// is about to become a learner, so it also starts to report the activity of their sessions.
    pub(crate) fn on_leadership_ended(&mut self, tracker: &SessionTracker, now: Millis) {
        self.owners.retain(|_, owner| matches!(owner, Owner::Here(_)));
        for &session in self.owners.keys() {
            if let Some(timeout_ms) = tracker.timeout_ms(session) {
                self.reports.begin(session, timeout_ms, now);
            }
        }
    }

    /// Returns the sessions that have an owner, in order.
    pub(crate) fn owned(&self) -> Vec<SessionId> {
        let mut sessions: Vec<_> = self.owners.keys().copied().collect();
        sessions.sort_unstable_by_key(|session| session.to_i64());
        sessions
    }

    /// Returns a session's last report. A local session needs none, and counts as reported `now`.
    pub(crate) fn last_report(&self, session: SessionId, now: Millis) -> Report {
        self.reports.last(session).unwrap_or_else(|| Report {
            timeout_ms: self.locals.tracker().timeout_ms(session).unwrap_or(0),
            sent_at: now,
            active_at: now,
        })
    }

    /// Returns what a learner reports to its leader.
    pub(crate) fn reports_mut(&mut self) -> &mut Reports {
        &mut self.reports
    }

    /// Returns the sessions that only this server knows.
    pub(crate) fn locals(&self) -> &LocalSessionSet {
        &self.locals
    }

    /// Like [`locals`](Sessions::locals), for changing them.
    pub(crate) fn locals_mut(&mut self) -> &mut LocalSessionSet {
        &mut self.locals
    }

    /// Whether `session` is a local session of this server.
    #[inline]
    pub(crate) fn is_local(&self, session: SessionId) -> bool {
        !self.locals.tracker().is_empty() && self.locals.tracker().state(session) == SessionState::Open
    }

    /// Ends the local sessions that have timed out, and returns their number.
    pub(crate) fn expire_local(&mut self, now: Millis) -> u64 {
        let due = self.locals.expire(now);
        for &session in &due {
            tracing::info!(%session, "local session expired");
            self.end_local(session);
        }
        due.len() as u64
    }

    /// Removes a local session and closes its connection. Its client sees it as expired.
    pub(crate) fn end_local(&mut self, session: SessionId) {
        self.locals.close(session);
        self.evict(session);
    }

    /// Asserts the invariants for a bounded number of the sessions. `tracker` is set if this server orders writes.
    pub(crate) fn check(&self, tracker: Option<&SessionTracker>) {
        assert!(
            tracker.is_none() || self.reports.is_empty(),
            "a leader tracks its clients itself"
        );
        for (&session, owner) in self.owners.iter().take(monitor::CHECKED_MAX) {
            assert!(
                tracker.is_some() || matches!(owner, Owner::Here(_)),
                "{owner:?} has outlived its leader"
            );
            let is_tracked = tracker.is_some_and(|tracker| tracker.state(session) != SessionState::Unknown);
            let is_global = is_tracked || self.reports.last(session).is_some();
            assert!(
                !(is_global && self.is_local(session)),
                "{session} is both local and global"
            );
        }
    }

    fn remove(&mut self, session: SessionId) -> Option<Owner> {
        self.reports.end(session);
        if is_sparse(self.owners.len(), self.owners.capacity()) {
            self.owners.shrink_to_fit();
        }
        self.owners.remove(&session)
    }
}

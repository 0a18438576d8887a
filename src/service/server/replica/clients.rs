//! What survives an election: the sessions of this server's clients, and their unanswered requests.

pub(crate) mod forwarded;
pub(crate) mod syncs;

use std::collections::VecDeque;
use std::rc::Rc;

use ids::{Millis, SessionId};
use probe::Probe;
use status::roles::Mode;
use tree::session::SessionState;

use super::database::Database;
use super::frontends::Frontends;
use super::leading::Sequencer;
use super::sessions::Sessions;
use super::sessions::local::LocalSessionSet;
use crate::mailbox::messages::{ToFrontend, ToReplica, Write};
use forwarded::Forwarded;
use syncs::Syncs;

/// This server's clients. Everything but the local sessions is discarded when their connections are closed.
pub(crate) struct Clients {
    pub frontends: Rc<Frontends>,
    pub sessions: Sessions,
    pub forwarded: Forwarded,
    pub syncs: Syncs,
    /// Requests that wait for room in the log or for a new leader, in order. Bounded, because clients are not read
    /// meanwhile.
    pub held: VecDeque<ToReplica>,
}

impl Clients {
    /// Creates the state of a server without clients. `first_session` is the id of the first new session.
    pub(crate) fn new(frontends: Frontends, first_session: SessionId, locals: LocalSessionSet) -> Clients {
        let frontends = Rc::new(frontends);
        let sessions = Sessions::new(Rc::clone(&frontends), first_session, locals);
        Clients {
            frontends,
            sessions,
            forwarded: Forwarded::default(),
            syncs: Syncs::default(),
            held: VecDeque::new(),
        }
    }

    /// Closes the local connection of `session`, and stops waiting for the results of the requests that it has
    /// forwarded. Results are matched by session and cxid, and the client may reuse its cxids on another connection. A
    /// request that kept waiting could therefore be answered with the result of a different one.
    pub(crate) fn abandon(&mut self, session: SessionId) {
        self.sessions.evict(session);
        for reply_to in self.forwarded.discard(session) {
            self.frontends.reject_former_owner(reply_to);
        }
    }

    /// Gives the clients of a deposed leader the state of a learner's, which has forwarded their unanswered requests.
    pub(crate) fn on_deposed(&mut self, mut sequencer: Sequencer, db: &mut Database, now: Millis) {
        db.forget_requests();
        for (session, op) in sequencer.take_unanswered(db.announced()) {
            Probe::DeposedLeaderKeepsRequest.reach();
            self.forwarded.push(session, op);
        }
        self.sessions.on_leadership_ended(sequencer.tracker(), now);
        self.sessions.evict_handshakes();

        // The connection of an expired session is no longer read, and the session's close may never commit.
        for session in self.sessions.owned() {
            let is_closing = sequencer.tracker().state(session) == SessionState::Closing;
            if is_closing && !self.forwarded.is_closing(session) {
                self.abandon(session);
            }
        }
    }

    /// Closes the connections whose requests would be repeated to the same leader for a second time. One of them may be
    /// why the leader closes the link, for example because it exceeds a ZooKeeper leader's `jute.maxbuffer`.
    pub(crate) fn abandon_repeated(&mut self) {
        for session in self.forwarded.mark_repeated() {
            tracing::info!(%session, "closing a connection: the link to the leader was lost twice during its request");
            self.abandon(session);
        }
    }

    /// Closes the connections that wait for a forwarded request. The syncs stay, to be matched with their replies.
    pub(crate) fn disconnect_waiting(&mut self) {
        for session in self.forwarded.sessions() {
            self.abandon(session);
        }
        for origin in self.syncs.waiting_connections() {
            self.frontends.disconnect(origin);
        }
    }

    /// Closes the connection of a write, a close or a sync instead of forwarding it. No later request of that connection
    /// takes effect.
    pub(crate) fn turn_away(&mut self, message: &ToReplica) {
        match *message {
            ToReplica::Write(Write { reply_to, session, .. })
            | ToReplica::Close { reply_to, session, .. }
            | ToReplica::Sync { reply_to, session, .. } => {
                if self.sessions.is_owner(session, reply_to.origin) {
                    self.sessions.evict(session);
                }
                self.frontends.reject_former_owner(reply_to);
            }
            ToReplica::Release { origin, session } => self.sessions.release(session, origin),
            _ => unreachable!("{message:?} does not depend on the role"),
        }
    }

    /// Closes all connections and discards their requests.
    pub(crate) fn disconnect_all(&mut self) {
        self.forwarded = Forwarded::default();
        self.syncs = Syncs::default();
        self.held = VecDeque::new();
        self.sessions.release_all();
        self.frontends.post_to_all(|| ToFrontend::SetMode {
            mode: Mode::Idle,
            ensemble: None,
        });
    }
}

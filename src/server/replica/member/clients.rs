//! Tracks the pending requests of this member's clients, and the session activity to report to the leader.
//!
//! All of it is discarded when the client connections are closed.

use std::collections::{HashMap, HashSet, VecDeque};

use ids::{Millis, SessionId, Xid};

use crate::mailbox::messages::{ClientConn, ReplyTo, Write};

/// A connection that wants to resume a session, and waits for the leader to revalidate it.
#[derive(Clone, Copy, Debug)]
pub struct Attaching {
    /// The connection.
    pub origin: ClientConn,
    /// The session timeout for this connection, in ms.
    pub timeout_ms: i32,
}

/// A request that the leader answers with a transaction. It is kept until then, because the next leader may need it.
#[derive(Debug)]
pub enum ForwardedOp {
    /// A client's write.
    Write(Write),
    /// A client closes its session.
    Close {
        /// The request to answer.
        reply_to: ReplyTo,
        /// The client's request number.
        cxid: Xid,
    },
    /// A new session, or a local one that becomes global.
    CreateSession {
        /// The handshake to answer. `None` for a local session.
        reply_to: Option<ReplyTo>,
        /// The session timeout in ms.
        timeout_ms: i32,
    },
}

impl ForwardedOp {
    fn cxid(&self) -> Xid {
        match self {
            ForwardedOp::Write(Write { cxid, .. }) | ForwardedOp::Close { cxid, .. } => *cxid,
            ForwardedOp::CreateSession { .. } => Xid::new(0),
        }
    }

    fn reply_to(&self) -> Option<ReplyTo> {
        match self {
            ForwardedOp::Write(Write { reply_to, .. }) | ForwardedOp::Close { reply_to, .. } => Some(*reply_to),
            ForwardedOp::CreateSession { reply_to, .. } => *reply_to,
        }
    }
}

/// How a transaction relates to the forwarded requests of its session.
#[derive(Clone, Copy, Debug)]
pub enum Match {
    /// It is the result of the oldest request. Holds where to reply, if a client waits for it.
    Oldest(Option<ReplyTo>),
    /// It has the cxid of a later request, so the client can no longer be answered in order.
    OutOfOrder,
    /// It did not come from this member.
    None,
}

/// The requests and sessions of this member's clients.
#[derive(Default)]
pub struct Clients {
    /// Forwarded requests per session, oldest first, with the monotonic time at which each was forwarded.
    forwarded: HashMap<SessionId, VecDeque<(Millis, ForwardedOp)>>,
    /// Connections that wait for the revalidation of a session.
    pub revalidating: HashMap<SessionId, VecDeque<Attaching>>,
    /// The timeouts of the sessions connected to this member, in ms.
    pub timeouts: HashMap<SessionId, i32>,
    /// Sessions that were active since the last report to the leader, with their timeouts.
    pub touched: HashMap<SessionId, i32>,
    /// Whether the clients are served under a ZooKeeper leader, which logs no fence when a session moves.
    pub is_unfenced: bool,
    /// The open sessions whose requests a ZooKeeper leader may still have in its queue. Only a sync proves that it has none:
    /// a transaction with the same cxid can come from another connection.
    pub maybe_queued: HashSet<SessionId>,
}

impl Clients {
    /// Takes the sessions that were active since the last call, to report them to the leader.
    pub fn take_touched(&mut self) -> Vec<(SessionId, i32)> {
        let mut touched: Vec<(SessionId, i32)> = self.touched.drain().collect();
        touched.sort_unstable_by_key(|(session, _)| session.to_i64());
        touched
    }

    /// Records a request that was forwarded at `now`.
    pub fn add_forwarded(&mut self, session: SessionId, op: ForwardedOp, now: Millis) {
        if self.is_unfenced && !matches!(op, ForwardedOp::CreateSession { .. }) {
            self.maybe_queued.insert(session);
        }
        self.forwarded.entry(session).or_default().push_back((now, op));
    }

    /// Returns when the oldest unanswered request of a session was forwarded.
    pub fn waiting_since(&self, session: SessionId) -> Option<Millis> {
        self.forwarded.get(&session)?.front().map(|(since, _)| *since)
    }

    /// Takes all forwarded requests, in order within each session.
    pub fn take_unanswered(&mut self) -> impl Iterator<Item = (SessionId, ForwardedOp)> + use<> {
        let mut sessions: Vec<_> = self.forwarded.drain().collect();
        sessions.sort_unstable_by_key(|(session, _)| session.to_i64());
        sessions.into_iter().flat_map(|(session, ops)| ops.into_iter().map(move |(_, op)| (session, op)))
    }

    /// Takes the connections that wait for a revalidation.
    pub fn take_attaching(&mut self) -> Vec<ClientConn> {
        let mut attaching: Vec<_> = self.revalidating.drain().flat_map(|(_, all)| all).map(|one| one.origin).collect();
        attaching.sort_unstable_by_key(|origin| (origin.frontend, origin.conn.slot));
        attaching
    }

    /// Returns the sessions whose handshake waits for their creation.
    pub fn opening(&self) -> Vec<SessionId> {
        let is_handshake = |op: &ForwardedOp| matches!(op, ForwardedOp::CreateSession { reply_to: Some(_), .. });
        let opening = self.forwarded.iter().filter(|(_, ops)| ops.front().is_some_and(|(_, op)| is_handshake(op)));
        let mut opening: Vec<SessionId> = opening.map(|(session, _)| *session).collect();
        opening.sort_unstable_by_key(|session| session.to_i64());
        opening
    }

    /// Forgets the forwarded requests of a session, and returns those that a client waits for.
    pub fn discard_forwarded(&mut self, session: SessionId) -> Vec<ReplyTo> {
        self.forwarded.remove(&session).into_iter().flatten().filter_map(|(_, op)| op.reply_to()).collect()
    }

    /// Whether any forwarded request is pending.
    pub fn has_forwarded(&self) -> bool {
        !self.forwarded.is_empty()
    }

    /// Looks up a transaction among the forwarded requests, and removes its request if that is the session's oldest.
    pub fn take_forwarded(&mut self, session: SessionId, cxid: Xid) -> Match {
        let Some(waiting) = self.forwarded.get_mut(&session) else { return Match::None };
        let Some((_, op)) = waiting.pop_front_if(|(_, op)| op.cxid() == cxid) else {
            return if waiting.iter().any(|(_, op)| op.cxid() == cxid) { Match::OutOfOrder } else { Match::None };
        };
        if waiting.is_empty() {
            self.forwarded.remove(&session);
        }
        Match::Oldest(op.reply_to())
    }

    /// Returns the cxids of a session's forwarded requests, oldest first.
    #[cfg(test)]
    pub fn forwarded(&self, session: SessionId) -> Vec<i32> {
        self.forwarded.get(&session).into_iter().flatten().map(|(_, op)| op.cxid().to_i32()).collect()
    }
}

//! The requests that this member has forwarded to a leader, until their transactions are announced.

use std::collections::VecDeque;

use ahash::HashMap;
use ids::{Millis, SessionId, Xid};

use crate::mailbox::messages::{ReplyTo, Write};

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

/// The requests of each session, oldest first, with the monotonic time at which each was forwarded. No queue is empty.
#[derive(Default)]
pub struct Forwarded(HashMap<SessionId, VecDeque<(Millis, ForwardedOp)>>);

impl Forwarded {
    /// Whether no request waits for its transaction.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records that `op` was forwarded at `now`, after the session's earlier requests.
    pub fn push(&mut self, session: SessionId, op: ForwardedOp, now: Millis) {
        self.0.entry(session).or_default().push_back((now, op));
    }

    /// Returns when the oldest unanswered request of a session was forwarded.
    pub fn waiting_since(&self, session: SessionId) -> Option<Millis> {
        self.0.get(&session)?.front().map(|(since, _)| *since)
    }

    /// Takes all forwarded requests, in order within each session.
    pub fn take_unanswered(&mut self) -> impl Iterator<Item = (SessionId, ForwardedOp)> + use<> {
        let mut sessions: Vec<_> = self.0.drain().collect();
        sessions.sort_unstable_by_key(|(session, _)| session.to_i64());
        sessions
            .into_iter()
            .flat_map(|(session, ops)| ops.into_iter().map(move |(_, op)| (session, op)))
    }

    /// Returns the sessions whose handshake waits for their creation.
    pub fn opening(&self) -> Vec<SessionId> {
        let mut opening = Vec::new();
        for (session, ops) in &self.0 {
            if let Some((_, ForwardedOp::CreateSession { reply_to: Some(_), .. })) = ops.front() {
                opening.push(*session);
            }
        }
        opening.sort_unstable_by_key(|session| session.to_i64());
        opening
    }

    /// Forgets the requests of a session, and returns those that a client waits for.
    pub fn discard(&mut self, session: SessionId) -> impl Iterator<Item = ReplyTo> + use<> {
        let ops = self.0.remove(&session).unwrap_or_default();
        ops.into_iter().filter_map(|(_, op)| op.reply_to())
    }

    /// Looks up a transaction among the forwarded requests, and removes its request if that is the session's oldest.
    pub fn take_match(&mut self, session: SessionId, cxid: Xid) -> Match {
        let Some(waiting) = self.0.get_mut(&session) else {
            return Match::None;
        };
        let Some((_, op)) = waiting.pop_front_if(|(_, op)| op.cxid() == cxid) else {
            let is_later = waiting.iter().any(|(_, op)| op.cxid() == cxid);
            return if is_later { Match::OutOfOrder } else { Match::None };
        };
        if waiting.is_empty() {
            self.0.remove(&session);
        }
        Match::Oldest(op.reply_to())
    }

    /// Returns the cxids of a session's forwarded requests, oldest first.
    #[cfg(test)]
    pub fn cxids(&self, session: SessionId) -> Vec<i32> {
        let Some(ops) = self.0.get(&session) else {
            return Vec::new();
        };
        ops.iter().map(|(_, op)| op.cxid().to_i32()).collect()
    }
}

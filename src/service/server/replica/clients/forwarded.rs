//! The requests that this member has forwarded to a leader, until their transactions are announced.

use std::collections::VecDeque;

use ahash::{HashMap, HashSet};
use ids::{SessionId, Xid};

use crate::mailbox::messages::{NewSession, ReplyTo, Write};

/// A forwarded request that the leader answers with a transaction. This member keeps the request until that transaction
/// is announced, so that it can send the request to the next leader if the current one is lost.
#[derive(Debug)]
pub(crate) enum ForwardedOp {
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
        /// Its timeout and password.
        terms: NewSession,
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
pub(crate) enum Match {
    /// The transaction is the result of the oldest request. Holds where to reply, if a client waits for it.
    Oldest(Option<ReplyTo>),
    /// The transaction has the cxid of a later request, so the client can no longer be answered in order.
    OutOfOrder,
    /// The transaction answers no request that this member has forwarded.
    None,
}

/// The forwarded requests that wait for their transactions.
#[derive(Default)]
pub(crate) struct Forwarded {
    /// The requests of each session, oldest first. No queue is empty.
    by_session: HashMap<SessionId, VecDeque<ForwardedOp>>,
    /// The sessions that have had no result since their requests were last repeated to the same leader.
    repeated: HashSet<SessionId>,
}

impl Forwarded {
    /// Whether no request waits for its transaction.
    pub(crate) fn is_empty(&self) -> bool {
        self.by_session.is_empty()
    }

    /// Records that `op` was forwarded, after the session's earlier requests.
    pub(crate) fn push(&mut self, session: SessionId, op: ForwardedOp) {
        self.by_session.entry(session).or_default().push_back(op);
    }

    /// Whether a session has an unanswered request.
    pub(crate) fn contains(&self, session: SessionId) -> bool {
        self.by_session.contains_key(&session)
    }

    /// Whether a session's last unanswered request closes it.
    pub(crate) fn is_closing(&self, session: SessionId) -> bool {
        let last = self.by_session.get(&session).and_then(VecDeque::back);
        matches!(last, Some(ForwardedOp::Close { .. }))
    }

    /// Takes all forwarded requests, in order within each session.
    pub(crate) fn take_unanswered(&mut self) -> impl Iterator<Item = (SessionId, ForwardedOp)> + use<> {
        let mut sessions: Vec<_> = self.by_session.drain().collect();
        sessions.sort_unstable_by_key(|(session, _)| session.to_i64());
        sessions
            .into_iter()
            .flat_map(|(session, ops)| ops.into_iter().map(move |op| (session, op)))
    }

    /// Returns the sessions that have unanswered requests.
    pub(crate) fn sessions(&self) -> Vec<SessionId> {
        let mut sessions: Vec<_> = self.by_session.keys().copied().collect();
        sessions.sort_unstable_by_key(|session| session.to_i64());
        sessions
    }

    /// Records that the unanswered requests are about to be repeated to the same leader. Returns the sessions for which
    /// that has happened before, without a result since.
    pub(crate) fn mark_repeated(&mut self) -> Vec<SessionId> {
        let mut sessions = self.sessions();
        let earlier = std::mem::replace(&mut self.repeated, sessions.iter().copied().collect());
        sessions.retain(|session| earlier.contains(session));
        sessions
    }

    /// Returns the sessions whose handshake waits for their creation.
    pub(crate) fn opening(&self) -> Vec<SessionId> {
        let mut opening = Vec::new();
        for (session, ops) in &self.by_session {
            if let Some(ForwardedOp::CreateSession { reply_to: Some(_), .. }) = ops.front() {
                opening.push(*session);
            }
        }
        opening.sort_unstable_by_key(|session| session.to_i64());
        opening
    }

    /// Forgets the requests of a session, and returns those that a client waits for.
    pub(crate) fn discard(&mut self, session: SessionId) -> impl Iterator<Item = ReplyTo> + use<> {
        self.repeated.remove(&session);
        let ops = self.by_session.remove(&session).unwrap_or_default();
        ops.into_iter().filter_map(|op| op.reply_to())
    }

    /// Looks up a transaction among the forwarded requests, and removes the matching request if it is the
    /// session's oldest.
    pub(crate) fn take_match(&mut self, session: SessionId, cxid: Xid) -> Match {
        let Some(waiting) = self.by_session.get_mut(&session) else {
            return Match::None;
        };
        let Some(oldest) = waiting.pop_front_if(|oldest| oldest.cxid() == cxid) else {
            let is_later = waiting.iter().any(|op| op.cxid() == cxid);
            return if is_later { Match::OutOfOrder } else { Match::None };
        };
        if waiting.is_empty() {
            self.by_session.remove(&session);
        }
        if !self.repeated.is_empty() {
            self.repeated.remove(&session);
        }
        Match::Oldest(oldest.reply_to())
    }

    /// Returns the cxids of a session's forwarded requests, oldest first.
    #[cfg(test)]
    pub(crate) fn cxids(&self, session: SessionId) -> Vec<i32> {
        let Some(ops) = self.by_session.get(&session) else {
            return Vec::new();
        };
        ops.iter().map(|op| op.cxid().to_i32()).collect()
    }
}

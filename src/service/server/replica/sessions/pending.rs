//! The sessions that are being resumed, on a leader and on a learner. `requests/resume.rs` has the protocol.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use ids::{SessionId, Zxid};
use zab::message::LinkId;

use crate::mailbox::messages::ClientConn;
use crate::replica::frontends::Frontends;

/// A request to resume a session, as it travels to the leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Resumption {
    pub session: SessionId,
    pub timeout_ms: i32,
    /// The last zxid that the proxy has seen on its old connection, if a proxy moves the session. `None` if the client
    /// itself resumes it.
    pub moved_after: Option<Zxid>,
}

/// The leader's reply to a learner's revalidation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Revalidated {
    pub link: LinkId,
    pub resumption: Resumption,
    /// Whether the session is open, and a move was not refused.
    pub is_valid: bool,
}

/// A leader's recent fences, and its replies that wait for commits. Each queue has at most one entry per handshake,
/// oldest first.
#[derive(Debug, Default)]
pub(crate) struct Fences {
    /// The last fence that was ordered and is not announced yet.
    last: Option<Zxid>,
    /// The delayed replies to each learner. No queue is empty.
    replies: BTreeMap<LinkId, VecDeque<DelayedReply>>,
    /// The fences of clients that resumed their own session, which the tree may not have yet.
    unapplied: VecDeque<ClientFence>,
}

/// A reply that waits until its learner has been sent a commit.
#[derive(Debug)]
struct DelayedReply {
    awaited_commit: Zxid,
    reply: Revalidated,
}

/// The fence of a client that has resumed its own session.
#[derive(Debug)]
struct ClientFence {
    zxid: Zxid,
    session: SessionId,
}

impl Fences {
    /// Returns the last fence that was ordered, unless it has been announced.
    pub(crate) fn last(&self) -> Option<Zxid> {
        self.last
    }

    /// Records a new fence. The tree has the transactions up to `applied`.
    pub(crate) fn push(&mut self, fence: Zxid, resumption: Resumption, applied: Zxid) {
        assert!(
            self.last < Some(fence) && applied < fence,
            "fences are ordered like any transaction"
        );
        self.last = Some(fence);

        while self.unapplied.front().is_some_and(|oldest| oldest.zxid <= applied) {
            self.unapplied.pop_front();
        }
        let is_by_client = resumption.moved_after.is_none();
        if is_by_client {
            self.unapplied.push_back(ClientFence {
                zxid: fence,
                session: resumption.session,
            });
        }
    }

    /// Whether a client has resumed `session` after `seen`, with a fence that the tree may not have yet.
    pub(crate) fn has_resumed(&self, session: SessionId, seen: Zxid) -> bool {
        self.unapplied
            .iter()
            .any(|fence| fence.session == session && fence.zxid > seen)
    }

    /// Records that `fence` is being announced.
    pub(crate) fn on_announced(&mut self, fence: Zxid) {
        if self.last == Some(fence) {
            self.last = None;
        }
    }

    /// Keeps `reply` until its learner has been sent the commits up to `zxid`, and those of all fences ordered so far.
    pub(crate) fn delay(&mut self, reply: Revalidated, zxid: Zxid) {
        let last_fence = self.last.unwrap_or_default();
        let delayed = DelayedReply {
            awaited_commit: zxid.max(last_fence),
            reply,
        };
        self.replies.entry(reply.link).or_default().push_back(delayed);
    }

    /// Whether any reply waits for commits.
    pub(crate) fn has_replies(&self) -> bool {
        !self.replies.is_empty()
    }

    /// Takes the next reply that may be sent. `sent_commit` returns the last commit sent on a link, or `None` if the
    /// link is closed. The replies for closed links are discarded.
    pub(crate) fn release(&mut self, sent_commit: impl Fn(LinkId) -> Option<Zxid>) -> Option<Revalidated> {
        let reply = self.replies.iter_mut().find_map(|(link, replies)| {
            let due =
                replies.pop_front_if(|oldest| sent_commit(*link).is_some_and(|sent| oldest.awaited_commit <= sent))?;
            Some(due.reply)
        });
        self.replies
            .retain(|link, replies| !replies.is_empty() && sent_commit(*link).is_some());
        reply
    }
}

/// A learner's connections that wait for the leader to revalidate their session.
#[derive(Default)]
pub(crate) struct Revalidations {
    /// The connections of each session, oldest first. No queue is empty.
    waiting: HashMap<SessionId, VecDeque<WaitingHandshake>>,
    /// The sessions in `waiting` that were closed before the leader's reply arrived.
    closed: HashSet<SessionId>,
    /// The open sessions for which a ZooKeeper leader may still have requests in its queue. `None` under a Ringkeeper
    /// leader.
    ///
    /// An open session is removed only after a sync. A transaction with the cxid of its request does not prove that the
    /// request has left the queue, because another connection may have used the same cxid.
    maybe_queued: Option<HashSet<SessionId>>,
}

/// A connection whose revalidation the leader has not answered yet.
struct WaitingHandshake {
    origin: ClientConn,
    timeout_ms: i32,
}

/// A connection whose revalidation the leader has answered.
pub(crate) struct AnsweredHandshake {
    pub origin: ClientConn,
    pub timeout_ms: i32,
    /// Whether this connection may be given the session. False if a later connection waits for the same session, or if
    /// the session has ended.
    pub may_have_session: bool,
}

impl Revalidations {
    /// Creates the state for a new term, in which no connection waits yet.
    pub(crate) fn new(is_leader_ringkeeper: bool) -> Revalidations {
        Revalidations {
            maybe_queued: (!is_leader_ringkeeper).then(HashSet::new),
            ..Revalidations::default()
        }
    }

    /// Whether the leader runs ZooKeeper, which logs no fence when a session moves.
    pub(crate) fn is_unfenced(&self) -> bool {
        self.maybe_queued.is_some()
    }

    /// Whether a ZooKeeper leader may still have requests of `session` in its queue.
    pub(crate) fn may_be_queued(&self, session: SessionId) -> bool {
        self.maybe_queued
            .as_ref()
            .is_some_and(|sessions| sessions.contains(&session))
    }

    /// Records that a request of `session` was forwarded. This matters only under a ZooKeeper leader.
    pub(crate) fn mark_queued(&mut self, session: SessionId) {
        if let Some(sessions) = &mut self.maybe_queued {
            sessions.insert(session);
        }
    }

    /// Records that the leader has no request of `session` left in its queue.
    pub(crate) fn clear_queued(&mut self, session: SessionId) {
        if let Some(sessions) = &mut self.maybe_queued {
            sessions.remove(&session);
        }
    }

    /// Records that a transaction has closed a session.
    pub(crate) fn on_closed(&mut self, session: SessionId) {
        self.clear_queued(session);
        if self.waiting.contains_key(&session) {
            self.closed.insert(session);
        }
    }

    /// Adds a connection that waits for the leader's reply.
    pub(crate) fn push(&mut self, origin: ClientConn, resumption: Resumption) {
        let handshake = WaitingHandshake {
            origin,
            timeout_ms: resumption.timeout_ms,
        };
        self.waiting.entry(resumption.session).or_default().push_back(handshake);
    }

    /// Takes the oldest connection that waits for `session`.
    pub(crate) fn pop(&mut self, session: SessionId) -> Option<AnsweredHandshake> {
        let waiting = self.waiting.get_mut(&session)?;
        let WaitingHandshake { origin, timeout_ms } = waiting.pop_front().expect("no queue is empty");

        let is_last_waiting = waiting.is_empty();
        let may_have_session = if is_last_waiting {
            self.waiting.remove(&session);
            let has_ended = self.closed.remove(&session);
            !has_ended
        } else {
            false
        };
        Some(AnsweredHandshake {
            origin,
            timeout_ms,
            may_have_session,
        })
    }

    /// Closes the connections, because the leader will not answer. Their clients try again.
    pub(crate) fn disconnect_all(&self, frontends: &Frontends) {
        let handshakes = self.waiting.values().flatten();
        let mut origins: Vec<_> = handshakes.map(|handshake| handshake.origin).collect();
        // The order of the messages must not depend on the order of the hash map.
        origins.sort_unstable_by_key(|origin| (origin.frontend, origin.conn.slot));
        for origin in origins {
            frontends.disconnect(origin);
        }
    }
}

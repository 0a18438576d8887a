//! The sessions that are being resumed, on a leader and on a learner. `requests/resume.rs` has the protocol.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use ids::{SessionId, Zxid};
use zab::message::LinkId;

use crate::mailbox::messages::ClientConn;
use crate::replica::frontends::Frontends;

/// A request to resume a session, as it travels to the leader.
#[derive(Clone, Copy, Debug)]
pub struct Resumption {
    pub session: SessionId,
    pub timeout_ms: i32,
    /// Set if a proxy moves the session: the last zxid on its connection.
    pub moved_after: Option<Zxid>,
}

/// The leader's reply to a learner's revalidation.
#[derive(Clone, Copy, Debug)]
pub struct Revalidated {
    pub link: LinkId,
    pub resumption: Resumption,
    /// Whether the session is open, and a move was not refused.
    pub is_valid: bool,
}

/// A leader's recent fences, and its replies that wait for commits. Each queue has at most one entry per handshake, oldest first.
#[derive(Debug, Default)]
pub struct Fences {
    /// The last fence that was ordered and is not announced yet.
    last: Option<Zxid>,
    /// For each learner, the replies that wait until it has been sent the given commit. No queue is empty.
    replies: BTreeMap<LinkId, VecDeque<(Zxid, Revalidated)>>,
    /// The fences of clients that resumed their own session, which the tree may not have yet.
    unapplied: VecDeque<(Zxid, SessionId)>,
}

impl Fences {
    pub fn last(&self) -> Option<Zxid> {
        self.last
    }

    /// Records a new fence. The tree has the transactions up to `applied`.
    pub fn push(&mut self, fence: Zxid, resumption: Resumption, applied: Zxid) {
        assert!(
            self.last < Some(fence) && applied < fence,
            "fences are ordered like any transaction"
        );
        self.last = Some(fence);
        while self.unapplied.pop_front_if(|(zxid, _)| *zxid <= applied).is_some() {}
        self.unapplied
            .extend(resumption.moved_after.is_none().then_some((fence, resumption.session)));
    }

    /// Whether a client has resumed `session` after `seen`, with a fence that the tree may not have yet.
    pub fn has_resumed(&self, session: SessionId, seen: Zxid) -> bool {
        self.unapplied
            .iter()
            .any(|(fence, resumed)| *resumed == session && *fence > seen)
    }

    /// Records that `fence` is being announced.
    pub fn on_announced(&mut self, fence: Zxid) {
        self.last.take_if(|last| *last == fence);
    }

    /// Keeps `reply` until its learner has been sent the commits up to `zxid`, and those of all fences ordered so far.
    pub fn delay(&mut self, reply: Revalidated, zxid: Zxid) {
        let awaited = zxid.max(self.last.unwrap_or_default());
        self.replies.entry(reply.link).or_default().push_back((awaited, reply));
    }

    pub fn has_replies(&self) -> bool {
        !self.replies.is_empty()
    }

    /// Takes the next reply that may be sent. `sent_commit` returns the last commit sent on a link, or `None` if that is closed.
    pub fn release(&mut self, sent_commit: impl Fn(LinkId) -> Option<Zxid>) -> Option<Revalidated> {
        let reply = self.replies.iter_mut().find_map(|(link, replies)| {
            let (_, reply) = replies.pop_front_if(|(awaited, _)| Some(*awaited) <= sent_commit(*link))?;
            Some(reply)
        });
        self.replies
            .retain(|link, replies| !replies.is_empty() && sent_commit(*link).is_some());
        reply
    }
}

/// A learner's connections that wait for the leader to revalidate their session.
#[derive(Default)]
pub struct Revalidations {
    /// The connections of each session with their timeouts in ms, oldest first. No queue is empty.
    waiting: HashMap<SessionId, VecDeque<(ClientConn, i32)>>,
    /// Those sessions whose end has overtaken the leader's reply.
    closed: HashSet<SessionId>,
    /// Under a ZooKeeper leader: the open sessions whose requests it may still have in its queue. Only a sync proves that
    /// it has none, because a transaction with the same cxid can come from another connection.
    maybe_queued: Option<HashSet<SessionId>>,
}

impl Revalidations {
    pub fn new(is_leader_ringkeeper: bool) -> Revalidations {
        Revalidations {
            maybe_queued: (!is_leader_ringkeeper).then(HashSet::new),
            ..Revalidations::default()
        }
    }

    /// Whether the leader runs ZooKeeper, which logs no fence when a session moves.
    pub fn is_unfenced(&self) -> bool {
        self.maybe_queued.is_some()
    }

    pub fn may_be_queued(&self, session: SessionId) -> bool {
        self.maybe_queued
            .as_ref()
            .is_some_and(|sessions| sessions.contains(&session))
    }

    pub fn set_queued(&mut self, session: SessionId, is_queued: bool) {
        if let Some(sessions) = &mut self.maybe_queued {
            _ = if is_queued {
                sessions.insert(session)
            } else {
                sessions.remove(&session)
            };
        }
    }

    /// Records that a transaction has closed a session.
    pub fn on_closed(&mut self, session: SessionId) {
        self.set_queued(session, false);
        if self.waiting.contains_key(&session) {
            self.closed.insert(session);
        }
    }

    pub fn push(&mut self, origin: ClientConn, resumption: Resumption) {
        self.waiting
            .entry(resumption.session)
            .or_default()
            .push_back((origin, resumption.timeout_ms));
    }

    /// Takes the oldest connection that waits for `session`. Also returns its timeout, and whether it may have the session:
    /// it was the last one, and the session has not ended.
    pub fn pop(&mut self, session: SessionId) -> Option<(ClientConn, i32, bool)> {
        let waiting = self.waiting.get_mut(&session)?;
        let (origin, timeout_ms) = waiting.pop_front().expect("no queue is empty");
        let is_last = waiting.is_empty() && self.waiting.remove(&session).is_some();
        Some((origin, timeout_ms, is_last && !self.closed.remove(&session)))
    }

    /// Closes the connections, because the leader will not answer. Their clients try again.
    pub fn disconnect_all(self, frontends: &Frontends) {
        let mut origins: Vec<_> = self.waiting.into_values().flatten().map(|(origin, _)| origin).collect();
        origins.sort_unstable_by_key(|origin| (origin.frontend, origin.conn.slot));
        for origin in origins {
            frontends.disconnect(origin);
        }
    }
}

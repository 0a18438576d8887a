//! What clients here wait for, and which of their sessions the leader has to hear of. Gone as a whole with the connections.

use std::collections::{HashMap, VecDeque};

use futures_channel::oneshot;
use ids::{SessionId, Xid, Zxid};

use crate::mailbox::messages::{Asked, Origin};

/// A connection that has presented a session, and waits for the leader's word.
#[derive(Clone, Copy, Debug)]
pub struct Attaching {
    /// The connection.
    pub origin: Origin,
    /// What its client wants, ms.
    pub timeout_ms: i32,
}

/// Waits for the result of a sync.
#[derive(Debug)]
pub enum SyncWaiter {
    /// A client's request.
    Client(Asked),
    /// A backup, which receives the last applied zxid.
    Backup(oneshot::Sender<Zxid>),
}

/// The requests and sessions of this member's clients.
#[derive(Default)]
pub struct Clients {
    /// Requests that the leader has, oldest first in each session; `None`: nobody waits for the answer.
    forwarded: HashMap<SessionId, VecDeque<(Xid, Option<Asked>)>>,
    /// Syncs that the leader has, oldest first.
    pub forwarded_syncs: VecDeque<SyncWaiter>,
    /// Syncs that wait until what was committed is announced.
    pub syncs: VecDeque<(Zxid, SyncWaiter)>,
    /// Connections that have presented a session.
    pub revalidating: HashMap<SessionId, VecDeque<Attaching>>,
    /// Timeouts of sessions whose connections are here, ms.
    pub timeouts: HashMap<SessionId, i32>,
    /// The same of those heard of since the last word to the leader.
    pub touched: HashMap<SessionId, i32>,
}

impl Clients {
    /// Sessions heard of since the last time, for the leader.
    pub fn take_touched(&mut self) -> Vec<(SessionId, i32)> {
        let mut touched: Vec<(SessionId, i32)> = self.touched.drain().collect();
        touched.sort_unstable_by_key(|(session, _)| session.to_i64());
        touched
    }

    /// The leader gets a request whose answer is for `asked`.
    pub fn wait_for(&mut self, session: SessionId, cxid: Xid, asked: Option<Asked>) {
        self.forwarded.entry(session).or_default().push_back((cxid, asked));
    }

    /// Whether the leader has a request.
    pub fn wait(&self) -> bool {
        !self.forwarded.is_empty()
    }

    /// Who waits for a transaction, if it is a client here.
    ///
    /// # Errors
    /// A request before it got no transaction, which no leader may do: the client cannot be answered any more.
    pub fn take_forwarded(&mut self, session: SessionId, cxid: Xid) -> Result<Option<Asked>, Asked> {
        let Some(waiting) = self.forwarded.get_mut(&session) else { return Ok(None) };
        let Some(at) = waiting.iter().position(|(waiting, _)| *waiting == cxid) else { return Ok(None) };
        let (_, asked) = waiting.drain(..=at).next_back().expect("one was found");
        if waiting.is_empty() {
            self.forwarded.remove(&session);
        }
        match asked {
            Some(asked) if at > 0 => Err(asked),
            asked => Ok(asked),
        }
    }

    /// Requests of a session that the leader has, oldest first.
    #[cfg(test)]
    pub fn forwarded(&self, session: SessionId) -> Vec<i32> {
        self.forwarded.get(&session).into_iter().flatten().map(|(cxid, _)| cxid.to_i32()).collect()
    }
}

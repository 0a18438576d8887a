//! Backpressure: FIFO wait queues of connections that have sent requests but are not being read.
//!
//! `pause` queues a connection whose next frame must wait. When the end of a turn finds the resource available, it
//! wakes the connection that has waited longest. That connection leaves the queue and checks again, and the end of its
//! turn wakes the next.
//!
//! Invariant: the queues are fair. A connection that arrives while others wait goes to the back, and one that is woken
//! but cannot proceed keeps its position. Only sleeping connections are queued, each in at most one position. A session
//! does not expire because its connection is paused.

use std::collections::BTreeMap;

use ids::SessionId;
use metrics::Counter;
use net::buffer::ReceiveBuffer;
use proto::opcode::OpCode;
use runtime::clock::Now;

use crate::frontend::{Frontend, ReaderAction};
use crate::mailbox::messages::ConnId;

/// Why reading from a connection is paused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PauseCause {
    /// The connection's own backlog of unanswered requests or unsent replies. It is woken when that shrinks.
    OwnBacklog,
    /// Too many outstanding requests: `globalOutstandingLimit` and related limits.
    Limit,
    /// The log is behind, or the mailbox to the replica is full. Only writes wait for this.
    Log,
    /// Memory is short: `ringkeeper.connectionMemoryMb`.
    Memory,
    /// The member is waiting for a new leader.
    Election,
}

/// A position in a wait queue. The lowest has waited longest.
pub type WaitPosition = u64;

/// A frontend's wait queues, one per cause.
#[derive(Debug, Default)]
pub struct WaitQueues {
    by_cause: [BTreeMap<WaitPosition, ConnId>; 5],
    last: WaitPosition,
}

impl WaitQueues {
    fn first(&self, cause: PauseCause) -> Option<(WaitPosition, ConnId)> {
        self.by_cause[cause as usize].first_key_value().map(|(place, id)| (*place, *id))
    }

    /// Returns the number of paused connections.
    pub fn count(&self) -> usize {
        self.by_cause.iter().map(BTreeMap::len).sum()
    }
}

/// A connection's backpressure state during one call of `on_bytes`.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadPass {
    /// The queue position that the connection had when it was woken.
    pub place: Option<WaitPosition>,
    /// At least one frame was handled.
    pub is_served: bool,
    /// The connection reached the front of the write queue, so its remaining requests may follow.
    pub may_write: bool,
    /// The connection was woken because the log had room. It may write once even if others have used that room since;
    /// otherwise it could starve.
    pub is_called: bool,
}

impl ReadPass {
    /// Records that a frame was handled. If the connection has to wait again, it starts at the back of the queue.
    pub fn on_frame_handled(&mut self) {
        (self.place, self.is_served) = (None, true);
    }
}

impl Frontend {
    /// Removes a resuming connection from its wait queue.
    pub(crate) fn leave_wait_queue(&mut self, id: ConnId) -> ReadPass {
        let Some(conn) = self.conn(id) else { return ReadPass::default() };
        let place = conn.place.take();
        let is_called = std::mem::take(&mut conn.is_called);
        if let Some((cause, place)) = place {
            self.paused.by_cause[cause as usize].remove(&place);
        }
        ReadPass { place: place.map(|(_, place)| place), is_called, ..ReadPass::default() }
    }

    /// Pauses a connection for `cause`. Its task is woken when it may be able to continue.
    pub(crate) fn pause(&mut self, id: ConnId, cause: PauseCause, turn: ReadPass, now: Now) -> ReaderAction {
        let place = turn.place.unwrap_or_else(|| {
            self.paused.last += 1;
            self.paused.last
        });
        self.paused.by_cause[cause as usize].insert(place, id);
        if cause != PauseCause::OwnBacklog {
            self.metrics.count(Counter::ThrottleWait, 1);
        }
        if let Some(conn) = self.conn(id) {
            conn.place = Some((cause, place));
            if cause != PauseCause::OwnBacklog {
                conn.held_since.get_or_insert(now.instant);
            }
        }
        ReaderAction::Wait
    }

    /// Returns whether another connection is ahead of this one in the queue for `cause`.
    pub(crate) fn has_to_queue(&self, cause: PauseCause, turn: ReadPass) -> bool {
        let first = self.paused.first(cause).map(|(place, _)| place);
        first.is_some_and(|first| turn.place.is_none_or(|place| first < place))
    }

    /// Returns whether the next frame must wait for the log. Clients that only read are not delayed by writers.
    pub(crate) fn waits_for_log(&self, inbox: &ReceiveBuffer, turn: &mut ReadPass) -> bool {
        let is_held_up = self.are_writes_paused();
        if !is_held_up && self.paused.by_cause[PauseCause::Log as usize].is_empty() {
            return false;
        }
        match self.next_op(inbox) {
            Some(op) if op.is_write() => {
                turn.may_write |= !self.has_to_queue(PauseCause::Log, *turn);
                let is_called = std::mem::take(&mut turn.is_called);
                !is_called && (is_held_up || !turn.may_write)
            }
            Some(OpCode::Sync) => self.to_replica.is_full(),
            _ => false,
        }
    }

    /// Wakes the connections that may continue. From the log and memory queues it wakes only one; the end of that
    /// connection's turn wakes the next.
    pub(crate) fn resume_paused(&mut self) {
        if self.paused.count() == 0 {
            return;
        }
        if !self.is_over_limit() && !self.is_pipeline_full() {
            self.wake_all(PauseCause::Limit);
        }
        if !self.is_suspended {
            self.wake_all(PauseCause::Election);
        }
        if !self.are_writes_paused() {
            self.wake_first(PauseCause::Log);
        }
        if !self.is_memory_short() {
            self.wake_first(PauseCause::Memory);
        }
    }

    fn wake_all(&mut self, cause: PauseCause) {
        for id in std::mem::take(&mut self.paused.by_cause[cause as usize]).into_values() {
            if let Some(conn) = self.conn(id) {
                conn.resume.notify();
            }
        }
    }

    fn wake_first(&mut self, cause: PauseCause) {
        if let Some((_, id)) = self.paused.first(cause)
            && let Some(conn) = self.conn(id)
        {
            conn.is_called = cause == PauseCause::Log;
            conn.resume.notify();
        }
    }

    /// Touches the sessions of paused connections, whose pings are not being read. A connection paused by its own
    /// backlog is touched only while it reads its replies, because a client that reads nothing may be dead.
    pub(crate) fn touch_paused_sessions(&mut self, now: Now) {
        let held: Vec<(usize, ConnId)> = (self.paused.by_cause.iter().enumerate())
            .flat_map(|(cause, line)| line.values().map(move |id| (cause, *id)))
            .collect();
        for (cause, id) in held {
            let Some(conn) = self.conn(id).filter(|conn| conn.session != SessionId::NONE) else { continue };
            let unread = conn.link.pending_bytes();
            let before = std::mem::replace(&mut conn.unread_bytes, unread);
            let takes = unread == 0 || unread < before;
            if takes || cause != PauseCause::OwnBacklog as usize {
                self.touch(id, now);
            }
        }
    }
}

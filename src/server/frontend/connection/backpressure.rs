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
use std::time::Instant;

use ids::SessionId;
use metrics::{Counter, Metrics};
use net::buffer::ReceiveBuffer;
use proto::opcode::OpCode;
use runtime::clock::Now;

use super::budget::MemoryBudget;
use super::table::ConnTable;
use super::{Conn, Phase};
use crate::frontend::context::Context;
use crate::mailbox::messages::ConnId;

/// Unsent reply bytes above which a client's requests are no longer read.
pub(crate) const OUTBOX_HIGH_BYTES: usize = 1 << 20;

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
#[derive(Debug)]
pub struct Backpressure {
    queues: [BTreeMap<WaitPosition, ConnId>; 5],
    last: WaitPosition,
    /// This frontend's share of `globalOutstandingLimit`.
    outstanding_max: usize,
}

/// A connection's part of the state.
#[derive(Default)]
pub(crate) struct Pause {
    /// Since when its received requests have been held back by the server's limits.
    pub held_since: Option<Instant>,
    /// Why reading is paused, and the connection's position in that wait queue.
    place: Option<(PauseCause, WaitPosition)>,
    /// The connection has been woken to write, but its task has not run yet.
    is_called: bool,
    /// Unsent reply bytes at the last periodic check.
    unread_bytes: usize,
}

impl Pause {
    pub fn waits_for_server(&self) -> bool {
        matches!(self.place, Some((PauseCause::Limit | PauseCause::Log | PauseCause::Memory, _)))
    }
}

/// A connection's backpressure state during one call of `on_bytes`.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadPass {
    /// The queue position that the connection had when it was woken.
    place: Option<WaitPosition>,
    /// At least one frame was handled.
    pub is_served: bool,
    /// The connection reached the front of the write queue, so its remaining requests may follow.
    may_write: bool,
    /// The connection was woken because the log had room. It may write once even if others have used that room since;
    /// otherwise it could starve.
    is_called: bool,
}

impl ReadPass {
    /// Records that a frame was handled. If the connection has to wait again, it starts at the back of the queue.
    pub fn on_frame_handled(&mut self) {
        (self.place, self.is_served) = (None, true);
    }
}

impl Backpressure {
    pub(crate) fn new(context: &Context) -> Backpressure {
        let outstanding_max = context.settings.global_outstanding_limit.div_ceil(context.count);
        Backpressure { queues: Default::default(), last: 0, outstanding_max }
    }

    /// Returns the number of paused connections.
    pub(crate) fn count(&self) -> usize {
        self.queues.iter().map(BTreeMap::len).sum()
    }

    /// Removes a resuming connection from its wait queue.
    pub(crate) fn leave(&mut self, conn: &mut Conn) -> ReadPass {
        let place = conn.pause.place.take().inspect(|(cause, place)| _ = self.queues[*cause as usize].remove(place));
        let is_called = std::mem::take(&mut conn.pause.is_called);
        ReadPass { place: place.map(|(_, place)| place), is_called, ..ReadPass::default() }
    }

    /// Returns why the next frame in `inbox` must wait, if it must.
    #[inline]
    pub(crate) fn cause(
        &self,
        conn: &Conn,
        inbox: &ReceiveBuffer,
        pass: &mut ReadPass,
        context: &Context,
        budget: &MemoryBudget,
    ) -> Option<PauseCause> {
        let next_op = || {
            let frame = inbox.upcoming(context.settings.frame_len_max_bytes).next()?;
            OpCode::from_wire(i32::from_be_bytes(*frame.get(4..)?.first_chunk()?))
        };
        let may_start = conn.pipeline.may_start(|| next_op().is_some_and(OpCode::is_write));
        if !may_start || conn.link.pending_bytes() > OUTBOX_HIGH_BYTES {
            Some(PauseCause::OwnBacklog)
        } else if context.is_suspended && conn.phase == Phase::Serving {
            Some(PauseCause::Election)
        } else if self.is_over_limit(context, conn.pipeline.backlog().requests > 0) {
            Some(PauseCause::Limit)
        } else if budget.is_too_much(conn.memory.without_received()) {
            Some(PauseCause::Memory)
        } else {
            (conn.phase == Phase::Serving && self.waits_for_log(next_op, pass, context)).then_some(PauseCause::Log)
        }
    }

    /// Pauses a connection for `cause`. Its task is woken when it may be able to continue.
    pub(crate) fn pause(
        &mut self,
        conn: &mut Conn,
        cause: PauseCause,
        pass: ReadPass,
        metrics: &mut Metrics,
        now: Now,
    ) {
        self.last += 1;
        let place = pass.place.unwrap_or(self.last);
        self.queues[cause as usize].insert(place, conn.id);
        assert!(conn.pause.place.replace((cause, place)).is_none(), "a connection has at most one position");
        if cause != PauseCause::OwnBacklog {
            metrics.count(Counter::ThrottleWait, 1);
            conn.pause.held_since.get_or_insert(now.instant);
        }
    }

    /// Returns whether another connection is ahead of this one in the queue for `cause`.
    pub(crate) fn has_to_queue(&self, cause: PauseCause, pass: ReadPass) -> bool {
        let first = self.queues[cause as usize].keys().next();
        first.is_some_and(|first| pass.place.is_none_or(|place| *first < place))
    }

    /// Wakes the connections that may continue. From the log and memory queues it wakes only one; the end of that
    /// connection's turn wakes the next.
    pub(crate) fn wake(&mut self, conns: &mut ConnTable, context: &Context, budget: &MemoryBudget) {
        if self.count() == 0 {
            return;
        }
        let all =
            [(PauseCause::Limit, self.is_over_limit(context, true)), (PauseCause::Election, context.is_suspended)];
        for (cause, _) in all.into_iter().filter(|(_, persists)| !persists) {
            let woken = std::mem::take(&mut self.queues[cause as usize]).into_values();
            woken.for_each(|id| conns.get(id).expect("a removed connection has left its queue").reader.notify());
        }
        let first = [(PauseCause::Log, are_writes_paused(context)), (PauseCause::Memory, budget.is_short())];
        for (cause, _) in first.into_iter().filter(|(_, persists)| !persists) {
            if let Some(conn) = self.queues[cause as usize].values().next().and_then(|id| conns.get(*id)) {
                conn.pause.is_called = cause == PauseCause::Log;
                conn.reader.notify();
            }
        }
    }

    /// Touches the sessions of paused connections, whose pings are not being read. A connection paused by its own
    /// backlog is touched only while it reads its replies, because a client that reads nothing may be dead.
    pub(crate) fn touch_paused(&self, conns: &mut ConnTable, context: &Context, now: Now) {
        for id in self.queues.iter().flat_map(BTreeMap::values) {
            let Some(conn) = conns.get(*id).filter(|conn| conn.session != SessionId::NONE) else { continue };
            let unread = conn.link.pending_bytes();
            let is_reading = unread < std::mem::replace(&mut conn.pause.unread_bytes, unread) || unread == 0;
            if is_reading || !matches!(conn.pause.place, Some((PauseCause::OwnBacklog, _))) {
                conn.touch(context, now);
            }
        }
    }

    pub(crate) fn check(&self, conns: &ConnTable) {
        let queued = |conn: &Conn| conn.pause.place.and_then(|(cause, place)| self.queues[cause as usize].get(&place));
        assert_eq!(conns.iter().filter(|conn| queued(conn) == Some(&conn.id)).count(), self.count());
    }

    /// Whether too many requests are outstanding. `globalOutstandingLimit` spares a connection that has none.
    fn is_over_limit(&self, context: &Context, has_outstanding: bool) -> bool {
        let (requests, throttle) = (context.backlog.get().requests, &context.settings.config.local.request_throttle);
        (has_outstanding && requests > self.outstanding_max)
            || throttle.max_requests.is_some_and(|max| requests >= max as usize)
    }

    /// Returns whether the next frame must wait for the log. Clients that only read are not delayed by writers.
    fn waits_for_log(&self, next_op: impl Fn() -> Option<OpCode>, pass: &mut ReadPass, context: &Context) -> bool {
        let is_held_up = are_writes_paused(context);
        if !is_held_up && self.queues[PauseCause::Log as usize].is_empty() {
            return false;
        }
        match next_op() {
            Some(op) if op.is_write() => {
                pass.may_write |= !self.has_to_queue(PauseCause::Log, *pass);
                !std::mem::take(&mut pass.is_called) && (is_held_up || !pass.may_write)
            }
            Some(OpCode::Sync) => context.to_replica.is_full(),
            _ => false,
        }
    }
}

/// Returns whether writes must wait. This includes writes still on their way to the log, which the log does not know yet.
#[inline]
fn are_writes_paused(Context { shared, to_replica, backlog, settings, .. }: &Context) -> bool {
    shared.log_is_behind() || to_replica.is_full() || backlog.get().held_bytes > settings.log_behind_bytes
}

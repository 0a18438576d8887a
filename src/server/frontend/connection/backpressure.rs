//! Backpressure: FIFO wait queues of connections that have sent requests but are not being read.
//!
//! `pause` queues a connection whose next frame must wait. When the end of a turn finds the resource available, it
//! wakes the connection that has waited longest. That connection leaves the queue and checks again, and the end of its
//! turn wakes the next.
//!
//! At `globalOutstandingLimit`, as many connections are woken as their expected requests fit. Each may then send all that it
//! has, so that a burst waits only once.
//!
//! Invariant: the queues are fair. A connection that arrives while others wait goes to the back, and one that is woken
//! but cannot proceed keeps its position. Only sleeping connections are queued, each in at most one position. A session
//! does not expire because its connection is paused.

use std::collections::BTreeMap;
use std::time::Instant;

use ids::SessionId;
use metrics::{Counter, Metrics};
use net::buffer::ReceiveBuffer;
use probe::Probe;
use proto::keeper::Extensions;
use proto::opcode::OpCode;
use runtime::clock::Now;

use super::budget::MemoryBudget;
use super::table::ConnTable;
use super::{Conn, Phase};
use crate::frontend::context::Context;
use crate::mailbox::messages::ConnId;

/// Unsent reply bytes above which a client's requests are no longer read.
pub(crate) const OUTBOX_HIGH_BYTES: usize = 1 << 20;

/// Admitted connections may exceed `globalOutstandingLimit` by the limit divided by this, to finish their bursts.
const EXCESS_DIVISOR: usize = 4;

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
    /// The expected requests of the connections that have been admitted, but have not run yet.
    reserved: usize,
    /// The number of those connections.
    woken: usize,
    /// The spared requests that have passed the queue since it last advanced.
    overtaken: usize,
}

/// A connection's standing at `globalOutstandingLimit`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Admission {
    /// It may send a request if it has none outstanding.
    #[default]
    Spared,
    /// It waits in the queue.
    Queued,
    /// It has reached the front of the queue, and has been woken.
    Reserved,
    /// It may send its requests, until one of them is answered.
    Admitted,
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
    admission: Admission,
    /// Its outstanding requests at the end of its last admission, or the waiting ones if those are more.
    burst: usize,
    /// Unsent reply bytes at the last periodic check.
    unread_bytes: usize,
}

impl Pause {
    pub fn waits_for_server(&self) -> bool {
        matches!(
            self.place,
            Some((PauseCause::Limit | PauseCause::Log | PauseCause::Memory, _))
        )
    }
}

/// A connection's backpressure state during one call of `on_bytes`.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadPass {
    /// The queue position that the connection had when it was woken.
    place: Option<WaitPosition>,
    admission: Admission,
    /// The connection sends one request out of turn, which does not cost it its position.
    keeps_place: bool,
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
        self.place = self.place.filter(|_| self.keeps_place);
        self.is_served = true;
    }
}

impl Backpressure {
    pub(crate) fn new(context: &Context) -> Backpressure {
        let outstanding_max = context.settings.global_outstanding_limit.div_ceil(context.count);
        Backpressure {
            queues: Default::default(),
            last: 0,
            outstanding_max,
            reserved: 0,
            woken: 0,
            overtaken: 0,
        }
    }

    /// Returns the number of paused connections.
    pub(crate) fn count(&self) -> usize {
        self.queues.iter().map(BTreeMap::len).sum()
    }

    /// Removes a resuming connection from its wait queue.
    pub(crate) fn leave(&mut self, conn: &mut Conn) -> ReadPass {
        let place = conn
            .pause
            .place
            .take()
            .inspect(|(cause, place)| _ = self.queues[*cause as usize].remove(place));
        let is_called = std::mem::take(&mut conn.pause.is_called);
        let admission = match std::mem::take(&mut conn.pause.admission) {
            Admission::Reserved => {
                self.reserved -= conn.pause.burst;
                self.woken -= 1;
                Admission::Admitted
            }
            Admission::Admitted if conn.pipeline.backlog().requests < conn.pause.burst => Admission::Spared,
            admission => admission,
        };
        ReadPass {
            place: place.map(|(_, place)| place),
            admission,
            is_called,
            ..ReadPass::default()
        }
    }

    /// Stores what the connection's next pass needs to know.
    pub(crate) fn end_pass(&mut self, pass: ReadPass, conn: &mut Conn, inbox: &ReceiveBuffer, context: &Context) {
        let pause = &mut conn.pause;
        let outstanding = conn.pipeline.backlog().requests;
        if pass.admission == Admission::Admitted && outstanding > 0 {
            pause.admission = Admission::Admitted;
            pause.burst = outstanding;
        }
        self.overtaken += usize::from(pass.admission == Admission::Spared && pass.is_served && outstanding > 0);
        if let Some((PauseCause::Limit, _)) = pause.place {
            let waiting = inbox.upcoming(context.settings.frame_len_max_bytes).count();
            (pause.admission, pause.burst) = (Admission::Queued, pause.burst.max(waiting));
        }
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
            conn.extensions()
                .interpret(i32::from_be_bytes(*frame.get(4..)?.first_chunk()?))
                .0
        };
        // With the extensions, a long reply may be streamed, and must then be the last unanswered one.
        let may_start = conn
            .pipeline
            .may_start(|| conn.extensions() != Extensions::Off || next_op().is_some_and(OpCode::is_write));
        if !may_start || conn.link.pending_bytes() > OUTBOX_HIGH_BYTES {
            Some(PauseCause::OwnBacklog)
        } else if context.is_suspended && conn.phase == Phase::Serving {
            Some(PauseCause::Election)
        } else if self.waits_for_limit(conn, inbox, pass, context) {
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
        assert!(
            conn.pause.place.replace((cause, place)).is_none(),
            "a connection has at most one position"
        );
        if cause != PauseCause::OwnBacklog {
            Probe::ReadingPausedByRequestLimit.reach_if(cause == PauseCause::Limit);
            Probe::ReadingPausedByLog.reach_if(cause == PauseCause::Log);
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
        while (self.has_room(context) || self.is_overdue())
            && !self.is_throttled(context)
            && let Some((_, id)) = self.queues[PauseCause::Limit as usize].pop_first()
        {
            let conn = conns.get(id).expect("a removed connection has left its queue");
            conn.pause.admission = Admission::Reserved;
            self.reserved += conn.pause.burst;
            self.woken += 1;
            self.overtaken = 0;
            conn.reader.notify();
        }
        if !context.is_suspended {
            let woken = std::mem::take(&mut self.queues[PauseCause::Election as usize]).into_values();
            for id in woken {
                conns
                    .get(id)
                    .expect("a removed connection has left its queue")
                    .reader
                    .notify()
            }
        }
        let first = [
            (PauseCause::Log, are_writes_paused(context)),
            (PauseCause::Memory, budget.is_short()),
        ];
        for (cause, _) in first.into_iter().filter(|(_, persists)| !persists) {
            if let Some(conn) = self.queues[cause as usize]
                .values()
                .next()
                .and_then(|id| conns.get(*id))
            {
                conn.pause.is_called = cause == PauseCause::Log;
                conn.reader.notify();
            }
        }
    }

    /// Touches the sessions of paused connections, whose pings are not being read. A connection paused by its own
    /// backlog is touched only while it reads its replies, because a client that reads nothing may be dead.
    ///
    /// A connection that waits at the limit may also send one request, or its client could time out in a long queue.
    pub(crate) fn touch_paused(&self, conns: &mut ConnTable, context: &Context, now: Now) {
        for id in self.queues.iter().flat_map(BTreeMap::values) {
            let Some(conn) = conns.get(*id).filter(|conn| conn.session != SessionId::NONE) else {
                continue;
            };
            if conn.pause.admission == Admission::Queued && conn.pipeline.is_empty() {
                conn.pause.admission = Admission::Spared;
                conn.reader.notify();
            }
            let unread = conn.link.pending_bytes();
            let is_reading = unread < std::mem::replace(&mut conn.pause.unread_bytes, unread) || unread == 0;
            if is_reading || !matches!(conn.pause.place, Some((PauseCause::OwnBacklog, _))) {
                conn.touch(context, now);
            }
        }
    }

    pub(crate) fn check(&self, conns: &ConnTable) {
        let queued = |conn: &Conn| {
            conn.pause
                .place
                .and_then(|(cause, place)| self.queues[cause as usize].get(&place))
        };
        assert_eq!(
            conns.iter().filter(|conn| queued(conn) == Some(&conn.id)).count(),
            self.count()
        );
        let woken = || conns.iter().filter(|conn| conn.pause.admission == Admission::Reserved);
        assert_eq!(woken().count(), self.woken);
        assert_eq!(woken().map(|conn| conn.pause.burst).sum::<usize>(), self.reserved);
    }

    fn has_room(&self, context: &Context) -> bool {
        context.backlog.get().requests + self.reserved <= self.outstanding_max
    }

    /// Whether the queue must advance without room, because spared requests alone can fill the limit. Every waiting
    /// connection then gets a turn for each limit's worth of them.
    fn is_overdue(&self) -> bool {
        self.overtaken
            .saturating_mul(self.queues[PauseCause::Limit as usize].len())
            > self.outstanding_max
    }

    /// Returns whether the next frame must wait because too many requests are outstanding.
    #[inline]
    fn waits_for_limit(&self, conn: &Conn, inbox: &ReceiveBuffer, pass: &mut ReadPass, context: &Context) -> bool {
        if pass.admission != Admission::Admitted
            && self.has_room(context)
            && !self.has_to_queue(PauseCause::Limit, *pass)
        {
            pass.admission = Admission::Admitted;
        }
        pass.keeps_place = pass.admission == Admission::Spared;
        let excess = context.backlog.get().requests.saturating_sub(self.outstanding_max);
        let waits = match pass.admission {
            Admission::Admitted if excess <= self.outstanding_max / EXCESS_DIVISOR => false,
            Admission::Queued => true,
            _ => conn.pipeline.backlog().requests > 0,
        };
        (waits && !inbox.bytes().is_empty()) || self.is_throttled(context)
    }

    /// Returns whether `request_throttle_max_requests` is reached, which spares no connection. Each woken connection holds a place,
    /// or the one that was just answered would take it.
    #[inline]
    fn is_throttled(&self, Context { backlog, settings, .. }: &Context) -> bool {
        let limit = settings.config.local.request_throttle.max_requests;
        limit.is_some_and(|limit| backlog.get().requests + self.woken >= limit as usize)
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
fn are_writes_paused(
    Context {
        shared,
        to_replica,
        backlog,
        settings,
        ..
    }: &Context,
) -> bool {
    shared.log_is_behind() || to_replica.is_full() || backlog.get().held_bytes > settings.log_behind_bytes
}

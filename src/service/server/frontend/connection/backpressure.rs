//! Backpressure: FIFO wait queues of connections that have sent requests but are not being read.
//!
//! `pause` queues a connection whose next frame must wait. When the end of a turn finds the resource available,
//! `wake` wakes the connection that has waited longest. That connection leaves the queue and checks again, and the end
//! of its turn wakes the next.
//!
//! The queue for `globalOutstandingLimit` works differently. A *burst* is the requests that a client sends without
//! waiting for a reply. Connections are woken, or *admitted*, for as long as their expected bursts fit within the
//! limit. An admitted connection may send its whole burst, so that a burst waits only once. A connection without an
//! outstanding request may send a single request ahead of the queue, so that clients which do not pipeline are not
//! delayed by those that do.
//!
//! A connection that waits for its client to read is *read ahead*: its bytes are received, and handled after the pause.
//! That client may be blocked in a send, and read nothing until the send has ended.
//!
//! Invariant: the queues are fair. A connection that arrives while others wait goes to the back, and one that is woken
//! but cannot proceed keeps its position. Only sleeping connections are queued, each in at most one position. A session
//! does not expire because its connection is paused.

use std::collections::BTreeMap;
use std::mem;
use std::time::Instant;

use ids::SessionId;
use metrics::{Counter, Metrics};
use net::buffer::ReceiveBuffer;
use probe::Probe;
use proto::jute::decode;
use proto::opcode::OpCode;
use proto::record::RequestHeader;
use runtime::clock::Now;

use super::budget::MemoryBudget;
use super::table::ConnTable;
use super::{Conn, Phase};
use crate::frontend::context::Context;
use crate::mailbox::messages::ConnId;

/// Unsent reply bytes above which a client's requests are no longer handled, and its replies no longer built.
pub(crate) const OUTBOX_HIGH_BYTES: usize = 1 << 20;
/// The number of unbuilt replies from which a client's requests are no longer read.
const UNBUILT_HIGH: usize = 1024;

/// To finish their bursts, admitted connections may exceed the outstanding limit by `limit / EXCESS_DIVISOR` requests.
const EXCESS_DIVISOR: usize = 4;

/// Why reading from a connection is paused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PauseCause {
    /// The connection's own backlog of unanswered requests or unsent replies. It is woken when that shrinks.
    OwnBacklog,
    /// Too many outstanding requests: `globalOutstandingLimit` and related limits.
    Limit,
    /// The log is behind, or the mailbox to the replica is full. Only writes wait for this.
    Log,
    /// There is no room for a large request: `ringkeeper.connectionMemoryMb`.
    Memory,
    /// The member is waiting for a new leader.
    Election,
}

impl PauseCause {
    const COUNT: usize = 5;
}

/// A position in a wait queue. The lowest has waited longest.
pub(crate) type WaitPosition = u64;

/// The connections that wait for one cause.
type WaitQueue = BTreeMap<WaitPosition, ConnId>;

/// A frontend's wait queues, one per cause.
#[derive(Debug)]
pub(crate) struct Backpressure {
    queues: [WaitQueue; PauseCause::COUNT],
    /// The highest position that has been given out.
    last_position: WaitPosition,
    /// This frontend's share of `globalOutstandingLimit`.
    outstanding_max: usize,
    /// The expected requests of the connections that have been admitted, but have not run yet.
    reserved_requests: usize,
    /// The number of connections that have been admitted, but have not run yet.
    woken_conns: usize,
    /// The single requests that have overtaken the [`PauseCause::Limit`] queue since that queue last advanced.
    overtaking_requests: usize,
}

/// What a connection may send while `globalOutstandingLimit` is reached.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Admission {
    /// The connection may send a request if it has none outstanding.
    #[default]
    SingleRequest,
    /// The connection waits in the queue.
    Queued,
    /// The connection has reached the front of the queue, and has been woken.
    Reserved,
    /// The connection may send its requests, until one of them is answered.
    Admitted,
}

/// Where a paused connection waits.
#[derive(Clone, Copy)]
struct Place {
    cause: PauseCause,
    position: WaitPosition,
    reads_ahead: bool,
}

/// The backpressure state of one connection.
#[derive(Default)]
pub(crate) struct Pause {
    /// Since when the server's limits have held back the connection's received requests.
    held_since: Option<Instant>,
    /// Set while reading is paused.
    place: Option<Place>,
    /// The connection has been woken to write, but its reader has not run yet.
    is_woken_to_write: bool,
    admission: Admission,
    /// The number of requests that the connection is expected to send once admitted: the size of its last burst, or the
    /// number of frames in its receive buffer if that is higher.
    burst: usize,
    /// The bytes sent up to the last periodic check. A higher value at the next check shows that the client reads.
    sent_bytes: usize,
}

impl Pause {
    /// Returns since when the connection's received requests have been held back by the server's limits.
    pub(crate) fn held_since(&self) -> Option<Instant> {
        self.held_since
    }

    /// Returns whether the connection is not being read.
    pub(crate) fn is_paused(&self) -> bool {
        self.place.is_some()
    }

    /// Returns whether the connection is paused until its own requests are answered or its replies are sent.
    #[inline]
    pub(crate) fn waits_for_own_backlog(&self) -> bool {
        self.cause() == Some(PauseCause::OwnBacklog)
    }

    /// Returns whether the connection is paused until there is room for a large request.
    #[inline]
    pub(crate) fn waits_for_memory(&self) -> bool {
        self.cause() == Some(PauseCause::Memory)
    }

    /// Returns whether the connection is paused, but still receives.
    pub(crate) fn reads_ahead(&self) -> bool {
        self.place.is_some_and(|place| place.reads_ahead)
    }

    fn cause(&self) -> Option<PauseCause> {
        self.place.map(|place| place.cause)
    }
}

/// A connection's backpressure state during one *pass*, which is one call of `on_bytes`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReadPass {
    /// The queue position that the connection had when it was woken.
    position: Option<WaitPosition>,
    admission: Admission,
    /// The connection sends one request ahead of the queue, which does not cost it its position.
    keeps_position: bool,
    /// At least one frame was handled.
    pub is_served: bool,
    /// The connection reached the front of the write queue, so its remaining requests may follow.
    may_write: bool,
    /// The connection was woken because the log had room. It may send one write even if other connections have used
    /// that room since. Otherwise it could find the log full every time that it is woken, and starve.
    is_woken_to_write: bool,
}

impl ReadPass {
    /// Records that a frame was handled. If the connection has to wait again, it starts at the back of the queue.
    pub(crate) fn on_frame_handled(&mut self) {
        if !self.keeps_position {
            self.position = None;
        }
        self.is_served = true;
    }
}

impl Backpressure {
    /// Creates empty queues, with this frontend's share of `globalOutstandingLimit`.
    pub(crate) fn new(context: &Context) -> Backpressure {
        let outstanding_max = context.settings.global_outstanding_limit.div_ceil(context.count);
        Backpressure {
            queues: Default::default(),
            last_position: 0,
            outstanding_max,
            reserved_requests: 0,
            woken_conns: 0,
            overtaking_requests: 0,
        }
    }

    /// Returns the number of paused connections.
    pub(crate) fn count(&self) -> usize {
        self.queues.iter().map(BTreeMap::len).sum()
    }

    /// Removes a connection from its wait queue, because it is read again or removed. Returns the state for that pass.
    pub(crate) fn leave(&mut self, conn: &mut Conn) -> ReadPass {
        let outstanding = conn.pipeline().backlog().requests;
        let pause = &mut conn.pause;
        let place = pause.place.take();
        if let Some(Place { cause, position, .. }) = place {
            self.queue_mut(cause).remove(&position);
        }

        let admission = match mem::take(&mut pause.admission) {
            Admission::Reserved => {
                self.reserved_requests -= pause.burst;
                self.woken_conns -= 1;
                Admission::Admitted
            }
            // Fewer requests are outstanding than the burst had, so one has been answered. That ends the admission.
            Admission::Admitted if outstanding < pause.burst => Admission::SingleRequest,
            admission => admission,
        };
        ReadPass {
            position: place.map(|place| place.position),
            admission,
            is_woken_to_write: mem::take(&mut pause.is_woken_to_write),
            ..ReadPass::default()
        }
    }

    /// Records that a connection has no complete frame left, so that its next request has not been held back.
    pub(crate) fn on_all_frames_handled(conn: &mut Conn) {
        conn.pause.held_since = None;
    }

    /// Stores what the connection's next pass needs to know.
    pub(crate) fn end_pass(&mut self, pass: ReadPass, conn: &mut Conn, inbox: &ReceiveBuffer, context: &Context) {
        let outstanding = conn.pipeline().backlog().requests;
        let pause = &mut conn.pause;
        if outstanding > 0 {
            match pass.admission {
                Admission::Admitted => {
                    pause.admission = Admission::Admitted;
                    pause.burst = outstanding;
                }
                Admission::SingleRequest if pass.is_served => self.overtaking_requests += 1,
                _ => {}
            }
        }

        if pause.cause() == Some(PauseCause::Limit) {
            let waiting = inbox.upcoming(context.settings.frame_len_max_bytes).count();
            pause.admission = Admission::Queued;
            pause.burst = pause.burst.max(waiting);
        }
    }

    /// Returns why the next frame in `inbox` must wait, if it must. Records in `pass` which queues the connection
    /// has got through.
    #[inline]
    pub(crate) fn pause_cause(
        &self,
        conn: &Conn,
        inbox: &ReceiveBuffer,
        pass: &mut ReadPass,
        context: &Context,
        budget: &MemoryBudget,
    ) -> Option<PauseCause> {
        let next_op = || peek_opcode(conn, inbox, context);
        if has_full_backlog(conn, budget) {
            Some(PauseCause::OwnBacklog)
        } else if context.is_suspended && conn.phase() == Phase::Serving {
            Some(PauseCause::Election)
        } else if self.waits_for_limit(conn, inbox, pass, context) {
            Some(PauseCause::Limit)
        } else if conn.phase() == Phase::Serving && self.waits_for_log(next_op, pass, context) {
            Some(PauseCause::Log)
        } else {
            None
        }
    }

    /// Pauses a connection for `cause`. Its reader is woken when it may be able to continue.
    pub(crate) fn pause(
        &mut self,
        conn: &mut Conn,
        cause: PauseCause,
        pass: ReadPass,
        budget: &MemoryBudget,
        metrics: &mut Metrics,
        now: Now,
    ) {
        self.last_position += 1;
        let position = pass.position.unwrap_or(self.last_position);
        self.queue_mut(cause).insert(position, conn.id());
        assert!(conn.pause.place.is_none(), "a connection has at most one position");
        let reads_ahead = should_read_ahead(conn, cause, budget);
        conn.pause.place = Some(Place {
            cause,
            position,
            reads_ahead,
        });

        if cause != PauseCause::OwnBacklog {
            Probe::ReadingPausedByRequestLimit.reach_if(cause == PauseCause::Limit);
            Probe::ReadingPausedByLog.reach_if(cause == PauseCause::Log);
            metrics.count(Counter::ThrottleWait, 1);
            conn.pause.held_since.get_or_insert(now.instant);
        }
    }

    /// Returns whether another connection is ahead of this one in the queue for `cause`.
    pub(crate) fn has_to_queue(&self, cause: PauseCause, pass: ReadPass) -> bool {
        let Some(first) = self.queue(cause).keys().next() else {
            return false;
        };
        pass.position.is_none_or(|position| *first < position)
    }

    /// Wakes the connections that may continue. From the log and memory queues it wakes only one; the end of that
    /// connection's turn wakes the next.
    pub(crate) fn wake(&mut self, conns: &mut ConnTable, context: &Context, budget: &MemoryBudget) {
        if self.count() == 0 {
            return;
        }
        self.admit_at_limit(conns, context);

        if !context.is_suspended {
            let waiting = mem::take(self.queue_mut(PauseCause::Election));
            for id in waiting.into_values() {
                let conn = conns.get(id).expect("a removed connection has left its queue");
                conn.wake_reader();
            }
        }
        if !are_writes_paused(context) {
            self.wake_first(PauseCause::Log, conns);
        }
        if budget.has_room_for_requests() {
            self.wake_first(PauseCause::Memory, conns);
        }
    }

    /// Touches the sessions of paused connections, whose pings are not being read. A connection paused by its own
    /// backlog is touched only while it reads its replies, because a client that reads nothing may be dead.
    ///
    /// A connection that waits at the limit may also send one request, or its client could time out in a long queue.
    pub(crate) fn touch_paused(&self, conns: &mut ConnTable, context: &Context, now: Now) {
        for id in self.queues.iter().flat_map(BTreeMap::values) {
            let Some(conn) = conns.get(*id).filter(|conn| conn.session() != SessionId::NONE) else {
                continue;
            };
            if conn.pause.admission == Admission::Queued && conn.pipeline().is_empty() {
                conn.pause.admission = Admission::SingleRequest;
                conn.wake_reader();
            }

            let sent_bytes = conn.link().outbox().sent_bytes();
            let is_reading = sent_bytes > conn.pause.sent_bytes || conn.link().pending_bytes() == 0;
            conn.pause.sent_bytes = sent_bytes;
            if conn.waits_for_memory() {
                conn.touch_if_connected(context, now);
            } else if is_reading || !conn.pause.waits_for_own_backlog() {
                conn.touch(context, now);
            }
        }
    }

    /// Wakes the connections that had no room to read ahead, and have it now. Warns of those that have used it up.
    pub(crate) fn check_read_ahead(&self, conns: &ConnTable, budget: &mut MemoryBudget, now: Now) {
        let cause = PauseCause::OwnBacklog;
        for conn in self.queue(cause).values().filter_map(|id| conns.peek(*id)) {
            if conn.pause.reads_ahead() {
                continue;
            }
            if should_read_ahead(conn, cause, budget) {
                conn.wake_reader();
            } else if conn.link().read_ahead_bytes() > 0 && conn.link().pending_bytes() > 0 {
                budget.warn_of_blocked(conn, now);
            }
        }
    }

    /// Asserts that the queues and the reservations match what the connections have recorded.
    pub(crate) fn check(&self, conns: &ConnTable) {
        let mut queued = 0;
        let mut woken = 0;
        let mut reserved = 0;
        for conn in conns.iter() {
            if let Some(Place { cause, position, .. }) = conn.pause.place
                && self.queue(cause).get(&position) == Some(&conn.id())
            {
                queued += 1;
            }
            if conn.pause.admission == Admission::Reserved {
                woken += 1;
                reserved += conn.pause.burst;
            }
        }
        assert_eq!(queued, self.count());
        assert_eq!(woken, self.woken_conns);
        assert_eq!(reserved, self.reserved_requests);
    }

    fn queue(&self, cause: PauseCause) -> &WaitQueue {
        &self.queues[cause as usize]
    }

    fn queue_mut(&mut self, cause: PauseCause) -> &mut WaitQueue {
        &mut self.queues[cause as usize]
    }

    /// Wakes connections that wait at `globalOutstandingLimit`, and reserves room for their expected requests.
    fn admit_at_limit(&mut self, conns: &mut ConnTable, context: &Context) {
        while (self.has_room(context) || self.is_overdue()) && !self.is_throttled(context) {
            let Some((_, id)) = self.queue_mut(PauseCause::Limit).pop_first() else {
                return;
            };
            let conn = conns.get(id).expect("a removed connection has left its queue");
            conn.pause.admission = Admission::Reserved;
            self.reserved_requests += conn.pause.burst;
            self.woken_conns += 1;
            self.overtaking_requests = 0;
            conn.wake_reader();
        }
    }

    /// Wakes the connection that has waited longest for `cause`. It stays in the queue until its reader runs.
    fn wake_first(&self, cause: PauseCause, conns: &mut ConnTable) {
        if let Some(id) = self.queue(cause).values().next()
            && let Some(conn) = conns.get(*id)
        {
            conn.pause.is_woken_to_write = cause == PauseCause::Log;
            conn.wake_reader();
        }
    }

    /// Returns whether the outstanding and the expected requests are within `globalOutstandingLimit`.
    fn has_room(&self, context: &Context) -> bool {
        context.backlog.get().requests + self.reserved_requests <= self.outstanding_max
    }

    /// Returns whether a connection must be admitted from the [`PauseCause::Limit`] queue although there is no room.
    ///
    /// Single requests bypass that queue. They alone can keep the limit filled, and the queued connections would then
    /// starve. One connection is therefore admitted whenever more than `outstanding_max / waiting` single requests have
    /// overtaken the queue. At that rate, every waiting connection is admitted within about `outstanding_max` single
    /// requests.
    fn is_overdue(&self) -> bool {
        let waiting = self.queue(PauseCause::Limit).len();
        self.overtaking_requests.saturating_mul(waiting) > self.outstanding_max
    }

    /// Returns whether the next frame must wait because too many requests are outstanding. Before deciding, marks
    /// `pass` as admitted if there is room and no other connection is ahead in the queue.
    #[inline]
    fn waits_for_limit(&self, conn: &Conn, inbox: &ReceiveBuffer, pass: &mut ReadPass, context: &Context) -> bool {
        if pass.admission != Admission::Admitted
            && self.has_room(context)
            && !self.has_to_queue(PauseCause::Limit, *pass)
        {
            pass.admission = Admission::Admitted;
        }
        pass.keeps_position = pass.admission == Admission::SingleRequest;

        let excess = context.backlog.get().requests.saturating_sub(self.outstanding_max);
        let waits = match pass.admission {
            // The connection may finish its burst.
            Admission::Admitted if excess <= self.outstanding_max / EXCESS_DIVISOR => false,
            Admission::Queued => true,
            // The connection may have a single request outstanding.
            _ => conn.pipeline().backlog().requests > 0,
        };
        (waits && !inbox.bytes().is_empty()) || self.is_throttled(context)
    }

    /// Returns whether `request_throttle_max_requests` is reached, which stops single requests too.
    ///
    /// A connection that has been woken but has not run yet counts as one request. Otherwise a connection that was just
    /// answered could use up the room for which the other connection was woken.
    #[inline]
    fn is_throttled(&self, context: &Context) -> bool {
        let limit = context.settings.config.local.request_throttle.max_requests;
        limit.is_some_and(|limit| context.backlog.get().requests + self.woken_conns >= limit as usize)
    }

    /// Returns whether the next frame must wait for the log. Clients that only read are not delayed by writers.
    #[inline(always)]
    fn waits_for_log(&self, next_op: impl Fn() -> Option<OpCode>, pass: &mut ReadPass, context: &Context) -> bool {
        let writes_paused = are_writes_paused(context);
        if !writes_paused && self.queue(PauseCause::Log).is_empty() {
            return false;
        }
        match next_op() {
            Some(op) if op.is_write() => {
                if !self.has_to_queue(PauseCause::Log, *pass) {
                    pass.may_write = true;
                }
                let was_woken_to_write = mem::take(&mut pass.is_woken_to_write);
                !was_woken_to_write && (writes_paused || !pass.may_write)
            }
            Some(OpCode::Sync) => context.to_replica.is_full(),
            _ => false,
        }
    }
}

/// Returns whether a connection must wait until some of its requests are answered, or its replies are sent.
#[inline]
fn has_full_backlog(conn: &Conn, budget: &MemoryBudget) -> bool {
    let pending_bytes = conn.link().pending_bytes();
    if !conn.pipeline().may_start() || pending_bytes > OUTBOX_HIGH_BYTES {
        return true;
    }
    if conn.reply_wait().is_none() && !budget.is_short() {
        return false;
    }
    // Further writes would add views, and could make the open ones hold more.
    let has_many_views = conn
        .unbuilt()
        .is_some_and(|unbuilt| budget.is_short() || unbuilt.len() >= UNBUILT_HIGH);
    has_many_views
        || conn.is_reply_blocked()
        || budget.must_pause_at(pending_bytes + conn.pipeline().backlog().held_bytes)
}

/// Returns whether a connection that is paused for `cause` keeps receiving. Other pauses end without the client's help.
fn should_read_ahead(conn: &Conn, cause: PauseCause, budget: &MemoryBudget) -> bool {
    let waits_for_client = cause == PauseCause::OwnBacklog && conn.link().pending_bytes() > 0;
    waits_for_client && budget.has_room_to_read_ahead(conn)
}

/// Returns whether writes must wait: because the log is behind, or because too many are still on their way to it.
#[inline]
fn are_writes_paused(context: &Context) -> bool {
    context.shared.log_pressure.is_behind()
        || context.to_replica.is_full()
        || context.backlog.get().held_bytes > context.settings.log_behind_bytes
}

/// Returns the opcode of the next complete frame in `inbox`, or for an extension the closest of ZooKeeper's.
fn peek_opcode(conn: &Conn, inbox: &ReceiveBuffer, context: &Context) -> Option<OpCode> {
    let frame = inbox.upcoming(context.settings.frame_len_max_bytes).next()?;
    let header = decode::<RequestHeader>(frame).ok()?;
    let (opcode, _) = conn.extensions().interpret(header.op);
    opcode
}

//! Frontend: one serving core's connections. Takes frames, answers reads, hands writes to the replica, tells watchers.
//!
//! Flow       bytes -> frames -> `dispatch` -> read answered | write posted;  `mail`: commit -> apply -> watches -> replies.
//! Invariant  a reply is built when its turn in its connection's queue has come, from the tree as it is then; the
//!            notifications of a transaction enter an outbox before any reply that reflects it.
//! Absent     waiting. Every method here runs to its end; the tasks in `connections` and `core` do the awaiting.

pub mod answer;
pub mod auth;
pub mod connection;
mod dispatch;
pub mod four_letter;
pub mod inspect;
pub mod limits;
mod mail;
pub mod queue;
mod read;
pub mod settings;
#[cfg(test)]
mod tests;
mod watching;
mod write;

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use ids::{Millis, SessionId, Zxid};
use net::buffer::{Kept, ReceiveBuffer};
use net::conn::Flushed;
use tree::effects::Effects;
use tree::tree::Tree;
use tree::watch::Watches;

use crate::executor::shared::Shared;
use crate::mailbox::Outlet;
use crate::mailbox::messages::{Asked, ConnId, Mode, Origin, ToReplica};
use crate::metrics::{Counter, Latency, Metrics, Summary};
use crate::task::clock::Now;
use crate::task::log_throttle::Troubles;
use crate::task::notify::Notify;
use auth::login::Login;
use connection::{Conn, Phase};
use inspect::top::Heavy;
use limits::backpressure::{Cause, Lines, Turn};
use limits::budget::Budget;
use queue::Backlog;
use settings::ServeSettings;

/// Bytes of answers that may wait for a client before its requests are no longer read.
const OUTBOX_HIGH_BYTES: usize = 1 << 20;

/// Requests of one connection that may wait. Beyond `globalOutstandingLimit`, because requests with an xid that is not
/// positive do not count there.
const QUEUE_MAX: usize = 4096;

/// Length of a connection's first frame: a ConnectRequest has 45 bytes, and whoever has not said who he is gets no more
/// memory than he needs for it.
const FIRST_FRAME_MAX: usize = 1024;

/// Bytes of notifications that may wait for a client that does not read. It is disconnected then, and asks with
/// setWatches for what it missed when it comes back.
const NOTIFIED_MAX_BYTES: usize = 8 << 20;

/// Connections that are sent to in one turn: some 1 ms.
const FLUSH_TURN_MAX: usize = 128;

/// What the task that reads a connection does next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Next {
    /// Receive more bytes.
    Receive,
    /// Nothing may be read now: wait for the bell.
    Wait,
    /// Send what is left, then close.
    Finish,
    /// Close.
    Close,
}

struct Slot {
    generation: u32,
    conn: Option<Conn>,
}

/// One serving core.
pub struct Frontend {
    /// Its number.
    core: u16,
    settings: Rc<ServeSettings>,
    tree: Rc<RefCell<Tree>>,
    to_replica: Outlet<ToReplica>,
    shared: Arc<Shared>,
    /// What this server is to clients.
    mode: Mode,
    /// Clients can connect, and this core is the one that tells the log as what they are served.
    is_open: bool,
    /// `globalOutstandingLimit` and the like count for the server: this core's part of them is one of so many.
    serve_cores: usize,
    slots: Vec<Slot>,
    free: Vec<u32>,
    by_session: HashMap<SessionId, ConnId>,
    connections: usize,
    watches: Watches,
    effects: Effects,
    /// Requests of this turn that have to wait.
    kept: Kept,
    /// Connections with answers to send at the end of the turn, or of one soon.
    dirty: Vec<ConnId>,
    /// Connections whose answers a task of their own sends.
    sending: Vec<ConnId>,
    /// What is in the queues of all connections.
    waiting: Rc<Cell<Backlog>>,
    /// Part of `globalOutstandingLimit` that is this core's.
    in_process_max: usize,
    /// Connections that are not read.
    lines: Lines,
    /// What connections hold in memory.
    budget: Budget,
    /// Connections whose first entry is an answer that takes many turns, oldest first.
    long_answers: Vec<ConnId>,
    /// What handshakes cost.
    handshakes: limits::throttle::HandshakeBucket,
    /// Who came and was no client.
    strangers: connection::wrong_protocol::Strangers,
    /// Who shows tickets of Kerberos.
    pub tickets: auth::tickets::Tickets,
    /// Whose certificates and passwords were refused.
    troubles: Troubles,
    /// Rung when `long_answers` gets its first entry.
    pub listing_work: Rc<Notify>,
    /// Rung when a turn ends with connections still in `dirty`.
    pub flush_work: Rc<Notify>,
    /// Rung when the replica has said its last: the server stops.
    pub ended: Rc<Notify>,
    /// Rung when a survey begins, which is not waited for without end.
    pub survey_work: Rc<Notify>,
    /// What it counts and times.
    pub metrics: Metrics,
    /// Requests since the start, for whoever shares the executor.
    pub requests: Rc<Cell<u64>>,
    /// Reads that this turn has answered.
    reads: u64,
    slow: inspect::slow::SlowLog,
    audit: auth::audit::Auditor,
    /// Since when this server is to clients what it is.
    stands_since: Millis,
    surveys: inspect::survey::Surveys,
    /// Who asks most, and for what.
    heavy: Heavy,
    /// The digest after each transaction whose zxid is a multiple of 128, oldest first.
    digests: VecDeque<(Zxid, u64)>,
    /// How often another tree has taken the place of the present one.
    trees: u64,
}

impl Frontend {
    /// A core without connections.
    pub fn new(
        (core, serve_cores): (u16, usize),
        settings: Rc<ServeSettings>,
        tree: Rc<RefCell<Tree>>,
        to_replica: Outlet<ToReplica>,
        shared: Arc<Shared>,
    ) -> Frontend {
        let (settings_mode, stands_since) = (settings.first_mode, settings.started);
        let watches = Watches::new(settings.hash_seed);
        let in_process_max = settings.global_outstanding_limit.div_ceil(serve_cores);
        let budget = Budget::new(settings.connection_memory_bytes, serve_cores);
        let handshakes =
            limits::throttle::HandshakeBucket::new(settings.config.local.connection_throttle.clone(), settings.started);
        Frontend {
            core,
            settings,
            tree,
            to_replica,
            shared,
            mode: settings_mode,
            is_open: false,
            serve_cores,
            slots: Vec::new(),
            free: Vec::new(),
            by_session: HashMap::new(),
            connections: 0,
            watches,
            effects: Effects::default(),
            kept: Kept::default(),
            dirty: Vec::new(),
            sending: Vec::new(),
            waiting: Rc::default(),
            in_process_max,
            lines: Lines::default(),
            budget,
            long_answers: Vec::new(),
            handshakes,
            strangers: connection::wrong_protocol::Strangers::default(),
            tickets: auth::tickets::Tickets::default(),
            troubles: Troubles::of_clients(),
            listing_work: Rc::new(Notify::default()),
            flush_work: Rc::new(Notify::default()),
            ended: Rc::new(Notify::default()),
            survey_work: Rc::new(Notify::default()),
            metrics: Metrics::new(),
            requests: Rc::default(),
            reads: 0,
            slow: inspect::slow::SlowLog::default(),
            audit: auth::audit::Auditor::default(),
            stands_since,
            surveys: inspect::survey::Surveys::default(),
            heavy: Heavy::new(),
            digests: VecDeque::new(),
            trees: 0,
        }
    }

    /// Handles everything that `inbox` holds, as far as the connection may be read now.
    pub fn on_bytes(&mut self, id: ConnId, inbox: &mut ReceiveBuffer, now: Now) -> Next {
        let mut turn = self.leave_line(id);
        let next = self.take_frames(id, inbox, &mut turn, now);
        if next == Next::Wait {
            self.keep_received(id, inbox, turn);
        }
        self.kept.clear();
        self.metrics.time(Latency::StageDecode, now.instant.elapsed());
        next
    }

    fn take_frames(&mut self, id: ConnId, inbox: &mut ReceiveBuffer, turn: &mut Turn, now: Now) -> Next {
        loop {
            let phase = match self.may_read(id, inbox, turn, now) {
                Ok(phase) => phase,
                Err(next) => return next,
            };
            let is_first = phase == Phase::Handshake;
            if is_first && let Some(next) = self.four_letter_word(id, inbox, now) {
                return next;
            }
            let len_max = self.settings.frame_len_max_bytes;
            let frame = match inbox.next_frame(if is_first { len_max.min(FIRST_FRAME_MAX) } else { len_max }) {
                Ok(Some(frame)) => frame,
                Ok(None) => return self.receive_more(id, inbox, *turn, now),
                Err(error) => {
                    self.tell_of_length(id, phase, error, now);
                    return Next::Close;
                }
            };
            self.metrics.count(Counter::BytesReceived, frame.bytes().len() as u64 + 4);
            if let Some(next) = self.dispatch(id, frame, now) {
                return next;
            }
            turn.serve();
        }
    }

    /// How far the connection has come, when its next frame may be handled.
    fn may_read(&mut self, id: ConnId, inbox: &ReceiveBuffer, turn: &mut Turn, now: Now) -> Result<Phase, Next> {
        let Some(conn) = self.conn(id) else { return Err(Next::Close) };
        let phase = conn.phase;
        match phase {
            Phase::Finished => return Err(Next::Finish),
            // Whoever closed it may have found its task waiting for something else than the socket.
            _ if conn.link.is_closed() => return Err(Next::Close),
            Phase::Closing | Phase::Establishing => return Err(Next::Wait),
            _ if matches!(conn.login, Login::Away) => return Err(Next::Wait),
            Phase::Handshake | Phase::Serving => {}
        }
        let has_outstanding = conn.queue.backlog().requests > 0;
        let (weight, received) = (conn.weight, conn.received_bytes);
        let cause = if conn.queue.len() >= QUEUE_MAX || conn.link.pending_bytes() > OUTBOX_HIGH_BYTES {
            Cause::Itself
        } else if (has_outstanding && self.is_over_limit()) || self.is_pipeline_full() {
            Cause::Limit
        } else if weight > 0 && self.is_too_heavy(weight, received) {
            Cause::Memory
        } else if phase == Phase::Serving && self.waits_for_log(inbox, turn) {
            Cause::Log
        } else {
            return Ok(phase);
        };
        Err(self.hold(id, cause, *turn, now))
    }

    /// Whether more is in process than `globalOutstandingLimit` lets this core have.
    fn is_over_limit(&self) -> bool {
        self.waiting.get().requests > self.in_process_max
    }

    /// Whether nothing may be written for now. What is on its way to the log counts too: nobody there knows of it yet.
    fn is_held_up(&self) -> bool {
        self.shared.log_is_behind()
            || self.to_replica.is_full()
            || self.waiting.get().held_bytes > self.settings.log_behind_bytes
    }

    /// The end of a turn: sends answers to clients and messages to the replica.
    pub fn end_turn(&mut self) {
        self.flush_dirty(FLUSH_TURN_MAX);
        self.note_reads();
        self.to_replica.dispatch();
        self.keep_to_budget();
        self.release_held_back();
    }

    fn note_reads(&mut self) {
        let reads = std::mem::take(&mut self.reads);
        if reads > 0 {
            self.metrics.note(Summary::ReadsIssued, reads);
            // In ZooKeeper they pass the same queue as writes, where there is one.
            if matches!(self.mode, Mode::Standalone | Mode::Leader) {
                self.metrics.count(Counter::PrepQueued, reads);
                self.metrics.count(Counter::SyncQueued, reads);
            }
        }
    }

    /// Sends what was answered, one system call a connection, to so many of them at most. When ten thousand watchers are
    /// told at once most have to wait for later turns: what came last goes first, so that the answers of those turns do not
    /// wait behind them. Nobody is overtaken for long: before more is committed everything is sent (see `take`), so that
    /// the notifications of one batch are all that can wait here.
    fn flush_dirty(&mut self, connections_max: usize) {
        self.audit.write();
        if self.dirty.is_empty() {
            return;
        }
        let started = Instant::now();
        for _ in 0..connections_max {
            let Some(id) = self.dirty.pop() else { break };
            self.flush(id);
        }
        if !self.dirty.is_empty() {
            self.flush_work.ring();
        }
        self.metrics.time(Latency::StageFlush, started.elapsed());
    }

    /// Whether there are answers that a turn has left to the next.
    pub fn has_unsent(&self) -> bool {
        !self.dirty.is_empty()
    }

    fn flush(&mut self, id: ConnId) {
        let Some(conn) = self.conn(id) else { return };
        match conn.link.try_flush() {
            Ok(Flushed::All) if conn.weight == 0 => conn.notified_bytes = 0,
            Ok(Flushed::All) => {
                conn.notified_bytes = 0;
                self.weigh(id);
            }
            Ok(Flushed::Underway) => self.weigh(id),
            Ok(Flushed::Remainder) => {
                Rc::clone(&conn.link).flush_rest(Rc::clone(&conn.resume));
                self.sending.push(id);
                self.weigh(id);
            }
            // The task that reads it learns it too, and cleans up.
            Err(_broken) => conn.link.close(),
        }
    }

    fn mark_dirty(&mut self, id: ConnId) {
        // Turns touch few connections several times in a row, so looking at the last one finds most repeats.
        if self.dirty.last() != Some(&id) {
            self.dirty.push(id);
        }
    }

    fn origin(&self, id: ConnId) -> Origin {
        Origin { core: self.core, conn: id }
    }

    /// Names the connection's next request to the replica.
    fn ask(&mut self, id: ConnId) -> Option<Asked> {
        let origin = self.origin(id);
        let conn = self.conn(id)?;
        conn.tickets = conn.tickets.wrapping_add(1);
        Some(Asked { origin, ticket: conn.tickets })
    }

    fn conn(&mut self, id: ConnId) -> Option<&mut Conn> {
        let place = self.slots.get_mut(id.slot as usize)?;
        place.conn.as_mut().filter(|_| place.generation == id.generation)
    }

    /// Every connection, for reports.
    fn all(&self) -> impl Iterator<Item = &Conn> {
        self.slots.iter().filter_map(|place| place.conn.as_ref())
    }

    /// The client's end of a connection, for logs.
    fn peer(&mut self, id: ConnId) -> Option<SocketAddr> {
        self.conn(id).map(|conn| conn.link.peer_addr())
    }
}

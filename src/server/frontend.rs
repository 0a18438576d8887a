//! The serve role: the client connections of one frontend. It parses requests, answers reads, forwards writes to
//! the replica and notifies watchers.
//!
//! A write takes this path:
//!
//! 1. [`connection::tasks`] reads bytes from the socket, and [`Frontend::on_bytes`] splits them into frames.
//! 2. `dispatch.rs` decodes the header, and `write.rs` sends the write to the [replica](crate::replica).
//! 3. `from_replica.rs` receives the committed transaction, and `write.rs` applies it to this frontend's tree.
//! 4. `watching.rs` notifies watchers, and [`reply`] encodes the response.
//!
//! A read goes from `dispatch.rs` to [`read`], and waits in the connection's [`queue`] if an earlier request is unanswered.
//! `order.rs` keeps later writes from overtaking it.
//! The folders [`auth`], [`limits`], [`inspect`], [`resume`] and [`four_letter`] hold what is not on either path.
//!
//! Invariant: a reply is built when its request reaches the head of its connection's queue, from the tree at that time.
//! A transaction's notifications enter an outbox before any reply that reflects it.
//!
//! No method of [`Frontend`] waits. The tasks in [`connection::tasks`] and on the executor do all the awaiting.

pub mod auth;
pub mod connection;
mod dispatch;
pub mod four_letter;
mod from_replica;
pub mod inspect;
pub mod limits;
mod order;
pub mod queue;
pub mod read;
pub mod reply;
pub mod resume;
mod rewatch;
pub mod saturation;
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

use ids::{Millis, SessionId, Zxid};
use metrics::{Counter, Latency, Metrics, Summary};
use net::buffer::{ReceiveBuffer, RequestCopier};
use net::conn::Flushed;
use output::log_throttle::LogThrottle;
use process::shared::Shared;
use runtime::clock::Now;
use runtime::notify::Notify;
use runtime::work::{self, Slice};
use security::login::SaslState;
use status::roles::Mode;
use status::top::RequestSampler;
use tree::effects::Effects;
use tree::tree::Tree;
use tree::watch::Watches;

use crate::mailbox::Outlet;
use crate::mailbox::messages::{ClientConn, ConnId, ReplyTo, ToReplica};
use connection::{Conn, Phase};
use limits::backpressure::{PauseCause, ReadPass, WaitQueues};
use limits::budget::MemoryBudget;
use queue::Backlog;
use resume::ring::ResultRing;
use settings::FrontendSettings;

/// Unsent reply bytes above which a client's requests are no longer read.
const OUTBOX_HIGH_BYTES: usize = 1 << 20;

/// Maximum queued requests per connection. This is needed in addition to `globalOutstandingLimit`, which counts only
/// requests with a positive xid.
const QUEUE_MAX: usize = 4096;

/// Maximum length of a connection's first frame. A ConnectRequest has 45 bytes, and a client without a session should
/// get no more memory than it needs.
const FIRST_FRAME_MAX: usize = 1024;

/// Maximum bytes of unsent notifications for a client that does not read. Beyond this it is disconnected. It recovers
/// missed events with setWatches when it reconnects.
const UNSENT_NOTIFICATIONS_MAX_BYTES: usize = 8 << 20;

/// Maximum bytes of notifications, over all connections, that may still wait for a flush when the next batch of commits
/// is applied. It is below the limit for one client, so that waiting for a flush does not get a client disconnected.
const UNFLUSHED_MAX_BYTES: usize = UNSENT_NOTIFICATIONS_MAX_BYTES / 2;

/// Maximum connections flushed in one turn: about 1 ms of work.
const FLUSH_TURN_MAX: usize = 128;

/// What a connection's reader task does next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReaderAction {
    /// Receive more bytes.
    Receive,
    /// Reading is paused. Wait for the connection's `resume` notification.
    Wait,
    /// A slice of work is used up. Let other tasks run, then continue without receiving.
    Yield,
    /// Send the remaining replies, then close.
    Finish,
    /// Close immediately.
    Close,
}

struct Slot {
    generation: u32,
    conn: Option<Conn>,
}

/// The state of one frontend.
pub struct Frontend {
    /// The frontend's index.
    index: u16,
    settings: Rc<FrontendSettings>,
    tree: Rc<RefCell<Tree>>,
    to_replica: Outlet<ToReplica>,
    shared: Arc<Shared>,
    /// The server's current mode, which determines how clients are served.
    mode: Mode,
    /// The member has no leader, and its clients wait for the next one.
    is_suspended: bool,
    /// The client port is open, and this frontend is the one that logs mode changes.
    is_open: bool,
    /// The number of frontends. Server-wide limits such as `globalOutstandingLimit` are divided among them.
    frontend_count: usize,
    slots: Vec<Slot>,
    free: Vec<u32>,
    by_session: HashMap<SessionId, ConnId>,
    connections: usize,
    watches: Watches,
    effects: Effects,
    /// The outcomes of recent transactions, for sessions that a proxy moves here.
    results: ResultRing,
    /// Copies the requests of this turn that have to wait.
    request_copier: RequestCopier,
    /// Connections with replies to send at the end of this turn or a following one.
    dirty: VecDeque<ConnId>,
    /// The sum of [`Conn::unflushed_bytes`]. The memory budget includes these bytes only after their flush.
    unflushed_bytes: usize,
    /// Connections whose replies are being sent by a separate flush task.
    sending: Vec<ConnId>,
    /// Totals over the queues of all connections.
    waiting: Rc<Cell<Backlog>>,
    /// This frontend's share of `globalOutstandingLimit`.
    in_process_max: usize,
    /// Connections whose reading is paused.
    paused: WaitQueues,
    /// Tracks the memory that connections use.
    budget: MemoryBudget,
    /// Connections whose first queued request has a reply that takes several turns, oldest first.
    long_answers: Vec<ConnId>,
    /// The index in `long_answers` of the reply that continues next.
    long_answer_next: usize,
    /// The rate limit for handshakes.
    handshakes: limits::throttle::HandshakeBucket,
    /// Throttles warnings about peers that use the wrong protocol.
    wrong_protocol_log: connection::wrong_protocol::WrongProtocolLog,
    /// Verifies Kerberos tickets.
    pub kerberos: auth::kerberos::KerberosVerifier,
    /// Throttles warnings about rejected certificates and passwords.
    auth_failure_log: LogThrottle,
    /// Notified when `long_answers` gets its first entry.
    pub listing_work: Rc<Notify>,
    /// Notified when a turn ends with connections still in `dirty`.
    pub flush_work: Rc<Notify>,
    /// Notified after the replica's last message, when the server stops.
    pub ended: Rc<Notify>,
    /// Notified when a status query starts, so that a task can enforce its timeout.
    pub status_work: Rc<Notify>,
    /// This frontend's metrics.
    pub metrics: Metrics,
    /// The number of requests since startup, shared with the other roles on the executor.
    pub requests: Rc<Cell<u64>>,
    /// Reads answered in this turn.
    reads: u64,
    /// While `on_bytes` runs: the number of reads that it has both received and answered. They are timed together.
    immediate_reads: Option<u64>,
    slow: inspect::slow::SlowLog,
    audit: auth::audit::Auditor,
    /// When the server entered its current mode.
    mode_since: Millis,
    status_queries: inspect::status_query::StatusQueries,
    /// Samples requests to find the busiest clients and paths.
    sampler: RequestSampler,
    /// The digest after each transaction whose zxid is a multiple of 128, oldest first.
    digests: VecDeque<(Zxid, u64)>,
    /// How often the tree has been replaced.
    tree_replacements: u64,
    /// This frontend's part of `Shared::digest_difference`.
    digest_difference: u64,
}

impl Frontend {
    /// Creates a frontend with no connections.
    pub fn new(
        (index, frontend_count): (u16, usize),
        settings: Rc<FrontendSettings>,
        tree: Rc<RefCell<Tree>>,
        to_replica: Outlet<ToReplica>,
        shared: Arc<Shared>,
    ) -> Frontend {
        let (settings_mode, stands_since) = (settings.first_mode, settings.started);
        let watches = Watches::new(settings.hash_seed);
        let results = ResultRing::new(settings.result_buffer_bytes, settings_mode == Mode::Standalone);
        let in_process_max = settings.global_outstanding_limit.div_ceil(frontend_count);
        let budget = MemoryBudget::new(settings.connection_memory_bytes, frontend_count);
        let handshakes =
            limits::throttle::HandshakeBucket::new(settings.config.local.connection_throttle.clone(), settings.started);
        Frontend {
            index,
            settings,
            tree,
            to_replica,
            shared,
            mode: settings_mode,
            is_suspended: false,
            is_open: false,
            frontend_count,
            slots: Vec::new(),
            free: Vec::new(),
            by_session: HashMap::new(),
            connections: 0,
            watches,
            effects: Effects::default(),
            results,
            request_copier: RequestCopier::default(),
            dirty: VecDeque::new(),
            unflushed_bytes: 0,
            sending: Vec::new(),
            waiting: Rc::default(),
            in_process_max,
            paused: WaitQueues::default(),
            budget,
            long_answers: Vec::new(),
            long_answer_next: 0,
            handshakes,
            wrong_protocol_log: connection::wrong_protocol::WrongProtocolLog::default(),
            kerberos: auth::kerberos::KerberosVerifier::default(),
            auth_failure_log: LogThrottle::of_clients(),
            listing_work: Rc::new(Notify::default()),
            flush_work: Rc::new(Notify::default()),
            ended: Rc::new(Notify::default()),
            status_work: Rc::new(Notify::default()),
            metrics: Metrics::new(),
            requests: Rc::default(),
            reads: 0,
            immediate_reads: None,
            slow: inspect::slow::SlowLog::default(),
            audit: auth::audit::Auditor::default(),
            mode_since: stands_since,
            status_queries: inspect::status_query::StatusQueries::default(),
            sampler: RequestSampler::default(),
            digests: VecDeque::new(),
            tree_replacements: 0,
            digest_difference: 0,
        }
    }

    /// Returns the tree from which reads are answered.
    pub fn tree(&self) -> &Rc<RefCell<Tree>> {
        &self.tree
    }

    /// Handles all frames in `inbox`, or as many as backpressure and one slice of work allow.
    pub fn on_bytes(&mut self, id: ConnId, inbox: &mut ReceiveBuffer, now: Now) -> ReaderAction {
        let mut turn = self.leave_wait_queue(id);
        self.immediate_reads = Some(0);
        let next = self.take_frames(id, inbox, &mut turn, now);
        if matches!(next, ReaderAction::Wait | ReaderAction::Yield) {
            self.keep_received(id, inbox, turn);
        }
        self.request_copier.clear();
        let took = runtime::since(now.instant);
        self.metrics.time(Latency::StageDecode, took);
        if let Some(reads @ 1..) = self.immediate_reads.take() {
            self.metrics.time_many(Latency::Read, took, reads);
        }
        next
    }

    fn take_frames(&mut self, id: ConnId, inbox: &mut ReceiveBuffer, turn: &mut ReadPass, now: Now) -> ReaderAction {
        let slice = Slice::begin();
        loop {
            if let Some(next) = self.continue_rewatch(id, slice, *turn, now) {
                return next;
            }
            if slice.is_used_up() && !inbox.bytes().is_empty() {
                return ReaderAction::Yield;
            }
            let phase = match self.may_read(id, inbox, turn, now) {
                Ok(phase) => phase,
                Err(next) => return next,
            };
            let is_first = phase == Phase::Handshake;
            if is_first && let Some(next) = self.four_letter_command(id, inbox, now) {
                return next;
            }
            let len_max = self.settings.frame_len_max_bytes;
            let frame = match inbox.next_frame(if is_first { len_max.min(FIRST_FRAME_MAX) } else { len_max }) {
                Ok(Some(frame)) => frame,
                Ok(None) => return self.receive_more(id, inbox, *turn, now),
                Err(error) => {
                    self.log_invalid_length(id, phase, error, now);
                    return ReaderAction::Close;
                }
            };
            self.metrics.count(Counter::BytesReceived, frame.bytes().len() as u64 + 4);
            work::charge(1);
            if let Some(next) = self.dispatch(id, frame, now) {
                return next;
            }
            turn.on_frame_handled();
        }
    }

    /// Returns the connection's phase if its next frame may be handled, or otherwise what its reader must do.
    fn may_read(
        &mut self,
        id: ConnId,
        inbox: &ReceiveBuffer,
        turn: &mut ReadPass,
        now: Now,
    ) -> Result<Phase, ReaderAction> {
        let Some(conn) = self.conn(id) else { return Err(ReaderAction::Close) };
        let phase = conn.phase;
        match phase {
            Phase::Finished => return Err(ReaderAction::Finish),
            // The connection may have been closed while its task was waiting for something other than the socket.
            _ if conn.link.is_closed() => return Err(ReaderAction::Close),
            Phase::Closing | Phase::Establishing => return Err(ReaderAction::Wait),
            _ if matches!(conn.login, SaslState::Verifying) => return Err(ReaderAction::Wait),
            Phase::Handshake | Phase::Serving => {}
        }
        let has_outstanding = conn.queue.backlog().requests > 0;
        let (weight, received) = (conn.weight, conn.received_bytes);
        let has_backlog = conn.queue.len() >= QUEUE_MAX || conn.link.pending_bytes() > OUTBOX_HIGH_BYTES;
        let has_long_read = conn.queue.backlog().long_reads > 0;
        let cause = if has_backlog || conn.awaits_control() || (has_long_read && self.is_write_next(inbox)) {
            PauseCause::OwnBacklog
        } else if self.is_suspended && phase == Phase::Serving {
            PauseCause::Election
        } else if (has_outstanding && self.is_over_limit()) || self.is_pipeline_full() {
            PauseCause::Limit
        } else if weight > 0 && self.is_too_heavy(weight, received) {
            PauseCause::Memory
        } else if phase == Phase::Serving && self.waits_for_log(inbox, turn) {
            PauseCause::Log
        } else {
            return Ok(phase);
        };
        Err(self.pause(id, cause, *turn, now))
    }

    /// Returns whether this frontend exceeds its share of `globalOutstandingLimit`.
    fn is_over_limit(&self) -> bool {
        self.waiting.get().requests > self.in_process_max
    }

    /// Returns whether writes must wait. This includes writes still on their way to the log, which the log does not
    /// know about yet.
    fn are_writes_paused(&self) -> bool {
        self.shared.log_is_behind()
            || self.to_replica.is_full()
            || self.waiting.get().held_bytes > self.settings.log_behind_bytes
    }

    /// Ends a turn: sends replies to clients and messages to the replica.
    pub fn end_turn(&mut self) {
        self.flush_dirty(VecDeque::pop_back);
        self.record_reads();
        self.to_replica.dispatch();
        self.enforce_memory_limit();
        self.resume_paused();
    }

    fn record_reads(&mut self) {
        let reads = std::mem::take(&mut self.reads);
        if reads > 0 {
            self.metrics.record(Summary::ReadsIssued, reads);
            // ZooKeeper counts reads in these write-path queues too, on servers that have them.
            if matches!(self.mode, Mode::Standalone | Mode::Leader) {
                self.metrics.count(Counter::PrepQueued, reads);
                self.metrics.count(Counter::SyncQueued, reads);
            }
        }
    }

    /// Flushes up to [`FLUSH_TURN_MAX`] connections, chosen by `next`, with one system call each.
    ///
    /// When ten thousand watchers are notified at once, most must wait for later turns. The newest connections go
    /// first, so that replies of those later turns do not wait for the backlog. No connection starves: the oldest are
    /// flushed before each batch of commits (see `take`), and notifications list a connection only once.
    fn flush_dirty(&mut self, next: impl Fn(&mut VecDeque<ConnId>) -> Option<ConnId>) {
        self.audit.write();
        if self.dirty.is_empty() {
            return;
        }
        let started = runtime::now();
        for _ in 0..FLUSH_TURN_MAX {
            let Some(id) = next(&mut self.dirty) else { break };
            self.flush(id);
        }
        if !self.dirty.is_empty() {
            self.flush_work.notify();
        }
        self.metrics.time(Latency::StageFlush, runtime::since(started));
    }

    /// Flushes the oldest connections until at most [`UNFLUSHED_MAX_BYTES`] of notifications wait. Otherwise a busy
    /// znode with thousands of persistent watchers would produce notifications faster than they are sent.
    fn flush_excess_notifications(&mut self) {
        while self.unflushed_bytes > UNFLUSHED_MAX_BYTES {
            self.audit.write();
            let id = self.dirty.pop_front().expect("a connection with unflushed notifications is listed");
            self.flush(id);
        }
    }

    /// Returns whether replies are left over for the next turn.
    pub fn has_unsent(&self) -> bool {
        !self.dirty.is_empty()
    }

    fn flush(&mut self, id: ConnId) {
        self.unflushed_bytes -= self.conn(id).map_or(0, |conn| std::mem::take(&mut conn.unflushed_bytes));
        let Some(conn) = self.conn(id) else { return };
        work::charge(1);
        match conn.link.try_flush() {
            Ok(Flushed::All) if conn.weight == 0 => conn.notified_bytes = 0,
            Ok(Flushed::All) => {
                conn.notified_bytes = 0;
                self.update_memory_usage(id);
            }
            Ok(Flushed::Underway) => self.update_memory_usage(id),
            Ok(Flushed::Remainder) => {
                Rc::clone(&conn.link).flush_rest(Rc::clone(&conn.resume));
                self.sending.push(id);
                self.update_memory_usage(id);
            }
            // The reader task will notice too, and clean up.
            Err(_broken) => conn.link.close(),
        }
    }

    fn mark_dirty(&mut self, id: ConnId) {
        // A turn tends to touch the same connection several times in a row, so checking the last entry catches most
        // duplicates.
        if self.dirty.back() != Some(&id) {
            self.dirty.push_back(id);
        }
    }

    fn origin(&self, id: ConnId) -> ClientConn {
        ClientConn { frontend: self.index, conn: id }
    }

    /// Allocates the id of the connection's next request to the replica.
    fn next_request_id(&mut self, id: ConnId) -> Option<ReplyTo> {
        let origin = self.origin(id);
        let conn = self.conn(id)?;
        conn.last_request_id = conn.last_request_id.wrapping_add(1);
        Some(ReplyTo { origin, request_id: conn.last_request_id })
    }

    fn conn(&mut self, id: ConnId) -> Option<&mut Conn> {
        let place = self.slots.get_mut(id.slot as usize)?;
        place.conn.as_mut().filter(|_| place.generation == id.generation)
    }

    /// Iterates over all connections, for reports.
    fn all(&self) -> impl Iterator<Item = &Conn> {
        self.slots.iter().filter_map(|place| place.conn.as_ref())
    }

    /// Returns the client's address, for logs.
    fn peer(&mut self, id: ConnId) -> Option<SocketAddr> {
        self.conn(id).map(|conn| conn.link.peer_addr())
    }
}

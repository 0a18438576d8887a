//! Sends the replies and notifications that a turn has added to the connections' outboxes.
//!
//! Invariant: a connection with unflushed notifications is queued here. An audit line is written before the reply that
//! it describes is sent. Nothing is flushed to a session after the lease has ended.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::{iter, mem};

use metrics::{Latency, Metrics};
use net::conn::{Connection, Flushed};
use runtime::work;

use super::auth::audit::Auditor;
use super::connection::Conn;
use super::connection::budget::MemoryBudget;
use super::connection::table::ConnTable;
use super::context::{Context, Wakeups};
use super::lease::LeaseCheck;
use crate::mailbox::messages::ConnId;

/// Maximum bytes of unsent notifications for one client. Beyond this it is disconnected, even if the memory budget is
/// larger. It recovers missed events with setWatches when it reconnects.
pub(crate) const UNSENT_NOTIFICATIONS_MAX_BYTES: usize = 64 << 20;
/// Maximum bytes of notifications, over all connections, that may still wait for a flush when the next batch of commits
/// is applied.
pub(crate) const UNFLUSHED_MAX_BYTES: usize = 4 << 20;
/// Maximum connections flushed in one turn: about 1 ms of work.
pub(crate) const FLUSH_TURN_MAX: usize = 128;
/// The fewest connections whose replies are sent as a batch. Fewer save too few system calls to pay for its setup.
const SENT_TOGETHER_MIN: usize = 4;

/// The connections that have something to send.
pub(crate) struct Output {
    /// Connections to flush at the end of this turn or a following one.
    dirty: VecDeque<ConnId>,
    /// The connections of the flush in progress. It is empty between flushes, and kept for its capacity.
    chosen: Vec<ConnId>,
    /// The bytes of notifications that wait for a flush, over all connections. The memory budget includes these bytes
    /// only after the flush.
    unflushed_bytes: usize,
    /// The bytes of notifications that the current batch of commits has copied into outboxes.
    copied_bytes: usize,
    /// The watches that the current batch of commits has fired, counting only changes that fire many.
    visits: u64,
    /// Connections whose replies are being sent by a separate task, or take memory in their socket, by slot.
    sending: BTreeMap<u32, ConnId>,
    wakeups: Rc<Wakeups>,
    pub audit: Auditor,
    pub lease: LeaseCheck,
}

impl Output {
    /// Creates the state of a frontend that has nothing to send.
    pub(crate) fn new(context: &Context) -> Output {
        Output {
            dirty: VecDeque::new(),
            chosen: Vec::new(),
            unflushed_bytes: 0,
            copied_bytes: 0,
            visits: 0,
            sending: BTreeMap::new(),
            wakeups: Rc::clone(&context.wakeups),
            audit: Auditor::default(),
            lease: LeaseCheck::new(Arc::clone(&context.shared)),
        }
    }

    /// Returns the connections whose replies are being sent by a separate task or by the kernel.
    pub(crate) fn sending(&self) -> impl Iterator<Item = ConnId> {
        self.sending.values().copied()
    }

    /// Returns whether a connection waits for a flush.
    pub(crate) fn has_unsent(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Queues a connection for a flush, because a reply has entered its outbox.
    #[inline]
    pub(crate) fn on_reply(&mut self, id: ConnId) {
        // A turn tends to touch the same connection several times in a row, so this catches most duplicates.
        if self.dirty.back() != Some(&id) {
            self.dirty.push_back(id);
        }
    }

    /// Resets the counts that limit the notifications of one batch of commits.
    pub(crate) fn begin_batch(&mut self) {
        self.copied_bytes = 0;
        self.visits = 0;
    }

    /// Returns the number of watches that this batch has fired, counting only changes that fire many.
    pub(crate) fn visits(&self) -> u64 {
        self.visits
    }

    /// Counts the watches that a change with many watchers has fired.
    pub(crate) fn count_visits(&mut self, count: u64) {
        self.visits += count;
    }

    /// Counts notifications that were copied instead of shared, and returns their total in this batch.
    pub(crate) fn count_copied(&mut self, len: usize) -> usize {
        self.copied_bytes += len;
        self.copied_bytes
    }

    /// Counts `len` bytes of notifications, and queues their connection for a flush unless earlier ones have done so.
    pub(crate) fn on_notification(&mut self, conn: &mut Conn, len: usize) {
        if conn.notifications().unflushed_bytes() == 0 {
            self.dirty.push_back(conn.id());
        }
        conn.notifications_mut().add_unflushed(len);
        self.unflushed_bytes += len;
    }

    /// Flushes up to [`FLUSH_TURN_MAX`] connections, chosen by `next`, without waiting for any.
    ///
    /// When ten thousand watchers are notified at once, most of their connections must wait for later turns. At the end
    /// of a turn, `next` takes the most recently queued connections, so that new replies do not wait for that backlog.
    /// No connection starves: before each batch of commits, `next` takes the oldest connections, and further
    /// notifications do not queue a waiting connection again.
    pub(crate) fn flush_some(
        &mut self,
        next: impl Fn(&mut VecDeque<ConnId>) -> Option<ConnId>,
        conns: &mut ConnTable,
        budget: &mut MemoryBudget,
        metrics: &mut Metrics,
    ) {
        self.audit.write();
        if !self.has_unsent() {
            return;
        }

        let started = runtime::now();
        let mut chosen = mem::take(&mut self.chosen);
        chosen.extend(iter::from_fn(|| next(&mut self.dirty)).take(FLUSH_TURN_MAX));
        if chosen.len() >= SENT_TOGETHER_MIN && self.lease.may_answer() {
            let connections = chosen.iter().filter_map(|id| conns.peek(*id)?.link().connection());
            Connection::send_together(connections);
        }
        for id in chosen.drain(..) {
            if let Some(conn) = conns.get(id) {
                self.flush(conn, budget);
            }
        }
        self.chosen = chosen;
        metrics.time(Latency::StageFlush, runtime::since(started));
    }

    /// Flushes the oldest connections until at most [`UNFLUSHED_MAX_BYTES`] of notifications wait. Otherwise a busy
    /// znode with thousands of persistent watchers would produce notifications faster than they are sent.
    pub(crate) fn flush_excess(&mut self, conns: &mut ConnTable, budget: &mut MemoryBudget) {
        while self.unflushed_bytes > UNFLUSHED_MAX_BYTES {
            let oldest = self
                .dirty
                .pop_front()
                .expect("a connection with notifications is queued");
            if let Some(conn) = conns.get(oldest) {
                self.flush(conn, budget);
            }
        }
    }

    /// Sends what a connection's socket accepts now, and leaves the rest to a separate task.
    pub(crate) fn flush(&mut self, conn: &mut Conn, budget: &mut MemoryBudget) {
        self.audit.write();
        self.forget(conn);
        work::charge(1);
        if !self.lease.may_answer() {
            self.lease.close(conn);
        }
        let flushed = conn.link().try_flush();
        let has_filled_socket = conn.link().measure_socket_if_due() && conn.link().socket_bytes() > 0;
        if has_filled_socket {
            self.sending.insert(conn.id().slot, conn.id());
        }
        match flushed {
            Ok(Flushed::All) => {
                conn.on_flushed(&self.wakeups);
                // Except for the socket, sending can only lower the usage, so one of zero needs no update.
                if conn.memory().is_zero() && !has_filled_socket {
                    return;
                }
            }
            // Unlike replies, notifications keep coming while the client does not read.
            Ok(Flushed::InProgress) if conn.notifications().unsent_bytes() > 0 => conn.output().seal_newest(),
            Ok(Flushed::InProgress) => {}
            Ok(Flushed::Remainder) => {
                conn.flush_rest(&self.wakeups);
                self.sending.insert(conn.id().slot, conn.id());
            }
            Err(_broken) => {
                // The reader cleans up.
                conn.link().close();
                conn.wake_reader();
                return;
            }
        }
        budget.update(conn);
    }

    /// Stops counting a connection's notifications, because it is flushed or removed.
    pub(crate) fn forget(&mut self, conn: &mut Conn) {
        self.unflushed_bytes -= conn.notifications_mut().take_unflushed();
    }

    /// Accounts for the bytes that separate tasks and the kernel have sent meanwhile.
    pub(crate) fn account_for_sent(&mut self, conns: &mut ConnTable, budget: &mut MemoryBudget) {
        self.sending.retain(|_, id| {
            let Some(conn) = conns.get(*id) else { return false };
            conn.link().measure_socket();
            budget.update(conn);
            let is_sending = conn.link().pending_bytes() > 0;
            if is_sending {
                conn.pace_meter().on_unsent();
            }
            is_sending || conn.link().socket_bytes() > 0
        });
    }

    /// Asserts that the queued connections have exactly the notifications that are counted here.
    pub(crate) fn check(&self, conns: &ConnTable) {
        let queued = conns.iter().filter(|conn| self.dirty.contains(&conn.id()));
        let queued_bytes: usize = queued.map(|conn| conn.notifications().unflushed_bytes()).sum();
        assert_eq!(self.unflushed_bytes, queued_bytes);
    }
}

//! Sends the replies and notifications that a turn has added to the connections' outboxes.
//!
//! Invariant: a connection with unflushed notifications is queued here. An audit line is written before the reply that it
//! describes is sent.

use std::collections::VecDeque;
use std::rc::Rc;

use metrics::{Latency, Metrics};
use net::conn::Flushed;
use runtime::work;

use super::auth::audit::Auditor;
use super::connection::Conn;
use super::connection::budget::MemoryBudget;
use super::connection::table::ConnTable;
use crate::mailbox::messages::ConnId;

/// Maximum bytes of unsent notifications for a client that does not read. Beyond this it is disconnected. It recovers
/// missed events with setWatches when it reconnects.
pub const UNSENT_NOTIFICATIONS_MAX_BYTES: usize = 8 << 20;
/// Maximum bytes of notifications, over all connections, that may still wait for a flush when the next batch of commits
/// is applied. It is below the limit for one client, so that waiting for a flush does not get a client disconnected.
pub const UNFLUSHED_MAX_BYTES: usize = UNSENT_NOTIFICATIONS_MAX_BYTES / 2;
/// Maximum connections flushed in one turn: about 1 ms of work.
pub const FLUSH_TURN_MAX: usize = 128;

/// The connections that have something to send.
#[derive(Default)]
pub struct Output {
    /// Connections to flush at the end of this turn or a following one.
    dirty: VecDeque<ConnId>,
    /// The notifications in their outboxes, in bytes. The memory budget includes them only after their flush.
    unflushed_bytes: usize,
    /// The bytes of notifications that the current batch of commits has copied into outboxes.
    copied_bytes: usize,
    /// The watches that it has fired for changes that have many.
    visits: u64,
    /// Connections whose replies are being sent by a separate task.
    sending: Vec<ConnId>,
    pub audit: Auditor,
}

impl Output {
    pub fn has_unsent(&self) -> bool {
        !self.dirty.is_empty()
    }

    #[inline]
    pub fn on_reply(&mut self, id: ConnId) {
        // A turn tends to touch the same connection several times in a row, so this catches most duplicates.
        if self.dirty.back() != Some(&id) {
            self.dirty.push_back(id);
        }
    }

    pub fn begin_batch(&mut self) {
        self.copied_bytes = 0;
        self.visits = 0;
    }

    pub fn visits(&self) -> u64 {
        self.visits
    }

    pub fn count_visits(&mut self, count: u64) {
        self.visits += count;
    }

    /// Counts notifications that were copied instead of shared, and returns their total in this batch.
    pub fn count_copied(&mut self, len: usize) -> usize {
        self.copied_bytes += len;
        self.copied_bytes
    }

    pub fn on_notification(&mut self, conn: &mut Conn, len: usize) {
        if conn.notifications.unflushed_bytes == 0 {
            self.dirty.push_back(conn.id);
        }
        conn.notifications.unflushed_bytes += len;
        self.unflushed_bytes += len;
    }

    /// Flushes up to [`FLUSH_TURN_MAX`] connections, chosen by `next`, with one system call each.
    ///
    /// When ten thousand watchers are notified at once, most must wait for later turns. The newest connections go
    /// first, so that replies of those later turns do not wait for the backlog. No connection starves: the oldest are
    /// flushed before each batch of commits, and notifications list a connection only once.
    pub fn flush_some(
        &mut self,
        next: impl Fn(&mut VecDeque<ConnId>) -> Option<ConnId>,
        conns: &mut ConnTable,
        budget: &mut MemoryBudget,
        metrics: &mut Metrics,
    ) {
        self.audit.write();
        let Some(started) = self.has_unsent().then(runtime::now) else {
            return;
        };
        for _ in 0..self.dirty.len().min(FLUSH_TURN_MAX) {
            if let Some(conn) = next(&mut self.dirty).and_then(|id| conns.get(id)) {
                self.flush(conn, budget);
            }
        }
        metrics.time(Latency::StageFlush, runtime::since(started));
    }

    /// Flushes the oldest connections until at most [`UNFLUSHED_MAX_BYTES`] of notifications wait. Otherwise a busy
    /// znode with thousands of persistent watchers would produce notifications faster than they are sent.
    pub fn flush_excess(&mut self, conns: &mut ConnTable, budget: &mut MemoryBudget) {
        while self.unflushed_bytes > UNFLUSHED_MAX_BYTES {
            if let Some(conn) = conns.get(
                self.dirty
                    .pop_front()
                    .expect("a connection with notifications is queued"),
            ) {
                self.flush(conn, budget);
            }
        }
    }

    pub fn flush(&mut self, conn: &mut Conn, budget: &mut MemoryBudget) {
        self.audit.write();
        self.forget(conn);
        work::charge(1);
        match conn.link.try_flush() {
            Ok(Flushed::All) => {
                conn.notifications.unsent_bytes = 0;
                if conn.memory.is_zero() {
                    return;
                }
            }
            Ok(Flushed::Underway) => {}
            Ok(Flushed::Remainder) => {
                Rc::clone(&conn.link).flush_rest(Rc::clone(&conn.reader));
                self.sending.push(conn.id);
            }
            // The reader task will notice too, and clean up.
            Err(_broken) => return conn.link.close(),
        }
        budget.update(conn);
    }

    /// Stops counting a connection's notifications, because it is flushed or removed.
    pub fn forget(&mut self, conn: &mut Conn) {
        self.unflushed_bytes -= std::mem::take(&mut conn.notifications.unflushed_bytes);
    }

    /// Accounts for the bytes that separate tasks have sent meanwhile.
    pub fn account_for_sent(&mut self, conns: &mut ConnTable, budget: &mut MemoryBudget) {
        self.sending.retain(|id| {
            let Some(conn) = conns.get(*id) else { return false };
            budget.update(conn);
            conn.link.pending_bytes() > 0
        });
    }

    pub fn check(&self, conns: &ConnTable) {
        let queued = conns.iter().filter(|conn| self.dirty.contains(&conn.id));
        assert_eq!(
            self.unflushed_bytes,
            queued.map(|conn| conn.notifications.unflushed_bytes).sum::<usize>()
        );
    }
}

//! Divides the reads that have waited behind writes among turns.
//!
//! One batch of commits can unblock thousands of queued reads, each with a reply of many kilobytes. A turn answers one
//! slice of those reads, and *defers* the rest to later turns. The exception is a connection whose next write commits:
//! its deferred reads are then *overdue*, and are all answered before that write is applied.
//!
//! Invariant: a connection whose oldest request is a read that waits for nothing else is listed here.

use std::collections::VecDeque;

use runtime::work;

use crate::frontend::connection::Conn;
use crate::frontend::context::Context;
use crate::mailbox::messages::ConnId;

/// An overdue reply up to this length does not count towards the turn's memory limit, and never closes its connection.
/// The long replies of other clients therefore cannot make an ordinary read fail.
const ORDINARY_REPLY_BYTES: usize = 16 << 10;

/// The connections with deferred reads, and what this turn has spent on queued reads.
#[derive(Default)]
pub struct DeferredReads {
    /// The connections that continue in the next turns, oldest first.
    ready: VecDeque<ConnId>,
    /// The connections that have many unsent replies while memory is short.
    waiting: Vec<ConnId>,
    /// The units of work that this turn has spent on queued reads.
    spent_units: u64,
    /// The total length of this turn's overdue replies that were longer than [`ORDINARY_REPLY_BYTES`].
    overdue_bytes: usize,
}

impl DeferredReads {
    /// Returns whether a connection waits only for a later turn.
    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Returns the connection whose reads are next, unless this turn has answered enough.
    pub fn pop(&mut self) -> Option<ConnId> {
        self.ready.pop_front_if(|_| !work::fills_slice(self.spent_units))
    }

    /// Moves the connections that have waited for memory to the queue for the next turns.
    pub fn retry_waiting(&mut self, context: &Context) {
        if !self.waiting.is_empty() {
            self.ready.extend(self.waiting.drain(..));
            context.wakeups.long_reply.notify();
        }
    }

    /// Gives the next turn a full budget.
    #[inline]
    pub fn end_turn(&mut self) {
        self.spent_units = 0;
        self.overdue_bytes = 0;
    }

    /// Returns whether this turn has answered a slice of queued reads.
    #[inline]
    pub(super) fn is_spent(&self) -> bool {
        work::fills_slice(self.spent_units)
    }

    /// Counts the work of a queued read towards this turn's slice.
    #[inline]
    pub(super) fn spend(&mut self, units: u64) {
        self.spent_units += units;
    }

    /// Counts an overdue reply of `len` bytes. Returns true if the reply is longer than an ordinary one, and all such
    /// replies of this turn together exceed `limit_bytes`.
    pub(super) fn add_overdue(&mut self, len: usize, limit_bytes: usize) -> bool {
        if len <= ORDINARY_REPLY_BYTES {
            return false;
        }
        self.overdue_bytes += len;
        self.overdue_bytes > limit_bytes
    }

    /// Leaves a connection's reads until [`retry_waiting`](DeferredReads::retry_waiting), unless it is listed already.
    #[cold]
    pub(super) fn wait_for_memory(&mut self, conn: &mut Conn) {
        let is_newly_deferred = conn.pipeline_mut().defer_reads();
        if is_newly_deferred {
            self.waiting.push(conn.id());
        }
    }

    /// Leaves a connection's reads for a later turn, unless it is listed already.
    #[cold]
    pub(super) fn wait_for_next_turn(&mut self, conn: &mut Conn, context: &Context) {
        let is_newly_deferred = conn.pipeline_mut().defer_reads();
        if is_newly_deferred {
            self.ready.push_back(conn.id());
            context.wakeups.long_reply.notify();
        }
    }
}

//! Decides which connection may build its next reply.
//!
//! A reply waits for one of three things: for its client to read the earlier ones, for memory, or for a later turn once
//! this turn has done a slice of such work. The last two are queues in the order of arrival.
//!
//! A client that has read everything waits for memory only if the limit is far exceeded, or if it is slow and writes
//! replace the values that such clients are reading.
//!
//! The memory that is short may be held by replies that need more to complete. One connection at a time therefore has
//! the *overdraft*: it builds its next reply regardless, and passes the overdraft on when that reply is sent. The
//! queue does not wait long for a slow client to read it, unless the limit is far exceeded. There is no overdraft while
//! sockets hold much, because their memory is freed without further replies.
//!
//! Invariant: between turns, a connection has a [`ReplyWait`] if it has an unbuilt reply, or a read that no request
//! precedes. It is in the queue for that wait exactly once.

use std::collections::VecDeque;

use probe::Probe;
use runtime::clock::Now;
use runtime::work;

use crate::frontend::connection::Conn;
use crate::frontend::connection::budget::MemoryBudget;
use crate::frontend::connection::pace::Pace;
use crate::frontend::connection::table::ConnTable;
use crate::frontend::connection::unbuilt::ReplyWait;
use crate::frontend::context::Context;
use crate::mailbox::messages::ConnId;

/// The connections whose replies wait, and what this turn has spent on replies that have waited.
#[derive(Default)]
pub(crate) struct ReplySchedule {
    for_turn: VecDeque<ConnId>,
    for_memory: VecDeque<ConnId>,
    /// The connection that has just left the queue for memory, and so does not have to queue for its next reply.
    admitted: Option<ConnId>,
    overdraft: Option<ConnId>,
    spent_units: u64,
}

impl ReplySchedule {
    /// Returns whether a connection waits only for its turn.
    #[inline]
    pub(crate) fn has_due(&self, budget: &MemoryBudget) -> bool {
        !self.for_turn.is_empty() || self.may_admit(budget)
    }

    /// Returns the connection that continues next, unless this turn has done enough.
    pub(crate) fn pop(&mut self, budget: &MemoryBudget) -> Option<ConnId> {
        let follows_admission = self.admitted.take().is_some();
        if self.is_spent() {
            return None;
        }
        // The queues alternate, so that neither starves the other.
        if !self.may_admit(budget) || (follows_admission && !self.for_turn.is_empty()) {
            return self.for_turn.pop_front();
        }
        self.admitted = self.for_memory.pop_front();
        if !has_room_for_queue(budget) {
            Probe::ReplyOverdrawsBudget.reach();
            self.overdraft = self.admitted;
        }
        self.admitted
    }

    /// Continues a connection whose outbox has become empty, if it has waited for that.
    pub(crate) fn on_drained(&mut self, conn: &mut Conn) {
        if conn.reply_wait() == Some(ReplyWait::Client) {
            self.overdraft.take_if(|id| *id == conn.id());
            conn.end_reply_wait();
            self.wait(conn, ReplyWait::Turn);
        }
    }

    /// Gives the next turn a full slice, and takes back the overdraft if its reply is sent.
    #[inline]
    pub(crate) fn end_turn(&mut self, conns: &ConnTable) {
        self.spent_units = 0;
        let is_replying = |conn: &Conn| conn.reply_wait().is_some() || conn.link().pending_bytes() > 0;
        self.overdraft.take_if(|id| !conns.peek(*id).is_some_and(is_replying));
    }

    /// Takes back the overdraft from a client that is still reading its reply, if the budget can bear another.
    pub(crate) fn pass_overdraft(&mut self, conns: &ConnTable, budget: &MemoryBudget) {
        let is_sending = |conn: &Conn| conn.link().pending_bytes() > 0;
        if budget.may_overdraw_again() {
            self.overdraft.take_if(|id| conns.peek(*id).is_some_and(is_sending));
        }
    }

    /// Keeps the sessions that wait for memory alive. A client may send no further ping while one is unanswered.
    pub(crate) fn touch_waiting(&self, conns: &mut ConnTable, context: &Context, now: Now) {
        for id in &self.for_memory {
            if let Some(conn) = conns.get(*id) {
                conn.touch_if_connected(context, now);
            }
        }
    }

    /// Asserts the invariant.
    pub(crate) fn check(&self, conns: &ConnTable) {
        for conn in conns.iter().filter(|conn| !conn.link().is_closed()) {
            let has_work = conn.unbuilt().is_some() || conn.pipeline().next_read().is_some();
            assert!(!has_work || conn.reply_wait().is_some(), "a reply waits for nothing");
            for (queue, wait) in [(&self.for_turn, ReplyWait::Turn), (&self.for_memory, ReplyWait::Memory)] {
                let places = queue.iter().filter(|id| **id == conn.id()).count();
                assert_eq!(places, usize::from(conn.reply_wait() == Some(wait)));
            }
        }
    }

    /// Returns whether any connection may use memory for a reply of any length.
    #[inline]
    pub(super) fn has_room(&self, budget: &MemoryBudget) -> bool {
        budget.has_room_for_replies() && self.for_memory.is_empty()
    }

    /// Returns whether this connection may.
    #[inline]
    pub(super) fn has_room_for(&self, conn: &Conn, budget: &MemoryBudget) -> bool {
        let may_exceed = || self.has_overdraft(conn) || budget.may_exceed_for(conn.pace());
        self.has_room(budget)
            || (self.admitted == Some(conn.id()) && budget.has_room_for_replies())
            || (conn.link().pending_bytes() == 0 && may_exceed())
    }

    /// Returns whether this turn has done a slice of work.
    #[inline]
    pub(super) fn is_spent(&self) -> bool {
        work::fills_slice(self.spent_units)
    }

    /// Counts work towards this turn's slice.
    #[inline]
    pub(super) fn spend(&mut self, units: u64) {
        self.spent_units += units;
    }

    /// Makes a connection wait, unless it already does.
    #[cold]
    pub(super) fn wait(&mut self, conn: &mut Conn, wait: ReplyWait) {
        if let Some(earlier) = conn.reply_wait() {
            return conn.begin_reply_wait(earlier);
        }
        // With output in the outbox, the overdraft is used up. Only `on_drained` may continue its connection.
        let has_overdrawn = self.has_overdraft(conn) && conn.link().pending_bytes() > 0;
        let wait = if has_overdrawn { ReplyWait::Client } else { wait };
        conn.begin_reply_wait(wait);
        match wait {
            ReplyWait::Turn => self.for_turn.push_back(conn.id()),
            ReplyWait::Memory => self.for_memory.push_back(conn.id()),
            ReplyWait::Client => {}
        }
    }

    fn has_overdraft(&self, conn: &Conn) -> bool {
        self.overdraft == Some(conn.id())
    }

    #[inline]
    fn may_admit(&self, budget: &MemoryBudget) -> bool {
        let may_overdraw = || self.overdraft.is_none() && budget.has_room_in_sockets();
        !self.for_memory.is_empty() && (has_room_for_queue(budget) || may_overdraw())
    }
}

/// Returns whether any connection in the queue for memory could continue without the overdraft.
fn has_room_for_queue(budget: &MemoryBudget) -> bool {
    budget.has_room_for_replies() || budget.may_exceed_for(Pace::Slow)
}

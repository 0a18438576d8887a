//! Lines: connections that are not read for now, although they have sent something, in the order in which they came.
//!
//! Flow       a frame that must wait -> `hold` -> (the end of a turn finds the way free) -> the bell of whoever has waited
//!            longest -> it leaves its line and looks again -> the end of its turn rings for the next.
//! Invariant  nobody overtakes in a line: who comes while others wait goes behind them, and who wakes in vain keeps its place.
//!            Only sleeping connections stand in one. A session does not expire because its connection does.
//! Bound      one place a connection.

use std::collections::BTreeMap;

use ids::SessionId;
use net::buffer::ReceiveBuffer;
use proto::opcode::OpCode;

use crate::mailbox::messages::ConnId;
use crate::metrics::Counter;
use crate::serve::{Frontend, Next};
use crate::task::clock::Now;

/// What a connection waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// Its own doing: for its requests to be answered, or its answers to be taken. That wakes it.
    Itself,
    /// Fewer requests in process: `globalOutstandingLimit` and relatives.
    Limit,
    /// The log, or the way there. Only what is written waits for it.
    Log,
    /// Memory: `ringkeeper.connectionMemoryMb`.
    Memory,
}

/// A place in a line. The least has waited longest.
pub type Place = u64;

/// All lines of a core.
#[derive(Debug, Default)]
pub struct Lines {
    of: [BTreeMap<Place, ConnId>; 4],
    last: Place,
}

impl Lines {
    fn first(&self, cause: Cause) -> Option<(Place, ConnId)> {
        self.of[cause as usize].first_key_value().map(|(place, id)| (*place, *id))
    }

    /// Connections that are not read.
    pub fn count(&self) -> usize {
        self.of.iter().map(BTreeMap::len).sum()
    }
}

/// A connection's stay in `on_bytes`: what it has of a place, and whether it has had its turn.
#[derive(Clone, Copy, Debug, Default)]
pub struct Turn {
    /// The place that it woke up in.
    pub place: Option<Place>,
    /// A frame was handled.
    pub is_served: bool,
    /// It was its turn to write: the rest of what it has sent may follow.
    pub may_write: bool,
    /// The way to the log was free for it. It writes once although others may have been faster: they always would.
    pub is_called: bool,
}

impl Turn {
    /// A frame was handled: what it waited for has come, and another wait begins at the end of a line.
    pub fn serve(&mut self) {
        (self.place, self.is_served) = (None, true);
    }
}

impl Frontend {
    /// Takes a connection that goes on out of its line.
    pub(crate) fn leave_line(&mut self, id: ConnId) -> Turn {
        let Some(conn) = self.conn(id) else { return Turn::default() };
        let place = conn.place.take();
        let is_called = std::mem::take(&mut conn.is_called);
        if let Some((cause, place)) = place {
            self.lines.of[cause as usize].remove(&place);
        }
        Turn { place: place.map(|(_, place)| place), is_called, ..Turn::default() }
    }

    /// Has a connection wait for `cause`. Its task is woken when the way may be free.
    pub(crate) fn hold(&mut self, id: ConnId, cause: Cause, turn: Turn, now: Now) -> Next {
        let place = turn.place.unwrap_or_else(|| {
            self.lines.last += 1;
            self.lines.last
        });
        self.lines.of[cause as usize].insert(place, id);
        if cause != Cause::Itself {
            self.metrics.count(Counter::ThrottleWait, 1);
        }
        if let Some(conn) = self.conn(id) {
            conn.place = Some((cause, place));
            if cause != Cause::Itself {
                conn.held_since.get_or_insert(now.instant);
            }
        }
        Next::Wait
    }

    /// Whether somebody else's turn comes before this connection's.
    pub(crate) fn has_to_queue(&self, cause: Cause, turn: Turn) -> bool {
        let first = self.lines.first(cause).map(|(place, _)| place);
        first.is_some_and(|first| turn.place.is_none_or(|place| first < place))
    }

    /// Whether the next frame has to wait for the log. Who only reads is not held up by who writes.
    pub(crate) fn waits_for_log(&self, inbox: &ReceiveBuffer, turn: &mut Turn) -> bool {
        let is_held_up = self.is_held_up();
        if !is_held_up && self.lines.of[Cause::Log as usize].is_empty() {
            return false;
        }
        let next = inbox.upcoming(self.settings.frame_len_max_bytes).next();
        let op = next.and_then(|frame| frame.get(4..8)?.try_into().ok()).map(i32::from_be_bytes);
        match op.and_then(OpCode::from_wire) {
            Some(op) if op.is_write() => {
                turn.may_write |= !self.has_to_queue(Cause::Log, *turn);
                let is_called = std::mem::take(&mut turn.is_called);
                !is_called && (is_held_up || !turn.may_write)
            }
            Some(OpCode::Sync) => self.to_replica.is_full(),
            _ => false,
        }
    }

    /// Wakes whoever may go on. In the lines for log and memory that is one: the end of its turn wakes the next.
    pub(crate) fn release_held_back(&mut self) {
        if self.lines.count() == 0 {
            return;
        }
        if !self.is_over_limit() && !self.is_pipeline_full() {
            for id in std::mem::take(&mut self.lines.of[Cause::Limit as usize]).into_values() {
                if let Some(conn) = self.conn(id) {
                    conn.resume.ring();
                }
            }
        }
        if !self.is_held_up() {
            self.wake_first(Cause::Log);
        }
        if !self.is_memory_short() {
            self.wake_first(Cause::Memory);
        }
    }

    fn wake_first(&mut self, cause: Cause) {
        if let Some((_, id)) = self.lines.first(cause)
            && let Some(conn) = self.conn(id)
        {
            conn.is_called = cause == Cause::Log;
            conn.resume.ring();
        }
    }

    /// Speaks for the sessions whose pings we do not read. Of those that wait for themselves only whose client takes its
    /// answers: one that takes nothing may be dead.
    pub(crate) fn touch_held_back(&mut self, now: Now) {
        let held: Vec<(usize, ConnId)> = (self.lines.of.iter().enumerate())
            .flat_map(|(cause, line)| line.values().map(move |id| (cause, *id)))
            .collect();
        for (cause, id) in held {
            let Some(conn) = self.conn(id).filter(|conn| conn.session != SessionId::NONE) else { continue };
            let unread = conn.link.pending_bytes();
            let before = std::mem::replace(&mut conn.unread_bytes, unread);
            let takes = unread == 0 || unread < before;
            if takes || cause != Cause::Itself as usize {
                self.touch(id, now);
            }
        }
    }
}

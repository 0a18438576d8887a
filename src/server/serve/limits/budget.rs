//! Budget: the memory that connections hold, all together: what they have sent, requests that wait, answers and notifications
//! that are not taken.
//!
//! Flow       a connection comes to hold more or less -> `weigh` -> this core's sum -> in steps, everybody's (`Shared`).
//!            Memory is short from [`SHORT_PARTS`] of the limit on: who holds more than a little is not read. At the limit who
//!            holds most is let go.
//! Invariant  what is begun can end: a frame counts in full before it is received, and is then received to its end.
//!            A client that holds little never notices.
//! Absent     an exact sum: cores tell each other of steps, and a value that many are sent counts for each until it matters.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use net::buffer::{BLOCK_BYTES, ReceiveBuffer};

use super::backpressure::{Cause, Turn};
use crate::mailbox::messages::ConnId;
use crate::metrics::Counter;
use crate::serve::connection::{Conn, Progress};
use crate::serve::queue::Wait;
use crate::serve::{Frontend, Next};
use crate::task::clock::Now;

/// What a connection may always hold: requests and answers of ordinary size.
const LIGHT_BYTES: usize = 4 * BLOCK_BYTES;

/// Memory is short when so many of [`PARTS`] of the limit are held.
const SHORT_PARTS: usize = 6;
const PARTS: usize = 8;

/// A core tells the others when its sum has changed by its part of the limit over this.
const STEPS: usize = 64;

/// How long a client may stand still with much in our memory while that is short.
const STANDSTILL_MAX: Duration = Duration::from_secs(2);

/// Between two looks at connections that are not read, or stand still.
pub const LOOK_PAUSE: Duration = Duration::from_millis(100);

/// Memory that was held and is free again is given back to the system from this much on, when it has not been wanted for
/// so long. The allocator does that by itself only while it is busy.
const GIVE_BACK_BYTES: usize = 16 << 20;
const CALM: Duration = Duration::from_secs(3);

/// This core's part.
#[derive(Debug)]
pub struct Budget {
    limit_bytes: usize,
    /// Of this core's connections.
    held_bytes: usize,
    /// What the others know of it.
    told_bytes: usize,
    /// The most that was held since memory was last given back.
    most_bytes: usize,
    /// Since when much less is held.
    calm_since: Option<Instant>,
    /// If all hold no more than this, the limit is kept.
    part_bytes: usize,
}

impl Budget {
    /// Nothing held yet, of what `serve_cores` share.
    pub fn new(limit_bytes: usize, serve_cores: usize) -> Budget {
        let part_bytes = limit_bytes / serve_cores;
        Budget { limit_bytes, held_bytes: 0, told_bytes: 0, most_bytes: 0, calm_since: None, part_bytes }
    }
}

impl Conn {
    /// Bytes that it holds. What a closed one holds goes with it, within turns.
    fn weight(&self) -> usize {
        if self.link.is_closed() {
            return 0;
        }
        let listed = match self.queue.front().map(|entry| &entry.wait) {
            Some(Wait::Listing(listing)) => listing.held_bytes() + self.notified_bytes,
            Some(Wait::MultiRead(pending)) => pending.held_bytes(),
            _ => 0,
        };
        self.received_bytes + self.queue.backlog().held_bytes + self.link.outbox().held_bytes() + listed
    }

    fn progress(&self) -> Progress {
        Progress { arrived_bytes: self.arrived_bytes, unread_bytes: self.link.pending_bytes() }
    }
}

impl Frontend {
    /// Counts what a connection holds now.
    pub(crate) fn weigh(&mut self, id: ConnId) {
        let Some(conn) = self.conn(id) else { return };
        let weight = conn.weight();
        let before = std::mem::replace(&mut conn.weight, weight);
        self.change_held(before, weight);
    }

    /// A connection that held `before` holds `after`.
    pub(crate) fn change_held(&mut self, before: usize, after: usize) {
        let budget = &mut self.budget;
        budget.held_bytes = budget.held_bytes - before + after;
        budget.most_bytes = budget.most_bytes.max(budget.held_bytes);
        if budget.held_bytes.abs_diff(budget.told_bytes) >= budget.part_bytes / STEPS {
            self.shared.change_held(budget.told_bytes, budget.held_bytes);
            budget.told_bytes = budget.held_bytes;
        }
    }

    /// Whether much less is held than before, and has been for a while: then what is free may go back to the system.
    pub fn has_memory_to_give_back(&mut self, now: Now) -> bool {
        let budget = &mut self.budget;
        if budget.held_bytes + GIVE_BACK_BYTES > budget.most_bytes {
            budget.calm_since = None;
            return false;
        }
        let since = *budget.calm_since.get_or_insert(now.instant);
        let is_calm = now.instant.saturating_duration_since(since) >= CALM;
        if is_calm {
            budget.most_bytes = budget.held_bytes;
        }
        is_calm
    }

    /// What all connections of the server hold, as far as it is known here.
    fn held_by_all(&self) -> usize {
        (self.shared.held_bytes() + self.budget.held_bytes).saturating_sub(self.budget.told_bytes)
    }

    /// Bytes that connections of this core hold.
    pub(crate) fn held_here(&self) -> usize {
        self.budget.held_bytes
    }

    /// Bytes that one answer may have at most, where it can be refused.
    pub(crate) fn answer_max_bytes(&self) -> usize {
        self.budget.limit_bytes / PARTS
    }

    /// Whether who holds much must not come to hold more.
    pub(crate) fn is_memory_short(&self) -> bool {
        self.held_by_all() > self.budget.limit_bytes / PARTS * SHORT_PARTS
    }

    /// Whether a connection holds so much that it is not read now. A frame on its way does not count: it has to end.
    pub(crate) fn is_too_heavy(&self, weight: usize, received: usize) -> bool {
        weight - received.min(weight) > LIGHT_BYTES && self.is_memory_short()
    }

    /// Everything that was received is handled, but for a frame that is cut: goes on receiving, when there is memory for it.
    pub(crate) fn receive_more(&mut self, id: ConnId, inbox: &ReceiveBuffer, turn: Turn, now: Now) -> Next {
        let (claimed, arrived) = (inbox.claimed_bytes(), inbox.bytes().len());
        let Some(conn) = self.conn(id) else { return Next::Close };
        conn.held_since = None;
        if claimed | conn.received_bytes | conn.weight | conn.queue.backlog().held_bytes == 0 {
            return Next::Receive;
        }
        let is_admitted = !turn.is_served && claimed <= conn.received_bytes;
        (conn.received_bytes, conn.arrived_bytes) = (arrived, arrived);
        let is_large = claimed > BLOCK_BYTES && !is_admitted;
        if is_large && (self.is_memory_short() || self.has_to_queue(Cause::Memory, turn)) {
            self.weigh(id);
            return self.hold(id, Cause::Memory, turn, now);
        }
        if let Some(conn) = self.conn(id) {
            conn.received_bytes = claimed;
        }
        self.weigh(id);
        Next::Receive
    }

    /// A connection is not read on: what it has sent stays where it is.
    pub(crate) fn keep_received(&mut self, id: ConnId, inbox: &ReceiveBuffer, turn: Turn) {
        let arrived = inbox.bytes().len();
        let Some(conn) = self.conn(id) else { return };
        conn.received_bytes = if turn.is_served { arrived } else { conn.received_bytes.max(arrived) };
        self.weigh(id);
    }

    /// The end of a turn: nobody's load may become everybody's outage.
    pub(crate) fn keep_to_budget(&mut self) {
        if self.budget.held_bytes > self.budget.part_bytes && self.held_by_all() > self.budget.limit_bytes {
            self.let_heaviest_go();
        }
    }

    /// Lets go who holds most, until memory is only short. Looks closely first: a value that a thousand are being sent is one.
    fn let_heaviest_go(&mut self) {
        let mut seen = HashSet::new();
        let mut weights = Vec::new();
        for conn in self.slots.iter_mut().filter_map(|place| place.conn.as_mut()) {
            let values = conn.link.outbox().shared_values().collect::<Vec<_>>();
            let shared: usize = values.into_iter().filter(|(end, _)| !seen.insert(*end)).map(|(_, len)| len).sum();
            weights.push((conn.weight().saturating_sub(shared), conn.id));
        }
        for &(weight, id) in &weights {
            let before = self.conn(id).map(|conn| std::mem::replace(&mut conn.weight, weight));
            self.change_held(before.unwrap_or(weight), weight);
        }
        weights.sort_unstable_by_key(|(weight, _)| std::cmp::Reverse(*weight));
        for (_, id) in weights {
            if self.held_by_all() <= self.budget.limit_bytes / PARTS * SHORT_PARTS {
                return;
            }
            self.let_go(id, "it holds more than any other");
        }
    }

    fn let_go(&mut self, id: ConnId, why: &'static str) {
        let limit_mib = self.budget.limit_bytes >> 20;
        let Some(conn) = self.conn(id) else { return };
        tracing::warn!(
            peer = %conn.link.peer_addr(), session = %conn.session, bytes = conn.weight, limit_mib,
            "closing a connection for its memory: {why}, and ringkeeper.connectionMemoryMb is nearly used up; its client can come back"
        );
        conn.link.abandon();
        self.close(id);
        self.weigh(id);
        self.metrics.count(Counter::ConnectionsLetGo, 1);
    }

    /// Looks after those who are not read, and lets go who stands still with much in memory while that is short.
    pub fn look_after(&mut self, now: Now) {
        self.touch_held_back(now);
        // What tasks have sent meanwhile is not counted off yet.
        for id in std::mem::take(&mut self.sending) {
            self.weigh(id);
            if self.conn(id).is_some_and(|conn| conn.link.pending_bytes() > 0) {
                self.sending.push(id);
            }
        }
        if !self.is_memory_short() {
            return;
        }
        let mut still = Vec::new();
        for conn in self.slots.iter_mut().filter_map(|place| place.conn.as_mut()) {
            let progress = conn.progress();
            let waits_for_us = matches!(conn.place, Some((Cause::Limit | Cause::Log | Cause::Memory, _)));
            let is_heavy = progress.unread_bytes > LIGHT_BYTES || (conn.received_bytes > BLOCK_BYTES && !waits_for_us);
            match conn.standstill {
                Some((since, seen)) if is_heavy && seen == progress => {
                    if now.instant.saturating_duration_since(since) >= STANDSTILL_MAX {
                        still.push(conn.id);
                    }
                }
                _ => conn.standstill = is_heavy.then_some((now.instant, progress)),
            }
        }
        for id in still {
            self.let_go(id, "it neither sends nor takes what it has begun");
        }
    }
}

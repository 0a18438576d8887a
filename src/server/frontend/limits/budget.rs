//! The memory budget of all connections: received bytes, queued requests, and unsent replies and notifications.
//!
//! `update_memory_usage` updates this frontend's total whenever a connection's usage changes. The total is published to
//! `Shared` in steps. Above [`PRESSURE_PARTS`] eighths of the limit, memory is short, and connections that use more
//! than a little are not read. At the limit, the connections that use the most are closed.
//!
//! Invariant: a frame that was admitted can always complete. It is charged in full before it is received, and then
//! received to its end. A client that uses little memory is never affected.
//!
//! The total is approximate. Cores publish it only in steps, and a value sent to many clients is charged to each until
//! the limit is reached.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use metrics::Counter;
use net::buffer::{BLOCK_BYTES, ReceiveBuffer};
use runtime::clock::Now;

use super::backpressure::{PauseCause, ReadPass};
use crate::frontend::connection::{Conn, Phase, Progress};
use crate::frontend::queue::Wait;
use crate::frontend::{Frontend, ReaderAction};
use crate::mailbox::messages::ConnId;

/// The memory that a connection may always use: enough for requests and replies of ordinary size.
const LIGHT_BYTES: usize = 4 * BLOCK_BYTES;

/// Memory is short when usage exceeds this many of the limit's [`PARTS`].
const PRESSURE_PARTS: usize = 6;
const PARTS: usize = 8;

/// A frontend publishes its total when it has changed by 1/N of the frontend's share of the limit.
const PUBLISH_STEPS: usize = 64;

/// How long a client that uses much memory may make no progress while memory is short.
const STALL_MAX: Duration = Duration::from_secs(2);

/// Interval between checks of paused and stalled connections.
pub const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Freed memory is returned to the OS once at least this much has been unused for `RELEASE_DELAY`. The allocator does
/// so by itself only while it is busy.
const RELEASE_MIN_BYTES: usize = 16 << 20;
const RELEASE_DELAY: Duration = Duration::from_secs(3);

/// This frontend's view of the memory budget.
#[derive(Debug)]
pub struct MemoryBudget {
    limit_bytes: usize,
    /// The memory used by this frontend's connections.
    held_bytes: usize,
    /// The value of `held_bytes` that was last published to the other frontends.
    published_bytes: usize,
    /// Peak usage since memory was last returned to the OS.
    peak_bytes: usize,
    /// Since when usage has been well below the peak.
    below_peak_since: Option<Instant>,
    /// This frontend's share. If every frontend stays within its share, the limit holds.
    share_bytes: usize,
}

impl MemoryBudget {
    /// Creates an empty budget for a limit that `frontend_count` cores share.
    pub fn new(limit_bytes: usize, frontend_count: usize) -> MemoryBudget {
        let part_bytes = limit_bytes / frontend_count;
        MemoryBudget {
            limit_bytes,
            held_bytes: 0,
            published_bytes: 0,
            peak_bytes: 0,
            below_peak_since: None,
            share_bytes: part_bytes,
        }
    }
}

impl Conn {
    /// Returns the bytes that the connection uses. A closed connection counts as 0, because it is dropped within a few
    /// turns.
    fn weight(&self) -> usize {
        if self.link.is_closed() {
            return 0;
        }
        let listed = match self.queue.front().map(|entry| &entry.wait) {
            Some(Wait::Listing(listing)) => listing.held_bytes() + self.notified_bytes,
            Some(Wait::MultiRead(pending)) => pending.held_bytes(),
            _ => 0,
        };
        let rewatch = self.rewatch.as_ref().map_or(0, |pending| pending.held_bytes())
            + self.replay.as_ref().map_or(0, |replay| replay.held_bytes());
        self.received_bytes + self.queue.backlog().held_bytes + self.link.outbox().held_bytes() + listed + rewatch
    }

    fn progress(&self) -> Progress {
        Progress { arrived_bytes: self.arrived_bytes, unread_bytes: self.link.pending_bytes() }
    }
}

impl Frontend {
    /// Recomputes a connection's memory usage.
    pub(crate) fn update_memory_usage(&mut self, id: ConnId) {
        let Some(conn) = self.conn(id) else { return };
        let weight = conn.weight();
        let before = std::mem::replace(&mut conn.weight, weight);
        self.change_held(before, weight);
    }

    /// Updates the totals for a connection whose usage changed from `before` to `after`.
    pub(crate) fn change_held(&mut self, before: usize, after: usize) {
        let budget = &mut self.budget;
        budget.held_bytes = budget.held_bytes - before + after;
        budget.peak_bytes = budget.peak_bytes.max(budget.held_bytes);
        if budget.held_bytes.abs_diff(budget.published_bytes) >= budget.share_bytes / PUBLISH_STEPS {
            self.shared.change_held(budget.published_bytes, budget.held_bytes);
            budget.published_bytes = budget.held_bytes;
        }
    }

    /// Returns whether usage has been well below its peak for a while, so that free memory should be returned to the
    /// OS.
    pub fn should_release_memory(&mut self, now: Now) -> bool {
        let budget = &mut self.budget;
        if budget.held_bytes + RELEASE_MIN_BYTES > budget.peak_bytes {
            budget.below_peak_since = None;
            return false;
        }
        let since = *budget.below_peak_since.get_or_insert(now.instant);
        let is_calm = now.instant.saturating_duration_since(since) >= RELEASE_DELAY;
        if is_calm {
            budget.peak_bytes = budget.held_bytes;
        }
        is_calm
    }

    /// Returns the memory used by all of the server's connections, as far as this frontend knows.
    fn held_by_all(&self) -> usize {
        (self.shared.held_bytes() + self.budget.held_bytes).saturating_sub(self.budget.published_bytes)
    }

    /// Returns the memory used by this frontend's connections.
    pub(crate) fn held_here(&self) -> usize {
        self.budget.held_bytes
    }

    /// Returns the maximum size of a reply, for requests that can be rejected.
    pub(crate) fn answer_max_bytes(&self) -> usize {
        self.budget.limit_bytes / PARTS
    }

    /// Returns whether memory is short, so that large consumers must not grow.
    pub(crate) fn is_memory_short(&self) -> bool {
        self.held_by_all() > self.budget.limit_bytes / PARTS * PRESSURE_PARTS
    }

    /// Returns whether a connection uses too much memory to be read now. A partly received frame is excluded, because
    /// it must be able to complete.
    pub(crate) fn is_too_heavy(&self, weight: usize, received: usize) -> bool {
        weight - received.min(weight) > LIGHT_BYTES && self.is_memory_short()
    }

    /// Called when all complete frames are handled. Continues receiving if there is memory for the next frame.
    pub(crate) fn receive_more(&mut self, id: ConnId, inbox: &ReceiveBuffer, turn: ReadPass, now: Now) -> ReaderAction {
        let (claimed, arrived) = (inbox.claimed_bytes(), inbox.bytes().len());
        let Some(conn) = self.conn(id) else { return ReaderAction::Close };
        conn.held_since = None;
        if claimed | conn.received_bytes | conn.weight | conn.queue.backlog().held_bytes == 0 {
            return ReaderAction::Receive;
        }
        let is_admitted = !turn.is_served && claimed <= conn.received_bytes;
        // A busy server needs several rounds to read a large request, and the client's pings wait behind it.
        let is_advancing = conn.phase == Phase::Serving && arrived / BLOCK_BYTES > conn.arrived_bytes / BLOCK_BYTES;
        (conn.received_bytes, conn.arrived_bytes) = (arrived, arrived);
        if is_advancing {
            self.touch(id, now);
        }
        let is_large = claimed > BLOCK_BYTES && !is_admitted;
        if is_large && (self.is_memory_short() || self.has_to_queue(PauseCause::Memory, turn)) {
            self.update_memory_usage(id);
            return self.pause(id, PauseCause::Memory, turn, now);
        }
        if let Some(conn) = self.conn(id) {
            conn.received_bytes = claimed;
        }
        self.update_memory_usage(id);
        ReaderAction::Receive
    }

    /// Accounts for the bytes that remain in the receive buffer of a paused connection.
    pub(crate) fn keep_received(&mut self, id: ConnId, inbox: &ReceiveBuffer, turn: ReadPass) {
        let arrived = inbox.bytes().len();
        let Some(conn) = self.conn(id) else { return };
        conn.received_bytes = if turn.is_served { arrived } else { conn.received_bytes.max(arrived) };
        self.update_memory_usage(id);
    }

    /// Enforces the limit at the end of a turn, so that one client's load cannot cause an outage for all.
    pub(crate) fn enforce_memory_limit(&mut self) {
        if self.budget.held_bytes > self.budget.share_bytes && self.held_by_all() > self.budget.limit_bytes {
            self.evict_largest();
        }
    }

    /// Closes the largest consumers until usage falls to the pressure threshold. First recomputes usage exactly,
    /// counting each shared value only once.
    fn evict_largest(&mut self) {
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
            if self.held_by_all() <= self.budget.limit_bytes / PARTS * PRESSURE_PARTS {
                return;
            }
            self.evict(id, "it uses the most memory");
        }
    }

    fn evict(&mut self, id: ConnId, why: &'static str) {
        let limit_mib = self.budget.limit_bytes >> 20;
        let Some(conn) = self.conn(id) else { return };
        tracing::warn!(
            peer = %conn.link.peer_addr(), session = %conn.session, bytes = conn.weight, limit_mib,
            "closing a connection because ringkeeper.connectionMemoryMb is nearly exhausted and {why}; the \
                 client can reconnect"
        );
        conn.link.abandon();
        self.close(id);
        self.update_memory_usage(id);
        self.metrics.count(Counter::ConnectionsLetGo, 1);
    }

    /// Keeps the sessions of paused connections alive. While memory is short, closes stalled connections that use much
    /// of it.
    pub fn check_connections(&mut self, now: Now) {
        self.touch_paused_sessions(now);
        // Account for the bytes that flush tasks have sent meanwhile.
        for id in std::mem::take(&mut self.sending) {
            self.update_memory_usage(id);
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
            let waits_for_us =
                matches!(conn.place, Some((PauseCause::Limit | PauseCause::Log | PauseCause::Memory, _)));
            let is_heavy = progress.unread_bytes > LIGHT_BYTES || (conn.received_bytes > BLOCK_BYTES && !waits_for_us);
            match conn.stall {
                Some((since, seen)) if is_heavy && seen == progress => {
                    if now.instant.saturating_duration_since(since) >= STALL_MAX {
                        still.push(conn.id);
                    }
                }
                _ => conn.stall = is_heavy.then_some((now.instant, progress)),
            }
        }
        for id in still {
            self.evict(id, "it has stalled in the middle of a request or reply");
        }
    }
}

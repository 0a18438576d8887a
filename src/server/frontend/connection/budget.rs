//! The memory budget of all connections: received bytes, queued requests, and unsent replies and notifications.
//!
//! `update` changes this frontend's total whenever a connection's usage changes. The total is published to `Shared`
//! only when it has changed by a step (see [`PUBLISH_STEPS`]). Above [`PRESSURE_PARTS`] eighths of the limit, memory is
//! *short*, and connections that use more than [`LIGHT_BYTES`] are not read. At the limit, the connections that use the
//! most are closed.
//!
//! Invariant: a frame that was admitted can always complete. It is charged in full before it is received, and then
//! received to its end. A client that uses little memory is never affected.
//!
//! The total is approximate. The other frontends' totals may be out of date by a step. A value that is shared by the
//! replies to many clients is charged to each of those clients, and is counted only once when the limit is reached and
//! usage is recomputed.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use metrics::{Counter, Metrics};
use net::buffer::{BLOCK_BYTES, ReceiveBuffer};
use output::logging::log_throttle::LogThrottle;
use runtime::clock::Now;
use shared::Shared;

use super::Conn;
use super::table::ConnTable;
use crate::frontend::context::Context;

/// The memory that a connection may always use: enough for requests and replies of ordinary size.
const LIGHT_BYTES: usize = 4 * BLOCK_BYTES;
/// Memory is short when usage exceeds this many of the limit's [`PARTS`].
const PRESSURE_PARTS: usize = 6;
const PARTS: usize = 8;
/// A frontend publishes its total when it has changed by its share of the limit divided by this.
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
    /// The limit divided by the number of frontends. A frontend within its share does not close connections when the
    /// limit is exceeded, because the limit would hold if every frontend stayed within its share.
    share_bytes: usize,
    shared: Arc<Shared>,
    warnings: LogThrottle,
}

/// A connection's part of the budget.
#[derive(Default)]
pub(crate) struct MemoryUse {
    /// Bytes received and not yet handled. A partly received frame counts in full once it has been admitted.
    received_bytes: usize,
    /// The part of `received_bytes` that has actually arrived.
    arrived_bytes: usize,
    /// The connection's memory usage in bytes, as last computed.
    used_bytes: usize,
    /// Since when a large transfer has made no progress. It is updated only while memory is short.
    stall: Option<StalledTransfer>,
}

/// A client's transfer progress at one point in time, used to detect stalls.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Progress {
    /// Bytes received from the client and not yet handled.
    pub arrived_bytes: usize,
    /// Bytes not yet sent to the client.
    pub unread_bytes: usize,
}

/// A period in which a client's large transfer has made no progress.
#[derive(Clone, Copy)]
struct StalledTransfer {
    since: Instant,
    /// The progress that has not changed since then.
    progress: Progress,
}

impl MemoryUse {
    /// Returns whether the connection used no memory when that was last computed.
    pub fn is_zero(&self) -> bool {
        self.used_bytes == 0
    }

    /// Returns whether bytes have arrived that are not handled yet.
    pub fn has_received(&self) -> bool {
        self.received_bytes > 0
    }

    /// Returns the usage without a partly received frame, which must be able to complete.
    pub fn without_received(&self) -> usize {
        self.used_bytes.saturating_sub(self.received_bytes)
    }

    /// Returns whether another block of a large request has arrived.
    pub fn is_advancing(&self, inbox: &ReceiveBuffer) -> bool {
        inbox.bytes().len() / BLOCK_BYTES > self.arrived_bytes / BLOCK_BYTES
    }
}

impl MemoryBudget {
    /// Creates the budget of a frontend without connections.
    pub(crate) fn new(context: &Context) -> MemoryBudget {
        let limit_bytes = context.settings.connection_memory_bytes;
        MemoryBudget {
            limit_bytes,
            held_bytes: 0,
            published_bytes: 0,
            peak_bytes: 0,
            below_peak_since: None,
            share_bytes: limit_bytes / context.count,
            shared: Arc::clone(&context.shared),
            warnings: LogThrottle::of_clients(),
        }
    }

    /// Changes the limit, which `frontends` frontends share.
    pub(crate) fn set_limit(&mut self, bytes: u64, frontends: usize) {
        self.limit_bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        self.share_bytes = self.limit_bytes / frontends;
    }

    /// Returns the limit for the connections of all frontends together.
    pub(crate) fn limit_bytes(&self) -> usize {
        self.limit_bytes
    }

    /// Returns the memory that this frontend's connections use.
    pub(crate) fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// Returns the maximum size of a reply, for requests that can be rejected.
    pub(crate) fn reply_max_bytes(&self) -> usize {
        self.limit_bytes / PARTS
    }

    /// Returns whether memory is short, so that large consumers must not grow.
    pub(crate) fn is_short(&self) -> bool {
        self.held_by_all() > self.limit_bytes / PARTS * PRESSURE_PARTS
    }

    /// Returns whether a connection that uses `bytes` must pause, because it exceeds [`LIGHT_BYTES`] while memory is
    /// short.
    pub(crate) fn must_pause_at(&self, bytes: usize) -> bool {
        bytes > LIGHT_BYTES && self.is_short()
    }

    /// Returns whether the limit is exceeded, and mostly by one reply of `bytes`.
    pub(crate) fn is_exceeded_by(&self, bytes: usize) -> bool {
        bytes > self.limit_bytes / 2 && self.held_by_all() > self.limit_bytes
    }

    /// Recomputes a connection's memory usage.
    pub(crate) fn update(&mut self, conn: &mut Conn) {
        self.set_used_bytes(used_bytes_of(conn), conn);
    }

    /// Charges the incomplete frame in `inbox` to its connection, and returns whether the rest of it may be received.
    ///
    /// `is_served` is set if a frame was handled in this turn, and `has_to_queue` if another connection already waits
    /// for memory.
    pub(crate) fn admit(
        &mut self,
        conn: &mut Conn,
        inbox: &ReceiveBuffer,
        is_served: bool,
        has_to_queue: bool,
    ) -> bool {
        let claimed = inbox.claimed_bytes();
        let arrived = inbox.bytes().len();
        let queued_bytes = conn.pipeline().backlog().held_bytes;
        let memory = &mut conn.memory;
        // The usual case after a read is that all four values are 0. Combining them with `|` tests that in one branch.
        let uses_nothing = (claimed | memory.received_bytes | memory.used_bytes | queued_bytes) == 0;
        if uses_nothing {
            return true;
        }

        let is_small = claimed <= BLOCK_BYTES;
        // If no frame was handled, this is the same frame as in the last call, which may have charged it in full.
        let was_admitted = !is_served && claimed <= memory.received_bytes;
        let is_admitted = is_small || was_admitted || (!self.is_short() && !has_to_queue);
        memory.received_bytes = if is_admitted { claimed } else { arrived };
        memory.arrived_bytes = arrived;
        self.update(conn);
        is_admitted
    }

    /// Accounts for the bytes that remain in the receive buffer of a paused connection. Unless a frame was handled
    /// (`is_served`), an admitted frame stays charged in full.
    pub(crate) fn keep_received(&mut self, conn: &mut Conn, arrived: usize, is_served: bool) {
        conn.memory.received_bytes = if is_served {
            arrived
        } else {
            conn.memory.received_bytes.max(arrived)
        };
        self.update(conn);
    }

    /// At the limit, closes the largest consumers until memory is no longer short, so that one client's load cannot
    /// cause an outage for all. First recomputes usage exactly, counting each shared value only once.
    pub(crate) fn enforce(&mut self, conns: &mut ConnTable, metrics: &mut Metrics) {
        if self.held_bytes <= self.share_bytes || self.held_by_all() <= self.limit_bytes {
            return;
        }

        let mut counted_values = HashSet::new();
        let mut conns: Vec<&mut Conn> = conns.iter_mut().collect();
        for conn in &mut conns {
            let mut repeated_bytes = 0;
            for (end_address, len) in conn.link().outbox().shared_values() {
                let is_first = counted_values.insert(end_address);
                if !is_first {
                    repeated_bytes += len;
                }
            }
            self.set_used_bytes(used_bytes_of(conn).saturating_sub(repeated_bytes), conn);
        }

        conns.sort_unstable_by_key(|conn| conn.memory.used_bytes);
        while self.is_short()
            && let Some(largest) = conns.pop()
        {
            let reason = if largest.link().pending_bytes() > self.limit_bytes {
                "its replies are longer than that"
            } else {
                "it uses the most memory"
            };
            self.evict(largest, reason, metrics);
        }
    }

    /// While memory is short, logs the connection that uses the most, and closes those whose large transfer stalls.
    pub(crate) fn evict_stalled(&mut self, conns: &mut ConnTable, metrics: &mut Metrics, now: Now) {
        if !self.is_short() {
            return;
        }
        self.warn_of_largest(conns, now);
        for conn in conns.iter_mut() {
            conn.memory.stall = stall_of(conn, now);
            if let Some(StalledTransfer { since, .. }) = conn.memory.stall
                && now.instant.saturating_duration_since(since) >= STALL_MAX
            {
                self.evict(conn, "it has stalled in the middle of a request or reply", metrics);
            }
        }
    }

    /// Returns whether freed memory should be returned to the OS, because usage has been [`RELEASE_MIN_BYTES`] below
    /// its peak for [`RELEASE_DELAY`]. If so, the current usage becomes the new peak.
    pub(crate) fn should_release(&mut self, now: Now) -> bool {
        let is_below_peak = self.held_bytes + RELEASE_MIN_BYTES <= self.peak_bytes;
        if !is_below_peak {
            self.below_peak_since = None;
            return false;
        }
        let since = *self.below_peak_since.get_or_insert(now.instant);
        let is_due = now.instant >= since + RELEASE_DELAY;
        if is_due {
            self.peak_bytes = self.held_bytes;
        }
        is_due
    }

    /// Asserts that the total is the sum over the connections.
    pub(crate) fn check(&self, conns: &ConnTable) {
        let sum_bytes: usize = conns.iter().map(|conn| conn.memory.used_bytes).sum();
        assert_eq!(self.held_bytes, sum_bytes);
    }

    fn warn_of_largest(&mut self, conns: &ConnTable, now: Now) {
        let Some(conn) = conns.iter().max_by_key(|conn| conn.memory.used_bytes) else {
            return;
        };
        let bytes = conn.memory.used_bytes;
        if bytes <= LIGHT_BYTES {
            return;
        }
        let session = conn.session();
        if self.warnings.on_failed("memory", &session.to_string(), now.monotonic) {
            tracing::warn!(
                %session, peer = %conn.peer(), bytes, limit_mib = self.limit_bytes >> 20,
                "the connections are near ringkeeper.connectionMemoryMb, and this one uses the most; large requests \
                 wait"
            );
        }
    }

    /// Sets a connection's usage, and publishes the total if it has changed by a step.
    fn set_used_bytes(&mut self, used_bytes: usize, conn: &mut Conn) {
        self.held_bytes = self.held_bytes - conn.memory.used_bytes + used_bytes;
        conn.memory.used_bytes = used_bytes;
        self.peak_bytes = self.peak_bytes.max(self.held_bytes);
        if self.held_bytes.abs_diff(self.published_bytes) >= self.share_bytes / PUBLISH_STEPS {
            self.shared
                .connections
                .change_held(self.published_bytes, self.held_bytes);
            self.published_bytes = self.held_bytes;
        }
    }

    /// Returns the memory used by all of the server's connections, as far as this frontend knows.
    fn held_by_all(&self) -> usize {
        // In the shared total, replace what this frontend has last published by what it holds now.
        let shared_bytes = self.shared.connections.held_bytes();
        (shared_bytes + self.held_bytes).saturating_sub(self.published_bytes)
    }

    /// Closes a connection and discards its unsent bytes. `reason` completes the sentence of the warning.
    pub(crate) fn evict(&mut self, conn: &mut Conn, reason: &str, metrics: &mut Metrics) {
        tracing::warn!(
            peer = %conn.peer(), session = %conn.session(),
            bytes = conn.memory.used_bytes, limit_mib = self.limit_bytes >> 20,
            "closing a connection because ringkeeper.connectionMemoryMb is nearly exhausted and {reason}; the \
             client can reconnect"
        );
        conn.link().abandon();
        conn.close();
        self.update(conn);
        metrics.count(Counter::ConnectionsLetGo, 1);
    }
}

/// Returns the bytes that a connection uses. A closed one counts as 0, because it is dropped within a few turns.
fn used_bytes_of(conn: &Conn) -> usize {
    if conn.link().is_closed() {
        return 0;
    }
    let long_reply_bytes = match conn.pipeline().long_reply() {
        Some(reply) => reply.held_bytes() + conn.notifications().held_bytes(),
        None => 0,
    };
    conn.memory.received_bytes
        + conn.pipeline().backlog().held_bytes
        + conn.link().outbox().held_bytes()
        + long_reply_bytes
        + conn.restoration().held_bytes()
}

/// Returns since when a connection has made no progress, or `None` if it has no large transfer in progress.
fn stall_of(conn: &Conn, now: Now) -> Option<StalledTransfer> {
    let progress = Progress {
        arrived_bytes: conn.memory.arrived_bytes,
        unread_bytes: conn.link().pending_bytes(),
    };
    let is_sending_much = conn.memory.received_bytes > BLOCK_BYTES && !conn.pause().waits_for_server();
    let is_receiving_much = progress.unread_bytes > LIGHT_BYTES;
    if !is_sending_much && !is_receiving_much {
        return None;
    }
    match conn.memory.stall {
        Some(stall) if stall.progress == progress => Some(stall),
        _ => Some(StalledTransfer {
            since: now.instant,
            progress,
        }),
    }
}

//! The memory budget of all connections: received bytes, queued requests, and unsent replies and notifications.
//!
//! `update` changes this frontend's total whenever a connection's usage changes. The total is published to
//! `Shared` in steps. Above [`PRESSURE_PARTS`] eighths of the limit, memory is short, and connections that use more
//! than a little are not read. At the limit, the connections that use the most are closed.
//!
//! Invariant: a frame that was admitted can always complete. It is charged in full before it is received, and then
//! received to its end. A client that uses little memory is never affected.
//!
//! The total is approximate. Frontends publish it only in steps, and a value sent to many clients is charged to each until
//! the limit is reached.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use metrics::{Counter, Metrics};
use net::buffer::{BLOCK_BYTES, ReceiveBuffer};
use output::log_throttle::LogThrottle;
use process::shared::Shared;
use runtime::clock::Now;

use super::Conn;
use super::table::ConnTable;
use crate::frontend::context::Context;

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
    weight: usize,
    /// Maintained only while memory is short.
    stall: Stall,
}

/// A client's transfer progress at one point in time, used to detect stalls.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Progress {
    /// Bytes received from the client and not yet handled.
    pub arrived_bytes: usize,
    /// Bytes not yet sent to the client.
    pub unread_bytes: usize,
}

/// Since when a client has made no progress, and its progress at that time.
pub type Stall = Option<(Instant, Progress)>;

impl MemoryUse {
    pub fn is_zero(&self) -> bool {
        self.weight == 0
    }

    pub fn has_received(&self) -> bool {
        self.received_bytes > 0
    }

    /// Returns the usage without a partly received frame, which must be able to complete.
    pub fn without_received(&self) -> usize {
        self.weight.saturating_sub(self.received_bytes)
    }

    /// Whether another block of a large request has arrived.
    pub fn is_advancing(&self, inbox: &ReceiveBuffer) -> bool {
        inbox.bytes().len() / BLOCK_BYTES > self.arrived_bytes / BLOCK_BYTES
    }
}

impl MemoryBudget {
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

    pub(crate) fn limit_bytes(&self) -> usize {
        self.limit_bytes
    }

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

    /// Returns whether a connection that uses `bytes` may not be read now.
    pub(crate) fn is_too_much(&self, bytes: usize) -> bool {
        bytes > LIGHT_BYTES && self.is_short()
    }

    /// Returns whether the limit is exceeded, and mostly by one reply of `bytes`.
    pub(crate) fn is_exceeded_by(&self, bytes: usize) -> bool {
        bytes > self.limit_bytes / 2 && self.held_by_all() > self.limit_bytes
    }

    /// Recomputes a connection's memory usage.
    pub(crate) fn update(&mut self, conn: &mut Conn) {
        self.set_weight(weight_of(conn), conn);
    }

    /// Called when all complete frames are handled. Returns whether there is memory to receive the next one. `is_served` is
    /// set if a frame was handled in this turn, and `has_to_queue` if another connection already waits for memory.
    pub(crate) fn admit(
        &mut self,
        conn: &mut Conn,
        inbox: &ReceiveBuffer,
        is_served: bool,
        has_to_queue: bool,
    ) -> bool {
        let claimed = inbox.claimed_bytes();
        let arrived = inbox.bytes().len();
        let memory = &mut conn.memory;
        if claimed | memory.received_bytes | memory.weight | conn.pipeline.backlog().held_bytes == 0 {
            return true;
        }
        let was_admitted = !is_served && claimed <= memory.received_bytes;
        let is_admitted = claimed <= BLOCK_BYTES || was_admitted || !(self.is_short() || has_to_queue);
        memory.received_bytes = if is_admitted { claimed } else { arrived };
        memory.arrived_bytes = arrived;
        self.update(conn);
        is_admitted
    }

    /// Accounts for the bytes that remain in the receive buffer of a paused connection.
    pub(crate) fn keep_received(&mut self, conn: &mut Conn, arrived: usize, is_served: bool) {
        conn.memory.received_bytes = if is_served {
            arrived
        } else {
            conn.memory.received_bytes.max(arrived)
        };
        self.update(conn);
    }

    /// At the limit, closes the largest consumers until memory is no longer short, so that one client's load cannot cause an
    /// outage for all. First recomputes usage exactly, counting each shared value only once.
    pub(crate) fn enforce(&mut self, conns: &mut ConnTable, metrics: &mut Metrics) {
        if self.held_bytes <= self.share_bytes || self.held_by_all() <= self.limit_bytes {
            return;
        }
        let mut seen = HashSet::new();
        let mut conns = Vec::from_iter(conns.iter_mut());
        for conn in &mut conns {
            let shared = conn
                .link
                .outbox()
                .shared_values()
                .filter(|(end, _)| !seen.insert(*end))
                .map(|it| it.1)
                .sum();
            self.set_weight(weight_of(conn).saturating_sub(shared), conn);
        }
        conns.sort_unstable_by_key(|conn| conn.memory.weight);
        while let Some(conn) = conns.pop().filter(|_| self.is_short()) {
            let is_reply_too_long = conn.link.pending_bytes() > self.limit_bytes;
            let why = if is_reply_too_long {
                "its replies are longer than that"
            } else {
                "it uses the most memory"
            };
            self.evict(conn, why, metrics);
        }
    }

    /// While memory is short, names the connection that uses the most, and closes stalled ones that use much.
    pub(crate) fn evict_stalled(&mut self, conns: &mut ConnTable, metrics: &mut Metrics, now: Now) {
        if !self.is_short() {
            return;
        }
        self.warn_of_largest(conns, now);
        for conn in conns.iter_mut() {
            let MemoryUse {
                received_bytes,
                arrived_bytes,
                stall,
                ..
            } = conn.memory;
            let progress = Progress {
                arrived_bytes,
                unread_bytes: conn.link.pending_bytes(),
            };
            let is_sending = received_bytes > BLOCK_BYTES && !conn.pause.waits_for_server();
            let is_heavy = progress.unread_bytes > LIGHT_BYTES || is_sending;
            let since = stall
                .filter(|(_, seen)| *seen == progress)
                .map_or(now.instant, |(since, _)| since);
            conn.memory.stall = is_heavy.then_some((since, progress));
            if is_heavy && now.instant.saturating_duration_since(since) >= STALL_MAX {
                self.evict(conn, "it has stalled in the middle of a request or reply", metrics);
            }
        }
    }

    /// Returns whether usage has been well below its peak for a while.
    pub(crate) fn should_release(&mut self, now: Now) -> bool {
        let is_below_peak = self.held_bytes + RELEASE_MIN_BYTES <= self.peak_bytes;
        self.below_peak_since = is_below_peak.then(|| self.below_peak_since.unwrap_or(now.instant));
        let is_due = self
            .below_peak_since
            .is_some_and(|since| now.instant >= since + RELEASE_DELAY);
        if is_due {
            self.peak_bytes = self.held_bytes;
        }
        is_due
    }

    pub(crate) fn check(&self, conns: &ConnTable) {
        assert_eq!(
            self.held_bytes,
            conns.iter().map(|conn| conn.memory.weight).sum::<usize>()
        );
    }

    fn warn_of_largest(&mut self, conns: &ConnTable, now: Now) {
        let largest = conns
            .iter()
            .max_by_key(|conn| conn.memory.weight)
            .filter(|conn| conn.memory.weight > LIGHT_BYTES);
        if let Some(conn) = largest
            && self
                .warnings
                .on_failed("memory", &conn.session.to_string(), now.monotonic)
        {
            tracing::warn!(
                session = %conn.session, peer = %conn.peer(), bytes = conn.memory.weight, limit_mib = self.limit_bytes >> 20,
                "the connections are near ringkeeper.connectionMemoryMb, and this one uses the most; large requests wait"
            );
        }
    }

    fn set_weight(&mut self, weight: usize, conn: &mut Conn) {
        self.held_bytes = self.held_bytes - std::mem::replace(&mut conn.memory.weight, weight) + weight;
        self.peak_bytes = self.peak_bytes.max(self.held_bytes);
        if self.held_bytes.abs_diff(self.published_bytes) >= self.share_bytes / PUBLISH_STEPS {
            self.shared.change_held(self.published_bytes, self.held_bytes);
            self.published_bytes = self.held_bytes;
        }
    }

    /// Returns the memory used by all of the server's connections, as far as this frontend knows.
    fn held_by_all(&self) -> usize {
        (self.shared.held_bytes() + self.held_bytes).saturating_sub(self.published_bytes)
    }

    pub(crate) fn evict(&mut self, conn: &mut Conn, why: &str, metrics: &mut Metrics) {
        tracing::warn!(
            peer = %conn.peer(), session = %conn.session, bytes = conn.memory.weight, limit_mib = self.limit_bytes >> 20,
            "closing a connection because ringkeeper.connectionMemoryMb is nearly exhausted and {why}; the \
             client can reconnect"
        );
        conn.link.abandon();
        conn.close();
        self.update(conn);
        metrics.count(Counter::ConnectionsLetGo, 1);
    }
}

/// Returns the bytes that a connection uses. A closed one counts as 0, because it is dropped within a few turns.
fn weight_of(conn: &mut Conn) -> usize {
    if conn.link.is_closed() {
        return 0;
    }
    let long = conn
        .pipeline
        .long_reply()
        .map_or(0, |reply| reply.held_bytes() + conn.notifications.held.len());
    let rewatch = conn.rewatch.as_ref().map_or(0, |pending| pending.held_bytes())
        + conn.replay.as_ref().map_or(0, |replay| replay.held_bytes());
    conn.memory.received_bytes + conn.pipeline.backlog().held_bytes + conn.link.outbox().held_bytes() + long + rewatch
}

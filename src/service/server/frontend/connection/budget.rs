//! The memory budget of all connections: received bytes, queued requests, replies with their views, notifications, and
//! the output that the kernel holds in their sockets.
//!
//! `update` changes this frontend's total whenever a connection's usage changes. The total is published to `Shared`
//! only when it has changed by a step (see `PUBLISH_STEPS`). Above `SHORT_PARTS` eighths of the limit, memory is
//! *short*: large requests wait, and so do the large replies of a client that has not read its earlier ones. The others
//! wait only far above the limit. The budget closes no connection; `eviction.rs` does.
//!
//! Invariant: a frame that was admitted can always complete. It is charged in full before it is received, and then
//! received to its end. A client that uses little memory never waits, and neither requests nor replies can take all
//! memory from the other.
//!
//! The total is approximate. The other frontends' totals may be out of date by a step. The start of a frame that is
//! not admitted yet is not counted: it could not be refused, and must not keep the rest of its frame from arriving.
//!
//! The thresholds for waiting shrink with the slices, so that the small loads of the simulator reach them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use net::buffer::{BLOCK_BYTES, ReceiveBuffer};
use net::conn::may_read_ahead;
use output::logging::log_throttle::LogThrottle;
use runtime::clock::Now;
use runtime::work::slice_len;
use shared::Shared;
use tree::tree::Tree;

use super::Conn;
use super::pace::Pace;
use super::shared_values::{SharedValues, Source, ValueRefs};
use super::table::ConnTable;
use super::unbuilt::UnbuiltReplies;
use crate::frontend::context::Context;
use crate::frontend::read::shared_lists::SharedLists;

/// The memory that a connection may use without waiting: enough for requests and replies of ordinary size.
const LIGHT_BYTES: usize = 4 * BLOCK_BYTES;
/// The following limits are multiples of the whole limit divided by this.
const PARTS: usize = 8;
/// Above this usage, memory is short.
const SHORT_PARTS: usize = 6;
/// Above this usage, a connection may use only one block without waiting, so that thousands of them still fit.
const CROWDED_PARTS: usize = 7;
/// What large requests may use while memory is short.
const REQUEST_PARTS: usize = 1;
/// What everything else may use while memory is short, before replies wait.
const REPLY_PARTS: usize = 2;
/// What sockets may hold before a lent value, which a socket must copy, waits for memory like any other large reply.
const SOCKET_PARTS: usize = 2;
/// If replies keep more than this of dropped values alive, the lent ones are expected to be dropped too.
const REWRITTEN_PARTS: usize = 1;
/// What notifications, views and dropped values may use while the limit is exceeded, before connections are closed.
const LAG_PARTS: usize = 4;
/// Above this usage, only clients that read promptly get a reply beyond the budget, and one other at a time.
const OVERDRAWN_PARTS: usize = 10;
/// Above this usage, prompt clients wait too.
const EXHAUSTED_PARTS: usize = 11;
/// Above this usage, no large request is received, because the earlier ones may be what holds the memory.
const FULL_PARTS: usize = 12;
/// An outbox can take this multiple of its unsent bytes: it grows by doubling, and half of its contents may be sent.
const OUTBOX_SLACK: usize = 4;
/// A frontend publishes its total when it has changed by its share of the limit divided by this.
const PUBLISH_STEPS: usize = 64;
/// Interval between checks of paused and stalled connections.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Freed memory is returned to the OS once at least this much has been unused for `RELEASE_DELAY`. The allocator does
/// so by itself only while it is busy.
const RELEASE_MIN_BYTES: usize = 16 << 20;
const RELEASE_DELAY: Duration = Duration::from_secs(3);

/// This frontend's view of the memory budget.
pub(crate) struct MemoryBudget {
    limit_bytes: usize,
    /// The memory used by this frontend's connections.
    held_bytes: usize,
    /// Whether memory was short when `held_bytes` was last computed, which happens in every turn.
    is_short: bool,
    /// The sum over the connections.
    charged: Charge,
    values: SharedValues,
    /// The memory of the views, and of the dropped values, less what the tree has shrunk by since there have been any.
    view_bytes: usize,
    dropped_bytes: usize,
    /// The most memory that the tree has used in that time.
    tree_peak_bytes: usize,
    /// The memory that is reserved for shared lists.
    list_bytes: usize,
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
    /// The connection's memory usage in bytes as last computed, including the values that it shares with others.
    used_bytes: usize,
    charge: Charge,
    values: ValueRefs,
    /// The values in the output that waits for unbuilt replies.
    held_values: ValueRefs,
}

/// What connections add to a frontend's totals.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Charge {
    /// All memory except for the large values in the output.
    own_bytes: usize,
    /// The part of that which is for large requests.
    request_bytes: usize,
    /// The part of it which is in the socket.
    socket_bytes: usize,
    /// An upper bound on the memory of the unsent notifications.
    notification_bytes: usize,
}

impl Charge {
    /// Replaces one connection's part of a sum.
    #[inline]
    fn replace(&mut self, old: Charge, new: Charge) {
        self.own_bytes = self.own_bytes - old.own_bytes + new.own_bytes;
        self.request_bytes = self.request_bytes - old.request_bytes + new.request_bytes;
        self.socket_bytes = self.socket_bytes - old.socket_bytes + new.socket_bytes;
        self.notification_bytes = self.notification_bytes - old.notification_bytes + new.notification_bytes;
    }
}

impl MemoryUse {
    /// Returns whether the connection used no memory when that was last computed.
    pub(crate) fn is_zero(&self) -> bool {
        self.used_bytes == 0
    }

    /// Returns whether bytes have arrived that are not handled yet.
    pub(crate) fn has_received(&self) -> bool {
        self.received_bytes > 0
    }

    /// Returns the memory that the connection uses, alone or together with others.
    pub(crate) fn used_bytes(&self) -> usize {
        self.used_bytes
    }

    /// Returns an upper bound on the memory of the unsent notifications.
    pub(crate) fn notification_bytes(&self) -> usize {
        self.charge.notification_bytes
    }

    /// Returns how much has arrived of a large request, if one is unhandled.
    pub(crate) fn arrived_of_large_request(&self) -> Option<usize> {
        (self.received_bytes > BLOCK_BYTES).then_some(self.arrived_bytes)
    }

    /// Returns whether another block of a large request has arrived.
    pub(crate) fn is_advancing(&self, inbox: &ReceiveBuffer) -> bool {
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
            is_short: false,
            charged: Charge::default(),
            values: SharedValues::default(),
            view_bytes: 0,
            dropped_bytes: 0,
            tree_peak_bytes: 0,
            list_bytes: 0,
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

    /// Returns the most memory that one reply reserves or buffers.
    pub(crate) fn reply_share_bytes(&self) -> usize {
        self.limit_bytes / PARTS
    }

    /// Returns whether memory is short, so that large consumers must not grow.
    #[inline]
    pub(crate) fn is_short(&self) -> bool {
        self.is_short
    }

    /// Returns whether another large reply may be built.
    #[inline]
    pub(crate) fn has_room_for_replies(&self) -> bool {
        let reply_bytes = || self.held_bytes + self.doomed_bytes() - self.charged.request_bytes;
        !self.is_short || reply_bytes() < slice_len(self.share_bytes / PARTS * REPLY_PARTS)
    }

    /// Returns whether sockets hold so little that they may take further replies, however far the limit is exceeded.
    pub(crate) fn has_room_in_sockets(&self) -> bool {
        self.charged.socket_bytes < self.share_bytes / PARTS * SOCKET_PARTS
    }

    /// Returns whether a client that has read everything gets its next reply although there is no room. Such a reply
    /// usually needs little memory: a value is lent by the tree, and a list is streamed.
    pub(crate) fn may_exceed_for(&self, pace: Pace) -> bool {
        let is_below = |parts| self.held_by_all() < slice_len((self.limit_bytes / PARTS).saturating_mul(parts));
        match pace {
            Pace::Prompt => is_below(EXHAUSTED_PARTS),
            Pace::Unknown => is_below(OVERDRAWN_PARTS),
            Pace::Slow => is_below(OVERDRAWN_PARTS) && self.doomed_bytes() == 0,
        }
    }

    /// Returns the length of the values in a connection's output that the tree has dropped.
    pub(crate) fn dropped_bytes_of(&self, conn: &Conn) -> usize {
        self.values.dropped_bytes_of(&conn.memory.values) + self.values.dropped_bytes_of(&conn.memory.held_values)
    }

    /// Returns whether a reply that is not sent yet refers to this large value.
    pub(crate) fn has_value(&self, value: &[u8]) -> bool {
        self.values.contains(value)
    }

    /// Returns whether another reply may be built without room, although the previous such reply is not sent yet.
    pub(crate) fn may_overdraw_again(&self) -> bool {
        self.is_below(OVERDRAWN_PARTS)
    }

    /// Returns whether another large request may be received.
    pub(crate) fn has_room_for_requests(&self) -> bool {
        let has_own_room = self.charged.request_bytes < self.share_bytes / PARTS * REQUEST_PARTS;
        !self.is_short || (has_own_room && self.is_below(FULL_PARTS))
    }

    /// Returns whether a paused connection may read further ahead. That never makes memory short.
    pub(crate) fn has_room_to_read_ahead(&self, conn: &Conn) -> bool {
        let free_bytes = self.short_bytes().saturating_sub(self.held_by_all());
        may_read_ahead(conn.link.read_ahead_bytes(), free_bytes)
    }

    /// Returns the memory that a connection may use without waiting.
    pub(crate) fn allowance_bytes(&self) -> usize {
        let is_crowded = self.held_by_all() > self.limit_bytes / PARTS * CROWDED_PARTS;
        slice_len(if is_crowded { BLOCK_BYTES } else { LIGHT_BYTES })
    }

    /// Returns whether a connection that uses `bytes` must pause, because it exceeds its allowance while memory is
    /// short.
    pub(crate) fn must_pause_at(&self, bytes: usize) -> bool {
        self.is_short && bytes > self.allowance_bytes()
    }

    /// Returns whether the limit is exceeded, and notifications and earlier states use more than their part of it.
    #[inline]
    pub(crate) fn is_overrun(&self) -> bool {
        self.held_bytes > self.share_bytes && self.held_by_all() > self.limit_bytes && self.is_short_by_lag()
    }

    /// Returns whether memory is short, and notifications and earlier states use more than their part of it.
    pub(crate) fn is_short_by_lag(&self) -> bool {
        // Dropped values are sent without help, and slow clients get no further ones, so they count only much later.
        let dropped_bytes = if self.is_below(FULL_PARTS) {
            0
        } else {
            self.dropped_bytes
        };
        let lag_bytes = self.charged.notification_bytes + self.view_bytes + dropped_bytes;
        self.is_short && lag_bytes > self.share_bytes / PARTS * LAG_PARTS
    }

    /// Recomputes a connection's memory usage. A closed one counts as 0, because it is dropped within a few turns.
    pub(crate) fn update(&mut self, conn: &mut Conn) {
        let old_charge = conn.memory.charge;
        if conn.link().is_closed() {
            self.values.forget(&mut conn.memory.values);
            self.values.forget(&mut conn.memory.held_values);
            conn.memory.used_bytes = 0;
            conn.memory.charge = Charge::default();
        } else {
            self.measure(conn);
        }
        self.charged.replace(old_charge, conn.memory.charge);
        self.update_total();
    }

    /// Recomputes the memory that belongs to no single connection.
    ///
    /// A deleted value only moves from the tree to a view or a reply. It is not counted until the tree grows again, so
    /// that a client can read and delete any amount of data in one pipeline.
    #[inline]
    pub(crate) fn update_common(&mut self, tree: &mut Tree, lists: &SharedLists) {
        self.values.compare_with(tree.lent_values());
        let kept_bytes = tree.view_bytes() + self.values.bytes(Source::Dropped);
        let tree_bytes = tree.memory_bytes() as usize;
        if kept_bytes == 0 || tree_bytes > self.tree_peak_bytes {
            self.tree_peak_bytes = tree_bytes;
        }
        let shrunk_bytes = self.tree_peak_bytes - tree_bytes;
        self.view_bytes = tree.view_bytes().saturating_sub(shrunk_bytes);
        self.dropped_bytes = kept_bytes.saturating_sub(shrunk_bytes) - self.view_bytes;
        self.list_bytes = lists.reserved_bytes();
        self.update_total();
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
        let is_admitted = is_small || was_admitted || (self.has_room_for_requests() && !has_to_queue);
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
        let mut sum = Charge::default();
        for conn in conns.iter() {
            sum.replace(Charge::default(), conn.memory.charge);
        }
        assert_eq!(self.charged, sum);
        if conns.iter().all(|conn| conn.memory.is_zero()) {
            assert!(self.values.is_empty());
        }
    }

    /// Logs the connection that uses the most memory.
    pub(crate) fn warn_of_largest(&mut self, conns: &ConnTable, now: Now) {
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
                 and replies wait"
            );
        }
    }

    /// Logs a connection that has read ahead until it had no room.
    pub(crate) fn warn_of_blocked(&mut self, conn: &Conn, now: Now) {
        let session = conn.session();
        if self
            .warnings
            .on_failed("read-ahead", &session.to_string(), now.monotonic)
        {
            tracing::warn!(
                %session, peer = %conn.peer(), bytes = conn.memory.used_bytes, limit_mib = self.limit_bytes >> 20,
                "a client sends requests without reading its replies, and there is no room for more. kazoo then loses \
                 its connection; send less at once, or raise ringkeeper.connectionMemoryMb"
            );
        }
    }

    /// Computes the usage of an open connection.
    #[inline]
    fn measure(&mut self, conn: &mut Conn) {
        if conn.notifications.unsent_bytes() > 0 {
            let output_bytes = conn.output_bytes();
            conn.notifications.cap_unsent(output_bytes);
        }
        let request_bytes = if conn.pause().waits_for_memory() {
            0
        } else {
            conn.memory.received_bytes.saturating_sub(BLOCK_BYTES)
        };
        let socket_bytes = conn.link.socket_bytes();
        let other_bytes = request_bytes
            + socket_bytes
            + conn.link.read_ahead_bytes()
            + conn.pipeline().backlog().held_bytes
            + conn.unbuilt().map_or(0, UnbuiltReplies::reply_bytes)
            + conn.restoration().held_bytes();

        let outbox = conn.link.outbox();
        self.values.update(&mut conn.memory.values, &outbox);
        conn.memory.used_bytes = other_bytes + outbox.held_bytes();
        let mut own_bytes = other_bytes + outbox.own_bytes();
        if let Some(unbuilt) = &conn.unbuilt {
            let held = unbuilt.held();
            self.values.update(&mut conn.memory.held_values, &held);
            conn.memory.used_bytes += held.held_bytes();
            own_bytes += held.own_bytes();
        } else {
            self.values.forget(&mut conn.memory.held_values);
        }

        conn.memory.charge = Charge {
            own_bytes,
            request_bytes,
            socket_bytes,
            notification_bytes: conn
                .memory
                .used_bytes
                .min(OUTBOX_SLACK * conn.notifications.unsent_bytes()),
        };
    }

    /// Adds up this frontend's usage, and publishes it if it has changed by a step.
    fn update_total(&mut self) {
        let common_bytes = self.values.bytes(Source::Built) + self.view_bytes + self.dropped_bytes + self.list_bytes;
        self.held_bytes = self.charged.own_bytes + common_bytes;
        self.peak_bytes = self.peak_bytes.max(self.held_bytes);
        if self.held_bytes.abs_diff(self.published_bytes) >= self.share_bytes / PUBLISH_STEPS {
            self.shared
                .connections
                .change_held(self.published_bytes, self.held_bytes);
            self.published_bytes = self.held_bytes;
        }
        self.is_short = self.held_by_all() + self.doomed_bytes() > self.short_bytes();
    }

    /// Returns the usage above which memory is short.
    #[inline]
    fn short_bytes(&self) -> usize {
        slice_len(self.limit_bytes / PARTS * SHORT_PARTS)
    }

    /// Returns the length of the lent values while writes replace such values before they are sent, and otherwise 0.
    #[inline]
    fn doomed_bytes(&self) -> usize {
        let is_rewritten = self.values.bytes(Source::Dropped) > self.share_bytes / PARTS * REWRITTEN_PARTS;
        if is_rewritten {
            self.values.bytes(Source::Lent)
        } else {
            0
        }
    }

    fn is_below(&self, parts: usize) -> bool {
        self.held_by_all() < (self.limit_bytes / PARTS).saturating_mul(parts)
    }

    /// Returns the memory used by all of the server's connections, as far as this frontend knows.
    #[inline]
    fn held_by_all(&self) -> usize {
        // In the shared total, replace what this frontend has last published by what it holds now.
        let shared_bytes = self.shared.connections.held_bytes();
        (shared_bytes + self.held_bytes).saturating_sub(self.published_bytes)
    }
}

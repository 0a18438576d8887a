//! Closes the connections that waiting cannot help.
//!
//! Requests and replies wait for memory. Two things cannot: notifications, and the earlier states of znodes that are
//! kept for unbuilt or unsent replies. Other clients' writes cause both, and no slow reader may stop those writes.
//!
//! Invariant: a connection is closed here only if its client has stopped in the middle of a transfer, or has fallen so
//! far behind the writes that the memory limit is exceeded.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use metrics::{Counter, Metrics};
use runtime::clock::Now;
use tree::read_view::ReadView;
use tree::tree::Tree;

use super::connection::Conn;
use super::connection::budget::MemoryBudget;
use super::connection::table::ConnTable;
use super::connection::unbuilt::UnbuiltReplies;
use super::read::shared_lists::SharedLists;
use crate::mailbox::messages::ConnId;

/// While memory is short, a transfer may stall for its session timeout divided by this. That is half of the time after
/// which clients give up.
const STALL_DIVISOR: u32 = 3;
/// The shortest stall that closes a connection. It is enough if no transfer advances, and waiting clients run out of
/// time.
const STALL_MIN: Duration = Duration::from_secs(2);
/// The same for a request. Each of its bytes shows as progress, whereas a socket takes a reply in large steps.
const REQUEST_STALL_MIN: Duration = Duration::from_secs(1);
/// A client runs out of time when connections have waited for memory for its session timeout divided by this.
const PATIENCE_DIVISOR: u32 = 6;
/// The longest such wait. An application may give up on a request long before its session would expire.
const PATIENCE_MAX: Duration = Duration::from_secs(5);

/// Since when there have been connections that wait for memory.
#[derive(Default)]
pub(crate) struct Shortage(Option<Instant>);

impl Shortage {
    /// Returns whether a waiting client runs out of time. Call this at every periodic check while memory is short.
    fn is_urgent(&mut self, conns: &ConnTable, now: Instant) -> bool {
        let waiting = conns.iter().filter(|conn| conn.waits_for_memory());
        let Some(timeout) = waiting.map(Conn::timeout).min() else {
            self.0 = None;
            return false;
        };
        now >= *self.0.get_or_insert(now) + PATIENCE_MAX.min(timeout / PATIENCE_DIVISOR)
    }
}

/// The handler of one check of a frontend's connections.
pub(crate) struct Evictor<'a> {
    pub budget: &'a mut MemoryBudget,
    pub shortage: &'a mut Shortage,
    pub tree: &'a mut Tree,
    pub lists: &'a mut SharedLists,
    pub metrics: &'a mut Metrics,
}

impl Evictor<'_> {
    /// Closes the connections that are furthest behind the writes, until the others have room to grow.
    #[cold]
    pub(crate) fn evict_lagging(&mut self, conns: &mut ConnTable) {
        for conn in conns.iter_mut() {
            self.budget.update(conn);
        }
        self.collect_garbage();
        if !self.budget.is_overrun() {
            return;
        }

        // A state that several views share is freed only with the last. Doubling bounds the number of rounds.
        let mut count = 1;
        while self.budget.is_short_by_lag() {
            let mut lagging: Vec<_> = conns.iter_mut().filter(|conn| self.is_behind(conn)).collect();
            if lagging.is_empty() {
                return;
            }
            lagging.sort_by_cached_key(|conn| (Reverse(self.lag_bytes(conn)), oldest_view(conn)));
            for conn in lagging.into_iter().take(count) {
                self.evict(
                    conn,
                    "too much data has changed while its client was not reading fast enough",
                );
                self.collect_garbage();
                if !self.budget.is_short_by_lag() {
                    return;
                }
            }
            count *= 2;
        }
    }

    /// While memory is short, closes the connections whose transfer has stalled, the largest first.
    pub(crate) fn evict_stalled(&mut self, conns: &mut ConnTable, now: Now) {
        if !self.budget.is_short() {
            *self.shortage = Shortage::default();
            return;
        }
        self.budget.warn_of_largest(conns, now);
        let is_urgent = self.shortage.is_urgent(conns, now.instant);
        let mut transfers: Vec<_> = conns
            .iter_mut()
            .filter_map(|conn| Some((conn.stalled_for(now)?, conn)))
            .collect();
        let is_jammed = is_urgent && transfers.iter().all(|(stalled, conn)| *stalled >= stall_min(conn));
        transfers.sort_by_key(|(_, conn)| Reverse(conn.memory().used_bytes()));
        for (stalled, conn) in transfers {
            let has_stopped = stalled >= STALL_MIN.max(conn.timeout() / STALL_DIVISOR);
            if is_jammed || (has_stopped && self.budget.is_short()) {
                self.evict(conn, "it has stalled in the middle of a request or reply");
            }
        }
    }

    /// Frees what closed views have left.
    fn collect_garbage(&mut self) {
        while self.tree.has_view_garbage() {
            self.tree.collect_view_garbage();
        }
        self.budget.update_common(self.tree, self.lists);
    }

    /// Returns the memory that writes have caused for a connection.
    fn lag_bytes(&self, conn: &Conn) -> usize {
        let replies = conn.unbuilt().into_iter().flat_map(UnbuiltReplies::iter);
        let view_bytes: usize = replies.map(|reply| self.tree.bytes_saved_for(reply.point().view)).sum();
        view_bytes + conn.memory().notification_bytes() + self.budget.dropped_bytes_of(conn)
    }

    fn is_behind(&self, conn: &Conn) -> bool {
        conn.unbuilt().is_some() || self.lag_bytes(conn) > 0
    }

    /// Closes a connection and discards its unsent bytes. `reason` completes the sentence of the warning.
    fn evict(&mut self, conn: &mut Conn, reason: &str) {
        tracing::warn!(
            peer = %conn.peer(), session = %conn.session(),
            bytes = conn.memory().used_bytes(), limit_mib = self.budget.limit_bytes() >> 20,
            "closing a connection because ringkeeper.connectionMemoryMb is nearly exhausted and {reason}; the \
             client can reconnect"
        );
        conn.link().abandon();
        conn.close();
        conn.discard_unbuilt(self.tree, self.lists);
        self.budget.update(conn);
        self.metrics.count(Counter::ConnectionsLetGo, 1);
    }
}

/// Checks the connections with unsent bytes. Closes those that do not read their last replies, because no session
/// timeout ends them.
pub(crate) fn close_abandoned(sending: impl Iterator<Item = ConnId>, conns: &mut ConnTable, now: Now) {
    for id in sending {
        if let Some(conn) = conns.get(id)
            && let Some(stalled) = conn.stalled_for(now)
            && conn.awaits_last_replies()
            && stalled > conn.timeout()
        {
            conn.close();
        }
    }
}

fn stall_min(conn: &Conn) -> Duration {
    if conn.link().pending_bytes() > 0 || conn.link().socket_bytes() > 0 {
        STALL_MIN
    } else {
        REQUEST_STALL_MIN
    }
}

fn oldest_view(conn: &Conn) -> ReadView {
    conn.oldest_unbuilt()
        .map_or(ReadView::CURRENT, |reply| reply.point().view)
}

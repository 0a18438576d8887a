//! The memory limit of watches: `ringkeeper.watchMemoryMb`.
//!
//! Near the limit, a warning names the session whose watches use the most memory. At the limit, that session's
//! connection is closed, which removes its watches. Refusing a watch instead would not help, because a client that
//! restores its watches ignores the reply.
//!
//! Invariant: the watches exceed the limit by at most what each frontend adds between two checks (see [`STEPS`]), plus
//! the watches of closed connections that are still being removed.

use config::auto_limits::WatchLimit;
use metrics::{Counter, Metrics};
use output::logging::log_throttle::LogThrottle;
use runtime::clock;
use tree::watch::{WatcherId, Watches};

use super::connection::Conn;
use super::connection::table::ConnTable;
use super::context::Context;

/// The warning begins at this many of the limit's [`PARTS`].
const WARN_PARTS: u64 = 4;
const PARTS: u64 = 5;
/// A frontend checks the limit whenever its watches have grown by one *step*: its share of the limit divided by this.
const STEPS: u64 = 64;

/// This frontend's view of the limit.
pub(crate) struct WatchBudget {
    limit: WatchLimit,
    /// The memory that was last reported to the other frontends.
    published_bytes: u64,
    /// The memory above which the next turn checks the limit.
    due_above_bytes: u64,
    warnings: LogThrottle,
}

/// The memory of the watches, by connection.
struct Usage {
    /// The open connections that have watches, smallest first.
    open: Vec<Holder>,
    /// The memory of the closed connections, whose watches are being removed.
    leaving_bytes: u64,
}

/// An open connection that has watches. The order is by their memory.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Holder {
    bytes: u64,
    slot: u32,
}

impl WatchBudget {
    /// Creates the budget with the server's current limit, or with none if that is not known yet.
    pub(crate) fn new(context: &Context) -> WatchBudget {
        let limit = match context.shared.client_limits.get() {
            Some(limits) => limits.watches,
            None => WatchLimit::fixed(u64::MAX),
        };
        WatchBudget {
            limit,
            published_bytes: 0,
            due_above_bytes: 0,
            warnings: LogThrottle::of_clients(),
        }
    }

    /// Changes the limit, which takes effect at the next [`check`](WatchBudget::check).
    pub(crate) fn set_limit(&mut self, limit: WatchLimit) {
        self.limit = limit;
    }

    /// Returns whether the watches have grown by a step since the last [`check`](WatchBudget::check).
    #[inline]
    pub(crate) fn is_due(&self, watches: &Watches) -> bool {
        watches.memory_bytes() > self.due_above_bytes
    }

    /// Warns near the limit, and closes the connections with the most watches until the rest fit.
    pub(crate) fn check(&mut self, watches: &Watches, conns: &mut ConnTable, context: &Context, metrics: &mut Metrics) {
        let limit_bytes = self.limit.bytes(context.tree.borrow().memory_bytes());
        let own_bytes = watches.memory_bytes();
        let share_bytes = limit_bytes / context.count as u64;
        let limits = &context.shared.client_limits;
        let total_bytes = limits.change_watch_bytes(self.published_bytes, own_bytes);
        self.published_bytes = own_bytes;
        self.due_above_bytes = own_bytes + share_bytes / STEPS;

        // Returns how many bytes this frontend must free to get the watches down to `parts / PARTS` of the limit. A
        // frontend is responsible only for what exceeds that fraction of its own share, because the limit holds if
        // every frontend stays within its share.
        let bytes_above = |parts| {
            let of_all = total_bytes.saturating_sub(limit_bytes / PARTS * parts);
            let of_own = own_bytes.saturating_sub(share_bytes / PARTS * parts);
            of_all.min(of_own)
        };
        if bytes_above(WARN_PARTS) == 0 {
            return;
        }

        let usage = Usage::measure(watches, conns);
        if bytes_above(WARN_PARTS) > usage.leaving_bytes
            && let Some(largest) = usage.open.last()
        {
            let conn = conns.in_slot(largest.slot).expect("it was just listed");
            self.warn(conn, largest.bytes, limit_bytes);
        }

        let mut excess_bytes = bytes_above(PARTS).saturating_sub(usage.leaving_bytes);
        for holder in usage.open.iter().rev() {
            if excess_bytes == 0 {
                break;
            }
            let conn = conns.in_slot(holder.slot).expect("it was just listed");
            close(conn, holder.bytes, limit_bytes, metrics);
            excess_bytes = excess_bytes.saturating_sub(holder.bytes);
        }
    }

    fn warn(&mut self, conn: &Conn, bytes: u64, limit_bytes: u64) {
        let session = conn.session();
        if self
            .warnings
            .on_failed("watches", &session.to_string(), clock::monotonic())
        {
            tracing::warn!(
                %session, peer = %conn.peer(), bytes, limit_mib = limit_bytes >> 20,
                "the watches are near their memory limit, at which the connection with the most is closed; fix this \
                 client if it leaks watches, check whether the data has grown, or raise ringkeeper.watchMemoryMb"
            );
        }
    }
}

impl Usage {
    fn measure(watches: &Watches, conns: &mut ConnTable) -> Usage {
        let mut open = Vec::new();
        let mut leaving_bytes = 0;
        for slot in 0..conns.slot_count() as u32 {
            let bytes = watches.memory_bytes_of(WatcherId(slot));
            if bytes == 0 {
                continue;
            }
            match conns.in_slot(slot) {
                Some(conn) if !conn.link().is_closed() => open.push(Holder { bytes, slot }),
                _ => leaving_bytes += bytes,
            }
        }
        open.sort_unstable();
        Usage { open, leaving_bytes }
    }
}

fn close(conn: &mut Conn, bytes: u64, limit_bytes: u64, metrics: &mut Metrics) {
    tracing::warn!(
        session = %conn.session(), peer = %conn.peer(), bytes, limit_mib = limit_bytes >> 20,
        "closing the connection with the most watches, because they have reached their memory limit; restart this \
         client if it leaks watches, check whether the data has grown, or raise ringkeeper.watchMemoryMb"
    );
    conn.close();
    metrics.count(Counter::ConnectionsLetGo, 1);
}

//! Closes connections on the admin thread's orders, so that their clients move to other members.
//!
//! Invariant: only draining closes a proxy's connections. Otherwise the proxy would take the close as deliberate, and
//! disconnect its client.

use std::rc::Rc;

use ids::SessionId;
use metrics::Counter;
use process::shared::shedding::{Admission, Group, ShedOrder, ShedOutcome};
use runtime::clock::Now;
use runtime::work::{self, Slice};

use super::{Conn, Phase};
use crate::executor::turn::Roles;
use crate::frontend::Frontend;
use crate::mailbox::messages::ConnId;

/// ClickHouse reads this znode, below its chroot, at the start of each session. It never resumes a session.
const CLICKHOUSE_FIRST_READ: &str = "/keeper/feature_flags";
/// Rebalancing spares shorter sessions, because a Java client may wait 2 s before it reconnects.
const MOVABLE_TIMEOUT_MIN_MS: i32 = 4_000;
/// Rebalancing spares newer connections, whose clients may have just been moved, or be about to create an ephemeral.
const MOVABLE_AGE_MIN_MS: u64 = 2_000;
/// The units of work for closing a connection, most of it for the system call.
const CLOSE_UNITS: u64 = 8;

/// Executes the orders for this executor's frontend, each in slices.
pub(crate) async fn serve_orders(roles: Rc<Roles>) {
    let orders = {
        let frontend = roles.frontend();
        frontend.shared.shedding.orders[usize::from(frontend.index)].clone()
    };
    loop {
        let order = orders.next().await;
        let mut outcome = ShedOutcome { sessions: roles.frontend().by_session.len(), ..ShedOutcome::default() };
        let mut next_slot = Some(0);
        while let Some(slot) = next_slot.filter(|_| !order.reply.is_canceled()) {
            let now = Now::read();
            next_slot = roles.serve(now, |frontend| frontend.shed_slice(order.body, slot, &mut outcome, now));
            runtime::yield_now().await;
        }
        // The admin thread may have given up.
        let _ = order.reply.send(outcome);
    }
}

impl Frontend {
    /// Returns whether a handshake is turned away, so that its client tries another member.
    pub(super) fn turns_away(&mut self, id: ConnId, session: SessionId, timeout_ms: i32, now: Now) -> bool {
        if self.shared.shedding.is_draining() {
            return true;
        }
        let admission = self.shared.shedding.recent().admit(session, timeout_ms, now.monotonic);
        if admission == Admission::Returned {
            self.pin(id);
        }
        admission == Admission::Refused
    }

    /// Recognizes ClickHouse by a path that it reads.
    #[inline]
    pub(crate) fn note_clickhouse(&mut self, id: ConnId, path: &str) {
        if path.ends_with(CLICKHOUSE_FIRST_READ) {
            self.pin(id);
        }
    }

    fn pin(&mut self, id: ConnId) {
        if let Some(conn) = self.conn(id) {
            conn.is_pinned = true;
        }
    }

    /// Executes one slice of an order, starting at slot `first`. Returns the slot at which to continue, if any.
    fn shed_slice(&mut self, order: ShedOrder, first: usize, outcome: &mut ShedOutcome, now: Now) -> Option<usize> {
        let slice = Slice::begin();
        for slot in first..self.slots.len() {
            if outcome.closed == order.count_max {
                break;
            }
            if slice.is_used_up() {
                return Some(slot);
            }
            work::charge(1);
            let Some(conn) = self.slots[slot].conn.as_ref().filter(|conn| self.is_in(order.group, conn, now)) else {
                continue;
            };
            if order.spares_busy && is_busy(conn) {
                outcome.busy += 1;
                continue;
            }
            if order.group == Group::Movable {
                self.shared.shedding.recent().record(conn.session, now.monotonic);
            }
            self.close(conn.id);
            self.metrics.count(Counter::ConnectionsShed, 1);
            work::charge(CLOSE_UNITS);
            outcome.closed += 1;
        }
        None
    }

    fn is_in(&self, group: Group, conn: &Conn, now: Now) -> bool {
        let is_client = conn.session != SessionId::NONE || conn.phase == Phase::Establishing;
        if !is_client || conn.link.is_closed() {
            return false;
        }
        match (group, &conn.proxy) {
            (Group::HealthChecks, Some(hello)) => hello.is_health_check,
            (Group::Proxied, Some(_)) | (Group::Direct, None) => true,
            (Group::Movable, None) => self.is_movable(conn, now),
            (Group::Percentage(percent), None) => random::bits() % 100 < u64::from(percent),
            _ => false,
        }
    }

    /// Returns whether a session survives a disconnection, and holds no lock that its client might give up meanwhile.
    fn is_movable(&self, conn: &Conn, now: Now) -> bool {
        let tree = self.tree.borrow();
        let is_global = tree.has_session(conn.session);
        let owns_ephemerals = tree.ephemerals_of(conn.session, "").next().is_some();
        let is_new = now.wall.to_i64().abs_diff(conn.stats.established.to_i64()) < MOVABLE_AGE_MIN_MS;
        let survives = is_global && conn.timeout_ms >= MOVABLE_TIMEOUT_MIN_MS;
        conn.phase == Phase::Serving && survives && !conn.is_pinned && !is_new && !owns_ephemerals
    }
}

/// Returns whether a request has arrived whose reply is not sent yet.
fn is_busy(conn: &Conn) -> bool {
    !conn.queue.is_empty() || conn.rewatch.is_some() || conn.received_bytes > 0 || conn.link.pending_bytes() > 0
}

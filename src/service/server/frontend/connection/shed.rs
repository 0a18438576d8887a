//! Closes connections on the admin thread's orders, so that their clients move to other members.
//!
//! Invariant: a proxy's connections are closed only when the member drains. If the member closed one at another time,
//! the proxy would treat the close as deliberate, and would disconnect its client.

use ids::SessionId;
use runtime::clock::Now;
use runtime::work;
use shared::shedding::{Group, ShedOrder, ShedOutcome};
use tree::tree::Tree;

use super::{Conn, Phase};
use crate::frontend::context::Context;

/// The shortest session timeout at which rebalancing closes a connection. A Java client may wait 2 s before it
/// reconnects, so a session with a shorter timeout could expire meanwhile.
const MOVABLE_TIMEOUT_MIN_MS: i32 = 4_000;
/// The age from which rebalancing closes a connection. The client of a newer connection may have just been moved, or
/// may be about to create an ephemeral.
const MOVABLE_AGE_MIN_MS: u64 = 2_000;
/// The units of work for closing a connection, most of it for the system call.
const CLOSE_UNITS: u64 = 8;

/// Closes a connection if the order covers it, and returns whether it did.
pub(crate) fn close_if_covered(
    conn: &mut Conn,
    order: ShedOrder,
    outcome: &mut ShedOutcome,
    context: &Context,
    now: Now,
) -> bool {
    if !is_in_group(&context.tree.borrow(), order.group, conn, now) {
        return false;
    }
    if order.spares_busy && is_busy(conn) {
        outcome.busy += 1;
        return false;
    }
    if order.group == Group::Movable {
        context.shared.shedding.recent().record(conn.session(), now.monotonic);
    }
    conn.close();
    work::charge(CLOSE_UNITS);
    outcome.closed += 1;
    true
}

/// Returns whether an open client connection belongs to `group`. For a percentage, that is decided at random.
fn is_in_group(tree: &Tree, group: Group, conn: &Conn, now: Now) -> bool {
    let is_client = conn.session() != SessionId::NONE || conn.phase() == Phase::Establishing;
    if !is_client || conn.link().is_closed() {
        return false;
    }
    match (group, conn.route().proxy()) {
        (Group::HealthChecks, Some(hello)) => hello.is_health_check,
        (Group::Proxied, Some(_)) | (Group::Direct, None) => true,
        (Group::Movable, None) => is_movable(tree, conn, now),
        (Group::Percentage(percent), None) => random::bits() % 100 < u64::from(percent),
        _ => false,
    }
}

/// Returns whether rebalancing may close this connection. Its session must survive the move, so it must be global and
/// have a long enough timeout. It must own no ephemerals, because a client may give up a lock while it is disconnected.
/// New and pinned connections are spared too.
fn is_movable(tree: &Tree, conn: &Conn, now: Now) -> bool {
    let is_global = tree.has_session(conn.session());
    let owns_ephemerals = tree.ephemerals_of(conn.session()).next().is_some();
    let age_ms = now.wall.to_i64().abs_diff(conn.stats().established.to_i64());
    let is_new = age_ms < MOVABLE_AGE_MIN_MS;
    let survives = is_global && conn.timeout_ms() >= MOVABLE_TIMEOUT_MIN_MS;

    conn.phase() == Phase::Serving && survives && !conn.is_pinned() && !is_new && !owns_ephemerals
}

/// Returns whether a request has arrived whose reply is not sent yet.
fn is_busy(conn: &Conn) -> bool {
    !conn.pipeline().is_empty()
        || conn.unbuilt().is_some()
        || conn.restoration().has_pending()
        || conn.memory().has_received()
        || conn.link().pending_bytes() > 0
}

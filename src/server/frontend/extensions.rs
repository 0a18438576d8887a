//! Decides which of ClickHouse Keeper's extensions a connection has.
//!
//! Invariant: once decided, they stay the same, because a client reads the flags only once. A connection that has the writes is
//! closed under a leader that lacks them.

use std::sync::atomic::Ordering;

use output::log_throttle::LogThrottle;
use proto::keeper::Extensions;

use super::connection::Conn;
use super::connection::table::ConnTable;
use super::context::Context;
use super::responder::Responder;

/// Returns the extensions that a new connection can have.
pub fn offered(context: &Context) -> Extensions {
    let is_limited = context.shared.leader_lacks_extensions.load(Ordering::Relaxed);
    context
        .settings
        .extensions()
        .min(if is_limited { Extensions::Reads } else { Extensions::All })
}

/// Handles a first request that reads `path` to discover the extensions. An ordinary znode at that path takes precedence.
pub fn grant(Responder { conn, context, now, .. }: &mut Responder<'_>, path: &str, warnings: &mut LogThrottle) {
    if context.tree.borrow().get(path).is_some() {
        if warnings.on_failed("extensions", path, now.monotonic) {
            tracing::warn!(
                path, peer = %conn.peer(),
                "an ordinary znode hides the feature flags, so ClickHouse may send requests that fail; delete that \
                 znode if it was copied from ClickHouse Keeper"
            );
        }
    } else if let Some((extensions, _)) = offered(context).announcement(path) {
        conn.dialect.extensions = Some(extensions);
        conn.is_pinned = true;
    }
}

/// Closes the connections whose extensions the new leader lacks. Their clients reconnect, and read the flags again.
pub fn close_unsupported(conns: &mut ConnTable, context: &Context) {
    let offered = offered(context);
    if offered < context.settings.extensions() {
        conns
            .iter_mut()
            .filter(|conn| conn.extensions() > offered)
            .for_each(Conn::close);
        if context.index == 0 {
            tracing::warn!(
                "the leader lacks ClickHouse Keeper's writes, so sessions that have them are disconnected; use \
                 ringkeeper.keeperExtensions=reads until all members are upgraded"
            );
        }
    }
}

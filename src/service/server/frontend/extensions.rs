//! Decides which of ClickHouse Keeper's extensions a connection has.
//!
//! Invariant: a connection's extensions never change once they are decided, because a client reads the feature flags
//! only once. If a new leader lacks the extensions that write, the connections that have those extensions are closed.

use output::logging::log_throttle::LogThrottle;
use proto::keeper::{Extensions, FirstRequest};

use super::connection::Conn;
use super::connection::table::ConnTable;
use super::context::Context;
use super::pipeline::RequestContext;
use super::responder::Responder;

/// Returns the extensions that a new connection can have.
pub(crate) fn offered(context: &Context) -> Extensions {
    let configured = context.settings.extensions();
    if context.leader_lacks_extensions {
        configured.min(Extensions::Reads)
    } else {
        configured
    }
}

/// Lets a connection's first request decide its extensions. Requests that only set up the connection or keep it alive
/// decide nothing.
///
/// The deciding request always turns the extensions off here. If it is the read with which a client discovers the
/// extensions, its path is returned. The caller must then call [`grant`] to turn them on, unless it throttles the
/// request.
#[inline]
pub(crate) fn on_request(conn: &mut Conn, request: RequestContext, body: &[u8]) -> Option<&'static str> {
    if conn.has_decided_extensions() {
        return None;
    }
    let discovery_path = match FirstRequest::new(request.xid, request.kind.closest_opcode(), body) {
        FirstRequest::Preliminary => return None,
        FirstRequest::Discovery(path) => Some(path),
        FirstRequest::Other => None,
    };
    conn.decide_extensions(Extensions::Off);
    discovery_path
}

/// Handles a first request that reads `path` to discover the extensions. An ordinary znode at that path takes
/// precedence.
pub(crate) fn grant(client: &mut Responder<'_>, path: &str, warnings: &mut LogThrottle) {
    let Responder { conn, context, now, .. } = client;
    if context.tree.borrow().get(path).is_some() {
        if warnings.on_failed("extensions", path, now.monotonic) {
            tracing::warn!(
                path, peer = %conn.peer(),
                "an ordinary znode hides the feature flags, so ClickHouse may send requests that fail; delete that \
                 znode if it was copied from ClickHouse Keeper"
            );
        }
    } else if let Some((extensions, _)) = offered(context).announcement(path) {
        conn.decide_extensions(extensions);
        conn.pin();
    }
}

/// Closes the connections whose extensions the new leader lacks. Their clients reconnect, and read the flags again.
pub(crate) fn close_unsupported(conns: &mut ConnTable, context: &Context) {
    let offered = offered(context);
    if offered >= context.settings.extensions() {
        return;
    }
    for conn in conns.iter_mut() {
        if conn.extensions() > offered {
            conn.close();
        }
    }
    if context.is_first_frontend() {
        tracing::warn!(
            "the leader lacks ClickHouse Keeper's writes, so sessions that have them are disconnected; use \
             ringkeeper.keeperExtensions=reads until all members are upgraded"
        );
    }
}

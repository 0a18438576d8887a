//! Ends the connections of a port that a reconfiguration has closed.
//!
//! A connection stays if its port has only got another number, as in ZooKeeper.

use config::LocalSettings;
use net::conn::Connection;

use super::connection::table::ConnTable;
use super::connection::{Conn, Phase};
use crate::mailbox::messages::ConnId;

/// Closes the connections that no port would accept. Those that await replies are only read no further, and are returned.
pub(super) fn stop_connections(conns: &mut ConnTable, local: &LocalSettings) -> Vec<ConnId> {
    let mut stopped = Vec::new();
    for conn in conns.iter_mut().filter(|conn| !has_port(conn, local)) {
        let awaits_replies = !conn.pipeline().is_empty() || conn.unbuilt().is_some() || conn.link().pending_bytes() > 0;
        if conn.phase() == Phase::Serving && awaits_replies {
            conn.stop_reading();
            stopped.push(conn.id());
        } else {
            conn.close();
        }
    }
    stopped
}

/// Returns whether a port accepts connections like `conn`: at its local address, and with or without TLS.
fn has_port(conn: &Conn, local: &LocalSettings) -> bool {
    let Some(Ok(address)) = conn.link().connection().map(Connection::local_addr) else {
        return false;
    };
    if conn.link().is_sealed() {
        local.accepts_tls_at(address.ip())
    } else {
        local.accepts_plaintext_at(address.ip())
    }
}

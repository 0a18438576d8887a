//! Logs why clients are refused.
//!
//! Invariant: each address has its own limit, so a client in a retry loop does not hide the failure of another.

use std::net::{IpAddr, SocketAddr};

use ids::Zxid;
use output::logging::log_throttle::LogThrottle;
use proto::frame::FrameError;
use runtime::clock;
use shared::LimitReached;

/// Logs each cause once per address, and again after a growing interval.
pub(crate) struct RefusalLog {
    throttle: LogThrottle,
}

impl Default for RefusalLog {
    fn default() -> RefusalLog {
        RefusalLog {
            throttle: LogThrottle::of_clients(),
        }
    }
}

impl RefusalLog {
    /// Logs a connection that `maxClientCnxns` or `maxCnxns` refuses.
    pub(crate) fn on_connection_limit(&mut self, address: IpAddr, reached: LimitReached) {
        let LimitReached { from_address, total } = reached;
        if self.is_due(address, "connection limit") {
            tracing::warn!(%address, from_address, total, "connection refused: maxClientCnxns or maxCnxns reached");
        }
    }

    /// Logs a connection that is closed because a frame's length is negative or above the limit.
    pub(crate) fn on_invalid_frame(&mut self, peer: SocketAddr, error: FrameError) {
        if self.is_due(peer.ip(), "frame length") {
            tracing::warn!(
                %peer,
                %error,
                "closing a connection that sent an invalid frame length; raise jute.maxbuffer or send less at once, in \
                 ClickHouse with a lower max_block_size"
            );
        }
    }

    /// Logs a handshake that is refused because its client has `seen` a zxid beyond the `applied` one.
    pub(crate) fn on_client_ahead(&mut self, peer: SocketAddr, seen: Zxid, applied: Zxid) {
        if self.is_due(peer.ip(), "later state") {
            tracing::warn!(
                %peer,
                %seen,
                %applied,
                "refusing a client that has seen a later state than this server; it must try another"
            );
        }
    }

    fn is_due(&mut self, address: IpAddr, cause: &str) -> bool {
        self.throttle.on_failed(&address.to_string(), cause, clock::monotonic())
    }
}

//! The PROXY protocol port, on which trusted load balancers state the address of each connection's client.
//!
//! The header is read before the frontend registers the connection. Limits, ACLs and logs therefore see only the
//! client's address. TLS and the session handshake follow as on the other client ports.
//!
//! Invariant: nothing is read from an untrusted sender, and a sender's own address never becomes an identity.

use std::cell::Cell;
use std::time::Duration;

use config::LocalSettings;
use metrics::Counter;
use net::buffer::ReceiveBuffer;
use net::conn::Connection;
use proto::proxy_protocol::{Header, HeaderError};

use super::incoming::PortTlsMode;

/// The maximum length of a header, in bytes. HAProxy has the same limit by default. The longest certificate subject
/// that a header can carry takes half of this length.
const HEADER_LEN_MAX: usize = 16 * 1024;

/// The maximum number of connections per frontend that wait for their header, unless `maxCnxns` is lower. It equals the
/// default listen backlog, because a proxy that moves all sessions of a member connects many times before it writes.
const WAITING_MAX: u32 = 4096;

/// Why a connection was closed before its client was known.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HeaderRejection {
    #[error("the sender disconnected")]
    Gone,
    #[error("the sender is not trusted; if it is your load balancer, add it to ringkeeper.proxyProtocolSenders")]
    Untrusted,
    #[error("too many connections are waiting for their header; check maxCnxns and the load balancer")]
    TooManyWaiting,
    #[error("{0}; configure the load balancer to send version 2 (send-proxy-v2 in HAProxy), or use the client port")]
    Invalid(#[from] HeaderError),
    #[error("the header exceeds {HEADER_LEN_MAX} bytes; configure the load balancer to send fewer optional fields")]
    TooLong,
    #[error("no header arrived within nio.sessionlessCnxnTimeout; configure the load balancer to send one")]
    TimedOut,
}

impl HeaderRejection {
    /// Returns the counter of such rejections, or `None` if they are not reported.
    pub(crate) fn counter(&self) -> Option<Counter> {
        match self {
            HeaderRejection::Gone => None,
            HeaderRejection::Untrusted => Some(Counter::ProxySenderUntrusted),
            HeaderRejection::TooManyWaiting => Some(Counter::ConnectionRejected),
            _ => Some(Counter::ProxyHeaderErrors),
        }
    }
}

/// Reads the headers of one frontend's connections.
#[derive(Debug, Default)]
pub(crate) struct HeaderReader {
    /// The number of connections whose header is being read.
    waiting: Cell<u32>,
}

impl HeaderReader {
    /// Receives the header from a trusted sender. The bytes after it are left in `inbox`.
    ///
    /// # Cancel safety
    /// If cancelled, the connection still counts as waiting. Cancel only when the server stops.
    pub(crate) async fn read(
        &self,
        link: &Connection,
        inbox: &mut ReceiveBuffer,
        local: &LocalSettings,
    ) -> Result<Header, HeaderRejection> {
        if !local.proxy_protocol.trusts(link.peer_addr().ip()) {
            return Err(HeaderRejection::Untrusted);
        }
        let waiting_max = if local.max_cnxns == 0 {
            WAITING_MAX
        } else {
            local.max_cnxns.min(WAITING_MAX)
        };
        if self.waiting.get() >= waiting_max {
            return Err(HeaderRejection::TooManyWaiting);
        }
        self.waiting.update(|waiting| waiting + 1);
        let timeout = Duration::from_millis(local.sessionless_timeout_ms.into());
        let header = runtime::timeout(timeout, receive_header(link, inbox)).await;
        self.waiting.update(|waiting| waiting - 1);
        header.unwrap_or(Err(HeaderRejection::TimedOut))
    }
}

/// Returns the port's TLS mode. It accepts plaintext only if another client port accepts that from other hosts.
pub(crate) fn tls_mode(local: &LocalSettings) -> Option<PortTlsMode> {
    match local.tls {
        None => None,
        Some(_) if local.is_tls_only() => Some(PortTlsMode::Required),
        Some(_) => Some(PortTlsMode::Optional),
    }
}

async fn receive_header(link: &Connection, inbox: &mut ReceiveBuffer) -> Result<Header, HeaderRejection> {
    while inbox.bytes().len() < HEADER_LEN_MAX {
        let has_ended = matches!(link.receive(inbox).await, Ok(0) | Err(_));
        // A health check may connect and close without sending anything.
        if has_ended && inbox.bytes().is_empty() {
            return Err(HeaderRejection::Gone);
        }
        if has_ended {
            return Err(HeaderError::Malformed.into());
        }

        let received = inbox.bytes();
        let start = &received[..received.len().min(HEADER_LEN_MAX)];
        if let Some((header, len)) = Header::decode(start)? {
            inbox.skip(len);
            return Ok(header);
        }
    }
    Err(HeaderRejection::TooLong)
}

/// Returns whether a new connection must start with a header. It must if its local port cannot be determined.
pub(crate) fn expects_header(link: &Connection, local: &LocalSettings) -> bool {
    let Some(proxy_port) = local.proxy_protocol.port else {
        return false;
    };
    match link.local_addr() {
        Ok(address) => address.port() == proxy_port,
        Err(_) => true,
    }
}

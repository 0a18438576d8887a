//! The PROXY protocol port, on which trusted load balancers state the address of each connection's client.
//!
//! The header is read before the frontend registers the connection. Limits, ACLs and logs therefore see only the
//! client's address. TLS and the session handshake follow as on the other client ports.
//!
//! Invariant: nothing is read from an untrusted sender, and a sender's own address never becomes an identity.

use std::cell::Cell;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use config::LocalSettings;
use metrics::Counter;
use net::buffer::ReceiveBuffer;
use net::conn::Connection;
use proto::proxy_protocol::{Header, HeaderError};
use runtime::clock;

use super::ProxySender;
use super::incoming::PortTlsMode;
use crate::frontend::Frontend;
use crate::mailbox::messages::ConnId;

/// The longest header, in bytes. HAProxy's limit is the same by default, and the longest subject takes half of it.
const HEADER_LEN_MAX: usize = 16 * 1024;

/// The maximum number of connections per frontend that wait for their header, unless `maxCnxns` is lower. It equals the
/// default listen backlog, because a proxy that moves all sessions of a member connects many times before it writes.
const WAITING_MAX: u32 = 4096;

/// Why a connection was closed before its client was known.
#[derive(Debug, thiserror::Error)]
pub(super) enum HeaderRejection {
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

/// Reads the headers of one frontend's connections.
#[derive(Debug, Default)]
pub(super) struct HeaderReader {
    waiting: Cell<u32>,
}

impl HeaderReader {
    /// Receives the header from a trusted sender. The bytes after it are left in `inbox`.
    ///
    /// # Cancel safety
    /// If cancelled, the connection still counts as waiting. Cancel only when the server stops.
    pub(super) async fn read(
        &self,
        link: &Connection,
        inbox: &mut ReceiveBuffer,
        local: &LocalSettings,
    ) -> Result<Header, HeaderRejection> {
        if !local.proxy_protocol.trusts(link.peer_addr().ip()) {
            return Err(HeaderRejection::Untrusted);
        }
        let waiting_max = if local.max_cnxns == 0 { WAITING_MAX } else { local.max_cnxns.min(WAITING_MAX) };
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

/// Returns the port's TLS mode. It accepts what the other client ports accept from other hosts.
pub(super) fn tls_mode(local: &LocalSettings) -> Option<PortTlsMode> {
    local.tls.as_ref().map(|_| if local.is_tls_only() { PortTlsMode::Required } else { PortTlsMode::Optional })
}

async fn receive_header(link: &Connection, inbox: &mut ReceiveBuffer) -> Result<Header, HeaderRejection> {
    while inbox.bytes().len() < HEADER_LEN_MAX {
        if matches!(link.receive(inbox).await, Ok(0) | Err(_)) {
            // A health check may connect and close without sending anything.
            return Err(if inbox.bytes().is_empty() { HeaderRejection::Gone } else { HeaderError::Malformed.into() });
        }
        if let Some((header, len)) = Header::decode(&inbox.bytes()[..inbox.bytes().len().min(HEADER_LEN_MAX)])? {
            inbox.skip(len);
            return Ok(header);
        }
    }
    Err(HeaderRejection::TooLong)
}

impl Frontend {
    /// Returns whether a new connection must start with a header. In doubt it must.
    pub(super) fn expects_header(&self, link: &Connection) -> bool {
        let port = self.settings.config.local.proxy_protocol.port;
        port.is_some_and(|port| !link.local_addr().is_ok_and(|local| local.port() != port))
    }

    /// Gives a newly registered connection the identities that its header states.
    pub(super) fn apply_header(&mut self, id: ConnId, sender: SocketAddr, header: &Header) {
        let Some(conn) = self.conn(id) else { return };
        conn.sender = Some(ProxySender { address: sender.ip(), terminates_tls: header.subject.is_some() });
        if header.addresses.is_none() {
            conn.identities = Arc::from([]);
        }
        if let Some(subject) = header.subject.as_deref().filter(|subject| !subject.is_empty())
            && !self.add_subject(id, subject)
        {
            self.log_auth_failure(id, "the certificate's subject is too long", "client rejected");
            self.close(id);
        }
    }

    /// Counts a rejected connection, and logs it unless the same failure was logged recently.
    pub(super) fn report_header_rejection(&mut self, sender: SocketAddr, rejection: &HeaderRejection) {
        let counter = match rejection {
            HeaderRejection::Gone => return,
            HeaderRejection::Untrusted => Counter::ProxySenderUntrusted,
            HeaderRejection::TooManyWaiting => Counter::ConnectionRejected,
            HeaderRejection::Invalid(_) | HeaderRejection::TooLong | HeaderRejection::TimedOut => {
                Counter::ProxyHeaderErrors
            }
        };
        self.metrics.count(counter, 1);
        let reason = rejection.to_string();
        if self.auth_failure_log.on_failed(&sender.ip().to_string(), &reason, clock::monotonic()) {
            tracing::warn!(peer = %sender, "closing a connection on the PROXY protocol port: {reason}");
        }
    }
}

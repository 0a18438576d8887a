//! Connects to a host by trying each of its addresses in order, within one timeout.
//!
//! Each address gets an equal share of the remaining time, so an unresponsive address leaves time for the next.
//!
//! The kernel repeats a lost SYN only after a second. Further attempts therefore start meanwhile, and the first result
//! of any of them counts.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future;
use net::buffer::Pool;
use net::conn::{Connection, ConnectionOptions};
use net::dns::{LookupError, Resolver};
use runtime::sleep;

use super::LinkError;

/// The timeout for the TLS handshake and for authentication.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The time between the attempts to connect to one address.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(350);

/// The host and port to connect to, and the timeout.
pub(super) struct DialTarget {
    pub(super) host: Box<str>,
    pub(super) port: u16,
    pub(super) timeout: Duration,
}

/// Resolves the host and connects to it.
///
/// # Errors
/// The lookup failed, or the error of the last address tried.
///
/// # Cancel safety
/// If cancelled, no connection remains.
pub(super) async fn dial(
    target: &DialTarget,
    resolver: &Resolver,
    options: ConnectionOptions,
    pool: &Rc<Pool>,
) -> Result<Connection, LinkError> {
    let deadline = runtime::now() + target.timeout;
    let timed_out = async {
        sleep(target.timeout).await;
        Err(LookupError::Unavailable("timed out".into()))
    };
    let addresses = future::or(resolver.resolve(&target.host, target.port), timed_out).await?;
    let mut last_error = LinkError::TIMED_OUT;
    for (tried, address) in addresses.iter().enumerate() {
        let time_left = deadline.saturating_duration_since(runtime::now());
        let attempt_timeout = time_left / u32::try_from(addresses.len() - tried).unwrap_or(u32::MAX);
        if attempt_timeout.is_zero() {
            return Err(LinkError::TIMED_OUT);
        }
        match connect(canonical(*address), attempt_timeout, options, pool).await {
            Ok(connection) => return Ok(connection),
            Err(error) => last_error = error.into(),
        }
    }
    Err(last_error)
}

/// Connects to one address, with three attempts that fill the kernel's wait for the first.
async fn connect(
    address: SocketAddr,
    timeout: Duration,
    options: ConnectionOptions,
    pool: &Rc<Pool>,
) -> io::Result<Connection> {
    let attempt_after = async |delay| {
        sleep(delay).await;
        // The first attempt ends all of them when it times out.
        Connection::connect(address, timeout, options, pool).await
    };
    let first = Connection::connect(address, timeout, options, pool);
    let further = future::or(attempt_after(ATTEMPT_INTERVAL), attempt_after(2 * ATTEMPT_INTERVAL));
    future::or(first, further).await
}

/// Converts an IPv4-mapped IPv6 address to IPv4. A resolver may return one, and a host without IPv6 cannot reach it.
fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

/// Runs `work` with a timeout of [`HANDSHAKE_TIMEOUT`].
pub(super) async fn with_handshake_timeout<T>(
    work: impl Future<Output = Result<T, LinkError>>,
) -> Result<T, LinkError> {
    let timed_out = async {
        sleep(HANDSHAKE_TIMEOUT).await;
        Err(LinkError::HandshakeTimedOut)
    };
    future::or(work, timed_out).await
}

//! Connects to a host by trying each of its addresses in order, within one timeout.
//!
//! Each address gets an equal share of the remaining time, so an unresponsive address leaves time for the next.
//!
//! The kernel repeats a lost SYN only after a second. Further attempts therefore start meanwhile, and the first result
//! of any of them counts.
//!
//! A dial can also have a hint: an address that DNS may not have yet. The host name gets a head start, so a hint changes
//! nothing while the name works.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures_lite::future;
use net::buffer::Pool;
use net::conn::{Connection, ConnectionOptions};
use net::dns::{LookupError, Resolver};
use runtime::notify::Notify;
use runtime::sleep;

use super::LinkError;
use super::messages::{AddressHint, Reached};

/// The timeout for the TLS handshake and for authentication.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The time between the attempts to connect to one address.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(350);

/// How long the addresses of a host name may take to answer before a hint is dialled too.
const NAME_HEAD_START: Duration = Duration::from_millis(300);
/// The same time for a hint that is a last resort. It exceeds any round trip between members.
const NAME_HEAD_START_LONG: Duration = Duration::from_secs(1);
/// The timeout for connecting to a hint. It is short, because it can delay the news that a member is down.
const HINT_TIMEOUT: Duration = Duration::from_secs(1);

/// The host and port to connect to, and the timeout.
pub(super) struct DialTarget {
    pub(super) host: Box<str>,
    pub(super) port: u16,
    pub(super) hint: Option<AddressHint>,
    pub(super) timeout: Duration,
}

/// Resolves the host, and connects to it or to its hint.
///
/// # Errors
/// The lookup failed, or the error of the last address tried. The host name's error takes precedence over the hint's.
///
/// # Cancel safety
/// If cancelled, no connection remains.
pub(super) async fn dial(
    target: &DialTarget,
    resolver: &Resolver,
    options: ConnectionOptions,
    pool: &Rc<Pool>,
) -> Result<(Connection, Reached), LinkError> {
    let deadline = runtime::now() + target.timeout;
    let timed_out = async {
        sleep(target.timeout).await;
        Err(LookupError::Unavailable("timed out".into()))
    };
    let resolved = future::or(resolver.resolve(&target.host, target.port), timed_out).await;
    let named: Vec<IpAddr> = resolved
        .iter()
        .flatten()
        .map(|address| address.ip().to_canonical())
        .collect();

    let by_name = async {
        let connection = connect_in_turn(&resolved?, deadline, options, pool).await?;
        let address = connection.peer_addr().ip().to_canonical();
        Ok((connection, Reached::Name(address)))
    };
    let by_hint = async |address: IpAddr| {
        let timeout = HINT_TIMEOUT.min(target.timeout);
        let connection = connect(SocketAddr::new(address, target.port), timeout, options, pool).await?;
        Ok((connection, Reached::Hint(address)))
    };
    let (address, head_start) = match target.hint {
        Some(AddressHint::Fallback(address)) if !named.contains(&address) => (address, NAME_HEAD_START),
        Some(AddressHint::LastResort(address)) if !named.contains(&address) => (address, NAME_HEAD_START_LONG),
        Some(AddressHint::Replacement(address)) if !named.contains(&address) => return by_hint(address).await,
        Some(_) | None => return by_name.await,
    };
    // The box keeps the future of every dial from having room for both attempts.
    Box::pin(with_fallback(by_name, head_start, by_hint(address))).await
}

/// Returns the first success, or else the error of `preferred`. `fallback` starts when `preferred` has failed, or has
/// used up its head start.
async fn with_fallback<T>(
    preferred: impl Future<Output = Result<T, LinkError>>,
    head_start: Duration,
    fallback: impl Future<Output = Result<T, LinkError>>,
) -> Result<T, LinkError> {
    let preferred_failed = Notify::default();
    let fallback_failed = Notify::default();
    let preferred = async {
        let result = preferred.await;
        if result.is_err() {
            preferred_failed.notify();
            fallback_failed.wait().await;
        }
        result
    };
    let fallback = async {
        future::or(preferred_failed.wait(), sleep(head_start)).await;
        let result = fallback.await;
        if result.is_err() {
            fallback_failed.notify();
            future::pending::<()>().await;
        }
        result
    };
    future::or(preferred, fallback).await
}

/// Connects to the first of `addresses` that answers within its share of the time.
async fn connect_in_turn(
    addresses: &[SocketAddr],
    deadline: Instant,
    options: ConnectionOptions,
    pool: &Rc<Pool>,
) -> Result<Connection, LinkError> {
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

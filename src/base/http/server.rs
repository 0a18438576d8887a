//! The HTTP/1 server of the admin port and of the metrics ports. It runs on tokio.
//!
//! Invariant: a port has at most [`CONNECTIONS_MAX`] connections, each with a limited lifetime. Idle or slow ones
//! never keep a new one waiting.

mod slots;

use std::convert::Infallible;
use std::error::Error;
use std::io;
use std::pin::pin;
use std::time::Duration;

use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use proto::proxy_protocol::{FIXED_LEN, Header};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, Interest};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

pub use slots::Slot;
use slots::Slots;

/// The most connections of one port.
pub const CONNECTIONS_MAX: usize = 64;
/// The lifetime of a connection to a metrics port.
pub const METRICS_LIFETIME: Duration = Duration::from_secs(600);
/// How long a response may continue after its connection's lifetime.
const LAST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before `accept` is retried, for example when file descriptors have run out.
const ACCEPT_RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The pause before an incomplete PROXY protocol header is examined again. Peeking does not wait for further bytes.
const PEEK_PAUSE: Duration = Duration::from_millis(20);

/// Spawns the task that `start` returns for each connection. The task is cancelled if a newer connection needs its
/// [`Slot`]. Runs until the process exits.
pub async fn accept<F>(listener: TcpListener, start: impl Fn(TcpStream, Slot) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let mut slots = Slots::default();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_RETRY_PAUSE).await;
            continue;
        };
        slots.make_room().await;
        let slot = Slot::default();
        let task = tokio::spawn(start(stream, slot.clone()));
        slots.add(slot, task);
        // Let the connection begin its request before a burst of later ones is accepted.
        yield_now().await;
    }
}

/// Discards the PROXY protocol header that some load balancers also send in health checks, and returns whether there
/// was one. Its contents are ignored, so the sender need not be trusted.
///
/// # Errors
/// If the connection ends, or its first bytes or the header take longer than `limit`.
pub async fn skip_proxy_header(stream: &mut TcpStream, limit: Duration) -> io::Result<bool> {
    timeout(limit, discard_proxy_header(stream)).await?
}

/// Reads a PROXY protocol header if the stream starts with one, and returns whether it did.
async fn discard_proxy_header(stream: &mut TcpStream) -> io::Result<bool> {
    let mut fixed = [0; FIXED_LEN];
    loop {
        let len = stream.peek(&mut fixed).await?;
        if len == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if Header::decode(&fixed[..len]).is_err() {
            return Ok(false);
        }
        if len == FIXED_LEN {
            break;
        }
        let readiness = stream.ready(Interest::READABLE).await?;
        if readiness.is_read_closed() {
            return Ok(false);
        }
        sleep(PEEK_PAUSE).await;
    }

    // The fixed part ends with the length of the rest.
    let [.., high, low] = fixed;
    let mut header = vec![0; FIXED_LEN + usize::from(u16::from_be_bytes([high, low]))];
    stream.read_exact(&mut header).await?;
    Ok(true)
}

/// Answers a connection's requests. It is closed if a request's header takes longer than `idle`, and after `lifetime`,
/// so that a client that stops reading frees its slot. A client's errors are not logged.
pub async fn serve<B, F>(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    idle: Duration,
    lifetime: Duration,
    answer: impl Fn(Request<Incoming>) -> F,
) where
    B: Body<Error: Into<Box<dyn Error + Send + Sync>>> + 'static,
    F: Future<Output = Response<B>>,
{
    let service = service_fn(|request| async { Ok::<_, Infallible>(answer(request).await) });
    let mut server = http1::Builder::new();
    server.timer(TokioTimer::new()).header_read_timeout(idle);

    let mut connection = pin!(server.serve_connection(TokioIo::new(stream), service));
    if timeout(lifetime, connection.as_mut()).await.is_err() {
        connection.as_mut().graceful_shutdown();
        _ = timeout(LAST_RESPONSE_TIMEOUT, connection).await;
    }
}

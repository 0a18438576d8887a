//! The admin port and the metrics port: HTTP servers on a thread of their own.
//!
//! `dispatch` handles each request: `route` finds its handler and access level, `caller` authenticates it, and `access` authorizes it.
//!
//! Invariant: a request costs the executors one survey, as a four-letter word does. All text is formatted on this thread.
//! Each port has at most [`CONNECTIONS_MAX`] connections, and closes those that are idle for `admin.idleTimeout`.

mod access;
mod answers;
mod caller;
mod commands;
mod dispatch;
mod host_name;
mod log;
mod page;
mod prometheus;
mod request_log;
mod restore;
mod route;
pub mod secure;
mod snapshot;

use std::convert::Infallible;
use std::error::Error;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{io, thread};

use client::connect_string::Address;
use config::{Config, Effective, Local};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderValue, STRICT_TRANSPORT_SECURITY};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tree::code::Code;

use crate::backup_source::Copies;
use crate::executor::shared::Shared;
use crate::process::reload::Reloads;
use crate::process::signals::Stop;
use crate::serve::four_letter::known::Report;
use crate::serve::four_letter::word::Word;
use crate::serve::inspect::browse::{Shown, Wish};
use crate::task::request_channel::Desk;
use dispatch::Connection;
pub use page::fuzz_page;
pub use page::record::Record;
pub use restore::RestoreGate;
pub use route::routes;
use secure::{Certificate, Peer, Secure, Stream};

/// Connections of one port.
const CONNECTIONS_MAX: usize = 64;
/// How long a server may take to say something of itself.
const PATIENCE: Duration = Duration::from_secs(5);
/// Longest life of a connection for metrics and health.
const LIFE_MAX: Duration = Duration::from_secs(600);
/// The same where somebody may copy a large tree to a slow place.
const COPY_MAX: Duration = Duration::from_secs(6 * 3600);
/// Between two tries to accept, when there are no descriptors.
const PAUSE: Duration = Duration::from_millis(100);
/// Its commits go first.
const NICENESS: i32 = 10;

const TEXT: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json";
const BYTES: &str = "application/octet-stream";
const HTML: &str = "text/html;charset=utf-8";
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// What answers are made of.
pub struct Office {
    /// The settings.
    pub config: Config,
    /// The file that they came from, as it was at the start, without its secrets.
    pub file: Option<String>,
    /// What has an effect, and where it comes from.
    pub settings: Vec<Effective>,
    /// Where to ask what the server knows.
    pub desk: Desk<Word, Report>,
    /// Where to ask for nodes.
    pub views: Desk<Wish, Result<Shown, Code>>,
    /// Where to ask for its data.
    pub copies: Copies,
    /// Settings that have changed since.
    pub reloads: Reloads,
    /// What all executors see.
    pub shared: Arc<Shared>,
    /// Set when the server is to start again.
    pub stop: Stop,
    /// When somebody had a snapshot last.
    pub last_snapshot: Mutex<Option<Instant>>,
    /// When somebody sent one last.
    pub last_restore: Mutex<Option<Instant>>,
    /// Orders the response to a restore and the restart.
    pub restore_gate: RestoreGate,
    /// What the page shows.
    pub record: Record,
    /// TLS of the port with everything.
    pub secure: Option<Secure>,
}

/// What a port is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Port {
    /// Everything.
    Admin,
    /// Metrics and health alone: it may be open to others.
    Metrics,
}

/// What is sent, at once or piece by piece.
type Body = UnsyncBoxBody<Bytes, Box<dyn Error + Send + Sync>>;

/// An answer.
struct Answer {
    status: StatusCode,
    kind: &'static str,
    headers: Vec<(&'static str, String)>,
    body: Body,
}

impl Answer {
    fn new(status: StatusCode, kind: &'static str, body: impl Into<Bytes>) -> Answer {
        let body = Full::new(body.into()).map_err(|never: Infallible| match never {}).boxed_unsync();
        Answer { status, kind, headers: Vec::new(), body }
    }

    fn text(status: StatusCode, body: &str) -> Answer {
        Answer::new(status, TEXT, format!("{body}\n"))
    }

    fn with_header(mut self, name: &'static str, value: impl Into<String>) -> Answer {
        self.headers.push((name, value.into()));
        self
    }

    fn into_response(self, has_tls: bool) -> Response<Body> {
        let mut response = Response::new(self.body);
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(self.kind));
        if has_tls {
            headers.insert(STRICT_TRANSPORT_SECURITY, HeaderValue::from_static("max-age=86400; includeSubDomains"));
        }
        for (name, value) in self.headers {
            headers.insert(name, value.parse().expect("header values are made of constants and numbers"));
        }
        response
    }
}

/// Where this server serves clients, itself among them: with TLS where there is no plain port.
pub fn own_address(local: &Local) -> Address {
    let secure = local.tls.as_ref().and_then(|tls| tls.port.as_ref()).filter(|_| local.client_port == 0);
    let (addresses, port) =
        secure.map_or((&local.client_addresses, local.client_port), |(addresses, port)| (addresses, *port));
    let host = addresses.first().map_or_else(|| "localhost".to_owned(), IpAddr::to_string);
    Address { host: host.into(), port }
}

/// Listens on the ports that are configured. The server goes on without one that cannot be had.
pub fn start(office: Office) {
    let operators = &office.config.local.operators;
    let wished = [(Port::Admin, operators.admin), (Port::Metrics, operators.metrics)];
    let mut listeners = Vec::new();
    for (port, address) in wished.into_iter().filter_map(|(port, address)| Some((port, address?))) {
        match listen(address) {
            Ok(listener) => listeners.push((port, listener)),
            Err(error) => tracing::warn!(
                "cannot listen on {address} for HTTP: {error}. The server continues without this port; {}",
                hint(port)
            ),
        }
    }
    if listeners.is_empty() {
        return;
    }
    let started = thread::Builder::new().name("http".to_owned()).spawn(|| run(Arc::new(office), listeners));
    if let Err(error) = started {
        tracing::warn!("cannot start the HTTP thread: {error}");
    }
}

fn hint(port: Port) -> &'static str {
    match port {
        Port::Admin => "choose another with admin.serverPort, or set admin.enableServer=false",
        Port::Metrics => "choose another with metricsProvider.httpPort",
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

fn run(office: Arc<Office>, listeners: Vec<(Port, TcpListener)>) {
    // Without it this thread is as important as the others, which is no harm.
    let _ = rustix::process::nice(NICENESS);
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return tracing::warn!("cannot serve HTTP requests: {error}"),
    };
    runtime.block_on(async {
        let mut tasks = Vec::new();
        if listeners.iter().any(|(port, _)| *port == Port::Admin) {
            tasks.push(tokio::spawn(access::warn_if_exposed(Arc::clone(&office))));
            tasks.push(tokio::spawn(page::record::keep(Arc::clone(&office))));
            tasks.push(tokio::spawn(page::record::ask_others(Arc::clone(&office))));
        }
        for (port, listener) in listeners {
            match tokio::net::TcpListener::from_std(listener) {
                Ok(listener) => tasks.push(tokio::spawn(accept(Arc::clone(&office), port, listener))),
                Err(error) => tracing::warn!("cannot serve HTTP requests: {error}"),
            }
        }
        for task in tasks {
            // It ends with the process.
            let _ = task.await;
        }
    });
}

async fn accept(office: Arc<Office>, port: Port, listener: tokio::net::TcpListener) {
    let room = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let idle = Duration::from_millis(office.config.local.operators.idle_timeout_ms.into());
    loop {
        let Ok(place) = Arc::clone(&room).acquire_owned().await else { return };
        let Ok((stream, peer)) = listener.accept().await else {
            sleep(PAUSE).await;
            continue;
        };
        let office = Arc::clone(&office);
        tokio::spawn(async move {
            // A failed handshake is the client's problem, and not worth a log line.
            if let Ok((stream, certificate)) = handshake(&office, port, stream).await {
                let peer = Peer { address: peer.ip(), is_tls: matches!(stream, Stream::Sealed(_)), certificate };
                match stream {
                    Stream::Plain(stream) => serve(&office, (port, peer), stream, idle).await,
                    Stream::Sealed(stream) => serve(&office, (port, peer), stream, idle).await,
                }
            }
            drop(place);
        });
    }
}

async fn handshake(office: &Office, port: Port, stream: tokio::net::TcpStream) -> io::Result<(Stream, Certificate)> {
    let Some(secure) = office.secure.as_ref().filter(|_| port == Port::Admin) else {
        return Ok((Stream::Plain(stream), Certificate::None));
    };
    let stream = secure.greet(stream).await?;
    let certificate = secure.certificate(&stream).await;
    Ok((stream, certificate))
}

async fn serve(
    office: &Office,
    (port, peer): (Port, Peer),
    stream: impl AsyncRead + AsyncWrite + Unpin,
    idle: Duration,
) {
    let requests = &Connection::new(port, peer);
    let service = service_fn(|request| async move {
        Ok::<_, Infallible>(requests.answer(office, request).await.into_response(office.secure.is_some()))
    });
    let mut server = http1::Builder::new();
    server.timer(TokioTimer::new()).header_read_timeout(idle);
    let mut connection = pin!(server.serve_connection(TokioIo::new(stream), service));
    // Close connections that stop reading, to free their slot. Errors of clients are not worth a log line.
    let life_max = if port == Port::Admin { COPY_MAX } else { LIFE_MAX };
    if timeout(life_max, connection.as_mut()).await.is_err() {
        connection.as_mut().graceful_shutdown();
        let _ = timeout(PATIENCE, connection).await;
    }
}

fn silent() -> Answer {
    Answer::text(StatusCode::SERVICE_UNAVAILABLE, "the server does not answer: it starts, ends, or is overloaded")
}

async fn ask(office: &Office, word: Word) -> Option<Report> {
    timeout(PATIENCE, office.desk.ask(word)).await.ok().flatten()
}

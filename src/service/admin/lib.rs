//! The admin port and the metrics port: HTTP servers on a dedicated thread.
//!
//! `dispatch` handles each request: `route` finds its handler and access level, `caller` authenticates it, and `access`
//! authorizes it. `viewer` removes from the response what the caller may not see.
//!
//! Invariant: a request costs the executors one status query, like a four-letter command. All text is formatted on this
//! thread. Connections are closed when they are idle for `admin.idleTimeout`.

mod access;
pub mod balance;
mod caller;
mod commands;
mod dispatch;
mod host_name;
mod log;
mod log_start;
mod owner;
mod page;
mod peers;
mod query;
mod request_log;
mod responses;
mod restore;
mod route;
mod snapshot;
pub mod tls;
mod viewer;

use std::convert::Infallible;
use std::error::Error;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{io, thread};

use client::connect_string::Address;
use config::{Config, EffectiveSetting, LocalSettings};
use http::owner_proof::Endpoints;
use http::server::Slot;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderValue, STRICT_TRANSPORT_SECURITY};
use hyper::{Response, StatusCode};
use net::listener::{bind_std, retry_while_in_use_with};
use process::reload::Reloads;
use process::signals::Stop;
use runtime::request_channel::RequestChannel;
use shared::Shared;
use shared::channels::{BackupChannels, NodeQuery, NodeView};
use status::command::FourLetterCommand;
use status::status_report::StatusReport;
use tokio::time::{sleep, timeout};
use tree::code::Code;

pub use access::AccessState;
use balance::Balancing;
use balance::messages::Rate;
use dispatch::Connection;
pub use page::fuzz_page;
pub use page::history::PageHistory;
pub use restore::RestoreGate;
pub use route::routes;
use tls::{AdminTls, Certificate, Peer, Stream};

/// Timeout for a status query to the server.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a status query that visits every connection or watch, which a busy server does in many slices.
const SCAN_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause between two checks whether a leader has applied what its followers may have committed.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(2);
/// Maximum lifetime of a connection to the admin port, which may download a large tree over a slow link.
const ADMIN_CONNECTION_LIFETIME_MAX: Duration = Duration::from_secs(6 * 3600);
/// The thread's nice value. Commits take priority over HTTP requests.
const NICENESS: i32 = 10;

const TEXT: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json";
const BYTES: &str = "application/octet-stream";
const HTML: &str = "text/html;charset=utf-8";

/// The state that admin request handlers share.
pub struct AdminState {
    /// The configuration at startup.
    pub config: Config,
    /// The text of the configuration file at startup, with secrets removed.
    pub file: Option<String>,
    /// The effective settings and the origin of each.
    pub settings: Vec<EffectiveSetting>,
    /// Channel for status queries.
    pub status_queries: RequestChannel<FourLetterCommand, StatusReport>,
    /// Channel for reading znodes for the web page.
    pub node_queries: RequestChannel<NodeQuery, Result<NodeView, Code>>,
    /// Channels for requesting snapshots and log entries.
    pub backups: BackupChannels,
    /// Settings reloaded since startup.
    pub reloads: Reloads,
    /// State shared with all executors.
    pub shared: Arc<Shared>,
    /// Set to make the server restart.
    pub stop: Stop,
    /// When a snapshot was last requested.
    pub last_snapshot: Mutex<Option<Instant>>,
    /// Delays the restart after a restore until the response has been sent.
    pub restore_gate: RestoreGate,
    /// What the checks of callers need besides the configuration.
    pub access: AccessState,
    /// The metric history for the web page.
    pub record: PageHistory,
    /// TLS settings of the admin port.
    pub secure: Option<AdminTls>,
    /// The address and the TLS settings of the metrics port for HTTPS.
    pub secure_metrics: Option<(SocketAddr, AdminTls)>,
    /// The state of draining and rebalancing.
    pub balancing: Balancing,
}

/// The purpose of an HTTP port.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum HttpPort {
    /// Serves all routes.
    Admin,
    /// Serves only metrics and health checks, so it can be exposed more widely.
    Metrics,
}

/// A socket on which HTTP requests arrive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Endpoint {
    Admin,
    Metrics,
    SecureMetrics,
}

impl Endpoint {
    const ALL: [Endpoint; 3] = [Endpoint::Admin, Endpoint::Metrics, Endpoint::SecureMetrics];

    fn address(self, admin: &AdminState) -> Option<SocketAddr> {
        let settings = &admin.config.local.admin;
        let secure_address = admin.secure_metrics.as_ref().map(|(address, _)| *address);
        match self {
            Endpoint::Admin => settings.address,
            // If both metrics ports have one address, the secure socket also accepts plain HTTP.
            Endpoint::Metrics => settings.metrics.filter(|address| Some(*address) != secure_address),
            Endpoint::SecureMetrics => secure_address,
        }
    }

    fn tls(self, admin: &AdminState) -> Option<&AdminTls> {
        match self {
            Endpoint::Admin => admin.secure.as_ref(),
            Endpoint::Metrics => None,
            Endpoint::SecureMetrics => admin.secure_metrics.as_ref().map(|(_, tls)| tls),
        }
    }

    fn bind_advice(self) -> &'static str {
        match self {
            Endpoint::Admin => "choose another with admin.serverPort, or set admin.enableServer=false",
            Endpoint::Metrics => "choose another with metricsProvider.httpPort",
            Endpoint::SecureMetrics => "choose another with metricsProvider.httpsPort",
        }
    }
}

/// A response body, either complete or streamed.
type Body = UnsyncBoxBody<Bytes, Box<dyn Error + Send + Sync>>;

/// An HTTP response.
struct AdminResponse {
    status: StatusCode,
    content_type: &'static str,
    headers: Vec<(&'static str, String)>,
    body: Body,
}

impl AdminResponse {
    fn new(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> AdminResponse {
        let body = Full::new(body.into())
            .map_err(|never: Infallible| match never {})
            .boxed_unsync();
        AdminResponse {
            status,
            content_type,
            headers: Vec::new(),
            body,
        }
    }

    fn text(status: StatusCode, body: &str) -> AdminResponse {
        AdminResponse::new(status, TEXT, format!("{body}\n"))
    }

    fn with_header(mut self, name: &'static str, value: impl Into<String>) -> AdminResponse {
        self.headers.push((name, value.into()));
        self
    }

    fn into_response(self, has_tls: bool) -> Response<Body> {
        let mut response = Response::new(self.body);
        *response.status_mut() = self.status;

        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(self.content_type));
        if has_tls {
            let policy = HeaderValue::from_static("max-age=86400; includeSubDomains");
            headers.insert(STRICT_TRANSPORT_SECURITY, policy);
        }
        for (name, value) in self.headers {
            let value = value.parse().expect("header values are made of constants and numbers");
            headers.insert(name, value);
        }
        response
    }
}

/// Returns the configuration in effect, whose client ports may differ from those at startup.
fn current_config(admin: &AdminState) -> Arc<Config> {
    let reloaded = admin.reloads.latest();
    reloaded.unwrap_or_else(|| Arc::new(admin.config.clone()))
}

/// Returns the address at which this server can connect to itself as a client. This is the TLS port if there is no
/// plaintext port.
pub fn own_address(local: &LocalSettings) -> Address {
    let secure_port = local.tls.as_ref().and_then(|tls| tls.port.as_ref());
    let (addresses, port) = match secure_port {
        Some((addresses, port)) if local.client_port == 0 => (addresses, *port),
        _ => (&local.client_addresses, local.client_port),
    };
    let host = match addresses.first() {
        Some(address) => address.to_string(),
        None => "localhost".to_owned(),
    };
    Address {
        host: host.into(),
        port,
    }
}

/// A configured port.
struct Port {
    endpoint: Endpoint,
    address: SocketAddr,
    /// The result of the first attempt to listen on it.
    bound: io::Result<TcpListener>,
}

/// Listens on the configured ports. If a port cannot be bound, the server continues without it.
///
/// A port that is in use is retried on the admin thread, so the server's start never waits for it.
pub fn start(admin: AdminState) {
    let mut ports = Vec::new();
    for endpoint in Endpoint::ALL {
        if let Some(address) = endpoint.address(&admin) {
            ports.push(Port {
                endpoint,
                address,
                bound: bind_std(address),
            });
        }
    }
    if ports.is_empty() && rebalance_rate(&admin.config).is_none() {
        return;
    }

    let spawn_result = thread::Builder::new()
        .name("http".to_owned())
        .spawn(|| run(Arc::new(admin), ports));
    if let Err(error) = spawn_result {
        tracing::warn!("cannot start the HTTP thread: {error}");
    }
}

/// Returns the rate of continuous rebalancing, which runs on the admin thread even if it has no port.
fn rebalance_rate(config: &Config) -> Option<Rate> {
    match config.membership {
        Some(_) => Rate::new(config.local.rebalance_rate),
        None => None,
    }
}

/// The body of the admin thread.
fn run(admin: Arc<AdminState>, ports: Vec<Port>) {
    // If this fails, the thread keeps its normal priority, which is harmless.
    let _ = rustix::process::nice(NICENESS);
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return tracing::warn!("cannot serve HTTP requests: {error}"),
    };

    runtime.block_on(async {
        let mut tasks = Vec::new();
        if let Some(rate) = rebalance_rate(&admin.config) {
            tasks.push(tokio::spawn(balance::rebalance::run(Arc::clone(&admin), rate)));
        }
        for port in ports {
            tasks.push(tokio::spawn(serve_port(Arc::clone(&admin), port)));
        }

        for task in tasks {
            // The tasks run until the process exits, unless their port cannot be bound.
            let _ = task.await;
        }
    });
}

/// Returns the listener of a port. The sockets of a process that was just killed may still be open, so a port that is in
/// use is retried.
async fn listen(port: Port) -> io::Result<tokio::net::TcpListener> {
    let address = port.address;
    let listener = match port.bound {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            tracing::info!("the HTTP address {address} is in use; retrying");
            retry_while_in_use_with(sleep, || bind_std(address)).await?
        }
        bound => bound?,
    };
    tokio::net::TcpListener::from_std(listener)
}

/// Accepts the connections of a port, or logs why that is impossible.
async fn serve_port(admin: Arc<AdminState>, port: Port) {
    let Port { endpoint, address, .. } = port;
    let listener = match listen(port).await {
        Ok(listener) => listener,
        Err(error) => {
            return tracing::warn!(
                "cannot listen on {address} for HTTP: {error}. The server continues without this port; {}",
                endpoint.bind_advice()
            );
        }
    };

    if endpoint == Endpoint::Admin {
        tokio::spawn(owner::write_key(Arc::clone(&admin)));
        tokio::spawn(access::warn_if_exposed(Arc::clone(&admin)));
        tokio::spawn(page::history::poll_server(Arc::clone(&admin)));
        tokio::spawn(balance::drain::run(Arc::clone(&admin)));
    }
    http::server::accept(listener, |stream, slot| {
        serve(Arc::clone(&admin), endpoint, stream, slot)
    })
    .await;
}

/// Starts TLS if the port and the peer use it, and returns what the peer's certificate proves.
async fn handshake(port_tls: Option<&AdminTls>, stream: tokio::net::TcpStream) -> io::Result<(Stream, Certificate)> {
    let Some(port_tls) = port_tls else {
        return Ok((Stream::Plain(stream), Certificate::None));
    };
    let stream = port_tls.accept(stream).await?;
    let certificate = port_tls.certificate(&stream).await;
    Ok((stream, certificate))
}

/// Serves one connection until it ends.
async fn serve(admin: Arc<AdminState>, endpoint: Endpoint, mut stream: tokio::net::TcpStream, slot: Slot) {
    let (Ok(caller), Ok(server)) = (stream.peer_addr(), stream.local_addr()) else {
        return;
    };
    let port_tls = endpoint.tls(&admin);
    let idle_timeout = Duration::from_millis(admin.config.local.admin.idle_timeout_ms.into());
    let header_timeout = if port_tls.is_some() {
        tls::HANDSHAKE_TIMEOUT
    } else {
        idle_timeout
    };
    let Ok(has_proxy_header) = http::server::skip_proxy_header(&mut stream, header_timeout).await else {
        return;
    };
    // A failed handshake is the client's problem, and not worth a log line.
    let Ok((stream, certificate)) = handshake(port_tls, stream).await else {
        return;
    };

    // A connection with a PROXY protocol header comes through a load balancer. It gets only the routes of the metrics
    // port, so that the load balancer's callers do not gain the rights of the load balancer's address.
    let port = if endpoint == Endpoint::Admin && !has_proxy_header {
        HttpPort::Admin
    } else {
        HttpPort::Metrics
    };
    let peer = Peer {
        // An IPv4 peer has its IPv4 address, also on an IPv6 socket.
        address: caller.ip().to_canonical(),
        is_tls: matches!(stream, Stream::Tls(_)),
        certificate,
    };
    let connection = Connection::new(port, peer, Endpoints { caller, server }, slot);
    let answer = |request| async {
        let response = connection.answer(&admin, request).await;
        response.into_response(port_tls.is_some())
    };

    let lifetime = match port {
        HttpPort::Admin => ADMIN_CONNECTION_LIFETIME_MAX,
        HttpPort::Metrics => http::server::METRICS_LIFETIME,
    };
    match stream {
        Stream::Plain(stream) => http::server::serve(stream, idle_timeout, lifetime, answer).await,
        Stream::Tls(stream) => http::server::serve(stream, idle_timeout, lifetime, answer).await,
    }
}

fn not_responding() -> AdminResponse {
    AdminResponse::text(
        StatusCode::SERVICE_UNAVAILABLE,
        "the server is not responding: it is starting, stopping or overloaded",
    )
}

/// Queries the server's status. Returns `None` after a timeout, or if a scan of the clients is incomplete.
async fn query_status(admin: &AdminState, command: FourLetterCommand) -> Option<StatusReport> {
    let is_scan = command.scans_clients();
    let limit = if is_scan { SCAN_TIMEOUT } else { QUERY_TIMEOUT };
    match timeout(limit, admin.status_queries.request(command)).await {
        Ok(Some(report)) if report.is_complete || !is_scan => {
            admin.access.on_report(&report);
            Some(report)
        }
        _ => None,
    }
}

/// Queries the server's status. A leader first applies the writes that its followers may have committed early by now,
/// unless its term ends. Returns `None` after a timeout.
async fn query_current_status(admin: &AdminState, command: FourLetterCommand) -> Option<StatusReport> {
    let reported = &admin.shared.durable_report;
    let mut awaited = reported.zxid();
    let catch_up = async {
        loop {
            let status = query_status(admin, command).await?;
            if status.summary.zxid >= awaited {
                return Some(status);
            }
            sleep(CATCH_UP_INTERVAL).await;
            awaited = awaited.min(reported.zxid());
        }
    };
    timeout(QUERY_TIMEOUT, catch_up).await.ok().flatten()
}

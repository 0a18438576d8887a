//! The metrics port: `/metrics`, `/live` and `/ready`, on a thread of its own.
//!
//! Invariant: a request costs each serving thread one report. The port has at most [`CONNECTIONS_MAX`] connections, each
//! with a limited lifetime.

use std::convert::Infallible;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use std::{io, thread};

use async_channel::Sender;
use futures_channel::oneshot;
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::admission::Admission;
use crate::event_loop::Message;
use crate::metrics::{self, Report, Totals};

pub const CONNECTIONS_MAX: usize = 64;
/// How long a connection may wait before it has sent a complete request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECTION_LIFETIME_MAX: Duration = Duration::from_secs(600);
/// How long the serving threads may take for their reports.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before `accept` is retried, for example when file descriptors have run out.
const ACCEPT_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// What the metrics port reports on.
pub struct Monitored {
    pub threads: Vec<Sender<Message>>,
    pub admission: Arc<Admission>,
    pub connections_max: AtomicU64,
    pub reloads: AtomicU64,
    pub failed_reloads: AtomicU64,
    pub is_stopping: AtomicBool,
}

/// Serves the port until the process exits.
pub fn start(listener: TcpListener, monitored: Arc<Monitored>) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let listener = runtime.block_on(async { tokio::net::TcpListener::from_std(listener) })?;
    thread::Builder::new()
        .name("http".to_owned())
        .spawn(move || runtime.block_on(accept(listener, monitored)))
        .map(drop)
}

async fn accept(listener: tokio::net::TcpListener, monitored: Arc<Monitored>) {
    let room = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(place) = Arc::clone(&room).acquire_owned().await {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_RETRY_PAUSE).await;
            continue;
        };
        let monitored = Arc::clone(&monitored);
        tokio::spawn(async move {
            let monitored = &*monitored;
            let service = service_fn(|request| async move {
                Ok::<_, Infallible>(response(monitored.answer(request.method(), request.uri().path()).await))
            });
            let mut server = http1::Builder::new();
            server.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT);
            // A client's errors are not logged.
            let _ = timeout(CONNECTION_LIFETIME_MAX, server.serve_connection(TokioIo::new(stream), service)).await;
            drop(place);
        });
    }
}

fn response((status, text): (StatusCode, String)) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::from(text));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8"));
    response
}

impl Monitored {
    async fn answer(&self, method: &Method, path: &str) -> (StatusCode, String) {
        let line = |status, text: &str| (status, format!("{text}\n"));
        if !matches!(path, "/metrics" | "/live" | "/ready") {
            return line(StatusCode::NOT_FOUND, "not found; try /metrics, /live or /ready");
        }
        if !matches!(*method, Method::GET | Method::HEAD) {
            return line(StatusCode::METHOD_NOT_ALLOWED, "use GET");
        }
        let Ok(Some(reports)) = timeout(REPORT_TIMEOUT, self.reports()).await else {
            return line(StatusCode::SERVICE_UNAVAILABLE, "the proxy is not responding: it is stopping or overloaded");
        };
        match path {
            "/metrics" => (StatusCode::OK, metrics::text(&reports, &self.totals())),
            "/live" => line(StatusCode::OK, "live"),
            _ if self.is_stopping.load(Ordering::Relaxed) => {
                line(StatusCode::SERVICE_UNAVAILABLE, "the proxy is stopping")
            }
            _ if reports.iter().all(|report| report.is_ready) => line(StatusCode::OK, "ready"),
            _ => line(StatusCode::SERVICE_UNAVAILABLE, "no usable member is in step with a leader"),
        }
    }

    pub(crate) async fn reports(&self) -> Option<Vec<Report>> {
        let mut reports = Vec::new();
        for thread in &self.threads {
            let (reply, report) = oneshot::channel();
            thread.try_send(Message::Report(reply)).ok()?;
            reports.push(report.await.ok()?);
        }
        Some(reports)
    }

    fn totals(&self) -> Totals {
        Totals {
            connections_by_thread: self.admission.by_thread(),
            connections_max: self.connections_max.load(Ordering::Relaxed) as usize,
            reloads: self.reloads.load(Ordering::Relaxed),
            failed_reloads: self.failed_reloads.load(Ordering::Relaxed),
        }
    }
}

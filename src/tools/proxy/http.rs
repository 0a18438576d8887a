//! The metrics port: `/metrics`, `/live` and `/ready`, on a thread of its own.
//!
//! Invariant: a request costs each serving thread one report.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use std::{io, thread};

use async_channel::Sender;
use futures_channel::oneshot;
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use runtime::task_limit::explain_thread;
use tokio::time::timeout;

use crate::admission::Admission;
use crate::event_loop::Message;
use crate::metrics::{self, Report, Totals};

/// How long a connection may wait before it has sent a complete request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the serving threads may take for their reports.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// What the metrics port reports on.
pub(crate) struct Monitored {
    pub threads: Vec<Sender<Message>>,
    pub admission: Arc<Admission>,
    pub connections_max: AtomicU64,
    pub reloads: AtomicU64,
    pub failed_reloads: AtomicU64,
    pub is_stopping: AtomicBool,
}

/// Listens on the first of `addresses` that works, and serves it until the process exits.
pub(crate) fn start(addresses: &[SocketAddr], monitored: Arc<Monitored>) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let bind = || bind_first(addresses).and_then(tokio::net::TcpListener::from_std);
    let listener = runtime.block_on(net::listener::retry_while_in_use_with(tokio::time::sleep, bind))?;
    let accept = http::server::accept(listener, move |stream, _| serve(stream, Arc::clone(&monitored)));
    thread::Builder::new()
        .name("http".to_owned())
        .spawn(move || runtime.block_on(accept))
        .map_err(explain_thread)?;
    Ok(())
}

/// Binds the first of `addresses` that works. If none does, returns the error of the last.
fn bind_first(addresses: &[SocketAddr]) -> io::Result<std::net::TcpListener> {
    let mut last_error = io::Error::other("the host name has no address");
    for address in addresses {
        match net::listener::bind_std(*address) {
            Ok(listener) => return Ok(listener),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

async fn serve(mut stream: tokio::net::TcpStream, monitored: Arc<Monitored>) {
    if http::server::skip_proxy_header(&mut stream, IDLE_TIMEOUT)
        .await
        .is_err()
    {
        return;
    }
    let monitored = &*monitored;
    let answer = |request: Request<_>| async move {
        let (status, text) = monitored.answer(request.method(), request.uri().path()).await;
        response(status, text)
    };
    http::server::serve(stream, IDLE_TIMEOUT, http::server::METRICS_LIFETIME, answer).await;
}

fn response(status: StatusCode, text: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::from(text));
    *response.status_mut() = status;
    let content_type = HeaderValue::from_static(::metrics::prometheus::CONTENT_TYPE);
    response.headers_mut().insert(CONTENT_TYPE, content_type);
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
            return line(
                StatusCode::SERVICE_UNAVAILABLE,
                "the proxy is not responding: it is stopping or overloaded",
            );
        };

        match path {
            "/metrics" => (StatusCode::OK, metrics::text(&reports, &self.totals())),
            "/live" => line(StatusCode::OK, "live"),
            _ => match self.why_not_ready(&reports) {
                Some(reason) => line(StatusCode::SERVICE_UNAVAILABLE, reason),
                None => line(StatusCode::OK, "ready"),
            },
        }
    }

    /// Returns why `/ready` fails, if it does.
    fn why_not_ready(&self, reports: &[Report]) -> Option<&'static str> {
        if self.is_stopping.load(Ordering::Relaxed) {
            Some("the proxy is stopping")
        } else if reports.iter().all(|report| report.is_ready) {
            None
        } else {
            Some("no usable member is in step with a leader")
        }
    }

    /// Asks each serving thread for its report. Returns `None` if one has stopped.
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

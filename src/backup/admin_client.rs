//! An HTTP client for a server's admin port (`server::admin`).
//!
//! A response that is read into memory is limited to [`BODY_LEN_MAX`] bytes.

use std::time::Duration;

use client::transport;
use client::wrong_port::{Port, diagnose};
use http_client::Connection;
use hyper::body::{Bytes, Incoming};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue};
use hyper::http::request::Builder;
use hyper::{Request, Response, StatusCode};
use output::cause::with_cause;
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

const JSON: &str = "application/json";
const BODY_LEN_MAX: usize = 256 << 20;
/// The default timeout for a response from the server.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout for connecting, and for the TLS handshake. The caller may have another server to try.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A client for one admin port. It reuses its connection while that stays open.
pub struct AdminClient {
    address: String,
    /// The `Authorization` header.
    authorization: Option<HeaderValue>,
    sender: Option<Connection>,
}

impl AdminClient {
    /// Creates a client for the admin port at `address` (host:port).
    pub fn new(address: &str) -> AdminClient {
        AdminClient { address: address.to_owned(), authorization: None, sender: None }
    }

    /// Sets the `Authorization` header: a scheme, a space and the credentials.
    #[must_use]
    pub fn with_authorization(self, proof: HeaderValue) -> AdminClient {
        AdminClient { authorization: Some(proof), ..self }
    }

    /// Returns whether the connection of the last response is still open.
    pub fn is_connected(&self) -> bool {
        self.sender.as_ref().is_some_and(|sender| !sender.is_closed())
    }

    /// Closes the connection. The next request opens a new one.
    pub fn disconnect(&mut self) {
        self.sender = None;
    }

    /// The host and port.
    pub fn address(&self) -> &str {
        &self.address
    }

    async fn connect(&self) -> Result<TcpStream, String> {
        let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(&self.address)).await;
        stream.unwrap_or_else(|late| Err(late.into())).map_err(|error| {
            let advice = "check that the server runs, and that this is its admin port (admin.serverPort)";
            format!("{}: {}; {advice}", self.address, with_cause(&error))
        })
    }

    /// Starts TLS, if it is enabled, and HTTP.
    async fn open(&self, stream: TcpStream) -> Result<Connection, String> {
        let Some(settings) = transport::settings() else { return Connection::open(stream).await };
        let host = self.address.rsplit_once(':').map_or(&*self.address, |(host, _)| host);
        let name = transport::server_name(host.trim_matches(['[', ']'])).map_err(|error| error.to_string())?;
        let sealed = timeout(CONNECT_TIMEOUT, TlsConnector::from(settings).connect(name, stream)).await;
        Connection::open(sealed.map_err(|late| late.to_string())?.map_err(|error| with_cause(&error))?).await
    }

    /// Sends a GET request and returns the response as soon as its headers arrive.
    ///
    /// # Errors
    /// If the server is unreachable or does not speak HTTP. A closed connection is also an error, because a new
    /// connection might reach a different server.
    pub async fn get(&mut self, path: &str, silence: Duration) -> Result<Response<Incoming>, String> {
        self.send(Request::get(path), Bytes::new(), silence).await
    }

    /// Sends a POST request and returns the response as soon as its headers arrive.
    ///
    /// # Errors
    /// See [`get`](AdminClient::get).
    pub async fn post(&mut self, path: &str, body: Bytes, silence: Duration) -> Result<Response<Incoming>, String> {
        self.send(Request::post(path), body, silence).await
    }

    async fn send(&mut self, request: Builder, body: Bytes, silence: Duration) -> Result<Response<Incoming>, String> {
        let is_command = request.uri_ref().is_some_and(|uri| uri.path().starts_with("/commands/"));
        let answer = self.send_unchecked(request, body, silence).await?;
        let is_unknown = matches!(answer.status(), StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED);
        let is_page = answer.status() == StatusCode::OK && has_type(&answer, "text/");
        if is_command && (is_unknown || is_page) && !has_type(&answer, JSON) && self.lacks_commands().await {
            self.disconnect();
            return Err(format!(
                "{}: this HTTP port has no admin commands: it is the metrics port or another service, unless \
                 admin.commandURL was changed; use the admin port (admin.serverPort, usually 8080)",
                self.address
            ));
        }
        Ok(answer)
    }

    /// Returns whether the server lacks even the command that every admin port has.
    async fn lacks_commands(&self) -> bool {
        let mut other = AdminClient { authorization: self.authorization.clone(), ..AdminClient::new(&self.address) };
        let answer = other.send_unchecked(Request::get("/commands/ruok"), Bytes::new(), CONNECT_TIMEOUT).await;
        answer.is_ok_and(|answer| !has_type(&answer, JSON))
    }

    async fn send_unchecked(
        &mut self,
        request: Builder,
        body: Bytes,
        silence: Duration,
    ) -> Result<Response<Incoming>, String> {
        match self.sender.take() {
            Some(sender) if sender.is_closed() => return Err("the connection was closed".to_owned()),
            Some(sender) => return self.send_on(sender, request, body, silence).await,
            None => {}
        }
        let answer = match self.open(self.connect().await?).await {
            Ok(sender) => self.send_on(sender, request, body, silence).await,
            Err(error) => Err(error),
        };
        match answer {
            Err(error) => Err(format!("{}: {}", self.address, self.explain(error).await)),
            answer => answer,
        }
    }

    async fn send_on(
        &mut self,
        mut sender: Connection,
        request: Builder,
        body: Bytes,
        silence: Duration,
    ) -> Result<Response<Incoming>, String> {
        let mut request = request.header(HOST, &self.address);
        if let Some(proof) = &self.authorization {
            request = request.header(AUTHORIZATION, proof);
        }
        let answer = timeout(silence, sender.send(request, body)).await.map_err(|late| late.to_string())??;
        self.sender = Some(sender);
        Ok(answer)
    }

    /// Returns the cause of `error`, which occurred on a new connection, and the next step.
    async fn explain(&self, error: String) -> String {
        let address = self.address.parse().ok();
        let diagnosis = spawn_blocking(move || diagnose(&address?, Port::Admin, transport::process_wide())).await;
        match diagnosis {
            Ok(Some(diagnosis)) => diagnosis.to_string(),
            _ if transport::settings().is_none() => error,
            _ if error.contains("peer certificate") => {
                error + "; check that --tls has the server's CA, and that its certificate names this host"
            }
            _ if ["fatal alert", "handshake", "reset"].iter().any(|text| error.contains(text)) => {
                error + "; pass a client certificate that the server trusts with --tls-key"
            }
            _ => error,
        }
    }
}

fn has_type(answer: &Response<Incoming>, prefix: &str) -> bool {
    answer.headers().get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(prefix.as_bytes()))
}

/// Reads the whole body of a response.
///
/// # Errors
/// If the body is truncated, is too long, or times out.
pub async fn read_body(answer: Response<Incoming>) -> Result<Bytes, String> {
    timeout(RESPONSE_TIMEOUT, http_client::read_body(answer, BODY_LEN_MAX)).await.map_err(|late| late.to_string())?
}

//! An HTTP client for a server's admin port (`server::admin`).
//!
//! A response that is read into memory is limited to [`BODY_LEN_MAX`] bytes.

use std::sync::Arc;
use std::time::Duration;

use client::connect_string::Address;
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

/// Finds a server's admin port, and may block. It returns `None` if the client's own address is to be used.
pub type Locator = Arc<dyn Fn() -> Result<Option<Location>, String> + Send + Sync>;

/// An admin port that a server has reported on its client port.
pub struct Location {
    /// The address to connect to.
    pub address: Address,
    /// The host of the client port, which the server's certificate must name.
    pub host: Box<str>,
    /// The name and value of a header that only this server has in its response to `/live`.
    pub marker: (&'static str, String),
}

/// A client for one admin port. It reuses its connection while that stays open.
pub struct AdminClient {
    address: String,
    locator: Option<Locator>,
    /// The `Host` header.
    host: String,
    /// The `Authorization` header.
    authorization: Option<HeaderValue>,
    sender: Option<Connection>,
}

impl AdminClient {
    /// Creates a client for the admin port at `address` (host:port).
    pub fn new(address: &str) -> AdminClient {
        AdminClient {
            address: address.to_owned(),
            locator: None,
            host: address.to_owned(),
            authorization: None,
            sender: None,
        }
    }

    /// Calls `locator` before each new connection, because the server may have restarted or moved.
    #[must_use]
    pub fn with_locator(self, locator: Locator) -> AdminClient {
        AdminClient {
            locator: Some(locator),
            ..self
        }
    }

    /// Sets the `Authorization` header: a scheme, a space and the credentials.
    #[must_use]
    pub fn with_authorization(self, proof: HeaderValue) -> AdminClient {
        AdminClient {
            authorization: Some(proof),
            ..self
        }
    }

    /// Returns whether the connection of the last response is still open.
    pub fn is_connected(&self) -> bool {
        self.sender.as_ref().is_some_and(|sender| !sender.is_closed())
    }

    /// Closes the connection. The next request opens a new one.
    pub fn disconnect(&mut self) {
        self.sender = None;
    }

    /// The host and port, or the name of a server that is located.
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

    /// Connects to the port that the locator finds, if it finds one.
    async fn open_located(&mut self) -> Result<Option<Connection>, String> {
        self.host.clone_from(&self.address);
        let Some(locator) = self.locator.clone() else {
            return Ok(None);
        };
        let located = spawn_blocking(move || locator())
            .await
            .map_err(|error| error.to_string())?;
        let Some(location) = located? else { return Ok(None) };
        let opened = timeout(CONNECT_TIMEOUT, self.open_verified(&location)).await;
        opened
            .unwrap_or_else(|late| Err(late.to_string()))
            .map(Some)
            .map_err(|cause| {
                format!(
                    "cannot use its admin port at {}: {cause}. Run the command on that server's host, check its \
                 admin.serverAddress and admin.serverPort, or pass an admin address that leads to it",
                    location.address
                )
            })
    }

    /// Connects, and checks that the right server responds. Another server receives no credentials and no command.
    async fn open_verified(&mut self, location: &Location) -> Result<Connection, String> {
        let Location {
            address,
            host,
            marker: (header, value),
        } = location;
        let stream = TcpStream::connect((&*address.host, address.port))
            .await
            .map_err(|error| with_cause(&error))?;
        // The server rejects host names that it does not know, but no IP address.
        self.host = stream.peer_addr().map_err(|error| with_cause(&error))?.to_string();
        let exchange = async {
            let mut sender = AdminClient::open(stream, host).await?;
            let response = sender
                .send(Request::get("/live").header(HOST, &self.host), Bytes::new())
                .await
                .map_err(|error| error.to_string())?;
            Ok((sender, response))
        };
        match exchange.await {
            Ok((sender, response)) if response.headers().get(*header).is_some_and(|found| found == value) => {
                read_body(response).await.map(|_| sender)
            }
            Ok(_) => Err("another server responds there".to_owned()),
            Err(error) => Err(AdminClient::explain(&address.to_string(), error).await),
        }
    }

    /// Starts TLS, if it is enabled, and HTTP.
    async fn open(stream: TcpStream, host: &str) -> Result<Connection, String> {
        let Some(settings) = transport::settings() else {
            return Connection::open(stream).await.map_err(|error| error.to_string());
        };
        let name = transport::server_name(host.trim_matches(['[', ']'])).map_err(|error| error.to_string())?;
        let sealed = timeout(CONNECT_TIMEOUT, TlsConnector::from(settings).connect(name, stream)).await;
        Connection::open(
            sealed
                .map_err(|late| late.to_string())?
                .map_err(|error| with_cause(&error))?,
        )
        .await
        .map_err(|error| error.to_string())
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
        let is_command = request
            .uri_ref()
            .is_some_and(|uri| uri.path().starts_with("/commands/"));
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
        let mut other = AdminClient {
            authorization: self.authorization.clone(),
            locator: self.locator.clone(),
            ..AdminClient::new(&self.address)
        };
        let answer = other
            .send_unchecked(Request::get("/commands/ruok"), Bytes::new(), CONNECT_TIMEOUT)
            .await;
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
        if let Some(sender) = self
            .open_located()
            .await
            .map_err(|error| format!("{}: {error}", self.address))?
        {
            return self.send_on(sender, request, body, silence).await;
        }
        let host = self.address.rsplit_once(':').map_or(&*self.address, |(host, _)| host);
        let answer = match AdminClient::open(self.connect().await?, host).await {
            Ok(sender) => self.send_on(sender, request, body, silence).await,
            Err(error) => Err(error),
        };
        match answer {
            Err(error) => Err(format!(
                "{}: {}",
                self.address,
                AdminClient::explain(&self.address, error).await
            )),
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
        let mut request = request.header(HOST, &self.host);
        if let Some(proof) = &self.authorization {
            request = request.header(AUTHORIZATION, proof);
        }
        let answer = timeout(silence, sender.send(request, body))
            .await
            .map_err(|late| late.to_string())?
            .map_err(|error| error.to_string())?;
        self.sender = Some(sender);
        Ok(answer)
    }

    /// Returns the cause of `error`, which occurred on a new connection, and the next step.
    async fn explain(address: &str, error: String) -> String {
        let address = address.parse().ok();
        let diagnosis = spawn_blocking(move || diagnose(&address?, Port::Admin, transport::process_wide())).await;
        match diagnosis {
            Ok(Some(diagnosis)) => diagnosis.to_string(),
            _ if transport::settings().is_none() => error,
            _ if error.contains("peer certificate") => {
                error + "; check that --tls has the server's CA, and that its certificate names this host"
            }
            _ if ["fatal alert", "handshake", "reset"]
                .iter()
                .any(|text| error.contains(text)) =>
            {
                error + "; pass a client certificate that the server trusts with --tls-key"
            }
            _ => error,
        }
    }
}

fn has_type(answer: &Response<Incoming>, prefix: &str) -> bool {
    answer
        .headers()
        .get(CONTENT_TYPE)
        .is_some_and(|value| value.as_bytes().starts_with(prefix.as_bytes()))
}

/// Reads the whole body of a response.
///
/// # Errors
/// If the body is truncated, is too long, or times out.
pub async fn read_body(answer: Response<Incoming>) -> Result<Bytes, String> {
    timeout(RESPONSE_TIMEOUT, http_client::read_body(answer, BODY_LEN_MAX))
        .await
        .map_err(|late| late.to_string())?
        .map_err(|error| error.to_string())
}

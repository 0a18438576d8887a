//! An HTTP client for a server's admin port (the `admin` crate).
//!
//! A response that is read into memory is limited to `BODY_LEN_MAX` bytes.
//!
//! Each new connection begins with the [proof](http::owner_proof) that this process may read the server's files,
//! if it may.

mod error;

use std::sync::Arc;
use std::time::Duration;

use client::connect_string::Address;
use client::internal::{Port, diagnose, transport};
use http::client::Connection;
use http::owner_proof::{CHALLENGE_PATH, Challenge, Endpoints, PROOF_HEADER};
use hyper::body::{Bytes, Incoming};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue};
use hyper::http::request::Builder;
use hyper::{Request, Response, StatusCode};
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

pub use self::error::NoResponse;
use self::error::{ConnectionError, RequestError};

const JSON: &str = "application/json";
const BODY_LEN_MAX: usize = 256 << 20;
/// The most bytes of a challenge, which contains a path.
const CHALLENGE_LEN_MAX: usize = 16 << 10;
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

/// A complete response of an admin port.
pub struct AdminResponse {
    /// The HTTP status, which may report an error.
    pub status: StatusCode,
    /// The whole body.
    pub body: Bytes,
}

/// A client for one admin port. It reuses its connection while that stays open.
pub struct AdminClient {
    address: String,
    locator: Option<Locator>,
    /// The `Host` header.
    host: String,
    /// The `Authorization` header.
    authorization: Option<HeaderValue>,
    /// The connection of the last response, which is kept for reuse.
    connection: Option<Connection>,
    /// The proof that this process may read the server's files, for the connection that was opened last.
    owner_proof: Option<String>,
}

impl AdminClient {
    /// Creates a client for the admin port at `address` (host:port).
    pub fn new(address: &str) -> AdminClient {
        AdminClient {
            address: address.to_owned(),
            locator: None,
            host: address.to_owned(),
            authorization: None,
            connection: None,
            owner_proof: None,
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
    pub fn with_authorization(self, authorization: HeaderValue) -> AdminClient {
        AdminClient {
            authorization: Some(authorization),
            ..self
        }
    }

    /// Returns whether the connection of the last response is still open.
    pub fn is_connected(&self) -> bool {
        self.connection
            .as_ref()
            .is_some_and(|connection| !connection.is_closed())
    }

    /// Closes the connection. The next request opens a new one.
    pub fn disconnect(&mut self) {
        self.connection = None;
    }

    /// Returns the host and port that the client was created with, or a name such as `member 2` if a locator finds
    /// them.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Sends a GET request and returns the response as soon as its headers arrive.
    ///
    /// # Errors
    /// If the server is unreachable or does not speak HTTP. A closed connection is also an error, because a new
    /// connection might reach a different server.
    pub async fn get(&mut self, path: &str, time_limit: Duration) -> Result<Response<Incoming>, NoResponse> {
        let sent = self.send(Request::get(path), Bytes::new(), time_limit).await;
        sent.map_err(|cause| NoResponse::new(&self.address, cause))
    }

    /// Sends a POST request and returns the response as soon as its headers arrive.
    ///
    /// # Errors
    /// See [`get`](AdminClient::get).
    pub async fn post(
        &mut self,
        path: &str,
        body: Bytes,
        time_limit: Duration,
    ) -> Result<Response<Incoming>, NoResponse> {
        let sent = self.send(Request::post(path), body, time_limit).await;
        sent.map_err(|cause| NoResponse::new(&self.address, cause))
    }

    /// Reads the rest of a response into memory.
    ///
    /// # Errors
    /// If the body is truncated, is too long, or times out.
    pub async fn read(&self, response: Response<Incoming>) -> Result<AdminResponse, NoResponse> {
        let status = response.status();
        match read_in_time(response).await {
            Ok(body) => Ok(AdminResponse { status, body }),
            Err(error) => Err(NoResponse::new(&self.address, RequestError::OpenConnection(error))),
        }
    }

    /// Sends a request, and fails if the response to a command shows that the port is not an admin port.
    async fn send(
        &mut self,
        request: Builder,
        body: Bytes,
        time_limit: Duration,
    ) -> Result<Response<Incoming>, RequestError> {
        let is_command = request
            .uri_ref()
            .is_some_and(|uri| uri.path().starts_with("/commands/"));
        let response = self.send_unchecked(request, body, time_limit).await?;
        if is_command && may_be_from_another_service(&response) && self.lacks_commands().await {
            self.disconnect();
            let address = self.address.clone();
            return Err(RequestError::NoCommands { address });
        }
        Ok(response)
    }

    /// Returns whether the server lacks even the command that every admin port has.
    async fn lacks_commands(&self) -> bool {
        let mut probe = AdminClient {
            authorization: self.authorization.clone(),
            locator: self.locator.clone(),
            ..AdminClient::new(&self.address)
        };
        let response = probe
            .send_unchecked(Request::get("/commands/ruok"), Bytes::new(), CONNECT_TIMEOUT)
            .await;
        response.is_ok_and(|response| !has_type(&response, JSON))
    }

    /// Sends a request on the open connection, or else on a new one.
    async fn send_unchecked(
        &mut self,
        request: Builder,
        body: Bytes,
        time_limit: Duration,
    ) -> Result<Response<Incoming>, RequestError> {
        let connection = match self.connection.take() {
            Some(connection) if connection.is_closed() => return Err(RequestError::Closed),
            Some(connection) => Some(connection),
            None => self.open_located().await?,
        };
        if let Some(connection) = connection {
            let sent = self.send_on(connection, request, body, time_limit).await;
            return sent.map_err(RequestError::OpenConnection);
        }

        self.send_on_new_connection(request, body, time_limit).await
    }

    /// Connects to the client's own address, and sends a request. A failure is returned with its likely cause.
    async fn send_on_new_connection(
        &mut self,
        request: Builder,
        body: Bytes,
        time_limit: Duration,
    ) -> Result<Response<Incoming>, RequestError> {
        let stream = self.connect().await?;
        let opened = match self.open_challenged(stream, time_limit).await {
            Ok(Some(connection)) => Ok(connection),
            // ZooKeeper may close a connection after a request for a route that it lacks.
            Ok(None) => start_http(self.connect().await?, self.host_name()).await,
            Err(error) => Err(error),
        };
        let sent = match opened {
            Ok(connection) => self.send_on(connection, request, body, time_limit).await,
            Err(error) => Err(error),
        };
        match sent {
            Ok(response) => Ok(response),
            Err(error) => {
                let cause = explain(&self.address, error).await;
                let address = self.address.clone();
                Err(RequestError::NewConnection { address, cause })
            }
        }
    }

    /// Starts HTTP, and answers the server's challenge. Returns `None` if the server has sent none.
    async fn open_challenged(
        &mut self,
        stream: TcpStream,
        time_limit: Duration,
    ) -> Result<Option<Connection>, ConnectionError> {
        let endpoints = endpoints(&stream)?;
        let mut connection = start_http(stream, self.host_name()).await?;
        let challenge = timeout(time_limit, self.fetch_challenge(&mut connection)).await??;
        self.owner_proof = challenge.as_ref().and_then(|challenge| challenge.answer(endpoints));
        Ok(challenge.map(|_| connection))
    }

    /// Requests a challenge. ZooKeeper has none.
    async fn fetch_challenge(&self, connection: &mut Connection) -> Result<Option<Challenge>, ConnectionError> {
        let request = self.with_headers(Request::get(CHALLENGE_PATH));
        let response = connection.send(request, Bytes::new()).await?;
        let body = http::client::read_body(response, CHALLENGE_LEN_MAX).await;
        Ok(body.ok().and_then(|body| serde_json::from_slice(&body).ok()))
    }

    /// Adds the headers that every request with credentials has.
    fn with_headers(&self, request: Builder) -> Builder {
        let request = request.header(HOST, &self.host);
        match &self.authorization {
            Some(authorization) => request.header(AUTHORIZATION, authorization),
            None => request,
        }
    }

    /// Returns the client's own address without its port.
    fn host_name(&self) -> &str {
        self.address.rsplit_once(':').map_or(&self.address, |(host, _)| host)
    }

    /// Sends a request on `connection`, which is kept for the next request if this one succeeds.
    async fn send_on(
        &mut self,
        mut connection: Connection,
        request: Builder,
        body: Bytes,
        time_limit: Duration,
    ) -> Result<Response<Incoming>, ConnectionError> {
        let mut request = self.with_headers(request);
        if let Some(proof) = &self.owner_proof {
            request = request.header(PROOF_HEADER, proof);
        }
        let response = timeout(time_limit, connection.send(request, body)).await??;
        self.connection = Some(connection);
        Ok(response)
    }

    /// Connects to the client's own address.
    async fn connect(&self) -> Result<TcpStream, RequestError> {
        let cause = match timeout(CONNECT_TIMEOUT, TcpStream::connect(&self.address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => error,
            Err(elapsed) => elapsed.into(),
        };
        let address = self.address.clone();
        Err(RequestError::Unreachable { address, cause })
    }

    /// Connects to the port that the locator finds, if it finds one.
    async fn open_located(&mut self) -> Result<Option<Connection>, RequestError> {
        self.host.clone_from(&self.address);
        let Some(locator) = self.locator.clone() else {
            return Ok(None);
        };
        let address = self.address.clone();
        let location = match spawn_blocking(move || locator()).await {
            Ok(Ok(Some(location))) => location,
            Ok(Ok(None)) => return Ok(None),
            Ok(Err(message)) => return Err(RequestError::NotLocated { address, message }),
            Err(cause) => return Err(RequestError::LocatorAborted { address, cause }),
        };

        let cause = match timeout(CONNECT_TIMEOUT, self.open_verified(&location)).await {
            Ok(Ok(connection)) => return Ok(Some(connection)),
            Ok(Err(error)) => error,
            Err(elapsed) => elapsed.into(),
        };
        Err(RequestError::LocatedPort {
            address,
            located: location.address,
            host: location.host,
            cause,
        })
    }

    /// Connects to `location`, and checks that the response to `/live` has the expected server's marker. That request
    /// carries no credentials, so a different server at this address receives neither credentials nor a command.
    async fn open_verified(&mut self, location: &Location) -> Result<Connection, ConnectionError> {
        let address = &location.address;
        let stream = TcpStream::connect((&*address.host, address.port))
            .await
            .map_err(ConnectionError::Socket)?;
        let endpoints = endpoints(&stream)?;
        // Send the IP address as the `Host` header: the server rejects unknown host names, but accepts any IP address.
        self.host = endpoints.server.to_string();

        let exchange = async {
            let mut connection = start_http(stream, &location.host).await?;
            let request = Request::get("/live").header(HOST, &self.host);
            let response = connection.send(request, Bytes::new()).await?;
            Ok((connection, response))
        };
        let (mut connection, response) = match exchange.await {
            Ok(exchanged) => exchanged,
            Err(error) => return Err(explain(&address.to_string(), error).await),
        };

        let (header, value) = &location.marker;
        if response.headers().get(*header).is_none_or(|found| found != value) {
            return Err(ConnectionError::OtherServer);
        }
        read_in_time(response).await?;

        let challenge = self.fetch_challenge(&mut connection).await?;
        self.owner_proof = challenge.and_then(|challenge| challenge.answer(endpoints));
        Ok(connection)
    }
}

/// Returns the addresses of a connection to an admin port.
fn endpoints(stream: &TcpStream) -> Result<Endpoints, ConnectionError> {
    Ok(Endpoints {
        caller: stream.local_addr().map_err(ConnectionError::Socket)?,
        server: stream.peer_addr().map_err(ConnectionError::Socket)?,
    })
}

/// Starts TLS, if it is enabled, and HTTP.
async fn start_http(stream: TcpStream, host: &str) -> Result<Connection, ConnectionError> {
    let Some(settings) = transport::settings() else {
        return Ok(Connection::open(stream).await?);
    };
    let name = transport::server_name(host.trim_matches(['[', ']'])).map_err(ConnectionError::ServerName)?;
    let handshake = TlsConnector::from(settings).connect(name, stream);
    let stream = timeout(CONNECT_TIMEOUT, handshake)
        .await?
        .map_err(ConnectionError::Handshake)?;
    Ok(Connection::open(stream).await?)
}

/// Replaces the error of a new connection with a diagnosis of the port, or else adds any advice about TLS to it.
async fn explain(address: &str, error: ConnectionError) -> ConnectionError {
    let address = address.parse().ok();
    let diagnosis = spawn_blocking(move || diagnose(&address?, Port::Admin, transport::process_wide())).await;
    match diagnosis {
        Ok(Some(diagnosis)) => ConnectionError::WrongPort(diagnosis),
        _ if transport::settings().is_some() => error.with_tls_advice(),
        _ => error,
    }
}

/// Returns whether the response to a command is a web page, or a rejection that is not JSON.
fn may_be_from_another_service(response: &Response<Incoming>) -> bool {
    match response.status() {
        StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => !has_type(response, JSON),
        StatusCode::OK => has_type(response, "text/"),
        _ => false,
    }
}

fn has_type(response: &Response<Incoming>, prefix: &str) -> bool {
    let content_type = response.headers().get(CONTENT_TYPE);
    content_type.is_some_and(|value| value.as_bytes().starts_with(prefix.as_bytes()))
}

/// Reads the whole body of a response, within [`RESPONSE_TIMEOUT`] and [`BODY_LEN_MAX`].
async fn read_in_time(response: Response<Incoming>) -> Result<Bytes, ConnectionError> {
    let body = timeout(RESPONSE_TIMEOUT, http::client::read_body(response, BODY_LEN_MAX)).await??;
    Ok(body)
}

//! The HTTP/1 client, used to fetch backups, diagnostics and certificate revocation data. It runs on tokio.
//!
//! Callers apply their own timeouts, and handle redirects and status codes. Errors are returned as text with all their
//! causes, because every caller only reports them.

use std::error::Error;

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::Response;
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::http::request::Builder;
use hyper_util::rt::TokioIo;
use output::cause::with_cause;
use tokio::io::{AsyncRead, AsyncWrite};

/// One HTTP connection, which can be used for several requests in sequence.
#[derive(Debug)]
pub struct Connection(SendRequest<Full<Bytes>>);

impl Connection {
    /// Starts HTTP on a connected TCP or TLS stream.
    ///
    /// # Errors
    /// The stream fails.
    pub async fn open(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Result<Connection, String> {
        let (sender, connection) = handshake(TokioIo::new(stream)).await.map_err(describe)?;
        // An error of the connection also fails the request or its body, so it is not reported here.
        tokio::spawn(async move { drop(connection.await) });
        Ok(Connection(sender))
    }

    /// Returns whether the connection has ended.
    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }

    /// Sends a request, and returns as soon as the response's headers have arrived.
    ///
    /// # Errors
    /// The request is malformed, the connection fails, or the peer does not speak HTTP.
    pub async fn send(&mut self, request: Builder, body: Bytes) -> Result<Response<Incoming>, String> {
        let request = request.body(Full::new(body)).map_err(describe)?;
        self.0.ready().await.map_err(describe)?;
        self.0.send_request(request).await.map_err(describe)
    }
}

/// Reads the whole body of a response into memory.
///
/// # Errors
/// The connection fails, or the body is longer than `len_max` bytes.
pub async fn read_body(response: Response<Incoming>, len_max: usize) -> Result<Bytes, String> {
    let body = Limited::new(response.into_body(), len_max).collect().await;
    body.map(|body| body.to_bytes()).map_err(|error| error.to_string())
}

fn describe(error: impl Error + 'static) -> String {
    with_cause(&error)
}

//! The HTTP/1 client, used to fetch backups, diagnostics and certificate revocation data. It runs on tokio.
//!
//! Callers apply their own timeouts, and handle redirects and status codes. The message of an error includes its
//! causes, because every caller only reports it.

use std::error::Error;

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::Response;
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::http::request::Builder;
use hyper_util::rt::TokioIo;
use output::cause::with_cause;
use tokio::io::{AsyncRead, AsyncWrite};

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The request is malformed.
    #[error("{}", with_cause(.0))]
    Request(hyper::http::Error),
    /// The connection failed, or the peer does not speak HTTP.
    #[error("{}", with_cause(.0))]
    Connection(hyper::Error),
    /// The response's body is truncated or too long.
    #[error("{0}")]
    Body(Box<dyn Error + Send + Sync>),
}

/// One HTTP connection, which can be used for several requests in sequence.
#[derive(Debug)]
pub struct Connection(SendRequest<Full<Bytes>>);

impl Connection {
    /// Starts HTTP on a connected TCP or TLS stream.
    ///
    /// # Errors
    /// The stream fails.
    pub async fn open(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Result<Connection, HttpError> {
        let (sender, connection) = handshake(TokioIo::new(stream)).await.map_err(HttpError::Connection)?;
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
    pub async fn send(&mut self, request: Builder, body: Bytes) -> Result<Response<Incoming>, HttpError> {
        let request = request.body(Full::new(body)).map_err(HttpError::Request)?;
        self.0.ready().await.map_err(HttpError::Connection)?;
        self.0.send_request(request).await.map_err(HttpError::Connection)
    }
}

/// Reads the whole body of a response into memory.
///
/// # Errors
/// The connection fails, or the body is longer than `len_max` bytes.
pub async fn read_body(response: Response<Incoming>, len_max: usize) -> Result<Bytes, HttpError> {
    let body = Limited::new(response.into_body(), len_max);
    let collected = body.collect().await.map_err(HttpError::Body)?;
    Ok(collected.to_bytes())
}

//! Requests to an admin port whose whole response is read into memory.
//!
//! The errors of [`AdminClient::get`] and [`AdminClient::post`] are text, which names the server only in some cases.
//! The functions here return a typed error that always names the server.

use std::fmt;
use std::time::Duration;

use hyper::body::Bytes;
use hyper::http::request::Builder;
use hyper::{Request, StatusCode};

use crate::admin_client::error::RequestError;
use crate::admin_client::{AdminClient, read_in_time};

/// A complete response of an admin port.
pub struct AdminResponse {
    /// The HTTP status, which may report an error.
    pub status: StatusCode,
    /// The whole body.
    pub body: Bytes,
}

/// Why no complete response has arrived. The message begins with the server's address, and includes the cause.
#[derive(Debug, thiserror::Error)]
pub struct NoResponse {
    address: String,
    cause: RequestError,
}

impl fmt::Display for NoResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let NoResponse { address, cause } = self;
        if cause.names_address() {
            write!(f, "{cause}")
        } else {
            write!(f, "{address}: {cause}")
        }
    }
}

/// Sends a GET request, and reads the whole response. `time_limit` applies until the headers arrive.
///
/// # Errors
/// If the server is unreachable or is not an admin port, or if the body is truncated, is too long, or times out.
pub async fn get(client: &mut AdminClient, path: &str, time_limit: Duration) -> Result<AdminResponse, NoResponse> {
    exchange(client, Request::get(path), Bytes::new(), time_limit).await
}

/// Sends a POST request, and reads the whole response. `time_limit` applies until the headers arrive.
///
/// # Errors
/// See [`get`].
pub async fn post(
    client: &mut AdminClient,
    path: &str,
    body: Bytes,
    time_limit: Duration,
) -> Result<AdminResponse, NoResponse> {
    exchange(client, Request::post(path), body, time_limit).await
}

async fn exchange(
    client: &mut AdminClient,
    request: Builder,
    body: Bytes,
    time_limit: Duration,
) -> Result<AdminResponse, NoResponse> {
    let sent = client.send(request, body, time_limit).await;
    let failed = |cause| NoResponse {
        address: client.address().to_owned(),
        cause,
    };
    let response = sent.map_err(failed)?;

    let status = response.status();
    match read_in_time(response).await {
        Ok(body) => Ok(AdminResponse { status, body }),
        Err(error) => Err(failed(RequestError::OpenConnection(error))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(cause: RequestError) -> String {
        let address = "member 1".to_owned();
        NoResponse { address, cause }.to_string()
    }

    #[test]
    fn the_address_is_added_to_a_cause_that_lacks_it() {
        assert_eq!(message(RequestError::Closed), "member 1: the connection was closed");
    }

    #[test]
    fn the_address_is_not_repeated() {
        let cause = RequestError::NotLocated {
            address: "member 1".to_owned(),
            message: "not found".to_owned(),
        };
        assert_eq!(message(cause), "member 1: not found");
    }
}

//! A minimal HTTP client. It sends one request on each connection, and reads until the server closes it.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// The timeout of a read. Only a hang reaches it.
const LIMIT: Duration = Duration::from_secs(120);

/// The status, the head in lower case, and the body.
pub type Response = (u16, String, Vec<u8>);

/// Sends a GET request, and returns the status and the body.
///
/// # Panics
/// If there is no response, or it is not text.
pub fn get(address: SocketAddr, path: &str) -> (u16, String) {
    as_text(get_as(address, path, None))
}

/// Sends a GET request with an optional `Authorization` header. HTTP/1.0 keeps the body free of chunk headers.
///
/// # Panics
/// If there is no response.
pub fn get_as(address: SocketAddr, path: &str, auth: Option<&str>) -> Response {
    let auth = auth.map_or_else(String::new, |auth| format!("Authorization: {auth}\r\n"));
    exchange(
        address,
        format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n{auth}\r\n").as_bytes(),
    )
}

/// Sends a POST request that is authorized by its IP address, and returns the status and the body.
///
/// # Panics
/// If there is no response, or it is not text.
pub fn post(address: SocketAddr, path: &str, body: &[u8]) -> (u16, String) {
    let head = format!(
        "POST {path} HTTP/1.0\r\nHost: {address}\r\nAuthorization: ip\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    as_text(exchange(address, &[head.as_bytes(), body].concat()))
}

/// Sends the bytes of a request.
///
/// # Panics
/// If there is no response.
pub fn exchange(address: SocketAddr, request: &[u8]) -> Response {
    try_exchange(address, request).unwrap_or_else(|error| panic!("no HTTP response from {address}: {error}"))
}

/// Like [`exchange`], for a server that may be down.
///
/// # Errors
/// The connection fails, or the response is not HTTP.
pub fn try_exchange(address: SocketAddr, request: &[u8]) -> io::Result<Response> {
    let mut stream = TcpStream::connect(address)?;
    let mut answer = Vec::new();
    stream.set_read_timeout(Some(LIMIT))?;
    stream.write_all(request)?;
    stream.read_to_end(&mut answer)?;
    let head_len = answer
        .windows(4)
        .position(|end| end == b"\r\n\r\n")
        .ok_or(io::ErrorKind::UnexpectedEof)?
        + 4;
    let body = answer.split_off(head_len);
    let head = String::from_utf8_lossy(&answer).to_lowercase();
    let status = head
        .split(' ')
        .nth(1)
        .and_then(|status| status.parse().ok())
        .ok_or(io::ErrorKind::InvalidData)?;
    Ok((status, head, body))
}

/// Returns the status and the body of a response.
///
/// # Panics
/// If the body is not UTF-8.
pub fn as_text((status, _, body): Response) -> (u16, String) {
    (status, String::from_utf8(body).expect("the response is text"))
}

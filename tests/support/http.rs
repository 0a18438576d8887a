//! A minimal HTTP client. It sends one request on each connection, and reads until the server closes it.
//!
//! A request with credentials is an operator's. Like our commands, it also proves that this process may read the
//! server's files, if the server offers that.

pub mod owner;

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use memchr::memmem;

/// The timeout of a read. Only a hang reaches it.
const LIMIT: Duration = Duration::from_secs(120);
/// The empty line between the head and the body.
const HEAD_END: &[u8] = b"\r\n\r\n";

/// The status, the head in lower case, and the body.
pub type Response = (u16, String, Vec<u8>);

/// Sends a GET request, and returns the status and the body.
///
/// # Panics
/// If there is no response, or it is not text.
pub fn get(address: SocketAddr, path: &str) -> (u16, String) {
    as_text(get_as(address, path, None))
}

/// Sends a GET request with an optional `Authorization` header, and with that header also the owner's proof.
///
/// # Panics
/// If there is no response.
pub fn get_as(address: SocketAddr, path: &str, auth: Option<&str>) -> Response {
    match auth {
        Some(auth) => exchange_as_owner(address, &format!("GET {path}"), auth, b""),
        None => exchange(
            address,
            format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes(),
        ),
    }
}

/// Sends a GET request with an `Authorization` header, as a caller that cannot read the server's files.
///
/// # Panics
/// If there is no response.
pub fn get_without_proof(address: SocketAddr, path: &str, auth: &str) -> Response {
    let request = format!("GET {path} HTTP/1.0\r\nHost: {address}\r\nAuthorization: {auth}\r\n\r\n");
    exchange(address, request.as_bytes())
}

/// Sends a POST request with the owner's proof, and returns the status and the body. ZooKeeper authorizes it by its IP
/// address.
///
/// # Panics
/// If there is no response, or it is not text.
pub fn post(address: SocketAddr, path: &str, body: &[u8]) -> (u16, String) {
    as_text(exchange_as_owner(address, &format!("POST {path}"), "ip", body))
}

/// Sends a request for `route`, which is a method and a path. HTTP/1.0 keeps the response free of chunk headers.
fn exchange_as_owner(address: SocketAddr, route: &str, auth: &str, body: &[u8]) -> Response {
    let sent = owner::connect(address).and_then(|(stream, proof)| {
        let head = format!(
            "{route} HTTP/1.0\r\nHost: {address}\r\nAuthorization: {auth}\r\n{proof}Content-Length: {}\r\n\r\n",
            body.len()
        );
        exchange_on(stream, &[head.as_bytes(), body].concat())
    });
    sent.unwrap_or_else(|error| panic!("no HTTP response from {address}: {error}"))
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
    exchange_on(TcpStream::connect(address)?, request)
}

/// Sends the bytes of a request on an open connection.
///
/// # Errors
/// As for [`try_exchange`].
pub fn exchange_on(mut stream: TcpStream, request: &[u8]) -> io::Result<Response> {
    stream.set_read_timeout(Some(LIMIT))?;
    stream.write_all(request)?;

    let mut response = Vec::new();
    stream.read_to_end(&mut response)?;
    parse(response)
}

fn parse(mut response: Vec<u8>) -> io::Result<Response> {
    let head_end = memmem::find(&response, HEAD_END).ok_or(io::ErrorKind::UnexpectedEof)?;
    let body = response.split_off(head_end + HEAD_END.len());
    let head = String::from_utf8_lossy(&response).to_lowercase();

    let status = head.split(' ').nth(1).ok_or(io::ErrorKind::InvalidData)?;
    let status = status.parse().map_err(|_| io::ErrorKind::InvalidData)?;
    Ok((status, head, body))
}

/// Returns the status and the body of a response.
///
/// # Panics
/// If the body is not UTF-8.
pub fn as_text((status, _, body): Response) -> (u16, String) {
    (status, String::from_utf8(body).expect("the response is text"))
}

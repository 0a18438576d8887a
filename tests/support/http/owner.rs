//! Proves to an admin port that this process may read the server's files, as docs/reference/admin-port.md describes.

use std::fs;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use serde_json::Value;
use sha2::Sha256;

use super::LIMIT;

/// Opens a connection, and returns it with the header line that has its proof. The line is empty if the server offers
/// no challenge, or if its key cannot be read.
///
/// # Errors
/// The connection fails.
pub fn connect(address: SocketAddr) -> io::Result<(TcpStream, String)> {
    let stream = TcpStream::connect(address)?;
    let challenge = request_challenge(&stream)?;
    let key = challenge["key_file"].as_str().and_then(|path| fs::read(path).ok());
    let (Some(key), Some(nonce)) = (key, challenge["nonce"].as_str()) else {
        return Ok((TcpStream::connect(address)?, String::new()));
    };

    let mut hmac = Hmac::<Sha256>::new_from_slice(&key).map_err(io::Error::other)?;
    hmac.update(format!("caller {nonce} {} {}", stream.local_addr()?, stream.peer_addr()?).as_bytes());
    let proof = STANDARD.encode(hmac.finalize().into_bytes());
    Ok((stream, format!("ringkeeper-owner: {proof}\r\n")))
}

/// Returns the server's challenge for this connection, or null if it offers none.
///
/// # Errors
/// The connection fails.
pub fn request_challenge(mut stream: &TcpStream) -> io::Result<Value> {
    stream.set_read_timeout(Some(LIMIT))?;
    let request = format!("GET /owner-challenge HTTP/1.1\r\nHost: {}\r\n\r\n", stream.peer_addr()?);
    stream.write_all(request.as_bytes())?;

    let mut reader = BufReader::new(stream);
    let mut len = 0;
    for line in reader.by_ref().lines() {
        let line = line?;
        if line.is_empty() {
            break;
        }
        if let Some(value) = line.strip_prefix("content-length: ") {
            len = value.parse().map_err(io::Error::other)?;
        }
    }
    let mut body = vec![0; len];
    reader.read_exact(&mut body)?;
    Ok(serde_json::from_slice(&body).unwrap_or_default())
}

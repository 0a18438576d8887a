//! The process-wide TLS setting for outgoing client connections, and a stream that follows it.
//!
//! A command enables TLS once at startup. It then applies to every connection: sessions, probes of other members and
//! four-letter commands. A server enables it for its admin page if its client port requires TLS.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, OnceLock};

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};

type Source = Box<dyn Fn() -> Arc<ClientConfig> + Send + Sync>;

/// Describes a TLS error to the user.
type Describe = fn(&rustls::Error) -> String;

static SETTINGS: OnceLock<(Source, Describe)> = OnceLock::new();

/// Makes all later connections of this process use TLS. Only the first call has an effect.
///
/// `settings` is called for each connection, so it can return renewed certificates. `describe` turns a TLS error into the
/// message for the user, since only the caller knows which options the user can change.
pub fn enable(settings: impl Fn() -> Arc<ClientConfig> + Send + Sync + 'static, describe: Describe) {
    let _ = SETTINGS.set((Box::new(settings), describe));
}

/// Returns the TLS configuration, or `None` if TLS is not enabled.
pub fn settings() -> Option<Arc<ClientConfig>> {
    SETTINGS.get().map(|(settings, _)| settings())
}

/// Returns the name that the server's certificate must match.
///
/// # Errors
/// If `host` is not a valid host name or IP address.
pub fn server_name(host: &str) -> io::Result<ServerName<'static>> {
    ServerName::try_from(host.to_owned()).map_err(|_| io::Error::other(format!("{host:?} is not a valid host name")))
}

/// Returns a user-facing description if `error` is a TLS error. With TLS 1.3, a server's rejection arrives after the
/// handshake.
pub fn explain(error: &io::Error) -> Option<String> {
    let error: &rustls::Error = error.get_ref()?.downcast_ref()?;
    Some(format!("TLS: {}", SETTINGS.get().map_or_else(|| error.to_string(), |(_, describe)| describe(error))))
}

/// A connection to a server.
#[derive(Debug)]
pub enum Stream {
    /// A plain TCP connection.
    Plain(TcpStream),
    /// A TLS connection.
    Sealed(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Stream {
    /// Wraps a socket, and performs the TLS handshake if TLS is enabled. The socket's timeouts apply to the handshake.
    ///
    /// # Errors
    /// If the handshake fails.
    pub fn open(socket: TcpStream, host: &str) -> io::Result<Stream> {
        let Some(settings) = settings() else { return Ok(Stream::Plain(socket)) };
        let session = ClientConnection::new(settings, server_name(host)?).map_err(io::Error::other)?;
        let mut stream = StreamOwned::new(session, socket);
        while stream.conn.is_handshaking() {
            let done = stream.conn.complete_io(&mut stream.sock);
            done.map_err(|error| explain(&error).map_or(error, io::Error::other))?;
        }
        Ok(Stream::Sealed(Box::new(stream)))
    }

    /// Returns the underlying socket.
    pub fn socket(&self) -> &TcpStream {
        match self {
            Stream::Plain(socket) => socket,
            Stream::Sealed(stream) => &stream.sock,
        }
    }

    /// Returns whether written data is still buffered in the TLS layer.
    pub fn has_unsent(&self) -> bool {
        matches!(self, Stream::Sealed(stream) if stream.conn.wants_write())
    }

    /// Returns whether the stream uses TLS. If so, data may be buffered even when the socket is not readable.
    pub fn is_tls(&self) -> bool {
        matches!(self, Stream::Sealed(_))
    }
}

impl Read for Stream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match self {
            Stream::Plain(socket) => socket.read(into),
            // Many servers close without close_notify. That is harmless, because every message here is self-delimiting.
            Stream::Sealed(stream) => match stream.read(into) {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(0),
                read => read,
            },
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Stream::Plain(socket) => socket.write(bytes),
            Stream::Sealed(stream) => stream.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Stream::Plain(socket) => socket.flush(),
            Stream::Sealed(stream) => stream.flush(),
        }
    }
}

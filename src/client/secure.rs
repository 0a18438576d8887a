//! TLS of this process as a client: whether it is spoken, and a socket that does.
//!
//! Who starts a command says once how servers are reached, and everything in it reaches them so: sessions, looks at other members,
//! four-letter words. A server says it for its operators' page, where clients need TLS.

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

/// How TLS is spoken, if it is.
pub fn settings() -> Option<Arc<ClientConfig>> {
    SETTINGS.get().map(|(settings, _)| settings())
}

/// The name that a server's certificate has to have.
///
/// # Errors
/// When no certificate could have it.
pub fn name(host: &str) -> io::Result<ServerName<'static>> {
    ServerName::try_from(host.to_owned()).map_err(|_| io::Error::other(format!("{host:?} is no host's name")))
}

/// What to tell the user, if `error` is one of TLS. With TLS 1.3 a server's refusal arrives after the handshake.
pub fn explain(error: &io::Error) -> Option<String> {
    let error: &rustls::Error = error.get_ref()?.downcast_ref()?;
    Some(format!("TLS: {}", SETTINGS.get().map_or_else(|| error.to_string(), |(_, describe)| describe(error))))
}

/// A connection to a server.
#[derive(Debug)]
pub enum Stream {
    /// Without TLS.
    Plain(TcpStream),
    /// With it.
    Sealed(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Stream {
    /// Speaks TLS on a socket if it is to be spoken. The socket's own limits of time count for the handshake.
    ///
    /// # Errors
    /// When one side does not accept the other.
    pub fn open(socket: TcpStream, host: &str) -> io::Result<Stream> {
        let Some(settings) = settings() else { return Ok(Stream::Plain(socket)) };
        let session = ClientConnection::new(settings, name(host)?).map_err(io::Error::other)?;
        let mut stream = StreamOwned::new(session, socket);
        while stream.conn.is_handshaking() {
            let done = stream.conn.complete_io(&mut stream.sock);
            done.map_err(|error| explain(&error).map_or(error, io::Error::other))?;
        }
        Ok(Stream::Sealed(Box::new(stream)))
    }

    /// What the kernel knows.
    pub fn socket(&self) -> &TcpStream {
        match self {
            Stream::Plain(socket) => socket,
            Stream::Sealed(stream) => &stream.sock,
        }
    }

    /// Whether something is still on its way that was written.
    pub fn has_unsent(&self) -> bool {
        matches!(self, Stream::Sealed(stream) if stream.conn.wants_write())
    }

    /// Whether there may be more to read than the socket tells of.
    pub fn is_sealed(&self) -> bool {
        matches!(self, Stream::Sealed(_))
    }
}

impl Read for Stream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match self {
            Stream::Plain(socket) => socket.read(into),
            // Many servers close without a word, and everything here says itself where it ends.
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

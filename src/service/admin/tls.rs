//! TLS on the admin port and the metrics port, and the subject of a client certificate.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use config::AdminTlsSettings;
use net::tls::FIRST_BYTE;
use security::certificates::Certificates;
use tls::name;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// Timeout of a TLS handshake.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of bytes of the first message that are inspected.
const HELLO_LEN_MAX: usize = 2048;

/// The other end of a connection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Peer {
    pub address: IpAddr,
    pub is_tls: bool,
    pub certificate: Certificate,
}

/// A peer's client certificate, which the handshake has verified against `ssl.quorum.trustStore`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Certificate {
    None,
    /// The certificate is valid for the admin port, but gives no identity, because the client port would reject it or
    /// its subject cannot be read. If it gave one, the members' CA could issue a certificate for any client name.
    AdminPortOnly,
    /// Its subject is an `x509` identity.
    Identity(String),
}

/// The TLS settings of an HTTP port.
pub struct AdminTls {
    /// The configured TLS options.
    pub rules: AdminTlsSettings,
    /// The key store and trust store.
    pub certificates: Certificates,
    /// The stores of the client port, if it has TLS.
    pub client_port: Option<Certificates>,
}

/// An accepted connection, with or without TLS.
pub(super) enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

impl AdminTls {
    /// Performs the TLS handshake if the peer starts one.
    ///
    /// # Errors
    /// If TLS is required and the peer sends plaintext, or if the handshake fails.
    pub(super) async fn accept(&self, stream: TcpStream) -> io::Result<Stream> {
        let mut hello = [0; HELLO_LEN_MAX];
        let timed_out = |_| io::Error::from(io::ErrorKind::TimedOut);
        let peeked = timeout(HANDSHAKE_TIMEOUT, stream.peek(&mut hello))
            .await
            .map_err(timed_out)?;
        let len = peeked?;
        if len == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if hello[0] != FIRST_BYTE {
            return if self.rules.is_forced {
                Err(io::ErrorKind::InvalidData.into())
            } else {
                Ok(Stream::Plain(stream))
            };
        }

        let acceptor = TlsAcceptor::from(self.certificates.server(&hello[..len]));
        let accepted = timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream))
            .await
            .map_err(timed_out)?;
        let stream = accepted?;

        let (_, session) = stream.get_ref();
        let chain = session.peer_certificates().map(<[_]>::to_vec);
        self.certificates.check(chain).await.map_err(io::Error::other)?;
        Ok(Stream::Tls(Box::new(stream)))
    }

    /// Returns what the client certificate of a connection proves.
    pub(super) async fn certificate(&self, stream: &Stream) -> Certificate {
        let Stream::Tls(stream) = stream else {
            return Certificate::None;
        };
        let (_, session) = stream.get_ref();
        let Some(chain @ [leaf, ..]) = session.peer_certificates() else {
            return Certificate::None;
        };
        let is_trusted_by_client_port = match &self.client_port {
            Some(certificates) => certificates.verify_client(chain.to_vec()).await.is_ok(),
            None => true,
        };
        match name::of(leaf) {
            Some(subject) if is_trusted_by_client_port => Certificate::Identity(subject),
            _ => Certificate::AdminPortOnly,
        }
    }
}

//! The errors of the admin client, and the advice for those that TLS causes.

use std::error::Error;
use std::{fmt, io};

use client::connect_string::Address;
use client::internal::Diagnosis;
use http::client::HttpError;
use output::cause::with_cause;
use tokio::task::JoinError;
use tokio::time::error::Elapsed;
use tokio_rustls::rustls::Error as TlsError;

/// Why no complete response has arrived. The message begins with the server's address, and includes the cause.
#[derive(Debug, thiserror::Error)]
pub struct NoResponse {
    address: String,
    cause: Box<RequestError>,
}

impl NoResponse {
    /// Creates the error for a request to `address`.
    pub(super) fn new(address: &str, cause: RequestError) -> NoResponse {
        NoResponse {
            address: address.to_owned(),
            cause: Box::new(cause),
        }
    }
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

/// Why a request to an admin port failed. The messages include their causes.
#[derive(Debug, thiserror::Error)]
pub(super) enum RequestError {
    #[error(
        "{address}: {}; check that the server runs, and that this is its admin port (admin.serverPort)",
        with_cause(.cause)
    )]
    Unreachable { address: String, cause: io::Error },
    /// The locator failed, with this message.
    #[error("{address}: {message}")]
    NotLocated { address: String, message: String },
    #[error("{address}: {cause}")]
    LocatorAborted { address: String, cause: JoinError },
    #[error(
        "{address}: cannot use its admin port at {located}: {cause}. Run the command on that server's host \
         ({host}), check its admin.serverAddress and admin.serverPort, or pass an admin address that leads to it"
    )]
    LocatedPort {
        address: String,
        located: Address,
        /// The host of the server's client port.
        host: Box<str>,
        cause: ConnectionError,
    },
    #[error("{address}: {cause}")]
    NewConnection { address: String, cause: ConnectionError },
    #[error(transparent)]
    OpenConnection(ConnectionError),
    #[error("the connection was closed")]
    Closed,
    #[error(
        "{address}: this HTTP port has no admin commands: it is the metrics port or another service, unless \
         admin.commandURL was changed; use the admin port (admin.serverPort, usually 8080)"
    )]
    NoCommands { address: String },
}

impl RequestError {
    /// Returns whether the message begins with the server's address.
    fn names_address(&self) -> bool {
        match self {
            RequestError::Unreachable { .. }
            | RequestError::NotLocated { .. }
            | RequestError::LocatorAborted { .. }
            | RequestError::LocatedPort { .. }
            | RequestError::NewConnection { .. }
            | RequestError::NoCommands { .. } => true,
            RequestError::OpenConnection(_) | RequestError::Closed => false,
        }
    }
}

/// Why an exchange on one connection failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectionError {
    #[error("{}", with_cause(.0))]
    Socket(io::Error),
    #[error(transparent)]
    ServerName(io::Error),
    #[error("{}", with_cause(.0))]
    Handshake(io::Error),
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error(transparent)]
    TimedOut(#[from] Elapsed),
    #[error("another server responds there")]
    OtherServer,
    #[error(transparent)]
    WrongPort(Diagnosis),
    #[error("{0}; check that --tls has the server's CA, and that its certificate names this host")]
    ServerUntrusted(Box<ConnectionError>),
    #[error("{0}; pass a client certificate that the server trusts with --tls-key")]
    ClientRejected(Box<ConnectionError>),
}

impl ConnectionError {
    /// Adds advice to an error of a new TLS connection, if either side's certificate may have caused it.
    pub(super) fn with_tls_advice(self) -> ConnectionError {
        let Some(cause) = self.io_cause() else {
            return self;
        };
        let tls_error = cause.get_ref().and_then(|inner| inner.downcast_ref::<TlsError>());
        // A server may reject a client by closing the connection without an alert.
        let is_dropped = match cause.kind() {
            io::ErrorKind::ConnectionReset => true,
            io::ErrorKind::UnexpectedEof => matches!(self, ConnectionError::Handshake(_)),
            _ => false,
        };
        match tls_error {
            Some(TlsError::InvalidCertificate(_)) => ConnectionError::ServerUntrusted(Box::new(self)),
            Some(
                TlsError::AlertReceived(_)
                | TlsError::InappropriateHandshakeMessage { .. }
                | TlsError::HandshakeNotComplete,
            ) => ConnectionError::ClientRejected(Box::new(self)),
            _ if is_dropped => ConnectionError::ClientRejected(Box::new(self)),
            _ => self,
        }
    }

    /// Returns the I/O error of the stream, from either the handshake or an HTTP request. Both matter: in TLS 1.3 the
    /// client's handshake ends before the server has checked the client's certificate, so a rejection fails the first
    /// HTTP request.
    fn io_cause(&self) -> Option<&io::Error> {
        match self {
            ConnectionError::Handshake(cause) => Some(cause),
            ConnectionError::Http(HttpError::Connection(error)) => {
                let mut causes = std::iter::successors(error.source(), |&cause| cause.source());
                causes.find_map(|cause| cause.downcast_ref())
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio_rustls::rustls::{AlertDescription, CertificateError};

    use super::*;

    fn advised(cause: io::Error) -> ConnectionError {
        ConnectionError::Handshake(cause).with_tls_advice()
    }

    fn tls(error: TlsError) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }

    #[test]
    fn a_message_has_the_address_once() {
        let message = |cause| NoResponse::new("member 1", cause).to_string();
        assert_eq!(message(RequestError::Closed), "member 1: the connection was closed");

        let with_address = RequestError::NotLocated {
            address: "member 1".to_owned(),
            message: "not found".to_owned(),
        };
        assert_eq!(message(with_address), "member 1: not found");
    }

    #[test]
    fn an_invalid_server_certificate_points_to_the_ca() {
        let error = advised(tls(CertificateError::UnknownIssuer.into()));
        assert!(matches!(error, ConnectionError::ServerUntrusted(_)), "{error}");
    }

    #[test]
    fn an_alert_or_a_dropped_handshake_points_to_the_client_certificate() {
        let alert = tls(TlsError::AlertReceived(AlertDescription::CertificateRequired));
        let reset = io::ErrorKind::ConnectionReset.into();
        let closed = io::ErrorKind::UnexpectedEof.into();
        for cause in [alert, reset, closed] {
            let error = advised(cause);
            assert!(matches!(error, ConnectionError::ClientRejected(_)), "{error}");
        }
    }

    #[test]
    fn the_text_of_an_error_does_not_select_advice() {
        let error = advised(io::Error::other("peer certificate, fatal alert, handshake, reset"));
        assert!(matches!(error, ConnectionError::Handshake(_)), "{error}");
    }
}

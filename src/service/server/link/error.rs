//! Why a connection to another member was lost or could not be established.

use std::fmt::Display;
use std::io::{self, ErrorKind};

use net::dns::LookupError;

/// The cause, with a short description for logs.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LinkError {
    /// Nothing answers at the address.
    #[error("{0}")]
    Unreachable(&'static str),
    /// The host name has no known address.
    #[error(transparent)]
    Lookup(#[from] LookupError),
    /// The peer closed its side of the connection.
    #[error("closed by the peer")]
    Closed,
    /// A TLS handshake or a login did not end in time.
    #[error("the handshake timed out")]
    HandshakeTimedOut,
    /// A cause that callers only report.
    #[error("{0}")]
    Other(String),
}

impl LinkError {
    pub(super) const TIMED_OUT: LinkError = LinkError::Unreachable("timed out");

    /// Wraps a cause that callers only report.
    pub(super) fn other(cause: impl Display) -> LinkError {
        LinkError::Other(cause.to_string())
    }

    /// Returns whether nothing listens at the address. A failure of TLS, Kerberos or the resolver does not show that.
    pub fn is_unreachable(&self) -> bool {
        matches!(
            self,
            LinkError::Unreachable(_) | LinkError::Lookup(LookupError::NoSuchHost(_))
        )
    }
}

impl From<io::Error> for LinkError {
    fn from(error: io::Error) -> LinkError {
        match error.kind() {
            ErrorKind::ConnectionRefused => LinkError::Unreachable("refused"),
            ErrorKind::TimedOut => LinkError::TIMED_OUT,
            ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => "reset by the peer".into(),
            ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable => {
                LinkError::Unreachable("no route to the host")
            }
            _ => LinkError::other(error),
        }
    }
}

impl From<String> for LinkError {
    fn from(text: String) -> LinkError {
        LinkError::Other(text)
    }
}

impl From<&str> for LinkError {
    fn from(text: &str) -> LinkError {
        text.to_owned().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::io::Errno;

    #[test]
    fn common_errors_have_short_descriptions() {
        let text = |errno: Errno| LinkError::from(io::Error::from(errno)).to_string();
        assert_eq!(text(Errno::CONNREFUSED), "refused");
        assert_eq!(text(Errno::TIMEDOUT), "timed out");
        assert_eq!(text(Errno::CONNRESET), "reset by the peer");
        assert_eq!(text(Errno::HOSTUNREACH), "no route to the host");
        assert!(
            text(Errno::NOBUFS).contains("105"),
            "anything else is the kernel's own text"
        );
    }

    #[test]
    fn an_unknown_host_differs_from_a_resolver_failure() {
        let unknown = LinkError::Lookup(LookupError::NoSuchHost("Name or service not known".into()));
        assert_eq!(unknown.to_string(), "no such host name: Name or service not known");
        assert!(unknown.is_unreachable());

        let down = LinkError::Lookup(LookupError::Unavailable("Temporary failure in name resolution".into()));
        assert_eq!(
            down.to_string(),
            "cannot resolve the host name: Temporary failure in name resolution"
        );
        assert!(!down.is_unreachable());
    }
}

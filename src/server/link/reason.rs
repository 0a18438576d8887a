//! Short descriptions of why a connection was lost or could not be established, for logs.

use std::io::{self, ErrorKind};

/// The peer closed its side of the connection.
pub(super) const CLOSED_BY_PEER: &str = "closed by the peer";

/// The peer did not respond in time.
pub(super) const TIMED_OUT: &str = "timed out";

/// A TLS handshake or a login did not end in time.
pub(super) const HANDSHAKE_TIMED_OUT: &str = "the handshake timed out";

const REFUSED: &str = "refused";
const NO_ROUTE: &str = "no route to the host";

/// The resolver has reported that a name does not exist, as opposed to failing to answer.
pub(super) const NO_SUCH_HOST: &str = "no such host name";

/// Returns whether a connection attempt that failed for `reason` found nothing that listens at the address. A failure of
/// TLS, Kerberos or the resolver does not show that.
pub fn is_unreachable(reason: &str) -> bool {
    [REFUSED, TIMED_OUT, NO_ROUTE].contains(&reason) || reason.starts_with(NO_SUCH_HOST)
}

/// Describes an I/O error.
pub(super) fn of(error: &io::Error) -> Box<str> {
    match error.kind() {
        ErrorKind::ConnectionRefused => REFUSED.into(),
        ErrorKind::TimedOut => TIMED_OUT.into(),
        ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => "reset by the peer".into(),
        ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable => NO_ROUTE.into(),
        _ => error.to_string().into(),
    }
}

/// Describes a failed host name lookup. The resolver reports most causes only as text.
pub(super) fn of_lookup(error: &io::Error) -> Box<str> {
    let text = error.to_string();
    let detail = text.strip_prefix("failed to lookup address information: ").unwrap_or(&text);
    let is_temporary = detail.contains("emporary") || error.raw_os_error().is_some();
    if is_temporary {
        format!("cannot resolve the host name: {detail}").into()
    } else {
        format!("{NO_SUCH_HOST}: {detail}").into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_errors_have_short_descriptions() {
        let said = |raw| of(&io::Error::from_raw_os_error(raw));
        assert_eq!(&*said(111), "refused");
        assert_eq!(&*said(110), TIMED_OUT);
        assert_eq!(&*said(104), "reset by the peer");
        assert_eq!(&*said(113), "no route to the host");
        assert!(said(105).contains("105"), "anything else is the kernel's own text");
    }

    #[test]
    fn an_unknown_host_differs_from_a_resolver_failure() {
        let lookup =
            |detail: &str| of_lookup(&io::Error::other(format!("failed to lookup address information: {detail}")));
        assert_eq!(&*lookup("Name or service not known"), "no such host name: Name or service not known");
        let down = lookup("Temporary failure in name resolution");
        assert_eq!(&*down, "cannot resolve the host name: Temporary failure in name resolution");
    }
}

//! A new connection on its way from the frontend that accepted it to the frontend that will serve it.

use net::listener::Accepted;

use crate::mailbox::Weigh;

/// An accepted connection that is not yet being served.
#[derive(Debug)]
pub struct IncomingConnection {
    /// The connection.
    pub accepted: Accepted,
    /// `None` on a port without TLS.
    pub tls_mode: Option<PortTlsMode>,
}

/// Whether a port with TLS also accepts plaintext.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PortTlsMode {
    /// The client may use TLS or plaintext.
    Optional,
    /// The client must use TLS.
    Required,
}

impl Weigh for IncomingConnection {
    fn weight_bytes(&self) -> usize {
        0
    }
}

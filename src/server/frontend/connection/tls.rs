//! TLS on the client ports.
//!
//! The first byte distinguishes TLS from plaintext. After the handshake, the client's certificate provides its
//! identity, and requests are read as usual. The timeout for establishing a session also covers the TLS handshake.

use std::io;

use config::ClientTls;
use metrics::Counter;
use net::buffer::ReceiveBuffer;
use net::conn::{Connection, Handshakes};
use net::tls::{FIRST_BYTE, Session};
use process::shared::Shared;
use runtime::clock;
use rustls::pki_types::CertificateDer;
use security::certificates::Certificates;
use tls::{name, verify};
use tree::acl::Identity;

use super::incoming::PortTlsMode;
use crate::frontend::Frontend;
use crate::mailbox::messages::ConnId;

/// Why a connection was rejected during the TLS handshake.
#[derive(Debug)]
pub enum TlsRejection {
    /// The peer disconnected, or the server dropped the connection.
    Gone,
    /// Too many handshakes are in progress.
    TooManyHandshakes,
    /// A problem that the operator of the client or server can fix. The reason is logged.
    Reported(String),
}

/// Performs TLS handshakes on the client ports.
#[derive(Debug)]
pub struct ClientTlsAcceptor {
    tls: ClientTls,
    certificates: Certificates,
    handshakes: Handshakes,
}

impl ClientTlsAcceptor {
    /// Creates an acceptor from the configuration.
    pub fn new(tls: ClientTls, certificates: Certificates) -> ClientTlsAcceptor {
        ClientTlsAcceptor { tls, certificates, handshakes: Handshakes::default() }
    }

    /// Performs the TLS handshake if the client starts one or the port requires it. Plaintext bytes are left in
    /// `inbox`.
    pub async fn accept(
        &self,
        link: &Connection,
        inbox: &mut ReceiveBuffer,
        tls_mode: PortTlsMode,
        shared: &Shared,
    ) -> Result<(), TlsRejection> {
        // The first bytes may have arrived together with a PROXY protocol header.
        if inbox.bytes().is_empty() && matches!(link.receive(inbox).await, Ok(0) | Err(_)) {
            return Err(TlsRejection::Gone);
        }
        if inbox.bytes().first() != Some(&FIRST_BYTE) {
            return if tls_mode == PortTlsMode::Optional { Ok(()) } else { Err(self.plaintext_rejection(link)) };
        }
        let Some(_underway) = shared.begin_handshake(self.tls.handshakes_max) else {
            return Err(TlsRejection::TooManyHandshakes);
        };
        let session = Session::server(self.certificates.server(inbox.bytes()))
            .map_err(|error| TlsRejection::Reported(error.to_string()))?;
        let secured = self.handshakes.secure(link, session, inbox.take_all()).await;
        secured.map_err(|error| match error.get_ref().and_then(|error| error.downcast_ref()) {
            Some(error) => TlsRejection::Reported(verify::explain(error, "ssl.")),
            None if error.kind() == io::ErrorKind::Other => TlsRejection::Reported(error.to_string()),
            None => TlsRejection::Gone,
        })?;
        self.certificates.check(link.peer_certificates()).await.map_err(TlsRejection::Reported)
    }

    fn plaintext_rejection(&self, link: &Connection) -> TlsRejection {
        let port = link.local_addr().ok().map(|local| local.port());
        let is_secure_port = self.tls.port.as_ref().map(|(_, port)| *port) == port;
        let key = if is_secure_port { "secureClientPort" } else { "without clientPort, ringkeeper.proxyProtocolPort" };
        TlsRejection::Reported(format!("the client sent plaintext, but {key} requires TLS"))
    }

    /// Returns whether connections are dropped before the handshake while clients are not served.
    pub fn drops_early(&self) -> bool {
        self.tls.drops_early
    }

    /// Returns whether a client's certificate must match its IP address.
    pub fn checks_addresses(&self) -> bool {
        self.tls.checks_addresses
    }
}

impl Frontend {
    /// Adds the identities from a client's verified certificate. Fails if the client must be rejected. The
    /// certificate of a proxy that terminates TLS is checked too, but gives no identity.
    pub fn authenticate_certificate(
        &mut self,
        id: ConnId,
        certificate: &CertificateDer<'_>,
        has_to_fit: bool,
    ) -> Result<(), TlsRejection> {
        let conn = self.conn(id).ok_or(TlsRejection::Gone)?;
        let is_senders = conn.has_forwarded_subject();
        let address = if is_senders { conn.sender_address() } else { conn.link.peer_addr().ip() };
        if has_to_fit && !name::is_for(certificate, &address.to_string()) {
            let text =
                "the certificate does not match the client's address, which ssl.clientHostnameVerification requires";
            return Err(TlsRejection::Reported(text.into()));
        }
        if is_senders {
            return Ok(());
        }
        let Some(subject) = name::of(certificate) else {
            return Err(TlsRejection::Reported("the certificate cannot be parsed".into()));
        };
        match self.add_subject(id, &subject) {
            true => Ok(()),
            false => Err(TlsRejection::Reported("the certificate's subject is too long".into())),
        }
    }

    /// Adds the identities of a verified certificate's subject. Returns false if they exceed the size limit.
    pub(super) fn add_subject(&mut self, id: ConnId, subject: &str) -> bool {
        let is_super = self.settings.auth.x509_super.as_deref() == Some(subject);
        let own = [Identity::new("x509", subject)].into_iter();
        let identities = own.chain(is_super.then(|| Identity::new("super", subject))).collect();
        let Some(conn) = self.conn(id) else { return false };
        tracing::debug!(peer = %conn.link.peer_addr().ip(), subject, is_super, "client authenticated with a certificate");
        conn.add_identities(identities)
    }

    /// Counts and logs a rejected TLS connection.
    pub fn report_tls_rejection(&mut self, id: ConnId, refusal: &TlsRejection) {
        let is_crowded = matches!(refusal, TlsRejection::TooManyHandshakes);
        let counter = if is_crowded { Counter::TlsHandshakeExceeded } else { Counter::UnsuccessfulHandshake };
        self.metrics.count(counter, 1);
        let TlsRejection::Reported(reason) = refusal else { return };
        self.shared.count_failed_auth();
        self.log_auth_failure(id, reason, "client rejected on a TLS port");
    }

    /// Logs an authentication failure, unless the same one was logged recently.
    pub(crate) fn log_auth_failure(&mut self, id: ConnId, reason: &str, what: &str) {
        if let Some(peer) = self.peer(id)
            && self.auth_failure_log.on_failed(&peer.ip().to_string(), reason, clock::monotonic())
        {
            tracing::warn!(%peer, "{what}: {reason}");
        }
    }
}

//! TLS between a client and what reads its requests.
//!
//! Flow       first byte -> plain, or a handshake -> who the client's certificate says that it is -> requests.
//! Bound      the time in which a connection has to ask for its session is that of its handshake too.

use std::io;

use config::ClientTls;
use net::buffer::ReceiveBuffer;
use net::conn::{Connection, Handshakes};
use net::tls::{FIRST_BYTE, Session};
use rustls::pki_types::CertificateDer;
use tls::{name, verify};
use tree::acl::Identity;

use super::arrival::Greeting;
use crate::executor::shared::Shared;
use crate::mailbox::messages::ConnId;
use crate::metrics::Counter;
use crate::security::certificates::Certificates;
use crate::serve::Frontend;
use crate::task::clock;

/// Why somebody is not let in.
#[derive(Debug)]
pub enum Refusal {
    /// It has gone, or was told to.
    Gone,
    /// Too many are at their handshakes.
    Crowded,
    /// Whoever runs it, or this server, can do something about it.
    Told(String),
}

/// Who greets clients on ports with TLS.
#[derive(Debug)]
pub struct Greeter {
    tls: ClientTls,
    certificates: Certificates,
    handshakes: Handshakes,
}

impl Greeter {
    /// By the configuration.
    pub fn new(tls: ClientTls, certificates: Certificates) -> Greeter {
        Greeter { tls, certificates, handshakes: Handshakes::default() }
    }

    /// Sees to TLS, where somebody begins with it or has to. What comes behind it is added to `inbox`.
    pub async fn greet(
        &self,
        link: &Connection,
        inbox: &mut ReceiveBuffer,
        greeting: Greeting,
        shared: &Shared,
    ) -> Result<(), Refusal> {
        if matches!(link.receive(inbox).await, Ok(0) | Err(_)) {
            return Err(Refusal::Gone);
        }
        if inbox.bytes().first() != Some(&FIRST_BYTE) {
            let text = "it does not speak TLS, and secureClientPort takes nothing else";
            return if greeting == Greeting::Either { Ok(()) } else { Err(Refusal::Told(text.into())) };
        }
        let Some(_underway) = shared.begin_handshake(self.tls.handshakes_max) else { return Err(Refusal::Crowded) };
        let session = Session::server(self.certificates.server(inbox.bytes()))
            .map_err(|error| Refusal::Told(error.to_string()))?;
        let secured = self.handshakes.secure(link, session, inbox.take_all()).await;
        secured.map_err(|error| match error.get_ref().and_then(|error| error.downcast_ref()) {
            Some(error) => Refusal::Told(verify::explain(error, "ssl.")),
            None if error.kind() == io::ErrorKind::Other => Refusal::Told(error.to_string()),
            None => Refusal::Gone,
        })?;
        self.certificates.check(link.peer_certificates()).await.map_err(Refusal::Told)
    }

    /// Whether nobody is greeted while clients are not served.
    pub fn drops_early(&self) -> bool {
        self.tls.drops_early
    }

    /// Whether a client's certificate has to name its address.
    pub fn checks_addresses(&self) -> bool {
        self.tls.checks_addresses
    }
}

impl Frontend {
    /// A client has shown a certificate, which was accepted. Whether it may go on.
    pub fn show_certificate(
        &mut self,
        id: ConnId,
        certificate: &CertificateDer<'_>,
        has_to_fit: bool,
    ) -> Result<(), Refusal> {
        let Some(address) = self.peer(id).map(|peer| peer.ip()) else { return Err(Refusal::Gone) };
        if has_to_fit && !name::is_for(certificate, &address.to_string()) {
            let text = "its certificate does not name its address, which ssl.clientHostnameVerification asks for";
            return Err(Refusal::Told(text.into()));
        }
        let Some(subject) = name::of(certificate) else {
            return Err(Refusal::Told("its certificate cannot be read".into()));
        };
        let is_super = self.settings.auth.x509_super.as_deref() == Some(&*subject);
        let own = [Identity::new("x509", &subject)].into_iter();
        let identities = own.chain(is_super.then(|| Identity::new("super", &subject))).collect();
        tracing::debug!(peer = %address, subject, is_super, "a client has shown its certificate");
        let conn = self.conn(id).ok_or(Refusal::Gone)?;
        match conn.add_identities(identities) {
            true => Ok(()),
            false => Err(Refusal::Told("the subject of its certificate is too long".into())),
        }
    }

    /// Somebody was not let in.
    pub fn tell_refused(&mut self, id: ConnId, refusal: &Refusal) {
        let is_crowded = matches!(refusal, Refusal::Crowded);
        let counter = if is_crowded { Counter::TlsHandshakeExceeded } else { Counter::UnsuccessfulHandshake };
        self.metrics.count(counter, 1);
        let Refusal::Told(reason) = refusal else { return };
        self.shared.count_failed_auth();
        self.tell_trouble(id, reason, "a client is not let in");
    }

    /// Tells the log why somebody could not prove who he is, unless it knows.
    pub(crate) fn tell_trouble(&mut self, id: ConnId, reason: &str, what: &str) {
        if let Some(peer) = self.peer(id)
            && self.troubles.on_failed(&peer.ip().to_string(), reason, clock::monotonic())
        {
            tracing::warn!(%peer, "{what}: {reason}");
        }
    }
}

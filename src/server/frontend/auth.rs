//! Authenticates a frontend's clients: by auth packets, SASL, a TLS certificate, or a PROXY protocol header.
//!
//! Invariant: a connection is not read while its Kerberos ticket is being verified.

pub(crate) mod audit;
pub mod kerberos;

use std::net::SocketAddr;
use std::sync::Arc;

use metrics::Counter;
use output::log_throttle::LogThrottle;
use proto::jute::decode;
use proto::proxy_protocol::Header;
use proto::record::{AuthPacket, SaslRequest};
use runtime::clock;
use rustls::pki_types::CertificateDer;
use security::auth::{AuthOutcome, authenticate, is_ensemble_unnamed};
use security::login::{self, SaslState, SaslStep};
use tls::name;
use tree::acl::Identity;
use tree::code::Code;

use super::ReaderAction;
use super::connection::ProxySender;
use super::connection::tls::TlsRejection;
use super::pipeline::RequestContext;
use super::responder::Responder;
use kerberos::{KerberosVerifier, VerifyRequest, VerifyResult};

/// Maximum number of characters of an unknown scheme that are logged.
const SCHEME_SHOWN_MAX: usize = 32;

/// The authentication state of one frontend.
pub(crate) struct Authenticator {
    pub kerberos: KerberosVerifier,
    /// Throttles warnings about rejected certificates and passwords.
    failures: LogThrottle,
}

impl Default for Authenticator {
    fn default() -> Authenticator {
        Authenticator {
            kerberos: KerberosVerifier::default(),
            failures: LogThrottle::of_clients(),
        }
    }
}

impl Authenticator {
    /// Handles an auth packet (opcode 100).
    pub fn on_auth(
        &mut self,
        client: &mut Responder<'_>,
        request: RequestContext,
        body: &[u8],
    ) -> Option<ReaderAction> {
        let Ok(packet) = decode::<AuthPacket<'_>>(body) else {
            return Some(ReaderAction::Close);
        };
        let scheme = packet.scheme.as_deref().unwrap_or_default();
        let settings = &client.context.settings.auth;
        let outcome = match scheme {
            // The certificate has already provided the identity.
            "x509" if client.conn.identities.iter().any(|it| &*it.scheme == "x509") => AuthOutcome::Added(Vec::new()),
            _ => authenticate(settings, scheme, packet.auth),
        };
        if let ("ensemble", Some(names)) = (scheme, &settings.ensemble_names) {
            let counter = match outcome {
                _ if is_ensemble_unnamed(names, packet.auth) => Counter::EnsembleAuthSkip,
                AuthOutcome::Added(_) | AuthOutcome::Cleared => Counter::EnsembleAuthSuccess,
                AuthOutcome::Failed | AuthOutcome::Dropped => Counter::EnsembleAuthFail,
            };
            client.metrics.count(counter, 1);
        }
        match outcome {
            AuthOutcome::Added(identities) => {
                if !client.conn.add_identities(identities) {
                    self.log_failure(client.conn.peer(), "closing a connection", "it has too many identities");
                    return reply(client, request, Code::AuthFailed, None);
                }
            }
            AuthOutcome::Cleared => client.conn.identities = Arc::from([]),
            AuthOutcome::Failed => {
                let scheme: String = scheme.chars().take(SCHEME_SHOWN_MAX).collect();
                let reason =
                    format!("scheme {scheme:?} is not enabled or the credentials are invalid; closing the connection");
                self.log_failure(client.conn.peer(), "authentication failed", &reason);
                return reply(client, request, Code::AuthFailed, None);
            }
            AuthOutcome::Dropped => return Some(ReaderAction::Close),
        }
        reply(client, request, Code::Ok, None)
    }

    /// Handles a SASL packet (opcode 102). One without a token closes the connection, as in ZooKeeper.
    pub fn on_sasl(
        &mut self,
        client: &mut Responder<'_>,
        request: RequestContext,
        body: &[u8],
    ) -> Option<ReaderAction> {
        let Ok(SaslRequest { token: Some(token) }) = decode(body) else {
            return Some(ReaderAction::Close);
        };
        let sasl = &client.context.settings.auth.sasl;
        match client.conn.login.step(sasl, token) {
            SaslStep::Verify(exchange, keytab) => {
                let conn = client.conn.id;
                let token = token.to_vec();
                let names = sasl.names.clone();
                self.kerberos.submit(VerifyRequest {
                    conn,
                    request,
                    exchange,
                    token,
                    keytab,
                    names,
                });
                Some(ReaderAction::Wait)
            }
            step => self.answer_sasl(client, request, step),
        }
    }

    /// Handles the result of verifying a Kerberos ticket. The reader task learns its next action from the connection's phase.
    pub fn on_verified(&mut self, client: &mut Responder<'_>, result: VerifyResult) {
        client.conn.login = result.exchange.map_or(SaslState::Finished, SaslState::Ticket);
        self.answer_sasl(client, result.request, result.step);
        client.conn.reader.notify();
    }

    /// Gives a new connection the identities that its PROXY protocol header states.
    pub fn on_header(&mut self, client: &mut Responder<'_>, sender: SocketAddr, header: &Header) {
        client.conn.sender = Some(ProxySender {
            address: sender.ip(),
            terminates_tls: header.subject.is_some(),
        });
        if header.addresses.is_none() {
            client.conn.identities = Arc::from([]);
        }
        if let Some(Err(reason)) = header
            .subject
            .as_deref()
            .filter(|it| !it.is_empty())
            .map(|it| add_subject(client, it))
        {
            self.log_failure(client.conn.peer(), "client rejected", reason);
            client.conn.close();
        }
    }

    /// Counts and logs a rejected TLS connection.
    pub fn on_tls_rejection(&mut self, client: &mut Responder<'_>, rejection: &TlsRejection) {
        let is_crowded = matches!(rejection, TlsRejection::TooManyHandshakes);
        client.metrics.count(
            if is_crowded {
                Counter::TlsHandshakeExceeded
            } else {
                Counter::UnsuccessfulHandshake
            },
            1,
        );
        if let TlsRejection::Reported(reason) = rejection {
            client.context.shared.count_failed_auth();
            self.log_failure(client.conn.peer(), "client rejected on a TLS port", reason);
        }
    }

    /// Logs an authentication failure, unless the same one was logged recently.
    pub fn log_failure(&mut self, peer: SocketAddr, what: &str, reason: &str) {
        if self
            .failures
            .on_failed(&peer.ip().to_string(), reason, clock::monotonic())
        {
            tracing::warn!(%peer, "{what}: {reason}");
        }
    }

    fn answer_sasl(
        &mut self,
        client: &mut Responder<'_>,
        request: RequestContext,
        step: SaslStep,
    ) -> Option<ReaderAction> {
        let settings = &client.context.settings.auth;
        let reason = match step {
            SaslStep::Said(token) => return reply(client, request, Code::Ok, token.as_deref()),
            SaslStep::Known { user, token } if client.conn.add_identities(login::identities(&settings.sasl, &user)) => {
                tracing::debug!(peer = %client.conn.peer(), user, "SASL authentication succeeded");
                return reply(client, request, Code::Ok, token.as_deref());
            }
            SaslStep::Failed(reason) => reason,
            _ => "too many identities".to_owned(),
        };
        let code = match settings.enforced_schemes.iter().any(|scheme| &**scheme == "sasl") {
            true => Code::SessionClosedRequireSaslAuth,
            false if settings.sasl.is_failure_allowed => Code::Ok,
            false => Code::AuthFailed,
        };
        let next = if code == Code::Ok {
            "continuing unauthenticated"
        } else {
            "closing the connection"
        };
        self.log_failure(
            client.conn.peer(),
            "SASL authentication failed",
            &format!("{reason}; {next}"),
        );
        reply(client, request, code, None)
    }
}

/// Adds the identities from a client's verified certificate. Fails if the client must be rejected. The certificate of a
/// proxy that terminates TLS is checked too, but gives no identity.
pub(crate) fn add_certificate(
    client: &mut Responder<'_>,
    certificate: &CertificateDer<'_>,
    checks_address: bool,
) -> Result<(), TlsRejection> {
    let is_senders = client.conn.has_forwarded_subject();
    let rejection = |it: &str| TlsRejection::Reported(it.into());
    let address = if is_senders {
        client.conn.sender_address()
    } else {
        client.conn.peer().ip()
    };
    if checks_address && !name::is_for(certificate, &address.to_string()) {
        let text = "the certificate does not match the client's address, which ssl.clientHostnameVerification requires";
        return Err(rejection(text));
    }
    if is_senders {
        return Ok(());
    }
    let subject = name::of(certificate).ok_or("the certificate cannot be parsed");
    subject
        .and_then(|subject| add_subject(client, &subject))
        .map_err(rejection)
}

fn add_subject(client: &mut Responder<'_>, subject: &str) -> Result<(), &'static str> {
    let is_super = client.context.settings.auth.x509_super.as_deref() == Some(subject);
    let identities = ["x509"]
        .into_iter()
        .chain(is_super.then_some("super"))
        .map(|it| Identity::new(it, subject));
    tracing::debug!(peer = %client.conn.peer().ip(), subject, is_super, "client authenticated with a certificate");
    client
        .conn
        .add_identities(identities.collect())
        .then_some(())
        .ok_or("the certificate's subject is too long")
}

/// Replies to an auth or SASL packet. A failure ends the connection.
fn reply(
    client: &mut Responder<'_>,
    request: RequestContext,
    code: Code,
    token: Option<&[u8]>,
) -> Option<ReaderAction> {
    client.reply_to_auth(request, code, token);
    (code != Code::Ok)
        .then(|| client.conn.finish())
        .map(|()| ReaderAction::Finish)
}

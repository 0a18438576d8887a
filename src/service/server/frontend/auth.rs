//! Authenticates a frontend's clients: by auth packets, SASL, a TLS certificate, or a PROXY protocol header.
//!
//! Invariant: a connection is not read while its Kerberos ticket is being verified.

pub(crate) mod audit;
pub(crate) mod kerberos;

use std::net::SocketAddr;

use metrics::Counter;
use output::logging::log_throttle::LogThrottle;
use proto::jute::decode;
use proto::proxy_protocol::Header;
use proto::record::{AuthPacket, SaslRequest};
use runtime::clock;
use rustls::pki_types::CertificateDer;
use security::auth::{AuthOutcome, authenticate, is_ensemble_unnamed, is_scheme};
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

/// Why a verified certificate does not admit its client.
#[derive(Debug, thiserror::Error)]
enum CertificateError {
    #[error("the certificate does not match the client's address, which ssl.clientHostnameVerification requires")]
    WrongAddress,
    #[error("the certificate cannot be parsed")]
    Malformed,
    #[error("the certificate's subject is too long")]
    SubjectTooLong,
}

impl From<CertificateError> for TlsRejection {
    fn from(error: CertificateError) -> TlsRejection {
        TlsRejection::Reported(error.to_string())
    }
}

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
    pub(crate) fn on_auth(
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
            "x509" if client.conn.credentials().has_scheme("x509") => AuthOutcome::Added(Vec::new()),
            _ => authenticate(settings, scheme, packet.auth),
        };
        if scheme == "ensemble"
            && let Some(names) = &settings.ensemble_names
        {
            let counter = if is_ensemble_unnamed(names, packet.auth) {
                Counter::EnsembleAuthSkip
            } else {
                ensemble_counter(&outcome)
            };
            client.metrics.count(counter, 1);
        }
        self.answer_auth(client, request, scheme, outcome)
    }

    /// Applies the outcome of an auth packet to the client's identities, and replies or closes the connection.
    fn answer_auth(
        &mut self,
        client: &mut Responder<'_>,
        request: RequestContext,
        scheme: &str,
        outcome: AuthOutcome,
    ) -> Option<ReaderAction> {
        match outcome {
            AuthOutcome::Added(identities) => {
                let is_added = client.conn.add_identities(identities);
                if !is_added {
                    self.log_failure(client.conn.peer(), "closing a connection", "it has too many identities");
                    return reply(client, request, Code::AuthFailed, None);
                }
            }
            AuthOutcome::Cleared => client.conn.credentials_mut().clear_identities(),
            AuthOutcome::Failed => {
                let problem = if is_scheme(scheme) {
                    format!("scheme {scheme:?} is not enabled or the credentials are invalid")
                } else {
                    "the scheme is unknown; credentials start with one, as in digest:USER:PASSWORD".to_owned()
                };
                let reason = format!("{problem}; closing the connection");
                self.log_failure(client.conn.peer(), "authentication failed", &reason);
                return reply(client, request, Code::AuthFailed, None);
            }
            AuthOutcome::Dropped => return Some(ReaderAction::Close),
        }
        reply(client, request, Code::Ok, None)
    }

    /// Handles a SASL packet (opcode 102). One without a token closes the connection, as in ZooKeeper.
    pub(crate) fn on_sasl(
        &mut self,
        client: &mut Responder<'_>,
        request: RequestContext,
        body: &[u8],
    ) -> Option<ReaderAction> {
        let Ok(SaslRequest { token: Some(token) }) = decode(body) else {
            return Some(ReaderAction::Close);
        };
        let sasl = &client.context.settings.auth.sasl;
        match client.conn.credentials_mut().login_mut().step(sasl, token) {
            SaslStep::Verify(exchange, keytab) => {
                self.kerberos.submit(VerifyRequest {
                    conn: client.conn.id(),
                    request,
                    exchange,
                    token: token.to_vec(),
                    keytab,
                    replay_cache: config::kerberos::replay_cache(&client.context.settings.config.local.data_dir),
                    names: sasl.names.clone(),
                });
                Some(ReaderAction::Wait)
            }
            step => self.answer_sasl(client, request, step),
        }
    }

    /// Handles the result of verifying a Kerberos ticket. The reader learns its next action from the connection's
    /// phase.
    pub(crate) fn on_verified(&mut self, client: &mut Responder<'_>, result: VerifyResult) {
        *client.conn.credentials_mut().login_mut() = match result.exchange {
            Some(exchange) => SaslState::AwaitingKerberosToken(exchange),
            None => SaslState::Finished,
        };
        self.answer_sasl(client, result.request, result.step);
        client.conn.wake_reader();
    }

    /// Gives a new connection the identities that its PROXY protocol header states.
    pub(crate) fn on_header(&mut self, client: &mut Responder<'_>, sender: SocketAddr, header: &Header) {
        client.conn.set_sender(ProxySender {
            address: sender.ip(),
            terminates_tls: header.subject.is_some(),
        });
        // If the header has no client address, the connection's `ip` identity is the load balancer's address. Remove
        // it, so that the client does not get the load balancer's rights.
        if header.addresses.is_none() {
            client.conn.credentials_mut().clear_identities();
        }

        let subject = header.subject.as_deref().unwrap_or_default();
        if subject.is_empty() {
            return;
        }
        if let Err(error) = add_subject(client, subject) {
            self.log_failure(client.conn.peer(), "client rejected", &error.to_string());
            client.conn.close();
        }
    }

    /// Counts and logs a rejected TLS connection.
    pub(crate) fn on_tls_rejection(&mut self, client: &mut Responder<'_>, rejection: &TlsRejection) {
        let counter = match rejection {
            TlsRejection::TooManyHandshakes => Counter::TlsHandshakeExceeded,
            TlsRejection::Gone | TlsRejection::Reported(_) => Counter::UnsuccessfulHandshake,
        };
        client.metrics.count(counter, 1);
        if let TlsRejection::Reported(reason) = rejection {
            client.context.shared.counters.count_failed_auth();
            self.log_failure(client.conn.peer(), "client rejected on a TLS port", reason);
        }
    }

    /// Logs an authentication failure, unless the same one was logged recently.
    pub(crate) fn log_failure(&mut self, peer: SocketAddr, what: &str, reason: &str) {
        let address = peer.ip().to_string();
        if self.failures.on_failed(&address, reason, clock::monotonic()) {
            tracing::warn!(%peer, "{what}: {reason}");
        }
    }

    /// Replies with the next step of a SASL exchange.
    fn answer_sasl(
        &mut self,
        client: &mut Responder<'_>,
        request: RequestContext,
        step: SaslStep,
    ) -> Option<ReaderAction> {
        match step {
            SaslStep::Challenge(token) => reply(client, request, Code::Ok, token.as_deref()),
            SaslStep::Authenticated { user, token } => {
                let identities = login::identities(&client.context.settings.auth.sasl, &user);
                let is_added = client.conn.add_identities(identities);
                if !is_added {
                    return self.fail_sasl(client, request, "too many identities");
                }
                tracing::debug!(peer = %client.conn.peer(), user, "SASL authentication succeeded");
                reply(client, request, Code::Ok, token.as_deref())
            }
            SaslStep::Failed(reason) => self.fail_sasl(client, request, &reason),
            SaslStep::Verify(..) => unreachable!("a ticket is verified before it is answered"),
        }
    }

    /// Logs a failed SASL exchange, and ends the connection unless the settings let it continue.
    fn fail_sasl(&mut self, client: &mut Responder<'_>, request: RequestContext, reason: &str) -> Option<ReaderAction> {
        let settings = &client.context.settings.auth;
        let is_enforced = settings.enforced_schemes.iter().any(|scheme| &**scheme == "sasl");
        let code = if is_enforced {
            Code::SessionClosedRequireSaslAuth
        } else if settings.sasl.is_failure_allowed {
            Code::Ok
        } else {
            Code::AuthFailed
        };

        let consequence = if code == Code::Ok {
            "continuing unauthenticated"
        } else {
            "closing the connection"
        };
        let details = format!("{reason}; {consequence}");
        self.log_failure(client.conn.peer(), "SASL authentication failed", &details);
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
    let route = client.conn.route();
    let belongs_to_sender = route.has_forwarded_subject();
    let client_address = client.conn.peer().ip();
    let holder_address = if belongs_to_sender {
        route.sender_address(client_address)
    } else {
        client_address
    };
    if checks_address && !name::is_for(certificate, &holder_address.to_string()) {
        return Err(CertificateError::WrongAddress.into());
    }
    if belongs_to_sender {
        return Ok(());
    }

    let subject = name::of(certificate).ok_or(CertificateError::Malformed)?;
    add_subject(client, &subject)?;
    Ok(())
}

/// Returns the counter for an auth packet that names an ensemble.
fn ensemble_counter(outcome: &AuthOutcome) -> Counter {
    match outcome {
        AuthOutcome::Added(_) | AuthOutcome::Cleared => Counter::EnsembleAuthSuccess,
        AuthOutcome::Failed | AuthOutcome::Dropped => Counter::EnsembleAuthFail,
    }
}

/// Gives a client the identity of a certificate's subject, and that of the superuser if the subject is configured so.
fn add_subject(client: &mut Responder<'_>, subject: &str) -> Result<(), CertificateError> {
    let is_super = client.context.settings.auth.x509_super.as_deref() == Some(subject);
    tracing::debug!(peer = %client.conn.peer().ip(), subject, is_super, "client authenticated with a certificate");

    let mut identities = vec![Identity::new("x509", subject)];
    if is_super {
        identities.push(Identity::new("super", subject));
    }
    let is_added = client.conn.add_identities(identities);
    if is_added {
        Ok(())
    } else {
        Err(CertificateError::SubjectTooLong)
    }
}

/// Replies to an auth or SASL packet. A failure ends the connection.
fn reply(
    client: &mut Responder<'_>,
    request: RequestContext,
    code: Code,
    token: Option<&[u8]>,
) -> Option<ReaderAction> {
    client.reply_to_auth(request, code, token);
    if code == Code::Ok {
        return None;
    }
    client.conn.finish();
    // The reader finds the connection finished when it has sent the earlier replies.
    Some(ReaderAction::Yield)
}

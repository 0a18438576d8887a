//! Decides whether a peer's certificate is accepted. The rules follow Java, so that an ensemble can keep its
//! certificates.
//!
//! A certificate is accepted in two cases:
//! 1. It is itself in the trust store, whatever its extensions and dates are. Setups with self-signed certificates rely
//!    on this.
//! 2. `chain.rs` finds a valid path from it to an authority in the trust store.
//!
//! An entry of the trust store that is not an authority is trusted only as itself. Otherwise its owner could issue any
//! identity.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    AlertDescription, CertificateError, DigitallySignedStruct, DistinguishedName, Error, PeerMisbehaved,
    SignatureScheme,
};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::chain::{self, ChainError, Purpose, Roots};
use crate::constraints::{self, Scope};
use crate::policies::Policies;
use crate::{der, name, resumption};

/// A trust store, prepared for verification.
#[derive(Debug)]
struct Trust {
    certificates: Vec<CertificateDer<'static>>,
    roots: Roots,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    fn new(certificates: &[CertificateDer<'static>], provider: &CryptoProvider) -> Trust {
        let algorithms = provider.signature_verification_algorithms;
        Trust {
            certificates: certificates.to_vec(),
            roots: Roots::new(certificates),
            algorithms,
        }
    }

    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        if !self.certificates.contains(certificate) {
            self.roots.path(certificate, intermediates, purpose, now)?;
        }
        Ok(())
    }

    /// Verifies a handshake signature. The function that rustls has for this refuses some certificates that `chain.rs`
    /// accepts.
    fn verify_tls12(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let parsed = chain::parse(certificate).ok_or(CertificateError::BadEncoding)?;
        let key = parsed.public_key();
        let (key_fields, _) = der::split(key.raw).ok_or(CertificateError::BadEncoding)?;
        let (key_type, _) = der::split(key_fields).ok_or(CertificateError::BadEncoding)?;

        let mut schemes = self.algorithms.mapping.iter();
        let Some((_, candidates)) = schemes.find(|(scheme, _)| *scheme == signed.scheme) else {
            return Err(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme.into());
        };
        for algorithm in *candidates {
            if algorithm.public_key_alg_id().as_ref() != key_type {
                continue;
            }
            let verified = algorithm.verify_signature(&key.subject_public_key.data, message, signed.signature());
            if verified.is_ok() {
                return Ok(HandshakeSignatureValid::assertion());
            }
        }
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let (_, parsed) = X509Certificate::from_der(certificate).map_err(|_| CertificateError::BadEncoding)?;
        let key = SubjectPublicKeyInfoDer::from(parsed.public_key().raw);
        crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }
}

/// Verifies the certificates of peers that connect to us.
#[derive(Debug)]
pub struct ClientVerifier {
    trust: Trust,
    authorities: Vec<DistinguishedName>,
    is_mandatory: bool,
}

impl ClientVerifier {
    /// Creates a verifier. Without `is_mandatory` a certificate is optional, but an invalid one is still refused.
    pub fn new(
        trusted: &[CertificateDer<'static>],
        provider: &Arc<CryptoProvider>,
        is_mandatory: bool,
    ) -> ClientVerifier {
        let trust = Trust::new(trusted, provider);
        let authorities = trusted.iter().filter_map(|certificate| {
            let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
            let (subject, _) = der::split(parsed.subject().as_raw())?;
            Some(DistinguishedName::in_sequence(subject))
        });
        ClientVerifier {
            trust,
            authorities: authorities.collect(),
            is_mandatory,
        }
    }
}

/// Verifies the certificates of peers to which we connect.
#[derive(Debug)]
pub struct ServerVerifier {
    trust: Trust,
    /// Whether a certificate has to name the host that was dialled.
    checks_names: bool,
}

impl ServerVerifier {
    /// Creates a verifier. With `checks_names` a certificate must name the host that was dialled.
    pub fn new(trusted: &[CertificateDer<'static>], provider: &CryptoProvider, checks_names: bool) -> ServerVerifier {
        ServerVerifier {
            trust: Trust::new(trusted, provider),
            checks_names,
        }
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.trust.verify(certificate, intermediates, Purpose::Server, now)?;
        if self.checks_names && !name::is_for(certificate, &host.to_str()) {
            return Err(CertificateError::NotValidForName.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_tls12(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_tls13(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.authorities
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trust.verify(certificate, intermediates, Purpose::Client, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_tls12(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_tls13(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}

/// Describes a failed handshake for the operator. `settings` is the prefix of the settings that apply, such as `ssl.`.
pub fn explain(error: &Error, settings: &str) -> String {
    match error {
        Error::NoCertificatesPresented => {
            format!("it sent no certificate; {settings}clientAuth=want makes certificates optional")
        }
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            format!("no authority (basicConstraints CA:TRUE) in {settings}trustStore has signed its certificate")
        }
        Error::InvalidCertificate(CertificateError::Expired) => ChainError::Expired.to_string(),
        Error::InvalidCertificate(CertificateError::NotValidYet) => ChainError::NotValidYet.to_string(),
        Error::InvalidCertificate(CertificateError::NotValidForName) => "its certificate names another host".to_owned(),
        Error::InvalidCertificate(CertificateError::BadSignature) => {
            "its handshake signature is invalid, or was made with an RSA key below 2,048 bits".to_owned()
        }
        Error::InvalidCertificate(CertificateError::Other(reason)) => reason.to_string(),
        Error::AlertReceived(
            AlertDescription::UnknownCA
            | AlertDescription::CertificateUnknown
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateExpired
            | AlertDescription::UnsupportedCertificate,
        ) => format!("it rejected our certificate; check its trust store, and the names in {settings}keyStore"),
        Error::AlertReceived(alert) => format!("it ended the handshake with the alert {alert:?}"),
        Error::PeerIncompatible(what) => {
            format!(
                "it has no TLS version or cipher in common with us ({what:?}); check {settings}enabledProtocols \
                     and {settings}ciphersuites"
            )
        }
        Error::InvalidMessage(_) | Error::InappropriateMessage { .. } | Error::InappropriateHandshakeMessage { .. } => {
            "it does not speak TLS".to_owned()
        }
        Error::PeerMisbehaved(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme) => {
            "its key cannot be used: RSA needs 2,048 bits".to_owned()
        }
        other => other.to_string(),
    }
}

/// Describes a failed handshake like [`explain`], but names the `--tls` options of the command line.
pub fn explain_to_client(error: &Error) -> String {
    match error {
        Error::AlertReceived(AlertDescription::CertificateRequired) => {
            "the server requires a client certificate; give one with --tls-key".to_owned()
        }
        other => explain(other, "--tls "),
    }
}

/// Validates arbitrary bytes as a peer's certificate followed by its authority, for the fuzzer. Also reads them as
/// a saved session.
///
/// # Panics
/// If an empty trust store accepts the chain.
pub fn fuzz_certificate(bytes: &[u8]) {
    // Most results are ignored: those calls only have to return without a panic.
    resumption::client_chain(bytes);
    let Ok((rest, end_entity)) = X509Certificate::from_der(bytes) else {
        return;
    };
    let der = &bytes[..bytes.len() - rest.len()];
    let intermediates = [CertificateDer::from(rest.to_vec())];
    let not_before_s = end_entity.validity().not_before.timestamp().unsigned_abs();
    let now = UnixTime::since_unix_epoch(Duration::from_secs(not_before_s));

    assert!(Roots::new(&[]).path(der, &intermediates, Purpose::Client, now).is_err());
    let _ = Roots::new(&intermediates).path(der, &[], Purpose::Server, now);

    // A mutated certificate fails its signature check, so the search never reaches the checks below. Call them
    // directly.
    constraints::allow(
        chain::parse(rest).as_ref().unwrap_or(&end_entity),
        &end_entity,
        Scope::Peer,
    );
    let _ = Policies::new().add_authority(&end_entity);
    name::is_for(&CertificateDer::from(der), "one.example");
}

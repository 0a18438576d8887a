//! Finds a valid path from a peer's certificate to the trust store.
//!
//! rustls has its own path validation, but it refuses much that Java accepts: version 1, an authority as the peer,
//! `anyExtendedKeyUsage`, critical policies, and most kinds of name constraints. The handshake and the revocation check both use this
//! module, so revocation is checked on a path that is valid in every other respect.
//!
//! The search backtracks, and verifies at most [`SIGNATURES_MAX`] signatures. Certificate policies are not evaluated.

use std::collections::HashMap;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, OtherError};
use x509_parser::oid_registry::{
    OID_X509_EXT_BASIC_CONSTRAINTS, OID_X509_EXT_CERT_TYPE, OID_X509_EXT_CERTIFICATE_POLICIES,
    OID_X509_EXT_CRL_DISTRIBUTION_POINTS, OID_X509_EXT_EXTENDED_KEY_USAGE, OID_X509_EXT_INHIBIT_ANY_POLICY,
    OID_X509_EXT_KEY_USAGE, OID_X509_EXT_NAME_CONSTRAINTS, OID_X509_EXT_SUBJECT_ALT_NAME,
};
use x509_parser::prelude::{FromDer as _, X509Certificate, X509Extension, X509Version};
use x509_parser::public_key::PublicKey;

use crate::signature::is_signed_by;
use crate::{constraints, name};

/// The maximum number of intermediate authorities in one path, as in rustls.
const INTERMEDIATES_MAX: usize = 6;
/// Bounds the work that an unauthenticated peer can cause. An ordinary path needs one signature for each certificate.
const SIGNATURES_MAX: usize = 32;
/// The maximum number of characters that an error quotes from a certificate. An unauthenticated peer chooses that text,
/// and it is logged.
const QUOTED_CHARS_MAX: usize = 200;
const RSA_MODULUS_LEN_MIN: usize = 2048 / 8;

/// The role of the peer that presents a certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    /// The peer opened the connection.
    Client,
    /// The peer accepted the connection.
    Server,
}

/// Why a chain is refused.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the message of each variant describes it")]
pub enum ChainError {
    #[error("its certificate cannot be parsed")]
    Malformed,
    #[error("its chain does not lead to the trust store")]
    UnknownIssuer,
    #[error("its certificate, or that of an intermediate authority, has expired")]
    Expired,
    #[error("its certificate, or that of an intermediate authority, is not valid yet; check the clocks")]
    NotValidYet,
    #[error("the extendedKeyUsage of {0:?} does not include {1}")]
    Purpose(String, &'static str),
    #[error("the certificate of {0:?} has the unsupported critical extension {1}")]
    CriticalExtension(String, String),
    #[error(
        "{0:?} may not issue certificates: it needs basicConstraints CA:TRUE, and keyCertSign if it has a keyUsage"
    )]
    NotAuthority(String),
    #[error("its chain is longer than the pathlen of {0:?} allows")]
    PathLength(String),
    #[error("a name in its chain violates the nameConstraints of {0:?}")]
    NameConstraints(String),
    #[error("the signature on {0:?} is invalid, or uses an unsupported algorithm or an RSA key below 2,048 bits")]
    Signature(String),
    #[error("{0:?} has an RSA key below 2,048 bits")]
    WeakKey(String),
    #[error("its chain has too many certificates")]
    TooLong,
}

/// The entries of a trust store that may issue certificates, by [`name::comparable`] subject.
#[derive(Debug)]
pub(super) struct Roots(HashMap<String, Vec<CertificateDer<'static>>>);

/// A certificate and its parsed form.
#[derive(Clone)]
pub(super) struct Link<'c> {
    pub der: &'c [u8],
    pub parsed: X509Certificate<'c>,
}

struct Search<'c> {
    roots: &'c Roots,
    /// The peer's intermediate certificates, each with its comparable subject.
    intermediates: Vec<(String, Link<'c>)>,
    purpose: Purpose,
    now: i64,
    signatures_left: usize,
    /// The path so far, starting at the peer's certificate.
    path: Vec<Link<'c>>,
}

/// Parses a certificate. Returns `None` if it is malformed or followed by other bytes.
pub(super) fn parse(certificate: &[u8]) -> Option<X509Certificate<'_>> {
    X509Certificate::from_der(certificate).ok().filter(|(rest, _)| rest.is_empty()).map(|(_, parsed)| parsed)
}

impl Roots {
    /// Selects the authorities of a trust store. Version 1 has no extension that could forbid issuing, so it is allowed, as in Java.
    pub fn new(trusted: &[CertificateDer<'static>]) -> Roots {
        let mut roots: HashMap<String, Vec<_>> = HashMap::new();
        for entry in trusted {
            if let Some(parsed) = parse(entry).filter(|root| root.version() == X509Version::V1 || is_authority(root)) {
                roots.entry(name::comparable(parsed.subject())).or_default().push(entry.clone());
            }
        }
        Roots(roots)
    }

    /// Returns the first valid path: `own`, some of `intermediates`, and a root.
    pub fn path<'c>(
        &'c self,
        own: &'c [u8],
        intermediates: &'c [CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<Vec<Link<'c>>, ChainError> {
        let own = Link::new(own).ok_or(ChainError::Malformed)?;
        let intermediates = intermediates.iter().filter_map(|der| Link::new(der));
        let intermediates = intermediates.map(|link| (name::comparable(link.parsed.subject()), link)).collect();
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        let mut search =
            Search { roots: self, intermediates, purpose, now, signatures_left: SIGNATURES_MAX, path: Vec::new() };
        search.check(&own.parsed)?;
        search.extend(own)?;
        Ok(search.path)
    }
}

impl From<ChainError> for CertificateError {
    /// Uses the variants of rustls where they select a more specific TLS alert.
    fn from(error: ChainError) -> CertificateError {
        match error {
            ChainError::UnknownIssuer => CertificateError::UnknownIssuer,
            ChainError::Expired => CertificateError::Expired,
            ChainError::NotValidYet => CertificateError::NotValidYet,
            error => CertificateError::Other(OtherError(Arc::new(error))),
        }
    }
}

impl<'c> Link<'c> {
    fn new(der: &'c [u8]) -> Option<Link<'c>> {
        Some(Link { der, parsed: parse(der)? })
    }
}

impl<'c> Search<'c> {
    /// Appends `link` and completes the path from there. After an error the path is unchanged.
    fn extend(&mut self, link: Link<'c>) -> Result<(), ChainError> {
        let issuer = name::comparable(link.parsed.issuer());
        self.path.push(link);
        let roots = self.roots.0.get(&issuer).into_iter().flatten().filter_map(|der| Link::new(der));
        let is_unused = |link: &Link<'_>| self.path.iter().all(|used| used.der != link.der);
        let others = self.intermediates.iter().filter(|(subject, link)| *subject == issuer && is_unused(link));
        let others = others.take(SIGNATURES_MAX).map(|(_, link)| (link.clone(), false));
        let candidates: Vec<_> = roots.map(|root| (root, true)).chain(others).collect();
        let mut refusal = ChainError::UnknownIssuer;
        for (candidate, is_root) in candidates {
            match if is_root { self.end_at(candidate) } else { self.continue_with(candidate) } {
                Ok(()) => return Ok(()),
                Err(error) if refusal == ChainError::UnknownIssuer => refusal = error,
                Err(_) => {}
            }
        }
        self.path.pop();
        Err(refusal)
    }

    /// Name constraints are evaluated last, when a trusted authority has signed everything that they are compared with.
    fn end_at(&mut self, root: Link<'c>) -> Result<(), ChainError> {
        self.check_signature(&root)?;
        for (index, authority) in self.path.iter().chain([&root]).enumerate().skip(1) {
            // Java applies no constraints of a root. Applying them to a common name would lock out users such as CN=alice.
            let is_root = index == self.path.len();
            let is_allowed = |(depth, link): (usize, &Link<'_>)| {
                constraints::allow(&authority.parsed, &link.parsed, depth == 0 && !is_root)
            };
            if !self.path[..index].iter().enumerate().all(is_allowed) {
                return Err(ChainError::NameConstraints(subject(&authority.parsed)));
            }
        }
        self.path.push(root);
        Ok(())
    }

    fn continue_with(&mut self, issuer: Link<'c>) -> Result<(), ChainError> {
        let authorities_below = self.path.len() - 1;
        if authorities_below == INTERMEDIATES_MAX {
            return Err(ChainError::TooLong);
        }
        self.check(&issuer.parsed)?;
        if !is_authority(&issuer.parsed) {
            return Err(ChainError::NotAuthority(subject(&issuer.parsed)));
        }
        let limit = issuer.parsed.basic_constraints().ok().flatten().and_then(|found| found.value.path_len_constraint);
        if limit.is_some_and(|limit| authorities_below > limit as usize) {
            return Err(ChainError::PathLength(subject(&issuer.parsed)));
        }
        self.check_signature(&issuer)?;
        self.extend(issuer)
    }

    /// Checks that `issuer` has signed the last certificate of the path.
    fn check_signature(&mut self, issuer: &Link<'_>) -> Result<(), ChainError> {
        self.signatures_left = self.signatures_left.checked_sub(1).ok_or(ChainError::TooLong)?;
        let last = &self.path.last().expect("the path starts with the peer's certificate").parsed;
        if is_signed_by(last, &issuer.parsed) { Ok(()) } else { Err(ChainError::Signature(subject(last))) }
    }

    /// Checks the properties of a certificate that do not depend on its place in the path.
    fn check(&self, certificate: &X509Certificate<'_>) -> Result<(), ChainError> {
        let is_unreadable =
            |extension: &X509Extension<'_>| extension.critical && extension.parsed_extension().error().is_some();
        if certificate.extensions_map().is_err() || certificate.iter_extensions().any(is_unreadable) {
            return Err(ChainError::Malformed);
        }
        if matches!(certificate.public_key().parsed(), Ok(PublicKey::RSA(key)) if key.modulus.len() < RSA_MODULUS_LEN_MIN)
        {
            return Err(ChainError::WeakKey(subject(certificate)));
        }
        if self.now < certificate.validity().not_before.timestamp() {
            return Err(ChainError::NotValidYet);
        }
        if self.now > certificate.validity().not_after.timestamp() {
            return Err(ChainError::Expired);
        }
        if let Some(usage) = certificate.extended_key_usage().map_err(|_| ChainError::Malformed)? {
            let (is_listed, needed) = match self.purpose {
                Purpose::Client => (usage.value.client_auth, "clientAuth"),
                Purpose::Server => (usage.value.server_auth, "serverAuth"),
            };
            if !is_listed && !usage.value.any {
                return Err(ChainError::Purpose(subject(certificate), needed));
            }
        }
        match unknown_critical_extension(certificate) {
            Some(oid) => Err(ChainError::CriticalExtension(subject(certificate), oid)),
            None => Ok(()),
        }
    }
}

fn subject(certificate: &X509Certificate<'_>) -> String {
    shortened(&name::text(certificate.subject()))
}

fn shortened(text: &str) -> String {
    text.chars().take(QUOTED_CHARS_MAX).collect()
}

/// Whether the extensions of a certificate allow it to issue others.
fn is_authority(certificate: &X509Certificate<'_>) -> bool {
    certificate.is_ca()
        && certificate.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()))
}

/// Policies restrict nothing unless `policyConstraints` requires one, and that extension is not in this list.
fn unknown_critical_extension(certificate: &X509Certificate<'_>) -> Option<String> {
    let known = [
        OID_X509_EXT_BASIC_CONSTRAINTS,
        OID_X509_EXT_KEY_USAGE,
        OID_X509_EXT_EXTENDED_KEY_USAGE,
        OID_X509_EXT_SUBJECT_ALT_NAME,
        OID_X509_EXT_NAME_CONSTRAINTS,
        OID_X509_EXT_CRL_DISTRIBUTION_POINTS,
        OID_X509_EXT_CERTIFICATE_POLICIES,
        OID_X509_EXT_INHIBIT_ANY_POLICY,
        OID_X509_EXT_CERT_TYPE,
    ];
    let unknown = certificate.iter_extensions().find(|extension| extension.critical && !known.contains(&extension.oid));
    unknown.map(|extension| shortened(&extension.oid.to_id_string()))
}

//! Finds a valid path from a peer's certificate to the trust store.
//!
//! rustls has its own path validation, but it refuses much that Java accepts: version 1, an authority as the peer,
//! `anyExtendedKeyUsage`, critical policies, and most kinds of name constraints. The handshake and the revocation check
//! both use this module, so revocation is checked on a path that is valid in every other respect.
//!
//! The search backtracks, and verifies at most `SIGNATURES_MAX` signatures.

use std::collections::HashMap;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, OtherError};
use x509_parser::extensions::AuthorityKeyIdentifier;
use x509_parser::oid_registry::{
    OID_X509_EXT_BASIC_CONSTRAINTS, OID_X509_EXT_CERTIFICATE_POLICIES, OID_X509_EXT_EXTENDED_KEY_USAGE,
    OID_X509_EXT_INHIBIT_ANY_POLICY, OID_X509_EXT_KEY_USAGE, OID_X509_EXT_NAME_CONSTRAINTS,
    OID_X509_EXT_POLICY_CONSTRAINTS, OID_X509_EXT_POLICY_MAPPINGS, OID_X509_EXT_SUBJECT_ALT_NAME,
};
use x509_parser::prelude::{FromDer as _, ParsedExtension, X509Certificate, X509Extension, X509Version};
use x509_parser::public_key::PublicKey;

use crate::constraints::{self, Scope};
use crate::name;
use crate::policies::Policies;
use crate::signature::is_signed_by;

/// The maximum number of intermediate authorities in one path, as in rustls.
const INTERMEDIATES_MAX: usize = 6;
/// The maximum number of signatures verified for one chain. It bounds the work that an unauthenticated peer can cause.
/// An ordinary path needs one signature for each certificate.
const SIGNATURES_MAX: usize = 32;
/// The maximum number of characters that an error quotes from a certificate. An unauthenticated peer chooses that text,
/// and it is logged.
const QUOTED_CHARS_MAX: usize = 200;
/// The length of the shortest accepted RSA key, in bytes.
const RSA_MODULUS_LEN_MIN: usize = 2048 / 8;

/// The role of the peer that presents a certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    /// The peer opened the connection.
    Client,
    /// The peer accepted the connection.
    Server,
}

/// Why a chain is refused. The first field of a variant is the subject of the certificate at fault.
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
    /// The second field is the missing usage: `clientAuth` or `serverAuth`.
    #[error("the extendedKeyUsage of {0:?} does not include {1}")]
    Purpose(String, &'static str),
    /// The second field is the extension's object identifier.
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
    #[error("a certificate in its chain has no issuer, or has neither a subject nor a critical subjectAltName")]
    Unnamed,
    /// The second field describes the violated rule, as in "has policyMappings from or to anyPolicy".
    #[error("the certificate of {0:?} {1}; reissue it")]
    Policy(String, &'static str),
    #[error(
        "the authorityKeyIdentifier of {0:?} does not match the key id and serial number of its issuer in the trust \
         store; reissue it, or import the certificate that issued it"
    )]
    AuthorityKeyId(String),
}

/// The entries of a trust store that may issue certificates, by [`name::comparable`] subject.
#[derive(Debug)]
pub(super) struct Roots {
    by_subject: HashMap<Vec<String>, Vec<CertificateDer<'static>>>,
}

/// A certificate and its parsed form.
#[derive(Clone)]
pub(super) struct Link<'c> {
    pub der: &'c [u8],
    pub parsed: X509Certificate<'c>,
    /// Whether the issuer equals the subject. It is computed once, because a peer could make the comparison expensive
    /// with long names, and make the search repeat it.
    is_self_issued: bool,
}

/// A certificate that may have issued the last one of a path.
enum Issuer<'c> {
    Root(Link<'c>),
    Intermediate(Link<'c>),
}

/// The state of the search for one peer's path.
struct Search<'c> {
    roots: &'c Roots,
    /// The peer's intermediate certificates, each with its comparable subject.
    intermediates: Vec<(Vec<String>, Link<'c>)>,
    purpose: Purpose,
    now: i64,
    signatures_left: usize,
    /// The path so far, starting at the peer's certificate.
    path: Vec<Link<'c>>,
}

/// Parses a certificate. Returns `None` if it is malformed or followed by other bytes.
pub(super) fn parse(certificate: &[u8]) -> Option<X509Certificate<'_>> {
    match X509Certificate::from_der(certificate) {
        Ok(([], parsed)) => Some(parsed),
        _ => None,
    }
}

impl Roots {
    /// Selects the authorities of a trust store. Version 1 has no extension that could forbid issuing, so it is
    /// allowed, as in Java.
    pub(crate) fn new(trusted: &[CertificateDer<'static>]) -> Roots {
        let mut roots: HashMap<_, Vec<_>> = HashMap::new();
        for entry in trusted {
            let Some(parsed) = parse(entry) else { continue };
            if parsed.version() == X509Version::V1 || is_authority(&parsed) {
                let subject = name::comparable(parsed.subject());
                roots.entry(subject).or_default().push(entry.clone());
            }
        }
        Roots { by_subject: roots }
    }

    /// Returns the first valid path: `end_entity`, some of `intermediates`, and a root.
    pub(crate) fn path<'c>(
        &'c self,
        end_entity: &'c [u8],
        intermediates: &'c [CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<Vec<Link<'c>>, ChainError> {
        let end_entity = Link::new(end_entity).ok_or(ChainError::Malformed)?;
        let intermediates = intermediates.iter().filter_map(|der| Link::new(der));
        let intermediates = intermediates
            .map(|link| (name::comparable(link.parsed.subject()), link))
            .collect();
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        let mut search = Search {
            roots: self,
            intermediates,
            purpose,
            now,
            signatures_left: SIGNATURES_MAX,
            path: Vec::new(),
        };

        search.check(&end_entity.parsed)?;
        search.extend(end_entity)?;
        search.check_authority_key_id()?;
        Ok(search.path)
    }

    /// Whether a root with this subject has the key of `link`.
    fn has_key(&self, subject: &[String], link: &Link<'_>) -> bool {
        self.named(subject)
            .any(|root| root.parsed.public_key().raw == link.parsed.public_key().raw)
    }

    /// Returns the roots that have this subject.
    fn named(&self, subject: &[String]) -> impl Iterator<Item = Link<'_>> + use<'_> {
        let roots = self.by_subject.get(subject).map(Vec::as_slice).unwrap_or_default();
        roots.iter().filter_map(|der| Link::new(der))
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
        let parsed = parse(der)?;
        Some(Link {
            der,
            is_self_issued: name::is_self_issued(&parsed),
            parsed,
        })
    }
}

impl<'c> Search<'c> {
    /// Appends `link` and completes the path from there. After an error the path is unchanged.
    fn extend(&mut self, link: Link<'c>) -> Result<(), ChainError> {
        let issuer = name::comparable(link.parsed.issuer());
        self.path.push(link);

        // Report the first error that is more specific than an unknown issuer.
        let mut best_error = ChainError::UnknownIssuer;
        for candidate in self.candidates(&issuer) {
            let result = match candidate {
                Issuer::Root(root) => self.end_at(root),
                Issuer::Intermediate(authority) => self.continue_with(authority),
            };
            match result {
                Ok(()) => return Ok(()),
                Err(error) if best_error == ChainError::UnknownIssuer => best_error = error,
                Err(_) => {}
            }
        }
        self.path.pop();
        Err(best_error)
    }

    /// Returns the certificates with the subject `issuer` that may extend the path, roots first.
    fn candidates(&self, issuer: &[String]) -> Vec<Issuer<'c>> {
        let is_unused = |link: &Link<'_>| self.path.iter().all(|used| used.der != link.der);
        // Skip a copy of a root that the peer has sent with its chain. If that copy were treated as an intermediate
        // authority, its extensions would change the path's policies.
        let is_root = |link: &Link<'_>| link.is_self_issued && self.roots.has_key(issuer, link);
        let intermediates = self
            .intermediates
            .iter()
            .filter(|(subject, link)| subject == issuer && is_unused(link) && !is_root(link));

        let mut candidates: Vec<_> = self.roots.named(issuer).map(Issuer::Root).collect();
        for (_, link) in intermediates.take(SIGNATURES_MAX) {
            candidates.push(Issuer::Intermediate(link.clone()));
        }
        candidates
    }

    /// Completes the path with `root`. Name constraints and policies are evaluated only here, after the root's
    /// signature has been verified. Every name and policy that they compare has then been signed by a trusted
    /// authority.
    fn end_at(&mut self, root: Link<'c>) -> Result<(), ChainError> {
        self.check_signature(&root)?;
        self.check_name_constraints(&root)?;
        self.check_policies()?;
        self.path.push(root);
        Ok(())
    }

    /// Checks the constraints of each authority, `root` included, against all certificates below it.
    fn check_name_constraints(&self, root: &Link<'c>) -> Result<(), ChainError> {
        for index in 1..=self.path.len() {
            let is_root = index == self.path.len();
            let authority = if is_root { root } else { &self.path[index] };
            for (depth, link) in self.path[..index].iter().enumerate() {
                let is_peer = depth == 0;
                // A self-issued authority only marks a key rollover, so its names are exempt.
                if link.is_self_issued && !is_peer {
                    continue;
                }
                let scope = if is_root {
                    Scope::Root
                } else if is_peer {
                    Scope::Peer
                } else {
                    Scope::Intermediate
                };
                if !constraints::allow(&authority.parsed, &link.parsed, scope) {
                    return Err(ChainError::NameConstraints(subject(&authority.parsed)));
                }
            }
        }
        Ok(())
    }

    /// Evaluates the certificate policies of the path, from the authority below the root down to the peer.
    fn check_policies(&self) -> Result<(), ChainError> {
        let mut policies = Policies::new();
        for (depth, Link { parsed, .. }) in self.path.iter().enumerate().rev() {
            let added = if depth == 0 {
                policies.add_peer(parsed)
            } else {
                policies.add_authority(parsed)
            };
            added.map_err(|violation| ChainError::Policy(subject(parsed), violation))?;
        }
        Ok(())
    }

    /// Checks the `authorityKeyIdentifier` of the certificate that a root has signed, after a path was found.
    ///
    /// Java uses this extension to select the root, but only if the peer has sent its chain in order. Java ignores the
    /// extension in all other certificates.
    fn check_authority_key_id(&self) -> Result<(), ChainError> {
        // Follow the chain as it was sent, up to the last certificate below a root. A chain out of order is not
        // checked.
        let mut top = &self.path[0].parsed;
        for (subject, link) in &self.intermediates {
            if *subject != name::comparable(top.issuer()) {
                return Ok(());
            }
            if self.roots.has_key(subject, link) {
                break;
            }
            top = &link.parsed;
        }

        let mut roots = self.roots.named(&name::comparable(top.issuer())).peekable();
        if roots.peek().is_none() || roots.any(|root| identifies(top, &root.parsed)) {
            return Ok(());
        }
        Err(ChainError::AuthorityKeyId(subject(top)))
    }

    /// Checks that `issuer` may extend the path, and completes the path through it.
    fn continue_with(&mut self, issuer: Link<'c>) -> Result<(), ChainError> {
        // The intermediate authorities so far. The path starts with the peer's own certificate.
        let below = &self.path[1..];
        if below.len() == INTERMEDIATES_MAX {
            return Err(ChainError::TooLong);
        }
        self.check(&issuer.parsed)?;
        if !is_authority(&issuer.parsed) {
            return Err(ChainError::NotAuthority(subject(&issuer.parsed)));
        }

        let basic_constraints = issuer.parsed.basic_constraints().ok().flatten();
        let limit = basic_constraints.and_then(|found| found.value.path_len_constraint);
        // Self-issued certificates do not count towards the limit. They only mark a key rollover, and add no new
        // authority to the path.
        let authorities_below = below.iter().filter(|link| !link.is_self_issued).count();
        if limit.is_some_and(|limit| authorities_below > limit as usize) {
            return Err(ChainError::PathLength(subject(&issuer.parsed)));
        }

        self.check_signature(&issuer)?;
        self.extend(issuer)
    }

    /// Checks that `issuer` has signed the last certificate of the path.
    fn check_signature(&mut self, issuer: &Link<'_>) -> Result<(), ChainError> {
        self.signatures_left = self.signatures_left.checked_sub(1).ok_or(ChainError::TooLong)?;
        let last = self.path.last().expect("the path starts with the peer's certificate");
        if is_signed_by(&last.parsed, &issuer.parsed) {
            Ok(())
        } else {
            Err(ChainError::Signature(subject(&last.parsed)))
        }
    }

    /// Checks the properties of a certificate that do not depend on its place in the path.
    fn check(&self, certificate: &X509Certificate<'_>) -> Result<(), ChainError> {
        let is_unreadable =
            |extension: &X509Extension<'_>| extension.critical && extension.parsed_extension().error().is_some();
        if certificate.extensions_map().is_err() || certificate.iter_extensions().any(is_unreadable) {
            return Err(ChainError::Malformed);
        }
        if !has_names(certificate) {
            return Err(ChainError::Unnamed);
        }
        if let Ok(PublicKey::RSA(key)) = certificate.public_key().parsed()
            && key.modulus.len() < RSA_MODULUS_LEN_MIN
        {
            return Err(ChainError::WeakKey(subject(certificate)));
        }

        if self.now < certificate.validity().not_before.timestamp() {
            return Err(ChainError::NotValidYet);
        }
        if self.now > certificate.validity().not_after.timestamp() {
            return Err(ChainError::Expired);
        }

        self.check_purpose(certificate)?;
        match unknown_critical_extension(certificate) {
            Some(oid) => Err(ChainError::CriticalExtension(subject(certificate), oid)),
            None => Ok(()),
        }
    }

    /// Checks that the `extendedKeyUsage` of a certificate, if it has one, allows the peer's role.
    fn check_purpose(&self, certificate: &X509Certificate<'_>) -> Result<(), ChainError> {
        let Some(usage) = certificate.extended_key_usage().map_err(|_| ChainError::Malformed)? else {
            return Ok(());
        };

        let (is_listed, needed) = match self.purpose {
            Purpose::Client => (usage.value.client_auth, "clientAuth"),
            Purpose::Server => (usage.value.server_auth, "serverAuth"),
        };
        if is_listed || usage.value.any {
            Ok(())
        } else {
            Err(ChainError::Purpose(subject(certificate), needed))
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
    let may_sign = match certificate.key_usage() {
        Ok(Some(usage)) => usage.value.key_cert_sign(),
        Ok(None) => true,
        Err(_) => false,
    };
    certificate.is_ca() && may_sign
}

/// Whether a certificate names both its issuer and its owner. A certificate without a name must be refused, because no
/// name constraint could apply to it.
fn has_names(certificate: &X509Certificate<'_>) -> bool {
    let listed = certificate.subject_alternative_name().ok().flatten();
    let is_listed = listed.is_some_and(|names| names.critical && !names.value.general_names.is_empty());
    let has_issuer = certificate.issuer().iter().next().is_some();
    let has_subject = certificate.subject().iter().next().is_some();
    has_issuer && (has_subject || is_listed)
}

/// Whether the `authorityKeyIdentifier` of `certificate` matches `root`. A value that one of them lacks is not
/// compared.
fn identifies(certificate: &X509Certificate<'_>, root: &X509Certificate<'_>) -> bool {
    let mut extensions = certificate.iter_extensions().map(X509Extension::parsed_extension);
    extensions.all(|extension| match extension {
        ParsedExtension::AuthorityKeyIdentifier(wanted) => has_key_id(root, wanted) && has_serial(root, wanted),
        _ => true,
    })
}

/// Whether `root` has the key identifier in `wanted`. True if either of them has none.
fn has_key_id(root: &X509Certificate<'_>, wanted: &AuthorityKeyIdentifier<'_>) -> bool {
    let Some(wanted) = &wanted.key_identifier else {
        return true;
    };
    for extension in root.iter_extensions() {
        if let ParsedExtension::SubjectKeyIdentifier(found) = extension.parsed_extension() {
            return found == wanted;
        }
    }
    true
}

/// Whether `root` has the serial number in `wanted`, ignoring leading zeros. True if `wanted` has no serial number, or
/// if `root` is older than version 3.
fn has_serial(root: &X509Certificate<'_>, wanted: &AuthorityKeyIdentifier<'_>) -> bool {
    let Some(wanted) = wanted.authority_cert_serial else {
        return true;
    };
    let wanted = wanted.iter().skip_while(|byte| **byte == 0);
    let found = root.raw_serial().iter().skip_while(|byte| **byte == 0);
    root.version() != X509Version::V3 || wanted.eq(found)
}

/// Returns the identifier of a critical extension that Java's path validation does not process.
fn unknown_critical_extension(certificate: &X509Certificate<'_>) -> Option<String> {
    let known = [
        OID_X509_EXT_BASIC_CONSTRAINTS,
        OID_X509_EXT_KEY_USAGE,
        OID_X509_EXT_EXTENDED_KEY_USAGE,
        OID_X509_EXT_SUBJECT_ALT_NAME,
        OID_X509_EXT_NAME_CONSTRAINTS,
        OID_X509_EXT_CERTIFICATE_POLICIES,
        OID_X509_EXT_POLICY_CONSTRAINTS,
        OID_X509_EXT_POLICY_MAPPINGS,
        OID_X509_EXT_INHIBIT_ANY_POLICY,
    ];
    let unknown = certificate
        .iter_extensions()
        .find(|extension| extension.critical && !known.contains(&extension.oid));
    unknown.map(|extension| shortened(&extension.oid.to_id_string()))
}

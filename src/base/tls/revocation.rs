//! Certificate revocation: finds where to check a chain, and interprets revocation lists (CRLs) and OCSP responses.
//!
//! [`queries`] returns the checks for a validated chain. The caller fetches the data, and passes it to
//! [`RevocationList`] or [`is_revoked`].
//!
//! Invariant: a list or response is accepted only if the issuer, or a responder that it has authorized, signed it, and
//! only within its validity period.
//!
//! Delta CRLs, indirect CRLs and CRLs that cover only some reasons are not supported. They are rejected instead of
//! being partly applied.

use std::collections::BTreeSet;

use der::{Decode, Encode as _};
use rustls::pki_types::{CertificateDer, UnixTime};
use sha1::{Digest as _, Sha1};
use x509_ocsp::{BasicOcspResponse, CertStatus, OcspResponse, OcspResponseStatus, SingleResponse};
use x509_parser::extensions::{DistributionPointName, GeneralName, IssuingDistributionPoint, ParsedExtension};
use x509_parser::oid_registry::{OID_PKIX_ACCESS_DESCRIPTOR_OCSP, OID_PKIX_AUTHORITY_INFO_ACCESS};
use x509_parser::prelude::{CertificateRevocationList, FromDer as _, X509Certificate};
use x509_parser::x509::AlgorithmIdentifier;

use crate::chain::{ChainError, Link, Purpose, Roots};
use crate::der::{INTEGER, OCTETS, SEQUENCE, element, is_whole, split};
use crate::{pem, signature};

/// The allowed clock skew, in seconds.
const CLOCK_SKEW_MAX: i64 = 15 * 60;
/// The algorithm identifier of SHA-1, with null parameters. OCSP uses SHA-1 to identify a certificate's issuer.
const SHA1_ALGORITHM_ID: [u8; 11] = [SEQUENCE, 9, 6, 5, 0x2b, 0x0e, 3, 2, 0x1a, 5, 0];

/// A certificate to check for revocation, and the sources that can answer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RevocationQuery {
    serial: Vec<u8>,
    is_authority: bool,
    /// The certificate's issuer, which must sign or authorize the answer.
    pub issuer: CertificateDer<'static>,
    /// The URLs of the issuer's revocation lists.
    pub lists: Vec<Box<str>>,
    /// The URLs of the issuer's OCSP responders.
    pub responders: Vec<Box<str>>,
}

/// Returns the revocation checks for a client's chain, starting with the client's own certificate. Entries of the trust
/// store are not checked.
///
/// # Errors
/// If the chain is not valid now.
pub fn queries(
    chain: &[CertificateDer<'_>],
    trusted: &[CertificateDer<'static>],
) -> Result<Vec<RevocationQuery>, &'static str> {
    queries_for(chain, trusted, Purpose::Client, UnixTime::now()).map_err(|_| "its chain is not valid")
}

/// Returns one query for each certificate on the validated path. Other certificates that the peer has sent are ignored.
pub fn queries_for(
    chain: &[CertificateDer<'_>],
    trusted: &[CertificateDer<'static>],
    purpose: Purpose,
    now: UnixTime,
) -> Result<Vec<RevocationQuery>, ChainError> {
    let Some((end_entity, intermediates)) = chain.split_first() else {
        return Ok(Vec::new());
    };
    if trusted.contains(end_entity) {
        return Ok(Vec::new());
    }

    let roots = Roots::new(trusted);
    let path = roots.path(end_entity, intermediates, purpose, now)?;
    let with_issuers = path.iter().zip(&path[1..]);
    Ok(with_issuers
        .map(|(link, issuer)| query_for(&link.parsed, issuer))
        .collect())
}

/// Returns the rest of `address` if it starts with `scheme`, in upper or lower case.
pub fn strip_scheme<'a>(address: &'a str, scheme: &str) -> Option<&'a str> {
    let (start, rest) = address.split_at_checked(scheme.len())?;
    start.eq_ignore_ascii_case(scheme).then_some(rest)
}

/// Returns the query for a certificate, with those of its sources that we can fetch from.
fn query_for(certificate: &X509Certificate<'_>, issuer: &Link<'_>) -> RevocationQuery {
    let mut lists = Vec::new();
    let mut responders = Vec::new();
    for extension in certificate.iter_extensions() {
        match extension.parsed_extension() {
            ParsedExtension::CRLDistributionPoints(points) => {
                for point in points.iter() {
                    let is_supported = point.reasons.is_none() && point.crl_issuer.is_none();
                    if is_supported && let Some(name) = &point.distribution_point {
                        lists.extend(addresses(name));
                    }
                }
            }
            ParsedExtension::AuthorityInfoAccess(access) if extension.oid == OID_PKIX_AUTHORITY_INFO_ACCESS => {
                let found = access
                    .iter()
                    .filter(|found| found.access_method == OID_PKIX_ACCESS_DESCRIPTOR_OCSP);
                responders.extend(found.filter_map(|found| address(&found.access_location, &["http://"])));
            }
            _ => {}
        }
    }

    RevocationQuery {
        serial: certificate.raw_serial().to_vec(),
        is_authority: certificate.is_ca(),
        issuer: issuer.der.to_vec().into(),
        lists,
        responders,
    }
}

/// Returns the addresses of a distribution point from which we can fetch a list.
fn addresses(point: &DistributionPointName<'_>) -> Vec<Box<str>> {
    match point {
        DistributionPointName::FullName(names) => names
            .iter()
            .filter_map(|name| address(name, &["http://", "file:"]))
            .collect(),
        DistributionPointName::NameRelativeToCRLIssuer(_) => Vec::new(),
    }
}

/// Returns `name` if it is a URI with one of the `schemes`.
fn address(name: &GeneralName<'_>, schemes: &[&str]) -> Option<Box<str>> {
    let GeneralName::URI(address) = name else { return None };
    let is_supported = schemes.iter().any(|scheme| strip_scheme(address, scheme).is_some());
    is_supported.then(|| (*address).into())
}

/// The signed data, algorithm and signature of a CRL or OCSP response. Nothing else is trusted until the signature is
/// verified.
struct Signed<'s> {
    contents: &'s [u8],
    algorithm: AlgorithmIdentifier<'s>,
    signature: &'s [u8],
}

impl Signed<'_> {
    fn read(whole: &[u8]) -> Option<Signed<'_>> {
        let (parts, _) = split(whole)?;
        let (_, after_contents) = split(parts)?;
        let contents = &parts[..parts.len() - after_contents.len()];
        let (after_algorithm, algorithm) = AlgorithmIdentifier::from_der(after_contents).ok()?;
        // The first byte of a bit string counts its unused bits, and must be 0 for a signature.
        let (signature, _) = split(after_algorithm)?;
        let signature = signature.strip_prefix(&[0])?;
        Some(Signed {
            contents,
            algorithm,
            signature,
        })
    }

    fn is_by(&self, signer: &X509Certificate<'_>) -> bool {
        signature::is_valid(signer, &self.algorithm, self.contents, self.signature)
    }
}

/// A verified certificate revocation list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RevocationList {
    serials: BTreeSet<Vec<u8>>,
    coverage: Coverage,
    /// The list's `nextUpdate`, in seconds since 1970.
    next_update_s: i64,
}

/// The certificates that a revocation list covers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Coverage {
    All,
    Authorities,
    EndEntities,
}

impl RevocationList {
    /// Parses and verifies a DER or PEM list that was fetched from `address`. `now` is in seconds since the Unix epoch.
    ///
    /// # Errors
    /// If the list is invalid, unsupported or outside its validity period.
    pub fn read(
        bytes: &[u8],
        address: &str,
        issuer: &CertificateDer<'_>,
        now: i64,
    ) -> Result<RevocationList, &'static str> {
        let decoded = decode_pem_list(bytes);
        let bytes = decoded.as_deref().unwrap_or(bytes);

        let (_, issuer) = X509Certificate::from_der(issuer).map_err(|_| "the issuer's certificate cannot be parsed")?;
        let may_sign = issuer
            .key_usage()
            .is_ok_and(|usage| usage.is_none_or(|usage| usage.value.crl_sign()));
        if !may_sign || !Signed::read(bytes).is_some_and(|list| list.is_by(&issuer)) {
            return Err("the CRL is not signed by the certificate's issuer");
        }

        let (_, list) = CertificateRevocationList::from_der(bytes).map_err(|_| "the CRL cannot be parsed")?;
        if list.issuer().as_raw() != issuer.subject().as_raw() {
            return Err("the CRL belongs to a different issuer");
        }
        // Without an expiry time, an attacker could replay an old list forever.
        let next_update_s = list.next_update().ok_or("the CRL has no nextUpdate time")?.timestamp();
        if !is_within_validity(list.last_update().timestamp(), next_update_s, now) {
            return Err("the CRL has expired or is not valid yet");
        }
        let coverage = coverage(&list, address)?;

        let serials = list
            .iter_revoked_certificates()
            .map(|revoked| revoked.raw_serial().to_vec())
            .collect();
        Ok(RevocationList {
            serials,
            coverage,
            next_update_s,
        })
    }

    /// Returns whether the list has not expired yet.
    pub fn is_valid(&self, now: i64) -> bool {
        now <= self.next_update_s
    }

    /// Returns whether the certificate is revoked, or `None` if the list does not cover this kind of certificate.
    pub fn has(&self, query: &RevocationQuery) -> Option<bool> {
        let is_covered = match self.coverage {
            Coverage::All => true,
            Coverage::Authorities => query.is_authority,
            Coverage::EndEntities => !query.is_authority,
        };
        is_covered.then(|| self.serials.contains(&query.serial))
    }
}

/// Returns the DER of the first revocation list in a PEM file, or `None` if `bytes` is no such file.
fn decode_pem_list(bytes: &[u8]) -> Option<Vec<u8>> {
    // Bytes that start like a long DER sequence are a binary list, and are not searched for PEM sections.
    if matches!(bytes, [SEQUENCE, 0x80..=0x84, ..]) {
        return None;
    }

    let sections = pem::sections(bytes).ok()?;
    let section = sections.into_iter().find(|section| section.label == "X509 CRL")?;
    Some(section.contents)
}

/// Whether `now` lies between two times, give or take [`CLOCK_SKEW_MAX`]. All are in seconds since 1970.
fn is_within_validity(this_update_s: i64, next_update_s: i64, now: i64) -> bool {
    this_update_s <= now + CLOCK_SKEW_MAX && next_update_s >= now - CLOCK_SKEW_MAX
}

/// Reads from the extensions of the list at `address` which certificates it covers.
fn coverage(list: &CertificateRevocationList<'_>, address: &str) -> Result<Coverage, &'static str> {
    let mut coverage = Coverage::All;
    for extension in list.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::IssuingDistributionPoint(point) if is_complete(point, address) => {
                coverage = if point.only_contains_ca_certs {
                    Coverage::Authorities
                } else if point.only_contains_user_certs {
                    Coverage::EndEntities
                } else {
                    Coverage::All
                };
            }
            _ if extension.critical => {
                return Err("the CRL is partial, indirect or has an unsupported critical extension");
            }
            _ => {}
        }
    }
    Ok(coverage)
}

/// Returns whether a partitioned list is the one for `address`, and covers all revocation reasons.
fn is_complete(point: &IssuingDistributionPoint<'_>, address: &str) -> bool {
    let is_here = match &point.distribution_point {
        Some(name) => addresses(name).iter().any(|named| **named == *address),
        None => true,
    };
    is_here && !point.indirect_crl && point.only_some_reasons.is_none() && !point.only_contains_attribute_certs
}

/// The hashes by which OCSP identifies an issuer.
#[derive(Default)]
struct IssuerHashes {
    name: [u8; 20],
    key: [u8; 20],
}

impl IssuerHashes {
    fn of(issuer: &CertificateDer<'_>) -> Option<IssuerHashes> {
        let (_, issuer) = X509Certificate::from_der(issuer).ok()?;
        Some(IssuerHashes {
            name: Sha1::digest(issuer.subject().as_raw()).into(),
            key: Sha1::digest(&issuer.public_key().subject_public_key.data).into(),
        })
    }
}

/// Encodes the OCSP request for a certificate.
pub fn request(query: &RevocationQuery) -> Vec<u8> {
    let issuer = IssuerHashes::of(&query.issuer).unwrap_or_default();
    let parts = [
        element(OCTETS, &[&issuer.name]),
        element(OCTETS, &[&issuer.key]),
        element(INTEGER, &[&query.serial]),
    ];
    let id = element(SEQUENCE, &[&SHA1_ALGORITHM_ID, &parts.concat()]);
    // Wrap the id in Request, requestList, TBSRequest and OCSPRequest.
    let single_request = element(SEQUENCE, &[&id]);
    let request_list = element(SEQUENCE, &[&single_request]);
    let tbs_request = element(SEQUENCE, &[&request_list]);
    element(SEQUENCE, &[&tbs_request])
}

/// Decodes part of a response. The lengths are checked first, because the library allocates whatever length an element
/// declares.
fn decode<T: for<'a> Decode<'a>>(bytes: &[u8]) -> Result<T, &'static str> {
    let decoded = if is_whole(bytes) { T::from_der(bytes).ok() } else { None };
    decoded.ok_or("the OCSP response cannot be parsed")
}

/// Verifies an OCSP response, and returns whether it reports the certificate as revoked.
///
/// # Errors
/// If the response is invalid, outdated or has no status for this certificate.
pub fn is_revoked(response: &[u8], query: &RevocationQuery, now: i64) -> Result<bool, &'static str> {
    let response: OcspResponse = decode(response)?;
    let body = match (response.response_status, response.response_bytes) {
        (OcspResponseStatus::Successful, Some(body)) => body.response,
        _ => return Err("the OCSP responder rejected the request"),
    };
    let basic: BasicOcspResponse = decode(body.as_bytes())?;
    if !is_signed(&basic, body.as_bytes(), &query.issuer, now) {
        return Err("the OCSP response is not signed by the certificate's issuer or an authorized responder");
    }

    let issuer = IssuerHashes::of(&query.issuer).ok_or("the issuer's certificate cannot be parsed")?;
    let is_for_query = |response: &&SingleResponse| {
        let id = &response.cert_id;
        id.serial_number.as_bytes() == query.serial
            && id.issuer_name_hash.as_bytes() == issuer.name
            && id.issuer_key_hash.as_bytes() == issuer.key
    };
    let Some(single_response) = basic.tbs_response_data.responses.iter().find(is_for_query) else {
        return Err("the OCSP response is for other certificates");
    };

    let seconds = |time: &x509_ocsp::OcspGeneralizedTime| time.0.to_unix_duration().as_secs() as i64;
    // A response without nextUpdate claims that newer data is always available. It is therefore accepted only if it was
    // just produced, within the allowed clock skew.
    let next_update_s = seconds(
        single_response
            .next_update
            .as_ref()
            .unwrap_or(&basic.tbs_response_data.produced_at),
    );
    if !is_within_validity(seconds(&single_response.this_update), next_update_s, now) {
        return Err("the OCSP response has expired or is not valid yet");
    }
    match single_response.cert_status {
        CertStatus::Good(_) => Ok(false),
        CertStatus::Revoked(_) => Ok(true),
        CertStatus::Unknown(_) => Err("the OCSP responder does not know the certificate"),
    }
}

/// Returns whether the issuer, or a responder that it has authorized, signed the response.
fn is_signed(basic: &BasicOcspResponse, whole: &[u8], issuer: &CertificateDer<'_>, now: i64) -> bool {
    let (Some(signed), Ok((_, issuer))) = (Signed::read(whole), X509Certificate::from_der(issuer)) else {
        return false;
    };
    if signed.is_by(&issuer) {
        return true;
    }

    for certificate in basic.certs.iter().flatten() {
        if let Ok(der) = certificate.to_der()
            && let Ok((_, responder)) = X509Certificate::from_der(&der)
            && is_authorized(&responder, &issuer, now)
            && signed.is_by(&responder)
        {
            return true;
        }
    }
    false
}

/// Returns whether `issuer` has authorized `responder` to sign OCSP responses at this time.
fn is_authorized(responder: &X509Certificate<'_>, issuer: &X509Certificate<'_>, now: i64) -> bool {
    let may_sign = matches!(responder.extended_key_usage(), Ok(Some(usage)) if usage.value.ocsp_signing);
    let validity = responder.validity();
    let is_current = (validity.not_before.timestamp()..=validity.not_after.timestamp()).contains(&now);
    let names_issuer = responder.issuer().as_raw() == issuer.subject().as_raw();
    may_sign && is_current && names_issuer && signature::is_signed_by(responder, issuer)
}

/// Fuzz target: parses arbitrary bytes as a certificate, a CRL and an OCSP response.
pub fn fuzz_revocation(bytes: &[u8]) {
    let certificate = CertificateDer::from(bytes.to_vec());
    // Only a panic is a failure.
    let _ = queries(std::slice::from_ref(&certificate), &[]);

    let query = RevocationQuery {
        serial: Vec::new(),
        is_authority: false,
        issuer: certificate.clone(),
        lists: Vec::new(),
        responders: Vec::new(),
    };
    assert!(
        RevocationList::read(bytes, "", &certificate, 0).is_err(),
        "a CRL cannot be its own issuer"
    );
    assert!(
        is_revoked(bytes, &query, 0).is_err(),
        "an OCSP response cannot be its own issuer"
    );
}

#[cfg(test)]
mod tests;

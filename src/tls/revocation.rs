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
use crate::der::{element, is_whole, split};
use crate::{pem, signature};

/// The allowed clock skew, in seconds.
const CLOCK_SKEW_MAX: i64 = 15 * 60;
const SEQUENCE: u8 = 0x30;
const INTEGER: u8 = 2;
const OCTETS: u8 = 4;
/// The algorithm identifier of SHA-1, with null parameters. OCSP uses SHA-1 to identify a certificate's issuer.
const BY_SHA1: [u8; 11] = [SEQUENCE, 9, 6, 5, 0x2b, 0x0e, 3, 2, 0x1a, 5, 0];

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
    let Some((own, intermediates)) = chain.split_first().filter(|(own, _)| !trusted.contains(own)) else {
        return Ok(Vec::new());
    };
    let roots = Roots::new(trusted);
    let path = roots.path(own, intermediates, purpose, now)?;
    let query = |(Link { parsed, .. }, issuer): (&Link<'_>, &Link<'_>)| {
        let (lists, responders) = sources(parsed);
        let serial = parsed.raw_serial().to_vec();
        let is_authority = parsed.is_ca();
        RevocationQuery {
            serial,
            is_authority,
            issuer: issuer.der.to_vec().into(),
            lists,
            responders,
        }
    };
    Ok(path.iter().zip(&path[1..]).map(query).collect())
}

/// Returns the rest of `address` if it starts with `scheme`, in upper or lower case.
pub fn strip_scheme<'a>(address: &'a str, scheme: &str) -> Option<&'a str> {
    let (start, rest) = address.split_at_checked(scheme.len())?;
    start.eq_ignore_ascii_case(scheme).then_some(rest)
}

/// Returns the addresses of revocation lists and of OCSP responders in a certificate, if we can fetch from them.
fn sources(certificate: &X509Certificate<'_>) -> (Vec<Box<str>>, Vec<Box<str>>) {
    let mut lists = Vec::new();
    let mut responders = Vec::new();
    for extension in certificate.iter_extensions() {
        match extension.parsed_extension() {
            ParsedExtension::CRLDistributionPoints(points) => {
                let whole = points
                    .iter()
                    .filter(|point| point.reasons.is_none() && point.crl_issuer.is_none());
                lists.extend(
                    whole
                        .filter_map(|point| point.distribution_point.as_ref())
                        .flat_map(addresses),
                );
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
    (lists, responders)
}

fn addresses(point: &DistributionPointName<'_>) -> Vec<Box<str>> {
    match point {
        DistributionPointName::FullName(names) => names
            .iter()
            .filter_map(|name| address(name, &["http://", "file:"]))
            .collect(),
        DistributionPointName::NameRelativeToCRLIssuer(_) => Vec::new(),
    }
}

fn address(name: &GeneralName<'_>, schemes: &[&str]) -> Option<Box<str>> {
    let GeneralName::URI(address) = name else { return None };
    schemes
        .iter()
        .any(|scheme| strip_scheme(address, scheme).is_some())
        .then(|| (*address).into())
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
        let (_, behind) = split(parts)?;
        let contents = &parts[..parts.len() - behind.len()];
        let (behind, algorithm) = AlgorithmIdentifier::from_der(behind).ok()?;
        // The first byte of a bit string counts its unused bits, and must be 0 for a signature.
        let (signature, _) = split(behind)?;
        let signature = signature.strip_prefix(&[0])?;
        Some(Signed {
            contents,
            algorithm,
            signature,
        })
    }

    fn is_by(&self, who: &X509Certificate<'_>) -> bool {
        signature::is_valid(who, &self.algorithm, self.contents, self.signature)
    }
}

/// A verified certificate revocation list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RevocationList {
    serials: BTreeSet<Vec<u8>>,
    /// `Some(true)` if the list covers only CA certificates, and `Some(false)` if it covers only end-entity
    /// certificates.
    kind: Option<bool>,
    until: i64,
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
        if user_file::utf16_unit(bytes).is_some() {
            return Err("the CRL is UTF-16; save it as UTF-8");
        }
        // DER starts with a sequence of a long length, and is not searched for PEM sections.
        let is_der = matches!(bytes, [SEQUENCE, 0x80..=0x84, ..]);
        let sections = if is_der {
            Vec::new()
        } else {
            pem::sections(bytes).unwrap_or_default()
        };
        let section = sections.iter().find(|section| section.label == "X509 CRL");
        let bytes = section.map_or(bytes, |section| &section.contents);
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
        let until = list.next_update().ok_or("the CRL has no nextUpdate time")?.timestamp();
        if list.last_update().timestamp() > now + CLOCK_SKEW_MAX || until < now - CLOCK_SKEW_MAX {
            return Err("the CRL has expired or is not valid yet");
        }
        let mut kind = None;
        for extension in list.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::IssuingDistributionPoint(point) if is_complete(point, address) => {
                    kind = match (point.only_contains_user_certs, point.only_contains_ca_certs) {
                        (false, false) => None,
                        (_, for_authorities) => Some(for_authorities),
                    };
                }
                _ if extension.critical => {
                    return Err("the CRL is partial, indirect or has an unsupported critical extension");
                }
                _ => {}
            }
        }
        let serials = list
            .iter_revoked_certificates()
            .map(|revoked| revoked.raw_serial().to_vec())
            .collect();
        Ok(RevocationList { serials, kind, until })
    }

    /// Returns whether the list has not expired yet.
    pub fn is_valid(&self, now: i64) -> bool {
        now <= self.until
    }

    /// Returns whether the certificate is revoked, or `None` if the list does not cover this kind of certificate.
    pub fn has(&self, query: &RevocationQuery) -> Option<bool> {
        let is_meant = self
            .kind
            .is_none_or(|for_authorities| for_authorities == query.is_authority);
        is_meant.then(|| self.serials.contains(&query.serial))
    }
}

/// Returns whether a partitioned list is the one for `address`, and covers all revocation reasons.
fn is_complete(point: &IssuingDistributionPoint<'_>, address: &str) -> bool {
    let is_here = point
        .distribution_point
        .as_ref()
        .is_none_or(|name| addresses(name).iter().any(|at| **at == *address));
    is_here && !point.indirect_crl && point.only_some_reasons.is_none() && !point.only_contains_attribute_certs
}

/// Returns the hashes of the issuer's name and key, by which OCSP identifies the issuer.
fn issuer_hashes(issuer: &CertificateDer<'_>) -> Option<[[u8; 20]; 2]> {
    let (_, issuer) = X509Certificate::from_der(issuer).ok()?;
    Some(
        [issuer.subject().as_raw(), &issuer.public_key().subject_public_key.data].map(|part| Sha1::digest(part).into()),
    )
}

/// Encodes the OCSP request for a certificate.
pub fn request(query: &RevocationQuery) -> Vec<u8> {
    let [name, key] = issuer_hashes(&query.issuer).unwrap_or_default();
    let parts = [
        element(OCTETS, &[&name]),
        element(OCTETS, &[&key]),
        element(INTEGER, &[&query.serial]),
    ];
    let id = element(SEQUENCE, &[&BY_SHA1, &parts.concat()]);
    // Wrap the id in Request, requestList, TBSRequest and OCSPRequest.
    (0..4).fold(id, |inner, _| element(SEQUENCE, &[&inner]))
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
pub fn is_revoked(answer: &[u8], query: &RevocationQuery, now: i64) -> Result<bool, &'static str> {
    let answer: OcspResponse = decode(answer)?;
    let body = match (answer.response_status, answer.response_bytes) {
        (OcspResponseStatus::Successful, Some(body)) => body.response,
        _ => return Err("the OCSP responder rejected the request"),
    };
    let basic: BasicOcspResponse = decode(body.as_bytes())?;
    if !is_signed(&basic, body.as_bytes(), &query.issuer, now) {
        return Err("the OCSP response is not signed by the certificate's issuer or an authorized responder");
    }
    let [name, key] = issuer_hashes(&query.issuer).ok_or("the issuer's certificate cannot be parsed")?;
    let is_meant = |one: &&SingleResponse| {
        let id = &one.cert_id;
        id.serial_number.as_bytes() == query.serial
            && id.issuer_name_hash.as_bytes() == name
            && id.issuer_key_hash.as_bytes() == key
    };
    let own = basic
        .tbs_response_data
        .responses
        .iter()
        .find(is_meant)
        .ok_or("the OCSP response is for other certificates")?;
    let seconds = |time: &x509_ocsp::OcspGeneralizedTime| time.0.to_unix_duration().as_secs() as i64;
    // Without nextUpdate, the responder always has current data, so the response must have just been produced.
    let until = seconds(own.next_update.as_ref().unwrap_or(&basic.tbs_response_data.produced_at));
    if seconds(&own.this_update) > now + CLOCK_SKEW_MAX || until < now - CLOCK_SKEW_MAX {
        return Err("the OCSP response has expired or is not valid yet");
    }
    match own.cert_status {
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
    let deputies = basic.certs.iter().flatten().filter_map(|deputy| deputy.to_der().ok());
    signed.is_by(&issuer)
        || deputies.into_iter().any(|deputy| {
            X509Certificate::from_der(&deputy).is_ok_and(|(_, deputy)| {
                let is_told = deputy
                    .extended_key_usage()
                    .is_ok_and(|usage| usage.is_some_and(|usage| usage.value.ocsp_signing));
                let validity = deputy.validity();
                is_told
                    && (validity.not_before.timestamp()..=validity.not_after.timestamp()).contains(&now)
                    && deputy.issuer().as_raw() == issuer.subject().as_raw()
                    && signature::is_signed_by(&deputy, &issuer)
                    && signed.is_by(&deputy)
            })
        })
}

/// Fuzz target: parses arbitrary bytes as a certificate, a CRL and an OCSP response.
pub fn fuzz_revocation(bytes: &[u8]) {
    let anything = CertificateDer::from(bytes.to_vec());
    let _ = queries(std::slice::from_ref(&anything), &[]);
    let lists = Vec::new();
    let responders = Vec::new();
    let query = RevocationQuery {
        serial: Vec::new(),
        is_authority: false,
        issuer: anything.clone(),
        lists,
        responders,
    };
    assert!(
        RevocationList::read(bytes, "", &anything, 0).is_err(),
        "a CRL cannot be its own issuer"
    );
    assert!(
        is_revoked(bytes, &query, 0).is_err(),
        "an OCSP response cannot be its own issuer"
    );
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::pem::PemObject as _;

    use super::*;

    const DAY: i64 = 24 * 60 * 60;
    /// The day on which the test files were made, and a day after the lists and responses expire.
    const THEN: i64 = 1_797_900_000;
    const LATE: i64 = THEN + 36_001 * DAY;
    const PART: &str = "http://lists.example/part";

    macro_rules! file {
        ($name:literal) => {
            &include_bytes!(concat!("testdata/revoked/", $name))[..]
        };
    }

    fn certificate(pem: &[u8]) -> CertificateDer<'static> {
        CertificateDer::from_pem_slice(pem).unwrap()
    }

    fn query(pem: &[u8]) -> RevocationQuery {
        let then = UnixTime::since_unix_epoch(std::time::Duration::from_secs(THEN as u64));
        let found = queries_for(
            &[certificate(pem)],
            &[certificate(file!("ca.pem"))],
            Purpose::Client,
            then,
        );
        let [query] = &found.unwrap()[..] else { panic!() };
        query.clone()
    }

    #[test]
    fn a_chain_yields_its_revocation_sources() {
        let authority = certificate(file!("ca.pem"));
        let own = certificate(file!("carol.crt"));
        let carols = query(file!("carol.crt"));
        assert_eq!(
            carols.lists,
            ["http://lists.example/all".into()],
            "LDAP URLs are skipped"
        );
        assert_eq!(carols.responders, ["http://responder.example/".into()]);
        assert_eq!(request(&carols), file!("carol.request"));
        assert_eq!(
            queries(std::slice::from_ref(&authority), std::slice::from_ref(&authority)),
            Ok(Vec::new())
        );
        assert!(
            queries(&[own], &[certificate(file!("other.pem"))]).is_err(),
            "a different CA with the same name is rejected"
        );
    }

    #[test]
    fn a_crl_must_be_complete_signed_and_current() {
        let [authority, other] = [file!("ca.pem"), file!("other.pem")].map(certificate);
        let has = |list: &[u8], address: &str, issuer, now| {
            let list = RevocationList::read(list, address, issuer, now)?;
            Ok([file!("carol.crt"), file!("dave.crt")].map(|one| list.has(&query(one))))
        };
        let one_of_two = Ok([Some(false), Some(true)]);
        assert_eq!(has(file!("all.crl"), "anywhere", &authority, THEN), one_of_two);
        assert_eq!(has(file!("part.crl"), PART, &authority, THEN), one_of_two);
        assert!(
            has(file!("part.crl"), "http://lists.example/all", &authority, THEN).is_err(),
            "the list is for another distribution point"
        );
        assert!(has(file!("indirect.crl"), "anywhere", &authority, THEN).is_err());
        assert!(
            has(file!("all.crl"), "anywhere", &other, THEN).is_err(),
            "a different CA with the same name is rejected"
        );
        assert_eq!(
            has(file!("all.crl"), "anywhere", &authority, LATE),
            Err("the CRL has expired or is not valid yet")
        );
        assert_eq!(
            has(file!("all.crl"), "anywhere", &authority, THEN - DAY),
            Err("the CRL has expired or is not valid yet"),
            "the list is not valid yet"
        );
        let mut changed = file!("all.crl").to_vec();
        let at = changed.windows(2).position(|serial| serial == [0x7f, 1]).unwrap();
        changed[at] ^= 1;
        assert!(has(&changed, "anywhere", &authority, THEN).is_err());
        let pem = file!("ca.pem");
        assert!(
            has(pem, "anywhere", &authority, THEN).is_err(),
            "a certificate is not a CRL"
        );
        let for_authorities = RevocationQuery {
            is_authority: true,
            ..query(file!("dave.crt"))
        };
        assert_eq!(
            RevocationList::read(file!("part.crl"), PART, &authority, THEN)
                .unwrap()
                .has(&for_authorities),
            None
        );
    }

    #[test]
    fn an_ocsp_response_must_have_an_authorized_signature() {
        let [carol, dave] = [file!("carol.crt"), file!("dave.crt")].map(query);
        assert_eq!(is_revoked(file!("good.ocsp"), &carol, THEN), Ok(false));
        assert_eq!(is_revoked(file!("revoked.ocsp"), &dave, THEN), Ok(true));
        assert_eq!(is_revoked(file!("deputy.ocsp"), &carol, THEN), Ok(false));
        assert!(
            is_revoked(file!("false.ocsp"), &carol, THEN).is_err(),
            "dave is not an authorized responder"
        );
        assert_eq!(
            is_revoked(file!("good.ocsp"), &dave, THEN),
            Err("the OCSP response is for other certificates")
        );
        assert_eq!(
            is_revoked(file!("good.ocsp"), &carol, LATE),
            Err("the OCSP response has expired or is not valid yet")
        );
        // This response has no nextUpdate.
        assert_eq!(is_revoked(file!("now.ocsp"), &carol, 1_797_895_800), Ok(false));
        assert_eq!(
            is_revoked(file!("now.ocsp"), &carol, THEN),
            Err("the OCSP response has expired or is not valid yet")
        );
        let mut changed = file!("good.ocsp").to_vec();
        let at = changed.windows(2).position(|serial| serial == [0x80, 0xaa]).unwrap();
        changed[at + 2] ^= 2;
        assert!(is_revoked(&changed, &carol, THEN).is_err());
    }
}

//! Tests with recorded certificates, lists and OCSP responses. One authority has issued the certificates of carol and
//! dave, and has revoked dave's.

use std::slice;
use std::time::Duration;

use rustls::pki_types::pem::PemObject as _;

use super::*;

const DAY: i64 = 24 * 60 * 60;
/// The day on which the test files were made.
const CREATED_AT: i64 = 1_797_900_000;
/// A day after the lists and responses expire.
const AFTER_EXPIRY: i64 = CREATED_AT + 36_001 * DAY;
/// When `now.ocsp`, which has no `nextUpdate`, was produced.
const PRODUCED_AT: i64 = 1_797_895_800;
/// The distribution point that `part.crl` names.
const PARTIAL_LIST_URL: &str = "http://lists.example/part";

macro_rules! file {
    ($name:literal) => {
        &include_bytes!(concat!("../testdata/revoked/", $name))[..]
    };
}

fn certificate(pem: &[u8]) -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(pem).unwrap()
}

fn query(pem: &[u8]) -> RevocationQuery {
    let now = UnixTime::since_unix_epoch(Duration::from_secs(CREATED_AT as u64));
    let trusted = [certificate(file!("ca.pem"))];
    let queries = queries_for(&[certificate(pem)], &trusted, Purpose::Client, now).unwrap();
    let [query] = &queries[..] else { panic!("{queries:?}") };
    query.clone()
}

#[test]
fn a_chain_yields_its_revocation_sources() {
    let carol = query(file!("carol.crt"));
    assert_eq!(
        carol.lists,
        ["http://lists.example/all".into()],
        "LDAP URLs are skipped"
    );
    assert_eq!(carol.responders, ["http://responder.example/".into()]);
    assert_eq!(request(&carol), file!("carol.request"));
}

#[test]
fn an_entry_of_the_trust_store_is_not_checked() {
    let authority = certificate(file!("ca.pem"));
    let trusted = slice::from_ref(&authority);
    assert_eq!(queries(trusted, trusted), Ok(Vec::new()));
}

#[test]
fn a_chain_of_another_authority_yields_no_queries() {
    let by_same_name_ca = queries(&[certificate(file!("carol.crt"))], &[certificate(file!("other.pem"))]);
    assert!(
        by_same_name_ca.is_err(),
        "a different CA with the same name is rejected"
    );
}

#[test]
fn a_crl_must_be_complete_signed_and_current() {
    let authority = certificate(file!("ca.pem"));
    let read = |list: &[u8], address: &str, now| RevocationList::read(list, address, &authority, now);
    let carol = query(file!("carol.crt"));
    let dave = query(file!("dave.crt"));

    let whole = read(file!("all.crl"), "anywhere", CREATED_AT).unwrap();
    let part = read(file!("part.crl"), PARTIAL_LIST_URL, CREATED_AT).unwrap();
    for list in [&whole, &part] {
        assert_eq!(list.has(&carol), Some(false));
        assert_eq!(list.has(&dave), Some(true));
    }
    let of_authority = RevocationQuery {
        is_authority: true,
        ..dave
    };
    assert_eq!(part.has(&of_authority), None);

    let misplaced = read(file!("part.crl"), "http://lists.example/all", CREATED_AT);
    assert!(misplaced.is_err(), "the list is for another distribution point");
    assert!(read(file!("indirect.crl"), "anywhere", CREATED_AT).is_err());
    assert!(
        read(file!("ca.pem"), "anywhere", CREATED_AT).is_err(),
        "a certificate is not a CRL"
    );

    let same_name_ca = certificate(file!("other.pem"));
    let by_same_name_ca = RevocationList::read(file!("all.crl"), "anywhere", &same_name_ca, CREATED_AT);
    assert!(
        by_same_name_ca.is_err(),
        "a different CA with the same name is rejected"
    );

    let outdated = Err("the CRL has expired or is not valid yet");
    assert_eq!(read(file!("all.crl"), "anywhere", AFTER_EXPIRY), outdated);
    assert_eq!(read(file!("all.crl"), "anywhere", CREATED_AT - DAY), outdated);

    let mut tampered = file!("all.crl").to_vec();
    let serial_at = tampered.windows(2).position(|serial| serial == [0x7f, 1]).unwrap();
    tampered[serial_at] ^= 1;
    assert!(read(&tampered, "anywhere", CREATED_AT).is_err());
}

#[test]
fn an_ocsp_response_must_have_an_authorized_signature() {
    let carol = query(file!("carol.crt"));
    let dave = query(file!("dave.crt"));
    assert_eq!(is_revoked(file!("good.ocsp"), &carol, CREATED_AT), Ok(false));
    assert_eq!(is_revoked(file!("revoked.ocsp"), &dave, CREATED_AT), Ok(true));
    assert_eq!(is_revoked(file!("deputy.ocsp"), &carol, CREATED_AT), Ok(false));

    let by_dave = is_revoked(file!("false.ocsp"), &carol, CREATED_AT);
    assert!(by_dave.is_err(), "dave is not an authorized responder");
}

#[test]
fn an_ocsp_response_must_be_for_the_certificate_and_current() {
    let carol = query(file!("carol.crt"));
    let dave = query(file!("dave.crt"));

    let for_carol = is_revoked(file!("good.ocsp"), &dave, CREATED_AT);
    assert_eq!(for_carol, Err("the OCSP response is for other certificates"));

    let outdated = Err("the OCSP response has expired or is not valid yet");
    assert_eq!(is_revoked(file!("good.ocsp"), &carol, AFTER_EXPIRY), outdated);
    assert_eq!(is_revoked(file!("now.ocsp"), &carol, PRODUCED_AT), Ok(false));
    assert_eq!(is_revoked(file!("now.ocsp"), &carol, CREATED_AT), outdated);
}

#[test]
fn a_tampered_ocsp_response_is_rejected() {
    let carol = query(file!("carol.crt"));
    let mut tampered = file!("good.ocsp").to_vec();
    let serial_at = tampered.windows(2).position(|serial| serial == [0x80, 0xaa]).unwrap();
    tampered[serial_at + 2] ^= 2;
    assert!(is_revoked(&tampered, &carol, CREATED_AT).is_err());
}

//! Verifies the signatures on certificates, revocation lists and OCSP responses.
//!
//! Signatures in the handshake are verified with the algorithms of rustls.

use aws_lc_rs::signature::{self as lc, UnparsedPublicKey, VerificationAlgorithm};
use x509_parser::prelude::X509Certificate;
use x509_parser::signature_algorithm::RsaSsaPssParams;
use x509_parser::x509::AlgorithmIdentifier;

const RSA: &str = "1.2.840.113549.1.1.1";
const RSA_PSS: &str = "1.2.840.113549.1.1.10";
const RSA_SHA1: &str = "1.2.840.113549.1.1.5";
const RSA_SHA1_OIW: &str = "1.3.14.3.2.29";
const RSA_SHA256: &str = "1.2.840.113549.1.1.11";
const RSA_SHA384: &str = "1.2.840.113549.1.1.12";
const RSA_SHA512: &str = "1.2.840.113549.1.1.13";
const SHA256: &str = "2.16.840.1.101.3.4.2.1";
const SHA384: &str = "2.16.840.1.101.3.4.2.2";
const SHA512: &str = "2.16.840.1.101.3.4.2.3";
const EC: &str = "1.2.840.10045.2.1";
const P256: &str = "1.2.840.10045.3.1.7";
const P384: &str = "1.3.132.0.34";
const P521: &str = "1.3.132.0.35";
const ECDSA_SHA256: &str = "1.2.840.10045.4.3.2";
const ECDSA_SHA384: &str = "1.2.840.10045.4.3.3";
const ECDSA_SHA512: &str = "1.2.840.10045.4.3.4";
const ED25519: &str = "1.3.101.112";

type Algorithm = &'static dyn VerificationAlgorithm;

/// Whether the key of `signer` made `signature` over `message`. False if the algorithm is not supported.
pub(super) fn is_valid(
    signer: &X509Certificate<'_>,
    algorithm: &AlgorithmIdentifier<'_>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = signer.public_key();
    let Some(algorithm) = choose(&key.algorithm, algorithm) else {
        return false;
    };
    let key = UnparsedPublicKey::new(algorithm, &key.subject_public_key.data);
    key.verify(message, signature).is_ok()
}

/// Whether `certificate` carries the signature of `issuer`. Names are not compared.
pub(super) fn is_signed_by(certificate: &X509Certificate<'_>, issuer: &X509Certificate<'_>) -> bool {
    let signed = &certificate.tbs_certificate;
    let algorithm = &certificate.signature_algorithm;
    signed.signature.algorithm == algorithm.algorithm
        && is_valid(issuer, algorithm, signed.as_ref(), &certificate.signature_value.data)
}

/// Returns the algorithm that verifies this type of signature with this type of key, if it is supported.
fn choose(key: &AlgorithmIdentifier<'_>, signature: &AlgorithmIdentifier<'_>) -> Option<Algorithm> {
    let key_type = key.algorithm.to_id_string();
    let signature_type = signature.algorithm.to_id_string();
    match (&*key_type, &*signature_type) {
        (RSA, RSA_SHA1 | RSA_SHA1_OIW) => Some(&lc::RSA_PKCS1_1024_8192_SHA1_FOR_LEGACY_USE_ONLY),
        (RSA, RSA_SHA256) => Some(&lc::RSA_PKCS1_2048_8192_SHA256),
        (RSA, RSA_SHA384) => Some(&lc::RSA_PKCS1_2048_8192_SHA384),
        (RSA, RSA_SHA512) => Some(&lc::RSA_PKCS1_2048_8192_SHA512),
        (RSA | RSA_PSS, RSA_PSS) => {
            let parameters = RsaSsaPssParams::try_from(signature.parameters.as_ref()?).ok()?;
            pss(&parameters)
        }
        (EC, _) => {
            let curve = key.parameters.as_ref()?.as_oid().ok()?;
            ecdsa(&curve.to_id_string(), &signature_type)
        }
        (ED25519, ED25519) => Some(&lc::ED25519),
        _ => None,
    }
}

/// Returns the algorithm for an RSA-PSS signature. Its salt must be as long as the hash.
fn pss(parameters: &RsaSsaPssParams<'_>) -> Option<Algorithm> {
    Some(match &*parameters.hash_algorithm_oid().to_id_string() {
        SHA256 => &lc::RSA_PSS_2048_8192_SHA256,
        SHA384 => &lc::RSA_PSS_2048_8192_SHA384,
        SHA512 => &lc::RSA_PSS_2048_8192_SHA512,
        _ => return None,
    })
}

fn ecdsa(curve: &str, signature: &str) -> Option<Algorithm> {
    Some(match (curve, signature) {
        (P256, ECDSA_SHA256) => &lc::ECDSA_P256_SHA256_ASN1,
        (P256, ECDSA_SHA384) => &lc::ECDSA_P256_SHA384_ASN1,
        (P256, ECDSA_SHA512) => &lc::ECDSA_P256_SHA512_ASN1,
        (P384, ECDSA_SHA256) => &lc::ECDSA_P384_SHA256_ASN1,
        (P384, ECDSA_SHA384) => &lc::ECDSA_P384_SHA384_ASN1,
        (P384, ECDSA_SHA512) => &lc::ECDSA_P384_SHA512_ASN1,
        (P521, ECDSA_SHA256) => &lc::ECDSA_P521_SHA256_ASN1,
        (P521, ECDSA_SHA384) => &lc::ECDSA_P521_SHA384_ASN1,
        (P521, ECDSA_SHA512) => &lc::ECDSA_P521_SHA512_ASN1,
        _ => return None,
    })
}

//! Reads key stores and trust stores: PEM, PKCS #12 and JKS.
//!
//! The content decides the format. Unlike in ZooKeeper, the file name does not matter.

use std::collections::BTreeSet;

use p12_keystore::error::Error;
use p12_keystore::{CertificateBag, Pkcs12Archive, PrivateKeyBag};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer, PrivateSec1KeyDer};

use crate::der::{self, INTEGER, OCTETS, SEQUENCE};
use crate::jks;
use crate::pem::{self, Section};

/// The maximum size of a store file in bytes, enough for a thousand certificates.
pub const FILE_LEN_MAX: u64 = 4 << 20;
/// The first bytes of a JCEKS file.
const JCEKS_MAGIC: [u8; 4] = [0xce; 4];

/// The contents of a store file, in file order.
#[derive(Debug, Default)]
pub struct Store {
    /// Private keys.
    pub keys: Vec<PrivateKeyDer<'static>>,
    /// Certificates that belong to keys, or that are not marked as trusted.
    pub certificates: Vec<CertificateDer<'static>>,
    /// Certificates that are marked as trusted. In a PEM file, all certificates are.
    pub trusted: Vec<CertificateDer<'static>>,
    /// The positions in `certificates` of each key's own certificate.
    end_entities: BTreeSet<usize>,
}

impl Store {
    /// Returns the certificates that are trusted if this is a trust store.
    ///
    /// As in ZooKeeper, these are the certificates that are marked as trusted. ZooKeeper cannot use a store without
    /// such marks, but we can:
    ///
    /// - If the store has keys, each key's own certificate is trusted, but not its issuers.
    /// - If it has no keys, all certificates are trusted, because `openssl pkcs12 -nokeys` marks none.
    pub fn into_trusted(self) -> Vec<CertificateDer<'static>> {
        if !self.trusted.is_empty() {
            self.trusted
        } else if self.keys.is_empty() {
            self.certificates
        } else {
            self.end_entities
                .iter()
                .filter_map(|index| self.certificates.get(*index).cloned())
                .collect()
        }
    }
}

/// Why a store cannot be opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The password is wrong.
    #[error("the password is wrong, or a key has a different password than its store")]
    Password,
    /// The file has an encrypted key, but no password was given.
    #[error("has an encrypted key, but no password was given")]
    NoPassword,
    /// The file is not PEM, PKCS #12 or JKS.
    #[error("is not a key store; supported formats: PEM, PKCS12, JKS")]
    Unknown,
    /// The file is corrupt.
    #[error("cannot be read: {0}")]
    Damaged(String),
    /// The file is JCEKS or BCFKS, which are not supported.
    #[error(
        "has the unsupported type {0}; convert it with `keytool -importkeystore -srcstoretype {0} -deststoretype \
         PKCS12`"
    )]
    Foreign(&'static str),
}

/// Parses the contents of a store file.
///
/// # Errors
/// If the file is not a supported store, or the password is wrong.
pub fn open(file: &[u8], password: &str) -> Result<Store, StoreError> {
    match file {
        _ if file.starts_with(&jks::MAGIC) => from_jks(file, password),
        _ if file.starts_with(&JCEKS_MAGIC) => Err(StoreError::Foreign("JCEKS")),
        // A DER sequence with a long length. Text can start with "0" (0x30) too.
        [0x30, 0x80..=0x84, ..] => from_pkcs12(file, password),
        _ => from_pem(file, password),
    }
}

fn from_jks(file: &[u8], password: &str) -> Result<Store, StoreError> {
    let contents = jks::read(file, password).map_err(|error| match error {
        jks::JksError::Password => StoreError::Password,
        jks::JksError::Damaged => StoreError::Damaged("it is truncated or corrupt".into()),
    })?;
    let mut store = Store {
        trusted: contents.trusted.into_iter().map(CertificateDer::from).collect(),
        ..Store::default()
    };
    for jks::KeyEntry { key, chain } in contents.keys {
        store.keys.push(PrivatePkcs8KeyDer::from(key).into());
        if !chain.is_empty() {
            store.end_entities.insert(store.certificates.len());
        }
        store.certificates.extend(chain.into_iter().map(CertificateDer::from));
    }
    Ok(store)
}

fn from_pkcs12(file: &[u8], password: &str) -> Result<Store, StoreError> {
    let archive = Pkcs12Archive::from_pkcs12(file, password).map_err(|error| match error {
        // Decrypting with a wrong password gives one of these errors.
        Error::MacError(_) | Error::UnpadError | Error::Pkcs5Error(_) => StoreError::Password,
        error => StoreError::Damaged(error.to_string()),
    })?;

    let (trusted, others): (Vec<_>, Vec<_>) = archive.certs.into_iter().partition(|bag| bag.trusted);
    let key = |bag: &PrivateKeyBag| PrivatePkcs8KeyDer::from(bag.key.as_der().to_vec()).into();
    let certificate = |bag: CertificateBag| CertificateDer::from(bag.cert.as_der().to_vec());
    let end_entities = archive.keys.iter().filter_map(|key| end_entity_index(key, &others));
    Ok(Store {
        end_entities: end_entities.collect(),
        keys: archive.keys.iter().map(key).collect(),
        certificates: others.into_iter().map(certificate).collect(),
        trusted: trusted.into_iter().map(certificate).collect(),
    })
}

/// Returns the position of a key's certificate in `certificates`: the one with the key's id, or else the one with the
/// key's alias. If neither exists and the key has no id, the first certificate is used.
fn end_entity_index(key: &PrivateKeyBag, certificates: &[CertificateBag]) -> Option<usize> {
    let id = key.local_key_id.as_ref().map(|id| &id.0);
    let has_id = |bag: &CertificateBag| id.is_some() && bag.local_key_id.as_ref() == id;
    let has_alias = |bag: &CertificateBag| key.friendly_name.is_some() && bag.friendly_name == key.friendly_name;
    if let Some(index) = certificates.iter().position(has_id) {
        Some(index)
    } else if let Some(index) = certificates.iter().position(has_alias) {
        Some(index)
    } else if id.is_none() {
        Some(0)
    } else {
        None
    }
}

fn from_pem(file: &[u8], password: &str) -> Result<Store, StoreError> {
    let mut store = Store::default();
    let sections = pem::sections(file).map_err(|error| StoreError::Damaged(error.to_string()))?;
    if sections.is_empty() {
        return Err(StoreError::Unknown);
    }
    for Section { label, contents } in sections {
        match &*label {
            "CERTIFICATE" | "X509 CERTIFICATE" => store.trusted.push(contents.into()),
            "TRUSTED CERTIFICATE" => {
                if let Some(certificate) = without_trust_settings(&contents) {
                    store.trusted.push(certificate);
                }
            }
            "PRIVATE KEY" => store.keys.push(PrivatePkcs8KeyDer::from(contents).into()),
            "RSA PRIVATE KEY" => store.keys.push(PrivatePkcs1KeyDer::from(contents).into()),
            "EC PRIVATE KEY" => store.keys.push(PrivateSec1KeyDer::from(contents).into()),
            "ENCRYPTED PRIVATE KEY" if password.is_empty() => return Err(StoreError::NoPassword),
            "ENCRYPTED PRIVATE KEY" => {
                let decrypted = from_pkcs12(&as_pkcs12(&contents), password)?;
                store.keys.extend(decrypted.keys);
            }
            _ => {}
        }
    }
    Ok(store)
}

/// Removes the settings that `openssl x509 -trustout` appends to a certificate. Returns `None` if they reject it for
/// any purpose.
fn without_trust_settings(contents: &[u8]) -> Option<CertificateDer<'static>> {
    const REJECTED_PURPOSES: u8 = 0xa0;
    let (_, settings) = der::split(contents)?;
    let mut fields = der::split(settings).map_or(&[][..], |(fields, _)| fields);
    while let [tag, ..] = fields {
        if *tag == REJECTED_PURPOSES {
            return None;
        }
        (_, fields) = der::split(fields)?;
    }
    Some(contents[..contents.len() - settings.len()].to_vec().into())
}

/// Wraps an encrypted key in a minimal PKCS #12 file, because the PKCS #12 reader supports every key encryption scheme.
fn as_pkcs12(encrypted_key: &[u8]) -> Vec<u8> {
    // The encoded object identifiers `data` and `pkcs8ShroudedKeyBag`.
    const DATA: [u8; 11] = [6, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 7, 1];
    const KEY_BAG: [u8; 13] = [6, 11, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 12, 10, 1, 2];
    const EXPLICIT_0: u8 = 0xa0;
    const VERSION: [u8; 3] = [INTEGER, 1, 3];

    let typed = |oid: &[u8], contents: &[u8]| der::element(SEQUENCE, &[oid, &der::element(EXPLICIT_0, &[contents])]);
    let data = |contents: &[u8]| typed(&DATA, &der::element(OCTETS, &[contents]));

    let bag = typed(&KEY_BAG, encrypted_key);
    let bags = der::element(SEQUENCE, &[&bag]);
    let safe = der::element(SEQUENCE, &[&data(&bags)]);
    der::element(SEQUENCE, &[&VERSION, &data(&safe)])
}

/// Fuzz target: opens arbitrary bytes as a store.
pub fn fuzz_key_store(bytes: &[u8]) {
    if let Ok(store) = open(bytes, "x") {
        let certificates = store.certificates.iter().chain(&store.trusted);
        let len: usize = certificates.map(|certificate| certificate.len()).sum();
        assert!(len <= bytes.len(), "the result is not larger than the input");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::{SettingsError, identities};

    const PASSWORD: &str = "storesecret";

    macro_rules! file {
        ($name:literal) => {
            ($name, &include_bytes!(concat!("testdata/", $name))[..])
        };
    }

    /// The files hold the same key and certificate, written by OpenSSL and keytool.
    #[test]
    fn a_key_is_the_same_in_every_store() {
        let (_, plain) = file!("key.pem");
        let expected = identities(open(plain, "").unwrap()).unwrap();
        assert_eq!(expected[0].chain.len(), 1);
        for (name, file) in [
            file!("sec1.pem"),
            file!("pbes1.pem"),
            file!("pbes2.pem"),
            file!("old.p12"),
            file!("new.p12"),
            file!("both.jks"),
        ] {
            let found = identities(open(file, PASSWORD).unwrap()).unwrap();
            assert_eq!(found[0].chain, expected[0].chain, "{name}");
            let is_encrypted = name != "sec1.pem";
            if is_encrypted {
                assert_eq!(open(file, "another").err(), Some(StoreError::Password), "{name}");
                assert!(open(file, "").is_err(), "{name}");
            }
        }
    }

    #[test]
    fn trusted_certificates_are_distinguished_from_unmarked_ones() {
        let (_, authority) = file!("ca.pem");
        let expected = open(authority, "").unwrap().trusted;
        for (name, file) in [file!("both.jks"), file!("marked.p12")] {
            assert_eq!(open(file, PASSWORD).unwrap().trusted, expected, "{name}");
        }

        let (_, unmarked) = file!("unmarked.p12");
        let store = open(unmarked, PASSWORD).unwrap();
        assert!(store.trusted.is_empty());
        assert_eq!(store.certificates, expected);

        assert_eq!(identities(open(authority, "").unwrap()), Err(SettingsError::NoKey));
    }

    #[test]
    fn invalid_and_unsupported_stores_are_rejected() {
        assert_eq!(open(b"hello", "").err(), Some(StoreError::Unknown));
        assert_eq!(open(b"", "").err(), Some(StoreError::Unknown));
        assert_eq!(open(&[0xce; 100], "").err(), Some(StoreError::Foreign("JCEKS")));

        let (_, whole) = file!("both.jks");
        for len in [4, 100, whole.len() - 1] {
            assert!(open(&whole[..len], PASSWORD).is_err());
        }

        let (_, pkcs12) = file!("new.p12");
        assert!(open(&pkcs12[..pkcs12.len() / 2], PASSWORD).is_err());
    }
}

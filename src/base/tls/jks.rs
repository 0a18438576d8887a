//! Reads JKS, the key store format that Java used before PKCS #12.
//!
//! ```text
//! file         feedfeed, version u32 (1, 2), count u32, entries, SHA-1(password, "Mighty Aphrodite", all before)
//! entry        kind u32 (1 key, 2 certificate), alias, ms i64, then a certificate, or a key and a counted chain
//! chain        count u32, certificates
//! certificate  type (from version 2 on), length u32, DER
//! text         length u16, UTF-8
//! key          length u32, EncryptedPrivateKeyInfo: salt (20), key xor stream, SHA-1(password, key)
//! ```
//!
//! The key stream is SHA-1(password, salt), then SHA-1(password, previous block), and so on. Passwords are encoded as
//! UTF-16.

use sha1::{Digest, Sha1};

use crate::der;

/// The first bytes of a JKS file.
pub const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];

const HASH_LEN: usize = 20;
/// The text that the checksum covers between the password and the file.
const CHECKSUM_SALT: &[u8] = b"Mighty Aphrodite";
/// The kinds of entries.
const KEY_ENTRY: u32 = 1;
const CERTIFICATE_ENTRY: u32 = 2;

/// The entries of a store, in file order.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// The private keys.
    pub keys: Vec<KeyEntry>,
    /// Trusted certificates.
    pub trusted: Vec<Vec<u8>>,
}

/// A private key with its certificates.
#[derive(Debug, PartialEq, Eq)]
pub struct KeyEntry {
    /// The decrypted key, as PKCS #8.
    pub key: Vec<u8>,
    /// The key's own certificate, followed by those of its issuers.
    pub chain: Vec<Vec<u8>>,
}

/// Why a store cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JksError {
    /// The checksum does not match the password.
    Password,
    /// The file is truncated or corrupt.
    Damaged,
}

/// Reads the big-endian fields of a store.
struct Reader<'f> {
    unread: &'f [u8],
}

impl<'f> Reader<'f> {
    fn take(&mut self, len: usize) -> Result<&'f [u8], JksError> {
        let (taken, rest) = self.unread.split_at_checked(len).ok_or(JksError::Damaged)?;
        self.unread = rest;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], JksError> {
        let (taken, rest) = self.unread.split_first_chunk().ok_or(JksError::Damaged)?;
        self.unread = rest;
        Ok(*taken)
    }

    fn u32(&mut self) -> Result<u32, JksError> {
        self.array().map(u32::from_be_bytes)
    }

    fn text(&mut self) -> Result<&'f [u8], JksError> {
        let len = u16::from_be_bytes(self.array()?);
        self.take(usize::from(len))
    }

    fn bytes(&mut self) -> Result<&'f [u8], JksError> {
        let len = self.u32()?;
        self.take(len as usize)
    }

    fn certificate(&mut self, version: u32) -> Result<Vec<u8>, JksError> {
        if version > 1 {
            let _certificate_type = self.text()?;
        }
        Ok(self.bytes()?.to_vec())
    }
}

fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn hash(password: &[u8], parts: &[&[u8]]) -> [u8; HASH_LEN] {
    let mut hash = Sha1::new_with_prefix(password);
    for part in parts {
        hash.update(part);
    }
    hash.finalize().into()
}

/// Reads a store. Its keys must have the same password as the store, as ZooKeeper requires.
///
/// # Errors
/// If the password is wrong, or the file is not a JKS store.
pub fn read(file: &[u8], password: &str) -> Result<Contents, JksError> {
    let password = utf16(password);
    let (body, checksum) = file.split_last_chunk::<HASH_LEN>().ok_or(JksError::Damaged)?;
    let mut reader = Reader { unread: body };
    if reader.array()? != MAGIC {
        return Err(JksError::Damaged);
    }
    if hash(&password, &[CHECKSUM_SALT, body]) != *checksum {
        return Err(JksError::Password);
    }

    let version = reader.u32()?;
    let count = reader.u32()?;
    let mut contents = Contents::default();
    for _ in 0..count {
        let kind = reader.u32()?;
        let _alias = reader.text()?;
        let _created_ms = reader.take(size_of::<i64>())?;
        match kind {
            KEY_ENTRY => {
                let key = decrypt(reader.bytes()?, &password)?;
                let chain_len = reader.u32()?;
                let chain: Result<_, JksError> = (0..chain_len).map(|_| reader.certificate(version)).collect();
                contents.keys.push(KeyEntry { key, chain: chain? });
            }
            CERTIFICATE_ENTRY => contents.trusted.push(reader.certificate(version)?),
            _ => return Err(JksError::Damaged),
        }
    }
    Ok(contents)
}

/// Decrypts the key in an EncryptedPrivateKeyInfo, which holds an algorithm followed by an octet string.
fn decrypt(info: &[u8], password: &[u8]) -> Result<Vec<u8>, JksError> {
    let (fields, _) = der::split(info).ok_or(JksError::Damaged)?;
    let (_algorithm, rest) = der::split(fields).ok_or(JksError::Damaged)?;
    let (encrypted, _) = der::split(rest).ok_or(JksError::Damaged)?;
    let (salt, rest) = encrypted.split_at_checked(HASH_LEN).ok_or(JksError::Damaged)?;
    let (body, check) = rest.split_last_chunk::<HASH_LEN>().ok_or(JksError::Damaged)?;

    let mut key = body.to_vec();
    let mut stream = hash(password, &[salt]);
    for block in key.chunks_mut(HASH_LEN) {
        for (byte, mask) in block.iter_mut().zip(stream) {
            *byte ^= mask;
        }
        stream = hash(password, &[&stream]);
    }

    // A mismatch means that the key has a different password than the store.
    if hash(password, &[&key]) == *check {
        Ok(key)
    } else {
        Err(JksError::Password)
    }
}

/// Fuzz target: reads arbitrary bytes as a store. It appends a valid checksum, so that the entries are parsed too.
pub fn fuzz_jks(bytes: &[u8]) {
    // Only a panic is a failure.
    let _ = read(bytes, "x");

    let mut file = [&MAGIC, bytes].concat();
    let checksum = hash(&utf16("x"), &[CHECKSUM_SALT, &file]);
    file.extend(checksum);
    if let Ok(contents) = read(&file, "x") {
        let len = |certificates: &[Vec<u8>]| certificates.iter().map(Vec::len).sum::<usize>();
        let of_keys: usize = contents
            .keys
            .iter()
            .map(|entry| entry.key.len() + len(&entry.chain))
            .sum();
        assert!(
            of_keys + len(&contents.trusted) <= bytes.len(),
            "the result is not larger than the input"
        );
    }
}

//! TLS cipher suites that do not encrypt, so that a fuzzer can forge the records that a peer with the keys could send.
//!
//! A protected record is the plain one with [`TAG`] appended. Key exchange, signatures and the transcript hash are
//! real.

use std::sync::LazyLock;

use rustls::crypto::CipherSuiteCommon;
use rustls::crypto::aws_lc_rs::cipher_suite::{TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, TLS13_AES_128_GCM_SHA256};
use rustls::crypto::cipher::{
    AeadKey, InboundOpaqueMessage, InboundPlainMessage, Iv, KeyBlockShape, MessageDecrypter, MessageEncrypter,
    OutboundOpaqueMessage, OutboundPlainMessage, PrefixedPayload, Tls12AeadAlgorithm, Tls13AeadAlgorithm,
    UnsupportedOperationError,
};
use rustls::{
    ConnectionTrafficSecrets, Error, ProtocolVersion, SupportedCipherSuite, Tls12CipherSuite, Tls13CipherSuite,
};

/// A substitute for the authentication tag.
pub(crate) const TAG: u8 = 0xa5;

const KEY_LEN: usize = 16;

/// For TLS 1.2, with ECDSA certificates.
pub(crate) static TLS12: LazyLock<Tls12CipherSuite> = LazyLock::new(|| {
    let SupportedCipherSuite::Tls12(real) = TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256 else {
        unreachable!("it is a TLS 1.2 suite")
    };
    Tls12CipherSuite {
        common: CipherSuiteCommon { ..real.common },
        aead_alg: &Null {
            version: ProtocolVersion::TLSv1_2,
        },
        ..*real
    }
});

/// For TLS 1.3.
pub(crate) static TLS13: LazyLock<Tls13CipherSuite> = LazyLock::new(|| {
    let real = TLS13_AES_128_GCM_SHA256.tls13().expect("it is a TLS 1.3 suite");
    Tls13CipherSuite {
        common: CipherSuiteCommon { ..real.common },
        aead_alg: &Null {
            version: ProtocolVersion::TLSv1_3,
        },
        ..*real
    }
});

/// The cipher that only appends and removes [`TAG`].
#[derive(Clone, Copy)]
struct Null {
    version: ProtocolVersion,
}

type Extracted = Result<ConnectionTrafficSecrets, UnsupportedOperationError>;

impl MessageEncrypter for Null {
    fn encrypt(&mut self, message: OutboundPlainMessage<'_>, _: u64) -> Result<OutboundOpaqueMessage, Error> {
        let mut payload = PrefixedPayload::with_capacity(self.encrypted_payload_len(message.payload.len()));
        payload.extend_from_chunks(&message.payload);
        payload.extend_from_slice(&[TAG]);
        Ok(OutboundOpaqueMessage::new(
            message.typ,
            ProtocolVersion::TLSv1_2,
            payload,
        ))
    }

    fn encrypted_payload_len(&self, plain_len: usize) -> usize {
        plain_len + 1
    }
}

impl MessageDecrypter for Null {
    fn decrypt<'a>(&mut self, mut message: InboundOpaqueMessage<'a>, _: u64) -> Result<InboundPlainMessage<'a>, Error> {
        let plain_len = message.payload.strip_suffix(&[TAG]).ok_or(Error::DecryptError)?.len();
        message.payload.truncate(plain_len);
        // rustls parses handshake messages by this version.
        message.version = self.version;
        Ok(message.into_plain_message())
    }
}

impl Tls12AeadAlgorithm for Null {
    fn encrypter(&self, _: AeadKey, _: &[u8], _: &[u8]) -> Box<dyn MessageEncrypter> {
        Box::new(*self)
    }

    fn decrypter(&self, _: AeadKey, _: &[u8]) -> Box<dyn MessageDecrypter> {
        Box::new(*self)
    }

    fn key_block_shape(&self) -> KeyBlockShape {
        KeyBlockShape {
            enc_key_len: KEY_LEN,
            fixed_iv_len: 0,
            explicit_nonce_len: 0,
        }
    }

    fn extract_keys(&self, _: AeadKey, _: &[u8], _: &[u8]) -> Extracted {
        Err(UnsupportedOperationError)
    }
}

impl Tls13AeadAlgorithm for Null {
    fn encrypter(&self, _: AeadKey, _: Iv) -> Box<dyn MessageEncrypter> {
        Box::new(*self)
    }

    fn decrypter(&self, _: AeadKey, _: Iv) -> Box<dyn MessageDecrypter> {
        Box::new(*self)
    }

    fn key_len(&self) -> usize {
        KEY_LEN
    }

    fn extract_keys(&self, _: AeadKey, _: Iv) -> Extracted {
        Err(UnsupportedOperationError)
    }
}

//! Resumes a client's TLS session only while the chain that it presented is still valid.
//!
//! A resumed handshake has no certificate. rustls takes the chain from the saved session without verifying it, and
//! issues a new ticket, so a client could keep an expired identity forever. [`VerifiedSessions`] hides such a session
//! from rustls. The client then gets a full handshake, in which it can present a renewed certificate.
//!
//! rustls has no accessor for the chain, so it is read from the encoded session. If a new version of rustls changes
//! that encoding, no session is resumed, and the tests fail.
//!
//! Revocation is not checked here. The server checks it after every handshake, including a resumed one.

use std::sync::Arc;

use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ProducesTickets, StoresServerSessions};

/// A source of saved sessions that returns only those whose chain `verifier` accepts now.
#[derive(Debug)]
struct VerifiedSessions<S: ?Sized> {
    sessions: Arc<S>,
    verifier: Arc<dyn ClientCertVerifier>,
}

/// Makes `config` verify the client's chain before it resumes a session, by ticket or by session id.
pub(super) fn verify_clients(config: &mut ServerConfig, verifier: Arc<dyn ClientCertVerifier>) {
    config.ticketer = Arc::new(VerifiedSessions {
        sessions: Arc::clone(&config.ticketer),
        verifier: Arc::clone(&verifier),
    });
    config.session_storage = Arc::new(VerifiedSessions {
        sessions: Arc::clone(&config.session_storage),
        verifier,
    });
}

/// Returns the client's chain in an encoded session, which is empty if the client presented none. Returns `None` if the
/// encoding is not the expected one.
pub(super) fn client_chain(mut session: &[u8]) -> Option<Vec<CertificateDer<'_>>> {
    // The sizes of the length prefixes.
    const U8: usize = 1;
    const U16: usize = 2;
    const U24: usize = 3;

    let rest = &mut session;
    let _server_name = optional_field(rest, U8)?;
    let _version_and_cipher = rest.split_off(..2 * size_of::<u16>())?;
    let _secret = field(rest, U8)?;
    let _has_extended_secret = rest.split_off_first()?;
    let mut certificates = optional_field(rest, U24)?;
    let _protocol = optional_field(rest, U8)?;
    let _application_data = field(rest, U16)?;
    let _time_and_age_offset = rest.split_off(..size_of::<u64>() + size_of::<u32>())?;

    let mut chain = Vec::new();
    while !certificates.is_empty() {
        chain.push(field(&mut certificates, U24)?.into());
    }
    rest.is_empty().then_some(chain)
}

/// Takes a field that starts with its length, which has `prefix_len` bytes.
fn field<'s>(rest: &mut &'s [u8], prefix_len: usize) -> Option<&'s [u8]> {
    let prefix = rest.split_off(..prefix_len)?;
    let len = prefix.iter().fold(0, |len, byte| (len << 8) | usize::from(*byte));
    rest.split_off(..len)
}

/// Takes a flag and, if it is set, a field. A missing field is returned as an empty one.
fn optional_field<'s>(rest: &mut &'s [u8], prefix_len: usize) -> Option<&'s [u8]> {
    match rest.split_off_first()? {
        0 => Some(&[]),
        1 => field(rest, prefix_len),
        _ => None,
    }
}

impl<S: ?Sized> VerifiedSessions<S> {
    fn is_valid(&self, session: &[u8]) -> bool {
        let Some(chain) = client_chain(session) else {
            return false;
        };
        match chain.split_first() {
            Some((end_entity, intermediates)) => self
                .verifier
                .verify_client_cert(end_entity, intermediates, UnixTime::now())
                .is_ok(),
            None => !self.verifier.client_auth_mandatory(),
        }
    }
}

impl ProducesTickets for VerifiedSessions<dyn ProducesTickets> {
    fn enabled(&self) -> bool {
        self.sessions.enabled()
    }

    fn lifetime(&self) -> u32 {
        self.sessions.lifetime()
    }

    fn encrypt(&self, session: &[u8]) -> Option<Vec<u8>> {
        self.sessions.encrypt(session)
    }

    fn decrypt(&self, ticket: &[u8]) -> Option<Vec<u8>> {
        self.sessions.decrypt(ticket).filter(|session| self.is_valid(session))
    }
}

impl StoresServerSessions for VerifiedSessions<dyn StoresServerSessions> {
    fn put(&self, id: Vec<u8>, session: Vec<u8>) -> bool {
        self.sessions.put(id, session)
    }

    fn get(&self, id: &[u8]) -> Option<Vec<u8>> {
        self.sessions.get(id).filter(|session| self.is_valid(session))
    }

    fn take(&self, id: &[u8]) -> Option<Vec<u8>> {
        self.sessions.take(id).filter(|session| self.is_valid(session))
    }

    fn can_cache(&self) -> bool {
        self.sessions.can_cache()
    }
}

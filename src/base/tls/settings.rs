//! Builds rustls configurations from the contents of the stores and the configured rules.

use std::sync::Arc;

use rustls::client::{ResolvesClientCert, Resumption};
use rustls::crypto::{CryptoProvider, SupportedKxGroup, aws_lc_rs};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{Acceptor, ClientHello, NoClientAuth, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, ServerConfig, SignatureAlgorithm, SignatureScheme, SupportedProtocolVersion, version};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::p521::P521;
use crate::resumption;
use crate::signature::is_signed_by;
use crate::store::Store;
use crate::verify::{ClientVerifier, ServerVerifier};

/// A private key and its certificate chain.
#[derive(Debug, PartialEq, Eq)]
pub struct Identity {
    key: PrivateKeyDer<'static>,
    /// The key's certificate, followed by its intermediate authorities.
    pub chain: Vec<CertificateDer<'static>>,
}

/// The contents of a port's key store and trust store.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct StoreContents {
    /// The identities in the key store.
    pub identities: Vec<Identity>,
    /// The certificates in the trust store.
    pub trusted: Vec<CertificateDer<'static>>,
}

/// Whether clients present a certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClientAuth {
    /// No certificate is requested.
    None,
    /// A certificate is optional.
    Want,
    /// A certificate is required.
    Need,
}

/// The TLS versions, ciphers and client authentication that a port allows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TlsRules {
    /// Whether TLS 1.2 and TLS 1.3 are allowed, in that order.
    pub versions: [bool; 2],
    /// The names of the allowed ciphers. Empty allows all.
    pub ciphers: Vec<Box<str>>,
    /// The client certificate policy.
    pub client_auth: ClientAuth,
}

/// Why the TLS settings are unusable.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SettingsError {
    /// The store has no private key.
    #[error("has no private key")]
    NoKey,
    /// The store has a private key, but no certificate for it.
    #[error("has no certificate for its private key")]
    NoCertificate,
    /// The type or size of the key is not supported.
    #[error(
        "has an unsupported key ({0}); supported: RSA with 2,048 to 8,192 bits, EC P-256, P-384 and P-521, Ed25519"
    )]
    Key(String),
    /// No configured cipher is supported for the allowed versions. Holds the supported ones.
    #[error("contains no usable cipher; allowed: {}", .0.join(", "))]
    Ciphers(Vec<&'static str>),
}

/// Pairs each key of a store with its certificate chain.
///
/// # Errors
/// If the store has no supported key with a certificate.
pub fn identities(store: Store) -> Result<Vec<Identity>, SettingsError> {
    let certificates: Vec<_> = store.certificates.into_iter().chain(store.trusted).collect();
    if store.keys.is_empty() {
        return Err(SettingsError::NoKey);
    }
    let mut identities = Vec::new();
    let mut key_error = None;
    for key in store.keys {
        let signing_key = match aws_lc_rs::sign::any_supported_type(&key) {
            Ok(signing_key) => signing_key,
            Err(error) => {
                key_error = Some(SettingsError::Key(error.to_string()));
                continue;
            }
        };
        let public_key = signing_key.public_key();
        let public_key = public_key.as_deref();
        if let Some(end_entity) = certificates
            .iter()
            .find(|certificate| is_for_key(certificate, public_key))
        {
            let chain = chain(end_entity, &certificates);
            identities.push(Identity { key, chain });
        }
    }

    if identities.is_empty() {
        return Err(key_error.unwrap_or(SettingsError::NoCertificate));
    }
    Ok(identities)
}

/// Whether `certificate` contains `public_key`. If the public key is unknown, any well-formed certificate matches.
fn is_for_key(certificate: &CertificateDer<'_>, public_key: Option<&[u8]>) -> bool {
    let Ok((_, parsed)) = X509Certificate::from_der(certificate) else {
        return false;
    };
    public_key.is_none_or(|public_key| public_key == parsed.public_key().raw)
}

/// Builds the chain from `end_entity` towards its root. The root is omitted unless it is `end_entity` itself, because a
/// peer that trusts the root already has a copy.
fn chain(end_entity: &CertificateDer<'static>, all: &[CertificateDer<'static>]) -> Vec<CertificateDer<'static>> {
    let mut chain = vec![end_entity.clone()];
    while chain.len() <= all.len()
        && let Some(next) = next_authority(&chain, all)
    {
        chain.push(next.clone());
    }
    chain
}

/// Finds the intermediate authority in `all` that has issued the last certificate of `chain`.
fn next_authority<'a>(
    chain: &[CertificateDer<'static>],
    all: &'a [CertificateDer<'static>],
) -> Option<&'a CertificateDer<'static>> {
    let (_, last) = X509Certificate::from_der(chain.last()?).ok()?;
    let issuer = last.issuer().as_raw();
    let mut candidates = Vec::new();
    for der in all.iter().filter(|der| !chain.contains(der)) {
        if let Ok((_, parsed)) = X509Certificate::from_der(der)
            && parsed.subject().as_raw() == issuer
        {
            candidates.push((der, parsed));
        }
    }

    // After a key rollover, several certificates have the authority's subject. Choose the one whose key made the
    // signature, unless it is a self-signed root.
    let signer = candidates
        .iter()
        .find(|(_, parsed)| is_signed_by(&last, parsed) && !is_signed_by(parsed, parsed));
    // If no signature can be verified, choose by name alone. The peer may support an algorithm that we do not.
    let by_name = || candidates.iter().find(|(_, parsed)| parsed.issuer().as_raw() != issuer);
    let (der, _) = signer.or_else(by_name)?;
    Some(der)
}

/// Chooses a key that the peer supports. Keys other than RSA are preferred, because they are shorter and faster.
#[derive(Debug)]
struct KeyResolver {
    /// The keys in order of preference.
    keys: Vec<Arc<CertifiedKey>>,
}

impl ResolvesServerCert for KeyResolver {
    fn resolve(&self, client: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.choose(client.signature_schemes())
    }
}

impl ResolvesClientCert for KeyResolver {
    fn resolve(&self, _authorities: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.choose(schemes)
    }

    fn has_certs(&self) -> bool {
        !self.keys.is_empty()
    }
}

impl KeyResolver {
    fn new(identities: &[Identity]) -> Result<KeyResolver, SettingsError> {
        let mut keys = Vec::new();
        for Identity { key, chain } in identities {
            let key =
                aws_lc_rs::sign::any_supported_type(key).map_err(|error| SettingsError::Key(error.to_string()))?;
            keys.push(Arc::new(CertifiedKey::new(chain.clone(), key)));
        }
        keys.sort_by_key(|pair| pair.key.algorithm() == SignatureAlgorithm::RSA);
        Ok(KeyResolver { keys })
    }

    fn choose(&self, schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.keys
            .iter()
            .find(|pair| pair.key.choose_scheme(schemes).is_some())
            .cloned()
    }
}

/// Groups for the key exchange.
type Groups = &'static [&'static dyn SupportedKxGroup];

const FAST_GROUPS: Groups = &[aws_lc_rs::kx_group::X25519, aws_lc_rs::kx_group::SECP256R1];
/// Several times slower than [`FAST_GROUPS`].
const SLOW_GROUPS: Groups = &[aws_lc_rs::kx_group::SECP384R1, &P521];

/// Whether the client that sent `hello` supports only the slow key exchange groups. The server offers those groups to
/// no other client, because rustls would prefer them.
pub fn is_slow(hello: &[u8]) -> bool {
    let mut acceptor = Acceptor::default();
    if acceptor.read_tls(&mut &*hello).is_err() {
        return false;
    }
    let Ok(Some(accepted)) = acceptor.accept() else {
        return false;
    };

    let offered = accepted.client_hello().named_groups().unwrap_or_default();
    let supports = |groups: Groups| groups.iter().any(|group| offered.contains(&group.name()));
    supports(SLOW_GROUPS) && !supports(FAST_GROUPS)
}

impl TlsRules {
    fn versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        let [allows_tls12, allows_tls13] = self.versions;
        let mut versions = Vec::new();
        if allows_tls12 {
            versions.push(&version::TLS12);
        }
        if allows_tls13 {
            versions.push(&version::TLS13);
        }
        versions
    }

    /// Returns the crypto provider, restricted to the configured ciphers and these groups.
    fn provider(&self, groups: &[Groups]) -> Result<Arc<CryptoProvider>, SettingsError> {
        let mut provider = aws_lc_rs::default_provider();
        provider.kx_groups = groups.concat();

        let versions = self.versions();
        let suites = &mut provider.cipher_suites;
        suites.retain(|suite| versions.contains(&suite.version()));
        let supported = suites.iter().map(cipher_name).collect();
        suites.retain(|suite| self.allows_cipher(cipher_name(suite)));
        if suites.is_empty() {
            return Err(SettingsError::Ciphers(supported));
        }
        Ok(Arc::new(provider))
    }

    fn allows_cipher(&self, name: &str) -> bool {
        self.ciphers.is_empty() || self.ciphers.iter().any(|allowed| **allowed == *name)
    }

    /// Returns the configured ciphers that are not supported.
    pub fn unknown_ciphers(&self) -> impl Iterator<Item = &str> {
        let all = aws_lc_rs::ALL_CIPHER_SUITES;
        let is_unknown = move |name: &&str| !all.iter().any(|suite| cipher_name(suite) == *name);
        self.ciphers.iter().map(|name| &**name).filter(is_unknown)
    }
}

/// Returns the IANA name of a cipher suite. rustls uses different names for TLS 1.3.
fn cipher_name(suite: &rustls::SupportedCipherSuite) -> &'static str {
    let name = suite.suite().as_str().unwrap_or_default();
    match name {
        "TLS13_AES_128_GCM_SHA256" => "TLS_AES_128_GCM_SHA256",
        "TLS13_AES_256_GCM_SHA384" => "TLS_AES_256_GCM_SHA384",
        "TLS13_CHACHA20_POLY1305_SHA256" => "TLS_CHACHA20_POLY1305_SHA256",
        name => name,
    }
}

/// Builds the configuration for a listening port. Set `is_slow` to get the one for clients for which [`is_slow`] is
/// true.
///
/// # Errors
/// If there is no usable key or cipher.
pub fn server(contents: &StoreContents, rules: &TlsRules, is_slow: bool) -> Result<ServerConfig, SettingsError> {
    let provider = rules.provider(&[if is_slow { SLOW_GROUPS } else { FAST_GROUPS }])?;
    let resolver = KeyResolver::new(&contents.identities)?;
    if resolver.keys.is_empty() {
        return Err(SettingsError::NoKey);
    }

    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&rules.versions())
        .map_err(|_| SettingsError::Ciphers(Vec::new()))?;
    let verifier: Arc<dyn ClientCertVerifier> = match rules.client_auth {
        ClientAuth::None => Arc::new(NoClientAuth),
        ClientAuth::Want | ClientAuth::Need => {
            let is_mandatory = rules.client_auth == ClientAuth::Need;
            Arc::new(ClientVerifier::new(&contents.trusted, &provider, is_mandatory))
        }
    };
    let mut config = builder
        .with_client_cert_verifier(Arc::clone(&verifier))
        .with_cert_resolver(Arc::new(resolver));

    // Enable session tickets, because a resumed handshake needs no signature from either side. The ticket key lives as
    // long as this configuration, so reloading the stores forces full handshakes.
    if let Ok(tickets) = aws_lc_rs::Ticketer::new() {
        config.ticketer = tickets;
        config.send_tls13_tickets = 1;
    }
    resumption::verify_clients(&mut config, verifier);
    Ok(config)
}

/// Builds the configuration for outgoing connections. With `checks_names`, a server's certificate must match the host
/// that was dialled.
///
/// # Errors
/// The same as [`server`], except that a key is optional.
pub fn client(contents: &StoreContents, rules: &TlsRules, checks_names: bool) -> Result<ClientConfig, SettingsError> {
    let provider = rules.provider(&[FAST_GROUPS, SLOW_GROUPS])?;
    let verifier = ServerVerifier::new(&contents.trusted, &provider, checks_names);
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&rules.versions())
        .map_err(|_| SettingsError::Ciphers(Vec::new()))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_cert_resolver(Arc::new(KeyResolver::new(&contents.identities)?));

    // SNI is not needed, because each server has one certificate, and it cannot carry an IP address.
    config.enable_sni = false;
    // Outgoing connections never resume a session. rustls would do so without verifying the server's chain again, and
    // gives a client no access to the saved chain to verify it itself.
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// Like [`client`], but accepts a trusted certificate whatever host it names.
///
/// # Errors
/// The same as [`client`].
pub fn client_for_any_host(contents: &StoreContents, rules: &TlsRules) -> Result<ClientConfig, SettingsError> {
    client(contents, rules, false)
}

//! TLS settings for the client port and for connections between members.
//!
//! Invariant: key and trust stores are read with the configuration, so that a bad store fails at startup instead of
//! when a client connects.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tls::settings::{StoreContents, TlsRules, identities};
use tls::store::{self, Store, StoreError};

use crate::auth::Secret;

/// TLS for clients.
#[derive(Clone, Debug, PartialEq)]
pub struct ClientTls {
    /// `secureClientPortAddress` and `secureClientPort`: the TLS-only port. An empty address list means all interfaces.
    /// Default `None`.
    pub port: Option<(Vec<IpAddr>, u16)>,
    /// `client.portUnification`: the plaintext port also accepts TLS. Default false.
    pub is_plain_port_shared: bool,
    /// `netty.server.outstandingHandshake.limit`: the maximum number of concurrent handshakes. Further connections are
    /// closed. Default no limit.
    pub handshakes_max: Option<u32>,
    /// `netty.server.earlyDropSecureConnectionHandshakes`: closes connections before the handshake while the server is
    /// not serving clients. Default false.
    pub drops_early: bool,
    /// `ssl.clientHostnameVerification`: a client's certificate must match the address that it connects from. Default
    /// false.
    pub checks_addresses: bool,
    /// `ssl.keyStore.*`, `ssl.trustStore.*` and the other `ssl.` settings.
    pub stores: TlsStores,
}

/// TLS between members.
#[derive(Clone, Debug, PartialEq)]
pub struct MemberTls {
    /// `sslQuorum`: outgoing connections use TLS. Default false.
    pub dials: bool,
    /// `portUnification`: also accepts incoming connections without TLS. Default false.
    pub takes_plain: bool,
    /// `ssl.quorum.hostnameVerification`: the certificate of a member that we dial must name its host. Default true.
    pub checks_servers: bool,
    /// `ssl.quorum.clientHostnameVerification`, if `checks_servers` is true: the same for members that dial us. Default true.
    pub checks_clients: bool,
    /// `ssl.quorum.allowReverseDnsLookup`. Default true.
    pub reverse_dns: ReverseDns,
    /// `ssl.quorum.keyStore.*`, `ssl.quorum.trustStore.*` and the other `ssl.quorum.` settings.
    pub stores: TlsStores,
}

/// Which peers may present a certificate for the name that reverse DNS returns for their address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReverseDns {
    /// No peer.
    Off,
    /// Peers at the address of a member.
    Members,
    /// All peers. With `reconfigEnabled`, a new server connects before it is a member.
    All,
}

/// How certificates are checked for revocation (`ssl.crl`, `ssl.ocsp`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Revocation {
    /// They are not checked. This is the default.
    Ignored,
    /// Against the issuer's certificate revocation lists.
    Lists,
    /// With the issuer's OCSP responder, falling back to its revocation lists if there is no answer.
    Responders,
}

/// A key store and a trust store, with their loaded contents and the TLS rules.
#[derive(Clone, Debug, PartialEq)]
pub struct TlsStores {
    pub(super) key_store: StoreFile,
    pub(super) trust_store: Option<StoreFile>,
    /// The allowed versions and ciphers, and the client certificate policy.
    pub rules: TlsRules,
    /// How certificates are checked for revocation.
    pub revocation: Revocation,
    /// The server's keys and the trusted certificates.
    pub contents: Arc<StoreContents>,
}

/// The location and password of a store.
#[derive(Clone, Debug, PartialEq)]
pub struct StoreFile {
    pub(super) path: PathBuf,
    pub(super) password: Password,
    /// Whether the configured type or the file name indicates BCFKS. Like PKCS #12 it is DER, so the content does not
    /// reveal it.
    pub(super) is_bcfks: bool,
}

/// The source of a store's password.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Password {
    /// The password itself. Empty if there is none.
    Text(Secret),
    /// The contents of a file, without the trailing line break.
    File(PathBuf),
}

/// Why a store could not be loaded.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct StoreLoadError {
    /// Whether the trust store failed, as opposed to the key store.
    pub is_trust_store: bool,
    /// The error message.
    pub text: String,
}

/// The raw contents of a port's store and password files, used to detect changes.
pub type StoreFileBytes = Vec<Option<Vec<u8>>>;

impl StoreFile {
    fn open(&self) -> Result<Store, String> {
        let told = |path: &Path, error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
        let password = match &self.password {
            Password::Text(text) => text.reveal().to_owned(),
            Password::File(path) => {
                let text = user_file::read_text(path).map_err(|error| told(path, &error))?;
                let line = text.strip_suffix('\n').unwrap_or(&text);
                line.strip_suffix('\r').unwrap_or(line).to_owned()
            }
        };
        let file = user_file::read(&self.path, store::FILE_LEN_MAX).map_err(|error| told(&self.path, &error))?;
        let store = store::open(&file, &password);
        store.map_err(|error| match error {
            StoreError::Damaged(_) if self.is_bcfks => told(&self.path, &StoreError::Foreign("BCFKS")),
            error => told(&self.path, &error),
        })
    }

    fn files(&self) -> impl Iterator<Item = &Path> {
        let password = match &self.password {
            Password::Text(_) => None,
            Password::File(path) => Some(&**path),
        };
        [Some(&*self.path), password].into_iter().flatten()
    }
}

/// Loads the contents of the stores.
pub(super) fn read(key_store: &StoreFile, trust_store: Option<&StoreFile>) -> Result<StoreContents, StoreLoadError> {
    let of_keys = |text| StoreLoadError {
        is_trust_store: false,
        text,
    };
    let of_trust = |text| StoreLoadError {
        is_trust_store: true,
        text,
    };
    let opened = key_store.open().map_err(of_keys)?;
    let identities = identities(opened).map_err(|error| of_keys(format!("{}: {error}", key_store.path.display())))?;
    let mut trusted = Vec::new();
    if let Some(file) = trust_store {
        trusted = file.open().map_err(of_trust)?.into_trusted();
        if trusted.is_empty() {
            return Err(of_trust(format!("{}: contains no certificate", file.path.display())));
        }
    }
    Ok(StoreContents { identities, trusted })
}

impl TlsStores {
    /// Reads the current contents of the files, to compare with an earlier result.
    pub fn files(&self) -> StoreFileBytes {
        let stores = [Some(&self.key_store), self.trust_store.as_ref()].into_iter().flatten();
        stores
            .flat_map(StoreFile::files)
            .map(|path| user_file::read(path, store::FILE_LEN_MAX).ok())
            .collect()
    }

    /// Returns a copy with the stores reloaded from disk.
    ///
    /// # Errors
    /// If a store cannot be loaded.
    pub fn reload(&self) -> Result<TlsStores, String> {
        let contents = read(&self.key_store, self.trust_store.as_ref()).map_err(|fault| fault.text)?;
        Ok(TlsStores {
            contents: Arc::new(contents),
            ..self.clone()
        })
    }
}

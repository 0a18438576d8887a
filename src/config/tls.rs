//! TLS of the client port and between members: stores, and what is allowed.
//!
//! Invariant  stores are read when the configuration is, so that what is wrong with them stops a start and no client.

use std::fs::File;
use std::io::{self, Read as _};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tls::settings::{Contents, Rules, identities};
use tls::store::{self, Store, StoreError};

use crate::auth::Secret;

/// Nobody has a larger one: a thousand certificates.
const FILE_MAX_BYTES: u64 = 4 << 20;

/// TLS for clients.
#[derive(Clone, Debug, PartialEq)]
pub struct ClientTls {
    /// `secureClientPort` and `secureClientPortAddress`: where only TLS is spoken. No address is every one of the host. Default `None`.
    pub port: Option<(Vec<IpAddr>, u16)>,
    /// `client.portUnification`: the plain port takes TLS as well. Default false.
    pub is_plain_port_shared: bool,
    /// `netty.server.outstandingHandshake.limit`: more handshakes at once are closed. Default none.
    pub handshakes_max: Option<u32>,
    /// `netty.server.earlyDropSecureConnectionHandshakes`: nobody is greeted while clients are not served. Default false.
    pub drops_early: bool,
    /// `ssl.clientHostnameVerification`: a client's certificate has to name the address that it comes from. Default false.
    pub checks_addresses: bool,
    /// `ssl.keyStore.*`, `ssl.trustStore.*` and what else begins with `ssl.`.
    pub stores: Stores,
}

/// TLS between members.
#[derive(Clone, Debug, PartialEq)]
pub struct MemberTls {
    /// `sslQuorum`: we dial with it. Default false.
    pub dials: bool,
    /// `portUnification`: who connects without it is let in too. Default false.
    pub takes_plain: bool,
    /// `ssl.quorum.hostnameVerification`: the certificate of a member that we dial must name its host. If it is not set, it is true
    /// with `fips-mode=false` and false otherwise, as in ZooKeeper.
    pub checks_servers: bool,
    /// `ssl.quorum.clientHostnameVerification`, if `checks_servers` is true: the same for members that dial us. Default true.
    pub checks_clients: bool,
    /// `ssl.quorum.allowReverseDnsLookup`. Default true.
    pub reverse_dns: ReverseDns,
    /// `ssl.quorum.keyStore.*`, `ssl.quorum.trustStore.*` and what else begins so.
    pub stores: Stores,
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

/// Who is asked whether a certificate was taken back (`ssl.crl`, `ssl.ocsp`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Revocation {
    /// Nobody, the default.
    Ignored,
    /// Its authority's lists.
    Lists,
    /// Its authority's responder, and the lists if that says nothing.
    Responders,
}

/// Stores with what they held when they were read, and what is allowed.
#[derive(Clone, Debug, PartialEq)]
pub struct Stores {
    pub(super) key_store: StoreFile,
    pub(super) trust_store: Option<StoreFile>,
    /// Versions, ciphers, certificates of clients.
    pub rules: Rules,
    /// Whether certificates may have been taken back.
    pub revocation: Revocation,
    /// Who we are, and whom we trust.
    pub contents: Arc<Contents>,
}

/// A store, and how it is opened.
#[derive(Clone, Debug, PartialEq)]
pub struct StoreFile {
    pub(super) path: PathBuf,
    pub(super) password: Password,
    /// Its name says that it is of type BCFKS, which is DER as PKCS #12 is.
    pub(super) is_bcfks: bool,
}

/// What opens a store.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Password {
    /// Itself; empty for none.
    Text(Secret),
    /// All of a file, but for the end of its line.
    File(PathBuf),
}

/// What keeps TLS from working.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Fault {
    /// Of the trust store, else of the key store.
    pub is_trust_store: bool,
    /// What is wrong with it.
    pub text: String,
}

/// What the files of a port have in them.
pub type Files = Vec<Option<Vec<u8>>>;

fn bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_MAX_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_MAX_BYTES {
        return Err(io::Error::other("is longer than 4 MiB"));
    }
    Ok(bytes)
}

impl StoreFile {
    fn open(&self) -> Result<Store, String> {
        let told = |path: &Path, error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
        let password = match &self.password {
            Password::Text(text) => text.reveal().to_owned(),
            Password::File(path) => {
                let text = String::from_utf8(bytes(path).map_err(|error| told(path, &error))?)
                    .map_err(|_| told(path, &"the password is not UTF-8"))?;
                let line = text.strip_suffix('\n').unwrap_or(&text);
                line.strip_suffix('\r').unwrap_or(line).to_owned()
            }
        };
        let file = bytes(&self.path).map_err(|error| told(&self.path, &error))?;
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

/// Reads what stores hold.
pub(super) fn read(key_store: &StoreFile, trust_store: Option<&StoreFile>) -> Result<Contents, Fault> {
    let of_keys = |text| Fault { is_trust_store: false, text };
    let of_trust = |text| Fault { is_trust_store: true, text };
    let opened = key_store.open().map_err(of_keys)?;
    let identities = identities(opened).map_err(|error| of_keys(format!("{}: {error}", key_store.path.display())))?;
    let mut trusted = Vec::new();
    if let Some(file) = trust_store {
        let store = file.open().map_err(of_trust)?;
        // Java wants them marked. `openssl pkcs12` marks none.
        trusted = if store.trusted.is_empty() { store.certificates } else { store.trusted };
        if trusted.is_empty() {
            return Err(of_trust(format!("{}: has no certificate", file.path.display())));
        }
    }
    Ok(Contents { identities, trusted })
}

impl Stores {
    /// What the files have in them now, to be compared with another time.
    pub fn files(&self) -> Files {
        let stores = [Some(&self.key_store), self.trust_store.as_ref()].into_iter().flatten();
        stores.flat_map(StoreFile::files).map(|path| bytes(path).ok()).collect()
    }

    /// The same with what the stores hold now.
    ///
    /// # Errors
    /// When they can't be used, and why.
    pub fn read_again(&self) -> Result<Stores, String> {
        let contents = read(&self.key_store, self.trust_store.as_ref()).map_err(|fault| fault.text)?;
        Ok(Stores { contents: Arc::new(contents), ..self.clone() })
    }
}

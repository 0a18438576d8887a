//! GSSAPI (RFC 4752): the client presents a Kerberos ticket, and both sides agree to use no security layer.
//!
//! ```text
//! client  ticket
//! server  its own proof, if the client asked for mutual authentication
//! client  empty token
//! server  signed offer: no security layer, 65,536 bytes
//! client  signed choice: no security layer, requested identity
//! server  success
//! ```
//!
//! The server ignores the requested identity and uses the ticket's principal. Our client requests no other identity. It
//! also does not ask for mutual authentication, because only a server that could decrypt the ticket can sign the offer.
//!
//! A recorded exchange would therefore succeed again. The library prevents that with the *replay cache*, a file that
//! has a hash of each first token for as long as its timestamp is valid.

use std::ffi::OsString;
use std::fs::{File, Metadata};
use std::net::{IpAddr, ToSocketAddrs};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate};

use crate::sys::{Context, Credentials, GssError};

/// The server's offer: no security layer, and the maximum message length that ZooKeeper announces.
const OFFER: [u8; 4] = [1, 1, 0, 0];
/// The placeholder for a host name in a principal.
const HOST_PLACEHOLDER: &str = "_HOST";
/// The bit for "no security layer" in the first byte of an offer or a choice.
const NO_SECURITY_LAYER: u8 = 1;
/// The disk space that is reserved for a replay cache. An entry takes 16 bytes, and is reused after five minutes.
const REPLAY_CACHE_BYTES: u64 = 1 << 20;
/// The unit in which `stat` reports the disk space of a file.
const STAT_BLOCK_BYTES: u64 = 512;

/// The Kerberos service principal of the servers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Service {
    /// The principal. `_HOST` is replaced by each server's host name.
    pub principal: Box<str>,
    /// Whether to use the host's canonical name instead of the configured one.
    pub is_canonical: bool,
}

impl Service {
    /// Returns the principal for `host`. This may block on DNS.
    fn principal_at(&self, host: &str) -> String {
        let host = if self.is_canonical {
            canonical(host)
        } else {
            host.to_owned()
        };
        self.principal.replace(HOST_PLACEHOLDER, &host.to_lowercase())
    }
}

/// Returns a host's canonical name from the system's resolver, or `host` itself if there is none. This blocks on DNS.
pub fn canonical(host: &str) -> String {
    canonical_name(host).unwrap_or_else(|| host.to_owned())
}

fn canonical_name(host: &str) -> Option<String> {
    let addresses = (host, 0).to_socket_addrs().ok()?;
    // IPv4 is preferred.
    let address = addresses.map(|address| address.ip()).min_by_key(IpAddr::is_ipv6)?;
    dns_lookup::lookup_addr(&address).ok()
}

/// Where a client's tickets come from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Source {
    /// From the KDC, using the keys in this keytab. Tickets stay in memory, and are renewed halfway through their
    /// lifetime.
    Keytab(PathBuf),
    /// From a credential cache that another program maintains. `None` is the system's default cache.
    Cache(Option<PathBuf>),
}

/// A client's Kerberos identity.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KerberosIdentity {
    /// The principal. `None` uses that of the first key or ticket.
    pub principal: Option<Box<str>>,
    /// Where the client's tickets come from.
    pub source: Source,
}

/// The client's side of a GSSAPI exchange.
#[derive(Debug)]
pub struct GssContext {
    context: Context,
    /// The first token to send.
    pub ticket: Vec<u8>,
}

impl GssContext {
    /// Obtains a ticket for the server at `host`. This blocks if the KDC must be contacted.
    ///
    /// # Errors
    /// If no ticket can be obtained.
    pub fn begin(client: &KerberosIdentity, service: &Service, host: &str) -> Result<GssContext, GssError> {
        let server = service.principal_at(host);
        let begun = GssContext::for_server(client, &server);
        begun.map_err(|error| GssError(format!("cannot obtain a Kerberos ticket for {server}: {error}")))
    }

    fn for_server(client: &KerberosIdentity, server: &str) -> Result<GssContext, GssError> {
        let principal = client.principal.as_deref();
        let credentials = match &client.source {
            Source::Keytab(path) => {
                let tickets = OsString::from("MEMORY:ringkeeper");
                let keytab = path.as_os_str();
                Credentials::of_client(principal, &[(c"client_keytab", keytab), (c"ccache", &tickets)])?
            }
            Source::Cache(Some(path)) => Credentials::of_client(principal, &[(c"ccache", path.as_os_str())])?,
            Source::Cache(None) => Credentials::of_client(principal, &[])?,
        };
        let mut context = Context::default();
        let ticket = context.initiate(&credentials, server)?;
        Ok(GssContext { context, ticket })
    }

    /// Returns the response to the server's offer.
    ///
    /// # Errors
    /// If the offer's signature is invalid, or the offer requires a security layer.
    pub fn accept_offer(&self, offer: &[u8]) -> Result<Vec<u8>, GssError> {
        let offer = self.context.unwrap(offer)?;
        let allows_no_layer = offer.first().is_some_and(|layers| layers & NO_SECURITY_LAYER != 0);
        if !allows_no_layer {
            let reason =
                "the server requires signed or encrypted messages, which ZooKeeper's protocol does not support";
            return Err(GssError(reason.to_owned()));
        }

        // Without a security layer, the three bytes of the maximum message length are zero.
        self.context.wrap(&[NO_SECURITY_LAYER, 0, 0, 0])
    }
}

/// The server's side of a GSSAPI exchange with one client.
#[derive(Debug, Default)]
pub struct Exchange {
    context: Context,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Stage {
    /// The client's ticket is expected.
    #[default]
    AwaitingTicket,
    /// The server's proof has been sent.
    ProofSent,
    /// The offer has been sent.
    OfferSent,
}

/// The result of one step of the exchange.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum GssStep {
    /// Send this token to the client and continue.
    Challenge(Vec<u8>),
    /// The client is authenticated as this principal.
    Authenticated(String),
}

/// Checks that a keytab can be used to verify tickets.
///
/// # Errors
/// If it cannot.
pub fn check(keytab: &Path) -> Result<(), GssError> {
    let unused_cache = Path::new("/dev/null");
    Credentials::of_keytab(keytab, unused_cache).map(drop)
}

/// Reserves disk space for a replay cache, so that logins continue when the disk fills up. Creates the file if it is
/// missing, and keeps its entries otherwise. This blocks.
pub fn reserve(replay_cache: &Path) {
    let is_reserved = |metadata: Metadata| metadata.blocks() * STAT_BLOCK_BYTES >= REPLAY_CACHE_BYTES;
    if replay_cache.metadata().is_ok_and(is_reserved) {
        return;
    }

    // If either call fails, the library takes space when it needs it, and reports any error.
    let opened = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(replay_cache);
    if let Ok(file) = opened {
        let _ = fallocate(file, FallocateFlags::KEEP_SIZE, 0, REPLAY_CACHE_BYTES);
    }
}

impl Exchange {
    /// Processes the client's next token. This blocks, because it reads files and may use DNS.
    ///
    /// # Errors
    /// If authentication fails.
    pub fn step(&mut self, keytab: &Path, replay_cache: &Path, token: &[u8]) -> Result<GssStep, GssError> {
        match self.stage {
            Stage::AwaitingTicket => self.accept_ticket(keytab, replay_cache, token),
            Stage::ProofSent => self.offer(),
            Stage::OfferSent => self.accept_choice(token),
        }
    }

    /// Verifies the client's ticket, and returns the server's proof. If the client wants none, the offer follows.
    fn accept_ticket(&mut self, keytab: &Path, replay_cache: &Path, token: &[u8]) -> Result<GssStep, GssError> {
        // The disk may have been full at startup.
        reserve(replay_cache);
        // Read the keytab each time, because it may have been replaced.
        let credentials = Credentials::of_keytab(keytab, replay_cache)?;
        let (proof, is_complete) = self.context.accept(&credentials, token)?;
        drop(credentials);

        if is_complete && proof.is_empty() {
            return self.offer();
        }
        if is_complete {
            self.stage = Stage::ProofSent;
        }
        Ok(GssStep::Challenge(proof))
    }

    /// Verifies that the client has chosen no security layer, which completes its authentication.
    fn accept_choice(&self, token: &[u8]) -> Result<GssStep, GssError> {
        let choice = self.context.unwrap(token)?;
        if choice.first() == Some(&NO_SECURITY_LAYER)
            && let Some(peer) = self.context.peer()
        {
            return Ok(GssStep::Authenticated(peer.to_owned()));
        }

        let reason = "the client requires signed or encrypted messages, which ZooKeeper's protocol does not support";
        Err(GssError(reason.to_owned()))
    }

    /// Returns the server's signed offer of security layers.
    fn offer(&mut self) -> Result<GssStep, GssError> {
        self.stage = Stage::OfferSent;
        self.context.wrap(&OFFER).map(GssStep::Challenge)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_has_its_hosts_name() {
        let configured = |principal: &str| Service {
            principal: principal.into(),
            is_canonical: false,
        };
        let canonical = |principal: &str| Service {
            is_canonical: true,
            ..configured(principal)
        };

        assert_eq!(
            configured("zk/_HOST@REALM").principal_at("One.Example"),
            "zk/one.example@REALM"
        );
        assert_eq!(canonical("zk/_HOST").principal_at("127.0.0.1"), "zk/localhost");
        assert_eq!(
            canonical("zk/_HOST").principal_at("no.such.host.invalid"),
            "zk/no.such.host.invalid"
        );
        assert_eq!(canonical("zk/fixed").principal_at("127.0.0.1"), "zk/fixed");
    }
}

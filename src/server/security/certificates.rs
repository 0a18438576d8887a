//! TLS of a kind of port: what counts now, and what becomes of it when a store changes.
//!
//! Flow       a thread looks at the stores every [`PAUSE`] -> they differ -> read -> the next handshakes go by them.
//! Invariant  stores that cannot be used change nothing. Connections that stand stay, and no ticket of theirs counts any more.
//!
//! The content is compared, not the time or the name: secrets that are mounted into containers change behind symbolic links.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, thread};

use config::Stores;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier as _;
use rustls::{ClientConfig, ServerConfig};
use tls::chain::Purpose;
use tls::expiry;
use tls::settings::{self, Contents, SettingsError};
use tls::verify::{self, Clients};

use crate::security::revocations::Revocations;

const PAUSE: Duration = Duration::from_secs(5);

/// A handle that any thread may clone.
#[derive(Clone)]
pub struct Certificates {
    now: Arc<Mutex<Now>>,
    revocations: Option<Revocations>,
}

struct Now {
    contents: Arc<Contents>,
    server: Arc<ServerConfig>,
    /// For clients that exchange keys more slowly.
    slow_server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    /// For chains that were presented on another port.
    verifier: Arc<Clients>,
}

impl Now {
    fn new(stores: &Stores) -> Result<Now, SettingsError> {
        let (contents, rules) = (&stores.contents, &stores.rules);
        let [server, slow_server] =
            [false, true].map(|is_slow| settings::server(contents, rules, is_slow).map(Arc::new));
        // Who looks at names compares them with more than the one that was dialled.
        let client = Arc::new(settings::client(contents, rules, false)?);
        let verifier = Arc::new(Clients::new(&contents.trusted, client.crypto_provider(), true));
        Ok(Now { contents: Arc::clone(contents), server: server?, slow_server: slow_server?, client, verifier })
    }
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Certificates")
    }
}

impl Certificates {
    /// By what the stores held when the configuration was read; from then on they are looked after. `of` says whose they are.
    ///
    /// # Errors
    /// As [`settings::server`]: the configuration has been checked, so that there are none.
    pub fn start(stores: Stores, of: &'static str) -> Result<Certificates, SettingsError> {
        let now = Arc::new(Mutex::new(Now::new(&stores)?));
        expiry::record(of, &stores.contents);
        let certificates = Certificates { now, revocations: Revocations::start(stores.revocation) };
        let watched = certificates.clone();
        let watch = move || watched.watch(&stores, of);
        // Without the thread the stores are those of the start.
        if let Err(error) = thread::Builder::new().name("certificates".into()).spawn(watch) {
            tracing::warn!("stores that change will not be read again: {error}");
        }
        Ok(certificates)
    }

    fn now(&self) -> MutexGuard<'_, Now> {
        self.now.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// For the next who connects, and begins with `hello`.
    pub fn server(&self, hello: &[u8]) -> Arc<ServerConfig> {
        let is_slow = settings::is_slow(hello);
        let now = self.now();
        Arc::clone(if is_slow { &now.slow_server } else { &now.server })
    }

    /// For the next to whom we connect.
    pub fn client(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.now().client)
    }

    /// Checks a client's chain for revocation, after a handshake has accepted it. Passes if there is no chain.
    ///
    /// # Errors
    /// A certificate is revoked, or its status cannot be determined.
    pub async fn check(&self, chain: Option<Vec<CertificateDer<'static>>>) -> Result<(), String> {
        self.check_for(chain, Purpose::Client).await
    }

    /// As [`Self::check`], for a peer in either role.
    pub(crate) async fn check_for(
        &self,
        chain: Option<Vec<CertificateDer<'static>>>,
        purpose: Purpose,
    ) -> Result<(), String> {
        let (Some(revocations), Some(chain)) = (&self.revocations, chain) else { return Ok(()) };
        let contents = Arc::clone(&self.now().contents);
        revocations.check_for(chain, purpose, contents).await
    }

    /// Verifies a client's chain as this port's handshake would: against the current trust store, and for revocation.
    ///
    /// The caller must have proof that the client holds the key, such as a completed handshake on another port.
    ///
    /// # Errors
    /// Why the chain is refused.
    pub async fn verify_client(&self, chain: Vec<CertificateDer<'static>>) -> Result<(), String> {
        let (own, intermediates) = chain.split_first().ok_or("it has presented no certificate")?;
        let verifier = Arc::clone(&self.now().verifier);
        let verified = verifier.verify_client_cert(own, intermediates, UnixTime::now());
        verified.map_err(|error| verify::explain(&error, "ssl."))?;
        self.check(Some(chain)).await
    }

    fn watch(&self, stores: &Stores, of: &'static str) {
        let mut known = stores.files();
        loop {
            thread::sleep(PAUSE);
            let files = stores.files();
            if files == known {
                continue;
            }
            known = files;
            let new = stores.read_again().and_then(|new| Now::new(&new).map_err(|error| error.to_string()));
            match new {
                Ok(new) => {
                    expiry::record(of, &new.contents);
                    *self.now() = new;
                    tracing::info!("the stores for {of} have changed: new connections go by them");
                }
                Err(error) => {
                    tracing::error!(
                        "the stores for {of} have changed and cannot be used, so the old ones count: {error}"
                    );
                }
            }
        }
    }
}

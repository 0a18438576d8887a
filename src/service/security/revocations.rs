//! Checks whether certificates are revoked (`ssl.crl`, `ssl.ocsp`), on a dedicated thread.
//!
//! After a handshake has accepted a chain, each certificate is checked with its OCSP responders, if those are enabled,
//! and then with its revocation lists. A certificate whose status cannot be determined is rejected.
//!
//! Addresses are only taken from certificates that a trusted authority has issued. All connections that need the same
//! list share one fetch and its result. At most `OCSP_REQUESTS_MAX` OCSP requests run at once.

mod fetch;

use std::collections::HashMap;
use std::error::Error;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use config::Revocation;
use futures_channel::oneshot;
use futures_lite::future;
use rustls::pki_types::{CertificateDer, UnixTime};
use tls::chain::{ChainError, Purpose};
use tls::revocation::{RevocationList, RevocationQuery, is_revoked, queries_for, request};
use tls::settings::StoreContents;
use tokio::sync::Semaphore;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinError;
use tokio::time::timeout;

use fetch::FetchError;

/// How long a cached list is used before a newer one is fetched.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of cached lists. Most authorities have one.
const LISTS_MAX: usize = 1000;
/// The maximum number of concurrent OCSP requests.
const OCSP_REQUESTS_MAX: usize = 64;
/// How long to wait for a newer list before falling back to a cached one that is still valid.
const REFRESH_WAIT: Duration = Duration::from_secs(2);
/// The delay before retrying a failed fetch.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Why a chain fails the revocation check. The text is about the peer.
#[derive(Debug, thiserror::Error)]
pub enum RevocationError {
    /// A certificate is revoked.
    #[error("its certificate, or that of an issuer, is revoked")]
    Revoked,
    /// The chain is not valid now.
    #[error(transparent)]
    Chain(#[from] ChainError),
    /// A certificate names no source that can be asked.
    #[error(
        "cannot check whether its certificate is revoked: it names no revocation list at an http: or file: address"
    )]
    NoSource,
    /// No source has reported the status of a certificate.
    #[error("cannot check whether its certificate is revoked: {address}: {reason}")]
    Unavailable {
        /// The address of the last source that was tried.
        address: Box<str>,
        /// Why that source failed.
        reason: Box<dyn Error + Send + Sync>,
    },
    /// The thread that checks revocations has not started.
    #[error("cannot check whether its certificate is revoked: the revocation checker is not running, see the log")]
    NotRunning,
}

/// Why one list or responder does not report a status. All connections that wait for a list share its error.
#[derive(Clone, Debug, thiserror::Error)]
enum SourceError {
    #[error("{0}")]
    Fetch(Arc<FetchError>),
    #[error("{0}")]
    Invalid(&'static str),
    #[error("the list does not cover this certificate")]
    NotCovered,
    #[error("{0}")]
    Join(Arc<JoinError>),
}

impl From<FetchError> for SourceError {
    fn from(error: FetchError) -> SourceError {
        SourceError::Fetch(Arc::new(error))
    }
}

impl SourceError {
    /// Returns the error of a check whose last source, at `address`, has failed for this reason.
    fn with_address(self, address: &str) -> RevocationError {
        RevocationError::Unavailable {
            address: address.into(),
            reason: Box::new(self),
        }
    }
}

/// A request to the thread to check one chain.
struct CheckRequest {
    chain: Vec<CertificateDer<'static>>,
    purpose: Purpose,
    contents: Arc<StoreContents>,
    reply_to: oneshot::Sender<Result<(), RevocationError>>,
}

/// A handle to the thread that checks revocations.
#[derive(Clone, Debug)]
pub(crate) struct Revocations(UnboundedSender<CheckRequest>);

impl Revocations {
    /// Starts the thread. Returns `None` if revocation checks are disabled.
    pub(crate) fn start(policy: Revocation) -> Option<Revocations> {
        if policy == Revocation::Ignored {
            return None;
        }
        let (sender, requests) = unbounded_channel();
        let work = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            match runtime {
                Ok(runtime) => runtime.block_on(serve(requests, policy)),
                Err(error) => tracing::error!("cannot start the revocation checker: {error}"),
            }
        };
        // Without the thread the channel is closed, so every check fails and every peer is rejected.
        if let Err(error) = thread::Builder::new().name("revocations".into()).spawn(work) {
            tracing::error!("cannot start the revocation checker: {error}");
        }
        Some(Revocations(sender))
    }

    /// Checks that no certificate of a client's or a server's chain is revoked.
    ///
    /// # Errors
    /// A certificate is revoked, or its status cannot be determined.
    ///
    /// # Cancel safety
    /// If cancelled, a fetch in progress continues and its result is cached.
    pub(crate) async fn check(
        &self,
        chain: Vec<CertificateDer<'static>>,
        purpose: Purpose,
        contents: Arc<StoreContents>,
    ) -> Result<(), RevocationError> {
        let (reply_to, reply) = oneshot::channel();
        let request = CheckRequest {
            chain,
            purpose,
            contents,
            reply_to,
        };
        self.0.send(request).map_err(|_| RevocationError::NotRunning)?;
        reply.await.unwrap_or(Err(RevocationError::NotRunning))
    }
}

/// Serves all requests concurrently, until the last handle is dropped.
async fn serve(mut requests: UnboundedReceiver<CheckRequest>, policy: Revocation) {
    let uses_ocsp = policy == Revocation::Responders;
    let checker = Arc::new(RevocationChecker {
        responders: uses_ocsp.then(|| Semaphore::new(OCSP_REQUESTS_MAX)),
        lists: Mutex::default(),
    });
    while let Some(request) = requests.recv().await {
        tokio::spawn(request.run(Arc::clone(&checker)));
    }
}

impl CheckRequest {
    /// Checks the chain and replies, unless the caller stops waiting first.
    async fn run(mut self, checker: Arc<RevocationChecker>) {
        let checked = async {
            let trusted = &self.contents.trusted;
            Some(checker.check_chain(&self.chain, self.purpose, trusted).await)
        };
        let cancelled = async {
            self.reply_to.cancellation().await;
            None
        };
        if let Some(result) = future::or(checked, cancelled).await {
            // The caller may have just stopped waiting.
            drop(self.reply_to.send(result));
        }
    }
}

/// The cache entry for one revocation list.
#[derive(Default)]
struct CachedList {
    /// The last list fetched, and when.
    list: Mutex<Option<(Instant, Arc<RevocationList>)>>,
    /// The time and reason of the last fetch if it failed, or else `None`. The lock is held during a fetch, so that
    /// only one fetch of this list runs at a time.
    failure: tokio::sync::Mutex<Option<(Instant, SourceError)>>,
}

impl CachedList {
    /// Returns the cached list if it is still valid and younger than `age`.
    fn get_if_newer_than(&self, age: Duration) -> Option<Arc<RevocationList>> {
        let (fetched_at, list) = self.list.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
        let is_usable = fetched_at.elapsed() < age && list.is_valid(now_seconds());
        is_usable.then_some(list)
    }

    /// Fetches the list, unless another task has just fetched it or has just failed to.
    async fn fetch(&self, address: &str, issuer: &CertificateDer<'_>) -> Result<Arc<RevocationList>, SourceError> {
        let mut failure = self.failure.lock().await;
        if let Some(list) = self.get_if_newer_than(REFRESH_INTERVAL) {
            return Ok(list);
        }
        if let Some((failed_at, error)) = &*failure
            && failed_at.elapsed() < RETRY_DELAY
        {
            return Err(error.clone());
        }

        let result = fetch_list(address, issuer).await;
        match &result {
            Ok(list) => {
                *failure = None;
                *self.list.lock().unwrap_or_else(PoisonError::into_inner) = Some((Instant::now(), Arc::clone(list)));
            }
            Err(error) => *failure = Some((Instant::now(), error.clone())),
        }
        result
    }
}

async fn fetch_list(address: &str, issuer: &CertificateDer<'_>) -> Result<Arc<RevocationList>, SourceError> {
    let bytes = fetch::list(address).await?;
    let list = RevocationList::read(&bytes, address, issuer, now_seconds()).map_err(SourceError::Invalid)?;
    Ok(Arc::new(list))
}

/// Returns whether the OCSP responder at `address` reports the certificate as revoked.
async fn query_responder(address: &str, query: &RevocationQuery) -> Result<bool, SourceError> {
    let response = fetch::ocsp_response(address, request(query)).await?;
    is_revoked(&response, query, now_seconds()).map_err(SourceError::Invalid)
}

/// The cached lists, by address and issuer.
type Lists = HashMap<(Box<str>, CertificateDer<'static>), Arc<CachedList>>;

/// The state that all concurrent checks share.
struct RevocationChecker {
    /// Limits concurrent OCSP requests. `None` if OCSP is disabled.
    responders: Option<Semaphore>,
    lists: Mutex<Lists>,
}

impl RevocationChecker {
    async fn check_chain(
        &self,
        chain: &[CertificateDer<'_>],
        purpose: Purpose,
        trusted: &[CertificateDer<'static>],
    ) -> Result<(), RevocationError> {
        for query in queries_for(chain, trusted, purpose, UnixTime::now())? {
            if self.is_revoked(&query).await? {
                return Err(RevocationError::Revoked);
            }
        }
        Ok(())
    }

    /// Returns whether one certificate is revoked, according to the first source that reports its status.
    async fn is_revoked(&self, query: &RevocationQuery) -> Result<bool, RevocationError> {
        let mut last_error = RevocationError::NoSource;
        if let Some(permits) = &self.responders {
            for address in &query.responders {
                let _permit = permits.acquire().await;
                match query_responder(address, query).await {
                    Ok(is_revoked) => return Ok(is_revoked),
                    Err(error) => last_error = error.with_address(address),
                }
            }
        }
        for address in &query.lists {
            let list = self.list(address, &query.issuer).await;
            match list.and_then(|list| list.has(query).ok_or(SourceError::NotCovered)) {
                Ok(is_revoked) => return Ok(is_revoked),
                Err(error) => last_error = error.with_address(address),
            }
        }
        Err(last_error)
    }

    /// Returns the list at `address`, and fetches it unless the cached copy is younger than [`REFRESH_INTERVAL`]. If
    /// the fetch fails or takes too long, an older cached copy is used as long as it is still valid.
    async fn list(&self, address: &str, issuer: &CertificateDer<'static>) -> Result<Arc<RevocationList>, SourceError> {
        let cached = self.cache_entry(address, issuer);
        if let Some(list) = cached.get_if_newer_than(REFRESH_INTERVAL) {
            return Ok(list);
        }
        let stale = cached.get_if_newer_than(Duration::MAX);

        // Spawned, so that the fetch continues after the caller stops waiting.
        let address = address.to_owned();
        let issuer = issuer.clone();
        let fetch = tokio::spawn(async move { cached.fetch(&address, &issuer).await });

        let Some(stale) = stale else {
            return fetch.await.map_err(|error| SourceError::Join(Arc::new(error)))?;
        };
        match timeout(REFRESH_WAIT, fetch).await {
            Ok(Ok(Ok(fetched))) => Ok(fetched),
            // The fetch has timed out, panicked or failed.
            _ => Ok(stale),
        }
    }

    /// Returns the cache entry for a list, which may be new. A full cache is emptied first.
    fn cache_entry(&self, address: &str, issuer: &CertificateDer<'static>) -> Arc<CachedList> {
        let key = (address.into(), issuer.clone());
        let mut lists = self.lists.lock().unwrap_or_else(PoisonError::into_inner);
        if lists.len() >= LISTS_MAX && !lists.contains_key(&key) {
            lists.clear();
        }
        Arc::clone(lists.entry(key).or_default())
    }
}

/// Returns the seconds since 1970.
fn now_seconds() -> i64 {
    i64::try_from(UnixTime::now().as_secs()).unwrap_or(i64::MAX)
}
